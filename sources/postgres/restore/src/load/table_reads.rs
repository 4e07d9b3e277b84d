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
const CALLS: &str = "WITH computed (relation, index, class, id, part) AS (
    SELECT adrelid, NULL::pg_catalog.oid, own.* FROM pg_catalog.pg_attrdef AS e
    JOIN pg_catalog.pg_attribute ON (attrelid, attnum) = (adrelid, adnum) AND attgenerated = 's',
    LATERAL (VALUES (e.tableoid, e.oid, 0), ('pg_catalog.pg_class'::pg_catalog.regclass, adrelid, adnum)) AS own
  UNION ALL
    SELECT indrelid, indexrelid, 'pg_catalog.pg_class'::pg_catalog.regclass, indexrelid, 0 FROM pg_catalog.pg_index
    WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
), calls AS (
    SELECT relation, index, refclassid, refobjid FROM computed JOIN pg_catalog.pg_depend ON (classid, objid, objsubid) = (class, id, part)
    WHERE refclassid IN ('pg_catalog.pg_proc'::pg_catalog.regclass, 'pg_catalog.pg_operator'::pg_catalog.regclass)
)";

const CALLERS: &str = "
SELECT nspname, relname, index::pg_catalog.regclass, refclassid::bigint << 32 | refobjid::bigint,
    c.tableoid::bigint << 32 | c.oid::bigint FROM calls
JOIN pg_catalog.pg_class AS c ON c.oid = relation AND relkind = 'r' JOIN pg_catalog.pg_namespace AS n ON n.oid = relnamespace";

/// Names and bodies are bytes, because they may have no form in UTF-8. A parsed body is not printed, because
/// that would lock its tables; the server knows what it uses, apart from the built-in functions.
const NODES: &str = ", nodes (class, id, kind, name, body) AS (
    SELECT tableoid, oid, 'relation', relname, '' FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p', 'v', 'm')
  UNION ALL
    SELECT tableoid, oid, 'function', proname, CASE WHEN probin IS NOT NULL THEN '' ELSE pg_catalog.concat(prosrc,
        (SELECT pg_catalog.string_agg(id[1]::pg_catalog.oid::pg_catalog.regproc::text, ' ')
         FROM pg_catalog.regexp_matches(prosqlbody::text, ':funcid ([0-9]+)', 'g') AS id)) END FROM pg_catalog.pg_proc
  UNION ALL
    SELECT tableoid, oid, 'operator', oprname, '' FROM pg_catalog.pg_operator
  UNION ALL
    SELECT c.tableoid, c.oid, 'operator', typname, '' FROM pg_catalog.pg_cast AS c JOIN pg_catalog.pg_type AS t ON t.oid = casttarget
), edges (class, id, refclassid, refobjid) AS (
    SELECT classid, objid, refclassid, refobjid FROM pg_catalog.pg_depend
    WHERE deptype = 'n' AND classid <> 'pg_catalog.pg_class'::pg_catalog.regclass
  UNION ALL
    SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, * FROM (
        SELECT relation, refclassid, refobjid FROM calls
        UNION ALL SELECT inhparent, 'pg_catalog.pg_class'::pg_catalog.regclass, inhrelid FROM pg_catalog.pg_inherits
        UNION ALL SELECT ev_class, refclassid, refobjid FROM pg_catalog.pg_rewrite AS r
            JOIN pg_catalog.pg_depend ON (classid, objid) = (r.tableoid, r.oid) AND ev_type = '1'
    ) AS of_relations
), needs AS (
    SELECT class, id, pg_catalog.array_agg(refclassid::bigint << 32 | refobjid::bigint) AS ids FROM edges GROUP BY class, id
)
SELECT class::bigint << 32 | id::bigint, kind, pg_catalog.convert_to(name, pg_catalog.getdatabaseencoding()),
    pg_catalog.convert_to(body, pg_catalog.getdatabaseencoding()), coalesce(ids, '{}')
FROM nodes LEFT JOIN needs USING (class, id) WHERE id >= 16384";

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
    pub(crate) fn reads_tables(self) -> bool {
        self != Self::default()
    }
}

#[derive(Debug, Default)]
pub struct TableReads {
    ranks: BTreeMap<QualifiedName, ReadRank>,
    /// Their names are quoted for the session's search path.
    pub(crate) indexes: BTreeSet<String>,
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
            let function: ObjectId = call.number(3)?;
            let reads = by_function
                .entry(function)
                .or_insert_with(|| graph.find_reads([function]));
            if reads.relations.is_empty() && !reads.is_dynamic {
                continue;
            }
            let table = QualifiedName::new(&call.text(0), &call.text(1));
            let rank = found.ranks.entry(table).or_default();
            rank.is_dynamic |= reads.is_dynamic;
            rank.relations = rank.relations.max(reads.relations.len());
            if let Some(index) = call.maybe(2) {
                found.indexes.insert(index.to_owned());
                continue;
            }
            rank.has_reading_column = true;
            found.has_cycle |= reads.is_dynamic || reads.relations.contains(&call.number(4)?);
        }
        Ok(found)
    }

    /// Says of each table with such a column that its values may differ from the source's.
    pub(crate) fn list_notes(&self) -> impl Iterator<Item = String> {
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
            kind: match row.get(1) {
                "relation" => NodeKind::Relation,
                "function" => NodeKind::Function,
                _ => NodeKind::Operator,
            },
            name: String::from_utf8_lossy(row.get(2)).into_owned(),
            body: String::from_utf8_lossy(row.get(3)).into_owned(),
            needs: row.get(4),
        };
        nodes.insert(row.get(0), node);
    }
    Ok(CallGraph::new(nodes))
}
