//! Tells the user how tables belong to a customer, and which option settles each doubt.

use holdfast_types::customer::TablePath;
use holdfast_types::{Fault, count_of, printable};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use crate::binding::{RowValues, TableBinding};
use crate::link_map::{
    DoubtReason, DoubtedColumn, Link, LinkId, LinkMap, LinkOrigin, LinkParent, LinkRank, TableId,
    TableKind, TargetId,
};
use crate::names::has_reference_ending;
use crate::owners::{Owner, OwnerGraph, Vote};
use crate::tables::TableColumn;

/// The number of a type column's unknown values that are named.
const MAX_NAMED_TYPES: usize = 5;

/// The number of possible parents that a doubt offers.
const MAX_OFFERS: usize = 3;

/// The number of tables that a path names after its first.
const MAX_PATH_TABLES: usize = 6;

/// A reason why a customer may not be whole, and the option that settles it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkProblem {
    /// The table's `schema.name`.
    pub table: String,
    pub what: String,
    pub remedy: String,
}

impl fmt::Display for LinkProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.table, self.what, self.remedy)
    }
}

/// The rows whose owner is not certain.
#[derive(Debug, Default)]
pub struct LinkDoubts {
    /// By the link that leads to the customer, and the one that leads to another.
    disputes: BTreeMap<(LinkId, LinkId), u64>,
    unknown_types: BTreeMap<LinkId, BTreeSet<String>>,
    /// The deleted rows of the root that were below a named one, by their link.
    subtrees: BTreeMap<LinkId, u64>,
    /// The other deleted rows that are not the customer's and refer to its rows, by their link.
    neighbours: BTreeMap<LinkId, u64>,
    /// The rows of others whose reference to the customer's rows became null, by their link.
    detached: BTreeMap<LinkId, u64>,
    /// The tables without a path that would say whose some rows are.
    doubted_parents: BTreeSet<TableId>,
}

/// Writes an option as a shell takes it.
fn spell_option(flag: &str, value: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "_.=:,".contains(letter);
    if value.chars().all(is_plain) {
        format!("`--{flag} {value}`")
    } else {
        format!("`--{flag} '{}'`", value.replace('\'', r"'\''"))
    }
}

impl LinkDoubts {
    pub(crate) fn add_dispute(&mut self, votes: &[Vote], rows: u64) {
        let find = |owner| {
            votes
                .iter()
                .find(|vote| vote.owner == owner)
                .map(|vote| vote.link)
        };
        let inherited = find(Owner::Disputed).map(|link| (link, link));
        if let Some(links) = find(Owner::Customer)
            .zip(find(Owner::Another))
            .or(inherited)
        {
            *self.disputes.entry(links).or_default() += rows;
        }
    }

    /// Counts a row that a graph has judged as disputed.
    pub fn add_disputed_row(
        &mut self,
        graph: &OwnerGraph,
        binding: &mut TableBinding,
        row: &RowValues<'_>,
    ) {
        self.add_dispute(&graph.list_votes(binding, row), 1);
    }

    /// Counts a deleted row that is not the customer's, if it refers to one that is.
    pub fn note_deleted_neighbour(
        &mut self,
        graph: &OwnerGraph,
        binding: &mut TableBinding,
        row: &RowValues<'_>,
    ) {
        let map = &graph.map;
        let mut references = binding.list_references(row, true).into_iter();
        if let Some((id, _)) = references.find(|(_, key)| graph.find_owner(key) == Owner::Customer)
        {
            let link = &map.links[id];
            let is_tree = map.is_root(link.table)
                && map.find_parent(link) == Some(map.root_table())
                && link.origin != LinkOrigin::StoppedKey;
            let counts = if is_tree {
                &mut self.subtrees
            } else {
                &mut self.neighbours
            };
            *counts.entry(id).or_default() += 1;
        }
    }

    /// Counts an updated row that is not the customer's, if it has lost a reference to one that is.
    pub fn note_detached_neighbour(
        &mut self,
        graph: &OwnerGraph,
        binding: &mut TableBinding,
        [old, new]: [&RowValues<'_>; 2],
    ) {
        let kept = binding.list_references(new, true);
        for (id, key) in binding.list_references(old, true) {
            if kept.iter().all(|(own, _)| *own != id) && graph.find_owner(&key) == Owner::Customer {
                *self.detached.entry(id).or_default() += 1;
            }
        }
    }

    /// Describes the rows of others that referred to the customer's, and stay as they are.
    #[must_use]
    pub fn describe_neighbours(&self, map: &LinkMap) -> Vec<String> {
        let deleted = self
            .neighbours
            .iter()
            .map(|own| (own, "deleted row", "will not come back"));
        let detached = self
            .detached
            .iter()
            .map(|own| (own, "row", "will keep the null that took its place"));
        let describe = |((link, rows), noun, fate): ((&LinkId, &u64), &str, &str)| {
            let link = &map.links[*link];
            format!(
                "{}: {} with a reference to this customer in {} {fate}, because the owner is another; an undo of the whole transaction mends that",
                map.show_table(link.table),
                count_of(rows, noun),
                map.show_columns(link)
            )
        };
        deleted.chain(detached).map(describe).collect()
    }

    /// Remembers the value of a row's type column, if it names no table.
    pub fn note_unknown_type(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) {
        if let Some((link, value)) = binding.find_unknown_type(row) {
            let values = self.unknown_types.entry(link).or_default();
            if values.len() < MAX_NAMED_TYPES {
                values.insert(value);
            }
        }
    }

    /// Remembers why a row that a graph has judged as nobody's may be the customer's.
    pub fn note_ownerless(&mut self, binding: &mut TableBinding, row: &RowValues<'_>) {
        self.note_unknown_type(binding, row);
        self.doubted_parents
            .extend(binding.find_doubted_parent(row));
    }

    /// Like [`Self::note_ownerless`], for the parents of such rows.
    pub fn note_ownerless_parents(&mut self, graph: &OwnerGraph) {
        let map = &graph.map;
        for row in graph
            .rows
            .keys()
            .filter(|row| graph.judge_facts(row) == Owner::Nobody)
        {
            let parents = row
                .references
                .iter()
                .map(|(_, key)| map.targets[graph.key(*key).target].table);
            self.doubted_parents
                .extend(parents.filter(|parent| map.lacks_path_in_doubt(*parent)));
        }
    }

    /// Describes the disputed rows. `outcome` says what happens to them.
    #[must_use]
    pub fn describe_disputes(&self, map: &LinkMap, outcome: &str) -> Vec<LinkProblem> {
        let describe = |((own, other), rows): (&(LinkId, LinkId), &u64)| {
            let is_inherited = own == other;
            let [own, other] = [own, other].map(|link| &map.links[*link]);
            let rows = count_of(rows, "disputed row");
            let [own_columns, other_columns] = [own, other].map(|link| map.show_columns(link));
            let [to_other, to_customer] = [own, other].map(|link| map.spell_stop(link));
            if is_inherited {
                let what = format!(
                    "{rows} {outcome}, whose parent by {own_columns} is also another customer's"
                );
                return map.make_problem(
                    own.table,
                    what,
                    format!("settle that parent, or stop the link with {to_other}"),
                );
            }
            let what = format!(
                "{rows} {outcome}: {own_columns} leads to this customer, and {other_columns} to another"
            );
            let remedy = format!(
                "{to_customer} lets {own_columns} decide, and {to_other} lets {other_columns} decide"
            );
            map.make_problem(own.table, what, remedy)
        };
        self.disputes.iter().map(describe).collect()
    }

    /// Describes the links that could not be followed.
    #[must_use]
    pub fn describe_unfollowed(&self, map: &LinkMap) -> Vec<LinkProblem> {
        let mut problems = map.describe_unfollowed_keys();
        problems.extend(
            self.doubted_parents
                .iter()
                .filter_map(|table| map.find_forgotten_path(*table)),
        );
        for (link, rows) in &self.subtrees {
            let link = &map.links[*link];
            let what = format!(
                "{} below the customer by {} did not come back",
                count_of(rows, "deleted row"),
                map.show_columns(link)
            );
            let taken = map.spell_link(link).unwrap_or_default();
            let remedy = format!(
                "{taken} includes such rows, and {} says that they are not meant",
                map.spell_stop(link)
            );
            problems.push(map.make_problem(link.table, what, remedy));
        }
        for (link, values) in &self.unknown_types {
            let link = &map.links[*link];
            let LinkParent::ByType(type_column) = &link.parent else {
                continue;
            };
            let column = map.tables.spell(link.table, &[type_column.column]);
            for value in values {
                let candidates = type_column
                    .doubted
                    .get(value)
                    .map_or(&[][..], Vec::as_slice);
                if !candidates.is_empty() && !map.may_lead_to_customer(candidates) {
                    continue;
                }
                let value = printable(&value.chars().take(60).collect::<String>());
                let what = format!(
                    "no single table fits the type {value} in {column}, so the owner of such rows is unknown"
                );
                let child = format!("{column}:{value}");
                let remedy = format!(
                    "name its table with {}, or say that such rows are no customer's with {}",
                    map.offer_parents(&child, candidates),
                    spell_option("link", &format!("{child}="))
                );
                problems.push(map.make_problem(link.table, what, remedy));
            }
        }
        problems
    }

    pub(crate) fn describe(&self, map: &LinkMap, outcome: &str) -> Vec<LinkProblem> {
        [
            self.describe_disputes(map, outcome),
            self.describe_unfollowed(map),
        ]
        .concat()
    }
}

impl OwnerGraph {
    /// Fails if a named row does not exist, or a value names several. `when` says where they were looked for.
    ///
    /// # Errors
    /// `NotFound` or `InvalidArgument`.
    pub fn check_named_rows(&self, when: &str) -> Result<(), Fault> {
        let map = &self.map;
        map.refuse_missing(&self.list_missing_keys(), when)?;
        let root = &map.targets[map.root];
        let named = self.rows.keys().filter(|row| row.is_named);
        let rows = named.map(|row| &row.keys).collect::<BTreeSet<_>>().len();
        // A user who links tables to such a column means all of its rows.
        let is_meant = map
            .links
            .iter()
            .any(|link| link.parent == LinkParent::Target(map.root));
        if root.is_unique || is_meant || rows <= map.root_keys.len() {
            return Ok(());
        }
        let name = map.tables.spell(root.table, &root.columns);
        let message = format!(
            "{name} is not unique: {rows} rows have such a value, and may be different customers"
        );
        Err(Fault::invalid(message).hint("name the rows by their primary keys, or by several columns: 'events(org_id,slug)=(7,fair)'"))
    }

    /// Describes the tables whose rows were needed to find an owner, and could not be read.
    #[must_use]
    pub fn describe_unread(&self) -> Vec<LinkProblem> {
        let describe = |table: &TableId| {
            let what =
                "the backup lacks its rows of that time, so the owner of their children is unknown";
            self.map
                .make_problem(*table, what.to_owned(), "choose another period".to_owned())
        };
        self.unread.iter().map(describe).collect()
    }
}

impl LinkMap {
    fn make_problem(&self, table: TableId, what: String, remedy: String) -> LinkProblem {
        LinkProblem {
            table: self.show_table(table),
            what,
            remedy,
        }
    }

    /// Returns a table's `schema.name`, for a message.
    #[must_use]
    pub fn show_table(&self, table: TableId) -> String {
        self.tables.all[table].show()
    }

    fn show_columns(&self, link: &Link) -> String {
        let columns = &self.tables.all[link.table].columns;
        let names: Vec<_> = link
            .columns
            .iter()
            .map(|column| printable(&columns[*column].name))
            .collect();
        match names.as_slice() {
            [only] => only.clone(),
            several => format!("({})", several.join(", ")),
        }
    }

    fn show_parent(&self, link: &Link) -> String {
        match &link.parent {
            LinkParent::Target(target) => self.tables.spell(self.targets[*target].table, &[]),
            LinkParent::ByType(own) => {
                let name = &self.tables.all[link.table].columns[own.column].name;
                format!("the table in {}", printable(name))
            }
        }
    }

    fn spell_stop(&self, link: &Link) -> String {
        spell_option(
            "link",
            &format!("{}=", self.tables.spell(link.table, &link.columns)),
        )
    }

    /// Spells the option that makes a link decide.
    fn spell_link(&self, link: &Link) -> Option<String> {
        let LinkParent::Target(target) = link.parent else {
            return None;
        };
        Some(self.offer_parents(&self.tables.spell(link.table, &link.columns), &[target]))
    }

    fn spell_target(&self, target: TargetId) -> String {
        let parent = &self.targets[target];
        let columns = if target == parent.table {
            &[]
        } else {
            &parent.columns[..]
        };
        self.tables.spell(parent.table, columns)
    }

    /// Spells the options that link a child to each of the first candidates.
    fn offer_parents(&self, child: &str, candidates: &[TargetId]) -> String {
        let mut parents: Vec<_> = candidates
            .iter()
            .take(MAX_OFFERS)
            .map(|target| self.spell_target(*target))
            .collect();
        if parents.is_empty() {
            parents.push("TABLE".to_owned());
        }
        let options = parents
            .iter()
            .map(|parent| spell_option("link", &format!("{child}={parent}")));
        options.collect::<Vec<_>>().join(" or ")
    }

    fn may_lead_to_customer(&self, candidates: &[TargetId]) -> bool {
        candidates
            .iter()
            .any(|target| self.roles[self.targets[*target].table].may_have_path)
    }

    /// Fails if some of the named rows do not exist. `when` says where they were looked for.
    ///
    /// # Errors
    /// `NotFound`.
    pub fn refuse_missing(&self, keys: &BTreeSet<&str>, when: &str) -> Result<(), Fault> {
        if keys.is_empty() {
            return Ok(());
        }
        let root = &self.targets[self.root];
        let keys: Vec<&str> = keys.iter().copied().take(20).collect();
        let message = format!(
            "no row has {}={} {when}",
            self.tables.spell(root.table, &root.columns),
            keys.join(",")
        );
        Err(Fault::not_found(message)
            .hint("check the key, or choose a time before the row was deleted"))
    }

    /// Returns the link with which a table's path goes on. A shorter way does not count if it does not decide.
    fn find_next_link(&self, table: TableId) -> Option<&Link> {
        let shortest = &self.links[self.roles[table].next_link?];
        let links = self.list_deciding(table).map(|(_, link)| link);
        let mut candidates = std::iter::once(shortest).chain(links);
        let first = candidates.find(|link| link.rank == LinkRank::First);
        Some(first.unwrap_or(shortest))
    }

    /// Describes a link and the way from its parent to the root: `task_id → tasks → projects`.
    fn describe_link(&self, link: &Link) -> String {
        let mut text = self.show_columns(link);
        if link.origin == LinkOrigin::Guess {
            text += " (guessed)";
        }
        let follow = |link: &&Link| self.find_next_link(self.find_parent(link)?);
        for (number, step) in std::iter::successors(Some(link), follow).enumerate() {
            if number > MAX_PATH_TABLES {
                return text + " → …";
            }
            text += &format!(" → {}", self.show_parent(step));
        }
        text
    }

    /// Describes how a table's rows belong to a customer.
    #[must_use]
    pub fn describe_path(&self, table: TableId) -> TablePath {
        let describe = |rank| {
            let links = self
                .list_deciding(table)
                .filter(|(_, link)| link.rank == rank);
            links
                .map(|(_, link)| self.describe_link(link))
                .collect::<Vec<_>>()
                .join(", and ")
        };
        let ranks = [
            LinkRank::First,
            LinkRank::Second,
            LinkRank::Actor,
            LinkRank::OptionalActor,
        ];
        let mut ways = Vec::from(ranks.map(describe));
        if self.is_root(table) {
            ways.insert(0, "the named rows".to_owned());
        }
        ways.retain(|way| !way.is_empty());
        TablePath {
            table: self.show_table(table),
            path: ways.join("; else "),
            is_guessed: self
                .list_deciding(table)
                .any(|(_, link)| link.origin == LinkOrigin::Guess),
        }
    }

    /// Lists all tables: parents before their children, and last those without a path.
    #[must_use]
    pub fn list_tables(&self) -> Vec<TableId> {
        let mut tables: Vec<TableId> = (0..self.roles.len()).collect();
        tables.sort_by_key(|table| {
            (
                !self.has_path(*table),
                self.roles[*table].order,
                &self.tables.all[*table].name,
            )
        });
        tables
    }

    /// Describes the links that lead to the customer and do not decide, although the user may expect it.
    #[must_use]
    pub fn list_notes(&self) -> Vec<String> {
        let root = self.root_table();
        let trees = self.list_links(root).map(|(_, link)| link);
        let trees = trees.filter(|link| {
            self.find_parent(link) == Some(root)
                && !link.decides()
                && link.origin != LinkOrigin::StoppedKey
        });
        let pointers = self.pointers.iter().map(|id| &self.links[*id]);
        let describe = |link: &Link| {
            Some(format!(
                "a row of {} is not the customer's because of its {}; with {} it is",
                self.show_table(link.table),
                self.show_columns(link),
                self.spell_link(link)?
            ))
        };
        let notes = trees.chain(pointers).filter_map(describe);
        notes.chain(self.list_skipped_links()).collect()
    }

    /// Describes the kept links that do not fit the tables.
    pub fn list_skipped_links(&self) -> impl Iterator<Item = String> {
        self.skipped
            .iter()
            .map(|why| format!("a kept link is skipped: {why}"))
    }

    /// Says which memberships make the people of a table the customer's, if the table has no path.
    #[must_use]
    pub fn describe_memberships(&self, table: TableId) -> Option<String> {
        if self.roles[table].kind != TableKind::People || self.has_path(table) {
            return None;
        }
        let links = self.list_all_links().map(|(_, link)| link);
        let links = links.filter(|link| {
            self.find_parent(link) == Some(table)
                && (link.is_membership || self.has_path(link.table))
        });
        let (memberships, others): (Vec<_>, Vec<_>) = links.partition(|link| link.is_membership);
        let spell = |link: &&Link| self.tables.spell(link.table, &link.columns);
        if !memberships.is_empty() {
            return Some(format!(
                "members by {}",
                memberships.iter().map(spell).collect::<Vec<_>>().join(", ")
            ));
        }
        let key = self.tables.spell(table, &self.tables.all[table].key);
        let option = spell_option("link", &format!("{key}={}", others.first().map(spell)?));
        Some(format!(
            "no table says who is a member; name one as with {option}"
        ))
    }

    fn describe_unfollowed_keys(&self) -> Vec<LinkProblem> {
        let keys = self
            .unfollowed
            .iter()
            .map(|key| &self.tables.foreign_keys[*key]);
        let mut problems = Vec::new();
        for key in keys.filter(|key| self.has_path(key.parent) && !self.is_shared(key.table)) {
            let role = &self.roles[key.table];
            let columns = self.tables.all[key.table].find_columns(&key.columns);
            if role.is_always_owned
                || columns.is_some_and(|all| all.iter().all(|own| role.settled.contains(own)))
            {
                continue;
            }
            let what = format!(
                "its foreign key on {} cannot be followed, because a column is generated, or its equal values may differ in their bytes",
                printable(&key.columns.join(", "))
            );
            problems.push(self.make_problem(key.table, what, self.offer_path(key.table)));
        }
        problems
    }

    /// Offers the options that give a table a path, or say that it has none.
    #[must_use]
    pub fn offer_path(&self, table: TableId) -> String {
        if let Some(doubt) = self.roles[table].doubts.first() {
            return self.offer_settlement(table, doubt);
        }
        let name = self.tables.spell(table, &[]);
        let mut pointers = self.pointers.iter().map(|id| &self.links[*id]);
        let link = pointers
            .find(|link| link.table == table)
            .and_then(|link| self.spell_link(link));
        format!(
            "add a link with {}, or say that the table is no customer's with {}",
            link.unwrap_or_else(|| self.offer_parents(&format!("{name}.COLUMN"), &[])),
            spell_option("link", &format!("{name}="))
        )
    }

    fn offer_settlement(&self, table: TableId, doubt: &DoubtedColumn) -> String {
        let child = self.tables.spell(table, &[doubt.column]);
        format!(
            "name its parent with {}, or say that it is no link with {}",
            self.offer_parents(&child, &doubt.candidates),
            spell_option("link", &format!("{child}="))
        )
    }

    /// Describes the columns that may say whose some rows of a table are, and that the values do not settle. With
    /// `has_changed`, the table has had rows, even if the survey saw none.
    #[must_use]
    pub fn list_doubts(&self, table: TableId, has_changed: bool) -> Vec<LinkProblem> {
        let role = &self.roles[table];
        let describe = |doubt: &DoubtedColumn| {
            let column = printable(&self.tables.all[table].columns[doubt.column].name);
            let parents: Vec<_> = doubt
                .candidates
                .iter()
                .take(MAX_OFFERS)
                .map(|target| self.spell_target(*target))
                .collect();
            let what = match doubt.reason {
                DoubtReason::Unseen if !has_changed || role.has_path && parents.is_empty() => {
                    return None;
                }
                _ if !parents.is_empty() && !self.may_lead_to_customer(&doubt.candidates) => {
                    return None;
                }
                DoubtReason::Contradicted { found, total } => format!(
                    "its column {column} is named after {}, which has only {found} of {} that it was tried with",
                    parents.concat(),
                    count_of(total, "value")
                ),
                DoubtReason::Ambiguous => format!(
                    "the name and the values of its column {column} fit {}",
                    parents.join(" and ")
                ),
                DoubtReason::Unnamed => format!(
                    "its column {column} looks like a link, and its values fit {}",
                    parents.join(" and ")
                ),
                DoubtReason::Unseen => format!("its column {column} looks like a link"),
            };
            Some(self.make_problem(table, what, self.offer_settlement(table, doubt)))
        };
        if role.is_always_owned || self.is_shared(table) {
            return Vec::new();
        }
        role.doubts.iter().filter_map(describe).collect()
    }

    /// Returns the forgotten link of a table without a path, or else of the nearest such table above it.
    #[must_use]
    pub fn find_forgotten_path(&self, table: TableId) -> Option<LinkProblem> {
        let mut seen = BTreeSet::from([table]);
        let mut waiting = VecDeque::from([table]);
        while let Some(table) = waiting.pop_front() {
            if let Some(problem) = self.list_doubts(table, true).into_iter().next() {
                return Some(problem);
            }
            let links = self.list_links(table).map(|(_, link)| link);
            let links = links.filter(|link| link.origin != LinkOrigin::StoppedKey);
            let parents = links.filter_map(|link| self.find_parent(link));
            let parents =
                parents.filter(|parent| !self.has_path(*parent) && !self.is_shared(*parent));
            waiting.extend(parents.filter(|parent| seen.insert(*parent)));
        }
        None
    }

    /// Returns a problem if a table has no path only because its link remembers a choice.
    #[must_use]
    pub fn find_pointer(&self, table: TableId) -> Option<LinkProblem> {
        let mut pointers = self.pointers.iter().map(|id| &self.links[*id]);
        let columns = self.show_columns(pointers.find(|link| link.table == table)?);
        let what = format!(
            "it has changed, and has no path to the customer, because {columns} only remembers a choice"
        );
        Some(self.make_problem(table, what, self.offer_path(table)))
    }

    /// Lists the `NOT NULL` columns of a table that are named like links, and are none.
    #[must_use]
    pub fn list_loose_columns(&self, table: TableId) -> Vec<String> {
        let own = &self.tables.all[table];
        let is_loose = |column: &usize| {
            let TableColumn {
                name,
                form,
                not_null,
                ..
            } = &own.columns[*column];
            let is_linked = self
                .list_links(table)
                .any(|(_, link)| link.columns.contains(column));
            let is_explained =
                is_linked || self.roles[table].settled.contains(column) || own.key == [*column];
            *not_null && !form.is_text() && has_reference_ending(name) && !is_explained
        };
        let loose = (0..own.columns.len()).filter(is_loose);
        loose
            .map(|column| self.tables.spell(table, &[column]))
            .collect()
    }

    /// Returns a problem if a table numbers the rows of all customers as one tree.
    #[must_use]
    pub fn find_nested_set(&self, table: TableId) -> Option<LinkProblem> {
        let has = |name| self.tables.all[table].find_column(name).is_some();
        (has("lft") && (has("rgt") || has("rght")) && !has("root_id")).then(|| {
            let what = "it is a nested set, so the customer's old numbers in lft may overlap those of other customers";
            self.make_problem(table, what.to_owned(), "rebuild the tree with your application, before anybody uses it".to_owned())
        })
    }
}
