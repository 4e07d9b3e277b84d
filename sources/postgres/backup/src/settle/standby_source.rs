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
use holdfast_types::{ErrorCode, Fault, Millis, Timestamp};
use std::collections::BTreeMap;

/// The age from which a note gives the time of a standby's last commit.
const NOTED_LAG: Millis = Millis(2000);

/// Lists the catalogs among `$1` whose OIDs the role may read.
const READABLE_CATALOGS: &str = "
SELECT c.oid, c.relname::text FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid
WHERE c.oid = ANY ($1) AND a.attname = 'oid' AND pg_catalog.has_column_privilege(c.oid, a.attnum, 'SELECT')";

/// Returns the time of a standby's snapshot, which is that of its last replayed commit. The standby cannot tell
/// a quiet primary from a stream that has stalled, so its own clock proves nothing.
pub(super) fn date_snapshot(clock: StandbyClock, database: &str, notes: &Notes) -> Timestamp {
    let database = database.escape_debug();
    let Some(time) = clock.last_commit else {
        notes.add(format!(
            "database {database}: the standby names no replayed commit, so if it lags, the backup is older than its time says"
        ));
        return clock.now;
    };
    if clock.now.since(time) > NOTED_LAG {
        notes.add(format!(
            "database {database}: the backup has the state of the standby's last replayed commit, at {time}; the standby lags, or its primary is quiet"
        ));
    }
    time.min(clock.now)
}

/// Checks that an archive, which was dumped after the snapshot of `then`, has that snapshot's definitions.
/// `now` must be outside a transaction.
///
/// # Errors
/// `HistoryGone` if a definition has changed, or any server error.
pub(crate) async fn check_dump(archive: &[u8], then: &Session, now: &Session) -> Result<(), Fault> {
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
