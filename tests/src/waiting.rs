//! Waits for states. Each function panics if its state does not come in time.

use holdfast_postgres_testing::Server;
use std::time::{Duration, Instant};

/// A generous timeout for any step of these tests.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(180);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Retries `attempt` until it returns a value.
pub async fn eventually<T, F, A>(what: &str, attempt: A) -> T
where
    A: FnMut() -> F,
    F: Future<Output = Option<T>>,
{
    within(STEP_TIMEOUT, what, attempt).await
}

/// Like [`eventually`], with another timeout.
pub async fn within<T, F, A>(limit: Duration, what: &str, mut attempt: A) -> T
where
    A: FnMut() -> F,
    F: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline {
        if let Some(answer) = attempt().await {
            return answer;
        }
        tokio::time::sleep(PAUSE).await;
    }
    panic!("not in time: {what}");
}

/// Like [`within`], but each failed attempt says what is missing. The panic shows the last reason.
pub async fn within_explained<T, F, A>(limit: Duration, what: &str, mut attempt: A) -> T
where
    A: FnMut() -> F,
    F: Future<Output = Result<T, String>>,
{
    let deadline = Instant::now() + limit;
    loop {
        let reason = match attempt().await {
            Ok(answer) => return answer,
            Err(reason) => reason,
        };
        assert!(Instant::now() < deadline, "not in time: {what}\n{reason}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Blocks the thread until a condition holds.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_explained(what, || holds().then_some(()).ok_or_else(String::new));
}

/// Blocks the thread until an attempt succeeds. The panic shows the last reason.
#[track_caller]
pub fn wait_explained<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        let reason = match attempt() {
            Ok(answer) => return answer,
            Err(reason) => reason,
        };
        let waited = start.elapsed();
        assert!(waited < STEP_TIMEOUT, "not in time: {what}\n{reason}");
        // An attempt is often a whole command, which takes the cores from what it waits for.
        std::thread::sleep((waited / 10).clamp(PAUSE, 10 * PAUSE));
    }
}

/// Waits until `SELECT <condition>` is true. Until then, the database or a table may be missing.
pub async fn wait_for_sql(server: &Server, database: &str, condition: &str) {
    let query = format!("SELECT {condition}");
    eventually(condition, || async {
        (server.try_psql(database, &query).as_deref() == Ok("t")).then_some(())
    })
    .await;
}

/// Waits until a replica has every commit so far.
pub async fn wait_for_replay(primary: &Server, replica: &Server) {
    let end = primary.psql("postgres", "SELECT pg_current_wal_flush_lsn()");
    let has_replayed = format!("pg_last_wal_replay_lsn() >= '{end}'");
    wait_for_sql(replica, "postgres", &has_replayed).await;
}
