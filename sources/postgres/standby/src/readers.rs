//! Disconnects the readers that are in the way of a schema change or a promotion, if the role may do that.

use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_schema::HIDDEN;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::time::Duration;

use super::change;
use super::position::StandbyPosition;

/// How long a step waits for a reader's lock. A physical standby waits as long.
const PATIENCE: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const END_INTERVAL: Duration = Duration::from_millis(10);

/// Holds if the session's role may end a session of the role `r`.
pub(crate) const MAY_END: &str = "(pg_catalog.current_setting('is_superuser') = 'on' OR NOT r.rolsuper
    AND (pg_catalog.pg_has_role(r.oid, 'USAGE') OR pg_catalog.pg_has_role('pg_signal_backend', 'USAGE')))";

/// Ends sessions, except for the launcher of pg_cron, which may not come back before the server restarts.
const END_SESSIONS: &str = "SELECT pg_catalog.pg_terminate_backend(a.pid) FROM pg_catalog.pg_stat_activity a JOIN pg_catalog.pg_roles r ON r.oid = a.usesysid
    AND a.application_name <> 'pg_cron scheduler'";

/// What a snapshot from before a step shows after it. Definitions are not a part of snapshots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OldSnapshots {
    /// The earlier state.
    Right,
    /// No rows in a replaced table, or no values in a new column.
    Wrong,
}

/// Refuses a reader that could not be disconnected.
pub(crate) async fn check_reader(session: &Session, reader: &str) -> Result<(), Fault> {
    let sql = format!("SELECT FROM pg_catalog.pg_roles r WHERE rolname = $1 AND NOT {MAY_END}");
    if session.query(&sql, &[&reader]).await?.is_empty() {
        return Ok(());
    }
    let message = "the role may not disconnect the reader, which a schema change needs";
    Err(Fault::precondition(message).hint(format!(
        "GRANT {} TO {}; the reader must not be a superuser",
        quote(reader),
        quote(&session.info().user)
    )))
}

/// Runs work in a session, and ends the sessions for whose locks it waits too long.
pub(crate) async fn overrule<T>(
    server: &RestoreServer,
    session: &Session,
    is_urgent: bool,
    work: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    let pid = read_pid(session).await?;
    let seconds = if is_urgent { 0 } else { PATIENCE.as_secs() };
    let sql = format!(
        "{END_SESSIONS} WHERE {MAY_END} AND a.pid = ANY (pg_catalog.pg_blocking_pids({pid})) AND EXISTS (SELECT FROM pg_catalog.pg_locks l \
         WHERE l.pid = {pid} AND l.waitstart < pg_catalog.now() - interval '{seconds} s')"
    );
    let watching = async {
        tokio::time::sleep(POLL_INTERVAL).await;
        let watcher = server.maintenance().await?;
        loop {
            change(&watcher, &sql).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        done = work => done,
        failed = watching => failed,
    }
}

/// Commits a step. If that makes old snapshots wrong, no reader is connected at that moment.
pub(crate) async fn commit(
    server: &RestoreServer,
    session: &Session,
    position: &StandbyPosition,
    snapshots: OldSnapshots,
) -> Result<(), Fault> {
    if snapshots == OldSnapshots::Right {
        return position.commit(session).await;
    }
    let name = &session.info().database;
    let gate = server.maintenance().await?;
    let watcher = server.maintenance().await?;
    // New connections wait behind a rename, while that waits 5 s for the step's session. It is never committed.
    let rename = format!(
        "BEGIN; ALTER DATABASE {} RENAME TO {HIDDEN}gate",
        quote(name)
    );
    let own = read_pid(session).await?;
    tokio::select! {
        biased;
        _ = gate.execute(&rename) => Err(Fault::unavailable("a reader of the standby does not leave")),
        ended = end_readers(&watcher, name, own) => {
            ended?;
            position.commit(session).await
        }
    }
}

/// Waits until no session can enter a database, and then ends all but Holdfast's.
async fn end_readers(watcher: &Session, database: &str, own: i32) -> Result<(), Fault> {
    const IS_CLOSED: &str = "SELECT FROM pg_catalog.pg_locks JOIN pg_catalog.pg_database d ON (classid, objid) = (d.tableoid, d.oid)
        WHERE datname = $1 HAVING bool_or(mode = 'AccessExclusiveLock') AND NOT bool_or(mode = 'RowExclusiveLock' AND granted)";
    let sql = format!(
        "{END_SESSIONS} WHERE {MAY_END} AND datname = $1 AND pid <> {own} AND application_name !~ '^holdfast'"
    );
    loop {
        let is_closed = !watcher.query(IS_CLOSED, &[&database]).await?.is_empty();
        if is_closed {
            let ended = watcher.query(&sql, &[&database]).await?;
            if ended.is_empty() {
                break;
            }
        }
        tokio::time::sleep(END_INTERVAL).await;
    }
    Ok(())
}

/// Waits until the sessions that are entering a database are listed. They have a lock from before they are
/// admitted and read its settings.
pub(crate) async fn wait_for_entering(session: &Session, database: &str) -> Result<(), Fault> {
    const ENTERING: &str = "SELECT pid FROM pg_catalog.pg_locks JOIN pg_catalog.pg_database d ON (classid, objid) = (d.tableoid, d.oid)
        WHERE datname = $1 AND mode = 'RowExclusiveLock' AND pid = ANY ($2::int4[]) IS NOT FALSE";
    let mut pids: Option<Vec<i32>> = None;
    loop {
        let rows = session.query(ENTERING, &[&database, &pids]).await?;
        if rows.is_empty() {
            return Ok(());
        }
        pids = Some(rows.iter().map(|row| row.get(0)).collect());
        tokio::time::sleep(END_INTERVAL).await;
    }
}

/// Ends the present sessions of others in the session's database.
pub(crate) async fn end_others(session: &Session) -> Result<(), Fault> {
    wait_for_entering(session, &session.info().database).await?;
    let sql = format!(
        "{END_SESSIONS} WHERE {MAY_END} AND datname = pg_catalog.current_database() AND pid <> pg_catalog.pg_backend_pid()"
    );
    change(session, &sql).await
}

/// Fails if a session has locks in the standby, and cannot be ended.
pub(crate) async fn check_unlocked(session: &Session) -> Result<(), Fault> {
    let sql = format!(
        "SELECT pid, rolname::text FROM pg_catalog.pg_stat_activity a JOIN pg_catalog.pg_roles r ON r.oid = a.usesysid \
         JOIN pg_catalog.pg_locks l USING (pid) WHERE datname = pg_catalog.current_database() AND l.relation >= 16384 \
         AND NOT {MAY_END} AND application_name !~ '^holdfast'"
    );
    let Some(row) = session.query(&sql, &[]).await?.pop() else {
        return Ok(());
    };
    let message = format!(
        "session {} of {} has locks in the standby, for which a promotion waits",
        row.get::<_, i32>(0),
        row.get::<_, &str>(1).escape_debug()
    );
    Err(Fault::precondition(message).hint("end it; this role may not"))
}

pub(crate) async fn read_pid(session: &Session) -> Result<i32, Fault> {
    Ok(session
        .query_one("SELECT pg_catalog.pg_backend_pid()", &[])
        .await?
        .get(0))
}
