//! Finds the rows that tables without a key have gained since the changes.
//!
//! An undo only counts the equal rows of such a table, so a row that was put back and deleted again looks
//! untouched. The log shows the insertion, even where it does not say which rows were deleted.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::lines::{ChangeSink, LineRequest, Reshaped};
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_log::changes::Event;
use holdfast_postgres_log::fold::{
    Fold, FoldEntry, KeepVersions, NetChanges, Op, RelationRange, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::multiset::content_key;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_state::new_fold;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::undone_changes::list;
use crate::difference::RowTest;
use crate::planner::cells::{Cell, decode_cells, encode_cells, list_cells};

/// The later rows of some tables. Dropping it removes its files.
pub(crate) struct LaterRows {
    /// Each row has its [`Cell`]s.
    rows: NetChanges,
    ranges: BTreeMap<Oid, RelationRange>,
    /// The names of the tables whose later rows the log may lack.
    unlogged: BTreeSet<String>,
    scratch: ScratchDir,
}

/// How one table's rows are read in a window.
struct WatchedTable {
    layout: Arc<Layout>,
    values: SameValues,
    /// The end of its undone changes.
    start: WalPosition,
}

struct LaterRowSink {
    tables: BTreeMap<Oid, WatchedTable>,
    fold: Fold,
}

impl ChangeSink for LaterRowSink {
    fn take(&mut self, event: Event) -> Result<(), Fault> {
        let Event::Row(change) = event else {
            return Ok(());
        };
        let table = self.tables.get(&change.relation);
        let table = table.filter(|table| table.start <= change.position.commit);
        let Some((table, row)) = table.zip(change.new) else {
            return Ok(());
        };
        let row = table.values.make_canonical(&row)?;
        let cells: Vec<_> = list_cells(&table.layout.columns, &row).collect();
        let version = Version {
            relation: change.relation,
            key: make_key(cells.iter().copied())?,
            position: change.position,
        };
        let op = encode_cells(cells)?;
        self.fold.put(FoldEntry { version, op })
    }
}

/// Returns a key that the same cells have in any order.
fn make_key(cells: impl Iterator<Item = Cell>) -> Result<Key, Fault> {
    let hashes = cells.collect::<BTreeMap<_, _>>().into_values();
    content_key(&hashes.flat_map(u64::to_be_bytes).collect::<Vec<_>>())
}

impl LaterRows {
    /// Reads the rows that each table has gained from a position on.
    pub(crate) async fn find(
        history: &JoinedHistory<'_>,
        starts: &BTreeMap<Oid, WalPosition>,
    ) -> Result<Self, Fault> {
        let scratch = history.last().chain.scratch_dirs.take().await?;
        let creating = scratch.blocking(|scratch| new_fold(&scratch, KeepVersions::Last, "later"));
        let mut sink = LaterRowSink {
            tables: BTreeMap::new(),
            fold: creating.await?,
        };
        let mut unlogged = BTreeSet::new();
        let end = WalPosition(u64::MAX);
        let first = starts.values().copied().min().unwrap_or(end);
        for own in history.list_windows(&(first..end)) {
            let catalog = own.history.catalog(own.window.place);
            let has_insertions =
                own.window.segments.is_some() && !catalog.plugin().needs_publication();
            sink.tables.clear();
            for layout in &own.history.list_window_layouts(own.window) {
                let Some(start) = starts.get(&layout.oid).copied() else {
                    continue;
                };
                if !(layout.is_tracked() || layout.is_multiset() && has_insertions) {
                    unlogged.insert(layout.display_name());
                }
                if layout.is_tracked() || layout.is_multiset() {
                    let table = WatchedTable {
                        layout: Arc::new(layout.clone()),
                        values: SameValues::of(&layout.columns, catalog),
                        start,
                    };
                    sink.tables.insert(layout.oid, table);
                }
            }
            if sink.tables.is_empty() {
                continue;
            }
            let request = LineRequest {
                layouts: sink
                    .tables
                    .values()
                    .map(|table| Arc::clone(&table.layout))
                    .collect(),
                bound: Vec::new(),
                commits: own.commits,
                is_wanted: &|_| true,
                reshaped: Reshaped::NamedColumns,
            };
            sink = own.history.read_lines(own.window, &request, sink).await?;
        }
        let finishing = move |scratch| {
            let rows = sink.fold.finish()?;
            Ok(Self {
                ranges: rows.relations()?,
                rows,
                unlogged,
                scratch,
            })
        };
        scratch.blocking(finishing).await
    }

    /// Says in which tables an earlier repair goes unnoticed.
    pub(crate) fn describe_unlogged(&self) -> Option<String> {
        (!self.unlogged.is_empty()).then(|| {
            format!(
                "the log may lack the later rows of {}: if these changes were undone before, rows that were deleted again come back",
                list(self.unlogged.iter().cloned())
            )
        })
    }

    /// Returns the test whether a table has gained a row with the same canonical values in `columns`.
    pub(crate) async fn make_test(
        &self,
        table: Oid,
        columns: &[Column],
    ) -> Result<Option<RowTest>, Fault> {
        let Some(range) = self.ranges.get(&table).copied() else {
            return Ok(None);
        };
        let mut rows = self.rows.rows_from(range);
        let attnums: BTreeSet<_> = columns.iter().map(|column| column.attnum).collect();
        let indexing = move |scratch| {
            let mut index = new_fold(&scratch, KeepVersions::Last, &format!("table-{table}"))?;
            for _ in 0..range.rows {
                let Some(FoldEntry {
                    mut version,
                    op: Op::Put { row, .. },
                }) = rows.next_entry()?
                else {
                    break;
                };
                version.key =
                    make_key(decode_cells(&row).filter(|cell| attnums.contains(&cell.0)))?;
                let op = Op::Delete;
                index.put(FoldEntry { version, op })?;
            }
            index.finish()?.touched()
        };
        let index = self.scratch.blocking(indexing).await?;
        let columns = columns.to_vec();
        Ok(Some(Box::new(move |row| {
            index.contains(table, &make_key(list_cells(&columns, row))?)
        })))
    }
}
