//! The tables of a database as links see them: a partitioned table is one, with the rows of all its partitions.

use holdfast_postgres_mask::MaskedTables;
use holdfast_postgres_schema::{Archive, Clause, Entry, Kind};
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::customer::TypedName;
use holdfast_types::{Fault, printable};
use std::collections::BTreeMap;

use crate::TableId;
use crate::key_form::{KeyForm, UserTypes};
use crate::names::{TableNouns, split_words};

/// Django's table of its models.
pub(crate) const CONTENT_TYPES: &str = "django_content_type";

#[derive(Debug, Clone)]
pub(crate) struct TableColumn {
    pub(crate) name: String,
    pub(crate) form: KeyForm,
    pub(crate) not_null: bool,
    /// Whether no check forbids a null either.
    pub(crate) allows_null: bool,
}

/// Whether links decide about a table's rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TableScope {
    Linked,
    /// The user has said that no row is a customer's.
    Shared,
    /// No row is a customer's, and a copy has all rows.
    Whole,
}

#[derive(Debug, Clone)]
pub(crate) struct LinkedTable {
    pub(crate) name: QualifiedName,
    pub(crate) columns: Vec<TableColumn>,
    /// The indexes of the primary key's columns.
    pub(crate) key: Vec<usize>,
    /// The columns of its other unique keys.
    pub(crate) unique_keys: Vec<Vec<usize>>,
    /// The table from which it inherits. Its columns begin with that table's.
    pub(crate) ancestor: Option<TableId>,
    pub(crate) is_partitioned: bool,
    pub(crate) scope: TableScope,
}

/// A foreign key between two tables that have rows.
#[derive(Debug, Clone)]
pub(crate) struct DeclaredKey {
    pub(crate) table: TableId,
    pub(crate) columns: Vec<String>,
    pub(crate) parent: TableId,
    pub(crate) parent_columns: Vec<String>,
    /// Whether the deletion of a parent leaves a null.
    pub(crate) leaves_null: bool,
}

/// The tables of one database.
#[derive(Debug, Clone, Default)]
pub(crate) struct LinkedTables {
    pub(crate) all: Vec<LinkedTable>,
    pub(crate) foreign_keys: Vec<DeclaredKey>,
    pub(crate) nouns: TableNouns,
    /// The relations that store rows, each with its table.
    pub(crate) parts: BTreeMap<Oid, (TableId, Layout)>,
    /// The names of the tables and of their partitions.
    pub(crate) by_name: BTreeMap<QualifiedName, TableId>,
}

impl LinkedTable {
    pub(crate) fn find_column(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// Returns `None` if one of the columns is not stored.
    pub(crate) fn find_columns(&self, names: &[String]) -> Option<Vec<usize>> {
        names.iter().map(|name| self.find_column(name)).collect()
    }

    /// Finds a column as SQL would, or else by its name in any case.
    fn find_typed(&self, name: &str) -> Option<usize> {
        let is_alike = |column: &TableColumn| column.name.eq_ignore_ascii_case(name);
        self.find_column(name)
            .or_else(|| self.columns.iter().position(is_alike))
    }

    pub(crate) fn list_column_names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| column.name.as_str())
    }

    /// Returns its name for a message.
    pub(crate) fn show(&self) -> String {
        printable(&self.name.to_string())
    }
}

impl LinkedTables {
    /// `layouts` are the relations with rows.
    pub(crate) fn read(layouts: &[&Layout], archive: &Archive) -> Self {
        let entries = || archive.entries.iter();
        let definitions = MaskedTables::read(layouts.iter().copied(), archive);
        let keys: BTreeMap<_, _> = entries().filter_map(Entry::read_primary_key).collect();
        let types = UserTypes::new(archive);
        let mut tables = Self::default();
        for layout in layouts {
            let name = definitions.find_top(layout.qualified_name());
            let table = match tables.by_name.get(&name) {
                Some(table) => *table,
                None => {
                    let key = keys.get(&name).or(keys.get(&layout.qualified_name()));
                    tables.add(describe_table(name, layout, key, &types, &definitions))
                }
            };
            tables.parts.insert(layout.oid, (table, (*layout).clone()));
            tables.by_name.insert(layout.qualified_name(), table);
        }
        let by_name = tables.by_name.clone();
        let find = |name| by_name.get(&definitions.find_top(name)).copied();
        // pg_dump writes a table after its ancestors.
        for entry in entries().filter(|entry| entry.kind() == Kind::Table) {
            let name = QualifiedName::new(entry.schema.as_deref().unwrap_or_default(), &entry.name);
            if let Some((ancestor, heir)) = entry.read_ancestor().and_then(find).zip(find(name)) {
                tables.inherit(heir, ancestor);
            }
        }
        for (name, columns) in entries().filter_map(Entry::read_unique_key) {
            if let Some(table) = find(name).map(|table| &mut tables.all[table]) {
                let columns = table.find_columns(&columns);
                table.unique_keys.extend(columns);
            }
        }
        for (entry, key) in entries().filter_map(|entry| Some((entry, entry.read_foreign_key()?))) {
            if let [Some(table), Some(parent)] = [key.table, key.parent].map(find) {
                tables.foreign_keys.push(DeclaredKey {
                    table,
                    columns: key.columns,
                    parent,
                    parent_columns: key.parent_columns,
                    leaves_null: entry.has_clause(Clause::NullOnDelete),
                });
            }
        }
        tables
    }

    /// Puts the columns of an ancestor first, so that its links and targets also fit the heir.
    pub(crate) fn inherit(&mut self, heir: TableId, ancestor: TableId) {
        let inherited: Vec<String> = self.all[ancestor]
            .list_column_names()
            .map(str::to_owned)
            .collect();
        let inherited_key = self.all[ancestor].key.clone();
        let own = &mut self.all[heir];
        if own.find_columns(&inherited).is_none() {
            return;
        }
        let key: Vec<String> = own
            .key
            .iter()
            .map(|column| own.columns[*column].name.clone())
            .collect();
        let find_place = |name: &String| inherited.iter().position(|other| other == name);
        own.columns
            .sort_by_key(|column| find_place(&column.name).unwrap_or(usize::MAX));
        own.key = own
            .find_columns(&key)
            .filter(|key| !key.is_empty())
            .unwrap_or(inherited_key);
        own.ancestor = Some(ancestor);
    }

    /// Lists a table and those from which it inherits.
    pub(crate) fn list_lineage(&self, table: TableId) -> impl Iterator<Item = TableId> {
        std::iter::successors(Some(table), |table| self.all[*table].ancestor)
    }

    /// Lists a table and those that inherit from it.
    pub(crate) fn list_family(&self, table: TableId) -> impl Iterator<Item = TableId> {
        (0..self.all.len()).filter(move |heir| self.list_lineage(*heir).any(|own| own == table))
    }

    pub(crate) fn add(&mut self, table: LinkedTable) -> TableId {
        let id = self.all.len();
        self.nouns.add(&table.name, id);
        self.by_name.insert(table.name.clone(), id);
        self.all.push(table);
        id
    }

    /// Lists the tables that `TABLE` or `SCHEMA.TABLE` may mean.
    fn list_matching(&self, path: &[String]) -> Vec<TableId> {
        let list = |is_same: fn(&str, &str) -> bool| {
            let is_meant = |table: &TableId| {
                let own = &self.all[*table].name;
                match path {
                    [name] => is_same(&own.name, name),
                    [schema, name] => is_same(&own.schema, schema) && is_same(&own.name, name),
                    _ => false,
                }
            };
            (0..self.all.len()).filter(is_meant).collect::<Vec<_>>()
        };
        let mut found = list(|own, typed| own == typed);
        if found.is_empty() {
            found = list(str::eq_ignore_ascii_case);
        }
        let is_public = |table: &TableId| self.all[*table].name.schema == "public";
        if found.iter().any(is_public) {
            found.retain(is_public);
        }
        found
    }

    /// Finds the table and the columns that the user has named. The columns may be none.
    ///
    /// # Errors
    /// `NotFound`, or `InvalidArgument` if several schemas have such a table.
    pub(crate) fn resolve(&self, typed: &TypedName) -> Result<(TableId, Vec<usize>), Fault> {
        let mut path = typed.path.as_slice();
        let mut columns = typed.columns.as_slice();
        if columns.is_empty() && path.len() > 1 && self.list_matching(path).is_empty() {
            (path, columns) = path.split_at(path.len() - 1);
        }
        let shown = printable(&path.join("."));
        let id = match self.list_matching(path)[..] {
            [only] => only,
            [] => return Err(self.describe_missing(typed)),
            _ => {
                let message = format!("several schemas have a table {shown}");
                return Err(Fault::invalid(message).hint("write it as SCHEMA.TABLE"));
            }
        };
        let table = &self.all[id];
        let find = |name: &String| {
            table.find_typed(name).ok_or_else(|| {
                let message = format!("{} has no stored column {}", table.show(), printable(name));
                let names: Vec<_> = table
                    .columns
                    .iter()
                    .map(|column| printable(&column.name))
                    .collect();
                Fault::not_found(message).hint(format!("it has {}", names.join(", ")))
            })
        };
        Ok((id, columns.iter().map(find).collect::<Result<_, _>>()?))
    }

    fn describe_missing(&self, typed: &TypedName) -> Fault {
        let mut nouns = typed.path.iter().map(|part| split_words(part).concat());
        // Django begins a table's name with that of its app.
        let find_prefixed = |noun: &String| {
            let mut tables = self.all.iter();
            tables.position(|table| split_words(&table.name.name).last() == Some(noun))
        };
        let hint = match nouns.find_map(|noun| self.nouns.find(&noun, "public").or_else(|| find_prefixed(&noun))) {
            Some(table) => format!("perhaps you mean {}", self.all[table].show()),
            None => "list the tables with `holdfast backups show`; name a partition by its partitioned table".to_owned(),
        };
        let shown = printable(&typed.path.join("."));
        Fault::not_found(format!(
            "the backup has no table for {shown}, or its rows are excluded"
        ))
        .hint(hint)
    }

    /// Spells a table and some of its columns as `--link` and `--for` take them.
    pub(crate) fn spell(&self, table: TableId, columns: &[usize]) -> String {
        let own = &self.all[table];
        let mut text = quote(&own.name.name);
        if self.list_matching(std::slice::from_ref(&own.name.name)) != [table] {
            text = format!("{}.{text}", quote(&own.name.schema));
        }
        let names: Vec<_> = columns
            .iter()
            .map(|column| quote(&own.columns[*column].name))
            .collect();
        match names.as_slice() {
            [] => text,
            [only] => format!("{text}.{only}"),
            several => format!("{text}({})", several.join(",")),
        }
    }
}

fn quote(name: &str) -> String {
    let is_plain = name
        .chars()
        .all(|letter| letter.is_alphanumeric() || letter == '_');
    if is_plain {
        name.to_owned()
    } else {
        format!("\"{}\"", printable(&name.replace('"', "\"\"")))
    }
}

/// Describes a table by its only relation, or by its first partition.
fn describe_table(
    name: QualifiedName,
    layout: &Layout,
    key: Option<&Vec<String>>,
    types: &UserTypes<'_>,
    definitions: &MaskedTables,
) -> LinkedTable {
    let columns = layout.columns.iter().map(|column| TableColumn {
        name: column.name.clone(),
        form: types.find_form(column),
        not_null: column.not_null,
        allows_null: definitions.allows_null(&name, &column.name),
    });
    let columns = columns.collect();
    let is_whole = definitions.is_of_tool(&name);
    let mut table = LinkedTable {
        is_partitioned: name != layout.qualified_name(),
        name,
        columns,
        unique_keys: Vec::new(),
        ancestor: None,
        key: layout.key.clone(),
        scope: if is_whole {
            TableScope::Whole
        } else {
            TableScope::Linked
        },
    };
    if let Some(key) = key.and_then(|names| table.find_columns(names)) {
        table.key = key;
    }
    table
}
