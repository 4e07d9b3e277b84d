//! Finds the tables of which a statement needs only the rows with some keys.
//!
//! A query plan is correct whatever rows the tables have, so the plan for the empty tables can be trusted. If
//! each scan of a table compares the whole key with constants, no other row of that table can change the
//! answer.

mod condition;

use bytes::Bytes;
use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::layout::{Column, Layout};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, query_rows, run};
use holdfast_types::Fault;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::types::Type;

use self::condition::{Equality, find_equalities};
use super::{CONTEXT, Name, ScratchDatabase, name_of};

/// The limits of one table's keys, which travel in one request.
const MAX_KEYS: usize = 10_000;
const MAX_KEY_BYTES: usize = 256 << 10;

const UNSUITED_TABLES: &str = include_str!("key_needs/unsuited_tables.sql");

/// Whether equal texts have equal bytes, in the session and in the backup. A plan does not show the
/// collation of a comparison.
const HAS_PLAIN_TEXT: &str = "SELECT pg_catalog.getdatabaseencoding() = 'UTF8'
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_collation WHERE NOT collisdeterministic)";

/// The encoded keys that a statement needs of each table.
pub(super) type KeyNeeds = BTreeMap<Name, Vec<Bytes>>;

#[derive(Deserialize)]
struct Explanation {
    #[serde(rename = "Plan")]
    plan: PlanNode,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct PlanNode {
    #[serde(rename = "Node Type")]
    kind: String,
    schema: String,
    #[serde(rename = "Relation Name")]
    table: String,
    alias: String,
    filter: String,
    /// The scans that are not shown, although they may run at another time.
    #[serde(rename = "Subplans Removed")]
    hidden_scans: u64,
    plans: Vec<PlanNode>,
}

impl PlanNode {
    fn list_nodes(&self) -> Vec<&Self> {
        let below = self.plans.iter().flat_map(Self::list_nodes);
        below.chain([self]).collect()
    }
}

impl ScratchDatabase<'_> {
    /// Returns the keys that a query needs of some of `tables`. It needs the other tables whole.
    pub(super) async fn find_key_needs(
        &self,
        session: &Session,
        query: &str,
        tables: &BTreeSet<Name>,
    ) -> Result<KeyNeeds, Fault> {
        // The server must read the plan's constants back as they were.
        run(session, CONTEXT, "BEGIN; SET LOCAL DateStyle = ISO").await?;
        let needs = self.examine_plan(session, query, tables).await;
        run(session, CONTEXT, "ROLLBACK").await?;
        match needs {
            // For example, a constant does not fit its column's type.
            Err(fault) if !fault.is_retryable() => Ok(KeyNeeds::new()),
            other => other,
        }
    }

    async fn examine_plan(
        &self,
        session: &Session,
        query: &str,
        tables: &BTreeSet<Name>,
    ) -> Result<KeyNeeds, Fault> {
        let explain = format!("EXPLAIN (VERBOSE, COSTS OFF, FORMAT JSON) {query}");
        let lines = query_rows(session, CONTEXT, &explain).await?;
        let json: String = lines.iter().map(|line| line.text(0)).collect();
        let [explanation]: [Explanation; 1] = from_json(json.as_bytes())?;
        let nodes = explanation.plan.list_nodes();
        let mut needs = KeyNeeds::new();
        if nodes.iter().any(|node| node.hidden_scans > 0) {
            return Ok(needs);
        }
        let mut scans: BTreeMap<Name, Vec<&PlanNode>> = BTreeMap::new();
        for node in nodes {
            let name = (node.schema.clone(), node.table.clone());
            if tables.contains(&name) {
                scans.entry(name).or_default().push(node);
            }
        }
        for row in query_rows(session, CONTEXT, UNSUITED_TABLES).await? {
            scans.remove(&(row.text("schema"), row.text("name")));
        }
        let texts = query_rows(session, CONTEXT, HAS_PLAIN_TEXT).await?;
        let finder = KeyFinder {
            session,
            has_plain_text: texts.iter().any(|row| row.flag(0)),
        };
        for table in &self.contents.tables {
            if let Some(scans) = scans.get(&name_of(table))
                && table.layout.is_tracked()
                && let Some(keys) = finder.find_table_keys(&table.layout, scans).await?
            {
                needs.insert(name_of(table), keys);
            }
        }
        Ok(needs)
    }
}

/// Turns the filters of scans into keys. Its methods return `None` if any key may pass.
struct KeyFinder<'a> {
    session: &'a Session,
    has_plain_text: bool,
}

impl KeyFinder<'_> {
    async fn find_table_keys(
        &self,
        layout: &Layout,
        scans: &[&PlanNode],
    ) -> Result<Option<Vec<Bytes>>, Fault> {
        let mut keys = Vec::new();
        for scan in scans {
            let Some(own) = self.find_scan_keys(layout, scan).await? else {
                return Ok(None);
            };
            keys.extend(own);
        }
        let bytes: usize = keys.iter().map(Bytes::len).sum();
        Ok((bytes <= MAX_KEY_BYTES).then_some(keys))
    }

    async fn find_scan_keys(
        &self,
        layout: &Layout,
        scan: &PlanNode,
    ) -> Result<Option<Vec<Bytes>>, Fault> {
        // The tables have no indexes yet. Any other scan reads a sample or row addresses, which depend on all
        // rows.
        if scan.kind != "Seq Scan" {
            return Ok(None);
        }
        let equalities = find_equalities(&scan.filter, &scan.alias);
        let mut keys = vec![Bytes::new()];
        for column in layout.key_columns() {
            let Some(values) = self.find_values(column, &equalities).await? else {
                return Ok(None);
            };
            if keys.len() * values.len() > MAX_KEYS {
                return Ok(None);
            }
            let mut longer = Vec::new();
            for value in values {
                let part = Key::join(&[Some(&value)])?;
                let extend = |key: &Bytes| Bytes::from([&key[..], &part.bytes()[..]].concat());
                longer.extend(keys.iter().map(extend));
            }
            keys = longer;
        }
        Ok(Some(keys))
    }

    /// Returns the binary form of each value that the column may have.
    async fn find_values(
        &self,
        column: &Column,
        equalities: &[Equality],
    ) -> Result<Option<Vec<Vec<u8>>>, Fault> {
        let own = equalities.iter().find(|own| own.column == column.name);
        let Some((equality, column_type)) = own.zip(Type::from_oid(column.type_oid.0)) else {
            return Ok(None);
        };
        let name = column_type.name();
        // Under these comparisons, equal values have one binary form.
        let send = match (name, equality.type_name.as_str()) {
            ("int2" | "int4" | "int8", "smallint" | "integer" | "bigint") => format!("{name}send"),
            ("text" | "varchar", "text") if self.has_plain_text => format!("{name}send"),
            ("uuid", "uuid")
            | ("date", "date")
            | ("timestamp", "timestamp without time zone")
            | ("timestamptz", "timestamp with time zone") => format!("{name}_send"),
            _ => return Ok(None),
        };
        let select = format!(
            "SELECT pg_catalog.{send}(value) FROM pg_catalog.unnest({}::pg_catalog.{name}[]) AS value WHERE value IS NOT NULL",
            equality.array
        );
        let selecting = self.session.client().query(&select, &[]);
        let rows = self.session.within(LONG_DEADLINE, selecting).await?;
        Ok(rows.iter().map(|row| row.try_get(0).ok()).collect())
    }
}
