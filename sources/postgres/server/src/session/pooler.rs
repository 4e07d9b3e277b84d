//! Checks that a session has its backend to itself, before it changes any state there.
//!
//! A pooler in transaction mode lends one backend to many clients. A `SET`, a prepared statement or an
//! advisory lock of ours would reach the application's next transaction. The check only reads.

use holdfast_env::Env;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

use super::Session;
use crate::dsn::Dsn;

/// How long a passed check holds for further sessions through the same proxy.
const VALIDITY: Duration = Duration::from_secs(30);

/// The number of rounds of the check. A busy pool may pass one round by chance.
const ROUNDS: usize = 4;

/// A pooler chooses its mode for each address, role and database.
type Pool = (String, String, String);

/// When the last passed check of each pool expires.
static EXCLUSIVE_UNTIL: Mutex<BTreeMap<Pool, Duration>> = Mutex::new(BTreeMap::new());

/// Fails if other clients may use the session's backend.
pub(super) async fn check_exclusive(env: &Env, dsn: &Dsn, session: &Session) -> Result<(), Fault> {
    if session.info.is_direct {
        return Ok(());
    }
    let pool = (dsn.address(), dsn.user.clone(), dsn.database.clone());
    let now = env.clock.monotonic();
    {
        let mut pools = EXCLUSIVE_UNTIL.lock();
        pools.retain(|_, until| now < *until);
        if pools.contains_key(&pool) {
            return Ok(());
        }
    }
    let other = Session::open_unpinned(env, dsn).await?;
    if other.info.pid == session.info.pid {
        return Err(explain_sharing("one backend served two sessions"));
    }
    for _ in 0..ROUNDS {
        // A pool hands out the backend that was released last, or the one that was released first. The
        // change of session reveals the former, and the repetition reveals the latter.
        for asking in [session, session, &other, &other] {
            let sql = "SELECT pg_catalog.pg_backend_pid()";
            let pid: i32 = asking.query_one(sql, &[]).await?.get(0);
            if pid != asking.info.pid {
                return Err(explain_sharing("two backends served one session"));
            }
        }
    }
    EXCLUSIVE_UNTIL.lock().insert(pool, now + VALIDITY);
    Ok(())
}

pub(super) fn explain_sharing(evidence: &str) -> Fault {
    Fault::precondition(format!(
        "the address leads to a pooler that shares server connections: {evidence}"
    ))
    .hint("connect to the server directly, or to the pooler's port for session pooling")
}
