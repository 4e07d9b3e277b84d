//! Waits between two rounds, and gives way to a statement that needs the database for itself.
//!
//! `DROP DATABASE` fails at once if a slot of the database is in use. So the follower holds the
//! weakest lock on the database, which makes the statement wait until the slot is free. The lock's
//! transaction has neither an id nor a snapshot, and therefore does not hold back vacuum.

use holdfast_types::Fault;
use std::time::Duration;

use super::feed::Feed;
use crate::server::database_lock::CHECK_INTERVAL;
use crate::server::session::Session;

/// The timeout ends the transaction of a frozen follower.
const LOCK_DATABASE: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '10s';
    SELECT FROM pg_catalog.pg_get_object_address('database', ARRAY[pg_catalog.current_database()::text], '{}')";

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
        control.execute(LOCK_DATABASE).await?;
        let pause = left.min(CHECK_INTERVAL);
        feed.keep_alive_during(tokio::time::sleep(pause)).await?;
        if control.is_database_wanted().await? {
            feed.release_slot(control).await?;
            let message = "a statement needs the database for itself, and the follower yields";
            return Err(Fault::unavailable(message));
        }
        control.execute("COMMIT").await?;
        left -= pause;
        if left.is_zero() {
            return Ok(());
        }
    }
}
