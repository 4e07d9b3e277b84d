//! Collects planner statistics for several tables in parallel.

use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::{Session, hide_row_values};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::indexes::IndexLimits;
use crate::destination::RestoreServer;
use crate::destination::marks::commit_asynchronously;
use crate::destination::pool::run_on_sessions;
use crate::destination::progress::RestoreProgress;
use crate::destination::step_batches::{SMALL_BYTES, in_groups};
use crate::destination::work_database::WorkDatabase;

/// Lists the tables to analyse, largest last. Partitions are analysed with their parent, unless it
/// has a foreign partition: the parent's statistics would need rows from another server. System
/// catalogs are included only if they are large. The others were analysed when their template was
/// created.
const TABLES: &str = include_str!("tables_to_analyze.sql");

/// The number of attempts that may end while they analyse. `ANALYZE` crashes some servers on some tables, and each
/// further attempt would end all their sessions again.
const MAX_ATTEMPTS: usize = 3;

/// The phase that an attempt marks before it begins. Its number follows.
const ATTEMPT: &str = "statistics ";

impl WorkDatabase {
    /// Collects statistics, unless too many attempts in a row were cut off.
    pub async fn analyze(
        &self,
        session: &Session,
        limits: IndexLimits,
        running_paths: &BTreeMap<(String, String), String>,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let prefix = format!("phase/{ATTEMPT}");
        let attempts = self.marks.with_prefix(session, &prefix).await?.len();
        if attempts >= MAX_ATTEMPTS {
            progress.warning(&format!(
                "not analyzed, because {attempts} attempts were cut off: see the server's log, and then run ANALYZE"
            ));
            return Ok(());
        }
        self.marks
            .flush(session, &format!("{ATTEMPT}{attempts}"))
            .await?;
        self.analyze_tables(session, limits, running_paths, progress)
            .await?;
        self.marks.remove_with_prefix(session, &prefix).await
    }

    /// Analysing an expression index runs its function under the table's search path. A failure on one
    /// table neither fails the restore nor skips the other tables.
    async fn analyze_tables(
        &self,
        session: &Session,
        limits: IndexLimits,
        running_paths: &BTreeMap<(String, String), String>,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let mut tables = Vec::new();
        let mut all = 0;
        for row in query_rows(session, "cannot list tables", TABLES).await? {
            let bytes: u64 = row.number("bytes")?;
            let path = running_paths.get(&(row.text("schema"), row.text("name")));
            tables.push((row.text("reference"), bytes, path));
            all += bytes;
        }
        progress.phase("planner statistics", tables.len(), all);
        let tables = in_groups(
            tables,
            |(_, bytes, _)| *bytes,
            |(_, bytes, path)| (*bytes <= SMALL_BYTES && path.is_none()).then_some(()),
        );
        let largest_first = tables.into_iter().rev();
        run_on_sessions(limits.sessions, largest_first, |groups| async move {
            let session = self.open_as_application().await?;
            commit_asynchronously(&session).await?;
            for group in groups {
                let are_done = analyze_together(&session, &group).await;
                for (table, bytes, path) in group {
                    if !are_done {
                        progress.started(&table);
                        if let Some(path) = path {
                            RestoreServer::apply_search_path(&session, Some(path)).await?;
                        }
                        analyze_all_of(&session, &table, progress).await?;
                        if path.is_some() {
                            RestoreServer::apply_search_path(&session, self.search_path.as_deref())
                                .await?;
                        }
                    }
                    progress.ended(&table, bytes);
                }
            }
            Ok(())
        })
        .await
    }
}

/// A table to analyse: its quoted, qualified name, its size in bytes, and the search path that its
/// index functions need.
type TableToAnalyze<'a> = (String, u64, Option<&'a String>);

/// Analyses small tables in one statement. Returns `false` if there are fewer than two or the
/// statement fails. The caller then analyses them one by one.
async fn analyze_together(session: &Session, tables: &[TableToAnalyze<'_>]) -> bool {
    if tables.len() < 2 {
        return false;
    }
    let names: Vec<&str> = tables.iter().map(|(table, ..)| table.as_str()).collect();
    let sql = format!("ANALYZE {}", names.join(", "));
    run(session, "cannot gather statistics", &sql).await.is_ok()
}

/// Analyses a table and its partitions.
async fn analyze_all_of(
    session: &Session,
    table: &str,
    progress: &dyn RestoreProgress,
) -> Result<(), Fault> {
    let Some(error) = analyze_one(session, table).await? else {
        return Ok(());
    };
    progress.warning(&format!("not analyzed: {error}"));
    // One failing partition aborts the whole statement.
    let sql = format!(
        "SELECT pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname) \
         FROM pg_catalog.pg_partition_tree(pg_catalog.to_regclass({})) AS t \
         JOIN pg_catalog.pg_class AS c ON c.oid = t.relid JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace WHERE t.isleaf",
        literal(table)
    );
    for row in query_rows(session, "cannot list partitions", &sql).await? {
        if let Some(error) = analyze_one(session, &row.text(0)).await? {
            progress.warning(&format!("not analyzed: {error}"));
        }
    }
    Ok(())
}

/// Analyses one table, and returns the reason if that fails.
async fn analyze_one(session: &Session, table: &str) -> Result<Option<Fault>, Fault> {
    let context = format!("cannot gather statistics of {table}");
    match run(session, &context, &format!("ANALYZE {table}")).await {
        // Only a lost session ends the restore attempt. Any other error is tolerated.
        Err(fault) => match run(session, &context, "SELECT 1").await {
            Ok(()) => Ok(Some(hide_row_values(fault))),
            Err(_) => Err(fault),
        },
        Ok(()) => Ok(None),
    }
}
