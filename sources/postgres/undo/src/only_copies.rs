//! Keeps an undo from removing the last copy of a table or column that was dropped since.
//!
//! For example, a transaction copies old orders to an archive, and that one or the next drops their table. The log does
//! not say where inserted rows came from. So the undo goes by the time of the drop, and by the names of the columns.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_log::summary::is_orm_record;
use holdfast_postgres_server::layout::{Column, Layout, Oid};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use holdfast_types::changes::{Alteration, SchemaChange, TransactionSummary};
use holdfast_types::undo::{Undo, UndoPart, UndoPlan};
use std::collections::BTreeMap;

use super::migrations::{MAX_DISTANCE, list_steps};
use super::moves::Commits;
use super::report::ask;
use super::shortfalls::ShortfallKind;
use super::staging::text_of;
use super::undone_changes::{UndoneChanges, list};
use super::{UndoTable, UndoWork};
use crate::difference::Side;

const LIVE_COLUMNS: &str = "SELECT c.oid, n.nspname::text AS schema, c.relname::text AS name,
      array_agg(a.attnum) AS attnums, array_agg(a.attname::text) AS columns
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    JOIN pg_attribute a ON a.attrelid = c.oid AND NOT a.attisdropped
    WHERE c.relkind = 'r' GROUP BY 1, 2, 3";

/// A table or column from before the changes that the live database lacks.
struct DroppedItem {
    table: Layout,
    /// `None` if the whole table is gone.
    column: Option<Column>,
    /// Whether it was dropped with the changes, or within minutes after them.
    is_near: bool,
}

/// All such tables and columns.
#[derive(Default)]
pub(crate) struct DroppedData {
    items: Vec<DroppedItem>,
    /// Whether the newest whole state still has one of them.
    pub(crate) is_newer_than_log: bool,
}

/// Whether a table that has all the columns of `dropped` but its key could hold a copy of it.
pub(crate) fn could_hold<'a>(
    columns: impl Iterator<Item = &'a String> + Clone,
    dropped: &Layout,
) -> bool {
    let values = dropped
        .columns
        .iter()
        .enumerate()
        .filter(|(place, _)| dropped.is_multiset() || !dropped.key.contains(place));
    let mut values = values.map(|(_, column)| &column.name).peekable();
    values.peek().is_some() && values.all(|name| columns.clone().any(|own| own == name))
}

impl DroppedData {
    /// Compares the last whole state before the changes with the live database. `history` has the later chains too.
    pub(crate) async fn find(
        session: &Session,
        history: &JoinedHistory<'_>,
        commits: &Commits,
        undo: &Undo,
        is_same: bool,
    ) -> Result<Self, Fault> {
        let mut own = Self::default();
        let (since, soon) = (undo.scope.since, undo.scope.until.plus(MAX_DISTANCE));
        let [before, _] = history
            .reaching(since)
            .find_whole_states(&|state| since < state.time)
            .await?;
        let Some(before) = before.filter(|_| !matches!(undo.part, UndoPart::DroppedColumns(_)))
        else {
            return Ok(own);
        };
        let live = session.query(LIVE_COLUMNS, &[]).await?;
        let by_oid: BTreeMap<_, _> = live.iter().map(|row| (Oid(row.get("oid")), row)).collect();
        let by_name: BTreeMap<_, _> = live
            .iter()
            .map(|row| (QualifiedName::new(row.get("schema"), row.get("name")), row))
            .collect();
        let earlier = history.reaching(since).read_catalog(&before).await?;
        for table in earlier.catalog.relations.iter().map(|entry| &entry.layout) {
            if !table.handling.has_rows() {
                continue;
            }
            let mut add = |column: Option<&Column>| {
                own.items.push(DroppedItem {
                    table: table.clone(),
                    column: column.cloned(),
                    is_near: false,
                });
            };
            let original = by_oid.get(&table.oid).filter(|_| is_same);
            let Some(row) = original.or_else(|| by_name.get(&table.qualified_name())) else {
                add(None);
                continue;
            };
            let (attnums, names): (Vec<i16>, Vec<String>) =
                (row.get("attnums"), row.get("columns"));
            for column in &table.columns {
                let has_number = original.is_some() && attnums.contains(&column.attnum);
                if !has_number && !names.contains(&column.name) {
                    add(Some(column));
                }
            }
        }
        if own.items.is_empty() {
            return Ok(own);
        }
        for step in list_steps(history, before.time, since).await? {
            if step
                .commit
                .is_some_and(|commit| commit < commits.range.start.0)
            {
                own.items.retain(|item| !item.is_dropped_by(&step));
            }
        }
        let [last, next] = history
            .reaching(soon)
            .find_whole_states(&|state| soon < state.time)
            .await?;
        let state = next.as_ref().or(last.as_ref()).unwrap_or(&before);
        let later = history.reaching(soon).read_catalog(state).await?;
        for item in &mut own.items {
            let table = later.relation(item.table.oid);
            let is_there = table.is_some_and(|entry| {
                item.column
                    .as_ref()
                    .is_none_or(|column| entry.layout.column(column.attnum).is_some())
            });
            item.is_near = !is_there || next.is_none();
            own.is_newer_than_log |= is_there && next.is_none();
        }
        Ok(own)
    }

    /// Adds a shortfall for each table from which the undo would remove such a copy.
    pub(crate) async fn check_copies(
        &self,
        session: &Session,
        changes: &UndoneChanges<'_>,
        work: &UndoWork,
        plan: &mut UndoPlan,
    ) -> Result<(), Fault> {
        let items: Vec<&DroppedItem> = self
            .items
            .iter()
            .filter(|item| !item.comes_back(work))
            .collect();
        let is_migration = changes.changed.iter().any(|name| is_orm_record(&name.name));
        check_moves(changes, work, plan);
        for table in &work.tables {
            if items.is_empty() || is_orm_record(&table.live.name.name) {
                continue;
            }
            let removes_rows = table.difference.counts.inserted > 0;
            let empties_column = table.has_filled_column(session).await?;
            let sources = items.iter().filter(|item| {
                if item.table.oid == table.stored.oid {
                    return empties_column;
                }
                // An archive may have a schema of its own, but a column moves to a neighbour.
                let is_in_reach =
                    item.column.is_none() || item.table.schema == table.live.name.schema;
                is_in_reach
                    && (removes_rows || empties_column)
                    && (item.is_near || is_migration || item.fits(table))
            });
            let sources = list(sources.map(|item| item.describe()));
            if !sources.is_empty() {
                let name = &table.live.name;
                let what = format!(
                    "what the undo would remove from {name} may be the only copy of the dropped {sources}"
                );
                let remedy = "first undo the transaction of that drop, or restore the table";
                plan.shortfalls
                    .push(ShortfallKind::OnlyCopy.of(name, what, remedy));
            }
        }
        Ok(())
    }
}

/// Adds a shortfall if the transactions have moved rows out of a table that is not undone.
fn check_moves(changes: &UndoneChanges<'_>, work: &UndoWork, plan: &mut UndoPlan) {
    let Some(ends) = changes.ends.as_deref().filter(|_| changes.links.is_none()) else {
        return;
    };
    let has_lost_rows = |layout: &&Layout| {
        let name = layout.qualified_name();
        let mut counts = ends
            .iter()
            .filter_map(|end| end.tables.get(&name.to_string()));
        (!changes.included.selects(&name) || changes.excluded.has(&name))
            && counts.any(|counts| counts.deleted + counts.truncations > 0)
    };
    let sources: Vec<&Layout> = changes
        .history
        .list_layouts()
        .filter(has_lost_rows)
        .collect();
    for table in work
        .tables
        .iter()
        .filter(|table| table.difference.counts.inserted > 0)
    {
        if let Some(source) = sources
            .iter()
            .find(|source| could_hold(table.names(), source))
        {
            let (name, source) = (&table.live.name, source.qualified_name());
            let what = format!(
                "what the undo would remove from {name} may be the only copy of the rows that {source} has lost"
            );
            plan.shortfalls
                .push(ShortfallKind::OnlyCopy.of(name, what, "undo that table too"));
        }
    }
}

impl DroppedItem {
    fn describe(&self) -> String {
        let table = self.table.qualified_name();
        match &self.column {
            Some(column) => format!("column {} of {table}", column.name),
            None => format!("table {table}"),
        }
    }

    fn is_dropped_by(&self, step: &TransactionSummary) -> bool {
        let table = self.table.qualified_name().to_string();
        let Some(column) = &self.column else {
            return step.schema.get(&table) == Some(&SchemaChange::DroppedTable);
        };
        let drop = Alteration::DroppedColumn {
            column: column.name.clone(),
        };
        step.alterations
            .get(&table)
            .is_some_and(|all| all.contains(&drop))
    }

    /// Whether the undo itself brings it back.
    fn comes_back(&self, work: &UndoWork) -> bool {
        let Some(column) = &self.column else {
            return work
                .returning
                .iter()
                .any(|table| table.layout.oid == self.table.oid);
        };
        let mut same = work
            .tables
            .iter()
            .filter(|table| table.stored.oid == self.table.oid);
        same.any(|table| table.repair.list_names().any(|name| *name == column.name))
    }

    fn fits(&self, table: &UndoTable) -> bool {
        match &self.column {
            Some(column) => table.names().any(|name| *name == column.name),
            None => could_hold(table.names(), &self.table),
        }
    }
}

impl UndoTable {
    /// Whether the changes have given varied values to a column that had just one, such as null, in their rows.
    async fn has_filled_column(&self, session: &Session) -> Result<bool, Fault> {
        let is_filled = self.updated_columns().map(|column| {
            let [before, after] = ["b.", "a."].map(|side| text_of(side, [&column.name]));
            format!(" OR count(DISTINCT {before}) = 1 AND count(DISTINCT {after}) > 1")
        });
        let is_filled: String = is_filled.collect();
        if is_filled.is_empty() {
            return Ok(false);
        }
        let sql = format!(
            "SELECT false{is_filled} FROM {} b JOIN {} a USING (holdfast_row)",
            self.staged(Side::Before),
            self.staged(Side::After)
        );
        Ok(ask(session, &sql).await?.iter().any(|row| row.flag(0)))
    }
}
