//! Notices that a server's clock was set back.
//!
//! The times of a chain never go back. If a follower went on, they would stand still until the clock
//! caught up, and no restore could ask for a commit of that period. So it waits out a small step, and
//! ends the chain after a large one.

use holdfast_postgres_log::hold;
use holdfast_postgres_log::snapshot::clock;
use holdfast_postgres_server::session::Session;
use holdfast_types::{ErrorCode, Fault, Millis, Timestamp};

/// The largest step that is ignored. A leap second is smaller.
const MAX_IGNORED: Millis = Millis(2000);

/// The largest step that is waited out. A new chain costs a full backup.
const MAX_AWAITED: Millis = Millis(60_000);

/// Compares each reading of a server's clock with the latest time of a chain.
#[derive(Debug)]
pub(super) struct ClockWatch {
    /// `None` on a standby, whose times are those of its primary's commits.
    latest: Option<Timestamp>,
}

impl ClockWatch {
    /// Starts after a chain's latest time. Drops the slot if the clock is far behind that, so that no
    /// incremental continues the chain either.
    pub(super) async fn start(
        session: &Session,
        slot: &str,
        latest: Timestamp,
    ) -> Result<Self, Fault> {
        if session.info().in_recovery {
            return Ok(Self { latest: None });
        }
        let now = clock(session).await?;
        if latest.since(now) > MAX_AWAITED {
            hold::drop_slot(session, slot).await?;
            return Err(
                Fault::new(ErrorCode::HistoryGone, describe_step(latest, now))
                    .hint("take a full backup: it starts a new chain"),
            );
        }
        let mut watch = Self {
            latest: Some(latest),
        };
        watch.check_reading(now)?;
        Ok(watch)
    }

    /// Records a reading, or fails if the clock has gone back.
    pub(super) fn check_reading(&mut self, now: Timestamp) -> Result<(), Fault> {
        let Some(latest) = &mut self.latest else {
            return Ok(());
        };
        if latest.since(now) > MAX_IGNORED {
            return Err(Fault::unavailable(describe_step(*latest, now)));
        }
        *latest = now.max(*latest);
        Ok(())
    }
}

fn describe_step(latest: Timestamp, now: Timestamp) -> String {
    format!("the server's clock was set back: it shows {now}, and the chain has reached {latest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_back_fails_until_the_clock_has_caught_up() {
        let at = |second: u64| Timestamp::from_millis(second * 1000);
        let mut watch = ClockWatch {
            latest: Some(at(100)),
        };
        let readings = [99, 130, 110, 127, 131];
        let accepted = readings.map(|second| watch.check_reading(at(second)).is_ok());
        assert_eq!(accepted, [true, true, false, false, true]);
    }
}
