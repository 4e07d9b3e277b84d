//! Resolves the table names in the log's summaries. A summary has only unquoted names, in which `"a.b".c` and
//! `a."b.c"` look the same.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use holdfast_types::changes::{RowCounts, TransactionSummary};
use std::collections::BTreeSet;

const LIVE_TABLES: &str = "SELECT n.nspname::text, c.relname::text
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p')";

/// Why a table is refused where only its counts could tell its changes from others.
pub(crate) const SHARED_COUNTS: &str =
    "the log counts its changes together with those of a table whose name prints alike";

/// The names of the tables in the layers, and in the live database.
pub(crate) struct TableNames(BTreeSet<QualifiedName>);

impl TableNames {
    pub(crate) async fn read(
        history: &JoinedHistory<'_>,
        session: &Session,
    ) -> Result<Self, Fault> {
        let live = session.query(LIVE_TABLES, &[]).await?;
        let live = live
            .iter()
            .map(|row| QualifiedName::new(row.get(0), row.get(1)));
        let mut names: BTreeSet<_> = live.collect();
        names.extend(history.list_layouts().map(Layout::qualified_name));
        Ok(Self(names))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &QualifiedName> {
        self.0.iter()
    }

    /// Returns the tables that a summary may mean by a name. There is at least one.
    pub(crate) fn resolve(&self, printed: &str) -> Vec<QualifiedName> {
        let known = QualifiedName::list_readings(printed).filter(|table| self.0.contains(table));
        let mut tables: Vec<_> = known.collect();
        if tables.is_empty() {
            let (schema, name) = printed.split_once('.').unwrap_or(("?", printed));
            tables.push(QualifiedName::new(schema, name));
        }
        tables
    }

    pub(crate) fn resolve_all<'a>(
        &self,
        printed: impl IntoIterator<Item = &'a String>,
    ) -> BTreeSet<QualifiedName> {
        printed
            .into_iter()
            .flat_map(|name| self.resolve(name))
            .collect()
    }

    /// Whether no other table has a share in what summaries count for this one.
    pub(crate) fn has_own_counts(&self, table: &QualifiedName) -> bool {
        self.resolve(&table.to_string()).len() == 1
    }

    /// Returns what a transaction did to a table, if its summary tells.
    pub(crate) fn find_counts(
        &self,
        transaction: &TransactionSummary,
        table: &QualifiedName,
    ) -> Option<RowCounts> {
        if !self.has_own_counts(table) {
            return None;
        }
        transaction.tables.get(&table.to_string()).copied()
    }
}
