//! Logs the progress of jobs on the leader: how each one ended, and when one pauses, stalls or
//! continues.
//!
//! A job's submission is logged on the node that received it ([`crate::change_log`]).

use holdfast_ledger::{Job, Ledger};
use holdfast_types::{ByteCount, Fault, JobId, JobKind, JobState, Millis, SourceName, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

use crate::api::{ViewContext, standstill};
use crate::core::Core;
use crate::leader_term::LeaderTerm;

/// A new leader also logs the jobs that ended within this time, because the previous leader may
/// have died before logging them.
const RECENT: Millis = Millis(5_000);
/// The minimum duration of a stall that is logged.
const MIN_LOGGED_STALL: Duration = Duration::from_secs(5);

/// A job that has not ended.
#[derive(Debug, Default)]
struct TrackedJob {
    is_paused: bool,
    standstill: Option<Stall>,
}

/// Since when a job has made no progress, and whether that was logged.
#[derive(Debug)]
struct Stall {
    since: Duration,
    is_told: bool,
}

/// How a job ended.
#[derive(Debug)]
struct JobEnd {
    job: JobId,
    kind: JobKind,
    source: Option<SourceName>,
    state: JobState,
    seconds: u64,
    read: ByteCount,
    written: ByteCount,
    problems: usize,
    fault: Option<Fault>,
}

impl JobEnd {
    fn of(job: &Job) -> Self {
        let finished = job.finished_at().unwrap_or_default();
        let counters = job.counters();
        Self {
            job: job.id(),
            kind: job.kind(),
            source: job.spec().source().cloned(),
            state: job.state(),
            seconds: finished.since(job.created_at()).0 / 1000,
            read: counters.bytes_read,
            written: counters.bytes_written,
            problems: job.problems().named.len(),
            fault: job.fault().cloned(),
        }
    }

    fn log_outcome(&self) {
        let Self { job, state, .. } = self;
        let kind = self.kind;
        let source = self.source.as_ref().map(tracing::field::display);
        let seconds = self.seconds;
        let read = self.read.0;
        let written = self.written.0;
        match (&self.fault, self.problems) {
            (Some(fault), _) => {
                tracing::error!(%kind, source, seconds, %fault, "job {job} {state}");
            }
            (None, 0) => tracing::info!(%kind, source, seconds, read, written, "job {job} {state}"),
            (None, problems) => {
                tracing::warn!(%kind, source, seconds, read, written, problems, "job {job} {state}");
            }
        }
    }
}

/// The jobs that this leader follows to their ends.
#[derive(Debug, Default)]
pub(crate) struct JobLog(BTreeMap<JobId, TrackedJob>);

impl JobLog {
    /// Begins to follow jobs, as a new leader.
    pub(crate) fn begin(core: &Core) -> Self {
        let now = core.env.clock.now();
        let ended = core.replica.read(|ledger| ended_since(ledger, now));
        for end in &ended {
            end.log_outcome();
        }
        Self::default()
    }

    /// Logs the jobs that have ended or paused since the last call. A job stays pending until the
    /// leader has seen it, so none is missed.
    pub(crate) fn log_changes(&mut self, core: &Core) {
        let mut ended = Vec::new();
        let mut paused = Vec::new();
        core.replica.read(|ledger| {
            for (id, mut followed) in std::mem::take(&mut self.0) {
                let Some(job) = ledger.job(id) else {
                    continue;
                };
                if job.state().is_terminal() {
                    ended.push(JobEnd::of(job));
                    continue;
                }
                let is_paused = job.state() == JobState::Paused;
                if is_paused && !followed.is_paused {
                    paused.push((id, job.reason().unwrap_or_default().to_owned()));
                }
                followed.is_paused = is_paused;
                self.0.insert(id, followed);
            }
            for job in ledger.open_jobs() {
                if !job.state().is_terminal() {
                    self.0.entry(job.id()).or_insert_with(|| TrackedJob {
                        is_paused: job.state() == JobState::Paused,
                        standstill: None,
                    });
                }
            }
        });
        for (job, reason) in paused {
            tracing::info!(reason, "job {job} paused");
        }
        for end in &ended {
            end.log_outcome();
        }
    }

    /// Logs the jobs that have stalled, and those that continue again. These two lines summarise
    /// all failures and retries in between.
    pub(crate) fn log_stalled_jobs(&mut self, core: &Core, term: &LeaderTerm) {
        // No job makes progress while the leader's disk is full, and that is logged separately.
        if core.replica.cramped().is_some() {
            return;
        }
        let now = core.env.clock.monotonic();
        let seen = ViewContext {
            now: core.env.clock.now(),
            monotonic: now,
            term: Some(term),
            cramped: None,
        };
        let reasons: BTreeMap<JobId, String> = core.replica.read(|ledger| {
            let waiting = ledger.open_jobs().filter(|job| job.may_wait());
            waiting
                .filter_map(|job| Some((job.id(), standstill(ledger, job, seen)?)))
                .collect()
        });
        for (job, followed) in &mut self.0 {
            let Some(reason) = reasons.get(job) else {
                if let Some(over) = followed.standstill.take()
                    && over.is_told
                    && !followed.is_paused
                {
                    let seconds = now.saturating_sub(over.since).as_secs();
                    tracing::info!(seconds, "job {job} continues");
                }
                continue;
            };
            let standstill = followed.standstill.get_or_insert(Stall {
                since: now,
                is_told: false,
            });
            if !standstill.is_told && now.saturating_sub(standstill.since) >= MIN_LOGGED_STALL {
                standstill.is_told = true;
                tracing::warn!("job {job} waits: {reason}");
            }
        }
    }
}

fn ended_since(ledger: &Ledger, now: Timestamp) -> Vec<JobEnd> {
    let is_recent = |job: &&Job| {
        let finished = job.finished_at();
        finished.is_some_and(|finished| now.since(finished) <= RECENT)
    };
    ledger.jobs().filter(is_recent).map(JobEnd::of).collect()
}
