//! Detects a pooler that shares server connections between clients.

use holdfast_env::Env;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::Fault;

use super::report::{Finding, Severity};

/// The number of transactions that each of two open sessions runs, in turn.
const ROUNDS: usize = 3;

/// Detects a pooler that shares connections, where one backend serves two open sessions in turn.
/// Settings, snapshots and locks would then move between sessions. A pid that differs from the one
/// sent at login proves nothing, because providers' proxies replace it.
pub(super) async fn check_pooler(
    env: &Env,
    dsn: &Dsn,
    first: &Session,
    reuse: &(dyn Fn(Session) + Sync),
) -> Result<Vec<Finding>, Fault> {
    let second = match Session::connect(env, dsn, Purpose::Control).await {
        Ok(session) => session,
        // The session's settings did not persist.
        Err(fault) if fault.code == holdfast_types::ErrorCode::Unsupported => {
            return Ok(vec![shared(&fault.message)]);
        }
        Err(fault) => return Err(fault),
    };
    for _ in 0..ROUNDS {
        let of_first = pid(first).await?;
        let of_second = pid(&second).await?;
        if of_first == of_second {
            return Ok(vec![shared("two sessions are served by the same backend")]);
        }
        if of_first != first.info().pid || of_second != second.info().pid {
            return Ok(vec![shared("a session's backend changed")]);
        }
    }
    reuse(second);
    Ok(Vec::new())
}

async fn pid(session: &Session) -> Result<i32, Fault> {
    Ok(session
        .query_one("SELECT pg_catalog.pg_backend_pid()", &[])
        .await?
        .get(0))
}

fn shared(how: &str) -> Finding {
    Finding::new(
        Severity::Blocks,
        "connection",
        format!("it goes through a pooler that shares server connections: {how}"),
    )
    .with_remedy("connect to the server directly, or to the pooler's port for session pooling")
}
