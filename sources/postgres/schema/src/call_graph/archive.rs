//! Asks the call graph of a dump which tables a load may read.

use holdfast_postgres_server::layout::Oid;
use std::collections::{BTreeMap, BTreeSet};

use super::{CallGraph, CallNode, NodeKind};
use crate::Clause;
use crate::pg_dump::archive::Archive;
use crate::pg_dump::entry::{Entry, EntryId, Kind};

fn describe_node(entry: &Entry) -> Option<CallNode<EntryId>> {
    let name = entry.name.as_str();
    let (kind, name) = match (entry.kind(), entry.label.as_str()) {
        (Kind::Table | Kind::View | Kind::MaterializedView, _) => (NodeKind::Relation, name),
        (Kind::Function, _) => (NodeKind::Function, name.split('(').next()?),
        (_, "OPERATOR") => (NodeKind::Operator, name),
        (_, "CAST") => (NodeKind::Operator, name.rsplit([' ', '.']).next()?),
        _ => return None,
    };
    let body = (kind == NodeKind::Function).then(|| entry.find_function_body().to_owned());
    Some(CallNode {
        kind,
        name: name.to_owned(),
        body: body.unwrap_or_default(),
        needs: entry.needs.clone(),
    })
}

/// Whether a load may store its results. Most other functions of tables belong to defaults.
fn is_immutable(entry: &Entry) -> bool {
    entry.label == "OPERATOR"
        || entry.kind() == Kind::Function && entry.has_clause(Clause::Immutable)
}

impl Archive {
    fn build_call_graph(&self) -> CallGraph<EntryId> {
        let nodes = self
            .entries
            .iter()
            .filter_map(|entry| Some((entry.id, describe_node(entry)?)));
        CallGraph::new(nodes.collect())
    }

    /// Returns the tables that functions may read while rows are loaded and indexed.
    pub(crate) fn find_read_tables(&self) -> BTreeSet<EntryId> {
        let computing = self
            .entries
            .iter()
            .filter(|entry| matches!(entry.kind(), Kind::Table | Kind::Index | Kind::Constraint));
        let needed: BTreeSet<_> = computing.flat_map(|entry| &entry.needs).collect();
        let called = self.ids(|entry| {
            needed.contains(&entry.id)
                && (entry.kind() == Kind::Function || entry.label == "OPERATOR")
        });
        let graph = self.build_call_graph();
        if graph
            .find_reads(&called & &self.ids(is_immutable))
            .is_dynamic
        {
            return self.ids(Entry::is_table);
        }
        graph.find_reads(called).relations
    }

    /// Returns the entries of a kind whose functions may read tables, each with the number of those.
    fn count_reads(&self, kind: Kind) -> Vec<(&Entry, usize)> {
        let graph = self.build_call_graph();
        let immutable = self.ids(is_immutable);
        let mut by_function = BTreeMap::new();
        let mut count = |function: &EntryId| {
            *by_function.entry(*function).or_insert_with(|| {
                let reads = graph.find_reads([*function]);
                if reads.is_dynamic {
                    usize::MAX
                } else {
                    reads.relations.len()
                }
            })
        };
        let entries = self.entries.iter().filter(|entry| entry.kind() == kind);
        let counted = entries.filter_map(|entry| {
            let functions = entry.needs.iter().filter(|need| immutable.contains(need));
            Some((entry, functions.map(&mut count).max()?))
        });
        counted.filter(|(_, count)| *count > 0).collect()
    }

    /// Returns the tables whose loads may read tables. Each has a higher rank than those that it reads.
    pub fn rank_reading_tables(&self) -> BTreeMap<Oid, usize> {
        let tables = self.count_reads(Kind::Table).into_iter();
        tables.map(|(table, count)| (table.oid, count)).collect()
    }

    /// Whether the load of a table may read that table.
    pub fn reads_itself(&self, table: Oid) -> bool {
        let graph = self.build_call_graph();
        let immutable = self.ids(is_immutable);
        let mut tables = self.entries.iter().filter(|entry| entry.is_table());
        tables
            .find(|entry| entry.oid == table)
            .is_some_and(|entry| {
                let functions = entry.needs.iter().filter(|need| immutable.contains(need));
                let reads = graph.find_reads(functions.copied());
                reads.relations.contains(&entry.id)
            })
    }

    /// Returns the indexes that may read tables.
    pub fn find_reading_indexes(&self) -> BTreeSet<EntryId> {
        let indexes = self.count_reads(Kind::Index);
        indexes.into_iter().map(|(index, _)| index.id).collect()
    }
}
