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

use super::SettleContext;
use super::changes::WindowChanges;
use super::final_snapshot::DatabaseSnapshot;
use super::name_lag::NameVersions;

impl SettleContext<'_> {
    /// Builds the catalog before the full copies are made, so those have no objects yet. The caller
    /// sets the end time.
    pub(super) fn draft_catalog(
        &self,
        held: &HeldSnapshot,
        view: &DatabaseSnapshot,
        schema: String,
        changes: Option<&WindowChanges>,
        before: &NameVersions,
    ) -> DatabaseCatalog {
        let log = self.plan.log.as_ref();
        let target = TargetIndex::of(&self.backup.target);
        let entry = |layout: &Arc<Layout>| {
            let mut layout = Layout::clone(layout);
            if !held.is_exact() && layout.handling == Handling::Keyed {
                layout.handling = Handling::Whole(WholeReason::SnapshotMode);
            }
            let seen = view.stamps.relations.get(&layout.oid);
            let is_kept = self.window.tracks(&layout)
                && changes.is_some_and(|changes| !changes.replaced.contains(&layout.oid));
            let truncated = changes.and_then(|changes| changes.folded.truncated().get(&layout.oid));
            RelationEntry {
                content: match (layout.handling.has_rows(), is_kept) {
                    (false, _) => Content::Definition,
                    (true, true) if log.is_some_and(|log| log.continues) => {
                        changes.map_or(Content::Continued, |changes| changes.content_of(layout.oid))
                    }
                    (true, true) => Content::Base,
                    (true, false) => Content::Whole {
                        objects: Vec::new(),
                    },
                },
                truncated: truncated
                    .filter(|_| is_kept)
                    .map(|truncation| truncation.position),
                standing: seen.map_or_else(RelationStamp::default, |seen| RelationStamp {
                    lag: self.find_lag(layout.oid, &seen.standing, before, view.server_version),
                    ..seen.standing.clone()
                }),
                equal: self
                    .window
                    .parent_table(layout.oid)
                    .and_then(|table| table.equal),
                rows: None,
                row_estimate: None,
                sum: None,
                changes: None,
                net_rows: changes
                    .filter(|_| {
                        is_kept && layout.is_tracked() && !self.plugin().needs_publication()
                    })
                    .map(|changes| changes.rest.tally(layout.oid).net_rows),
                is_only_a_partition: !self.window.by_number.contains(&layout.oid)
                    && !target.covers(&table_name(&self.plan.name, &layout)),
                layout,
            }
        };
        DatabaseCatalog {
            version: 0,
            system_id: self.plan.system_id,
            timeline: self.plan.timeline,
            server_version: view.server_version,
            database: self.plan.database,
            facts: view.facts.clone(),
            hold: log.map(|log| HoldState {
                names: log.names.clone(),
                publication: view.stamps.publication.or(log.publication),
            }),
            start: log.map_or(held.lsn(), |log| log.start),
            end: held.lsn(),
            ended_at: holdfast_types::Timestamp::default(),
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
}
