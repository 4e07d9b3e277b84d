//! Finds the generated columns and indexes of a database that may read tables. Those tables need their rows first.

use holdfast_postgres_schema::call_graph::{CallGraph, CallNode, NodeKind};
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

/// The OID of a catalog in the high half, and that of its row in the low one.
type ObjectId = i64;

/// Defines `calls`: the functions and operators of each table's generated columns and indexes. Version 14
/// records them for a column, and later ones for its expression.
const CALLS: &str = include_str!("calls.sql");

const CALLERS: &str = include_str!("callers.sql");

/// Names and bodies are bytes, because they may have no form in UTF-8. A parsed body is not printed, because
/// that would lock its tables; the server knows what it uses, apart from the built-in functions.
const NODES: &str = include_str!("call_graph.sql");

/// Sorts a table after those that it reads: it reads all that they do, and at least one more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadRank {
    /// Whether it may read any table or large object.
    pub is_dynamic: bool,
    relations: usize,
    /// If two tables read each other, a column matters more. An index can be built again.
    pub has_reading_column: bool,
}

impl ReadRank {
    pub fn reads_tables(self) -> bool {
        self != Self::default()
    }
}

#[derive(Debug, Default)]
pub struct TableReads {
    ranks: BTreeMap<QualifiedName, ReadRank>,
    /// Their names are quoted for the session's search path.
    pub indexes: BTreeSet<String>,
    /// Whether a generated column may read its own table.
    pub has_cycle: bool,
}

impl TableReads {
    /// # Errors
    /// The server returns an error.
    pub async fn find(session: &Session) -> Result<Self, Fault> {
        let mut found = Self::default();
        let sql = format!("{CALLS}{CALLERS}");
        let calls = query_rows(session, "cannot list the functions of tables", &sql).await?;
        if calls.is_empty() {
            return Ok(found);
        }
        let graph = read_graph(session).await?;
        let mut by_function = BTreeMap::new();
        for call in calls {
            let function: ObjectId = call.number("function_id")?;
            let reads = by_function
                .entry(function)
                .or_insert_with(|| graph.find_reads([function]));
            if reads.relations.is_empty() && !reads.is_dynamic {
                continue;
            }
            let table = QualifiedName::new(&call.text("schema"), &call.text("name"));
            let rank = found.ranks.entry(table).or_default();
            rank.is_dynamic |= reads.is_dynamic;
            rank.relations = rank.relations.max(reads.relations.len());
            if let Some(index) = call.maybe("index") {
                found.indexes.insert(index.to_owned());
                continue;
            }
            rank.has_reading_column = true;
            found.has_cycle |=
                reads.is_dynamic || reads.relations.contains(&call.number("table_id")?);
        }
        Ok(found)
    }

    /// Says of each table with such a column that its values may differ from the source's.
    pub fn list_notes(&self) -> impl Iterator<Item = String> {
        let tables = self
            .ranks
            .iter()
            .filter(|(_, rank)| rank.has_reading_column);
        tables.map(|(name, _)| {
            format!(
                "a generated column of table {} may read other rows, and is computed again from their restored values",
                name.to_string().escape_debug()
            )
        })
    }

    pub fn rank(&self, table: &Layout) -> ReadRank {
        self.ranks
            .get(&table.qualified_name())
            .copied()
            .unwrap_or_default()
    }
}

async fn read_graph(session: &Session) -> Result<CallGraph<ObjectId>, Fault> {
    let mut nodes = BTreeMap::new();
    for row in session.query(&format!("{CALLS}{NODES}"), &[]).await? {
        let node = CallNode {
            kind: match row.get("kind") {
                "relation" => NodeKind::Relation,
                "function" => NodeKind::Function,
                _ => NodeKind::Operator,
            },
            name: String::from_utf8_lossy(row.get("name")).into_owned(),
            body: String::from_utf8_lossy(row.get("body")).into_owned(),
            needs: row.get("needs"),
        };
        nodes.insert(row.get("node_id"), node);
    }
    Ok(CallGraph::new(nodes))
}
