//! What differs when the source is a standby.
//!
//! * A standby may lag, so its snapshot can be older than its clock says.
//! * Its snapshot often [cannot be exported](holdfast_postgres_log::snapshot). pg_dump then takes a later
//!   snapshot of its own, and the dump counts only if it shows the same definitions.

use holdfast_postgres_log::snapshot::StandbyClock;
use holdfast_postgres_schema::{Archive, definition_marks};
use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::session::Session;
use holdfast_source::Notes;
use holdfast_types::{ErrorCode, Fault, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a backup checks whether the standby has replayed what it had received, and the pause in between.
const REPLAY_CHECKS: u32 = 40;
const REPLAY_PAUSE: Duration = Duration::from_millis(50);

/// Selects the end of the received WAL. It is NULL while the standby does not stream.
const RECEIVED: &str = "SELECT (SELECT pg_catalog.pg_last_wal_receive_lsn()::text FROM pg_catalog.pg_stat_wal_receiver)";

const HAS_REPLAYED: &str =
    "SELECT pg_catalog.pg_last_wal_replay_lsn() >= $1::text::pg_catalog.pg_lsn";

/// Lists the catalogs among `$1` whose OIDs the role may read.
const READABLE_CATALOGS: &str = "
SELECT c.oid, c.relname::text FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid
WHERE c.oid = ANY ($1) AND a.attname = 'oid' AND pg_catalog.has_column_privilege(c.oid, a.attnum, 'SELECT')";

/// Returns whether the server has its primary's recent commits, or is a primary itself.
pub(super) async fn is_current(session: &Session) -> Result<bool, Fault> {
    if !session.info().in_recovery {
        return Ok(true);
    }
    match wait_for_replay(session).await {
        // Aurora's readers share the writer's storage, and refuse the functions for WAL positions.
        Err(fault) if !fault.is_retryable() => Ok(true),
        other => other,
    }
}

/// Returns the time of a standby's snapshot. The standby was asked whether it [`is_current`] at `asked_at`.
pub(super) fn date_snapshot(
    clock: StandbyClock,
    is_current: bool,
    asked_at: Timestamp,
    database: &str,
    notes: &Notes,
) -> Timestamp {
    let last_commit = clock.last_commit.map(|time| time.min(clock.now));
    let database = database.escape_debug();
    match last_commit {
        // While commits arrive, the newest ones are still on their way.
        Some(time) if is_current => time.max(asked_at),
        None if is_current => clock.now,
        Some(time) => {
            notes.add(format!(
                "database {database}: the standby is not current, so the backup has the state of its last replayed commit, at {time}"
            ));
            time
        }
        None => {
            notes.warn(format!(
                "database {database}: the standby is not current, and has replayed no commit since its start, so the backup may be older than its time says"
            ));
            clock.now
        }
    }
}

/// Returns whether a standby streams, and soon replays all that it has received by now.
async fn wait_for_replay(session: &Session) -> Result<bool, Fault> {
    let received: Option<String> = session.query_one(RECEIVED, &[]).await?.get(0);
    let Some(received) = received else {
        return Ok(false);
    };
    for _ in 0..REPLAY_CHECKS {
        if session.query_one(HAS_REPLAYED, &[&received]).await?.get(0) {
            return Ok(true);
        }
        tokio::time::sleep(REPLAY_PAUSE).await;
    }
    Ok(false)
}

/// Checks that an archive, which was dumped after the snapshot of `then`, has that snapshot's definitions.
/// `now` must be outside a transaction.
///
/// # Errors
/// `HistoryGone` if a definition has changed, or any server error.
pub(super) async fn check_dump(archive: &[u8], then: &Session, now: &Session) -> Result<(), Fault> {
    let (old, new) = futures::try_join!(definition_marks::read(then), definition_marks::read(now))?;
    let mut marks = new.values().zip(old.values());
    let is_unchanged = old.keys().eq(new.keys()) && marks.all(|(new, old)| new.is_same(*old));
    // An object may have been created before the dump, and dropped after it.
    if is_unchanged && has_all_objects(then, &Archive::parse(archive)?).await? {
        return Ok(());
    }
    let message = "a definition changed while the standby's schema was dumped";
    Err(Fault::new(ErrorCode::HistoryGone, message)
        .hint("the final step is retried with a newer snapshot"))
}

/// Returns whether the session sees every object of an archive.
async fn has_all_objects(session: &Session, archive: &Archive) -> Result<bool, Fault> {
    let mut objects: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for entry in &archive.entries {
        objects
            .entry(entry.catalog.0)
            .or_default()
            .push(entry.oid.0);
    }
    let catalogs: Vec<u32> = objects.keys().copied().collect();
    for catalog in session.query(READABLE_CATALOGS, &[&catalogs]).await? {
        let oids = objects.remove(&catalog.get(0)).unwrap_or_default();
        let table = qualified("pg_catalog", catalog.get(1));
        let unseen = format!(
            "SELECT pg_catalog.unnest($1::pg_catalog.oid[]) EXCEPT SELECT oid FROM {table} LIMIT 1"
        );
        if !session.query(&unseen, &[&oids]).await?.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}
