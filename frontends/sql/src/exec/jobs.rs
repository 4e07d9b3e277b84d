//! SHOW JOBS, and PAUSE, RESUME and CANCEL.

use std::cmp::Reverse;

use holdfast_client::v1;
use holdfast_types::{ErrorCode, JobState};

use super::{Execution, StatementResult};
use crate::error::SqlError;
use crate::rows::{Rows, Value};
use crate::syntax::ast::{ControlJobs, JobSet, JobType, JobVerb, ShowJobs};

/// The maximum number of jobs to list, which is the cluster's own limit.
const MAX_LISTED_JOBS: u32 = 10_000;
/// The maximum length of a description in the list, in characters.
const DESCRIPTION: usize = 100;
/// The number of jobs awaited concurrently.
const MAX_CONCURRENT_WAITS: usize = 64;

impl Execution<'_> {
    pub(super) async fn list_jobs(&self, all: bool) -> Result<Vec<v1::Job>, SqlError> {
        let request = v1::ListJobsRequest {
            all,
            limit: MAX_LISTED_JOBS,
            ..v1::ListJobsRequest::default()
        };
        let mut jobs = self.api().list_jobs(request).await?.jobs;
        jobs.sort_by_key(order);
        Ok(jobs)
    }

    pub(super) async fn show_jobs(
        &self,
        show: &ShowJobs,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let is_list = show.jobs.is_none();
        let jobs = match &show.jobs {
            // There are no automatic jobs.
            None if show.is_automatic => Vec::new(),
            None => self.list_jobs(false).await?,
            Some(JobSet::Query(query)) => {
                let ids = Box::pin(self.ids(query)).await?;
                if show.when_complete {
                    self.jobs_when_over(&ids).await?
                } else {
                    self.jobs(&ids).await?
                }
            }
            // SHOW does not accept this form.
            Some(JobSet::All(_)) => Vec::new(),
            Some(JobSet::ForSchedules(schedules)) => {
                let mut jobs = self.jobs_of_schedules(schedules).await?;
                jobs.sort_by_key(order);
                jobs
            }
        };
        let leader = if jobs.is_empty() {
            0
        } else {
            self.api().cluster_status().await?.leader
        };
        let with_details = show.options.has("execution details");
        for job in jobs {
            let details = with_details.then(|| details(&job));
            let problems = Value::TextArray(job.problems.clone());
            let mut row = row(job, is_list, leader);
            row.extend(details);
            row.push(problems);
            rows.push(row);
        }
        Ok(rows)
    }

    /// Returns the jobs with these ids. Unknown ids are skipped, as in CockroachDB.
    async fn jobs(&self, ids: &[u64]) -> Result<Vec<v1::Job>, SqlError> {
        let mut jobs = Vec::new();
        for id in ids {
            match self.api().get_job(*id).await {
                Ok(job) => jobs.push(job),
                Err(fault) if fault.code == ErrorCode::NotFound => {}
                Err(fault) => return Err(fault.into()),
            }
        }
        Ok(jobs)
    }

    async fn jobs_when_over(&self, ids: &[u64]) -> Result<Vec<v1::Job>, SqlError> {
        let known = self.jobs(ids).await?;
        let mut jobs = Vec::new();
        for jobs_at_once in known.chunks(MAX_CONCURRENT_WAITS) {
            let waiting = jobs_at_once.iter().map(|job| self.wait_until_over(job.id));
            jobs.extend(futures::future::try_join_all(waiting).await?);
        }
        Ok(jobs)
    }

    pub(super) async fn control_jobs(
        &self,
        control: &ControlJobs,
    ) -> Result<StatementResult, SqlError> {
        let (ids, is_all) = match &control.jobs {
            JobSet::Query(query) => (Box::pin(self.ids(query)).await?, false),
            JobSet::All(kind) => (self.jobs_to_control(control.verb, *kind).await?, true),
            JobSet::ForSchedules(schedules) => {
                let jobs = self.jobs_of_schedules(schedules).await?;
                let changes = |job: &&v1::Job| changes(control.verb, job);
                (
                    jobs.iter().filter(changes).map(|job| job.id).collect(),
                    true,
                )
            }
        };
        let reason = control.reason.as_ref();
        let reason = reason.map(|reason| self.text(reason)).transpose()?;
        let mut count = 0;
        for id in ids {
            let request = v1::ControlJobRequest {
                job: id,
                verb: control.verb.as_str().to_ascii_lowercase(),
                reason: reason.clone().unwrap_or_default(),
            };
            match self.api().control_job(request).await {
                Ok(_) => count += 1,
                // When controlling all jobs, ignore any that have ended in the meantime.
                Err(fault)
                    if is_all
                        && matches!(
                            fault.code,
                            ErrorCode::FailedPrecondition | ErrorCode::NotFound
                        ) => {}
                Err(fault) => {
                    let mut error = SqlError::from(fault);
                    if count > 0 {
                        error = error.detail(format!("{count} jobs were changed before the error"));
                    }
                    return Err(error);
                }
            }
        }
        Ok(StatementResult::Done(format!(
            "{} JOBS {count}",
            control.verb.as_str()
        )))
    }

    /// Returns all jobs of a kind that `verb` would change.
    async fn jobs_to_control(&self, verb: JobVerb, kind: JobType) -> Result<Vec<u64>, SqlError> {
        let wanted = |job: &v1::Job| job.kind == kind.as_str() && changes(verb, job);
        let jobs = self.list_jobs(false).await?;
        Ok(jobs
            .iter()
            .filter(|job| wanted(job))
            .map(|job| job.id)
            .collect())
    }
}

/// Returns whether `verb` would change the job.
fn changes(verb: JobVerb, job: &v1::Job) -> bool {
    let is_live = matches!(job.state(), Some(JobState::Pending | JobState::Running));
    let is_paused = job.is_in(JobState::Paused);
    match verb {
        JobVerb::Pause => is_live,
        JobVerb::Resume => is_paused,
        JobVerb::Cancel => is_live || is_paused,
    }
}

/// The sort key that [`order`] returns.
type JobSortKey = (bool, Reverse<[Option<u64>; 2]>, Reverse<u64>);

/// Sorts unfinished jobs first, then by end time and start time, newest first.
fn order(job: &v1::Job) -> JobSortKey {
    let micros = |text: &str| {
        let time: Option<holdfast_types::Timestamp> = text.parse().ok();
        time.map(holdfast_types::Timestamp::as_micros)
    };
    let finished = micros(&job.finished);
    let times = [finished, micros(&job.started)];
    (finished.is_some(), Reverse(times), Reverse(job.id))
}

/// Returns a job's execution details: data transferred, running tasks and what it is waiting for.
fn details(job: &v1::Job) -> Value {
    let running = |task: &v1::RunningTask| {
        serde_json::json!({
            "task": task.task,
            "worker": task.worker,
            "relation": task.relation,
            "doing": task.doing,
            "idle_ms": task.idle_ms,
        })
    };
    let member = |member: &v1::JobMember| {
        serde_json::json!({
            "member": member.name,
            "locality": member.locality,
            "tasks": member.tasks_total,
            "tasks_done": member.tasks_done,
            "running": member.running.iter().map(running).collect::<Vec<_>>(),
        })
    };
    let details = serde_json::json!({
        "source": job.source,
        "collection": job.collection,
        "path": job.path,
        "as_of": job.as_of,
        "tasks": job.tasks_total,
        "tasks_done": job.tasks_done,
        "rows": job.rows,
        "bytes_read": job.bytes_read,
        "bytes_written": job.bytes_written,
        "bytes_redone": job.bytes_redone,
        "bytes_per_second": job.rate,
        "seconds_left": (job.eta_seconds >= 0.0).then_some(job.eta_seconds),
        "members": job.members.iter().map(member).collect::<Vec<_>>(),
        "waiting": job.waiting,
        "notes": job.notes,
        "problems": job.problems,
    });
    Value::Json(details.to_string())
}

/// Returns a job's row in the order of `columns_of_jobs`, up to the errors column.
fn row(job: v1::Job, is_list: bool, leader: u64) -> Vec<Value> {
    let is_over = job.has_ended();
    let description = if is_list && job.description.chars().count() > DESCRIPTION {
        job.description.chars().take(DESCRIPTION).collect()
    } else {
        job.description
    };
    let error = job.error.map(|fault| fault.message).unwrap_or_default();
    let running_status = match job.pause_reason.as_str() {
        "" => job.running_status,
        reason => reason.to_owned(),
    };
    vec![
        Value::count(job.id),
        Value::Text(job.kind),
        Value::Text(description),
        Value::Null,
        Value::some_text(job.owner),
        Value::Text(job.state),
        Value::some_text(running_status),
        Value::time(&job.created),
        Value::time(&job.started),
        Value::time(&job.finished),
        Value::time(&job.finished),
        Value::Float(job.fraction_completed),
        Value::some_text(error),
        match leader {
            0 => Value::Null,
            _ if is_over => Value::Null,
            leader => Value::count(leader),
        },
        Value::Null,
        Value::time(&job.started),
        Value::Null,
        Value::Int(i64::from(!job.started.is_empty())),
        Value::TextArray(job.execution_errors),
    ]
}
