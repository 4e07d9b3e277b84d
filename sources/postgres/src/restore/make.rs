//! Makes an object so that it means what it meant.

use super::marks::Marks;
use crate::expressions::made_now;
use crate::identifier::literal;
use crate::schema::{Step, Uses};
use crate::session::{Session, sql_state};
use crate::text_row::{ask, run};
use holdfast_types::{ErrorCode, Fault};

/// The major version since which servers build indexes and fill materialized views under a search path of their own.
pub(super) const OWN_PATH_SINCE: u32 = 17;

/// Runs a step in a transaction of its own, under the first search path of its [`crate::schema::Lookup`] that it means the same under. Nothing is done if
/// `marks` say that it was run before.
///
/// # Errors
/// What the server says to the first path; `FailedPrecondition` if the object would mean something else under each. Nothing is made then.
pub(super) async fn make(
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
        let Err(fault) = make_under(session, step, context, path).await else {
            return Ok(());
        };
        // The session is to be of use again; if it is lost, so is the transaction.
        let _ = run(session, context, "ROLLBACK").await;
        if !is_of_names(&fault) {
            return Err(refusal.unwrap_or(fault));
        }
        refusal.get_or_insert(fault);
    }
    if session.info().major() >= OWN_PATH_SINCE
        && Box::pin(make_through_functions(session, marks, step, context)).await?
    {
        return Ok(());
    }
    Err(refusal.unwrap_or_else(|| Fault::new(ErrorCode::Internal, "a step without a search path")))
}

async fn begin(
    session: &Session,
    marks: Option<&Marks>,
    step: &Step,
    context: &str,
) -> Result<bool, Fault> {
    match marks {
        Some(marks) => marks.begin(session, &step.mark).await,
        None => run(session, context, "BEGIN").await.map(|()| true),
    }
}

/// Runs a step while the functions that it uses have a search path of their own, and takes that away again. What is made then stands as it does after
/// an upgrade of a server that did not overrule search paths. `false` if that is no help.
async fn make_through_functions(
    session: &Session,
    marks: Option<&Marks>,
    step: &Step,
    context: &str,
) -> Result<bool, Fault> {
    let uses = step.lookup.uses.iter().flat_map(Uses::functions);
    let names: Vec<String> = uses.map(literal).collect();
    let Some(path) = step.lookup.first.as_ref().filter(|_| !names.is_empty()) else {
        return Ok(false);
    };
    let sql = format!(
        "SELECT f.name FROM pg_catalog.unnest(ARRAY[{}]::text[]) AS f(name) \
         JOIN pg_catalog.pg_proc AS p ON p.oid = pg_catalog.to_regprocedure(f.name) WHERE p.prokind = 'f' \
         AND NOT EXISTS (SELECT FROM pg_catalog.unnest(p.proconfig) AS s(setting) WHERE pg_catalog.starts_with(s.setting, 'search_path='))",
        names.join(", ")
    );
    let functions = ask(session, context, &sql).await?;
    if functions.is_empty() {
        return Ok(false);
    }
    if !begin(session, marks, step, context).await? {
        return Ok(true);
    }
    // Indexes are built side by side, and a function is altered by one at a time.
    let mut sql = "SELECT pg_catalog.pg_advisory_xact_lock(17, 0);\n".to_owned();
    let mut after = String::new();
    for function in functions {
        let name = function.text(0);
        sql += &format!("ALTER FUNCTION {name} SET search_path = {path};\n");
        after += &format!("\nALTER FUNCTION {name} RESET search_path;");
    }
    sql += &format!("{}{after}\nCOMMIT", step.sql);
    let made = run(session, context, &sql).await;
    if made.is_err() {
        let _ = run(session, context, "ROLLBACK").await;
    }
    Ok(made.is_ok())
}

async fn make_under(
    session: &Session,
    step: &Step,
    context: &str,
    path: Option<&str>,
) -> Result<(), Fault> {
    let mut sql = path.map_or(String::new(), set_path);
    sql += &step.sql;
    let Some(uses) = &step.lookup.uses else {
        return run(session, context, &format!("{sql}\nCOMMIT")).await;
    };
    run(session, context, &sql).await?;
    if uses.is_met_by(&made_now(session).await?) {
        return run(session, context, "COMMIT").await;
    }
    Err(Fault::new(
        ErrorCode::FailedPrecondition,
        format!("{context}: {CHANGED}"),
    )
    .hint("make it by hand, from the statement that SHOW BACKUP SCHEMAS gives"))
}

/// What is said of an object whose text names no operators, and that would use others.
const CHANGED: &str = "under no search path does its text use the operators that it used";

/// The statement that sets the search path of the open transaction.
pub(super) fn set_path(path: &str) -> String {
    format!(
        "SELECT pg_catalog.set_config('search_path', {}, true);\n",
        literal(path)
    )
}

/// Whether another search path may help: a name was not found, or was found to be something else.
pub(super) fn is_of_names(fault: &Fault) -> bool {
    // Class 42 of PostgreSQL's errors, without rights.
    let is_of_names = |state: &str| state.starts_with("42") && state != "42501";
    sql_state(fault).is_some_and(is_of_names) || fault.message.ends_with(CHANGED)
}

impl Marks {
    /// Runs a step and leaves its mark, in one transaction. Doing it again changes nothing.
    ///
    /// # Errors
    /// What the server says, naming the step.
    pub async fn run_once(&self, session: &Session, step: &Step) -> Result<(), Fault> {
        let context = format!("cannot restore {}", step.name);
        make(session, Some(self), step, &context).await
    }
}
