//! Compares the old database with its standby, without the collection in between.

use holdfast_postgres_layer::fingerprint::{TableSum, sum_table};
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::{Handling, Layout, WholeReason};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::{Session, is_lock_timeout};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::{ByteCount, Fault};
use std::collections::BTreeSet;

use crate::finish::comparison::is_xml;
use crate::standby::rejected_rows::read_mixed_names;

const TABLES: &str = "SELECT schemaname, tablename FROM pg_catalog.pg_tables";

pub(super) struct Comparison {
    all: Vec<QualifiedName>,
    compared: Vec<Layout>,
}

impl Comparison {
    /// Chooses the smallest tables that the role can read, up to a total size.
    pub(super) async fn plan(old: &Session, limit: ByteCount) -> Result<Self, Fault> {
        let mut tables = system_catalog::read(old, Plugin::TestDecoding).await?;
        tables.retain(|it| it.layout.handling.has_rows());
        tables.sort_by_key(|it| it.total_bytes);
        let all = tables.iter().map(|it| it.layout.qualified_name()).collect();
        // Another version of an extension has other rows.
        tables.retain(|it| {
            it.access.select
                && !it.access.row_security
                && it.layout.handling != Handling::Whole(WholeReason::ExtensionConfiguration)
        });
        let mut bytes = 0;
        let small = tables.into_iter().take_while(|it| {
            bytes += it.total_bytes;
            bytes <= limit.0
        });
        Ok(Self {
            all,
            compared: small.map(|it| it.layout).collect(),
        })
    }

    pub(super) fn count_all(&self) -> usize {
        self.all.len()
    }

    pub(super) fn count_compared(&self) -> usize {
        self.compared.len()
    }

    pub(super) async fn check_tables(&self, standby: &Session) -> Result<(), Fault> {
        let rows = query_rows(standby, "cannot list the standby's tables", TABLES).await?;
        let present = BTreeSet::from_iter(
            rows.iter()
                .map(|row| QualifiedName::new(&row.text(0), &row.text(1))),
        );
        match self.all.iter().find(|it| !present.contains(it)) {
            Some(name) => Err(Fault::precondition(format!(
                "the standby lacks table {}",
                name.to_string().escape_debug()
            ))
            .hint("if the backup excludes it or cannot read it, mend that, or drop the table")),
            None => Ok(()),
        }
    }

    pub(super) async fn sum(&self, session: &Session) -> Result<Vec<TableSum>, Fault> {
        let mut sums = Vec::new();
        for table in &self.compared {
            let sum = sum_table(session, table, &table.schema, &table.name)
                .await
                .map_err(|fault| {
                    if !is_lock_timeout(&fault) {
                        return fault;
                    }
                    let message = format!(
                        "a statement that needs table {} for itself waits for the cutover",
                        table.display_name().escape_debug()
                    );
                    Fault::precondition(message).hint("try again when it has run")
                });
            sums.push(sum?);
        }
        Ok(sums)
    }

    pub(super) async fn check_rows(
        &self,
        expected: &[TableSum],
        standby: &Session,
    ) -> Result<(), Fault> {
        let mixed = read_mixed_names(standby).await?;
        for ((table, old), new) in self
            .compared
            .iter()
            .zip(expected)
            .zip(self.sum(standby).await?)
        {
            // Two servers may print such values differently.
            let is_equal = if table.has_text_columns() || table.columns.iter().any(is_xml) {
                old.stored.rows == new.stored.rows
            } else {
                old.canonical() == new.canonical()
            };
            if !is_equal && !mixed.contains(&(table.schema.clone(), table.name.clone())) {
                let message = format!(
                    "table {} differs: the old database has {} rows, and the standby {}",
                    table.display_name().escape_debug(),
                    old.stored.rows.0,
                    new.stored.rows.0
                );
                return Err(Fault::precondition(message)
                    .hint("a backup with --compare corrects the chain and the standby"));
            }
        }
        Ok(())
    }
}
