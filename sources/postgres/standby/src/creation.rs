//! Creates objects inside the transaction of a step. Like a restore, it leaves out and names what the server rejects.

use holdfast_postgres_restore::destination::fallbacks::is_final;
use holdfast_postgres_restore::{Marks, set_path};
use holdfast_postgres_schema::expressions::uses_in_current_transaction;
use holdfast_postgres_schema::{Plan, Step as SchemaStep};
use holdfast_postgres_server::session::{Session, hide_row_values};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_source::Steps;
use holdfast_types::Fault;

use super::change;

/// A step that the server rejects, with its error.
pub(crate) type Rejection<'a> = (&'a SchemaStep, Fault);

/// Returns the steps of a plan that follow the rows.
pub(crate) fn list_after_rows(plan: &Plan) -> impl Iterator<Item = &SchemaStep> {
    let indexes = plan.indexes.iter().map(|index| match &index.split {
        Some(split) => &split.whole,
        None => &index.step,
    });
    indexes.chain(plan.after.iter().map(|ordered| &ordered.step))
}

/// Runs all steps that the server accepts in some order, and returns the others.
pub(crate) async fn create_all<'a>(
    session: &Session,
    progress: &Steps,
    mut waiting: Vec<&'a SchemaStep>,
) -> Result<Vec<Rejection<'a>>, Fault> {
    progress.begin("creating definitions", waiting.len() as u64, 0);
    loop {
        let mut rejected = Vec::new();
        for step in &waiting {
            progress.started(&step.name);
            match create(session, step).await? {
                Some(fault) => {
                    progress.given_up(&step.name);
                    rejected.push((*step, fault));
                }
                None => progress.ended(&step.name, 0),
            }
        }
        if rejected.is_empty() || rejected.len() == waiting.len() {
            progress.clear();
            return Ok(rejected);
        }
        waiting = rejected.into_iter().map(|(step, _)| step).collect();
    }
}

/// Runs a step under the first search path that keeps its meaning. Returns the server's objection, if any.
async fn create(session: &Session, step: &SchemaStep) -> Result<Option<Fault>, Fault> {
    let first = step.lookup.first.as_deref().unwrap_or_default();
    let others = step.lookup.others.iter().map(String::as_str);
    let mut objection = None;
    for path in std::iter::once(first).chain(others) {
        change(session, "SAVEPOINT creation").await?;
        let Err(fault) = create_under(session, step, path).await else {
            change(session, "RELEASE SAVEPOINT creation").await?;
            return Ok(None);
        };
        let fault = hide_row_values(fault);
        let undone = change(
            session,
            "ROLLBACK TO SAVEPOINT creation; RELEASE SAVEPOINT creation",
        )
        .await;
        if undone.is_err() || !is_final(session, &fault).await {
            return Err(fault);
        }
        objection.get_or_insert(fault);
    }
    Ok(objection)
}

async fn create_under(session: &Session, step: &SchemaStep, path: &str) -> Result<(), Fault> {
    let context = format!("{} is missing", step.name);
    let sql = format!(
        "SET LOCAL default_tablespace = ''; {}{}",
        set_path(path),
        step.sql
    );
    let Some(uses) = &step.lookup.uses else {
        return run(session, &context, &sql).await;
    };
    let writer = format!("'{}'::pg_catalog.xid", read_subtransaction(session).await?);
    run(session, &context, &sql).await?;
    if uses.is_met_by(&uses_in_current_transaction(session, Some(&writer)).await?) {
        return Ok(());
    }
    Err(Fault::precondition(format!(
        "{context}: no search path resolves its definition to the operators that it used on the source"
    )))
}

/// Returns the ID of the current subtransaction. The server shows that ID only in a row that the subtransaction
/// has written.
async fn read_subtransaction(session: &Session) -> Result<u32, Fault> {
    let table = Marks::of_standby().table();
    let sql = format!(
        "INSERT INTO {table} VALUES ('subtransaction'); DELETE FROM {table} WHERE mark = 'subtransaction' RETURNING xmin"
    );
    let rows = query_rows(session, "cannot change the standby", &sql).await?;
    let row = rows
        .first()
        .ok_or_else(|| Fault::internal("a query returned no row"))?;
    row.number(0)
}

/// Records the objects that are missing. The promotion reports them at its end.
pub(crate) async fn record_missing(
    session: &Session,
    rejected: &[Rejection<'_>],
) -> Result<(), Fault> {
    for (step, fault) in rejected {
        let mark = format!("left out/{}", step.mark);
        record_problem(session, &mark, &fault.message, &step.manual_sql()).await?;
    }
    Ok(())
}

/// Records a problem in the form that a restore uses, so that a repeated promotion reports it too.
pub(crate) async fn record_problem(
    session: &Session,
    mark: &str,
    what: &str,
    remedy: &str,
) -> Result<(), Fault> {
    let mark = format!("problem/{mark}/early");
    let note = format!("{what}\u{1f}{remedy}");
    change(
        session,
        &Marks::of_standby().replacing_statement(&mark, &note),
    )
    .await
}
