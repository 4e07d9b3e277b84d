//! Finds what a customer has deleted, as the customer would tell it: one project, and not 1,136 rows.
//!
//! An application may delete each row in a transaction of its own. Transactions that follow each other closely are
//! one *click*, and a row that goes in the same click as its parent is a part of that parent's deletion.
//!
//! Not every `DELETE` is a loss. A logout deletes a session, and a checkout empties a cart.

use holdfast_types::customer::Deletion;
use holdfast_types::{Millis, Timestamp};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use crate::binding::{RowValues, TableBinding};
use crate::key_form::KeyForm;
use crate::link_map::{LinkId, LinkMap, RowKey, TableId};
use crate::owners::OwnerGraph;
use crate::vocabulary::{is_queue_table, rank_title};

/// The longest pause between two transactions of one click.
const CLICK_PAUSE: Millis = Millis(10_000);
/// The number of a table's top rows in one click that are deletions of their own.
const MAX_SINGLE_ROWS: usize = 3;
const MAX_NAME_LENGTH: usize = 60;

struct DeletedRow {
    commit: u64,
    table: TableId,
    keys: Vec<RowKey>,
    references: Vec<(LinkId, RowKey)>,
    key: String,
    name: String,
}

/// Collects the changes of a customer's rows.
pub struct LossSearch {
    map: Arc<LinkMap>,
    /// For each table, the column that names a row.
    titles: Vec<Option<usize>>,
    deleted: Vec<DeletedRow>,
    /// The commits and tables of the insertions.
    inserted: BTreeSet<(u64, TableId)>,
    /// The last commit that has inserted each key, or has taken back its row's mark.
    returned: HashMap<RowKey, u64>,
    /// The references that updates have set to null, each with its commit.
    detached: Vec<(u64, RowKey)>,
}

/// What a customer has deleted.
#[derive(Debug, Default)]
pub struct Losses {
    pub deletions: Vec<Deletion>,
    /// The transactions of those deletions.
    pub commits: BTreeSet<u64>,
    /// The other transactions that deleted rows.
    pub edits: BTreeSet<u64>,
    /// The rows that stay deleted although their transaction is undone, as a revoked token does.
    ended: BTreeSet<RowIdentity>,
    /// The keys of the rows of the deletions.
    lost_keys: BTreeSet<RowKey>,
}

/// Tells the rows of a table apart, also if that has no key.
type RowIdentity = (TableId, Vec<RowKey>, Vec<(LinkId, RowKey)>);

impl Losses {
    /// Whether a deleted row stays deleted although its transaction is undone.
    pub fn has_ended(&self, binding: &mut TableBinding, row: &RowValues<'_>) -> bool {
        let table = binding.table;
        // The log does not show which rows of such a table went, so they come back only with a parent.
        let is_unlogged =
            binding.map.roles[table].gives_access && binding.map.tables.all[table].key.is_empty();
        if !is_unlogged && self.ended.is_empty() {
            return false;
        }
        let references = binding.list_references(row, true).into_vec();
        is_unlogged
            && !references
                .iter()
                .any(|(_, key)| self.lost_keys.contains(key))
            || self
                .ended
                .contains(&(table, binding.list_keys(row), references))
    }
}

impl LossSearch {
    #[must_use]
    pub fn new(map: &Arc<LinkMap>) -> Self {
        let titles = map.tables.all.iter().map(|table| {
            let columns = table.columns.iter().enumerate();
            let texts = columns.filter(|(_, own)| own.form.can_name(KeyForm::Text));
            let titles = texts.filter_map(|(column, own)| Some((rank_title(&own.name)?, column)));
            titles.min().map(|(_, column)| column)
        });
        Self {
            map: Arc::clone(map),
            titles: titles.collect(),
            deleted: Vec::new(),
            inserted: BTreeSet::new(),
            returned: HashMap::new(),
            detached: Vec::new(),
        }
    }

    /// Adds one change of a row, if that is the customer's by a solved graph.
    pub fn add_change(
        &mut self,
        graph: &OwnerGraph,
        binding: &mut TableBinding,
        commit: u64,
        [old, new]: [Option<&RowValues<'_>>; 2],
    ) {
        if !old
            .or(new)
            .is_some_and(|row| graph.judge(binding, row).has_customer())
        {
            return;
        }
        let table = binding.table;
        let [was_marked, is_marked] =
            [old, new].map(|row| row.is_some_and(|row| binding.is_marked_deleted(row)));
        if let Some(new) = new
            && !is_marked
            && (old.is_none() || was_marked)
        {
            for key in binding.list_keys(new) {
                let last = self.returned.entry(key).or_default();
                *last = commit.max(*last);
            }
        }
        let Some(old) = old else {
            self.inserted.insert((commit, table));
            return;
        };
        let references = binding.list_references(old, true);
        if let Some(new) = new
            && (was_marked || !is_marked)
        {
            let kept = binding.list_references(new, true);
            let lost = references
                .into_iter()
                .filter(|(link, _)| kept.iter().all(|(other, _)| other != link));
            self.detached.extend(lost.map(|(_, key)| (commit, key)));
            return;
        }
        let own = &self.map.tables.all[table];
        let key = own
            .key
            .iter()
            .filter(|column| own.columns[**column].form.can_name(KeyForm::Text));
        let key = key.filter(|column| !self.map.roles[table].secrets.contains(column));
        let key = key.filter_map(|column| {
            Some(format!(
                "{}={}",
                own.columns[*column].name,
                binding.read_text(old, *column)?
            ))
        });
        let name = self.titles[table]
            .and_then(|column| binding.read_text(old, column))
            .unwrap_or_default();
        self.deleted.push(DeletedRow {
            commit,
            table,
            keys: binding.list_keys(old),
            references: references.into_vec(),
            key: key.collect::<Vec<_>>().join(", "),
            name: name.chars().take(MAX_NAME_LENGTH).collect(),
        });
    }

    /// `times` has the time of each commit.
    #[must_use]
    pub fn finish(mut self, times: &BTreeMap<u64, Timestamp>) -> Losses {
        let find_time = |commit: &u64| times.get(commit).copied().unwrap_or_default();
        self.deleted.sort_by_key(|row| row.commit);
        let mut losses = Losses::default();
        let mut undone = BTreeSet::new();
        let mut ended = Vec::new();
        // An undo ends a click too.
        let deleted_keys = self
            .deleted
            .iter()
            .flat_map(|row| row.keys.iter().map(|key| (row.commit, key)));
        let returns: BTreeSet<u64> = deleted_keys
            .filter_map(|(commit, key)| {
                self.returned
                    .get(key)
                    .copied()
                    .filter(|back| *back > commit)
            })
            .collect();
        for click in self.deleted.chunk_by(|earlier, later| {
            find_time(&later.commit).since(find_time(&earlier.commit)) <= CLICK_PAUSE
                && returns.range(earlier.commit..later.commit).next().is_none()
        }) {
            let mut by_table: BTreeMap<TableId, Vec<Vec<&DeletedRow>>> = BTreeMap::new();
            let trees = self.split_trees(click);
            let leavers = trees.iter().filter_map(|tree| {
                let mut references = tree[0].references.iter();
                let (_, person) =
                    references.find(|(link, _)| self.map.links[*link].is_membership)?;
                (!self.map.is_root(tree[0].table)).then_some((tree[0].commit, person))
            });
            let leavers: BTreeSet<_> = leavers.collect();
            for tree in trees {
                // An application cleans up after a member, as by ending what they watch.
                let mut references = tree[0].references.iter();
                let is_of_leaver =
                    references.any(|(_, key)| leavers.contains(&(tree[0].commit, key)));
                if is_of_leaver || self.is_ending(&tree) {
                    losses.edits.extend(tree.iter().map(|row| row.commit));
                    ended.extend(tree);
                } else if self.is_replaced(&tree) {
                    losses.edits.extend(tree.iter().map(|row| row.commit));
                } else if self.is_back(&tree) {
                    undone.extend(tree.iter().map(|row| row.commit));
                } else {
                    losses.commits.extend(tree.iter().map(|row| row.commit));
                    losses
                        .lost_keys
                        .extend(tree.iter().flat_map(|row| row.keys.clone()));
                    by_table.entry(tree[0].table).or_default().push(tree);
                }
            }
            for trees in by_table.values() {
                let size = if trees.len() > MAX_SINGLE_ROWS {
                    trees.len()
                } else {
                    1
                };
                losses.deletions.extend(
                    trees
                        .chunks(size)
                        .map(|trees| self.describe(trees, find_time)),
                );
            }
        }
        // An ORM sets the references to a row to null before it deletes the row.
        let detached = self
            .detached
            .iter()
            .filter(|(_, key)| losses.lost_keys.contains(key));
        losses.commits.extend(detached.map(|(commit, _)| commit));
        // A repeated undo then finds that it has nothing to do.
        if losses.commits.is_empty() {
            losses.commits = undone;
        }
        losses.edits = &losses.edits - &losses.commits;
        ended.retain(|row| losses.commits.contains(&row.commit));
        let identify = |row: &DeletedRow| (row.table, row.keys.clone(), row.references.clone());
        losses.ended = ended.into_iter().map(identify).collect();
        losses
    }

    /// Groups rows by the top row that they went with, which comes first.
    fn split_trees<'a>(&self, rows: &'a [DeletedRow]) -> Vec<Vec<&'a DeletedRow>> {
        let map = &self.map;
        let keys = rows
            .iter()
            .enumerate()
            .flat_map(|(place, row)| row.keys.iter().map(move |key| (key, place)));
        let by_key: HashMap<&RowKey, usize> = keys.collect();
        let mut children = vec![Vec::new(); rows.len()];
        let mut tops = Vec::new();
        for (place, row) in rows.iter().enumerate() {
            let parents = row
                .references
                .iter()
                .filter_map(|(link, key)| Some((&map.links[*link], *by_key.get(key)?)));
            let is_above =
                |parent: usize| map.roles[rows[parent].table].order < map.roles[row.table].order;
            let parents = parents.filter(|(link, parent)| {
                *parent != place
                    && (link.decides() || is_above(*parent) || rows[*parent].table == row.table)
            });
            match parents.min_by_key(|(link, _)| link.rank) {
                Some((_, parent)) => children[parent].push(place),
                None => tops.push(place),
            }
        }
        let mut is_taken = vec![false; rows.len()];
        let mut trees = Vec::new();
        // Any row of a cycle can be its top.
        for top in tops.into_iter().chain(0..rows.len()) {
            let mut tree = Vec::new();
            let mut pending = vec![top];
            while let Some(place) = pending.pop() {
                if !std::mem::replace(&mut is_taken[place], true) {
                    tree.push(&rows[place]);
                    pending.append(&mut children[place]);
                }
            }
            trees.extend((!tree.is_empty()).then_some(tree));
        }
        trees
    }

    /// Whether some rows have come back since. Those without children come back with their parents.
    fn is_back(&self, tree: &[&DeletedRow]) -> bool {
        let has_returned = |row: &&DeletedRow| {
            row.keys
                .iter()
                .all(|key| self.returned.get(key) > Some(&row.commit))
        };
        !tree[0].keys.is_empty() && tree.iter().all(has_returned)
    }

    /// Whether some rows let somebody in, or were used up.
    fn is_ending(&self, tree: &[&DeletedRow]) -> bool {
        let map = &self.map;
        let table = tree[0].table;
        // The `people` of an address book have no access.
        let has_access = |row: &&DeletedRow| {
            let role = &map.roles[row.table];
            role.gives_access || !role.secrets.is_empty()
        };
        let is_account = map.has_logins(table) && tree.iter().any(has_access);
        !map.is_root(table)
            && (is_account
                || map.has_credentials(table)
                || is_queue_table(&map.tables.all[table].name.name))
    }

    /// Whether a row has made room for another.
    fn is_replaced(&self, tree: &[&DeletedRow]) -> bool {
        let DeletedRow { commit, table, .. } = *tree[0];
        let mut inserted = self.inserted.range((commit, 0)..=(commit, TableId::MAX));
        tree.len() == 1
            && inserted.any(|(_, other)| *other == table || !self.map.has_records(*other))
    }

    fn describe(
        &self,
        trees: &[Vec<&DeletedRow>],
        find_time: impl Fn(&u64) -> Timestamp,
    ) -> Deletion {
        let top = trees[0][0];
        let commits: BTreeSet<u64> = trees.iter().flatten().map(|row| row.commit).collect();
        Deletion {
            table: self.map.tables.all[top.table].name.to_string(),
            key: top.key.clone(),
            name: top.name.clone(),
            top_rows: trees.len() as u64,
            dependents: trees.iter().map(|tree| tree.len() as u64 - 1).sum(),
            transactions: commits.len() as u64,
            times: [commits.first(), commits.last()]
                .map(|commit| commit.map(&find_time).unwrap_or_default()),
        }
    }
}
