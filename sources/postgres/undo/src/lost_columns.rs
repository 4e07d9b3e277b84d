//! Finds the values that a migration has destroyed, by dropping or rewriting their column.
//!
//! The table's course gives every row as it was just before the migration. The log does not have the values
//! that a rewrite produced. The next whole state has them, but only for the rows that nobody has written in
//! between.

use bytes::Bytes;
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::courses::BasedCourse;
use holdfast_postgres_history::labels::StampedLabels;
use holdfast_postgres_history::lines::{ChangeSink, LineRequest, Reshaped};
use holdfast_postgres_history::states::WholeTable;
use holdfast_postgres_history::trails::{KeyedRow, RowTrails, TrailBuilder};
use holdfast_postgres_history::windows::{DatabaseHistory, HistoryWindow};
use holdfast_postgres_log::carry::{RowCarrier, find_value};
use holdfast_postgres_log::changes::{BoundTable, ColumnSpan, Event, NeededValues};
use holdfast_postgres_log::fold::{ChangedKeys, Fold, FoldEntry, KeepVersions, Op, Version};
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::new_fold;
use holdfast_postgres_state::table_rows::{FilledSink, RowSink, read_all};
use holdfast_types::Fault;
use holdfast_types::changes::TransactionSummary;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::comparison::Obstacle;
use super::live_tables::LiveTable;
use crate::difference::{DifferenceBuilder, Projection, RowMarker, Side, TableDifference};
use crate::planner::row_marks::RowMarks;

/// A table in which one migration has destroyed values.
pub(crate) struct LostColumns<'a> {
    /// Its name before the migration.
    pub(crate) name: QualifiedName,
    pub(crate) history: &'a DatabaseHistory<'a>,
    window: &'a HistoryWindow,
    course: BasedCourse,
    pub(crate) migration: TransactionSummary,
    pub(crate) commit: WalPosition,
    /// The key and the lost columns, as they were. If the migration has changed rows too, all columns.
    pub(crate) layout: Layout,
    pub(crate) labels: StampedLabels,
    /// The numbers of the lost columns.
    pub(crate) lost: BTreeSet<i16>,
    /// Whether the migration has changed rows too.
    pub(crate) has_rows: bool,
}

/// A table with destroyed values, or its name and why those cannot come back.
pub(crate) type FoundLoss<'a> = Result<LostColumns<'a>, (QualifiedName, String)>;

impl<'a> LostColumns<'a> {
    /// Lists the tables in which a migration has destroyed values.
    pub(crate) async fn find_all(
        joined: &JoinedHistory<'a>,
        migration: &TransactionSummary,
    ) -> Result<Vec<FoundLoss<'a>>, Fault> {
        let commit = WalPosition(migration.commit.unwrap_or_default());
        let mut found = Vec::new();
        for own in joined.list_windows(&(commit..commit.plus(1))) {
            let written = own.window.courses.iter();
            let tables: Vec<Oid> = written
                .flat_map(|all| all.list_written_by(commit))
                .collect();
            for table in tables {
                let listing = own.history.list_courses(own.window, table, commit.plus(1));
                let mut courses = listing.await?.into_iter();
                if let Some(course) = courses.rfind(|own| !own.base.state.has(migration)) {
                    found.extend(Self::find(own.history, own.window, course, migration));
                }
            }
        }
        Ok(found)
    }

    /// Returns `None` if the migration has destroyed no values of the table.
    fn find(
        history: &'a DatabaseHistory<'a>,
        window: &'a HistoryWindow,
        based: BasedCourse,
        migration: &TransactionSummary,
    ) -> Option<FoundLoss<'a>> {
        let commit = WalPosition(migration.commit?);
        let course = &based.course;
        let dropped = course.list_dropped(commit);
        let rewritten = course.list_rewritten(commit).into_iter();
        let lost: BTreeSet<i16> = dropped
            .iter()
            .copied()
            .chain(rewritten)
            .map(|column| column.attnum)
            .collect();
        if lost.is_empty() {
            return None;
        }
        let binding = course.binding();
        let names = binding.names.iter();
        let names: Vec<&QualifiedName> = names
            .filter(|span| span.commits.contains(&commit))
            .map(|span| &span.name)
            .collect();
        let name = (*names.first()?).clone();
        let has_rows = names
            .iter()
            .any(|own| migration.tables.contains_key(&own.to_string()));
        // A column that has taken the name of a dropped one gets that one's values.
        let is_successor = |span: &ColumnSpan| {
            let is_new = span.certain.start > commit;
            is_new && dropped.iter().any(|old| span.names.contains(&old.name))
        };
        let layout = course.select_columns(|span| {
            lost.contains(&span.attnum)
                || has_rows && span.possible.contains(&commit) && !is_successor(span)
        });
        let first_break = course.find_break(|attnum| layout.column(attnum).is_some());
        let kept_break =
            course.find_break(|attnum| layout.column(attnum).is_some() && !lost.contains(&attnum));
        let why = if !layout.is_tracked() {
            Some("it has no primary key by which its rows could get their values back")
        } else if layout.key_columns().any(|key| lost.contains(&key.attnum)) {
            Some("a column of its key was dropped or rewritten")
        } else if first_break.is_some_and(|ddl| ddl.commits.start < commit)
            || kept_break.is_some_and(|ddl| ddl.commits.start <= commit)
        {
            Some("other DDL of the same seconds hides the values that it had")
        } else {
            None
        };
        if let Some(why) = why {
            return Some(Err((name, why.to_owned())));
        }
        Some(Ok(Self {
            name,
            history,
            window,
            labels: based.labels(),
            course: based,
            migration: migration.clone(),
            commit,
            layout,
            lost,
            has_rows,
        }))
    }

    pub(crate) fn list_lost(&self) -> impl Iterator<Item = &Column> {
        let columns = self.layout.columns.iter();
        columns.filter(|column| self.lost.contains(&column.attnum))
    }

    pub(crate) fn has_dropped_columns(&self) -> bool {
        !self.course.course.list_dropped(self.commit).is_empty()
    }

    /// Whether the table had a column before the migration, and the migration has kept its values.
    pub(crate) fn has_kept(&self, attnum: i16) -> bool {
        let mut spans = self.course.course.binding().columns.into_iter();
        !self.lost.contains(&attnum)
            && spans.any(|span| span.attnum == attnum && span.certain.contains(&self.commit))
    }

    /// Returns the number of the column that an earlier migration has added under the last known name of a lost one.
    pub(crate) fn find_replacement(&self, old: &Column) -> Option<i16> {
        let mut spans = self.course.course.binding().columns.into_iter();
        let replacement = spans.find(|span| {
            span.attnum > old.attnum
                && span.certain.contains(&self.commit)
                && span.names.iter().eq([&old.name])
        });
        replacement.map(|span| span.attnum)
    }

    /// Returns the value that all rows have after the migration, if that has added a column with a constant.
    pub(crate) fn find_constant(&self, attnum: i16) -> Option<Bytes> {
        let course = &self.course.course;
        if self.has_rows || course.list_added(self.commit).all(|added| added != attnum) {
            return None;
        }
        find_value(&course.list_added_values(), attnum)
    }

    /// Reads all rows as they were before a position, with the columns of `layout`.
    async fn read_until(
        &self,
        layout: &Layout,
        end: WalPosition,
        live: &LiveTable,
    ) -> Result<RowTrails, Obstacle> {
        let mut table = self.course.bind(layout.clone(), NeededValues::OfLayout);
        for span in &mut Arc::make_mut(&mut table.binding).columns {
            let column = layout.column(span.attnum);
            span.other_type = column.and_then(|(_, old)| find_swapped_enum(old, live));
        }
        match Box::pin(self.read_bound(table.clone(), end)).await {
            Err(Obstacle::Refusal(_)) => {}
            trails => return trails,
        }
        // A drop erases the column's name from the catalog, which hides a renaming just before the drop. So
        // try again, and let the dropped columns have unknown names.
        for span in &mut Arc::make_mut(&mut table.binding).columns {
            span.has_unseen_names |= span.is_dropped();
        }
        Box::pin(self.read_bound(table, end)).await
    }

    async fn read_bound(&self, table: BoundTable, end: WalPosition) -> Result<RowTrails, Obstacle> {
        let history = self.history;
        let base = &self.course.base;
        let trails = TrailBuilder::new(history.chain, &table.layout, Arc::new(|_| false)).await?;
        let request = LineRequest {
            layouts: Vec::new(),
            bound: vec![table],
            commits: self.window.commits.start..end,
            is_wanted: &|own| !base.state.has_commit(own.commit, Some(own.xid)),
            reshaped: Reshaped::Nothing,
        };
        let trails = history.read_lines(self.window, &request, trails.with_all_rows());
        Ok(Box::pin(trails.await?.finish(history, base))
            .await?
            .require()?)
    }

    /// Compares the rows before and after the migration. The later ones have nulls in the lost columns.
    /// The `absent` rows were deleted at that time, and count as if they had been there.
    pub(crate) async fn compare_rows(
        &self,
        live: &LiveTable,
        projection: Projection,
        marker: Option<RowMarker>,
        absent: Vec<KeyedRow>,
        mut builder: DifferenceBuilder,
    ) -> Result<TableDifference, Obstacle> {
        let kept = self.course.course.select_columns(|span| {
            self.layout.column(span.attnum).is_some() && !self.lost.contains(&span.attnum)
        });
        let before = self.read_until(&self.layout, self.commit, live).await?;
        let mut after = None;
        if self.has_rows {
            after = Some(self.read_until(&kept, self.commit.plus(1), live).await?);
        }
        let without_lost = RowCarrier::new(&self.layout, &kept, &[]);
        let with_nulls = RowCarrier::new(&kept, &self.layout, &[]);
        let comparing = move || {
            let mut add = |side, key: &_, row: &Tuple| {
                let row = projection.apply(Side::Before, row)?;
                let marks = match &marker {
                    Some(mark) => mark(side, key, &row)?.unwrap_or_default(),
                    None => RowMarks::default(),
                };
                builder.add(side, row, marks)
            };
            let erase = |row: &Tuple| with_nulls.carry_row(&without_lost.carry_row(row)?);
            for keyed in &absent {
                add(Side::Before, &keyed.key, &keyed.row)?;
                add(Side::After, &keyed.key, &erase(&keyed.row)?)?;
            }
            before.pass_rows(&mut |keyed| {
                add(Side::Before, &keyed.key, &keyed.row)?;
                if after.is_some() {
                    return Ok(());
                }
                add(Side::After, &keyed.key, &erase(&keyed.row)?)
            })?;
            if let Some(after) = &after {
                after.pass_rows(&mut |keyed| {
                    add(Side::After, &keyed.key, &with_nulls.carry_row(&keyed.row)?)
                })?;
            }
            builder.finish()
        };
        let env = self.history.chain.scratch_dirs.env();
        Ok(env.blocking(comparing).await?)
    }

    /// Returns the table in the first whole state after the migration, if that still has the table.
    pub(crate) async fn find_next_state(&self) -> Result<Option<WholeTable>, Obstacle> {
        let history = self.history;
        let [_, next] = history
            .find_whole_states(&|state| state.has(&self.migration))
            .await?;
        let next = next.ok_or(Obstacle::NoPoint)?;
        Ok(history.find_in_state(&next, self.layout.oid).await?)
    }

    /// Reads the rows of `next` that nobody has written since the migration, as the later side of the result.
    /// With `has_constants`, the written rows are included too, with the constants on the earlier side of
    /// `projection`.
    pub(crate) async fn read_untouched(
        &self,
        next: &WholeTable,
        projection: Projection,
        has_constants: bool,
        builder: DifferenceBuilder,
    ) -> Result<TableDifference, Obstacle> {
        let history = self.history;
        let scratch = history.chain.scratch_dirs.take().await?;
        let creating = scratch.blocking(|own| new_fold(&own, KeepVersions::Last, "written"));
        let mut written = WrittenKeys(creating.await?);
        let key = self.course.course.select_columns(|_| false);
        for own in JoinedHistory::of(history).list_windows(&(self.commit.plus(1)..next.state.end)) {
            let request = LineRequest {
                layouts: vec![Arc::new(key.clone())],
                bound: Vec::new(),
                commits: own.commits,
                is_wanted: &|_| true,
                reshaped: Reshaped::Key,
            };
            written = history.read_lines(own.window, &request, written).await?;
        }
        let table = history.open_whole(next).await?.require()?;
        let rows = UntouchedRows {
            written: scratch.blocking(|_| written.0.finish()?.touched()).await?,
            identity: table.identity.clone(),
            projection,
            has_constants,
            builder,
        };
        match read_all(history.chain, &table, rows).await? {
            FilledSink::Exact(rows) => Ok(scratch.blocking(|_| rows.builder.finish()).await?),
            FilledSink::Inexact(mismatch) => Err(mismatch.message.into()),
        }
    }
}

/// Returns the enum that has taken the name of a column's type, as when an ORM removes a label. The log names types
/// by their names, so a line from just before the swap may have the new one. Both have a label as their binary form.
fn find_swapped_enum(old: &Column, live: &LiveTable) -> Option<Oid> {
    let now = live.find_column(old)?;
    (now.is_enum && now.column.type_name == old.type_name).then_some(now.column.type_oid)
}

/// Collects the keys of the rows that were written.
struct WrittenKeys(Fold);

impl ChangeSink for WrittenKeys {
    fn take(&mut self, event: Event) -> Result<(), Fault> {
        let Event::Row(change) = event else {
            return Ok(());
        };
        let version = Version {
            relation: Oid(0),
            key: change.key,
            position: change.position,
        };
        let op = Op::Delete;
        self.0.put(FoldEntry { version, op })
    }
}

/// Keeps the rows whose values after the migration are known.
struct UntouchedRows {
    written: ChangedKeys,
    identity: RowIdentity,
    projection: Projection,
    has_constants: bool,
    builder: DifferenceBuilder,
}

impl RowSink for UntouchedRows {
    fn take(&mut self, row: Tuple) -> Result<(), Fault> {
        let key = self.identity.key_of(row.bytes())?;
        let is_written = self.written.contains(Oid(0), &key)?;
        if is_written && !self.has_constants {
            return Ok(());
        }
        let side = if is_written {
            Side::Before
        } else {
            Side::After
        };
        let row = self.projection.apply(side, &row)?;
        self.builder.add(Side::After, row, RowMarks::default())
    }
}
