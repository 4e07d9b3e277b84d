//! Asks the call graph of a dump which tables a load may read.

use holdfast_postgres_server::layout::Oid;
use std::collections::{BTreeMap, BTreeSet};

use super::{CallGraph, CallNode, NodeKind};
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
    let body = (kind == NodeKind::Function).then(|| entry.definition.clone());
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
        || entry.kind() == Kind::Function && entry.definition.contains("IMMUTABLE")
}

impl Archive {
    fn build_call_graph(&self) -> CallGraph<EntryId> {
        let nodes = self
            .entries
            .iter()
            .filter_map(|it| Some((it.id, describe_node(it)?)));
        CallGraph::new(nodes.collect())
    }

    /// Returns the tables that functions may read while rows are loaded and indexed.
    pub(crate) fn find_read_tables(&self) -> BTreeSet<EntryId> {
        let computing = self
            .entries
            .iter()
            .filter(|it| matches!(it.kind(), Kind::Table | Kind::Index | Kind::Constraint));
        let needed = BTreeSet::from_iter(computing.flat_map(|it| &it.needs));
        let called = self.ids(|it| {
            needed.contains(&it.id) && (it.kind() == Kind::Function || it.label == "OPERATOR")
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

    /// Returns the tables whose loads may read tables, each with the number of those. A table has a higher number
    /// than those that it reads.
    pub fn rank_reading_tables(&self) -> BTreeMap<Oid, usize> {
        let graph = self.build_call_graph();
        let immutable = self.ids(is_immutable);
        let mut by_function = BTreeMap::new();
        let mut ranks = BTreeMap::new();
        for table in self.entries.iter().filter(|it| it.is_table()) {
            for function in table.needs.iter().filter(|it| immutable.contains(it)) {
                let rank = *by_function.entry(function).or_insert_with(|| {
                    let reads = graph.find_reads([*function]);
                    if reads.is_dynamic {
                        usize::MAX
                    } else {
                        reads.relations.len()
                    }
                });
                if rank > ranks.get(&table.oid).copied().unwrap_or(0) {
                    ranks.insert(table.oid, rank);
                }
            }
        }
        ranks
    }
}
