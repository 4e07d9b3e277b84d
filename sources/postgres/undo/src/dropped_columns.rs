//! Finds the values that columns had when they were dropped.
//!
//! They are in the last whole state that has the columns, and in the log from there to the next one.
//! The undo writes them into new columns of the same names, which the user has added.

use holdfast_postgres_history::availability::Availability;
use holdfast_postgres_history::lines::{LineRequest, Reshaped};
use holdfast_postgres_history::states::WholeTable;
use holdfast_postgres_history::trails::{RowTrails, TrailBuilder};
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::catalog::{RelationEntry, RelationStamp};
use holdfast_postgres_log::visibility::low_bits;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within};
use holdfast_postgres_state::segment::SegmentState;
use holdfast_types::{Fault, SegmentId, Shortfall, Timestamp};
use std::sync::Arc;

use super::checks::join_all;
use super::moves::Commits;
use super::shortfalls::ShortfallKind;
use super::undone_changes::{TableChanges, UndoneChanges};
use super::{CONTEXT, UndoTable};

/// The name of the table to which a column of a partition is added.
const ROOT: &str = "SELECT coalesce(pg_partition_root($1::oid), $1::oid::regclass)::text";

/// Columns of one table, and the last whole state that has them.
pub(crate) struct DroppedColumns<'a> {
    pub(crate) name: QualifiedName,
    pub(crate) columns: Vec<Column>,
    pub(crate) history: &'a DatabaseHistory<'a>,
    pub(crate) base: WholeTable,
    /// The next whole state, if the log has the columns' changes until then.
    next: Option<WholeTable>,
}

/// A state that is older than the drop, and that the log does not continue. Only the `xmin` of a live row
/// shows whether the row was written since.
pub(crate) struct StaleState {
    time: Timestamp,
    /// The oldest transaction that the state may lack.
    xmin: u64,
}

impl StaleState {
    /// Returns the condition that the live row `l` may have been written since.
    pub(crate) fn is_written_since(&self) -> String {
        format!(
            "age(l.xmin) BETWEEN 0 AND age('{}'::xid)",
            low_bits(self.xmin)
        )
    }
}

/// Describes the rows of a table whose dropped values the collection may lack.
pub(crate) async fn describe_stale(
    session: &Session,
    table: &UndoTable,
) -> Result<Option<Shortfall>, Fault> {
    let Some(stale) = &table.stale else {
        return Ok(None);
    };
    let dropped = &table.columns.columns[table.columns.projection.key.len()..];
    let live = table.live.columns.iter();
    let columns = live.filter(|live| dropped.iter().any(|own| own.attnum == live.column.attnum));
    let has_values =
        join_all(columns.map(|column| format!("({})", table.has_written_value(column))));
    let sql = format!(
        "SELECT count(*) FROM ONLY {} l WHERE {} AND NOT ({has_values})",
        table.live.quoted,
        stale.is_written_since()
    );
    let rows = ask_within(LONG_DEADLINE, session, CONTEXT, &sql).await?;
    let count = rows.first().map_or(Ok(0), |row| row.number(0))?;
    Ok((count > 0).then(|| {
        let what = format!(
            "{count} of the rows in {} were written after {}, and the collection has no later values",
            table.live.name, stale.time
        );
        ShortfallKind::Values.of(&table.live.name, what, "check those rows, which the plan lists")
    }))
}

impl<'a> UndoneChanges<'a> {
    pub(crate) async fn find_dropped(&mut self, names: &[String]) -> Result<(), Fault> {
        let layouts = self
            .history
            .list_layouts()
            .filter(|layout| layout.handling.has_rows());
        let layouts: Vec<_> = layouts
            .filter(|layout| self.included.has(&layout.qualified_name()))
            .collect();
        let chosen = self.choose(
            layouts
                .iter()
                .map(|layout| layout.qualified_name())
                .collect(),
        );
        let layouts = layouts
            .into_iter()
            .filter(|layout| chosen.contains(&layout.qualified_name()));
        let mut oids: Vec<_> = layouts.map(|layout| layout.oid).collect();
        oids.sort_unstable();
        oids.dedup();
        for name in names {
            let mut is_found = false;
            for oid in &oids {
                if let Some(found) = Box::pin(self.find_column(*oid, name)).await? {
                    self.add_dropped(found);
                    is_found = true;
                }
            }
            if !is_found {
                let since = self
                    .history
                    .list_catalogs()
                    .next()
                    .map(|catalog| catalog.ended_at);
                let message = format!(
                    "no backup since {} has a column {name} of such a table",
                    since.unwrap_or_default()
                );
                return Err(Fault::not_found(message)
                    .hint("check its name, or begin the period before it was dropped"));
            }
        }
        Ok(())
    }

    fn add_dropped(&mut self, found: DroppedColumns<'a>) {
        let mut range = found.base.state.end..found.end();
        if !self.tables.is_empty() {
            let known = &self.commits.range;
            range = known.start.min(range.start)..known.end.max(range.end);
        }
        self.commits = Commits::all_in(range);
        let table = &found.name;
        let column = &found.columns[0].name;
        if found.next.is_none() {
            let time = found.base.state.time;
            self.notes.push(format!("each row of {table} gets the value that column {column} had under its key at {time}, because the collection has no later ones"));
        }
        let same_table = self.tables.iter_mut().find_map(|changes| match changes {
            TableChanges::Columns(known)
                if known.base.entry.layout.oid == found.base.entry.layout.oid =>
            {
                Some(known)
            }
            _ => None,
        });
        match same_table {
            None => self.tables.push(TableChanges::Columns(Box::new(found))),
            Some(known)
                if known.base.state.time == found.base.state.time
                    && known.next.is_some() == found.next.is_some() =>
            {
                known.columns.extend(found.columns);
            }
            Some(_) => {
                let why =
                    "its columns were dropped at different times, so name one after the other";
                self.refused.insert(found.name, why.to_owned());
            }
        }
    }

    /// Finds the most recently dropped column called `name`. If the history shows no such drop, this returns
    /// the newest column with the name.
    async fn find_column(
        &self,
        table: Oid,
        name: &str,
    ) -> Result<Option<DroppedColumns<'a>>, Fault> {
        let mut newest = None;
        let mut later: Option<WholeTable> = None;
        let histories = self.history.histories().iter().copied();
        let mut windows: Vec<_> = histories
            .flat_map(|history| history.windows.iter().map(move |window| (history, window)))
            .collect();
        // The last layer of a chain may be later than the next full.
        windows.sort_by_key(|(_, window)| window.since);
        for (history, window) in windows.into_iter().rev() {
            let Some(layer) = history.find_in_layer(window.place, table) else {
                continue;
            };
            let following = later.replace(layer.clone());
            let Some(column) = layer
                .entry
                .layout
                .columns
                .iter()
                .find(|column| column.name == name)
                .cloned()
            else {
                continue;
            };
            let lacks_column = |entry: &RelationEntry| entry.layout.column(column.attnum).is_none();
            if newest.is_some()
                && !following
                    .as_ref()
                    .is_some_and(|following| lacks_column(&following.entry))
            {
                continue;
            }
            let segments = window.segments.as_deref().unwrap_or_default();
            let is_late = |_: &_, entry: Option<&RelationEntry>| entry.is_none_or(lacks_column);
            let [last, first] = history
                .find_in_points(window.place, segments, table, &is_late)
                .await?;
            let next = first.or(following.filter(|following| lacks_column(&following.entry)));
            let is_dropped = next.is_some();
            let stamp = layer.entry.standing.clone();
            let base = last.unwrap_or(layer);
            let is_logged = match &next {
                Some(next) => {
                    has_named_lines(&base, next, &column)
                        && is_in_log(history, segments, &stamp, next).await?
                }
                None => false,
            };
            let found = DroppedColumns {
                name: base.entry.layout.qualified_name(),
                history,
                next: if is_logged { next } else { None },
                columns: vec![column],
                base,
            };
            if is_dropped {
                return Ok(Some(found));
            }
            newest = Some(found);
        }
        Ok(newest)
    }
}

/// Whether some segments have all changes of a table from a layer, which has its `stamp`, to a state.
async fn is_in_log(
    history: &DatabaseHistory<'_>,
    segments: &[SegmentId],
    stamp: &RelationStamp,
    until: &WholeTable,
) -> Result<bool, Fault> {
    let end = until.state.end;
    let Some(last) = segments.iter().find(|id| id.end >= end.0) else {
        return Ok(false);
    };
    let state = SegmentState::including(history.chain.log, history.id, *last, end).await?;
    let now = state.and_then(|mut state| {
        state
            .description
            .schema
            .relations
            .remove(&until.entry.layout.oid)?
            .stamp
    });
    Ok(now.is_some_and(|current| current.is_in_log_since(stamp)))
}

/// Whether the lines between two states have a key, and no other column in them has this name.
fn has_named_lines(base: &WholeTable, next: &WholeTable, column: &Column) -> bool {
    let then = &base.entry;
    let now = &next.entry;
    then.layout.is_tracked()
        && then
            .layout
            .column(column.attnum)
            .is_some_and(|(_, former)| former.name == column.name)
        && now
            .layout
            .columns
            .iter()
            .all(|later| later.name != column.name)
}

impl DroppedColumns<'_> {
    pub(crate) fn layout(&self) -> &Layout {
        &self.base.entry.layout
    }

    /// Returns the position until which the rows are followed. A row only gets its values if it has kept its
    /// key since.
    pub(crate) fn end(&self) -> WalPosition {
        self.next.as_ref().unwrap_or(&self.base).state.end
    }

    /// Returns the state that has the values, unless the log continues it until the drop.
    pub(crate) fn find_stale_state(&self) -> Option<StaleState> {
        if self.next.is_some() {
            return None;
        }
        let state = &self.base.state;
        let snapshot = self.history.find_snapshot(state)?;
        Some(StaleState {
            time: state.time,
            xmin: snapshot.xmin,
        })
    }

    /// Returns the statement that adds a column to a live table, without its default and constraints.
    pub(crate) async fn write_addition(
        session: &Session,
        table: Oid,
        column: &Column,
    ) -> Result<String, Fault> {
        let root: String = session.query_one(ROOT, &[&table.0]).await?.get(0);
        let collation = column
            .collation
            .as_ref()
            .map(|collation| format!(" COLLATE {collation}"));
        Ok(format!(
            "ALTER TABLE {root} ADD COLUMN {} {}{};",
            quote(&column.name),
            column.type_name,
            collation.unwrap_or_default()
        ))
    }

    /// Reads every row with the last values that it had in the dropped columns.
    pub(crate) async fn read(&self) -> Result<Availability<RowTrails>, Fault> {
        let history = self.history;
        let base = &self.base.state;
        let trails = TrailBuilder::new(history.chain, self.layout(), Arc::new(|_| false)).await?;
        let mut trails = trails.with_all_rows();
        let window = history
            .windows
            .iter()
            .find(|window| window.place == base.place);
        if let Some((next, window)) = self.next.as_ref().zip(window) {
            let request = LineRequest {
                layouts: vec![Arc::new(self.layout().clone())],
                bound: Vec::new(),
                commits: window.commits.start..next.state.end,
                is_wanted: &|transaction| {
                    !base.has_commit(transaction.commit, Some(transaction.xid))
                },
                reshaped: Reshaped::NamedColumns,
            };
            trails = history.read_lines(window, &request, trails).await?;
        }
        let base = self.base.clone().into();
        Box::pin(trails.finish(history, &base)).await
    }
}
