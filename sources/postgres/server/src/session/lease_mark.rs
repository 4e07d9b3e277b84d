//! Marks a session with its lease, so that the task's next lease can end the session.
//!
//! The mark is a shared advisory lock, which needs no rights and which every role can see. Its key has
//! 48 bits of a hash of the task, and the low 16 bits of the epoch.

use holdfast_env::LeaseScope;
use holdfast_types::{Digest, Fault};

use super::Session;

/// Ends the role's sessions that have an earlier mark of the task than `$1`. The application name of a
/// pg_dump ends with the pid of the session that watches it.
const END_EARLIER: &str = include_str!("lease_mark/end_earlier_sessions.sql");

/// The key of the advisory lock that marks the sessions of one lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseMark(i64);

impl LeaseMark {
    pub(crate) fn of(lease: &LeaseScope) -> Self {
        let task = Digest::of(format!("lease of task {}", lease.task).as_bytes());
        let [a, b, c, d, e, f, ..] = task.0;
        let [.., high, low] = lease.epoch.0.to_be_bytes();
        // The bit keeps the key positive, and away from the small numbers that applications use.
        Self(i64::from_be_bytes([
            a & 0x3f | 0x40,
            b,
            c,
            d,
            e,
            f,
            high,
            low,
        ]))
    }

    pub(crate) fn write_lock(self) -> String {
        format!("SELECT pg_catalog.pg_try_advisory_lock_shared({});", self.0)
    }

    fn write_unlock(self) -> String {
        format!("SELECT pg_catalog.pg_advisory_unlock_shared({});", self.0)
    }
}

impl Session {
    /// Gives this session the mark of the current lease instead of the one that it has. The lease's first
    /// session also ends the sessions of earlier leases. This session must be outside a transaction.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn join_current_lease(&mut self) -> Result<(), Fault> {
        match self.replace_lease_mark(LeaseScope::current()).await {
            // A server may forbid these functions. The timeouts then end the sessions.
            Err(fault) if !self.is_spoilt() => {
                tracing::debug!(%fault, "cannot mark a session with its lease");
                Ok(())
            }
            other => other,
        }
    }

    async fn replace_lease_mark(&mut self, lease: Option<LeaseScope>) -> Result<(), Fault> {
        let mark = lease.as_ref().map(LeaseMark::of);
        if mark != self.lease_mark {
            let mut sql = String::new();
            sql.extend(self.lease_mark.map(LeaseMark::write_unlock));
            sql.extend(mark.map(LeaseMark::write_lock));
            self.execute(&sql).await?;
            self.lease_mark = mark;
        }
        if let Some(lease) = lease.filter(LeaseScope::must_take_over) {
            self.query(END_EARLIER, &[&LeaseMark::of(&lease).0]).await?;
            lease.record_takeover();
        }
        Ok(())
    }
}
