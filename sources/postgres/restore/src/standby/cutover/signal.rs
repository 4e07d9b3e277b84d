//! What a cutover asks of the standby's job. A signal is an advisory lock, so it ends with its process.

use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

/// The first half of the locks' keys.
const CLASS: u32 = u32::from_be_bytes(*b"Hold");

#[derive(Clone, Copy)]
pub(in crate::standby) enum Signal {
    /// Look for new states more often.
    Hurry = 1,
    /// Take no step.
    Stay = 2,
}

impl Signal {
    pub(super) async fn raise(self, session: &Session) -> Result<(), Fault> {
        let sql = format!(
            "SELECT pg_catalog.pg_try_advisory_lock({CLASS}, {})",
            self as u8
        );
        if session.query_one(&sql, &[]).await?.get(0) {
            return Ok(());
        }
        Err(Fault::precondition(
            "another cutover to this standby is running",
        ))
    }

    pub(in crate::standby) async fn is_raised(self, session: &Session) -> Result<bool, Fault> {
        let sql = format!(
            "SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.database \
             WHERE datname = pg_catalog.current_database() AND (locktype, classid, objid, objsubid) = ('advisory', {CLASS}, {}, 2)",
            self as u8
        );
        Ok(!session.query(&sql, &[]).await?.is_empty())
    }
}
