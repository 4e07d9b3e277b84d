//! Compares the old database with its standby, without the collection in between.

use holdfast_postgres_layer::fingerprint::{TableSum, sum_table};
use holdfast_postgres_restore::finish::comparison::is_xml;
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::{Handling, Layout, WholeReason};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::{Purpose, Session, is_lock_timeout};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::{ByteCount, Fault};
use std::collections::BTreeSet;

use super::old_database::OldDatabase;
use crate::rejected_rows::read_mixed_names;

const TABLES: &str = "SELECT schemaname, tablename FROM pg_catalog.pg_tables";

#[derive(Debug)]
pub(super) struct Comparison {
    all: Vec<QualifiedName>,
    pub(super) compared: Vec<Layout>,
}

impl Comparison {
    /// Chooses the smallest tables that the role can read, up to a total size. `old` is a data session.
    pub(super) async fn plan(
        old: &Session,
        database: &OldDatabase,
        limit: ByteCount,
    ) -> Result<Self, Fault> {
        let mut tables = system_catalog::read(old, Plugin::TestDecoding).await?;
        tables.retain(|table| {
            let layout = &table.layout;
            layout.handling.has_rows() && !database.is_providers(&layout.schema, &layout.name)
        });
        // An extension may only come with the promotion, and another version of it has other rows.
        tables.retain(|table| {
            table.layout.handling != Handling::Whole(WholeReason::ExtensionConfiguration)
        });
        tables.sort_by_key(|table| table.total_bytes);
        let all = tables
            .iter()
            .map(|table| table.layout.qualified_name())
            .collect();
        tables.retain(|table| table.access.select && !table.access.row_security);
        let mut bytes = 0;
        let small = tables.into_iter().take_while(|table| {
            bytes += table.total_bytes;
            bytes <= limit.0
        });
        Ok(Self {
            all,
            compared: small.map(|table| table.layout).collect(),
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
        let present = rows
            .iter()
            .map(|row| QualifiedName::new(&row.text(0), &row.text(1)))
            .collect::<BTreeSet<_>>();
        match self.all.iter().find(|name| !present.contains(name)) {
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

    pub(super) fn check_rows(
        &self,
        old: &[TableSum],
        new: &[Option<TableSum>],
    ) -> Result<(), Fault> {
        for ((table, old), new) in self.compared.iter().zip(old).zip(new) {
            let Some(new) = new else {
                continue;
            };
            // Two servers may print such values differently.
            let is_equal = if table.has_text_columns() || table.columns.iter().any(is_xml) {
                old.stored.rows == new.stored.rows
            } else {
                old.padded() == new.padded()
            };
            if !is_equal {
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

/// Sums tables in the promotion's transaction, as a data session would.
pub(super) async fn sum_standby(
    transaction: &Session,
    tables: &[Layout],
) -> Result<Vec<Option<TableSum>>, Fault> {
    let mut session = transaction.enclose().await?;
    let mixed = read_mixed_names(&session).await?;
    session.switch_encoding(Purpose::Data).await?;
    let mut sums = Vec::new();
    for table in tables {
        if mixed.contains(&(table.schema.clone(), table.name.clone())) {
            sums.push(None);
        } else {
            sums.push(Some(
                sum_table(&session, table, &table.schema, &table.name).await?,
            ));
        }
    }
    session.switch_encoding(Purpose::Control).await?;
    Ok(sums)
}
