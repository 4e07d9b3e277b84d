//! Reads what a server's locks tell its followers. One look serves all of them.

use holdfast_postgres_server::hurry;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::time::Duration;

use super::waiting_backup;

/// The age up to which a follower uses another's look.
pub(super) const MAX_AGE: Duration = Duration::from_millis(400);

/// The result of one look at the locks.
#[derive(Debug)]
pub(crate) struct LockSigns {
    /// The databases that a statement [wants for itself](holdfast_postgres_server::database_lock).
    pub(super) wanted: Vec<Oid>,
    /// The processes for whose transactions a statement waits, and those for which one has waited a while.
    pub(super) awaited: Vec<i32>,
    pub(super) long_awaited: Vec<i32>,
    /// The databases for whose next segment a backup or a cutover waits.
    pub(super) urged: Vec<Oid>,
}

impl LockSigns {
    pub(super) async fn read(session: &Session) -> Result<Self, Fault> {
        let write_key = |(class, id): (i32, i32)| format!("({class}::oid, {id}::oid)");
        let sql = format!(
            include_str!("lock_signs/signs.sql"),
            backup_key = write_key(waiting_backup::KEY),
            hurry_key = write_key(hurry::KEY)
        );
        let row = session.query_one(&sql, &[]).await?;
        let read_oids = |column| {
            row.get::<_, Vec<u32>>(column)
                .into_iter()
                .map(Oid)
                .collect()
        };
        Ok(Self {
            wanted: read_oids("wanted"),
            awaited: row.get("awaited"),
            long_awaited: row.get("long_awaited"),
            urged: read_oids("urged"),
        })
    }
}
