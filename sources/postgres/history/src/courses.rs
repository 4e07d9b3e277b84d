//! Follows a table through the DDL in a window of the log.
//!
//! A [course](holdfast_postgres_layer::course) says which names and columns a table had at each commit. The
//! first course starts at the window's layer, or where the table was created. DDL that a course cannot follow
//! is a *break*. After a break, the next course starts at the first complete point that includes the DDL.

use holdfast_postgres_layer::catalog::RelationEntry;
use holdfast_postgres_layer::course::{Break, CourseStart, TableCourse};
use holdfast_postgres_log::carry::AddedValue;
use holdfast_postgres_log::changes::{ALWAYS, BoundTable, NeededValues};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_types::Fault;
use std::sync::Arc;

use crate::labels::StampedLabels;
use crate::states::{WholeState, WholeTable};
use crate::windows::{DatabaseHistory, HistoryWindow};

/// The stored rows to which a table's logged changes are applied.
#[derive(Debug, Clone)]
pub struct RowBase {
    pub state: WholeState,
    /// `None` if the table was created later, and so has no rows.
    pub entry: Option<RelationEntry>,
    /// The values that these rows have in the columns which came later.
    pub added: Vec<AddedValue>,
}

impl From<WholeTable> for RowBase {
    fn from(table: WholeTable) -> Self {
        Self {
            state: table.state,
            entry: Some(table.entry),
            added: Vec::new(),
        }
    }
}

impl RowBase {
    pub(crate) fn whole_table(&self) -> Option<WholeTable> {
        Some(WholeTable {
            state: self.state.clone(),
            entry: self.entry.clone()?,
        })
    }
}

/// A course, and the rows at its start.
#[derive(Debug, Clone)]
pub struct BasedCourse {
    pub base: RowBase,
    pub course: TableCourse,
}

impl BasedCourse {
    pub fn bind(&self, layout: Layout, needs: NeededValues) -> BoundTable {
        BoundTable {
            layout: Arc::new(layout),
            binding: Arc::new(self.course.binding()),
            needs,
        }
    }

    /// Returns the labels of the table's enum types.
    pub fn labels(&self) -> StampedLabels {
        let of_base = self.base.entry.as_ref().map(|entry| &entry.standing.labels);
        let labels = self.course.labels.as_ref().or(of_base);
        labels.cloned().unwrap_or_default()
    }
}

impl DatabaseHistory<'_> {
    /// Follows a table from a window's layer, through the DDL that may precede `end`. Returns `None` if
    /// the window has no DDL on the table, or if that was not recorded.
    pub fn follow_layer(
        &self,
        window: &HistoryWindow,
        table: Oid,
        end: WalPosition,
    ) -> Option<BasedCourse> {
        let entry = self.layers[window.place].relation(table);
        // With a lag, the changes after the layer may use older names than the layer has.
        if entry.is_some_and(|entry| entry.standing.lag.is_some()) {
            return None;
        }
        let base = RowBase {
            state: self.end_of(window.place),
            entry: entry.cloned(),
            added: Vec::new(),
        };
        self.follow_base(window, table, base, end)
    }

    fn follow_base(
        &self,
        window: &HistoryWindow,
        table: Oid,
        mut base: RowBase,
        end: WalPosition,
    ) -> Option<BasedCourse> {
        let start = CourseStart {
            table,
            layout: base.entry.as_ref().map(|entry| &entry.layout),
            snapshot: &self.find_snapshot(&base.state)?,
        };
        let course = window.courses.as_ref()?.follow(start, end)?;
        base.added = course.list_added_values();
        Some(BasedCourse { base, course })
    }

    /// Like [`Self::follow_layer`], and goes on after each break that a complete point follows. Oldest first.
    pub async fn list_courses(
        &self,
        window: &HistoryWindow,
        table: Oid,
        end: WalPosition,
    ) -> Result<Vec<BasedCourse>, Fault> {
        let mut courses = Vec::new();
        let mut next = self.follow_layer(window, table, end);
        while let Some(own) = next.take() {
            if let Some(first) = own.course.find_break(|_| true)
                && let Some(point) = Box::pin(self.find_point_after(window, table, first)).await?
                && own.base.state.time < point.state.time
                && point.state.end < end
            {
                next = self.follow_base(window, table, point.into(), end);
            }
            courses.push(own);
        }
        Ok(courses)
    }

    async fn find_point_after(
        &self,
        window: &HistoryWindow,
        table: Oid,
        ddl: &Break,
    ) -> Result<Option<WholeTable>, Fault> {
        let segments = window.segments.as_deref().unwrap_or_default();
        let later = &segments[segments.partition_point(|id| id.end <= ddl.commits.start.0)..];
        let is_late = |state: &WholeState, _: Option<&RelationEntry>| {
            let snapshot = self.find_snapshot(state);
            snapshot.is_some_and(|snapshot| ddl.revision.is_seen_by(&snapshot))
        };
        let finding = self.find_in_points(window.place, later, table, &is_late);
        let [_, mut found] = finding.await?;
        while let Some(mut point) = found {
            // A complete point stores no stamps, so the stamp comes from the revisions.
            let known = window
                .courses
                .as_ref()
                .zip(self.find_snapshot(&point.state));
            let stamp = known.and_then(|(courses, snapshot)| courses.find_stamp(table, &snapshot));
            match stamp {
                Some(stamp) if *stamp != point.entry.standing => {
                    point.entry.standing = stamp.clone()
                }
                _ => return Ok(Some(point)),
            }
            let passing = self.pass_label_changes(window.place, later, Some(point));
            found = passing.await?;
        }
        Ok(None)
    }

    /// Lists the tables of a window, each with all the columns that it had there.
    pub fn list_window_layouts(&self, window: &HistoryWindow) -> Vec<Layout> {
        let layer = &self.layers[window.place];
        let revised = window.courses.iter().flat_map(|all| all.list_tables());
        let new = revised.filter(|table| layer.relation(*table).is_none());
        let old = layer.catalog.relations.iter().map(|entry| entry.layout.oid);
        let find_layout = |table| match self.follow_layer(window, table, ALWAYS.end) {
            Some(own) => Some(own.course.widest_layout(window.commits.start)),
            None => Some(layer.relation(table)?.layout.clone()),
        };
        old.chain(new).filter_map(find_layout).collect()
    }
}
