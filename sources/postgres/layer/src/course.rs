//! Follows a table through its [revisions](crate::revisions), starting from a state in which the
//! table's rows are known. The result is the table's *course*.
//!
//! Most DDL changes no row: a column is added, renamed or dropped, or the table gets another name. The
//! log's lines then continue the table, once they are bound to its columns. Other DDL is a **break**,
//! after which only a complete point or a layer has the rows again.

use holdfast_postgres_log::carry::{AddedValue, find_value, keeps_form};
use holdfast_postgres_log::changes::{ALWAYS, ColumnSpan, LineBinding, NameSpan};
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use crate::catalog::{DatabaseCatalog, RelationStamp};
use crate::description::Description;
use crate::revisions::{RevisedTable, Revision, Revisions, TableDefinition};

/// The revisions that follow a layer, and what else their courses need.
#[derive(Debug, Clone)]
pub struct Courses {
    revisions: Revisions,
    seen_names: Arc<BTreeSet<QualifiedName>>,
    /// The tables that may have had lines under another schema's name.
    unusable: BTreeSet<Oid>,
}

/// Where a course starts.
#[derive(Debug, Clone, Copy)]
pub struct CourseStart<'a> {
    pub table: Oid,
    /// The table in a whole state. `None` if that does not have it yet.
    pub layout: Option<&'a Layout>,
    /// The snapshot of that state.
    pub snapshot: &'a SnapshotIds,
}

/// DDL after which the log alone does not give a table's rows.
#[derive(Debug, Clone)]
pub struct Break {
    /// The range of the log in which the DDL committed.
    pub commits: Range<WalPosition>,
    /// The column whose values the DDL may have changed, if the DDL affects only one column.
    pub column: Option<i16>,
    pub revision: Revision,
}

/// One column of a course.
#[derive(Debug, Clone)]
struct ColumnCourse {
    span: ColumnSpan,
    /// The column's last definition before any break. `None` if the column's initial values are
    /// unknown.
    definition: Option<Column>,
}

/// The history of a table's definition, from a state that has all rows of the table.
#[derive(Debug, Clone)]
pub struct TableCourse {
    /// The table's first known layout, but with the table's last name.
    first: Layout,
    /// The table's last known layout.
    last: Layout,
    /// The labels of the table's enum types before any break, if a revision has recorded the
    /// labels.
    pub labels: Option<BTreeMap<String, String>>,
    columns: BTreeMap<i16, ColumnCourse>,
    /// The binding without the spans of the columns, which are kept in `columns`.
    binding: LineBinding,
    breaks: Vec<Break>,
}

/// Whether the log knows the rows of both layouts by a key on the same columns.
pub fn have_same_key(one: &Layout, other: &Layout) -> bool {
    one.is_tracked() && other.is_tracked() && list_key(one) == list_key(other)
}

fn list_key(layout: &Layout) -> Vec<i16> {
    layout.key_columns().map(|column| column.attnum).collect()
}

/// Whether a revision has kept the constraint of the key that a table had in `then`. A statement that changes the type
/// of a key column also recreates the constraint, which does not count.
fn keeps_key_constraint(revision: &Revision, then: &Layout, now: &TableDefinition) -> bool {
    let list_types = |layout: &Layout| -> Vec<String> {
        let columns = layout.key_columns();
        columns.map(|column| column.type_name.clone()).collect()
    };
    let former = revision.former_stamp();
    former.is_none_or(|former| now.stamp.has_key_constraint_of(former))
        || revision.has_new_file(then)
        || list_types(then) != list_types(&now.layout)
}

impl Courses {
    /// Returns `None` unless a description has all revisions since a layer.
    pub fn of(layer: &DatabaseCatalog, description: Description) -> Option<Self> {
        let mut revisions = description.revisions?;
        if !revisions.are_whole_since(layer.end) {
            return None;
        }
        revisions.forget_before(layer.end);
        let of_layer = layer.relations.iter();
        let of_layer = of_layer.map(|entry| entry.layout.qualified_name());
        let described = description.schema.relations.values();
        let described = described.map(|table| QualifiedName::new(&table.schema, &table.name));
        let mut seen_names = BTreeSet::new();
        if !revisions.tables.is_empty() {
            let revised = revisions.tables.values().flatten();
            let revised = revised.flat_map(Revision::list_names);
            seen_names = of_layer.chain(described).chain(revised).collect();
        }
        let unusable = description.unusable.into_iter();
        Some(Self {
            seen_names: Arc::new(seen_names),
            unusable: unusable
                .filter(|(_, end)| *end > layer.end)
                .map(|(table, _)| table)
                .collect(),
            revisions,
        })
    }

    /// Lists the layouts that revisions have. Those of one table come oldest first.
    pub fn list_layouts(&self) -> impl Iterator<Item = &Layout> {
        let revisions = self.revisions.tables.values().flatten();
        revisions.filter_map(|revision| Some(&revision.definition()?.layout))
    }

    /// Lists the former names of the tables whose values the log has stopped keeping.
    pub fn list_unkept(&self) -> impl Iterator<Item = QualifiedName> {
        let revisions = self.revisions.tables.values().flatten();
        revisions
            .filter(|revision| revision.after == RevisedTable::Unkept)
            .flat_map(Revision::list_names)
    }

    /// Lists the tables with a revision.
    pub fn list_tables(&self) -> impl Iterator<Item = Oid> {
        self.revisions.tables.keys().copied()
    }

    /// Lists the tables whose definitions a transaction has written.
    pub fn list_written_by(&self, commit: WalPosition) -> impl Iterator<Item = Oid> {
        let has_writer =
            move |revision: &Revision| revision.writers.values().any(|own| *own == Some(commit));
        let tables = self.revisions.tables.iter();
        tables
            .filter(move |(_, revisions)| revisions.iter().any(has_writer))
            .map(|(table, _)| *table)
    }

    /// Whether DDL among some commits may have taken the key of `layout` from its table, if only for a while. An
    /// update of the key then has no old key in the log.
    pub fn may_change_key(&self, layout: &Layout, commits: &Range<WalPosition>) -> bool {
        let revisions = self.revisions.tables.get(&layout.oid).into_iter().flatten();
        revisions
            .filter(|own| own.commits.start < commits.end && commits.start < own.commits.end)
            .any(|revision| match &revision.after {
                RevisedTable::Kept(now) => {
                    !have_same_key(layout, &now.layout)
                        || !keeps_key_constraint(revision, layout, now)
                }
                RevisedTable::Unkept => true,
                RevisedTable::Dropped => false,
            })
    }

    /// Returns the stamp of a table's last revision that a snapshot sees.
    pub fn find_stamp(&self, table: Oid, snapshot: &SnapshotIds) -> Option<&RelationStamp> {
        let all = self.revisions.tables.get(&table)?;
        let seen = all.iter().take_while(|own| own.is_seen_by(snapshot));
        Some(&seen.last()?.definition()?.stamp)
    }

    /// Follows a table through the DDL that may have committed before `end`. Returns `None` if it has no
    /// revision after the start, or if its first is not its creation.
    pub fn follow(&self, start: CourseStart<'_>, end: WalPosition) -> Option<TableCourse> {
        let all = self.revisions.tables.get(&start.table)?;
        let unseen = all.iter().position(|own| !own.is_seen_by(start.snapshot));
        let mut revisions = all[unseen.unwrap_or(all.len())..]
            .iter()
            .take_while(|revision| revision.commits.start < end);
        let mut course = match start.layout {
            Some(layout) => TableCourse::of(layout),
            None => self.begin_new(revisions.next()?)?,
        };
        course.binding.seen_names = Arc::clone(&self.seen_names);
        for revision in revisions {
            self.add_names(&mut course, revision);
            match &revision.after {
                RevisedTable::Kept(now) => self.add_definition(&mut course, revision, now),
                RevisedTable::Unkept => course.add_break(revision, revision.commits.clone(), None),
                RevisedTable::Dropped => {}
            }
        }
        Some(course)
    }

    /// Begins the course of a table that a revision has created.
    fn begin_new(&self, revision: &Revision) -> Option<TableCourse> {
        let now = revision.definition()?;
        let without_columns = Layout {
            columns: Vec::new(),
            ..now.layout.clone()
        };
        let mut course = TableCourse::of(&without_columns);
        course.labels = Some(now.stamp.labels.clone());
        course.add_columns(revision, now);
        course.first.clone_from(&now.layout);

        let name = now.layout.qualified_name();
        let naming = revision.locate(now.name_writer);
        if self
            .find_namesake(now.layout.oid, &name, revision)
            .is_some()
        {
            course.binding.names.clear();
            course.add_name(&name, naming.clone(), true);
            course.add_name(&name, naming.end..ALWAYS.end, false);
        } else {
            course.binding.names[0].commits.start = revision.commits.start;
        }
        if !now.has_first_name {
            let commits = revision.commits.start..naming.end;
            course.binding.unseen_names.push(commits);
        }
        // A table's first file has the table's own number.
        let is_rewritten = now.layout.file_node.0 != now.layout.oid.0 && !now.is_truncated;
        if revision.before.is_some() || is_rewritten {
            course.add_break(revision, revision.commits.clone(), None);
        }
        Some(course)
    }

    /// Finds the revision of another table that had a name at about the time of `revision`.
    fn find_namesake(
        &self,
        table: Oid,
        name: &QualifiedName,
        revision: &Revision,
    ) -> Option<&Revision> {
        let tables = self.revisions.tables.iter();
        let others = tables.filter(|(other, _)| **other != table);
        others.flat_map(|(_, revisions)| revisions).find(|other| {
            other.commits.start < revision.commits.end
                && revision.commits.start < other.commits.end
                && other.list_names().any(|own| own == *name)
        })
    }

    fn add_names(&self, course: &mut TableCourse, revision: &Revision) {
        let table = course.last.oid;
        let old = course.last.qualified_name();
        let successor = self.find_namesake(table, &old, revision);
        let Some(now) = revision.definition() else {
            let naming = successor
                .map(|other| other.locate(other.definition().and_then(|own| own.name_writer)));
            course.end_name(
                naming
                    .as_ref()
                    .map_or(revision.commits.end, |own| own.start),
            );
            if let Some(naming) = naming {
                course.add_name(&old, naming, true);
            }
            return;
        };
        let new = now.layout.qualified_name();
        let naming = revision.locate(now.name_writer);
        if now.name_writer.is_some() {
            let commits = revision.commits.start..naming.end;
            course.binding.unseen_names.push(commits);
        }
        if new != old {
            let has_predecessor = self.find_namesake(table, &new, revision).is_some();
            course.end_name(naming.start);
            course.add_name(&old, naming.clone(), successor.is_some());
            course.add_name(&new, naming.clone(), has_predecessor);
            course.add_name(&new, naming.end..ALWAYS.end, false);
        }
    }

    fn add_definition(&self, course: &mut TableCourse, revision: &Revision, now: &TableDefinition) {
        let is_continued = revision
            .former_stamp()
            .is_some_and(|then| self.keeps_rows(course, revision, then, now));
        if !is_continued {
            course.add_break(revision, revision.commits.clone(), None);
        }
        if course.breaks.iter().all(|own| own.column.is_some()) {
            course.labels = Some(now.stamp.labels.clone());
            course.first.schema.clone_from(&now.layout.schema);
            course.first.name.clone_from(&now.layout.name);
        }
        course.add_columns(revision, now);
    }

    /// Whether a revision has left the key and the meaning of all values as they were. Its rewrite may
    /// still have changed some columns.
    fn keeps_rows(
        &self,
        course: &TableCourse,
        revision: &Revision,
        then: &RelationStamp,
        now: &TableDefinition,
    ) -> bool {
        let Some((old, new)) = then.named.zip(now.stamp.named) else {
            return false;
        };
        // A schema is renamed without a lock on its tables, so log lines may show any name that the
        // schema has had.
        let has_schema_name = old.schema_xid == new.schema_xid
            || now.name_writer.is_some()
            || course.last.schema == now.layout.schema && !self.unusable.contains(&now.layout.oid);
        // If no altered column explains a new file, `SET UNLOGGED` may have created the file.
        let was_logged = !revision.has_new_file(&course.last)
            || now.is_truncated
            || !now.column_writers.is_empty()
            || new.was_logged_since(&old);
        has_schema_name
            && was_logged
            && course.last.handling == now.layout.handling
            && list_key(&course.last) == list_key(&now.layout)
            && now.stamp.has_types_of(then)
            && keeps_key_constraint(revision, &course.last, now)
    }
}

impl TableCourse {
    /// Begins the course of a table that no DDL has touched yet.
    pub fn of(layout: &Layout) -> Self {
        let begin = |column: &Column| {
            let course = ColumnCourse {
                span: ColumnSpan::lasting(column.attnum, &column.name),
                definition: Some(column.clone()),
            };
            (column.attnum, course)
        };
        let mut course = Self {
            first: layout.clone(),
            last: layout.clone(),
            labels: None,
            columns: layout.columns.iter().map(begin).collect(),
            binding: LineBinding::default(),
            breaks: Vec::new(),
        };
        course.binding.generated = layout.generated.iter().cloned().collect();
        course.add_name(&layout.qualified_name(), ALWAYS, false);
        course
    }

    fn add_name(&mut self, name: &QualifiedName, commits: Range<WalPosition>, is_shared: bool) {
        self.binding.names.push(NameSpan {
            name: name.clone(),
            commits,
            is_shared,
        });
    }

    fn end_name(&mut self, end: WalPosition) {
        if let Some(last) = self.binding.names.last_mut() {
            last.commits.end = end;
        }
    }

    fn add_break(&mut self, revision: &Revision, commits: Range<WalPosition>, column: Option<i16>) {
        self.breaks.push(Break {
            commits,
            column,
            revision: revision.clone(),
        });
    }

    fn add_columns(&mut self, revision: &Revision, now: &TableDefinition) {
        let then = std::mem::replace(&mut self.last, now.layout.clone());
        // A truncation explains the new file, unless an earlier rewrite may have changed a column.
        let mut written = now.column_writers.keys();
        let is_only_truncated =
            now.is_truncated && written.all(|attnum| then.column(*attnum).is_none());
        let is_rewritten = revision.has_new_file(&then) && !is_only_truncated;
        let rewriting = revision.locate(now.file_writer);
        let explains_rewrite = |new: &Column| match then.column(new.attnum) {
            Some((_, old)) => old.type_name != new.type_name,
            None => now.column_writers.get(&new.attnum) == now.file_writer.as_ref(),
        };
        let has_hidden_rewrite =
            is_rewritten && !now.is_truncated && !now.layout.columns.iter().any(explains_rewrite);
        let newest = self.columns.keys().next_back().copied();
        let last_generated = revision.former_stamp().and_then(|own| own.last_generated);
        let newest = newest.max(last_generated).unwrap_or(0);
        let generated = now.layout.generated.iter().cloned();
        self.binding.generated.extend(generated);

        let both = then.columns.iter().chain(&now.layout.columns);
        let numbers = both.map(|column| column.attnum);
        let numbers: BTreeSet<i16> = numbers.chain(now.column_writers.keys().copied()).collect();
        for attnum in numbers {
            let writer = now.column_writers.get(&attnum).copied();
            let writing = revision.locate(writer);
            let old = then.column(attnum).map(|(_, column)| column);
            let new = now.layout.column(attnum).map(|(_, column)| column);
            match (old, new) {
                (Some(old), Some(new)) if writer.is_some() || old != new => {
                    let has_form = keeps_form(old.type_oid, new.type_oid);
                    if is_rewritten || !has_form || old.as_text != new.as_text {
                        let is_earlier = is_rewritten && rewriting.start < writing.start;
                        let commits = if is_earlier { &rewriting } else { &writing };
                        self.add_break(revision, commits.clone(), Some(attnum));
                    }
                    self.alter_column(new);
                }
                (Some(_), Some(_)) => {}
                (Some(_), None) => {
                    // A drop erases the trace of a rewrite from the column's row.
                    if has_hidden_rewrite && rewriting.start < writing.start {
                        self.add_break(revision, rewriting.clone(), Some(attnum));
                    }
                    self.drop_column(attnum, &writing);
                }
                (None, Some(new)) => {
                    // A column that is no longer generated looks like an added one.
                    let is_known = !is_rewritten && attnum > newest && !new.as_text;
                    let added = if is_known { now.added.as_deref() } else { None };
                    if added.is_none() {
                        self.add_break(revision, writing.clone(), Some(attnum));
                    }
                    self.add_column(new, revision.commits.start..writing.end, added);
                }
                (None, None) if attnum > newest => {
                    self.add_passing_column(attnum, revision.commits.start..writing.end);
                }
                (None, None) => {}
            }
        }
    }

    fn alter_column(&mut self, new: &Column) {
        let mut breaks = self.breaks.iter();
        let is_broken = breaks.any(|own| own.column.is_none_or(|attnum| attnum == new.attnum));
        let Some(column) = self.columns.get_mut(&new.attnum) else {
            return;
        };
        column.span.names.insert(new.name.clone());
        column.span.has_unseen_names = true;
        if !is_broken {
            column.definition = Some(new.clone());
        }
    }

    fn drop_column(&mut self, attnum: i16, commits: &Range<WalPosition>) {
        if let Some(column) = self.columns.get_mut(&attnum) {
            column.span.certain.end = commits.start;
            column.span.possible.end = commits.end;
        }
    }

    /// Adds a column that came in one of `commits`. `added` has its first value, if that is known.
    fn add_column(
        &mut self,
        new: &Column,
        commits: Range<WalPosition>,
        added: Option<&[AddedValue]>,
    ) {
        let course = ColumnCourse {
            span: ColumnSpan {
                has_unseen_names: true,
                possible: commits.start..ALWAYS.end,
                certain: commits.end..ALWAYS.end,
                first_value: added.and_then(|added| find_value(added, new.attnum)),
                ..ColumnSpan::lasting(new.attnum, &new.name)
            },
            definition: added.is_some().then(|| new.clone()),
        };
        self.columns.insert(new.attnum, course);
    }

    /// Adds a column that came and went in some commits.
    fn add_passing_column(&mut self, attnum: i16, commits: Range<WalPosition>) {
        let span = ColumnSpan {
            attnum,
            names: BTreeSet::new(),
            has_unseen_names: true,
            certain: commits.end..commits.end,
            possible: commits,
            first_value: None,
            other_type: None,
        };
        let definition = None;
        self.columns
            .insert(attnum, ColumnCourse { span, definition });
    }

    pub fn binding(&self) -> LineBinding {
        let columns = self.columns.values();
        LineBinding {
            columns: columns.map(|column| column.span.clone()).collect(),
            ..self.binding.clone()
        }
    }

    /// Returns the layout with every column that the table has had from a commit on, until a break.
    /// Without a key, a row is known by all its values, so the dropped ones are left out.
    pub fn widest_layout(&self, since: WalPosition) -> Layout {
        self.select_columns(|span| {
            !span.is_dropped() || self.first.is_tracked() && since < span.possible.end
        })
    }

    /// Returns the layout with the key, and with the known columns that pass a test.
    pub fn select_columns(&self, is_wanted: impl Fn(&ColumnSpan) -> bool) -> Layout {
        let key: Vec<i16> = self
            .first
            .key_columns()
            .map(|column| column.attnum)
            .collect();
        let columns: Vec<Column> = self
            .columns
            .values()
            .filter(|column| key.contains(&column.span.attnum) || is_wanted(&column.span))
            .filter_map(|column| column.definition.clone())
            .collect();
        let find_place = |attnum: &i16| columns.iter().position(|own| own.attnum == *attnum);
        Layout {
            key: key.iter().filter_map(find_place).collect(),
            columns,
            ..self.first.clone()
        }
    }

    /// Lists the values that the rows of the start have in the columns which came later.
    pub fn list_added_values(&self) -> Vec<AddedValue> {
        let find_added = |column: &ColumnCourse| {
            Some(AddedValue {
                attnum: column.span.attnum,
                value: column.span.first_value.as_ref()?.to_vec(),
            })
        };
        self.columns.values().filter_map(find_added).collect()
    }

    /// Returns the first break of the table, or of a column that passes a test.
    pub fn find_break(&self, is_needed: impl Fn(i16) -> bool) -> Option<&Break> {
        let breaks = self.breaks.iter();
        breaks
            .filter(|own| own.column.is_none_or(&is_needed))
            .min_by_key(|own| own.commits.start)
    }

    /// Lists the numbers of the columns that one transaction has added.
    pub fn list_added(&self, commit: WalPosition) -> impl Iterator<Item = i16> {
        let spans = self.columns.values().map(|own| &own.span);
        spans
            .filter(move |span| span.certain.start == commit.plus(1))
            .map(|span| span.attnum)
    }

    /// Lists the columns that one transaction has dropped.
    pub fn list_dropped(&self, commit: WalPosition) -> Vec<&Column> {
        let columns = self.columns.values();
        columns
            .filter(|own| own.span.certain.end == commit && own.span.possible.end == commit.plus(1))
            .filter_map(|own| own.definition.as_ref())
            .collect()
    }

    /// Lists the columns that one transaction has rewritten, as they were before.
    pub fn list_rewritten(&self, commit: WalPosition) -> Vec<&Column> {
        let breaks = self.breaks.iter();
        breaks
            .filter(|own| own.commits == (commit..commit.plus(1)))
            .filter_map(|own| self.columns.get(&own.column?)?.definition.as_ref())
            .collect()
    }
}

#[cfg(test)]
mod tests;
