//! Finds the new tables of a chain with a publication. Until they are published, the log shows nothing of them.

use holdfast_postgres_history::chains::{JoinedHistory, OwnWindow};
use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_layer::description::Description;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_types::{Fault, SegmentId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Returns the tables that some commits may have changed before the publication had them.
pub(crate) async fn list_unpublished(
    history: &JoinedHistory<'_>,
    commits: &Range<WalPosition>,
) -> Result<BTreeSet<QualifiedName>, Fault> {
    let mut names = BTreeSet::new();
    for own in history.list_windows(commits) {
        let base = own.history.catalog(own.window.place);
        if !base.plugin().needs_publication() {
            continue;
        }
        let mut tables = match &own.window.segments {
            Some(segments) => list_unpublished_in_log(&own, segments).await?,
            None => list_tables_of_next_layer(&own),
        };
        for entry in &base.relations {
            if entry.standing.is_in_log() {
                tables.remove(&entry.layout.oid);
            }
        }
        names.extend(tables.into_values());
    }
    Ok(names)
}

/// Returns positions that enclose all commits of a period, also those that the log does not show.
pub(crate) fn enclose_period(
    history: &JoinedHistory<'_>,
    since: Timestamp,
    until: Timestamp,
) -> Range<WalPosition> {
    let mut positions = WalPosition::ZERO..WalPosition(u64::MAX);
    let mut narrow = |end: WalPosition, time: Timestamp| {
        if time < since {
            positions.start = positions.start.max(end);
        } else if time >= until {
            positions.end = positions.end.min(end);
        }
    };
    for window in history.histories().iter().flat_map(|own| &own.windows) {
        narrow(window.commits.end, window.until);
        for segment in window.segments.iter().flatten() {
            narrow(WalPosition(segment.end), segment.until);
        }
    }
    positions
}

fn list_tables_of_next_layer(own: &OwnWindow<'_>) -> BTreeMap<Oid, QualifiedName> {
    let next = own.history.catalog(own.window.place + 1);
    let layouts = next.relations.iter().map(|entry| &entry.layout);
    layouts
        .filter(|layout| layout.is_tracked())
        .map(|layout| (layout.oid, layout.qualified_name()))
        .collect()
}

/// Lists the tables after a window's commits, except those that a segment before them shows as published.
async fn list_unpublished_in_log(
    own: &OwnWindow<'_>,
    segments: &[SegmentId],
) -> Result<BTreeMap<Oid, QualifiedName>, Fault> {
    let describe = async |place: usize| -> Result<Description, Fault> {
        let Some(segment) = segments.get(place) else {
            return Ok(Description::default());
        };
        let state = SegmentState::read(own.history.chain.log, own.history.id, *segment).await?;
        Ok(state.description)
    };
    let last = segments.partition_point(|id| id.end < own.commits.end.0);
    let after = describe(last).await?;
    // A segment is described after its end, so only the second before the commits is surely older.
    let first = segments.partition_point(|id| id.end <= own.commits.start.0);
    let before = match first.checked_sub(2) {
        Some(place) => describe(place).await?,
        None => Description::default(),
    };
    let was_published = |table: &Oid| {
        let earlier = before.schema.relations.get(table);
        earlier.is_some_and(|relation| relation.stamp.iter().any(RelationStamp::is_in_log))
    };
    let relations = after.schema.relations.iter();
    Ok(relations
        .filter(|(table, relation)| relation.stamp.is_some() && !was_published(table))
        .map(|(table, relation)| (*table, QualifiedName::new(&relation.schema, &relation.name)))
        .collect())
}
