//! Waits until the logs of a chain have the commits up to a request.

use futures::future::try_join_all;
use holdfast_format::Manifest;
use holdfast_ledger::CLOCK_TOLERANCE;
use holdfast_types::{Fault, FollowCadence, JobState, Millis, Timestamp};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::decision::FollowerState;
use super::{CommitPurpose, CommitScope, find_promising_schedule};
use crate::core::Core;
use crate::followed_chain::{FollowedChain, LOOK_INTERVAL, WatchedLog};

/// The longest wait for a follower. It leaves a call the time for its own work.
const PATIENCE: Duration = Duration::from_secs(25);

/// The wait for the point of a follower that reports a hindrance, which may be just a slow server.
const HINDERED_PATIENCE: Duration = Duration::from_secs(10);

/// How long a follower that works may take to store a segment, after it has found a request.
const ROUND_TIME: Duration = Duration::from_secs(5);

/// The recovery point that is assumed for a log without a segment.
const USUAL_RECOVERY_POINT: Millis = Millis(10_000);

/// One request's wait for the logs of one chain.
pub(super) struct LogWait<'a> {
    core: &'a Core,
    chain: &'a FollowedChain,
    /// The logs that have not reached the request.
    late: Vec<WatchedLog>,
    /// The time that the logs must reach, by this coordinator's clock.
    time: Timestamp,
    /// The number of the request for a point, which needs no clock. A reader may lack the right to make one.
    request: Option<u64>,
    /// Whether another process has a mark on the chain that has not lapsed.
    is_marked: bool,
    is_dry_run: bool,
    /// By the monotonic clock.
    deadline: Duration,
    has_grown: AtomicBool,
    lacks_point: AtomicBool,
}

impl<'a> LogWait<'a> {
    /// Asks the followers for the commits so far, unless their logs have reached `until` already.
    pub(super) async fn begin(
        core: &'a Core,
        chain: &'a FollowedChain,
        layer: &Manifest,
        scope: &CommitScope<'_>,
        until: Option<Timestamp>,
    ) -> Result<Self, Fault> {
        let now = core.env.clock.now();
        let mut wait = Self {
            core,
            chain,
            late: Vec::new(),
            time: until.map_or(now, |until| until.min(now)),
            request: None,
            is_marked: false,
            is_dry_run: scope.purpose == CommitPurpose::DryRun,
            deadline: core.env.clock.monotonic() + PATIENCE,
            has_grown: AtomicBool::new(false),
            lacks_point: AtomicBool::new(false),
        };
        let reading = async {
            let mut logs = chain.open_logs(layer).await?;
            logs.retain(|log| {
                let is_of_member = scope.members.is_empty() || scope.members.contains(&&log.member);
                is_of_member && (!layer.kind.is_logged() || scope.target.has_database(&log.name))
            });
            try_join_all(logs.iter_mut().map(WatchedLog::refresh)).await?;
            Ok((logs, chain.store.list_follower_marks().await?))
        };
        let what = format!("reading the collected log in {}", chain.collection);
        let (mut logs, marks) = core.bounded(&what, Box::pin(reading)).await?;
        wait.is_marked = marks
            .iter()
            .any(|mark| mark.full == chain.full && mark.until > now);
        logs.retain(|log| until.is_none() || log.until() < until);
        if wait.is_dry_run {
            logs.retain(|log| !wait.may_grow(log));
        } else if layer.kind.is_logged() && logs.iter().any(|log| wait.may_grow(log)) {
            wait.request = chain.request_point(core).await.ok();
        }
        wait.late = logs;
        Ok(wait)
    }

    pub(super) fn list_late(&self) -> &[WatchedLog] {
        &self.late
    }

    pub(super) fn take_late(&mut self) -> Vec<WatchedLog> {
        std::mem::take(&mut self.late)
    }

    pub(super) fn has_grown(&self) -> bool {
        self.has_grown.load(Ordering::Relaxed)
    }

    /// Returns whether a log has reached the request without the point that was asked for.
    pub(super) fn lacks_point(&self) -> bool {
        self.lacks_point.load(Ordering::Relaxed)
    }

    pub(super) fn read_follower_state(&self, log: &WatchedLog) -> FollowerState {
        let error = self
            .chain
            .find_followed(self.core, log)
            .and_then(|database| database.error);
        let own = self.chain.read_follower(self.core, |job| match error {
            _ if job.state() == JobState::Paused => FollowerState::Paused(job.id()),
            Some(error) => FollowerState::Failing(job.id(), error),
            None => FollowerState::Running(job.id()),
        });
        let missing = || find_promising_schedule(self.core, &self.chain.collection);
        match own.or_else(|| missing().map(FollowerState::Missing)) {
            Some(state) => state,
            None if self.is_marked && self.is_recent(log) => FollowerState::Foreign,
            None => FollowerState::Stopped,
        }
    }

    /// Whether a log ends so near the present that its follower may be working.
    fn is_recent(&self, log: &WatchedLog) -> bool {
        let now = self.core.env.clock.now();
        let usual_age = read_cadence(log).period() + Duration::from(CLOCK_TOLERANCE);
        log.until()
            .is_none_or(|until| Duration::from(now.since(until)) <= usual_age)
    }

    fn may_grow(&self, log: &WatchedLog) -> bool {
        let state = self.read_follower_state(log);
        matches!(state, FollowerState::Running(_) | FollowerState::Foreign)
    }

    /// Waits for each log as long as it grows, and its follower reports no error.
    pub(super) async fn wait_while_growing(&mut self) -> Result<(), Fault> {
        let logs = self.take_late();
        let wait = &*self;
        let waiting = logs.into_iter().map(|mut log| async move {
            let silence = read_cadence(&log).between_requests() + ROUND_TIME;
            let is_worth_it =
                |log: &WatchedLog, silent_for: Duration| wait.may_grow(log) && silent_for < silence;
            let is_stored = wait.watch(&mut log, is_worth_it).await?;
            Ok::<_, Fault>((!is_stored).then_some(log))
        });
        let late = try_join_all(waiting).await?;
        self.late = late.into_iter().flatten().collect();
        Ok(())
    }

    /// Goes on waiting for each log whose follower is a job of this cluster, and reports no error.
    pub(super) async fn wait_while_running(&mut self) -> Result<(), Fault> {
        let mut logs = self.take_late();
        let is_running = |log: &WatchedLog, _| {
            matches!(self.read_follower_state(log), FollowerState::Running(_))
        };
        try_join_all(logs.iter_mut().map(|log| self.watch(log, is_running))).await?;
        Ok(())
    }

    /// Waits for a log as long as a request can. Returns whether the log has reached the request.
    pub(super) async fn wait_to_the_limit(&self, log: &mut WatchedLog) -> Result<bool, Fault> {
        self.watch(log, |_, _| true).await
    }

    /// `is_worth_it` gets the time for which the log has not grown.
    async fn watch(
        &self,
        log: &mut WatchedLog,
        is_worth_it: impl Fn(&WatchedLog, Duration) -> bool,
    ) -> Result<bool, Fault> {
        let clock = &self.core.env.clock;
        let mut grew_at = clock.monotonic();
        let mut has_grown = false;
        loop {
            // A server's clock may be ahead, so a segment from before the request proves nothing.
            let has_rows = has_grown && log.until() >= Some(self.time);
            let has_point = match self.request {
                Some(request) => log.find_point(request).is_some(),
                None => has_rows,
            };
            if has_point {
                return Ok(true);
            }
            let now = clock.monotonic();
            let has_waited = now + PATIENCE >= self.deadline + HINDERED_PATIENCE;
            if has_rows && has_waited && self.chain.find_hindrance(self.core, log).is_some()
                || self.is_dry_run
                || now >= self.deadline
                || !is_worth_it(log, now.saturating_sub(grew_at))
            {
                self.lacks_point.fetch_or(has_rows, Ordering::Relaxed);
                return Ok(has_rows);
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
            let what = format!("reading the collected log in {}", self.chain.collection);
            if self.core.bounded(what, Box::pin(log.refresh())).await? {
                grew_at = clock.monotonic();
                has_grown = true;
                self.has_grown.store(true, Ordering::Relaxed);
            }
        }
    }
}

fn read_cadence(log: &WatchedLog) -> FollowCadence {
    let points = log.last.as_ref().and_then(|last| last.points.as_ref());
    FollowCadence::of(points.map_or(USUAL_RECOVERY_POINT, |points| points.recovery_point))
}
