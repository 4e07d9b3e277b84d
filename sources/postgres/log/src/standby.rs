//! Reads times, positions and snapshots in ways that also work when the log is decoded on a
//! standby.
//!
//! | on a standby | so |
//! |---|---|
//! | the clock says nothing about the commits that have arrived | time is that of the last replayed commit |
//! | `pg_current_snapshot()` lists no running transactions | [`SnapshotTaker`] finds them |
//! | replay starts at an earlier position after a crash | nothing is read until the standby streams again |

use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::{STATEMENT_DEADLINE, Session};
use holdfast_types::{Fault, Timestamp};
use std::time::Duration;
use tokio_postgres::SimpleQueryMessage;

use crate::snapshot::{BEGIN, StandbyClock, clock, log_end, parse_lsn};

/// The first version that can decode on a standby.
pub const DECODES_ON_STANDBY: u32 = 16;

/// How often a standby is asked for a snapshot beside which no transaction ends, and the pause in between.
const SNAPSHOT_TRIES: u32 = 500;
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(2);

/// Returns a time up to which the server has every acknowledged commit. It is zero on a standby that has
/// replayed none since its start.
///
/// # Errors
/// `Unavailable` if the server was promoted since the session began, or a server error.
pub async fn read_log_time(session: &Session) -> Result<Timestamp, Fault> {
    let Some(standby) = StandbyClock::read(session).await? else {
        return clock(session).await;
    };
    let sql = "SELECT pg_catalog.pg_is_in_recovery()";
    if session.query_one(sql, &[]).await?.get(0) {
        return Ok(standby.last_commit.unwrap_or_default());
    }
    Err(Fault::unavailable("the standby was promoted"))
}

/// Returns a position after every visible commit. A standby shows a commit before it counts that as replayed.
///
/// # Errors
/// Any server error.
pub async fn read_visible_end(session: &Session) -> Result<WalPosition, Fault> {
    let end = log_end(session).await?;
    if !session.info().in_recovery {
        return Ok(end);
    }
    let sql = "SELECT pg_catalog.pg_last_wal_receive_lsn()::text";
    Ok(end.max(parse_lsn(session.query_one(sql, &[]).await?.get(0))?))
}

/// Checks that a restarted standby again shows every commit that it showed before. Streaming proves
/// this, because a standby asks its primary for WAL only after replaying all local WAL.
///
/// # Errors
/// `Unavailable` if it may not, or a server error.
pub async fn check_recovered(session: &Session) -> Result<(), Fault> {
    let sql = "SELECT pg_catalog.pg_last_wal_receive_lsn() IS NOT NULL";
    if !session.info().in_recovery || session.query_one(sql, &[]).await?.get(0) {
        return Ok(());
    }
    Err(Fault::unavailable(
        "the standby has not streamed from its primary since it started",
    ))
}

/// Takes snapshots of one server whose running transactions are known, also on a standby.
///
/// A standby tells only which transactions run *now*. If that answer is the same just before and just after a
/// snapshot, it holds for the snapshot.
#[derive(Debug, Default)]
pub struct SnapshotTaker {
    /// The last result, which limits the next query. Otherwise one old transaction would make each
    /// query test millions of ids.
    last: RunningIds,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct RunningIds {
    xmin: u64,
    xmax: u64,
    /// The running transactions and subtransactions before `xmax`, separated by commas.
    running: String,
}

impl SnapshotTaker {
    /// Begins a read-only transaction. Returns its snapshot in the form of `pg_current_snapshot()`.
    ///
    /// # Errors
    /// `Unavailable` if a standby replays commits without any pause, or a server error.
    pub async fn begin(&mut self, session: &Session) -> Result<String, Fault> {
        if !session.info().in_recovery {
            session.execute(BEGIN).await?;
            let sql = "SELECT pg_catalog.pg_current_snapshot()::text";
            return Ok(session.query_one(sql, &[]).await?.get(0));
        }
        for _ in 0..SNAPSHOT_TRIES {
            let [before, after] = self.begin_between_questions(session).await?;
            self.last = after;
            if before == self.last {
                return Ok(format!(
                    "{}:{}:{}",
                    before.xmin, before.xmax, before.running
                ));
            }
            session.execute("COMMIT").await?;
            tokio::time::sleep(SNAPSHOT_PAUSE).await;
        }
        Err(Fault::unavailable("the standby replays too many commits to tell which ones a snapshot sees")
            .hint("if it is not just catching up, register the primary, and this standby as its --replica"))
    }

    /// Sends all statements as one message, so that the network does not widen the time between them.
    async fn begin_between_questions(&self, session: &Session) -> Result<[RunningIds; 2], Fault> {
        let question = format!(
            include_str!("standby/running_ids.sql"),
            running = self.last.running,
            xmax = self.last.xmax
        );
        let sql = format!("{BEGIN}; {question}; COMMIT; {BEGIN}; {question}");
        let asking = session.client().simple_query(&sql);
        let messages = session.within(STATEMENT_DEADLINE, asking).await?;
        let answers: Vec<RunningIds> = messages.iter().filter_map(parse_answer).collect();
        answers
            .try_into()
            .map_err(|_| Fault::internal("a standby's snapshot is malformed"))
    }
}

fn parse_answer(message: &SimpleQueryMessage) -> Option<RunningIds> {
    let SimpleQueryMessage::Row(row) = message else {
        return None;
    };
    Some(RunningIds {
        xmin: row.get("first")?.parse().ok()?,
        xmax: row.get("next")?.parse().ok()?,
        running: row.get("running").unwrap_or_default().to_owned(),
    })
}
