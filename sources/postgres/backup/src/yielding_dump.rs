//! Runs pg_dump so that it never waits for one of the application's locks.
//!
//! pg_dump keeps a lock on every table, and its own timeout covers only some of its waits. So
//! another session watches it, and cancels it as soon as it waits.

use holdfast_postgres_schema::{DumpOptions, DumpTool, dump};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::session::{LockBackoff, Session};
use holdfast_types::Fault;
use std::pin::pin;

/// The number of characters of the application name that leave room for a pid.
const NAME_CHARS: usize = 30;

const WAITING: &str = "SELECT a.pid FROM pg_catalog.pg_stat_get_activity(NULL) a
    WHERE a.application_name = $1 AND a.wait_event_type = 'Lock'";

/// Returns how the application name of a pg_dump begins, if a session with the name `own` watches it. That
/// session's pid follows.
pub(crate) fn dump_prefix(own: &str) -> String {
    let printable = own.chars().filter(char::is_ascii_graphic);
    let shortened: String = printable.take(NAME_CHARS).collect();
    format!("{shortened} dump ")
}

/// Dumps a schema, and starts again after `backoff` if pg_dump had to yield. `watcher` must be idle.
///
/// # Errors
/// As [`dump`]. If it keeps yielding, the error says that it was cancelled.
pub(crate) async fn dump_yielding(
    tool: &DumpTool,
    dsn: &Dsn,
    options: &DumpOptions,
    watcher: &Session,
    mut backoff: LockBackoff,
) -> Result<Vec<u8>, Fault> {
    let prefix = dump_prefix(&watcher.info().application_name);
    let dsn = Dsn {
        application_name: format!("{prefix}{}", watcher.info().pid),
        ..dsn.clone()
    };

    loop {
        let mut dumping = pin!(dump(tool, &dsn, options));
        let mut has_yielded = false;
        let dumped = loop {
            match tokio::time::timeout(watcher.brief_wait(), &mut dumping).await {
                Ok(dumped) => break dumped,
                Err(_) => has_yielded |= cancel_if_waiting(watcher, &dsn.application_name).await?,
            }
        };
        match dumped {
            Err(fault) if has_yielded => {
                if !backoff.pause().await {
                    return Err(fault.context("the application keeps a lock, and Holdfast yields"));
                }
            }
            other => return other,
        }
    }
}

async fn cancel_if_waiting(watcher: &Session, name: &str) -> Result<bool, Fault> {
    // A transaction otherwise keeps its first list of sessions.
    watcher
        .execute("SELECT pg_catalog.pg_stat_clear_snapshot()")
        .await?;
    let Some(waiting) = watcher.query(WAITING, &[&name]).await?.pop() else {
        return Ok(false);
    };
    let cancel = format!(
        "SELECT pg_catalog.pg_cancel_backend({})",
        waiting.get::<_, i32>(0)
    );
    Ok(watcher.attempt(watcher.execute(&cancel)).await?.is_ok())
}
