//! Builds the first version of a layer's catalog, which says how each relation is stored.

use holdfast_postgres_layer::catalog::{
    Content, DatabaseCatalog, HoldState, RelationEntry, RelationStamp, table_name,
};
use holdfast_postgres_layer::omissions::Omissions;
use holdfast_postgres_log::snapshot::HeldSnapshot;
use holdfast_postgres_server::layout::{Handling, Layout, WholeReason};
use holdfast_types::TargetIndex;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::changes::WindowChanges;
use super::final_snapshot::DatabaseSnapshot;
use super::name_lag::{NameVersions, find_lag};
use super::source_database::SourceDatabase;
use super::window::WindowStart;

/// Builds the catalog before the full copies are made, so those have no objects yet. The caller
/// sets the end time.
pub(super) fn draft_catalog(
    source: &SourceDatabase<'_>,
    window: &WindowStart,
    held: &HeldSnapshot,
    view: &DatabaseSnapshot,
    schema: String,
    changes: Option<&WindowChanges>,
    before: &NameVersions,
) -> DatabaseCatalog {
    let log = source.plan.log.as_ref();
    let target = TargetIndex::of(&source.backup.target);
    let entry = |layout: &Arc<Layout>| {
        let mut layout = Layout::clone(layout);
        if !held.is_exact() && layout.handling == Handling::Keyed {
            layout.handling = Handling::Whole(WholeReason::SnapshotMode);
        }
        let seen = view.stamps.relations.get(&layout.oid);
        // A relation that the layer copies has no use for its logged changes.
        let kept = changes
            .filter(|changes| window.tracks(&layout) && !changes.replaced.contains(&layout.oid));
        let truncated = kept.and_then(|changes| changes.folded.truncated().get(&layout.oid));
        let has_net_rows = layout.is_tracked() && !source.plugin().needs_publication();
        RelationEntry {
            content: match kept {
                _ if !layout.handling.has_rows() => Content::Definition,
                Some(changes) if log.is_some_and(|log| log.continues) => {
                    changes.content_of(layout.oid)
                }
                Some(_) => Content::Base,
                None => Content::Whole {
                    objects: Vec::new(),
                },
            },
            truncated: truncated.map(|truncation| truncation.position),
            standing: seen.map_or_else(RelationStamp::default, |seen| RelationStamp {
                lag: find_lag(
                    window,
                    layout.oid,
                    &seen.standing,
                    before,
                    view.server_version,
                ),
                ..seen.standing.clone()
            }),
            equal: window
                .parent_table(layout.oid)
                .and_then(|table| table.equal),
            rows: None,
            row_estimate: None,
            sum: None,
            changes: None,
            net_rows: match kept {
                Some(changes) if has_net_rows => Some(changes.rest.tally(layout.oid).net_rows),
                _ => None,
            },
            is_only_a_partition: !window.by_number.contains(&layout.oid)
                && !target.covers(&table_name(&source.plan.name, &layout)),
            layout,
        }
    };
    DatabaseCatalog {
        version: 0,
        system_id: source.plan.system_id,
        timeline: source.plan.timeline,
        server_version: view.server_version,
        database: source.plan.database,
        facts: view.facts.clone(),
        hold: log.map(|log| HoldState {
            names: log.names.clone(),
            publication: view.stamps.publication.or(log.publication),
        }),
        start: log.map_or(held.lsn(), |log| log.start),
        end: held.lsn(),
        ended_at: holdfast_types::Timestamp::default(),
        last_commit: changes
            .and_then(|changes| changes.rest.last_commit)
            .or_else(|| window.parent.as_ref()?.last_commit),
        server_started_at: None,
        server_address: Some(source.dsn.address()),
        continues: log.is_some_and(|log| log.continues),
        history: changes.is_some_and(|changes| changes.rest.history.is_some()),
        relations: view.relations.iter().map(entry).collect(),
        rows: Vec::new(),
        has_linked_rows: false,
        shared: Vec::new(),
        versions: Vec::new(),
        truncations: Vec::new(),
        commit_times: Vec::new(),
        transactions: Vec::new(),
        unplanned: Vec::new(),
        schema,
        schema_digest: None,
        globals: String::new(),
        sequences: String::new(),
        matviews: view.matviews.clone(),
        large_objects: holdfast_postgres_layer::catalog::LargeObjectParts::default(),
        partitions: view.partitions.clone(),
        expressions: Some(view.expressions.clone()),
        left_out: Omissions::default(),
        definitions: None,
        lacks: BTreeSet::new(),
        allowance: 0,
        mismatches: Vec::new(),
        shapes: Some(view.shapes.clone()),
    }
}
