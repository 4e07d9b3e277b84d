//! Finds the links of a database: its foreign keys, those that names suggest, and those of the user.

use holdfast_types::Fault;
use holdfast_types::customer::TypedLink;
use std::collections::{BTreeMap, BTreeSet};

use crate::key_form::KeyForm;
use crate::link_map::{
    Link, LinkMap, LinkOrigin, LinkParent, LinkRank, TableId, TargetId, TypeColumn,
};
use crate::names::{
    find_stem, has_customer_word, has_reference_ending, is_pointer, is_type_column, split_words,
    strip_endings,
};
use crate::tables::{TableColumn, TableScope};
use crate::vocabulary::{is_actor_column, is_people_table};

/// The stems of columns that mean another parent in each table.
const VAGUE_STEMS: [&str; 10] = [
    "entity", "item", "object", "owner", "parent", "record", "resource", "source", "subject",
    "target",
];

pub(crate) fn is_vague(stem: &[String]) -> bool {
    VAGUE_STEMS.contains(&stem.concat().as_str())
}

/// For each name of a column, the parents of the foreign keys on such a column.
pub(crate) type DeclaredParents = BTreeMap<String, Vec<TargetId>>;

impl LinkMap {
    pub(crate) fn find_links(&mut self, typed: &[TypedLink]) -> Result<(), Fault> {
        for key in 0..self.tables.foreign_keys.len() {
            if self.add_foreign_key(key).is_none() {
                self.unfollowed.push(key);
            }
        }
        let declared = self.list_declared_parents();
        for table in 0..self.tables.all.len() {
            for column in 0..self.tables.all[table].columns.len() {
                self.guess_link(table, column, &declared);
            }
        }
        for link in typed {
            match self.apply_typed(link) {
                Err(fault) if link.is_optional => self.skipped.push(fault.message),
                applied => applied?,
            }
        }
        Ok(())
    }

    pub(crate) fn add_link(
        &mut self,
        table: TableId,
        columns: Vec<usize>,
        parent: LinkParent,
        origin: LinkOrigin,
    ) {
        self.roles[table].links.push(self.links.len());
        self.links.push(Link {
            table,
            columns,
            parent,
            origin,
            rank: LinkRank::Never,
            leaves_null: false,
            is_membership: false,
            is_personal: false,
        });
    }

    /// Whether some columns have a target's types, by a test of each pair.
    pub(crate) fn fits(
        &self,
        table: TableId,
        columns: &[usize],
        target: TargetId,
        test: fn(KeyForm, KeyForm) -> bool,
    ) -> bool {
        let own = columns
            .iter()
            .map(|column| self.tables.all[table].columns[*column].form);
        columns.len() == self.targets[target].columns.len()
            && own
                .zip(self.list_forms(target))
                .all(|(own, parent)| test(own, parent))
    }

    /// Returns `None` if the key has a column that is not stored, or whose values cannot be compared.
    fn add_foreign_key(&mut self, key: usize) -> Option<()> {
        let key = &self.tables.foreign_keys[key];
        let declaring = key.table;
        let leaves_null = key.leaves_null;
        let columns = self.tables.all[declaring].find_columns(&key.columns)?;
        let parent_columns = self.tables.all[key.parent].find_columns(&key.parent_columns)?;
        let target = self.add_target(key.parent, parent_columns, true);
        self.fits(declaring, &columns, target, KeyForm::is_like)
            .then_some(())?;
        let parent = LinkParent::Target(target);
        // The server does not check the key in an heir, but its column means the same.
        for table in self.tables.list_family(declaring).collect::<Vec<_>>() {
            // Each partition may have the same key.
            let is_known = |(_, link): (_, &Link)| link.columns == columns && link.parent == parent;
            if !self.list_links(table).any(is_known) {
                let id = self.links.len();
                self.add_link(
                    table,
                    columns.clone(),
                    parent.clone(),
                    LinkOrigin::ForeignKey,
                );
                self.links[id].leaves_null = leaves_null;
            }
        }
        Some(())
    }

    fn list_declared_parents(&self) -> DeclaredParents {
        let mut declared = DeclaredParents::new();
        for link in &self.links {
            if let ([column], LinkParent::Target(target)) = (&link.columns[..], &link.parent) {
                let name = &self.tables.all[link.table].columns[*column].name;
                declared.entry(name.clone()).or_default().push(*target);
            }
        }
        declared
    }

    fn guess_link(&mut self, table: TableId, column: usize, declared: &DeclaredParents) {
        let named = self.guess_parent(table, column, declared);
        // In `(org_id, project_id)`, the first column is also a link by itself.
        let is_to_root = named
            .as_ref()
            .is_some_and(|(_, target)| *target == self.root);
        let is_covered = |(_, link): (_, &Link)| {
            link.origin == LinkOrigin::ForeignKey
                && (link.columns == [column] || link.columns.contains(&column) && !is_to_root)
        };
        if self.list_links(table).any(is_covered) {
            return;
        }
        // The `history_id` beside a `history_type` is the row's own number.
        let type_column = if self.tables.all[table].key == [column] {
            None
        } else {
            self.find_type_column(table, column)
        };
        let (columns, parent) = match (type_column, named) {
            (Some(type_column), named) if named.as_ref().is_none_or(|(all, _)| all.len() == 1) => {
                let types = TypeColumn {
                    column: type_column,
                    ..TypeColumn::default()
                };
                (vec![column], LinkParent::ByType(types))
            }
            (_, Some((columns, target))) => (columns, LinkParent::Target(target)),
            (_, None) => return,
        };
        self.add_link(table, columns, parent, LinkOrigin::Guess);
    }

    /// Finds the column that may say to which table another one refers.
    fn find_type_column(&self, table: TableId, column: usize) -> Option<usize> {
        let own = &self.tables.all[table];
        let name = &own.columns[column].name;
        let prefix = name
            .strip_suffix("object_id")
            .or(name.strip_suffix("object_pk"));
        let content_type =
            prefix.and_then(|prefix| own.find_column(&format!("{prefix}content_type_id")));
        content_type.or_else(|| {
            let stem = find_stem(name)?;
            let is_typing = |other: &TableColumn| {
                other.form.can_name(KeyForm::Text) && is_type_column(&other.name, &stem)
            };
            own.columns.iter().position(is_typing)
        })
    }

    /// Returns the link's columns and its target, if a column's name and type suggest one.
    pub(crate) fn guess_parent(
        &mut self,
        table: TableId,
        column: usize,
        declared: &DeclaredParents,
    ) -> Option<(Vec<usize>, TargetId)> {
        let own = &self.tables.all[table];
        let name = &own.columns[column].name;
        // The customer is named by a column such as `org_id`, which other tables have too.
        let root = &self.targets[self.root];
        let is_namesake = !root.is_unique
            && matches!(root.columns[..], [only] if self.tables.all[root.table].columns[only].name == *name)
            && (has_reference_ending(name) || has_customer_word(name));
        // `issue_from_id` and `issue_ref` both mean an issue.
        let stripped =
            (has_reference_ending(name) || name.ends_with("_by")).then(|| strip_endings(name));
        let mut stems = find_stem(name).into_iter().chain(stripped);
        let (columns, target) = if is_namesake {
            (vec![column], self.root)
        } else {
            stems.find_map(|stem| self.guess_by_stem(table, column, &stem, declared))?
        };
        let is_own_key = self
            .tables
            .list_lineage(table)
            .any(|own| own == self.targets[target].table)
            && self.targets[target].columns == columns;
        (!is_own_key && self.fits(table, &columns, target, KeyForm::is_like))
            .then_some((columns, target))
    }

    fn guess_by_stem(
        &mut self,
        table: TableId,
        column: usize,
        stem: &[String],
        declared: &DeclaredParents,
    ) -> Option<(Vec<usize>, TargetId)> {
        let own = &self.tables.all[table];
        let others = declared.get(&own.columns[column].name).map(Vec::as_slice);
        // `users.current_team_id`
        let noun = match stem {
            [word, noun @ ..]
                if is_pointer(word) && !noun.is_empty() && self.logins.contains(&table) =>
            {
                noun
            }
            _ => stem,
        };
        let named = [stem, noun]
            .into_iter()
            .find_map(|words| self.tables.nouns.find_for_column(words, &own.name));
        // The namesakes in another schema may be those of another application.
        let is_near = |other: TableId| self.tables.all[other].name.schema == own.name.schema;
        match (named, others.unwrap_or_default()) {
            (_, [first, rest @ ..])
                if !is_vague(stem)
                    && (is_near(self.targets[*first].table) || !named.is_some_and(is_near))
                    && !rest.is_empty()
                    && rest.iter().all(|other| other == first) =>
            {
                Some((vec![column], *first))
            }
            // `devices.device_id` numbers the table's own rows.
            (Some(parent), _) if parent == table => None,
            (Some(parent), _) => self.match_key(table, column, parent),
            (None, _) if stem == ["parent"] => self.match_key(table, column, table),
            (None, _) if is_actor_column(&own.columns[column].name) => {
                let is_people =
                    |table: &&TableId| is_people_table(&self.tables.all[**table].name.name);
                let [&people] = self.logins.iter().filter(is_people).collect::<Vec<_>>()[..] else {
                    return None;
                };
                self.match_key(table, column, people)
            }
            (None, _) => None,
        }
    }

    /// Pairs a column with the key of the table that it is named after.
    pub(crate) fn match_key(
        &mut self,
        table: TableId,
        column: usize,
        parent: TableId,
    ) -> Option<(Vec<usize>, TargetId)> {
        let [own, other] = [table, parent].map(|table| &self.tables.all[table]);
        let name = &own.columns[column].name;
        // `project_uuid` for `projects.uuid`
        let namesake = other
            .find_column(&split_words(name).pop()?)
            .or(other.find_column(name).filter(|_| other.key.len() > 1));
        let referenced = match (namesake, &other.key[..]) {
            (Some(namesake), _) => namesake,
            (None, [only]) => *only,
            (None, _) => return None,
        };
        if other.key.len() > 1 && other.key.contains(&referenced) {
            // An id may be unique only within a customer, or within a partition.
            let find_own = |part: &usize| {
                if *part == referenced {
                    Some(column)
                } else {
                    own.find_column(&other.columns[*part].name)
                }
            };
            let is_by_time = |part: &usize| matches!(other.columns[*part].form, KeyForm::Bytes(_));
            if !(other.is_partitioned && other.key.iter().any(is_by_time)) {
                return Some((
                    other.key.iter().map(find_own).collect::<Option<_>>()?,
                    parent,
                ));
            }
        }
        Some((
            vec![column],
            self.add_target(parent, vec![referenced], true),
        ))
    }

    /// Lists the links that the user means by some columns of a table.
    fn list_meant(&self, table: TableId, columns: &[usize]) -> Vec<usize> {
        let list = |test: &dyn Fn(&Link) -> bool| {
            let meant = self.list_links(table).filter(|(_, link)| test(link));
            meant.map(|(id, _)| id).collect::<Vec<_>>()
        };
        let exact = list(&|link| {
            link.columns == columns
                || matches!(&link.parent, LinkParent::ByType(own) if [own.column] == columns)
        });
        if !exact.is_empty() {
            return exact;
        }
        list(&|link| columns.iter().all(|column| link.columns.contains(column)))
    }

    fn apply_typed(&mut self, typed: &TypedLink) -> Result<(), Fault> {
        let (table, columns) = self.tables.resolve(&typed.child)?;
        let mut target = None;
        if let Some(parent) = &typed.parent {
            let (parent, columns) = self.tables.resolve(parent)?;
            target = Some(self.find_target(parent, columns)?);
        }
        let name = self.tables.spell(table, &columns);
        match (&typed.type_value, target) {
            (None, None) if columns.is_empty() && typed.is_optional && self.is_root(table) => {}
            (None, None) if columns.is_empty() => {
                let scope = &mut self.tables.all[table].scope;
                if *scope == TableScope::Linked {
                    *scope = TableScope::Shared;
                }
            }
            _ if columns.is_empty() => {
                let message = format!("the link of {name} names no column");
                return Err(Fault::invalid(message).hint(format!("write {name}.COLUMN=PARENT")));
            }
            (Some(value), _) => self.explain_type(table, &columns, value, target)?,
            (None, None) => self.stop_links(table, &columns),
            (None, Some(target)) => self.add_typed(table, columns, target)?,
        }
        Ok(())
    }

    fn check_types(
        &self,
        table: TableId,
        columns: &[usize],
        target: TargetId,
    ) -> Result<(), Fault> {
        if self.fits(table, columns, target, KeyForm::can_name) {
            return Ok(());
        }
        let parent = &self.targets[target];
        let message = format!(
            "the values of {} cannot be compared with those of {}",
            self.tables.spell(table, columns),
            self.tables.spell(parent.table, &parent.columns)
        );
        Err(Fault::invalid(message).hint("link as many columns of integers, UUIDs or text"))
    }

    fn add_typed(
        &mut self,
        table: TableId,
        columns: Vec<usize>,
        target: TargetId,
    ) -> Result<(), Fault> {
        self.check_types(table, &columns, target)?;
        // `users.id=staffings.user_id` says that staffings are memberships.
        let other = self.targets[target].clone();
        if self.has_people(table)
            && columns == self.tables.all[table].key
            && target != other.table
            && !self.is_root(table)
        {
            self.replace_link(other.table, other.columns, table)
                .is_membership = true;
        } else {
            self.replace_link(table, columns, target);
        }
        Ok(())
    }

    fn replace_link(&mut self, table: TableId, columns: Vec<usize>, target: TargetId) -> &mut Link {
        let parent = LinkParent::Target(target);
        let is_replaced = |link: &Link| {
            link.columns == columns && (link.origin == LinkOrigin::Guess || link.parent == parent)
        };
        self.roles[table]
            .links
            .retain(|id| !is_replaced(&self.links[*id]));
        let id = self.links.len();
        self.add_link(table, columns, parent, LinkOrigin::User);
        &mut self.links[id]
    }

    /// Forgets a guess. A foreign key only stops deciding, because a copy still needs its parents.
    fn stop_links(&mut self, table: TableId, columns: &[usize]) {
        self.roles[table].settled.extend(columns);
        for id in self.list_meant(table, columns) {
            let link = &mut self.links[id];
            if matches!(link.origin, LinkOrigin::ForeignKey | LinkOrigin::StoppedKey) {
                link.origin = LinkOrigin::StoppedKey;
            } else {
                self.roles[table].settled.extend(&link.columns);
                self.roles[table].links.retain(|other| *other != id);
            }
        }
    }

    fn explain_type(
        &mut self,
        table: TableId,
        columns: &[usize],
        value: &str,
        target: Option<TargetId>,
    ) -> Result<(), Fault> {
        // `notes(kind,target):Task=tasks` makes a type column of `kind`.
        if let [type_column, id_column] = *columns
            && !self
                .list_links(table)
                .any(|(_, link)| link.columns == [id_column] && self.find_parent(link).is_none())
        {
            self.stop_links(table, &[id_column]);
            let parent = LinkParent::ByType(TypeColumn {
                column: type_column,
                ..TypeColumn::default()
            });
            self.add_link(table, vec![id_column], parent, LinkOrigin::User);
        }
        for id in self.list_meant(table, &columns[..1]) {
            if let Some(target) = target {
                self.check_types(table, &self.links[id].columns, target)?;
            }
            if let LinkParent::ByType(own) = &mut self.links[id].parent {
                own.given.insert(value.to_owned(), target);
                return Ok(());
            }
        }
        let message = format!("{} is no type column", self.tables.spell(table, columns));
        let hint = "name it with the column that has the keys, as in notes(kind,target):Task=tasks";
        Err(Fault::invalid(message).hint(hint))
    }

    /// Records for each table the targets by which its rows may be referred to.
    pub(crate) fn list_referenced_targets(&mut self) {
        let mut referenced = BTreeSet::from([self.root]);
        for (_, link) in self.list_all_links() {
            match &link.parent {
                LinkParent::Target(target) => referenced.extend([*target]),
                LinkParent::ByType(own) => {
                    let keys = 0..self.roles.len();
                    referenced.extend(keys.filter(|key| self.targets[*key].columns.len() == 1));
                    referenced.extend(own.given.values().flatten());
                }
            }
        }
        let mut by_table = vec![BTreeSet::new(); self.roles.len()];
        for target in referenced {
            by_table[self.targets[target].table].insert(target);
        }
        for (table, role) in self.roles.iter_mut().enumerate() {
            let lineage = self.tables.list_lineage(table);
            role.targets = lineage.flat_map(|own| &by_table[own]).copied().collect();
        }
    }
}
