//! Waits for a state of the server.

use holdfast_postgres_testing::Server;
use std::pin::Pin;
use std::time::Duration;

/// Long enough for everything on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a session waits for a lock.
pub(crate) const IS_LOCK_AWAITED: &str = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)";

/// Waits until a query returns `expected`, letting other tasks run meanwhile.
pub(crate) async fn eventually(server: &Server, database: &str, sql: &str, expected: &str) {
    let mut found = server.psql(database, sql);
    let waited = tokio::time::timeout(TIMEOUT, async {
        while found != expected {
            tokio::time::sleep(Duration::from_millis(50)).await;
            found = server.psql(database, sql);
        }
    })
    .await;
    assert!(waited.is_ok(), "`{sql}` stays at {found}");
}

/// Runs `work` until a query returns true, and leaves it suspended there.
pub(crate) async fn run_until(work: Pin<&mut impl Future>, server: &Server, condition: &str) {
    tokio::select! {
        biased;
        () = eventually(server, "postgres", condition, "t") => {}
        _ = work => panic!("the work ended before `{condition}`"),
    }
}
