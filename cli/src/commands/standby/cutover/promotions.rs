//! The jobs that promote the standbys of a cutover.

use holdfast_client::standbys::list_standbys;
use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::cutover::{DatabasePlan, Findings};
use holdfast_postgres_local::traffic::Route;
use holdfast_proto::wire_to_fault;
use holdfast_types::standby::OLD_OPEN;
use holdfast_types::{Fault, JobId, JobState, Shortfall, Timestamp, printable};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, detached, follow, follow_to_end};
use crate::output::ProgressDisplay;
use crate::views::DryRunView;

/// The database name for the dry run of a restore. The standby already occupies the real name.
const TRIAL_NAME: &str = "holdfast_cutover";

pub(super) const WITHOUT_CLUSTER: &str = "If the cluster is down, write FROM and the collection \
    instead of --into-source, and give the collection's key";

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What the plan of a restore says about a promotion.
pub(super) struct TrialRestore {
    pub(super) findings: Findings,
    /// The roles that would be created without a password.
    pub(super) passwordless: BTreeSet<String>,
    pub(super) blockers: usize,
}

pub(super) struct Promotions<'a> {
    context: &'a Context,
    api: &'a dyn ControlApi,
    /// One for each database.
    requests: Vec<v1::SubmitRestoreRequest>,
    /// The registered source that has the standbys. `None` without a cluster.
    cluster_source: Option<String>,
    jobs: Vec<u64>,
}

impl<'a> Promotions<'a> {
    pub(super) fn new(
        context: &'a Context,
        api: &'a dyn ControlApi,
        requests: Vec<v1::SubmitRestoreRequest>,
        cluster_source: Option<String>,
    ) -> Self {
        Self {
            context,
            api,
            requests,
            cluster_source,
            jobs: Vec::new(),
        }
    }

    /// Checks a promotion through the dry run of an equivalent restore.
    pub(super) async fn try_out(
        &self,
        index: usize,
        plan: &DatabasePlan,
        name: &str,
    ) -> Result<TrialRestore, Fault> {
        let request = &self.requests[index];
        if self.cluster_source.is_some() {
            let keeper = self.api.get_job(plan.job.0).await;
            if !keeper.is_ok_and(|job| job.source == request.into_source) {
                let message = format!(
                    "the cluster does not keep this standby on source {}",
                    request.into_source
                );
                return Err(Fault::precondition(message)
                    .hint("--to and --into-source must name the same server"));
            }
        }
        let trial = v1::SubmitRestoreRequest {
            new_db_name: TRIAL_NAME.to_owned(),
            as_of: plan.time.to_string(),
            ..request.clone()
        };
        let (restore, fault) = DryRunView::new(self.api.check_restore(trial).await?);
        if let Some(fault) = fault {
            return Err(fault);
        }
        let mut findings = Findings::default();
        for difference in restore.list_differences() {
            let line = difference.line.replace(TRIAL_NAME, name);
            if difference.is_missing {
                findings.differences.push(Shortfall::of_object(line));
            } else {
                findings.remarks.push(line);
            }
        }
        Ok(TrialRestore {
            findings,
            passwordless: restore.list_roles_without_password().collect(),
            blockers: restore.refused(),
        })
    }

    /// Checks that a database's backups can move with it.
    pub(super) async fn check_backups(
        &self,
        index: usize,
        plan: &DatabasePlan,
        route: &Route,
    ) -> Result<Findings, Fault> {
        let request = v1::CheckCutoverRequest {
            restore: Some(v1::SubmitRestoreRequest {
                as_of: plan.time.to_string(),
                ..self.requests[index].clone()
            }),
            databases: route
                .databases
                .iter()
                .map(|names| names.old.clone())
                .collect(),
        };
        let answer = self.api.check_cutover(request).await?;
        let mut findings = Findings::default();
        for wire in answer.shortfalls {
            findings.differences.push(Shortfall {
                names: wire.names.into_iter().collect(),
                what: wire.what,
                remedy: wire.remedy,
            });
        }
        if !answer.source.is_empty() {
            let remark = format!("source {} will back up the new server", answer.source);
            findings.remarks.push(remark);
        }
        Ok(findings)
    }

    /// Records the move in the collections, so that no restore takes the old database for the newest state.
    pub(super) async fn record_move(&self, route: &Route) -> Result<(), Fault> {
        self.complete(route, true).await.map(drop)
    }

    /// Lets the backups go on with the new server, and follows its first ones. The promotions must have ended.
    pub(super) async fn move_backups(&self, route: &Route) -> Result<Exit, Fault> {
        let answer = self.complete(route, false).await?;
        for note in &answer.notes {
            self.context.output.note(printable(note));
        }
        for job in answer.jobs {
            match follow(self.context, self.api, job, WaitCondition::Ended).await? {
                None => return Ok(detached(self.context, job)),
                Some(full) => {
                    if let Some(fault) = explain_failure(&full) {
                        return Err(fault.context("the first backup of the new server has failed"));
                    }
                }
            }
            let note = format!("job {job} has taken the first backup of the new server");
            self.context.output.note(note);
        }
        Ok(Exit::Ok)
    }

    async fn complete(
        &self,
        route: &Route,
        record_only: bool,
    ) -> Result<v1::CompleteCutoverResponse, Fault> {
        let own_source = self.requests.first().map(|request| &request.into_source);
        // Without a cluster, nothing is known of a promotion that has ended in an earlier run.
        let Some(source) = self.cluster_source.as_ref().or(own_source) else {
            return Ok(v1::CompleteCutoverResponse::default());
        };
        let request = v1::CompleteCutoverRequest {
            into_source: source.clone(),
            databases: route
                .databases
                .iter()
                .map(|names| names.new.clone())
                .collect(),
            server: route.new.address(),
            record_only,
        };
        let completed = self.api.complete_cutover(request).await;
        completed.map_err(|fault| {
            fault
                .context("the database has moved, but its backups have not")
                .hint("run this command again")
        })
    }

    /// Refuses more promotions than the cluster can run at once. They would wait for each other for ever.
    pub(super) async fn check_slots(&self) -> Result<(), Fault> {
        if self.cluster_source.is_none() {
            return Ok(());
        }
        // The check is skipped after an error, because the caller may lack the right to list
        // workers.
        let Ok(v1::ClusterStatusResponse { workers, .. }) = self.api.cluster_status().await else {
            return Ok(());
        };
        let slots: usize = workers.iter().map(|worker| worker.slots as usize).sum();
        let request = v1::ListJobsRequest {
            limit: u32::MAX,
            ..v1::ListJobsRequest::default()
        };
        let needed =
            list_standbys(&self.api.list_jobs(request).await?.jobs).len() + self.requests.len();
        if workers.is_empty() || needed <= slots {
            return Ok(());
        }
        let message = format!(
            "the standbys and their promotions need {needed} slots at once, and the cluster's workers have {slots}"
        );
        Err(Fault::precondition(message).hint(
            "raise `slots` in a worker's configuration and restart it, or write FROM and the collection instead of --into-source",
        ))
    }

    /// Starts the jobs that wait for the cutover's orders.
    pub(super) async fn submit(&mut self) -> Result<Vec<JobId>, Fault> {
        for request in &self.requests {
            self.jobs
                .push(self.api.prepare_cutover(request.clone()).await?.job);
        }
        Ok(self.jobs.iter().copied().map(JobId).collect())
    }

    /// Starts an ordinary promotion for each standby in `times`. The new jobs replace the prepared
    /// jobs.
    pub(super) async fn submit_as_of(
        &mut self,
        times: &BTreeMap<String, Timestamp>,
    ) -> Result<(), Fault> {
        self.jobs.clear();
        for request in &self.requests {
            if let Some(time) = times.get(name_standby(request)) {
                // The cutover has closed the old database, and will move its backups.
                let mut options = request.read_options()?;
                options.accept.push(OLD_OPEN.to_owned());
                let request = v1::SubmitRestoreRequest {
                    as_of: time.to_string(),
                    options: v1::JobOptions::of(&options),
                    ..request.clone()
                };
                let submitted = self.api.promote_standby(request).await;
                self.jobs
                    .push(submitted.map_err(|fault| self.offer_own_jobs(fault))?.job);
            }
        }
        Ok(())
    }

    fn offer_own_jobs(&self, fault: Fault) -> Fault {
        if self.cluster_source.is_some() && fault.is_retryable() {
            return fault.hint(WITHOUT_CLUSTER);
        }
        fault
    }

    /// Waits until a job fails, and returns its error. With `shows_progress`, shows the progress of
    /// a busy job meanwhile.
    pub(super) async fn wait_for_failure(&self, shows_progress: bool) -> Fault {
        let mut progress = ProgressDisplay::new(self.context.output);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let mut jobs = Vec::new();
            for id in &self.jobs {
                // An error is ignored, because the jobs continue while no coordinator answers.
                jobs.extend(self.api.get_job(*id).await.ok());
            }
            if let Some(fault) = jobs.iter().find_map(explain_failure) {
                return fault;
            }
            let is_idle = |job: &&v1::Job| !has_counted_step(job);
            if shows_progress && let Some(job) = jobs.iter().min_by_key(is_idle) {
                progress.show(job);
            }
        }
    }

    /// Cancels the jobs of an abandoned cutover. The jobs would also end by themselves, but would
    /// then count as failed.
    pub(super) async fn cancel(&mut self) {
        for job in std::mem::take(&mut self.jobs) {
            let request = v1::ControlJobRequest {
                job,
                verb: "cancel".to_owned(),
                reason: "the cutover has given up".to_owned(),
            };
            // A job may have ended already.
            let _ = self.api.control_job(request).await;
        }
    }

    /// Follows each job to its end and reports it. Returns the first exit code that is not 0.
    pub(super) async fn report(&self) -> Result<Exit, Fault> {
        let mut exit = Exit::Ok;
        for job in &self.jobs {
            let own = follow_to_end(self.context, self.api, *job).await?;
            if own == Exit::Interrupted {
                return Ok(own);
            }
            if exit == Exit::Ok {
                exit = own;
            }
        }
        Ok(exit)
    }
}

fn name_standby(request: &v1::SubmitRestoreRequest) -> &str {
    if !request.new_db_name.is_empty() {
        return &request.new_db_name;
    }
    let mut names = request.target.iter().flat_map(|target| &target.databases);
    names.next().map_or("", String::as_str)
}

/// Whether a job does work that it counts. One that waits for the cutover's command does not.
fn has_counted_step(job: &v1::Job) -> bool {
    let tasks = job.members.iter().flat_map(|member| &member.running);
    let mut steps = tasks.filter_map(|task| task.step.as_ref());
    steps.any(|step| step.total > 0 || step.bytes_total > 0)
}

fn explain_failure(job: &v1::Job) -> Option<Fault> {
    if !job.has_ended() || job.is_in(JobState::Succeeded) {
        return None;
    }
    let fault = job.error.clone().map(wire_to_fault);
    let fault = fault.unwrap_or_else(|| Fault::precondition("it was cancelled"));
    Some(fault.context(format!("job {}", job.id)))
}
