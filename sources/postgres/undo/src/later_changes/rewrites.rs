//! Compares the whole states of a table around a later rewrite.

use holdfast_postgres_history::availability::Availability::Available;
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::states::{EntryTest, WholeState, WholeTable};
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::catalog::RelationEntry;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::{Fault, Millis};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::UndoTable;
use crate::columns::ColumnMatch;
use crate::comparison::UndoComparison;
use crate::difference::{RowMarker, Side, TableDifference, TableState};
use crate::later_writes::WriteFilter;
use crate::live_tables::{LiveColumn, LiveTable};
use crate::planner::evidence::{Rewrite, RewrittenValues};
use crate::planner::row_marks::RowMarks;
use crate::planner::timeline::Timeline;
use crate::state_pairs::MAX_COMMIT_DELAY;

/// How far a state's time usually lies from that of its snapshot, at most.
const SNAPSHOT_SLACK: Millis = Millis(2000);

/// A table in a whole state of one of the chains.
struct StoredState<'a> {
    history: &'a DatabaseHistory<'a>,
    table: WholeTable,
}

/// The rows before a rewrite. A column with a single value proves nothing, because `amount * 100` keeps a zero.
#[derive(Default)]
struct Witnesses {
    rows: u64,
    first: Option<Tuple>,
    /// The places of the columns with several values.
    varied: BTreeSet<usize>,
}

impl Witnesses {
    fn add(&mut self, row: &Tuple) {
        self.rows += 1;
        let first = self.first.get_or_insert_with(|| row.clone());
        for (place, (one, other)) in first.fields().zip(row.fields()).enumerate() {
            if one != other {
                self.varied.insert(place);
            }
        }
    }
}

/// Returns a table in the last whole state that is not late enough, and in the first that is.
async fn find_states<'a>(
    joined: &JoinedHistory<'a>,
    table: Oid,
    is_late: EntryTest<'_>,
) -> Result<[Option<StoredState<'a>>; 2], Fault> {
    let histories = joined.histories().iter().copied();
    let layers =
        histories.flat_map(|history| (0..history.layers.len()).map(move |place| (history, place)));
    let (late, early): (Vec<_>, Vec<_>) = layers.partition(|(history, place)| {
        is_late(
            &history.end_of(*place),
            history.layers[*place].relation(table),
        )
    });
    let mut found = [early.last(), late.first()].map(|layer| {
        let (history, place) = *layer?;
        let table = history.find_in_layer(place, table)?;
        Some(StoredState { history, table })
    });
    if let Some(&(history, place)) = early.last()
        && let Some(window) = history.windows.iter().find(|window| window.place == place)
        && let Some(segments) = &window.segments
    {
        let points = history
            .find_in_points(place, segments, table, is_late)
            .await?;
        for (state, point) in found.iter_mut().zip(points) {
            if let Some(table) = point {
                *state = Some(StoredState { history, table });
            }
        }
    }
    Ok(found)
}

impl StoredState<'_> {
    fn layout(&self) -> &Layout {
        &self.table.entry.layout
    }

    /// Whether DDL may have written the definition of a live column after this state.
    fn precedes_definition(&self, live: &LiveColumn) -> bool {
        let Some((_, stored)) = self.layout().column(live.column.attnum) else {
            return false;
        };
        let snapshot = self.history.find_snapshot(&self.table.state);
        stored.type_oid != live.column.type_oid
            || snapshot.is_some_and(|snapshot| !snapshot.sees(live.definition_xid))
    }

    /// Whether the change of an earlier column explains why its definition was written.
    fn is_bystander(&self, live: &LiveColumn) -> bool {
        let stored = self.layout().column(live.column.attnum);
        live.shares_version
            && stored.is_some_and(|(_, stored)| stored.type_name == live.column.type_name)
    }

    async fn open(&self) -> Result<Option<TableState<'_>>, Fault> {
        let chain = self.history.chain;
        let Available(table) = self.history.open_whole(&self.table).await? else {
            return Ok(None);
        };
        Ok(Some(TableState { chain, table }))
    }
}

/// Compares the `altered` columns in the states before and after a rewrite. A bystander counts only if more rows differ
/// than the application wrote between these states, which are `logged_rows`.
async fn compare_values(
    [before, after]: [&StoredState<'_>; 2],
    live: &LiveTable,
    altered: &[&LiveColumn],
    logged_rows: u64,
) -> Result<RewrittenValues, Fault> {
    let Ok(mut columns) = ColumnMatch::find([before.layout(), after.layout()], live, None) else {
        return Ok(RewrittenValues::Unknown);
    };
    columns.retain(|column| {
        altered
            .iter()
            .any(|live| live.column.attnum == column.attnum)
    });
    let (Some(earlier), Some(later)) = (before.open().await?, after.open().await?) else {
        return Ok(RewrittenValues::Unknown);
    };
    let witnesses = Arc::new(Mutex::new(Witnesses::default()));
    let seen = Arc::clone(&witnesses);
    let count_row: RowMarker = Arc::new(move |side, _, row| {
        if side == Side::Before {
            seen.lock().add(row);
        }
        Ok(Some(RowMarks::default()))
    });
    let builder = columns.begin_difference(after.history).await?;
    let projection = &columns.projection;
    let finding =
        TableDifference::find(&earlier, Some(&later), projection, Some(count_row), builder);
    let Available(difference) = Box::pin(finding).await? else {
        return Ok(RewrittenValues::Unknown);
    };
    let counts = difference.counts;
    // A row with a converted key looks like a deletion and an insertion.
    let has_replaced_rows = counts.deleted > 0 && counts.inserted > 0;
    let is_changed = |name: &String| {
        columns.place_of(name).is_some_and(|place| {
            let identifies_row = !columns.has_key() || projection.key.contains(&place);
            difference.updated_columns.contains(&place) || identifies_row && has_replaced_rows
        })
    };
    let is_unexplained = counts.updated + counts.deleted.min(counts.inserted) > logged_rows;
    let suspects = || {
        let all = altered.iter();
        all.filter(|live| is_unexplained || !before.is_bystander(live))
    };
    let names = suspects().map(|live| &live.column.name);
    let changed: Vec<String> = names.filter(|name| is_changed(name)).cloned().collect();
    let witnesses = witnesses.lock();
    let is_varied = |live: &&LiveColumn| {
        let place = columns.place_of(&live.column.name);
        place.is_some_and(|place| witnesses.varied.contains(&place))
    };
    Ok(if !changed.is_empty() {
        RewrittenValues::Changed(changed)
    } else if witnesses.rows > counts.deleted && suspects().all(is_varied) {
        RewrittenValues::Unchanged
    } else {
        RewrittenValues::Unknown
    })
}

impl UndoComparison<'_> {
    /// Counts the rows that were updated or deleted between two states.
    async fn count_logged_rows(
        &self,
        [before, after]: [&StoredState<'_>; 2],
        timeline: &Timeline<'_>,
    ) -> Result<u64, Fault> {
        let filter = WriteFilter {
            table: timeline.table.clone(),
            count: |counts| counts.updated + counts.deleted,
            min_rows: 1,
            since: before.table.state.time.minus(SNAPSHOT_SLACK),
            until: after.table.state.time.plus(SNAPSHOT_SLACK),
        };
        let writes = self.list_later_writes(&filter).await?;
        Ok(writes.iter().map(|write| write.rows).sum())
    }

    /// `stored` is the table after the changes, which have `truncated` it or not.
    pub(super) async fn find_rewrite(
        &self,
        stored: &Layout,
        truncated: bool,
        table: &UndoTable,
        timeline: &Timeline<'_>,
    ) -> Result<Option<Rewrite>, Fault> {
        let live = &table.live;
        if !live.is_original || live.file_node == stored.file_node {
            return Ok(None);
        }
        let since = self.period.since;
        let has_other_file = |state: &WholeState, entry: Option<&RelationEntry>| {
            since < state.time
                && entry.is_some_and(|entry| entry.layout.file_node != stored.file_node)
        };
        let [Some(before), _] = find_states(self.history, live.oid, &has_other_file).await? else {
            return Ok(None);
        };
        let is_written = |name: &str| {
            table.columns.place_of(name).is_some_and(|place| {
                table.difference.counts.deleted > 0
                    || table.difference.updated_columns.contains(&place)
            })
        };
        let mut altered: Vec<&LiveColumn> = live
            .columns
            .iter()
            .filter(|column| is_written(&column.column.name) && before.precedes_definition(column))
            .collect();
        if altered.is_empty() {
            return Ok(None);
        }
        let has_live_file = |state: &WholeState, entry: Option<&RelationEntry>| {
            since < state.time
                && entry.is_some_and(|entry| entry.layout.file_node == live.file_node)
        };
        let [_, after] = find_states(self.history, live.oid, &has_live_file).await?;
        // A truncation gives the table a new file too. If the table still has that one, nothing has rewritten it.
        let has_truncated_file = |after: &StoredState<'_>| {
            let time = after.table.state.time;
            time <= self.period.until.plus(MAX_COMMIT_DELAY)
                && altered
                    .iter()
                    .all(|column| after.precedes_definition(column))
                && !timeline.has_ddl_by(time)
        };
        if truncated && after.as_ref().is_some_and(has_truncated_file) {
            return Ok(None);
        }
        let values = match &after {
            Some(after) => {
                let logged_rows = self.count_logged_rows([&before, after], timeline).await?;
                Box::pin(compare_values(
                    [&before, after],
                    live,
                    &altered,
                    logged_rows,
                ))
                .await?
            }
            None => RewrittenValues::Unknown,
        };
        if after.is_some() {
            altered.retain(|column| !before.is_bystander(column));
        }
        let is_widened_key = |column: &&LiveColumn| {
            let old = stored.column(column.column.attnum);
            table.key_names().any(|key| *key == column.column.name)
                && old.is_some_and(|(_, old)| old.type_oid != column.column.type_oid)
        };
        Ok(Some(Rewrite {
            columns: altered
                .iter()
                .map(|live| live.column.name.clone())
                .collect(),
            values,
            is_stored: after.is_some(),
            has_only_keys: altered.iter().all(is_widened_key),
        }))
    }
}
