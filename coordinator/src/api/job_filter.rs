//! The filter for job listings.

use holdfast_ledger::Job;
use holdfast_proto::v1;
use holdfast_types::{Fault, JobState, Millis, ScheduledRun, Timestamp};

/// The default number of jobs in a listing.
const DEFAULT_LIMIT: usize = 100;
/// The maximum number of jobs in a listing.
const MAX_LIMIT: usize = 1000;
/// Jobs that ended longer ago than this are listed only on request, as in CockroachDB.
const LISTED_FOR: Millis = Millis(12 * 3600 * 1000);

/// The filter of one list request.
pub(super) struct JobFilter {
    states: Vec<JobState>,
    schedules: Vec<u64>,
    all: bool,
    /// The maximum number of jobs.
    pub(super) limit: usize,
}

impl JobFilter {
    pub(super) fn read(request: &v1::ListJobsRequest) -> Result<Self, Fault> {
        let states = request.states.iter().map(|name| {
            let known = JobState::ALL
                .into_iter()
                .find(|state| state.as_str() == name);
            known.ok_or_else(|| {
                let names: Vec<&str> = JobState::ALL.iter().map(|state| state.as_str()).collect();
                Fault::invalid(format!("there is no job state \"{}\"", name.escape_debug()))
                    .hint(format!("the states are {}", names.join(", ")))
            })
        });
        Ok(Self {
            states: states.collect::<Result<_, _>>()?,
            schedules: request.schedules.clone(),
            all: request.all,
            limit: match request.limit {
                0 => DEFAULT_LIMIT,
                limit => (limit as usize).min(MAX_LIMIT),
            },
        })
    }

    /// Returns whether a job is a run of a requested schedule. Every job matches if no schedule is
    /// requested.
    pub(super) fn is_asked_for(&self, job: &Job) -> bool {
        let is_named = |run: ScheduledRun| self.schedules.contains(&run.schedule.0);
        self.schedules.is_empty() || job.scheduled().is_some_and(is_named)
    }

    pub(super) fn shows(
        &self,
        state: JobState,
        finished: Option<Timestamp>,
        now: Timestamp,
    ) -> bool {
        let recent = finished.is_none_or(|finished| now.since(finished) <= LISTED_FOR);
        (self.all || recent) && (self.states.is_empty() || self.states.contains(&state))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_show_what_is_recent_unless_asked_for_all() {
        let now = Timestamp::from_millis(100 * 3600 * 1000);
        let old = Some(now.minus(Millis(13 * 3600 * 1000)));
        let recent = Some(now.minus(Millis(11 * 3600 * 1000)));
        let filter = |all, states: &[&str]| {
            JobFilter::read(&v1::ListJobsRequest {
                all,
                states: states.iter().map(ToString::to_string).collect(),
                ..v1::ListJobsRequest::default()
            })
        };
        let plain = filter(false, &[]).expect("legal");
        assert!(plain.shows(JobState::Running, None, now));
        assert!(plain.shows(JobState::Succeeded, recent, now));
        assert!(!plain.shows(JobState::Succeeded, old, now));
        let all = filter(true, &["succeeded", "pause-requested"]).expect("legal");
        assert!(all.shows(JobState::Succeeded, old, now));
        assert!(!all.shows(JobState::Running, None, now));
        assert!(filter(true, &["done"]).is_err());
    }
}
