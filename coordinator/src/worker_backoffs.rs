//! Workers back off from a member's tasks after a failure. A full disk or a broken route affects
//! one worker, so others may succeed. The state is volatile: a new leader lets all workers retry.

use holdfast_ledger::Settings;
use holdfast_types::{JobId, WorkerId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::plan::WorkerFailures;

/// The tasks of one member of a job.
type JobMember = (JobId, Option<u32>);

/// The backoffs of workers, for each member of each job.
#[derive(Debug, Default)]
pub(crate) struct WorkerBackoffs(Mutex<BTreeMap<JobMember, BTreeMap<WorkerId, WorkerBackoff>>>);

/// A worker's failures in a row, and when its backoff ends.
#[derive(Debug, Clone, Copy, Default)]
struct WorkerBackoff {
    /// The number of failures since a task last made progress.
    in_a_row: u32,
    /// The end of the backoff, on the monotonic clock.
    until: Duration,
}

impl WorkerBackoffs {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<JobMember, BTreeMap<WorkerId, WorkerBackoff>>> {
        self.0.lock()
    }

    /// Records the failure of a worker's task. Concurrent tasks that fail with it count as one
    /// failure.
    pub(crate) fn failed(
        &self,
        part: JobMember,
        worker: &WorkerId,
        now: Duration,
        settings: &Settings,
    ) {
        let mut all = self.lock();
        let backoff = all.entry(part).or_default().entry(worker.clone());
        let backoff = backoff.or_default();
        if backoff.until <= now {
            backoff.in_a_row = backoff.in_a_row.saturating_add(1);
            backoff.until = now + Duration::from(settings.backoff(backoff.in_a_row));
        }
    }

    /// Records that a store or a server has refused a worker, so that the next attempt prefers another worker. The
    /// worker gets no backoff, because new credentials must take effect at once.
    pub(crate) fn refused(&self, part: JobMember, worker: &WorkerId) {
        let mut all = self.lock();
        let workers = all.entry(part).or_default();
        let backoff = workers.entry(worker.clone()).or_default();
        backoff.in_a_row = backoff.in_a_row.saturating_add(1);
    }

    /// Clears a worker's backoff after its task has made progress.
    pub(crate) fn went_on(&self, part: JobMember, worker: &WorkerId) {
        let mut all = self.lock();
        if let Some(workers) = all.get_mut(&part) {
            workers.remove(worker);
            if workers.is_empty() {
                all.remove(&part);
            }
        }
    }

    /// Returns whether a task of the job has failed recently.
    pub(crate) fn knows(&self, job: JobId) -> bool {
        let all = self.lock();
        let next = all.range((job, None::<u32>)..).next();
        next.is_some_and(|((found, _), _)| *found == job)
    }

    /// Forgets every job that is not in the list.
    pub(crate) fn retain(&self, jobs: &BTreeSet<JobId>) {
        self.lock().retain(|(job, _), _| jobs.contains(job));
    }

    /// Returns the workers whose latest attempt at a member's tasks failed.
    pub(crate) fn of(&self, part: JobMember, now: Duration) -> BTreeMap<WorkerId, WorkerFailures> {
        let all = self.lock();
        let workers = all.get(&part).into_iter().flatten();
        let failing = workers.map(|(worker, backoff)| {
            let failing = WorkerFailures {
                backs_off: backoff.until > now,
                in_a_row: backoff.in_a_row,
            };
            (worker.clone(), failing)
        });
        failing.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PART: JobMember = (JobId(7), Some(1));

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_refused_worker_ranks_behind_the_others_and_does_not_rest() {
        let backoffs = WorkerBackoffs::default();
        let worker = WorkerId::new("w").expect("a legal id");
        backoffs.refused(PART, &worker);
        let failures = backoffs.of(PART, at(1))[&worker];
        assert_eq!((failures.in_a_row, failures.backs_off), (1, false));
    }

    #[test]
    fn a_worker_rests_for_longer_each_time_until_a_task_goes_on() {
        let backoffs = WorkerBackoffs::default();
        let settings = Settings::default();
        let worker = WorkerId::new("w").expect("a legal id");
        let found = |now| backoffs.of(PART, now).get(&worker).copied();
        assert!(!backoffs.knows(JobId(7)) && found(at(0)).is_none());
        // Two tasks that fail together.
        backoffs.failed(PART, &worker, at(10), &settings);
        backoffs.failed(PART, &worker, at(11), &settings);
        let once = |backs_off| {
            Some(WorkerFailures {
                backs_off,
                in_a_row: 1,
            })
        };
        assert_eq!((found(at(11)), found(at(12))), (once(true), once(false)));
        backoffs.failed(PART, &worker, at(12), &settings);
        let twice = |backs_off| {
            Some(WorkerFailures {
                backs_off,
                in_a_row: 2,
            })
        };
        assert_eq!((found(at(15)), found(at(16))), (twice(true), twice(false)));
        assert!(backoffs.of((JobId(7), Some(0)), at(15)).is_empty());

        assert!(backoffs.knows(JobId(7)) && !backoffs.knows(JobId(6)));
        backoffs.went_on(PART, &worker);
        assert!(!backoffs.knows(JobId(7)));
        backoffs.failed(PART, &worker, at(20), &settings);
        backoffs.retain(&BTreeSet::from([JobId(8)]));
        assert!(!backoffs.knows(JobId(7)));
    }
}
