//! What a seated follower does between its rounds, and instead of them on an [idle](super::idle) server.

use futures::future::BoxFuture;
use holdfast_postgres_layer::point::PointDetails;
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_server::database_lock::CHECK_INTERVAL;
use holdfast_postgres_server::hurry::is_hurried;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::Session;
use holdfast_source::LogRound;
use holdfast_types::{CompletePoint, Fault, Timestamp};
use std::time::Duration;

use super::idle::{ServerState, claim_slot, release_claim};
use super::{Follower, waiting_backup};

/// How often a seated follower looks whether a shutdown waits for it, and renews its lock.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// How often a resting follower looks whether a backup or a cutover waits for its next segment.
const BACKUP_INTERVAL: Duration = Duration::from_secs(2);

/// How often an idle follower reads the last look at the server, which another may have made.
const IDLE_POLL: Duration = Duration::from_millis(250);

/// Consecutive quiet rounds between which the server wrote nothing.
pub(super) struct StillRounds {
    end: WalPosition,
    snapshot: String,
    /// The time of the first of these rounds. The round before had read the same sequences.
    since: Timestamp,
}

/// What an idle follower compares and repeats.
pub(super) struct IdleRound {
    state: ServerState,
    round: LogRound,
    /// The time since which the sequences are as in that round.
    since: Timestamp,
}

impl IdleRound {
    /// Returns whether a point has the state that the server still has.
    pub(super) fn has_state_of(&self, point: &CompletePoint) -> bool {
        let snapshot = self.state.snapshot.parse::<SnapshotIds>().ok();
        point.time >= self.since
            && PointDetails::decode(&point.details)
                .is_ok_and(|details| Some(details.snapshot) == snapshot)
    }
}

impl Follower {
    /// Closes the feed if the server has written nothing for long enough before a round.
    pub(super) async fn become_idle(
        &mut self,
        session: &Session,
        round: &mut LogRound,
    ) -> Result<(), Fault> {
        let snapshot = self.observer.snapshot();
        let is_same =
            |still: &StillRounds| still.end == self.position && still.snapshot == snapshot;
        let still = self.still.take().filter(is_same);
        // A standby cannot tell an idle primary from a stream that has stalled.
        if !round.is_quiet || round.is_behind || self.must_unpublish || session.info().in_recovery {
            return Ok(());
        }
        let still = self.still.insert(still.unwrap_or_else(|| StillRounds {
            end: self.position,
            snapshot: snapshot.to_owned(),
            since: round.until,
        }));
        let since = still.since;
        if Duration::from(round.until.since(since)) < self.request.idle_after {
            return Ok(());
        }
        let state = self
            .server
            .read_activity(session, Duration::ZERO)
            .await?
            .state;
        let may_close = state.end == self.position
            && state.snapshot == snapshot
            && !state.invalidates_idle_slots;
        if !may_close {
            return Ok(());
        }
        let is_claimed = claim_slot(session, self.feed.slot()).await?;
        if is_claimed {
            self.feed.close(&self.server, session).await?;
            round.is_idle = true;
            self.idle = Some(IdleRound {
                state,
                round: round.clone(),
                since,
            });
        }
        Ok(())
    }

    /// Repeats the last round if the server is still idle. Otherwise the follower is ready for a whole one.
    pub(super) async fn repeat_round(
        &mut self,
        session: &Session,
    ) -> Result<Option<LogRound>, Fault> {
        let Some(mut idle) = self.idle.take() else {
            return Ok(None);
        };
        let activity = self.server.read_activity(session, Duration::ZERO).await?;
        let has_room = activity.connections.available >= 0;
        let is_same = has_room
            && self.still.is_some()
            && activity.state == idle.state
            && self.clock_watch.check_reading(activity.time).is_ok()
            && self.summaries.of_points.lock().is_empty()
            && self.observer.has_same_sequences(session).await?;
        if !is_same {
            self.still = None;
            self.server.set_seated(has_room);
            self.reopen_feed(session).await?;
            release_claim(session, self.feed.slot()).await?;
            return Ok(None);
        }
        self.observer.ddl.skip_to(activity.time);
        idle.round.until = activity.time;
        Ok(Some(self.idle.insert(idle).round.clone()))
    }

    /// See [`holdfast_source::LogFollower::rest`].
    pub(super) async fn rest_seated(
        &mut self,
        session: &Session,
        mut pause: BoxFuture<'_, ()>,
    ) -> Result<(), Fault> {
        loop {
            self.probe_server(session).await?;
            let is_over = if let Some(idle) = &self.idle {
                let activity = self.server.read_activity(session, CHECK_INTERVAL).await?;
                if activity.state != idle.state {
                    return Ok(());
                }
                tokio::time::timeout(IDLE_POLL, &mut pause).await.is_ok()
            } else {
                let waiting = tokio::time::timeout(BACKUP_INTERVAL, &mut pause);
                self.feed.rest(session, waiting).await?.is_ok()
                    || waiting_backup::is_awaited(session).await?
                    || is_hurried(session).await?
            };
            if is_over {
                return Ok(());
            }
        }
    }

    async fn probe_server(&mut self, session: &Session) -> Result<(), Fault> {
        let now = self.server.member.env.clock.monotonic();
        let probing = Box::pin(self.server.check_running(PROBE_INTERVAL));
        self.feed.keep_alive_during(probing).await??;
        if now >= self.locked_at + PROBE_INTERVAL {
            self.locked_at = now;
            self.feed.renew_lock(session).await?;
        }
        Ok(())
    }
}
