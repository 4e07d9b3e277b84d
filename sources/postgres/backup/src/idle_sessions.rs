//! A pool of idle sessions. Opening one costs the server about as much as reading a few megabytes,
//! and spans follow one another closely.
//!
//! # Concurrency
//! An unused session is closed after a moment, so that it does not block dropping its database.

use holdfast_postgres_server::session::{Purpose, Session};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;

/// The idle timeout of a session. It is shorter than the time that `DROP DATABASE` waits for
/// sessions to leave.
const KEPT: Duration = Duration::from_secs(1);

/// The number of databases that have idle sessions. A backup of many small ones would pile them up.
const MAX_DATABASES: usize = 3;

/// The time after which an idle session that does not answer is replaced.
const ANSWER_DEADLINE: Duration = Duration::from_secs(2);

/// A session that waits for reuse.
#[derive(Debug)]
struct IdleSession {
    number: u64,
    session: Session,
}

/// The state behind [`IdleSessions`].
#[derive(Debug, Default)]
struct IdleState {
    /// The number of sessions returned so far.
    count: u64,
    idle: Vec<IdleSession>,
}

impl IdleState {
    fn close_oldest_databases(&mut self) {
        let mut kept: Vec<String> = Vec::new();
        for idle in self.idle.iter().rev() {
            let database = &idle.session.info().database;
            if kept.len() < MAX_DATABASES && !kept.contains(database) {
                kept.push(database.clone());
            }
        }
        self.idle
            .retain(|idle| kept.contains(&idle.session.info().database));
    }
}

/// A pool of sessions that wait for reuse.
#[derive(Debug, Default)]
pub(crate) struct IdleSessions(Mutex<IdleState>);

impl IdleSessions {
    fn lock(&self) -> MutexGuard<'_, IdleState> {
        self.0.lock()
    }

    /// Takes an idle session for this database and purpose, if there is one that still works and is
    /// up to date. The server may have restarted since its last use.
    pub(crate) async fn take(&self, database: &str, purpose: Purpose) -> Option<Session> {
        loop {
            let mut session = self.take_newest(database, purpose)?;
            let checking = async {
                session.join_current_lease().await?;
                session.is_up_to_date().await
            };
            let answer = tokio::time::timeout(ANSWER_DEADLINE, checking).await;
            if matches!(answer, Ok(Ok(true))) {
                return Some(session);
            }
        }
    }

    fn take_newest(&self, database: &str, purpose: Purpose) -> Option<Session> {
        let mut state = self.lock();
        state.idle.retain(|idle| !idle.session.is_spoilt());
        let mut idle = state.idle.iter();
        let place = idle.rposition(|idle| {
            let info = idle.session.info();
            info.database == database && info.client_encoding == purpose.encoding(info)
        })?;
        Some(state.idle.remove(place).session)
    }

    /// Returns a session to the pool. It must be outside a transaction and have its original
    /// settings.
    pub(crate) fn give_back(self: &Arc<Self>, session: Session) {
        if session.is_spoilt() || session.is_loan() {
            return;
        }
        let number = {
            let mut state = self.lock();
            state.count += 1;
            let number = state.count;
            state.idle.push(IdleSession { number, session });
            state.close_oldest_databases();
            number
        };
        let own = Arc::clone(self);
        drop(tokio::spawn(async move {
            tokio::time::sleep(KEPT).await;
            own.lock().idle.retain(|idle| idle.number != number);
        }));
    }
}
