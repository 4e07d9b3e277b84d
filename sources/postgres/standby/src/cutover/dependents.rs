//! Finds who else depends on the old database, apart from the application's sessions.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_types::{Fault, Shortfall};
use std::collections::BTreeMap;

use super::old_database::{OldDatabase, OldSession, ask};

/// Names the replication slots, the subscriptions and the jobs, which all stop with the old database.
pub(super) async fn find(database: &OldDatabase) -> Result<Vec<Shortfall>, Fault> {
    let mut shortfalls = Vec::new();
    let session = &database.outside;
    let oid = database.oid;
    let slots = format!(
        "SELECT slot_name, active FROM pg_replication_slots \
         WHERE datoid = {oid} AND NOT temporary AND NOT starts_with(slot_name, '{PREFIX}') ORDER BY 1"
    );
    for row in ask(session, &slots).await? {
        let slot = row.text(0);
        let is_active = row.flag(1);
        let loss = if is_active {
            "its consumer gets no change of the new database"
        } else {
            "nobody can fetch its unread changes from the closed database"
        };
        shortfalls.push(Shortfall::new(
            format!("feed:{slot}"),
            format!("replication slot {slot} stays on the old server, and {loss}"),
            format!(
                "keep its consumer connected through the move, and then start it anew on the new server; \
                 or if nobody needs the slot, SELECT pg_drop_replication_slot({})",
                literal(&slot)
            ),
        ));
    }
    let subscriptions = format!(
        "SELECT subname FROM pg_subscription WHERE subdbid = {oid} AND subenabled ORDER BY 1"
    );
    for row in ask(session, &subscriptions).await? {
        let name = row.text(0);
        shortfalls.push(Shortfall::new(
            format!("subscription:{name}"),
            format!(
                "subscription {} arrives disabled, and brings no more rows",
                name.escape_debug()
            ),
            format!(
                "ALTER SUBSCRIPTION {} DISABLE, and enable it on the new server after the move",
                quote(&name)
            ),
        ));
    }
    shortfalls.extend(find_outside_jobs(database).await?);
    Ok(shortfalls)
}

/// pg_cron usually lives in the maintenance database, and runs jobs in others from there.
async fn find_outside_jobs(database: &OldDatabase) -> Result<Option<Shortfall>, Fault> {
    let session = &database.outside;
    if ask(
        session,
        "SELECT FROM pg_extension WHERE extname = 'pg_cron'",
    )
    .await?
    .is_empty()
    {
        return Ok(None);
    }
    let sql = format!(
        "SET LOCAL row_security = on; SELECT coalesce(jobname::text, jobid::text) FROM cron.job \
         WHERE active AND database = {} ORDER BY jobid",
        literal(&database.name)
    );
    let rows = session
        .attempt(ask(session, &sql))
        .await?
        .unwrap_or_default();
    let jobs: Vec<String> = rows.iter().map(|row| row.text(0)).collect();
    if jobs.is_empty() {
        return Ok(None);
    }
    let what = format!(
        "pg_cron keeps these jobs of database {} in database {}, which does not move, so they will stop: {}",
        database.name.escape_debug(),
        session.info().database.escape_debug(),
        list(&jobs)
    );
    let remedy = "schedule them on the new server after the move, with cron.schedule_in_database";
    Ok(Some(Shortfall::new("jobs", what, remedy)))
}

/// Returns the name under which the user accepts that a role's sessions stay in the old database.
pub(super) fn name_sessions(role: &str) -> String {
    format!("sessions:{role}")
}

/// Names the sessions that could go on writing into the closed database.
pub(super) fn find_staying_sessions(sessions: &[OldSession], own_role: &str) -> Vec<Shortfall> {
    let staying = sessions.iter().filter(|session| !session.may_end);
    let roles: BTreeMap<&String, bool> = staying
        .map(|session| (&session.role, session.is_superuser))
        .collect();
    let own_role = quote(own_role);
    let differences = roles.into_iter().map(|(role, is_superuser)| {
        let what = format!(
            "role {own_role} may not end the sessions of {} in the old database, so what they write later is lost",
            role.escape_debug()
        );
        let remedy = if is_superuser {
            "end them, or log in as a superuser".to_owned()
        } else {
            format!("GRANT pg_signal_backend TO {own_role};")
        };
        Shortfall::new(name_sessions(role), what, remedy)
    });
    differences.collect()
}
