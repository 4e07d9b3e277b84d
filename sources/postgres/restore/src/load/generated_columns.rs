//! Computes the generated columns again that read tables. No backup has their values, and those that a row gets
//! depend on which other rows are there by then.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_schema::{Archive, application_path};
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::session::{Session, hide_row_values};
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within, query_rows, run};
use holdfast_source::{LoggedRestore, ShortfallKind};
use holdfast_types::Fault;

use super::table_reads::TableReads;
use crate::select::SelectedDatabase;
use crate::{
    DatabaseRestore, Finding, RestoreProgress, RestoreReporter, set_path, try_in_savepoint,
};

/// How often the columns are computed at most. A path in a tree needs one pass for each level.
const MAX_PASSES: usize = 64;

const CONTEXT: &str = "cannot compute generated columns again";

/// Selects the statement that replaces a table's rows with stale values, and counts them. An update would only compute
/// the columns whose inputs it sets, and cannot set an identity.
const REPLACE_STALE: &str = include_str!("replace_stale.sql");

/// A table with such columns. It must not have foreign keys, triggers or rules yet.
#[derive(Debug)]
pub struct ComputedTable<'a> {
    pub layout: &'a Layout,
    /// The search path of its functions.
    pub path: String,
}

impl<'a> ComputedTable<'a> {
    pub fn new(layout: &'a Layout, catalog: &DatabaseCatalog) -> Self {
        let path = catalog
            .running_path(layout.oid)
            .unwrap_or_else(|| application_path(&catalog.facts));
        Self { layout, path }
    }

    /// Returns whether any row was stale.
    async fn replace_stale(&self, session: &Session) -> Result<bool, Fault> {
        let sql = format!(
            "{}{REPLACE_STALE} WHERE id = {}::pg_catalog.regclass",
            set_path(&self.path),
            literal(&qualified(&self.layout.schema, &self.layout.name))
        );
        let statement = query_rows(session, CONTEXT, &sql).await?.pop();
        let statement = statement
            .map(|row| row.text("statement"))
            .unwrap_or_default();
        let counts = ask_within(LONG_DEADLINE, session, CONTEXT, &statement).await?;
        Ok(counts.iter().any(|row| row.text(0) != "0"))
    }

    /// The inner error is the server's objection, which the transaction survives.
    async fn try_replacing(&self, session: &Session) -> Result<Result<bool, Fault>, Fault> {
        run(session, CONTEXT, "SAVEPOINT stale").await?;
        let replaced = self.replace_stale(session).await;
        match &replaced {
            Err(fault) if fault.is_retryable() => return Err(fault.clone()),
            Err(_) => run(session, CONTEXT, "ROLLBACK TO SAVEPOINT stale").await?,
            Ok(_) => {}
        }
        run(session, CONTEXT, "RELEASE SAVEPOINT stale").await?;
        Ok(replaced)
    }

    fn describe_failure(&self, why: &str) -> String {
        format!(
            "the generated columns of table {} may be wrong: {why}",
            self.layout.display_name().escape_debug()
        )
    }
}

/// Computes the columns of some tables until they stay as they are, in the session's transaction. Returns the
/// problems. It is fastest if each table follows those that it reads.
pub async fn compute_columns(
    session: &Session,
    mut tables: Vec<ComputedTable<'_>>,
) -> Result<Vec<String>, Fault> {
    let mut problems = Vec::new();
    for pass in 1..=MAX_PASSES {
        let mut has_changed = false;
        for table in std::mem::take(&mut tables) {
            match table.try_replacing(session).await? {
                Ok(true) if pass == MAX_PASSES => problems.push(table.describe_failure(&format!(
                    "they read each other, and still change after {MAX_PASSES} passes"
                ))),
                Ok(was_stale) => {
                    has_changed |= was_stale;
                    tables.push(table);
                }
                Err(fault) => {
                    problems.push(table.describe_failure(&hide_row_values(fault).message))
                }
            }
        }
        if !has_changed {
            break;
        }
    }
    Ok(problems)
}

/// The same before the tables have their indexes, which may store or read those columns. Meanwhile each gets one on
/// its key, by which a function usually finds a row.
///
/// # Errors
/// A transient error of the server.
pub async fn compute_unindexed_columns(
    session: &Session,
    tables: Vec<ComputedTable<'_>>,
) -> Result<Vec<String>, Fault> {
    let mut dropping = String::new();
    for ComputedTable { layout, .. } in &tables {
        let key: Vec<_> = layout
            .key_columns()
            .map(|column| quote(&column.name))
            .collect();
        if key.is_empty() {
            continue;
        }
        let index = format!("holdfast_key_{}", layout.oid);
        let table = qualified(&layout.schema, &layout.name);
        let sql = format!("CREATE INDEX {index} ON {table} ({})", key.join(", "));
        let rejection = try_in_savepoint(session, CONTEXT, &sql).await?;
        if rejection.is_none() {
            dropping += &format!("DROP INDEX {};", qualified(&layout.schema, &index));
        }
    }
    let problems = compute_columns(session, tables).await?;
    run(session, CONTEXT, &dropping).await?;
    Ok(problems)
}

/// Describes the columns of tables that join an existing database. Their functions read the tables that it has.
pub(crate) fn find_joining_columns(database: &SelectedDatabase, archive: &Archive) -> Vec<Finding> {
    let reading = archive.rank_reading_tables();
    let layouts = database
        .state
        .relations
        .iter()
        .map(|relation| &relation.layout);
    let layouts =
        layouts.filter(|layout| !layout.generated.is_empty() && reading.contains_key(&layout.oid));
    let describe = |layout: &Layout| {
        let table = layout.display_name();
        let object = format!("a generated column of table {}", table.escape_debug());
        let how = "it may read other rows, and is computed from those that the database has now";
        if !archive.reads_itself(layout.oid) {
            return Finding::changed(object, how);
        }
        Finding::flawed(ShortfallKind::Table(table), object, how)
            .help("it reads its own table, so restore the whole database under another name")
    };
    layouts.map(describe).collect()
}

impl DatabaseRestore {
    /// Computes the columns again if no order of the tables was right for them.
    pub async fn compute_cyclic_columns(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        session: &Session,
    ) -> Result<(), Fault> {
        let layouts = database
            .state
            .relations
            .iter()
            .map(|relation| &relation.layout);
        let mut layouts: Vec<_> = layouts
            .filter(|layout| !layout.generated.is_empty())
            .collect();
        if layouts.is_empty() {
            return Ok(());
        }
        let reads = TableReads::find(session).await?;
        if !reads.has_cycle {
            return Ok(());
        }
        let has_begun = self.marks().begin(session, "phase/computed").await?;
        if !has_begun {
            return Ok(());
        }
        layouts.retain(|layout| reads.rank(layout).has_reading_column);
        layouts.sort_by_cached_key(|layout| reads.rank(layout));
        let catalog = &database.newest()?.catalog;
        let tables = layouts
            .into_iter()
            .map(|layout| ComputedTable::new(layout, catalog));
        let reporter = RestoreReporter::of(restore, &database.name);
        reporter.phase("computing generated columns", 0, 0);
        for problem in compute_unindexed_columns(session, tables.collect()).await? {
            reporter.shortfall(ShortfallKind::Rows.describe(problem, None))?;
        }
        // No later attempt computes the columns again.
        restore.notes.check_shortfalls()?;
        run(session, CONTEXT, "COMMIT").await
    }
}
