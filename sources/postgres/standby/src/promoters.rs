//! Lets one of several jobs promote a standby, because each ends the sessions of all others.
//!
//! The job that came last goes on, since the process of an earlier one may be gone. No clock decides that.

use holdfast_postgres_restore::Marks;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::{Fault, JobId};

use super::change;

/// The prefix of each job's mark. Its note is the job's place in the order of arrival.
const PREFIX: &str = "promoter/";

/// Records a job's first attempt. Fails for the time being if another job has come since.
pub(crate) async fn claim(session: &Session, job: JobId) -> Result<(), Fault> {
    let table = Marks::of_standby().table();
    let promoters = format!("FROM {table} WHERE pg_catalog.starts_with(mark, '{PREFIX}')");
    let sql = format!(
        "INSERT INTO {table} SELECT '{PREFIX}{job}', coalesce(pg_catalog.max(note::int8), 0) + 1 {promoters} ON CONFLICT DO NOTHING; \
         SELECT pg_catalog.split_part(mark, '/', 2) {promoters} ORDER BY note::int8 DESC, mark LIMIT 1"
    );
    let last = query_rows(session, "cannot begin the promotion", &sql).await?;
    match last.first().map(|row| row.text(0)) {
        Some(other) if other != job.to_string() => Err(Fault::unavailable(format!(
            "job {other} has taken the promotion over"
        ))
        .hint("if that job has stopped, promote the standby again")),
        _ => Ok(()),
    }
}

/// Lets the job before this one go on.
pub(crate) async fn withdraw(session: &Session, job: JobId) -> Result<(), Fault> {
    let table = Marks::of_standby().table();
    change(
        session,
        &format!("DELETE FROM {table} WHERE mark = '{PREFIX}{job}'"),
    )
    .await
}
