//! What a follower does between its rounds, and instead of them on an [idle](super::idle) server.

use futures::future::BoxFuture;
use holdfast_postgres_layer::point::PointDetails;
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_server::database_lock::CHECK_INTERVAL;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::Session;
use holdfast_source::LogRound;
use holdfast_types::{CompletePoint, Fault, Timestamp};
use std::time::Duration;

use super::Follower;
use super::idle::{ServerActivity, ServerState};

/// How often a seated follower looks whether a shutdown waits for it, and renews its lock.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// How often a resting follower looks whether a backup or a cutover waits for its next segment.
const BACKUP_INTERVAL: Duration = Duration::from_secs(2);

/// How often an idle follower reads the last look at the server, which another may have made.
const IDLE_POLL: Duration = Duration::from_millis(250);

/// How long an idle visitor waits for a seated follower's next look at the server.
const LOOK_DEADLINE: Duration = Duration::from_millis(1500);

/// How often an idle visitor logs in all the same. Only a session in its database sees a sequence move.
const VISIT_INTERVAL: Duration = Duration::from_secs(60);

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
    /// The time of that round, before it was repeated.
    read_at: Timestamp,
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
        if self.server.is_seated() {
            if !self.claim_slot(session).await? {
                return Ok(());
            }
            self.feed.close(&self.server, session).await?;
        }
        round.is_idle = true;
        self.idle = Some(IdleRound {
            state,
            round: round.clone(),
            since,
            read_at: round.until,
        });
        Ok(())
    }

    fn is_as_idle(&mut self, idle: &IdleRound, activity: &ServerActivity) -> bool {
        self.still.is_some()
            && activity.state == idle.state
            && self.clock_watch.check_reading(activity.time).is_ok()
            && self.summaries.of_points.lock().is_empty()
    }

    fn repeat_at(&mut self, mut idle: IdleRound, time: Timestamp) -> LogRound {
        self.observer.ddl.skip_to(time);
        idle.round.until = time;
        self.idle.insert(idle).round.clone()
    }

    /// Repeats a visitor's last round without logging in, if a seated follower finds the server still idle.
    pub(super) async fn repeat_visit(&mut self) -> Option<LogRound> {
        let idle = self.idle.take()?;
        let member = &self.server.member;
        let began = member.env.clock.monotonic();
        // Without a recent look, no follower is looking.
        member
            .activity
            .find_since(began.saturating_sub(LOOK_DEADLINE))?;
        let waiting = async {
            loop {
                match member.activity.find_since(began) {
                    Some(activity) => return activity,
                    None => tokio::time::sleep(IDLE_POLL).await,
                }
            }
        };
        let activity = tokio::time::timeout(LOOK_DEADLINE, waiting).await.ok()?;
        let is_due = Duration::from(activity.time.since(idle.read_at)) >= VISIT_INTERVAL;
        (!is_due && self.is_as_idle(&idle, &activity)).then(|| self.repeat_at(idle, activity.time))
    }

    /// Waits for `pause`, or until an idle server is seen to be busy again.
    pub(super) async fn rest_visitor(&mut self, mut pause: BoxFuture<'_, ()>) {
        let Some(idle) = &self.idle else {
            return pause.await;
        };
        let member = &self.server.member;
        let began = member.env.clock.monotonic();
        while tokio::time::timeout(CHECK_INTERVAL, &mut pause)
            .await
            .is_err()
        {
            let activity = member.activity.find_since(began);
            if activity.is_some_and(|activity| activity.state != idle.state) {
                return;
            }
        }
    }

    /// Repeats the last round if the server is still idle. Otherwise the follower is ready for a whole one.
    pub(super) async fn repeat_round(
        &mut self,
        session: &Session,
    ) -> Result<Option<LogRound>, Fault> {
        let Some(idle) = self.idle.take() else {
            return Ok(None);
        };
        let activity = self.server.read_activity(session, Duration::ZERO).await?;
        let has_room = activity.connections.available >= 0;
        let is_same = has_room
            && self.is_as_idle(&idle, &activity)
            && self.observer.has_same_sequences(session).await?;
        if !is_same {
            self.still = None;
            self.server.set_seated(has_room);
            // The claim stays, because it may be another database that was written.
            self.reopen_feed(session).await?;
            return Ok(None);
        }
        Ok(Some(self.repeat_at(idle, activity.time)))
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
                let server = &self.server;
                self.feed.rest(server, session, waiting).await?.is_ok()
                    || server
                        .read_locks(session)
                        .await?
                        .urged
                        .contains(&server.database)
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
