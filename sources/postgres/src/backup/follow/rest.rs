//! Waits between two rounds, and gives way to a statement that needs the database for itself.
//!
//! `DROP DATABASE` fails at once if a slot of the database is in use. So the follower holds the
//! weakest lock on the database, which makes the statement wait until the slot is free. The lock's
//! transaction has neither an id nor a snapshot, and therefore does not hold back vacuum.

use holdfast_types::Fault;
use std::time::Duration;

use super::feed::Feed;
use crate::server::database_lock::CHECK_INTERVAL;
use crate::server::session::{Session, sql_state};

/// The first timeout ends the transaction of a frozen follower. The second shows that a statement has
/// taken the lock during a round.
const LOCK_DATABASE: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '10s';
    SET LOCAL lock_timeout = '200ms';
    SELECT FROM pg_catalog.pg_get_object_address('database', ARRAY[pg_catalog.current_database()::text], '{}')";

/// The SQLSTATE of a lock timeout.
const LOCK_NOT_AVAILABLE: &str = "55P03";

/// Keeps the feed alive for `duration`. `control` must be outside a transaction.
///
/// # Errors
/// `Unavailable` if the follower must disconnect. That includes a shutdown of the server, which
/// waits for the WAL sender.
pub(super) async fn rest(
    control: &Session,
    feed: &mut Feed,
    duration: Duration,
) -> Result<(), Fault> {
    let mut left = duration;
    loop {
        match control.execute(LOCK_DATABASE).await {
            Err(fault) if sql_state(&fault) == Some(LOCK_NOT_AVAILABLE) => {
                control.execute("ROLLBACK").await?;
                return give_way(control, feed).await;
            }
            other => other?,
        }
        let pause = left.min(CHECK_INTERVAL);
        feed.keep_alive_during(tokio::time::sleep(pause)).await?;
        if control.is_database_wanted().await? {
            return give_way(control, feed).await;
        }
        control.execute("COMMIT").await?;
        left -= pause;
        if left.is_zero() {
            return Ok(());
        }
    }
}

/// Frees the slot, and returns the error with which the follower disconnects.
async fn give_way(control: &Session, feed: &mut Feed) -> Result<(), Fault> {
    feed.release_slot(control).await?;
    let message = "a statement needs the database for itself, and the follower yields";
    Err(Fault::unavailable(message))
}
