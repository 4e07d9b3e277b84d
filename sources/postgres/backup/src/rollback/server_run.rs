//! A server's run, from its start until it stops. Where a run began tells a crash from a rollback: recovery
//! after a crash replays all the WAL that was ever durable.

use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, Timestamp};

const START_TIME: &str =
    "SELECT (extract(epoch FROM pg_catalog.pg_postmaster_start_time()) * 1000000)::pg_catalog.int8";

const RECOVERY_END: &str = "SELECT pg_catalog.pg_last_wal_replay_lsn()::pg_catalog.text";

/// If a record ends with its page, the position of the next one lies after a header of up to this size.
const PAGE_HEADER_BYTES: u64 = 40;

/// Returns where a primary's recovery ended, if an earlier run had flushed its WAL beyond that, to `reached`.
/// A clean shutdown needs no recovery. The session must be outside a transaction.
pub(crate) async fn find_short_recovery(
    session: &Session,
    reached: WalPosition,
) -> Result<Option<WalPosition>, Fault> {
    let end = read_recovery_end(session).await?;
    Ok(end.filter(|end| end.plus(PAGE_HEADER_BYTES) < reached))
}

/// Returns the time at which the session's server was started, by its own clock.
pub(crate) async fn read_start_time(session: &Session) -> Result<Timestamp, Fault> {
    let micros: i64 = session.query_one(START_TIME, &[]).await?.get(0);
    Ok(Timestamp::from_micros(u64::try_from(micros).unwrap_or(0)))
}

async fn read_recovery_end(session: &Session) -> Result<Option<WalPosition>, Fault> {
    if session.info().in_recovery {
        return Ok(None);
    }
    match session.query_one(RECOVERY_END, &[]).await {
        Ok(row) => Ok(row
            .get::<_, Option<&str>>(0)
            .and_then(|end| end.parse().ok())),
        Err(fault) if fault.is_retryable() => Err(fault),
        // Aurora refuses the function.
        Err(_) => Ok(None),
    }
}
