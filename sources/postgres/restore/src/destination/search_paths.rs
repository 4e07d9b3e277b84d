//! Creates an object under a search path that preserves its meaning.

use super::marks::Marks;
use holdfast_postgres_schema::expressions::uses_in_current_transaction;
use holdfast_postgres_schema::{Step, Uses};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::{Session, hide_row_values, sql_state};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::{Cause, Fault};

/// The first major version that builds indexes and refreshes materialised views under its own
/// search path.
pub(crate) const OWN_PATH_SINCE: u32 = 17;

/// Runs a step in its own transaction, under the first search path in its [`holdfast_postgres_schema::Lookup`]
/// that preserves its meaning. Does nothing if `marks` shows that it has already run.
///
/// # Errors
/// The server's error for the first path, or `FailedPrecondition` if every path changes the
/// object's meaning. Nothing is created in that case.
pub(crate) async fn make(
    session: &Session,
    marks: Option<&Marks>,
    step: &Step,
    context: &str,
) -> Result<(), Fault> {
    let lookup = &step.lookup;
    let others = lookup.others.iter().map(|path| Some(path.as_str()));
    let mut refusal = None;
    for path in std::iter::once(lookup.first.as_deref()).chain(others) {
        if !begin(session, marks, step, context).await? {
            return Ok(());
        }
        let Err(fault) = make_under(session, marks, step, context, path).await else {
            return Ok(());
        };
        let fault = if step.reads_rows {
            hide_row_values(fault)
        } else {
            fault
        };
        // Make the session usable again. If it is lost, so is the transaction.
        let _ = run(session, context, session.unit().rollback).await;
        if !is_of_names(&fault) {
            return Err(refusal.unwrap_or(fault));
        }
        refusal.get_or_insert(fault);
    }
    if session.info().major() >= OWN_PATH_SINCE {
        let is_made = Box::pin(make_through_functions(session, marks, step, context)).await?;
        if is_made {
            return Ok(());
        }
    }
    Err(refusal.unwrap_or_else(|| Fault::internal("a step has no search path")))
}

async fn begin(
    session: &Session,
    marks: Option<&Marks>,
    step: &Step,
    context: &str,
) -> Result<bool, Fault> {
    match marks {
        Some(marks) => marks.begin(session, &step.mark).await,
        None => run(session, context, session.unit().begin)
            .await
            .map(|()| true),
    }
}

/// Runs a step while the functions that it uses temporarily have their own search path. The result
/// is the same as after upgrading from a version that did not override search paths. Returns
/// `false` if this does not help.
async fn make_through_functions(
    session: &Session,
    marks: Option<&Marks>,
    step: &Step,
    context: &str,
) -> Result<bool, Fault> {
    let uses = step.lookup.uses.iter().flat_map(Uses::functions);
    let names: Vec<String> = uses.map(literal).collect();
    if names.is_empty() {
        return Ok(false);
    }
    let Some(path) = &step.lookup.first else {
        return Ok(false);
    };
    let sql = format!(
        "SELECT f.name FROM pg_catalog.unnest(ARRAY[{}]::text[]) AS f(name) \
         JOIN pg_catalog.pg_proc AS p ON p.oid = pg_catalog.to_regprocedure(f.name) WHERE p.prokind = 'f' \
         AND NOT EXISTS (SELECT FROM pg_catalog.unnest(p.proconfig) AS s(setting) WHERE pg_catalog.starts_with(s.setting, 'search_path='))",
        names.join(", ")
    );
    let functions = query_rows(session, context, &sql).await?;
    if functions.is_empty() {
        return Ok(false);
    }
    if !begin(session, marks, step, context).await? {
        return Ok(true);
    }
    // Indexes are built in parallel, but only one session at a time can alter a function.
    let mut sql = "SELECT pg_catalog.pg_advisory_xact_lock(17, 0);\n".to_owned();
    let mut after = String::new();
    for function in functions {
        let name = function.text(0);
        sql += &format!("ALTER FUNCTION {name} SET search_path = {path};\n");
        after += &format!("\nALTER FUNCTION {name} RESET search_path;");
    }
    sql += &format!("{}{after}\n{}", step.sql, session.unit().commit);
    let made = run(session, context, &sql).await;
    if made.is_err() {
        let _ = run(session, context, session.unit().rollback).await;
    }
    Ok(made.is_ok())
}

async fn make_under(
    session: &Session,
    marks: Option<&Marks>,
    step: &Step,
    context: &str,
    path: Option<&str>,
) -> Result<(), Fault> {
    let commit = session.unit().commit;
    let mut sql = path.map_or(String::new(), set_path);
    sql += &step.sql;
    let Some(uses) = &step.lookup.uses else {
        return run(session, context, &format!("{sql}\n{commit}")).await;
    };
    run(session, context, &sql).await?;
    // Only the mark shows the id of a savepoint.
    let writer = marks.map(|marks| marks.select_writer(&step.mark));
    if uses.is_met_by(&uses_in_current_transaction(session, writer.as_deref()).await?) {
        return run(session, context, commit).await;
    }
    let why = "no search path resolves its definition to the operators that it used on the source";
    Err(Fault::precondition(format!("{context}: {why}"))
        .caused_by(Cause::new(OtherOperators))
        .hint("create it manually, with the statement from SHOW BACKUP SCHEMAS"))
}

/// The cause for an object whose text does not name its operators, and that would resolve to
/// different ones.
struct OtherOperators;

/// Builds the statement that sets the search path for the current transaction.
pub fn set_path(path: &str) -> String {
    format!(
        "SELECT pg_catalog.set_config('search_path', {}, true);\n",
        literal(path)
    )
}

/// Whether another search path may help, because a name was not found or resolved to a different
/// object.
pub(crate) fn is_of_names(fault: &Fault) -> bool {
    // SQLSTATE class 42, except insufficient privilege.
    let is_of_names = |state: &str| state.starts_with("42") && state != "42501";
    sql_state(fault).is_some_and(is_of_names) || fault.cause.get::<OtherOperators>().is_some()
}

impl Marks {
    /// Runs a step and records its mark in one transaction. Idempotent.
    ///
    /// # Errors
    /// A server error, naming the step.
    pub async fn run_once(&self, session: &Session, step: &Step) -> Result<(), Fault> {
        let context = format!("cannot restore {}", step.name);
        make(session, Some(self), step, &context).await
    }
}
