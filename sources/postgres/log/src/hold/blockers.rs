//! Finds the transactions that block a hold or a snapshot.

use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A transaction that Holdfast waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocker {
    /// The transaction id.
    pub xid: u32,
    /// The backend's pid, or `None` for a prepared transaction.
    pub pid: Option<i32>,
    /// A description, such as `role app, database shop, from 10.0.0.7, transaction open since
    /// 2026-11-23 19:08:00+00`. For a prepared transaction, its name.
    pub who: String,
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.pid {
            Some(pid) => write!(f, "process {pid} ({})", self.who),
            None => write!(f, "prepared transaction {} ({})", self.xid, self.who),
        }
    }
}

/// Returns all transactions on the server that hold the lock on their own id. They are either
/// writing, or have a commit record but are not yet visible. Subtransactions are omitted where they
/// can be recognised.
pub async fn writers(session: &Session) -> Result<Vec<Blocker>, Fault> {
    let rows = session
        .query(include_str!("blockers/writers.sql"), &[])
        .await?;
    Ok(rows
        .iter()
        .map(|row| Blocker {
            xid: u32::try_from(row.get::<_, i64>("xid")).unwrap_or(0),
            pid: row.get("pid"),
            who: row.get("description"),
        })
        .collect())
}

/// Returns the transactions in `waited` that are still running.
pub async fn remaining(session: &Session, waited: &BTreeSet<u32>) -> Result<Vec<Blocker>, Fault> {
    let mut now: BTreeMap<u32, Blocker> = writers(session)
        .await?
        .into_iter()
        .map(|blocker| (blocker.xid, blocker))
        .collect();
    now.retain(|xid, _| waited.contains(xid));
    Ok(now.into_values().collect())
}
