//! Chooses between a stream and SQL for a follower with a seat.
//!
//! A WAL sender wakes for every commit on the server, and sends each line by itself. A read through SQL costs a tenth
//! of that, but repeats the WAL since the slot's restart position, which lags by about half a minute. So SQL is cheaper
//! if that WAL is little, and if the database is quiet or its rounds are far apart.

use holdfast_postgres_log::hold;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, Millis};

use super::Follower;
use super::idle::{claim_slot, release_claim};

/// The most WAL that a read through SQL repeats. It also keeps the snapshot of that read short.
const MAX_REPEATED_BYTES: u64 = 32 << 20;

/// With a shorter recovery point, a busy database has too many rounds for SQL.
const MIN_RECOVERY_POINT: Millis = Millis(10_000);

impl Follower {
    /// Returns `false` if the application happens to hold that lock.
    pub(super) async fn claim_slot(&mut self, session: &Session) -> Result<bool, Fault> {
        self.has_claim = self.has_claim || claim_slot(session, self.feed.slot()).await?;
        Ok(self.has_claim)
    }

    /// Opens a stream if the next round needs one, and closes it once none has for a while.
    pub(super) async fn choose_transport(&mut self, session: &Session) -> Result<(), Fault> {
        let has_few_rounds = self.request.options.recovery_point >= Some(MIN_RECOVERY_POINT);
        let mut needs_stream = self.is_hurried || self.was_written && !has_few_rounds;
        if !needs_stream {
            let slot = hold::state(session, self.feed.slot()).await?;
            needs_stream = slot.is_none_or(|slot| slot.retained_bytes > MAX_REPEATED_BYTES);
        }
        let now = self.server.member.env.clock.monotonic();
        if needs_stream {
            self.stream_needed_at = now;
            if std::mem::take(&mut self.has_claim) {
                self.reopen_feed(session).await?;
                release_claim(session, self.feed.slot()).await?;
            }
        } else if now >= self.stream_needed_at + self.request.idle_after
            && self.claim_slot(session).await?
        {
            self.feed.stop_streaming(&self.server, session).await?;
        }
        Ok(())
    }
}
