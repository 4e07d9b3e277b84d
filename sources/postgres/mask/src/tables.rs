//! The tables of a database as rules see them: a partitioned table is one, with the rows of all its partitions.

use holdfast_postgres_log::summary::is_orm_table;
use holdfast_postgres_schema::definition::table_items::{DumpedConstraint, TableItems, has_name};
use holdfast_postgres_schema::{Archive, Clause, Entry, Kind};
use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::layout::{Column, Handling, Layout, WholeReason};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::sql_tokens::unquote;
use std::collections::{BTreeMap, BTreeSet};

use crate::column_type::{ColumnType, DefinedTypes};

#[derive(Debug)]
pub(crate) struct MaskedColumn {
    pub(crate) name: String,
    pub(crate) type_name: String,
    pub(crate) column_type: ColumnType,
    pub(crate) not_null: bool,
    pub(crate) purpose: ColumnPurpose,
    /// Whether a check or a domain limits its values, and so may also forbid a null.
    pub(crate) is_checked: bool,
    /// Whether it is a part of any unique index or exclusion constraint.
    pub(crate) is_distinct: bool,
    /// The columns to which its foreign keys refer.
    pub(crate) parents: Vec<(QualifiedName, String)>,
    /// Whether a foreign key refers to it.
    pub(crate) is_referenced: bool,
    /// Whether a check compares it with another column.
    pub(crate) is_compared: bool,
    /// Its default, if that is a text.
    pub(crate) default: Option<String>,
    /// The base type and the checks of its domain, as SQL.
    pub(crate) domain: Option<String>,
}

/// A check, a unique key or a domain.
#[derive(Debug)]
pub(crate) struct TableConstraint {
    /// What an error calls it.
    pub(crate) name: String,
    /// The clause of `CREATE TABLE`. A domain has none.
    pub(crate) clause: Option<String>,
    pub(crate) columns: Vec<String>,
}

/// What a definition needs a column's values for. The first that applies counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColumnPurpose {
    PartitionKey,
    /// A sequence gives it values.
    Counter,
    /// It is the whole primary key.
    Key,
    /// A check constraint lists its values.
    Listed,
    Unique,
    Other,
}

#[derive(Debug, Default)]
pub(crate) struct MaskedTable {
    pub(crate) columns: Vec<MaskedColumn>,
    pub(crate) generated: Vec<String>,
    pub(crate) constraints: Vec<TableConstraint>,
    /// Whether it is an ORM's own, or an extension's.
    pub(crate) is_of_tool: bool,
}

/// The tables whose rows a copy has.
#[derive(Debug)]
pub struct MaskedTables {
    pub(crate) by_name: BTreeMap<QualifiedName, MaskedTable>,
    /// The partitioned table of each partition.
    parents: BTreeMap<QualifiedName, QualifiedName>,
}

impl MaskedTables {
    /// `layouts` are the relations with rows.
    pub fn read<'a>(layouts: impl Iterator<Item = &'a Layout>, archive: &Archive) -> Self {
        let entries = || archive.entries.iter();
        let attachments = entries().filter_map(Entry::read_attachment);
        let mut tables = Self {
            by_name: BTreeMap::new(),
            parents: attachments
                .map(|(parent, partition)| (partition, parent))
                .collect(),
        };
        let definitions = Definitions::read(archive, &tables);
        for layout in layouts {
            let name = tables.find_top(layout.qualified_name());
            let table = tables.by_name.entry(name);
            table.or_insert_with_key(|name| definitions.describe_table(name, layout));
        }
        for key in entries().filter_map(Entry::read_foreign_key) {
            let parent = tables.find_top(key.parent);
            let child = tables.find_top(key.table);
            for (own, theirs) in key.columns.iter().zip(key.parent_columns) {
                if let Some(column) = tables.find_column_mut(&parent, &theirs) {
                    column.is_referenced = true;
                }
                if let Some(column) = tables.find_column_mut(&child, own) {
                    column.parents.push((parent.clone(), theirs));
                }
            }
        }
        tables
    }

    /// Returns the table whose rules a partition takes. Any other table is its own.
    #[must_use]
    pub fn find_top(&self, name: QualifiedName) -> QualifiedName {
        let ancestors =
            std::iter::successors(self.parents.get(&name), |name| self.parents.get(name));
        ancestors.last().cloned().unwrap_or(name)
    }

    pub(crate) fn find_column(&self, table: &QualifiedName, column: &str) -> Option<&MaskedColumn> {
        let mut columns = self.by_name.get(table)?.columns.iter();
        columns.find(|own| own.name == column)
    }

    fn find_column_mut(
        &mut self,
        table: &QualifiedName,
        column: &str,
    ) -> Option<&mut MaskedColumn> {
        let mut columns = self.by_name.get_mut(table)?.columns.iter_mut();
        columns.find(|own| own.name == column)
    }

    /// Whether a table is an ORM's own or an extension's, so that a copy needs it as it is.
    #[must_use]
    pub fn is_of_tool(&self, table: &QualifiedName) -> bool {
        self.by_name.get(table).is_some_and(|own| own.is_of_tool)
    }

    pub(crate) fn list_columns_of(
        &self,
        table: &QualifiedName,
    ) -> impl Iterator<Item = &MaskedColumn> + use<'_> {
        self.by_name
            .get(table)
            .into_iter()
            .flat_map(|own| &own.columns)
    }

    pub(crate) fn list_columns(&self) -> impl Iterator<Item = (&QualifiedName, &MaskedColumn)> {
        let tables = self.by_name.iter();
        tables.flat_map(|(name, table)| table.columns.iter().map(move |column| (name, column)))
    }
}

/// Reads a default such as `'draft'::"text"`.
fn read_text_default(sql: &str) -> Option<String> {
    sql.starts_with('\'').then(|| unquote(sql))?
}

/// What pg_dump's text says about columns.
struct Definitions<'a> {
    types: DefinedTypes<'a>,
    tables: BTreeMap<QualifiedName, &'a Entry>,
    /// The partition keys of each table, on all levels.
    partition_keys: BTreeMap<QualifiedName, String>,
    /// The quoted tables and columns that own a sequence.
    counters: BTreeSet<(&'a str, &'a str)>,
    keys: BTreeMap<QualifiedName, Vec<String>>,
    unique_keys: BTreeMap<QualifiedName, Vec<Vec<String>>>,
    /// The unique indexes and constraints that follow each table's definition.
    constraints: BTreeMap<QualifiedName, Vec<&'a Entry>>,
}

impl<'a> Definitions<'a> {
    fn read(archive: &'a Archive, masked: &MaskedTables) -> Self {
        let entries = || archive.entries.iter();
        let name = |entry: &Entry| {
            QualifiedName::new(entry.schema.as_deref().unwrap_or_default(), &entry.name)
        };
        let tables = entries().filter(|entry| entry.kind() == Kind::Table);
        let tables: BTreeMap<_, _> = tables.map(|entry| (name(entry), entry)).collect();
        let mut partition_keys: BTreeMap<_, String> = BTreeMap::new();
        for (name, entry) in &tables {
            if let Some(key) = entry.find_partition_key() {
                *partition_keys
                    .entry(masked.find_top(name.clone()))
                    .or_default() += key;
            }
        }
        let mut constraints: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in entries() {
            if let Some(table) = entry.read_constrained_table() {
                constraints
                    .entry(masked.find_top(table))
                    .or_default()
                    .push(entry);
            }
        }
        let mut unique_keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (table, key) in entries().filter_map(Entry::read_unique_key) {
            unique_keys.entry(table).or_default().push(key);
        }
        Self {
            constraints,
            types: DefinedTypes::new(archive),
            tables,
            partition_keys,
            counters: entries().filter_map(Entry::read_owning_column).collect(),
            keys: entries().filter_map(Entry::read_primary_key).collect(),
            unique_keys,
        }
    }

    fn describe_table(&self, name: &QualifiedName, layout: &Layout) -> MaskedTable {
        let items = self
            .tables
            .get(name)
            .map(|entry| TableItems::parse(&entry.definition));
        let items = items.unwrap_or_default();
        let is_check = |entry: &&Entry| {
            entry.has_clause(Clause::Check) || entry.has_clause(Clause::NullsNotDistinct)
        };
        let constraints = self.constraints.get(name).into_iter().flatten().copied();
        let (checks, indexes): (Vec<&Entry>, Vec<&Entry>) = constraints.partition(is_check);
        let has_column = |entries: &[&Entry], column: &Column| {
            entries
                .iter()
                .any(|entry| has_name(&entry.definition, &column.name))
        };
        let describe_check = |check: &DumpedConstraint| {
            let names = layout.columns.iter().map(|column| column.name.clone());
            TableConstraint {
                name: format!("constraint {}", check.name),
                clause: Some(check.definition.clone()),
                columns: names
                    .filter(|name| has_name(&check.definition, name))
                    .collect(),
            }
        };
        let inline_checks: Vec<_> = items.constraints.iter().map(describe_check).collect();
        let describe = |column: &Column| MaskedColumn {
            is_checked: has_column(&checks, column)
                || items
                    .constraints
                    .iter()
                    .any(|check| has_name(&check.definition, &column.name))
                || self.types.find_domain(column).is_some(),
            is_compared: inline_checks
                .iter()
                .any(|check| check.columns.len() > 1 && check.columns.contains(&column.name)),
            is_referenced: false,
            default: items
                .column(&column.name)
                .and_then(|own| read_text_default(own.default.as_deref()?)),
            domain: self.types.find_domain(column).map(str::to_owned),
            is_distinct: has_column(&indexes, column),
            name: column.name.clone(),
            type_name: column.type_name.clone(),
            column_type: self.types.find_type(column),
            not_null: column.not_null,
            purpose: self.find_purpose(name, &items, &column.name),
            parents: Vec::new(),
        };
        let columns: Vec<_> = layout.columns.iter().map(describe).collect();
        let domains = columns.iter().filter(|column| column.domain.is_some());
        let domains = domains.map(|column| TableConstraint {
            name: format!("domain {}", column.type_name),
            clause: None,
            columns: vec![column.name.clone()],
        });
        let unique_keys = self.unique_keys.get(name).into_iter().flatten();
        let unique_keys = unique_keys.chain(self.keys.get(name)).map(|key| {
            let quoted: Vec<_> = key.iter().map(|column| quote(column)).collect();
            TableConstraint {
                name: format!("the unique key ({})", key.join(", ")),
                clause: Some(format!("UNIQUE ({})", quoted.join(", "))),
                columns: key.clone(),
            }
        });
        MaskedTable {
            constraints: inline_checks
                .into_iter()
                .chain(domains)
                .chain(unique_keys)
                .collect(),
            columns,
            generated: layout.generated.clone(),
            is_of_tool: is_orm_table(&name.name)
                || ["auth_permission", "django_content_type"].contains(&name.name.as_str())
                || layout.handling == Handling::Whole(WholeReason::ExtensionConfiguration),
        }
    }

    fn find_purpose(
        &self,
        table: &QualifiedName,
        items: &TableItems,
        column: &str,
    ) -> ColumnPurpose {
        let quoted = (qualified(&table.schema, &table.name), quote(column));
        let mut checks = items.constraints.iter();
        if self
            .partition_keys
            .get(table)
            .is_some_and(|key| has_name(key, column))
        {
            ColumnPurpose::PartitionKey
        } else if self
            .counters
            .contains(&(quoted.0.as_str(), quoted.1.as_str()))
        {
            ColumnPurpose::Counter
        } else if self.keys.get(table).is_some_and(|key| *key == [column]) {
            ColumnPurpose::Key
        } else if checks.any(|check| check.lists_values_of(&quoted.1)) {
            ColumnPurpose::Listed
        } else if self
            .unique_keys
            .get(table)
            .is_some_and(|keys| keys.iter().any(|key| *key == [column]))
        {
            ColumnPurpose::Unique
        } else {
            ColumnPurpose::Other
        }
    }
}
