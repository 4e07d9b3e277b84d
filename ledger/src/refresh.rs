//! Refreshes: recurring restores that replace a database of another source with a masked copy.
//!
//! A schedule's options say what its refresh does. The record here says when it is due, and how it ended.

use holdfast_types::{Fault, JobSpec, Millis, RestoreJob, ScheduleId, SourceName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::job::Job;
use crate::ledger::Ledger;
use crate::restore_test::{RestoreTestRecord, RestoreTestResult};

/// The refresh of a schedule or pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefreshRecord {
    /// The full schedule.
    pub schedule: ScheduleId,
    /// Always after `last_due`, because request keys contain it.
    pub next_run: Timestamp,
    pub last_due: Option<Timestamp>,
    pub last: Option<RestoreTestResult>,
    /// The newest result without an error.
    pub last_pass: Option<RestoreTestResult>,
}

/// Add variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RefreshChange {
    RunNow,
    /// Records that the leader has submitted the refresh that was due, or why it could not.
    Fire {
        due: Timestamp,
        next: Timestamp,
        error: Option<Fault>,
    },
}

impl RefreshRecord {
    pub(crate) fn run_at(&mut self, time: Timestamp) {
        let after_last = self.last_due.map(|due| due.plus(Millis(1)));
        self.next_run = after_last.map_or(time, |floor| floor.max(time));
    }
}

impl Job {
    /// For the job of a refresh, returns its full schedule.
    #[must_use]
    pub fn refresh_of(&self) -> Option<ScheduleId> {
        match self.spec.as_ref() {
            JobSpec::Restore(spec) if matches!(spec.job, RestoreJob::Refresh { .. }) => {
                self.request()?.schedule()
            }
            _ => None,
        }
    }
}

impl Ledger {
    /// Returns all refreshes, sorted by their full schedules.
    pub fn refreshes(&self) -> impl Iterator<Item = &RefreshRecord> {
        self.refreshes.values()
    }

    #[must_use]
    pub fn refresh(&self, full: ScheduleId) -> Option<&RefreshRecord> {
        self.refreshes.get(&full)
    }

    /// Returns the unfinished job of a full schedule's refresh.
    #[must_use]
    pub fn running_refresh(&self, full: ScheduleId) -> Option<&Job> {
        self.open_jobs()
            .find(|job| job.refresh_of() == Some(full) && !job.state().is_terminal())
    }

    /// Returns the source that a full schedule refreshes: the one in its options, or else that of its restore test.
    #[must_use]
    pub fn find_refreshed_source(&self, full: ScheduleId) -> Option<SourceName> {
        let refresh = &self.schedule(full)?.template.options.refresh;
        match refresh.into.as_str() {
            _ if refresh.is_empty() => None,
            "" => self.restore_test(full)?.into.clone(),
            name => name.parse().ok(),
        }
    }

    /// Returns the scratch source of a test. It loads unmasked rows, so it never uses the source that gets masked ones.
    #[must_use]
    pub fn find_scratch_source(&self, test: &RestoreTestRecord) -> Option<SourceName> {
        let refreshed = self.find_refreshed_source(test.schedule);
        test.into
            .clone()
            .filter(|into| Some(into) != refreshed.as_ref())
    }
}
