//! Finds the columns whose values a later rewrite of their table has converted.
//!
//! `ALTER COLUMN amount TYPE bigint USING amount * 100` leaves no trace of its expression. So the undo compares the
//! whole states around the rewrite. If every row has kept its value, the rewrite was a plain cast, and the stored
//! values are right.

use holdfast_postgres_history::availability::Availability::Available;
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::states::{EntryTest, WholeState, WholeTable};
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::catalog::RelationEntry;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::UndoTable;
use super::columns::ColumnMatch;
use super::comparison::UndoComparison;
use super::live_tables::{LiveColumn, LiveTable};
use super::shortfalls::ShortfallKind;
use super::state_pairs::MAX_COMMIT_DELAY;
use super::undone_changes::list;
use crate::difference::{RowMarker, Side, TableDifference, TableState};
use crate::planner::row_marks::RowMarks;

/// A table in a whole state of one of the chains.
struct StoredState<'a> {
    history: &'a DatabaseHistory<'a>,
    table: WholeTable,
}

/// What the rows around a rewrite show.
enum Evidence {
    Unchanged,
    /// The values of these columns differ.
    Changed(Vec<String>),
    /// Too few values are known both before and after.
    Nothing,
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

    async fn open(&self) -> Result<Option<TableState<'_>>, Fault> {
        let chain = self.history.chain;
        let Available(table) = self.history.open_whole(&self.table).await? else {
            return Ok(None);
        };
        Ok(Some(TableState { chain, table }))
    }
}

/// Compares the `altered` columns in the states before and after a rewrite.
async fn compare_values(
    [before, after]: [&StoredState<'_>; 2],
    live: &LiveTable,
    altered: &[&LiveColumn],
) -> Result<Evidence, Fault> {
    let Ok(mut columns) = ColumnMatch::find([before.layout(), after.layout()], live, None) else {
        return Ok(Evidence::Nothing);
    };
    columns.retain(|column| {
        altered
            .iter()
            .any(|live| live.column.attnum == column.attnum)
    });
    let (Some(earlier), Some(later)) = (before.open().await?, after.open().await?) else {
        return Ok(Evidence::Nothing);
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
        return Ok(Evidence::Nothing);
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
    let names = altered.iter().map(|live| &live.column.name);
    let changed: Vec<String> = names.filter(|name| is_changed(name)).cloned().collect();
    let witnesses = witnesses.lock();
    let is_varied = |live: &&LiveColumn| {
        let place = columns.place_of(&live.column.name);
        place.is_some_and(|place| witnesses.varied.contains(&place))
    };
    Ok(if !changed.is_empty() {
        Evidence::Changed(changed)
    } else if witnesses.rows > counts.deleted && altered.iter().all(is_varied) {
        Evidence::Unchanged
    } else {
        Evidence::Nothing
    })
}

impl UndoComparison<'_> {
    /// Adds a shortfall to `table` unless its stored values are proved to fit the live table. `stored` is the table
    /// after the changes, which have `truncated` it or not.
    pub(crate) async fn check_later_rewrites(
        &self,
        stored: &Layout,
        truncated: bool,
        table: &mut UndoTable,
    ) -> Result<(), Fault> {
        let live = &table.live;
        if !live.is_original || live.file_node == stored.file_node {
            return Ok(());
        }
        let since = self.period.since;
        let has_other_file = |state: &WholeState, entry: Option<&RelationEntry>| {
            since < state.time
                && entry.is_some_and(|entry| entry.layout.file_node != stored.file_node)
        };
        let [Some(before), _] = find_states(self.history, live.oid, &has_other_file).await? else {
            return Ok(());
        };
        let is_written = |name: &str| {
            table.columns.place_of(name).is_some_and(|place| {
                table.difference.counts.deleted > 0
                    || table.difference.updated_columns.contains(&place)
            })
        };
        let altered: Vec<&LiveColumn> = live
            .columns
            .iter()
            .filter(|column| is_written(&column.column.name) && before.precedes_definition(column))
            .collect();
        if altered.is_empty() {
            return Ok(());
        }
        let has_live_file = |state: &WholeState, entry: Option<&RelationEntry>| {
            since < state.time
                && entry.is_some_and(|entry| entry.layout.file_node == live.file_node)
        };
        let [_, after] = find_states(self.history, live.oid, &has_live_file).await?;
        // A truncation gives the table a new file too. If the table still has that one, nothing has rewritten it.
        let has_truncated_file = |after: &StoredState<'_>| {
            let time = after.table.state.time;
            let name = live.name.to_string();
            let mut migrations = self.later_migrations.iter();
            time <= self.period.until.plus(MAX_COMMIT_DELAY)
                && altered
                    .iter()
                    .all(|column| after.precedes_definition(column))
                && !migrations.any(|step| step.time <= time && step.schema.contains_key(&name))
        };
        if truncated && after.as_ref().is_some_and(has_truncated_file) {
            return Ok(());
        }
        let evidence = match &after {
            Some(after) => Box::pin(compare_values([&before, after], live, &altered)).await?,
            None => Evidence::Nothing,
        };
        // A key gets a wider type when its numbers run out. Other values would cut its rows off from their children.
        let is_widened_key = |column: &&LiveColumn| {
            let old = stored.column(column.column.attnum);
            table.key_names().any(|key| *key == column.column.name)
                && old.is_some_and(|(_, old)| old.type_oid != column.column.type_oid)
        };
        let name = &live.name;
        let (what, remedy) = match evidence {
            Evidence::Unchanged => return Ok(()),
            Evidence::Nothing if after.is_some() && altered.iter().all(is_widened_key) => {
                return Ok(());
            }
            Evidence::Changed(columns) => (
                format!(
                    "a later migration rewrote {name}, and the values of {} changed at that time",
                    list(columns.iter())
                ),
                "restore the table beside the live one, and convert the rows as you copy them",
            ),
            Evidence::Nothing => (
                format!(
                    "a later migration may have rewritten {} of {name}, and no stored row shows how",
                    list(altered.iter().map(|column| &column.column.name))
                ),
                "read the migration: without a USING expression, the rows are right",
            ),
        };
        let shortfall = ShortfallKind::Unconverted.of(name, what, remedy);
        table.conversions.push(shortfall);
        table.awaits_point = after.is_none();
        Ok(())
    }
}
