//! Checks the condition that selects the rows of restored tables.
//!
//! The server runs it with the rights of the restoring role, which the user may lack. It also runs it
//! for each part anew. So it must be what the server accepts as the condition of an index: one
//! expression over the row alone, with immutable functions only.

use holdfast_postgres_schema::application_path;
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::session::{STATEMENT_DEADLINE, Session, sql_state};
use holdfast_types::Fault;

use crate::select::SelectedDatabase;
use crate::{LoadTarget, set_path};

const HINT: &str = "write one expression over the table's stored columns, with constants for times, and without subqueries";

/// Puts a condition in parentheses that a comment at its end cannot hide.
pub fn enclose(condition: &str) -> String {
    format!("({condition}\n)")
}

/// Lets a session read the amounts in a database's condition as the source does, if there is one.
///
/// # Errors
/// `FailedPrecondition` if the table has amounts and the server lacks their locale.
pub(crate) async fn use_money_locale(
    session: &Session,
    database: &SelectedDatabase,
    layout: &Layout,
) -> Result<(), Fault> {
    if database.condition.is_none() {
        return Ok(());
    }
    let Some(locale) = database.newest()?.catalog.facts.money_locale() else {
        return Ok(());
    };
    let has_money = layout
        .columns
        .iter()
        .any(|column| column.type_name.starts_with("money"));
    match session
        .execute(&format!("SET lc_monetary = {}", literal(&locale)))
        .await
    {
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(_) if has_money => Err(Fault::precondition(format!(
            "the server has no locale {}, in which the condition's amounts are read",
            locale.escape_debug()
        ))
        .hint("install the locale, or restore the table without a condition")),
        _ => Ok(()),
    }
}

/// Checks the condition of a table that is ready to be loaded. `session` must be outside a transaction.
///
/// # Errors
/// `InvalidArgument` with the server's reason, or any other error of the server.
pub(crate) async fn check_condition(
    session: &Session,
    target: &LoadTarget,
    name: &str,
) -> Result<(), Fault> {
    let Some(condition) = &target.condition else {
        return Ok(());
    };
    let columns: Vec<_> = target
        .columns
        .iter()
        .map(|column| quote(&column.name))
        .collect();
    let loaded = qualified(&target.schema, &target.table);
    let table = format!(
        "AS SELECT {} FROM ONLY {loaded} WITH NO DATA",
        columns.join(", ")
    );
    session
        .execute(&create_table(&table, target.search_path.as_deref()))
        .await?;
    create_index(session, condition, name).await
}

/// Checks the condition against the stored columns of a database's tables, for a dry run.
///
/// # Errors
/// As [`check_condition`].
pub(crate) async fn try_condition(
    session: &Session,
    database: &SelectedDatabase,
) -> Result<(), Fault> {
    let Some(condition) = &database.condition else {
        return Ok(());
    };
    for relation in &database.state.relations {
        let layout = &relation.layout;
        use_money_locale(session, database, layout).await?;
        let columns = layout
            .columns
            .iter()
            .map(|column| format!("{} {}", quote(&column.name), column.type_name));
        let table = format!("({})", columns.collect::<Vec<_>>().join(", "));
        // The restore itself may bring a type.
        if session
            .execute(&create_table(
                &table,
                database.load_path(layout.oid)?.as_deref(),
            ))
            .await
            .is_err()
        {
            session.execute("ROLLBACK").await?;
            continue;
        }
        create_index(session, condition, &layout.display_name()).await?;
    }
    Ok(())
}

fn create_table(definition: &str, path: Option<&str>) -> String {
    let path = path.map_or(String::new(), set_path);
    format!("BEGIN; {path}CREATE TEMPORARY TABLE holdfast_condition {definition}")
}

/// Lets the server judge a condition over a table in the session's transaction, and rolls that back.
/// The inner error is its objection.
///
/// # Errors
/// Any other error of the server.
pub async fn try_predicate(
    session: &Session,
    table: &str,
    condition: &str,
) -> Result<Result<(), Fault>, Fault> {
    // A prepared statement is always a single one.
    let index = format!("CREATE INDEX ON {table} ((1)) WHERE {}", enclose(condition));
    let checked = session
        .within(STATEMENT_DEADLINE, session.client().execute(&index, &[]))
        .await;
    session.execute("ROLLBACK").await?;
    match checked {
        Err(fault) if sql_state(&fault).is_some() && !fault.is_retryable() => Ok(Err(fault)),
        other => other.map(|_| Ok(())),
    }
}

/// Returns the error for the objection of [`try_predicate`].
pub fn describe_misfit(table: &str, objection: &Fault) -> Fault {
    let why = objection
        .message
        .replace("index predicate", "the condition");
    Fault::invalid(format!(
        "the condition does not fit table {}: {why}",
        table.escape_debug()
    ))
    .hint(HINT)
}

async fn create_index(session: &Session, condition: &str, name: &str) -> Result<(), Fault> {
    let checked = try_predicate(session, "pg_temp.holdfast_condition", condition).await?;
    checked.map_err(|objection| describe_misfit(name, &objection))
}

impl SelectedDatabase {
    /// Returns the search path under which a table's rows are loaded.
    pub(crate) fn load_path(&self, table: Oid) -> Result<Option<String>, Fault> {
        let catalog = &self.newest()?.catalog;
        let of_condition = || {
            self.condition
                .as_ref()
                .map(|_| application_path(&catalog.facts))
        };
        Ok(catalog.running_path(table).or_else(of_condition))
    }
}
