//! Showing and controlling jobs, from this node's own state.

use holdfast_ledger::{Action, Job, Outcome};
use holdfast_proto::v1;
use holdfast_types::{ControlVerb, EventOutcome, Fault, JobEvent, JobId};
use std::cmp::Reverse;

use super::job_filter::JobFilter;
use super::job_view::{job_view, listed_view};
use super::{Coordinator, ViewContext};
use crate::access::call;
use crate::core::Core;
use crate::replica::wrong_outcome;

/// The maximum length of a reason that is stored with a job.
const MAX_REASON: usize = 1024;

impl Coordinator {
    /// Returns this node's own view of a job.
    pub(super) fn own_view(&self, job: JobId) -> Option<v1::Job> {
        self.with_seen(|core, seen| {
            core.replica
                .read(|ledger| Some(job_view(ledger, ledger.job(job)?, seen)))
        })
    }

    pub(super) fn with_seen<T>(&self, view: impl FnOnce(&Core, ViewContext<'_>) -> T) -> T {
        let present = self.core().current_term.handle();
        let seen = ViewContext {
            now: self.core().env.clock.now(),
            monotonic: self.core().env.clock.monotonic(),
            term: present.as_ref().map(|present| &*present.term),
            cramped: self.core().replica.cramped(),
        };
        view(self.core(), seen)
    }

    /// Returns this node's view of a job. Reports the job as missing only if the state is known to
    /// be current.
    pub(super) async fn find_job(&self, job: JobId) -> Result<v1::Job, Fault> {
        let fresh = self.freshen().await;
        match self.own_view(job) {
            Some(view) => Ok(view),
            None => {
                fresh?;
                Err(no_such_job(job))
            }
        }
    }

    /// The jobs that this node knows.
    pub(super) async fn list_own_jobs(
        &self,
        filter: &JobFilter,
    ) -> Result<v1::ListJobsResponse, Fault> {
        // Without a leader the list may be stale, but is still useful. A node that has never
        // applied an entry must fail instead, because a client that received "no jobs" would not
        // try another coordinator.
        if let Err(fault) = self.freshen().await
            && self.core().replica.read(|ledger| ledger.applied().index) == 0
        {
            return Err(fault);
        }
        let is_visible = call::visible_jobs();
        Ok(self.with_seen(|core, seen| {
            core.replica.read(|ledger| {
                let mut listed: Vec<&Job> = ledger
                    .jobs()
                    .filter(|job| filter.shows(job.state(), job.finished_at(), seen.now))
                    .filter(|job| filter.is_asked_for(job) && is_visible(job))
                    .collect();
                listed.sort_by_key(|job| (job.state().is_terminal(), Reverse(job.id())));
                v1::ListJobsResponse {
                    jobs: listed
                        .into_iter()
                        .take(filter.limit)
                        .map(|job| listed_view(ledger, job, seen))
                        .collect(),
                }
            })
        }))
    }

    /// Pauses, resumes or cancels a job.
    pub(super) async fn change_job_state(
        &self,
        request: v1::ControlJobRequest,
    ) -> Result<v1::ControlJobResponse, Fault> {
        let verb = read_verb(&request.verb)?;
        if request.reason.len() > MAX_REASON {
            return Err(Fault::invalid(format!(
                "the reason is longer than {MAX_REASON} bytes"
            )));
        }
        let job = JobId(request.job);
        let action = Action::ControlJob {
            job,
            verb,
            reason: (!request.reason.is_empty()).then_some(request.reason),
        };
        // Read the previous state first, because the outcome reports only the new one.
        self.freshen().await?;
        let already = self.core().replica.read(|ledger| {
            ledger.job(job).is_some_and(|job| {
                let next = job
                    .state()
                    .next(JobEvent::Control(verb), job.failure_reason().is_some());
                next == Ok(EventOutcome::NoOp)
            })
        });
        let no_op = match self.core().replica.propose(action).await? {
            Outcome::State(_) | Outcome::Done => already,
            Outcome::NoOp => true,
            Outcome::Refused(fault) => return Err(fault),
            other => return Err(wrong_outcome(&other)),
        };
        // The change has been made, so a failure to get the view must not fail the request.
        let view = self.find_job(job).await.ok();
        Ok(v1::ControlJobResponse { job: view, no_op })
    }
}

fn no_such_job(job: JobId) -> Fault {
    Fault::not_found(format!("there is no job {job}"))
        .hint("list the jobs with `holdfast job list --all`")
}

fn read_verb(text: &str) -> Result<ControlVerb, Fault> {
    match text {
        "pause" => Ok(ControlVerb::Pause),
        "resume" => Ok(ControlVerb::Resume),
        "cancel" => Ok(ControlVerb::Cancel),
        other => Err(Fault::invalid(format!(
            "\"{}\" is not a valid action for a job",
            other.escape_debug()
        ))
        .hint("use pause, resume or cancel")),
    }
}
