//! Decides which lines of `test_decoding` belong to a table while DDL changes the table, and which
//! column each value belongs to.
//!
//! A line has the names that its table and columns had at that moment. The catalogs are read later, and
//! only show the last transaction that wrote each of their rows. So the commits of DDL are known as
//! ranges, and a line is only bound if it can be read in exactly one way.

use bytes::Bytes;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::pgoutput::Relation;
use holdfast_postgres_server::qualified_name::QualifiedName;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// All commits.
pub const ALWAYS: Range<WalPosition> = WalPosition::ZERO..WalPosition(u64::MAX);

/// A name of a table, and the commits whose lines may have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameSpan {
    pub name: QualifiedName,
    pub commits: Range<WalPosition>,
    /// Whether lines of another table may have the name in these commits too.
    pub is_shared: bool,
}

/// What the lines may show of one column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnSpan {
    pub attnum: i16,
    /// The names under which the column was seen.
    pub names: BTreeSet<String>,
    /// Whether the column may have had a name that was never seen.
    pub has_unseen_names: bool,
    /// The commits whose lines may have the column.
    pub possible: Range<WalPosition>,
    /// The commits whose lines all have the column.
    pub certain: Range<WalPosition>,
    /// The column's value in the rows that are older than the column. `None` is null.
    pub first_value: Option<Bytes>,
    /// Another type that lines may name for the column, and whose values have the same form.
    pub other_type: Option<Oid>,
}

/// All that is needed to read the lines of one table.
#[derive(Debug, Clone, Default)]
pub struct LineBinding {
    pub names: Vec<NameSpan>,
    /// The commits in which the table may have had a name that was never seen.
    pub unseen_names: Vec<Range<WalPosition>>,
    /// The names that any table of the database was seen under.
    pub seen_names: Arc<BTreeSet<QualifiedName>>,
    /// Sorted by their numbers, as lines print them.
    pub columns: Vec<ColumnSpan>,
    /// The names of generated columns, whose values are not used.
    pub generated: BTreeSet<String>,
}

/// Whether a line belongs to a given table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ownership {
    Own,
    /// The line may belong to this table or to another table.
    Unclear,
    Other,
}

/// The number of ways to read some values, as far as that matters.
type Readings = u8;

impl LineBinding {
    /// Lists the commits from which on a line may be read in another way than before.
    pub(super) fn list_limits(&self) -> impl Iterator<Item = WalPosition> {
        let names = self.names.iter().map(|span| &span.commits);
        let columns = self.columns.iter();
        let columns = columns.flat_map(|span| [&span.possible, &span.certain]);
        names
            .chain(&self.unseen_names)
            .chain(columns)
            .flat_map(|commits| [commits.start, commits.end])
    }

    pub(super) fn find_owner(&self, line: &Relation, commit: WalPosition) -> Ownership {
        let name = QualifiedName::new(
            &String::from_utf8_lossy(&line.schema),
            &String::from_utf8_lossy(&line.name),
        );
        let mut spans = self.names.iter();
        let span = spans.find(|span| span.name == name && span.commits.contains(&commit));
        match span {
            Some(span) if span.is_shared => Ownership::Unclear,
            Some(_) => Ownership::Own,
            None if self.may_be_unseen_name(&name, line, commit) => Ownership::Unclear,
            None => Ownership::Other,
        }
    }

    fn may_be_unseen_name(
        &self,
        name: &QualifiedName,
        line: &Relation,
        commit: WalPosition,
    ) -> bool {
        let mut ranges = self.unseen_names.iter();
        let has_seen_columns = line.columns.is_empty()
            || line
                .columns
                .iter()
                .any(|column| self.is_seen_column(&column.name));
        ranges.any(|commits| commits.contains(&commit))
            && !self.seen_names.contains(name)
            && has_seen_columns
    }

    fn is_seen_column(&self, name: &[u8]) -> bool {
        self.columns.iter().any(|span| span.has_name(name))
    }

    fn is_generated(&self, name: &[u8]) -> bool {
        let mut generated = self.generated.iter();
        generated.any(|own| own.as_bytes() == name) && !self.is_seen_column(name)
    }

    /// Returns the column of each value of a line, with the value's place. Returns `None` if there is no
    /// way to read the line, or more than one.
    pub(super) fn find_columns(
        &self,
        line: &Relation,
        commit: WalPosition,
    ) -> Option<Vec<(&ColumnSpan, usize)>> {
        let names = line.columns.iter().map(|column| &column.name[..]);
        let values: Vec<PrintedValue<'_>> = names
            .enumerate()
            .filter(|(_, name)| !self.is_generated(name))
            .map(|(place, name)| PrintedValue {
                place,
                name,
                is_seen: self.is_seen_column(name),
            })
            .collect();
        let columns: Vec<&ColumnSpan> = self
            .columns
            .iter()
            .filter(|span| span.possible.contains(&commit))
            .collect();
        // A deletion has only the columns of the replica identity.
        let is_whole_row = line.identity == Relation::NAMED;
        let may_lack = |span: &ColumnSpan| !is_whole_row || !span.certain.contains(&commit);

        // `readings[value][column]` counts the ways to read the values from there on.
        let mut readings: Vec<Vec<Readings>> = vec![vec![0; columns.len() + 1]; values.len() + 1];
        readings[values.len()][columns.len()] = 1;
        for (column, span) in columns.iter().enumerate().rev() {
            for value in 0..=values.len() {
                let mut count: Readings = 0;
                if may_lack(span) {
                    count = readings[value][column + 1];
                }
                if values.get(value).is_some_and(|own| own.fits(span)) {
                    count = count.saturating_add(readings[value + 1][column + 1]);
                }
                readings[value][column] = count;
            }
        }
        if readings[0][0] != 1 {
            return None;
        }
        let mut found = Vec::with_capacity(values.len());
        for (column, span) in columns.into_iter().enumerate() {
            let next = found.len();
            if let Some(value) = values.get(next)
                && value.fits(span)
                && readings[next + 1][column + 1] == 1
            {
                found.push((span, value.place));
            }
        }
        Some(found)
    }
}

impl ColumnSpan {
    /// Describes a column that has one name, and is in all lines.
    pub fn lasting(attnum: i16, name: &str) -> Self {
        Self {
            attnum,
            names: [name.to_owned()].into(),
            has_unseen_names: false,
            possible: ALWAYS,
            certain: ALWAYS,
            first_value: None,
            other_type: None,
        }
    }

    pub fn is_dropped(&self) -> bool {
        self.possible.end != ALWAYS.end
    }

    fn has_name(&self, name: &[u8]) -> bool {
        self.names.iter().any(|own| own.as_bytes() == name)
    }
}

/// One value of a line.
struct PrintedValue<'a> {
    place: usize,
    name: &'a [u8],
    /// Whether any column was seen under its name.
    is_seen: bool,
}

impl PrintedValue<'_> {
    fn fits(&self, span: &ColumnSpan) -> bool {
        span.has_name(self.name) || span.has_unseen_names && !self.is_seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_server::layout::Oid;
    use holdfast_postgres_server::pgoutput::Column;

    fn make_line(table: &'static str, columns: &[&'static str]) -> Relation {
        let make_column = |name: &&'static str| Column {
            is_key: false,
            name: Bytes::from_static(name.as_bytes()),
            type_oid: Oid(23),
            typmod: -1,
        };
        Relation {
            oid: Oid(1),
            schema: Bytes::from_static(b"public"),
            name: Bytes::from_static(table.as_bytes()),
            identity: Relation::NAMED,
            columns: columns.iter().map(make_column).collect(),
        }
    }

    fn find_numbers(
        binding: &LineBinding,
        names: &[&'static str],
        commit: u64,
    ) -> Option<Vec<i16>> {
        let found = binding.find_columns(&make_line("t", names), WalPosition(commit))?;
        Some(found.iter().map(|(span, _)| span.attnum).collect())
    }

    /// Transaction 50 drops column `x`, and adds another one that ends up with the same name.
    fn replace_column() -> LineBinding {
        let dropped = ColumnSpan {
            possible: WalPosition::ZERO..WalPosition(51),
            certain: WalPosition::ZERO..WalPosition(50),
            ..ColumnSpan::lasting(2, "x")
        };
        let added = ColumnSpan {
            has_unseen_names: true,
            possible: WalPosition(10)..ALWAYS.end,
            certain: WalPosition(51)..ALWAYS.end,
            ..ColumnSpan::lasting(3, "x")
        };
        LineBinding {
            columns: vec![ColumnSpan::lasting(1, "id"), dropped, added],
            ..LineBinding::default()
        }
    }

    #[test]
    fn the_commit_tells_two_columns_with_one_name_apart() {
        let binding = replace_column();
        assert_eq!(find_numbers(&binding, &["id", "x"], 49), Some(vec![1, 2]));
        assert_eq!(find_numbers(&binding, &["id", "x"], 51), Some(vec![1, 3]));
        assert_eq!(find_numbers(&binding, &["id", "x"], 50), None);
    }

    #[test]
    fn a_name_that_was_never_seen_belongs_to_a_column_that_was_written() {
        let binding = replace_column();
        let numbers = find_numbers(&binding, &["id", "x", "x_new"], 50);
        assert_eq!(numbers, Some(vec![1, 2, 3]));
        assert_eq!(find_numbers(&binding, &["key", "x"], 49), None);
        assert_eq!(find_numbers(&binding, &["id"], 51), None);
    }

    #[test]
    fn a_line_under_an_unknown_name_is_unclear_while_the_table_was_renamed() {
        let name = |table| QualifiedName::new("public", table);
        let binding = LineBinding {
            names: vec![NameSpan {
                name: name("t"),
                commits: ALWAYS,
                is_shared: false,
            }],
            unseen_names: vec![WalPosition(10)..WalPosition(20), ALWAYS.end..ALWAYS.end],
            seen_names: Arc::new([name("t"), name("other")].into()),
            ..replace_column()
        };
        let find_owner =
            |table, commit| binding.find_owner(&make_line(table, &["id"]), WalPosition(commit));
        assert_eq!(find_owner("t", 15), Ownership::Own);
        assert_eq!(find_owner("other", 15), Ownership::Other);
        assert_eq!(find_owner("t_tmp", 15), Ownership::Unclear);
        assert_eq!(find_owner("t_tmp", 20), Ownership::Other);
    }
}
