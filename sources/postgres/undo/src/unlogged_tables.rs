//! Finds the tables of which the log has shown nothing for a while, although no layer says so: those that have become
//! unlogged, and with a publication also new ones until they are published, and those that have lost their key.

use holdfast_postgres_history::chains::{JoinedHistory, OwnWindow};
use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_layer::description::Description;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_types::{Fault, SegmentId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A table after the commits.
struct LaterTable {
    name: QualifiedName,
    /// See [`RelationStamp::membership`].
    membership: Option<Oid>,
}

/// Removes a table that has been published ever since `then`.
fn remove_if_published(tables: &mut BTreeMap<Oid, LaterTable>, table: Oid, then: &RelationStamp) {
    let membership = tables.get(&table).and_then(|later| later.membership);
    if membership.is_some() && membership == then.membership {
        tables.remove(&table);
    }
}

/// Returns the tables that some commits may have changed while the log lacked them.
pub(crate) async fn list_unlogged(
    history: &JoinedHistory<'_>,
    commits: &Range<WalPosition>,
) -> Result<BTreeSet<QualifiedName>, Fault> {
    let mut names = BTreeSet::new();
    for own in history.list_windows(commits) {
        let base = own.history.catalog(own.window.place);
        if !base.plugin().needs_publication() {
            if let Some(segments) = &own.window.segments {
                let around = describe_around(&own, segments).await?;
                names.extend(around.iter().flat_map(list_without_log));
            }
            continue;
        }
        let mut tables = match &own.window.segments {
            Some(segments) => list_unpublished_in_log(&own, segments).await?,
            None => list_tables_of_next_layer(&own),
        };
        for entry in &base.relations {
            remove_if_published(&mut tables, entry.layout.oid, &entry.standing);
        }
        names.extend(tables.into_values().map(|table| table.name));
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

fn list_tables_of_next_layer(own: &OwnWindow<'_>) -> BTreeMap<Oid, LaterTable> {
    let next = own.history.catalog(own.window.place + 1);
    let stored = next
        .relations
        .iter()
        .filter(|entry| entry.layout.handling.has_rows());
    stored
        .map(|entry| {
            let name = entry.layout.qualified_name();
            let membership = entry.standing.membership;
            (entry.layout.oid, LaterTable { name, membership })
        })
        .collect()
}

fn list_without_log(description: &Description) -> impl Iterator<Item = QualifiedName> {
    let relations = description.schema.relations.values();
    relations
        .filter(|relation| {
            relation
                .stamp
                .as_ref()
                .is_some_and(|stamp| !stamp.is_in_log())
        })
        .map(|relation| QualifiedName::new(&relation.schema, &relation.name))
}

/// Returns the descriptions from before and after a window's commits. One is empty if there is no such segment.
async fn describe_around(
    own: &OwnWindow<'_>,
    segments: &[SegmentId],
) -> Result<[Description; 2], Fault> {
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
    Ok([before, after])
}

/// Lists the tables after a window's commits, except those that are published since a segment before them.
async fn list_unpublished_in_log(
    own: &OwnWindow<'_>,
    segments: &[SegmentId],
) -> Result<BTreeMap<Oid, LaterTable>, Fault> {
    let [before, after] = describe_around(own, segments).await?;
    let mut tables = BTreeMap::new();
    for (table, relation) in &after.schema.relations {
        if let Some(stamp) = &relation.stamp {
            let name = QualifiedName::new(&relation.schema, &relation.name);
            let membership = stamp.membership;
            tables.insert(*table, LaterTable { name, membership });
        }
    }
    for (table, relation) in &before.schema.relations {
        if let Some(then) = &relation.stamp {
            remove_if_published(&mut tables, *table, then);
        }
    }
    Ok(tables)
}
