//! Waits for locks without harm, and identifies their holders.
//!
//! A session that holds one table's lock and waits for another's may close a cycle with the
//! application. The server ends whichever side has first waited for `deadlock_timeout`. So such a
//! session waits only briefly, lets go of everything, and tries again.

use holdfast_types::Fault;

use std::time::Duration;

use super::{LOCK_TIMEOUT, Session, sql_state};

/// The share of `deadlock_timeout` that a brief wait takes.
const BRIEF_SHARE: u32 = 10;
/// The shortest brief wait.
const SHORTEST_WAIT: Duration = Duration::from_millis(5);
/// The pause after the first time that a lock was not granted. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

impl Session {
    /// Returns how long this session may wait for a lock while it holds another.
    pub fn brief_wait(&self) -> Duration {
        (self.info().deadlock_timeout / BRIEF_SHARE).clamp(SHORTEST_WAIT, LOCK_TIMEOUT)
    }

    /// Runs work whose statements wait only briefly for locks. The session must be outside a
    /// transaction. Not cancel-safe.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn waiting_briefly<T>(&self, work: impl Future<Output = T>) -> Result<T, Fault> {
        let set = |wait: Duration| format!("SET lock_timeout = {}", wait.as_millis());
        self.execute(&set(self.brief_wait())).await?;
        let done = work.await;
        self.execute(&set(LOCK_TIMEOUT)).await.map(|()| done)
    }

    /// Returns the statement that keeps the waits of the current transaction brief.
    pub fn wait_briefly(&self) -> String {
        format!(
            "SET LOCAL lock_timeout = {};",
            self.brief_wait().as_millis()
        )
    }
}

/// Returns whether a statement gave up waiting for a lock.
pub fn is_lock_timeout(fault: &Fault) -> bool {
    sql_state(fault) == Some("55P03")
}

/// The pauses between the attempts of work that yields its locks.
#[derive(Debug, Default)]
pub struct LockBackoff {
    paused: Duration,
}

impl LockBackoff {
    /// Allows no further attempt.
    pub fn none() -> Self {
        Self {
            paused: LOCK_TIMEOUT,
        }
    }

    /// Pauses before the next attempt. Returns `false` instead after [`LOCK_TIMEOUT`].
    pub async fn pause(&mut self) -> bool {
        let pause = (self.paused + FIRST_PAUSE).min(LOCK_TIMEOUT.saturating_sub(self.paused));
        tokio::time::sleep(pause).await;
        self.paused += pause;
        !pause.is_zero()
    }
}

/// The maximum number of lock holders to report.
const MAX_REPORTED_HOLDERS: i64 = 3;

/// If `fault` is a lock timeout, adds the locked relations and their lock holders to it. The
/// session must not be in a transaction. Holders are looked up afterwards, and may already be gone.
pub async fn name_holders(session: &Session, relations: &[u32], fault: Fault) -> Fault {
    if !is_lock_timeout(&fault) {
        return fault;
    }
    let Ok(rows) = session
        .query(
            include_str!("locks/lock_holders.sql"),
            &[&relations, &MAX_REPORTED_HOLDERS],
        )
        .await
    else {
        return fault;
    };
    let holders: Vec<String> = rows
        .iter()
        .filter_map(|row| {
            // In a data session, a name may not be valid UTF-8.
            let relation: String = row.try_get("relation").ok()?;
            let who: String = row.try_get("description").ok()?;
            Some(match row.get::<_, Option<i32>>("pid") {
                Some(pid) => format!("{relation} is locked by process {pid} ({who})"),
                None => format!("{relation} is locked by a prepared transaction"),
            })
        })
        .collect();
    if holders.is_empty() {
        fault
    } else {
        fault.context(holders.join("; "))
    }
}
