//! The links of one database, and the rows that stand for the customer.

use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::customer::{CustomerChoice, NamedRows};
use holdfast_types::{Fault, count_of, printable};
use std::collections::{BTreeMap, BTreeSet};

use crate::key_form::{KeyBytes, KeyForm};
use crate::tables::{LinkedTables, TableScope};
use crate::vocabulary::Mark;

/// The index of a table in a [`LinkMap`].
pub type TableId = usize;
pub(crate) type LinkId = usize;
/// The index of a target. A table's primary key has the table's own index.
pub(crate) type TargetId = usize;

/// The columns to which links refer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LinkTarget {
    pub(crate) table: TableId,
    pub(crate) columns: Vec<usize>,
    /// Whether a value names at most one row.
    pub(crate) is_unique: bool,
}

/// The values of a target. Each [has its form](KeyForm::write), and follows its length.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RowKey {
    pub(crate) target: TargetId,
    pub(crate) values: KeyBytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LinkParent {
    Target(TargetId),
    /// Each row names its parent's table in a type column.
    ByType(TypeColumn),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TypeColumn {
    pub(crate) column: usize,
    /// The values that the user or the survey has explained. `None` means no row of a customer.
    pub(crate) given: BTreeMap<String, Option<TargetId>>,
    /// The values that the survey could not explain, each with the parents that would fit.
    pub(crate) doubted: BTreeMap<String, Vec<TargetId>>,
}

/// A column that may be a link, and that decides nothing until the user has settled it.
#[derive(Debug, Clone)]
pub(crate) struct DoubtedColumn {
    pub(crate) column: usize,
    pub(crate) reason: DoubtReason,
    /// The parents that it may mean, the likeliest first.
    pub(crate) candidates: Vec<TargetId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DoubtReason {
    /// The table that it is named after has only so many of so many values.
    Contradicted { found: usize, total: usize },
    /// Several tables have its name and its values.
    Ambiguous,
    /// Some tables have its values, but its name does not say which one it means.
    Unnamed,
    /// It is named like a link, and its table had no rows.
    Unseen,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkOrigin {
    ForeignKey,
    Guess,
    User,
    /// A foreign key that must not decide, because the user has said so.
    StoppedKey,
}

/// When a link says whose its row is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkRank {
    First,
    /// If no link of the first rank leads to any customer.
    Second,
    /// If no other link does: it names the person who acted.
    Actor,
    OptionalActor,
    Never,
}

#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) table: TableId,
    pub(crate) columns: Vec<usize>,
    pub(crate) parent: LinkParent,
    pub(crate) origin: LinkOrigin,
    pub(crate) rank: LinkRank,
    /// Whether a null may mean that the parent was deleted.
    pub(crate) leaves_null: bool,
    /// Whether its row makes its parent one of the people of the row's owner.
    pub(crate) is_membership: bool,
    /// Whether its row is the private data of the person that it leads to, if it leads to one.
    pub(crate) is_personal: bool,
}

/// What the rows of a table stand for, if they belong to no customer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TableKind {
    #[default]
    Things,
    People,
    /// The settings or tokens of people.
    PersonalData,
    /// What the root belongs to, as a project does to an organisation.
    Tenants,
}

/// A table's place among the links.
#[derive(Debug, Clone, Default)]
pub(crate) struct TableRole {
    pub(crate) links: Vec<LinkId>,
    /// Its targets that links may refer to.
    pub(crate) targets: BTreeSet<TargetId>,
    pub(crate) has_path: bool,
    /// Whether it has one, or may get one when the doubts are settled.
    pub(crate) may_have_path: bool,
    /// The first link of its shortest path.
    pub(crate) next_link: Option<LinkId>,
    /// Whether `NOT NULL` links alone give each of its rows an owner.
    pub(crate) is_always_owned: bool,
    /// It is higher than that of its parents, except in a cycle.
    pub(crate) order: usize,
    /// The columns of which the user has said that they are no links.
    pub(crate) settled: BTreeSet<usize>,
    pub(crate) doubts: Vec<DoubtedColumn>,
    pub(crate) kind: TableKind,
    /// Whether its rows without any parent are for all customers.
    pub(crate) has_global_rows: bool,
    /// The columns with passwords, tokens and second factors, and those that refer to them.
    pub(crate) secrets: BTreeSet<usize>,
    /// The columns that have secrets in some rows, such as `settings.value`.
    pub(crate) containers: Vec<usize>,
    /// The columns in which the operator's staff writes about a customer, such as `accounts.admin_notes`.
    pub(crate) staff_notes: Vec<usize>,
    /// The columns that may say that a note is internal.
    pub(crate) internal_marks: Vec<(usize, Mark)>,
    /// Whether it has support tickets, or parts of them.
    pub(crate) is_of_helpdesk: bool,
    /// Whether every row is an internal note.
    pub(crate) is_marked_internal: bool,
    /// The columns that may say that a membership has ended.
    pub(crate) ending_marks: Vec<(usize, Mark)>,
    /// Whether its rows let somebody in, or let them do something.
    pub(crate) gives_access: bool,
    /// The columns that may say that a row is deleted.
    pub(crate) deletion_marks: Vec<usize>,
}

/// How the tables of a database refer to each other, and to one customer.
#[derive(Debug, Clone)]
pub struct LinkMap {
    pub(crate) tables: LinkedTables,
    /// One for each table.
    pub(crate) roles: Vec<TableRole>,
    pub(crate) targets: Vec<LinkTarget>,
    pub(crate) links: Vec<Link>,
    /// The columns by which the customer is named.
    pub(crate) root: TargetId,
    /// The customer's keys, each as it was typed.
    pub(crate) root_keys: BTreeMap<RowKey, String>,
    /// The values such as 0 that some customer has as its key, so that they do not mean "none".
    pub(crate) taken_placeholders: Vec<RowKey>,
    /// The indexes of the foreign keys whose values cannot be compared.
    pub(crate) unfollowed: Vec<usize>,
    /// The links that could lead to the customer, but only remember a choice.
    pub(crate) pointers: Vec<LinkId>,
    /// The tables of the people who use the application.
    pub(crate) logins: Vec<TableId>,
    /// Why some optional links of the user were skipped.
    pub(crate) skipped: Vec<String>,
}

impl RowKey {
    pub(crate) fn new(target: TargetId) -> Self {
        Self {
            target,
            values: KeyBytes::new(),
        }
    }

    /// Appends the value that `write` writes.
    pub(crate) fn push(&mut self, write: impl FnOnce(&mut KeyBytes)) {
        let start = self.values.len() + size_of::<u32>();
        self.values.resize(start, 0);
        write(&mut self.values);
        let length = u32::try_from(self.values.len() - start).unwrap_or(u32::MAX);
        self.values[start - size_of::<u32>()..start].copy_from_slice(&length.to_be_bytes());
    }

    pub(crate) fn list_values(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = self.values.as_slice();
        std::iter::from_fn(move || {
            let (length, tail) = rest.split_first_chunk()?;
            let value;
            (value, rest) = tail.split_at_checked(u32::from_be_bytes(*length) as usize)?;
            Some(value)
        })
    }
}

impl Link {
    pub(crate) fn decides(&self) -> bool {
        self.rank != LinkRank::Never
    }

    /// Whether the user has linked a table to one without a path. A copy then has the children of the rows that it needs.
    pub(crate) fn attaches(&self) -> bool {
        self.origin == LinkOrigin::User && !self.decides()
    }
}

impl LinkMap {
    /// Finds the links that definitions and names suggest. None of them decides yet.
    pub(crate) fn of_tables(tables: LinkedTables, choice: &CustomerChoice) -> Result<Self, Fault> {
        let keys = tables
            .all
            .iter()
            .enumerate()
            .map(|(table, own)| LinkTarget {
                table,
                columns: own.key.clone(),
                is_unique: true,
            });
        let logins = (0..tables.all.len()).filter(|table| tables.all[*table].has_logins());
        let mut map = Self {
            logins: logins.collect(),
            roles: tables.all.iter().map(|_| TableRole::default()).collect(),
            targets: keys.collect(),
            tables,
            links: Vec::new(),
            root: 0,
            root_keys: BTreeMap::new(),
            taken_placeholders: Vec::new(),
            unfollowed: Vec::new(),
            pointers: Vec::new(),
            skipped: Vec::new(),
        };
        for rows in &choice.rows {
            map.add_named_rows(rows)?;
        }
        map.find_links(&choice.links)?;
        let root = &map.tables.all[map.root_table()];
        if root.scope != TableScope::Linked {
            let message = format!(
                "{} has the customer, and so cannot be shared or whole",
                root.show()
            );
            return Err(Fault::invalid(message).hint("name it only with its keys"));
        }
        Ok(map)
    }

    fn add_named_rows(&mut self, rows: &NamedRows) -> Result<(), Fault> {
        let (table, columns) = self.tables.resolve(&rows.name)?;
        if rows.keys.is_empty() {
            if !columns.is_empty() {
                let name = self.tables.spell(table, &columns);
                return Err(Fault::invalid(format!("{name} has no value"))
                    .hint(format!("write {name}=VALUE")));
            }
            self.tables.all[table].scope = TableScope::Whole;
            return Ok(());
        }
        let root = self.find_target(table, columns)?;
        if !self.root_keys.is_empty() && root != self.root {
            let message = "all rows of a customer must be named by the same table and columns";
            return Err(Fault::invalid(message).hint("take one after the other"));
        }
        self.root = root;
        for values in &rows.keys {
            self.root_keys
                .insert(self.read_root_key(values)?, printable(&values.join(",")));
        }
        Ok(())
    }

    fn read_root_key(&self, values: &[String]) -> Result<RowKey, Fault> {
        let LinkTarget { table, columns, .. } = &self.targets[self.root];
        let name = self.tables.spell(*table, columns);
        if values.len() != columns.len() {
            let message = format!("a key of {name} has {}", count_of(columns.len(), "value"));
            return Err(Fault::invalid(message)
                .hint("write the values of one key in parentheses, as in shops=(eu,7)"));
        }
        let mut key = RowKey::new(self.root);
        for (value, form) in values.iter().zip(self.list_forms(self.root)) {
            let value = form.read(value).ok_or_else(|| {
                let message = format!("\"{}\" cannot be a value of {name}", printable(value));
                let hint = "name the row by a column of integers, UUIDs or text, as in organizations.slug=acme";
                Fault::invalid(message).hint(hint)
            })?;
            key.push(|bytes| bytes.extend(value));
        }
        Ok(key)
    }

    /// Returns the target of columns that the user has named, or else of the primary key.
    pub(crate) fn find_target(
        &mut self,
        table: TableId,
        columns: Vec<usize>,
    ) -> Result<TargetId, Fault> {
        if !columns.is_empty() {
            return Ok(self.add_target(table, columns, false));
        }
        let own = &self.tables.all[table];
        if own.key.is_empty() {
            let name = self.tables.spell(table, &[]);
            let message = format!("{} has no primary key", own.show());
            return Err(Fault::invalid(message).hint(format!("name a column, as in {name}.id")));
        }
        Ok(table)
    }

    pub(crate) fn add_target(
        &mut self,
        table: TableId,
        columns: Vec<usize>,
        is_unique: bool,
    ) -> TargetId {
        let is_same = |target: &LinkTarget| target.table == table && target.columns == columns;
        if is_same(&self.targets[table]) {
            return table;
        }
        let mut others = self.roles[table].targets.iter().copied();
        if let Some(known) = others.find(|target| is_same(&self.targets[*target])) {
            self.targets[known].is_unique |= is_unique;
            return known;
        }
        self.roles[table].targets.insert(self.targets.len());
        self.targets.push(LinkTarget {
            table,
            columns,
            is_unique,
        });
        self.targets.len() - 1
    }

    pub(crate) fn list_forms(&self, target: TargetId) -> impl Iterator<Item = KeyForm> {
        let LinkTarget { table, columns, .. } = &self.targets[target];
        let own = &self.tables.all[*table].columns;
        columns.iter().map(|column| own[*column].form)
    }

    pub(crate) fn root_table(&self) -> TableId {
        self.targets[self.root].table
    }

    /// Whether a table is the root, or inherits from it.
    #[must_use]
    pub fn is_root(&self, table: TableId) -> bool {
        self.tables
            .list_lineage(table)
            .any(|own| own == self.root_table())
    }

    /// Lists the links that are in use.
    pub(crate) fn list_all_links(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        (0..self.roles.len()).flat_map(|table| self.list_links(table))
    }

    /// Returns a link's parent, unless each row names its own.
    pub(crate) fn find_parent(&self, link: &Link) -> Option<TableId> {
        match link.parent {
            LinkParent::Target(target) => Some(self.targets[target].table),
            LinkParent::ByType(_) => None,
        }
    }

    pub(crate) fn list_links(&self, table: TableId) -> impl Iterator<Item = (LinkId, &Link)> {
        self.roles[table]
            .links
            .iter()
            .map(|id| (*id, &self.links[*id]))
    }

    pub(crate) fn list_deciding(&self, table: TableId) -> impl Iterator<Item = (LinkId, &Link)> {
        self.list_links(table).filter(|(_, link)| link.decides())
    }

    /// Whether a key's value alone says whose its row is.
    pub(crate) fn is_direct(&self, target: TargetId) -> bool {
        target == self.root && self.list_deciding(self.root_table()).next().is_none()
    }

    /// Finds the table whose rows a relation stores.
    #[must_use]
    pub fn find_table(&self, layout: &Layout) -> Option<TableId> {
        let by_oid = self.tables.parts.get(&layout.oid).map(|(table, _)| *table);
        by_oid.or_else(|| self.find_named(&layout.qualified_name()))
    }

    /// Finds a table by its name, or by that of a partition.
    #[must_use]
    pub fn find_named(&self, name: &QualifiedName) -> Option<TableId> {
        self.tables.by_name.get(name).copied()
    }

    /// Lists the relations that store rows.
    pub fn list_layouts(&self) -> impl Iterator<Item = &Layout> {
        self.tables.parts.values().map(|(_, layout)| layout)
    }

    /// Lists the names of the tables and of their partitions.
    pub fn list_names(&self) -> impl Iterator<Item = (&QualifiedName, TableId)> {
        self.tables
            .by_name
            .iter()
            .map(|(name, table)| (name, *table))
    }

    /// Whether rows of a table can belong to a customer.
    #[must_use]
    pub fn has_path(&self, table: TableId) -> bool {
        self.roles[table].has_path
    }

    pub(crate) fn lacks_path_in_doubt(&self, table: TableId) -> bool {
        self.roles[table].may_have_path && !self.has_path(table)
    }

    /// Whether a table is known to have no rows of customers, and not only without a path.
    #[must_use]
    pub fn is_shared(&self, table: TableId) -> bool {
        self.tables.all[table].scope != TableScope::Linked
    }

    /// Lists the tables whose rows may have to be read to find out whose another row is.
    #[must_use]
    pub fn list_deciding_parents(&self) -> BTreeSet<TableId> {
        let mut parents = BTreeSet::from([self.root_table()]);
        for link in self.links.iter().filter(|link| link.decides()) {
            match self.find_parent(link) {
                Some(parent) => parents.insert(parent),
                None => return self.list_with_path().collect(),
            };
        }
        let families = parents
            .into_iter()
            .map(|table| self.tables.list_family(table));
        families.flatten().collect()
    }

    /// Lists the tables whose rows can belong to a customer.
    pub fn list_with_path(&self) -> impl Iterator<Item = TableId> {
        (0..self.roles.len()).filter(|table| self.has_path(*table))
    }

    /// Lists the tables with a path, and all whose rows may have to come back with theirs: parents, and their children.
    #[must_use]
    pub fn list_needed(&self) -> BTreeSet<TableId> {
        let mut neighbours: BTreeMap<TableId, Vec<TableId>> = BTreeMap::new();
        for (_, link) in self.list_all_links() {
            if let Some(parent) = self.find_parent(link) {
                neighbours.entry(link.table).or_default().push(parent);
                neighbours
                    .entry(parent)
                    .or_default()
                    .extend((!self.is_shared(link.table)).then_some(link.table));
            }
        }
        let mut pending: Vec<TableId> = self.list_with_path().collect();
        let mut needed: BTreeSet<TableId> = pending.iter().copied().collect();
        while let Some(table) = pending.pop() {
            let next = neighbours.remove(&table).unwrap_or_default();
            pending.extend(next.into_iter().filter(|other| needed.insert(*other)));
        }
        needed
    }
}
