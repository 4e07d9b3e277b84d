//! Evaluates a cluster's health in one place for all front ends.
//!
//! The leader decides whether each database is protected, from its newest restorable time. This
//! module reports that decision, finds the cause, and adds what else needs attention. Whatever is
//! not proved is a problem, even if no cause is known.
//!
//! It uses only data that [`ControlApi`] offers to every client, so a custom monitoring program can
//! use the same figures.

mod acknowledged;
mod advice;
mod alerts;
mod copy;
mod databases;
mod followers;
mod lag;
mod large_changes;
mod logins;
mod lost_commits;
mod moves;
mod new_databases;
mod new_protection;
mod processes;
mod protection;
mod refresh;
mod restore_test;
mod source_status;
mod standbys;

use holdfast_proto::v1;
use holdfast_types::{
    Age, ByteCount, ErrorCode, Fault, FaultKind, JobState, Millis, Timestamp, name_server,
    printable,
};
use std::fmt;
use std::future::Future;
use std::time::Duration;

pub use self::advice::TableAdvice;
pub use self::alerts::{Alert, Event};
pub use self::followers::has_recovery_point;
use self::protection::restorable_until;
pub use self::protection::{
    part_protected_until, protected_until, restorable_whole, restorable_without_gap,
};
pub use self::source_status::{HealthBySource, RestoreTestState, SourceState, SourceStatus};
pub use self::standbys::describe_standby_problem;
use crate::ControlApi;
use crate::schedule_names::show_labels;

/// The timeout for listing sources, schedules and jobs. A cluster that has just lost its leader is
/// shown without them.
const HEALTH_QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long [`Health::ask_patiently`] asks again, and the pause between its questions.
const PATIENCE: Duration = Duration::from_secs(5);
const PATIENT_INTERVAL: Duration = Duration::from_millis(300);
/// The number of ended jobs that are looked at, unless the caller sets a limit.
const ENDED_JOBS: u64 = 100;
/// The percentage of its WAL budget at which a hold is reported.
const LOG_PERCENT: u64 = 80;
/// The retained bytes of WAL at which a slot without a hold is reported. Nothing drops such a slot
/// automatically.
const FOREIGN_SLOT_WARNING_BYTES: u64 = 1 << 30;
/// The age after which a hold on a member's former server is reported.
const LEFT_BEHIND_SECONDS: f64 = 3600.0;
/// How long a restore that could not be undone is reported.
const NOT_UNDONE: Millis = Millis(24 * 3600 * 1000);
/// How long a job must wait before it is reported. Most outages end sooner.
const LONG_WAIT: Millis = Millis(5 * 60 * 1000);

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The state may be intended or is not urgent: a source is new, a schedule was paused, or one
    /// of three coordinators is down.
    Warning,
    /// Something is not protected as it should be.
    Critical,
}

impl Level {
    /// Every level, for tables.
    pub const ALL: [Self; 2] = [Self::Warning, Self::Critical];
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        })
    }
}

/// A problem that needs attention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// How urgent it is.
    pub level: Level,
    /// A description of the problem and the affected object.
    pub what: String,
    /// When the problem began, if known.
    pub since: Option<Timestamp>,
    /// The remedy, usually a command.
    pub remedy: String,
}

/// The state that a cluster reports about itself.
#[derive(Debug, Clone, Default)]
pub struct Health {
    /// The coordinators, workers and holds.
    pub status: v1::ClusterStatusResponse,
    /// The sources, with the latest time to which they can be restored.
    pub sources: Vec<v1::Source>,
    /// Schedules.
    pub schedules: Vec<v1::Schedule>,
    /// The requested jobs, or `None` if the cluster did not return them.
    pub jobs: Option<Vec<v1::Job>>,
    /// The errors that explain any missing data.
    pub unanswered: Vec<Fault>,
}

impl Health {
    /// Queries a cluster. Sources and schedules are unavailable without a leader. If `jobs` has no
    /// limit, it gets one that leaves room for all unfinished jobs.
    ///
    /// # Errors
    /// No coordinator responds.
    pub async fn ask(api: &dyn ControlApi, mut jobs: v1::ListJobsRequest) -> Result<Self, Fault> {
        let mut health = Self {
            status: api.cluster_status().await?,
            ..Self::default()
        };
        if jobs.limit == 0 {
            let unfinished = health.status.jobs_running + health.status.jobs_paused;
            jobs.limit = u32::try_from(unfinished + ENDED_JOBS).unwrap_or(u32::MAX);
        }
        if health.status.leader == 0 {
            let jobs = in_time(api.list_jobs(jobs)).await;
            health.jobs = jobs.ok().map(|list| list.jobs);
            return Ok(health);
        }
        let (sources, schedules, jobs) = tokio::join!(
            in_time(api.list_sources()),
            in_time(api.list_schedules()),
            in_time(api.list_jobs(jobs))
        );
        match sources {
            Ok(list) => health.sources = list.sources,
            Err(fault) => health.unanswered.push(fault),
        }
        match schedules {
            Ok(list) => health.schedules = list.schedules,
            Err(fault) => health.unanswered.push(fault),
        }
        match jobs {
            Ok(list) => health.jobs = Some(list.jobs),
            Err(fault) => health.unanswered.push(fault),
        }
        Ok(health)
    }

    /// Like [`Self::ask`], but asks again for a few seconds while a database is just behind, or
    /// a leader is just new. For callers that ask once, and then act on the answer.
    ///
    /// # Errors
    /// No coordinator responds.
    pub async fn ask_patiently(api: &dyn ControlApi) -> Result<Self, Fault> {
        let mut health = Self::ask(api, v1::ListJobsRequest::default()).await?;
        let asking_again = async {
            while health.may_improve_soon() {
                tokio::time::sleep(PATIENT_INTERVAL).await;
                health = Self::ask(api, v1::ListJobsRequest::default()).await?;
            }
            Ok::<(), Fault>(())
        };
        if let Ok(Err(fault)) = tokio::time::timeout(PATIENCE, Box::pin(asking_again)).await {
            return Err(fault);
        }
        Ok(health)
    }

    /// Returns all problems but acknowledged warnings, the most urgent first. With `max_age`,
    /// includes sources whose latest restorable time is older than that.
    #[must_use]
    pub fn problems(&self, now: Timestamp, max_age: Option<Millis>) -> Vec<Problem> {
        let mut problems = self.evaluate(now, max_age).all;
        problems.retain(|problem| self.acknowledged_until(problem, now).is_none());
        problems.sort_by_key(|problem| std::cmp::Reverse(problem.level));
        problems
    }

    /// Rewords some problems for people, with the labels of schedules. That changes their ids.
    pub fn show_labels(&self, problems: &mut Vec<Problem>) {
        for problem in problems.iter_mut() {
            problem.what = show_labels(&self.schedules, &problem.what);
            problem.remedy = show_labels(&self.schedules, &problem.remedy);
        }
        // Both schedules of a pair have one label.
        problems.dedup_by(|one, other| (&one.what, &one.remedy) == (&other.what, &other.remedy));
    }

    fn evaluate(&self, now: Timestamp, max_age: Option<Millis>) -> Problems {
        if self.has_moves() {
            let mut found = self.without_moves().evaluate(now, max_age);
            for source in &self.sources {
                self.check_moves(source, &mut found);
            }
            return found;
        }
        let mut found = Problems::default();
        self.check_coordinators(&mut found);
        if self.status.leader != 0 {
            self.check_workers(&mut found);
            self.check_paused_jobs(&mut found);
            // A follower is the first to notice a server or store that fails, and so names the cause.
            self.check_followers(&mut found);
            self.check_lags(&mut found);
            self.check_logins(&mut found);
            self.check_protection(&mut found, now, max_age);
            self.check_schedules(&mut found);
            self.check_jobs(&mut found, now);
            self.check_standbys(&mut found);
            self.check_large_changes(&mut found, now);
            self.check_lost_commits(&mut found, now);
            self.check_new_databases(&mut found);
            self.check_holds(&mut found);
            self.check_channels(&mut found);
            self.check_clocks(&mut found);
            // This comes late, because it reports what no other check has.
            self.check_databases(&mut found);
            // These do not put production at risk by themselves, and so follow the others of their level.
            for schedule in &self.schedules {
                copy::report(schedule, &mut found);
                restore_test::report(schedule, &mut found);
                refresh::report(schedule, &self.schedules, &mut found);
            }
        }
        found
    }

    fn check_protection(&self, found: &mut Problems, now: Timestamp, max_age: Option<Millis>) {
        for source in &self.sources {
            let name = &source.name;
            if source.protection.is_empty()
                && !self.is_scratch(name)
                && !self.is_second_name(source)
            {
                found.warning(
                    format!("source {name} has no backup"),
                    self.first_backup(name),
                );
            }
            for part in &source.protection {
                let part_name = part_name(name, part);
                if part.damaged_job != 0 {
                    found.critical(
                        format!("the newest backup of {part_name} is damaged in its store"),
                        format!(
                            "holdfast job show {}; a new full backup mends that, and a schedule takes it by itself",
                            part.damaged_job
                        ),
                    );
                    found.alert_damage(name, part);
                }
                for compared in part
                    .comparisons
                    .iter()
                    .filter(|comparison| !comparison.differed_at.is_empty())
                {
                    found.add(
                        Level::Warning,
                        format!(
                            "the backups of database {} of {name} differed from the server",
                            compared.database.escape_debug()
                        ),
                        &compared.differed_at,
                        "the backup of that time has mended the difference, and names the \
                         tables; a restore to an earlier time warns if those tables are \
                         affected"
                            .to_owned(),
                    );
                    found.alert_difference(name, compared);
                }
                if part.incomplete_job != 0 {
                    // The problem may be a difference, which that backup has mended.
                    let has_differed = part
                        .comparisons
                        .iter()
                        .any(|comparison| !comparison.differed_at.is_empty());
                    let state = if has_differed {
                        "has problems"
                    } else {
                        "is incomplete"
                    };
                    found.warning(
                        format!("the newest backup of {part_name} {state}"),
                        format!("holdfast job show {}", part.incomplete_job),
                    );
                    if !has_differed {
                        found.alert_unprotected(name, &names(part).join(" "));
                    }
                }
                if let Some(until) = restorable_until(source, part)
                    && let Some(most) = max_age
                    && now.since(until) > most
                {
                    let age = Age(Millis(now.since(until).0 / 60_000 * 60_000));
                    found.add(
                        Level::Critical,
                        format!("the newest backup of {part_name} is {age} old"),
                        &until.to_string(),
                        format!("holdfast backup {name} INTO URI"),
                    );
                }
            }
        }
    }

    /// Returns whether a source receives restore tests or refreshes, or has a standby, and has no schedule of its own.
    fn is_scratch(&self, source: &str) -> bool {
        let mut tests = self
            .schedules
            .iter()
            .flat_map(|schedule| schedule.restore_test.iter().chain(&schedule.refresh));
        let standbys = crate::standbys::list_standbys(self.jobs.as_deref().unwrap_or_default());
        (tests.any(|test| test.into_source == source)
            || standbys.iter().any(|(job, _)| job.source == source))
            && !self.has_promoted(source)
            && self
                .schedules
                .iter()
                .all(|schedule| schedule.source != source)
    }

    /// Returns whether a standby on a source has become a live database.
    fn has_promoted(&self, source: &str) -> bool {
        let mut jobs = self.jobs.iter().flatten();
        jobs.any(|job| {
            job.source == source
                && crate::standbys::is_promotion(job)
                && job.is_in(JobState::Succeeded)
        })
    }

    /// Returns the remedy for a source that has no backup yet.
    fn first_backup(&self, source: &str) -> String {
        let mut schedules = self
            .schedules
            .iter()
            .filter(|schedule| schedule.source == source);
        if let Some(job) = schedules
            .clone()
            .find_map(|schedule| schedule.running.first())
        {
            return format!("the first backup is running: holdfast job show {job}");
        }
        match schedules.find(|schedule| !schedule.next_run.is_empty()) {
            Some(schedule) => format!(
                "the first backup is due at {}; to take the backup now: holdfast schedule run {}",
                schedule.next_run, schedule.id
            ),
            None if self.has_promoted(source) => format!(
                "its promoted database takes writes now: holdfast schedule add {source} INTO URI --recurring @hourly --recovery-point 10s"
            ),
            None => format!(
                "holdfast schedule add {source} INTO URI --recurring @daily; if the source \
                 needs no backup: holdfast source remove {source}"
            ),
        }
    }

    /// Returns whether this job is already reported as the job of an incomplete backup.
    fn is_incomplete(&self, job: u64) -> bool {
        let mut parts = self.sources.iter().flat_map(|source| &source.protection);
        job != 0 && parts.any(|part| part.incomplete_job == job)
    }

    fn check_schedules(&self, found: &mut Problems) {
        for schedule in &self.schedules {
            self.check_losses(schedule, found);
            let id = schedule.id;
            let name = format!("schedule {id} ({})", schedule.label);
            let state = match schedule.state_cause() {
                "" => String::new(),
                cause => format!(": {cause}"),
            };
            if !schedule.overdue_since.is_empty() {
                let source = &schedule.source;
                let wait = self.describe_running_wait(&schedule.running);
                found.add(
                    Level::Critical,
                    match schedule.state.as_str() {
                        "" => format!("{name}: backups of source {source} are overdue{wait}"),
                        state => {
                            format!("{name}: {state}; backups of source {source} are overdue{wait}")
                        }
                    },
                    &schedule.overdue_since,
                    format!("holdfast job list --all --schedule {id}"),
                );
                found.alert_schedule(Event::Overdue, schedule);
            } else if schedule.waiting {
                // The schedule waits for another job, or for a full in progress.
            } else if schedule.is_paused() {
                let what = format!("{name} is paused{state}");
                let remedy = format!("holdfast schedule resume {id}");
                if schedule.on_execution_failure == "pause" && !state.is_empty() {
                    found.critical(what, remedy)
                } else {
                    found.warning(what, remedy)
                }
                found.alert_state(schedule);
                if self.has_missed_interval(schedule) {
                    found.alert_schedule(Event::Unprotected, schedule);
                }
            } else if !state.is_empty() && !self.is_incomplete(schedule.last_job) {
                found.warning(
                    format!("{name}{state}"),
                    format!("holdfast job list --all --schedule {id}"),
                );
                found.alert_state(schedule);
            }
        }
    }

    /// Returns a clause that says what the first of these backups waits for, if it waits.
    fn describe_running_wait(&self, running: &[u64]) -> String {
        let mut jobs = self.jobs.iter().flatten();
        let backup = jobs.find(|job| running.first() == Some(&job.id));
        match backup.and_then(|backup| backup.waits.first()) {
            Some(wait) => format!(
                "; the backup waits{}: {}",
                for_whom(wait),
                describe_error(wait)
            ),
            None => String::new(),
        }
    }

    /// Reports that a schedule's source was emptied or replaced, or that the leader cannot tell.
    fn check_losses(&self, schedule: &v1::Schedule, found: &mut Problems) {
        let source = &schedule.source;
        let has_backup = !schedule.newest_backup.is_empty();
        if schedule.losses_unknown && has_backup && !self.status.leader_unheard {
            found.warning(
                format!(
                    "the leader has not been able to read {}, so it cannot tell whether source \
                     {source} has lost its data",
                    schedule.into
                ),
                "check that the store can be reached from the coordinators",
            );
        }
        if schedule.losses.is_empty() {
            return;
        }
        found.critical(
            format!(
                "source {source} was emptied or replaced: {}",
                schedule.losses.join("; ")
            ),
            format!(
                "restore that state; or if the change was intended: holdfast backups confirm {}",
                schedule.into
            ),
        );
        found.alert_schedule(Event::Loss, schedule);
    }

    fn check_paused_jobs(&self, found: &mut Problems) {
        for job in self.jobs.iter().flatten() {
            let id = job.id;
            let kind = &job.kind;
            if job.is_in(JobState::Paused) {
                let why = match job.pause_reason.as_str() {
                    "" => String::new(),
                    why => format!(": {why}"),
                };
                found.warning(
                    format!("job {id} ({kind}) is paused{why}"),
                    format!("holdfast job resume {id}, or holdfast job cancel {id}"),
                );
            }
        }
    }

    fn check_jobs(&self, found: &mut Problems, now: Timestamp) {
        copy::report_jobs(self.jobs.as_deref().unwrap_or_default(), now, found);
        for job in self.jobs.iter().flatten() {
            let id = job.id;
            let kind = &job.kind;
            if job.is_in(JobState::Paused) {
                continue;
            }
            if job.is_in(JobState::RevertFailed) {
                let ended = time(&job.finished).unwrap_or(now);
                if now.since(ended) <= NOT_UNDONE {
                    found.add(
                        Level::Warning,
                        format!(
                            "job {id} ({kind}) failed, and its changes could not be rolled back"
                        ),
                        &job.finished,
                        format!("holdfast job show {id}"),
                    );
                }
            } else if let Some(wait) = long_wait(job, now) {
                let limit = match wait.gives_up.as_str() {
                    "" => String::new(),
                    time => format!("the job fails at {time} if this continues; "),
                };
                found.add(
                    Level::Warning,
                    format!(
                        "job {id} ({kind}) waits{}: {}",
                        for_whom(wait),
                        describe_error(wait)
                    ),
                    &wait.since,
                    format!("{limit}holdfast job show {id}"),
                );
            }
        }
    }

    fn check_holds(&self, found: &mut Problems) {
        for hold in &self.status.holds {
            let id = hold.id;
            // A server that is gone has no disk to fill, and its slot is dropped if it returns.
            let mut failures = hold.failed_checks.iter();
            let refusal =
                failures.find(|check| check.find_error_kind() != Some(FaultKind::Unreachable));
            if let Some(refusal) = refusal
                && !hold.left_on.is_empty()
                && hold.age_seconds > LEFT_BEHIND_SECONDS
            {
                found.warning(
                    format!(
                        "the history that Holdfast retains on the former server {} cannot be \
                         released, and may fill that server's disk; the error: {}",
                        hold.left_on,
                        printable(&refusal.error)
                    ),
                    format!("drop its slots that begin with holdfast_ there, then: holdfast hold remove {id}"),
                );
            }
            for member in &hold.missing_on {
                let server = name_server(member);
                found.warning(
                    format!(
                        "the replication slot of a chain is missing on {server} of source {}: \
                         no incremental can follow",
                        hold.source
                    ),
                    format!(
                        "check the server's address, or take a full backup of source {}; \
                         `holdfast hold list` shows the chain under the number {id}",
                        hold.source
                    ),
                );
                found.alert_hold(Event::ChainEnded, hold, member);
            }
            for standing in &hold.standings {
                let kept = standing.wal_retained_bytes;
                let most = standing.wal_budget_bytes;
                if most == 0 || kept / most.div_ceil(100) < LOG_PERCENT {
                    continue;
                }
                found.warning(
                    format!(
                        "a replication slot retains {} of WAL on {} of source {}, and will be \
                         dropped at {}, which ends the chain",
                        ByteCount(kept),
                        name_server(&standing.member),
                        hold.source,
                        ByteCount(most)
                    ),
                    format!(
                        "back up source {} soon, or more often; `holdfast hold list` shows the \
                         slot under the number {id}",
                        hold.source
                    ),
                );
                found.alert_hold(Event::LogBudget, hold, &standing.member);
            }
        }
        for foreign in &self.status.foreign_slots {
            let source = &foreign.source;
            let Some(slot) = &foreign.slot else { continue };
            if slot.active || slot.wal_retained_bytes < FOREIGN_SLOT_WARNING_BYTES {
                continue;
            }
            found.warning(
                format!(
                    "replication slot {} on {} of source {source} retains {} of WAL, and this \
                     cluster does not use the slot",
                    slot.name,
                    name_server(&slot.member),
                    ByteCount(slot.wal_retained_bytes)
                ),
                format!("drop the slot, unless another cluster needs it; holdfast source check {source} shows how"),
            );
        }
    }
}

/// The problems found so far.
#[derive(Debug, Default)]
struct Problems {
    all: Vec<Problem>,
    alerts: Vec<Alert>,
}

impl Problems {
    fn add(&mut self, level: Level, what: String, since: &str, remedy: String) {
        self.all.push(Problem {
            level,
            what,
            since: time(since),
            remedy,
        });
    }

    fn warning(&mut self, what: String, remedy: impl Into<String>) {
        self.add(Level::Warning, what, "", remedy.into());
    }

    fn critical(&mut self, what: impl Into<String>, remedy: impl Into<String>) {
        self.add(Level::Critical, what.into(), "", remedy.into());
    }
}

/// Awaits a response with a timeout.
async fn in_time<T>(answer: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
    match tokio::time::timeout(HEALTH_QUERY_TIMEOUT, answer).await {
        Ok(answer) => answer,
        Err(_) => Err(Fault::new(
            ErrorCode::DeadlineExceeded,
            format!("no answer within {} s", HEALTH_QUERY_TIMEOUT.as_secs()),
        )),
    }
}

/// Returns whether the backups of `one` include everything in `other`.
fn has_all(one: &v1::Protection, other: &v1::Protection) -> bool {
    let one = names(one);
    let other = names(other);
    let is_there = |name: &String| {
        let database = name.split('.').next().unwrap_or_default();
        one.iter()
            .any(|covered| covered == name || covered == database)
    };
    one.is_empty() || !other.is_empty() && other.iter().all(is_there)
}

/// Returns the databases or tables that a backup covers. An empty list means the whole source.
fn names(part: &v1::Protection) -> &[String] {
    match &part.target {
        Some(target) if target.tables.is_empty() => &target.databases,
        Some(target) => &target.tables,
        None => &[],
    }
}

/// Describes a source or a part of it.
fn part_name(source: &str, part: &v1::Protection) -> String {
    match names(part) {
        [] => format!("source {source}"),
        [one] => format!("{one} of source {source}"),
        [first, others @ ..] => format!("{first} and {} more of source {source}", others.len()),
    }
}

/// Returns a wait of the job that is long enough to report. A coordinator with a full disk is
/// reported separately.
fn long_wait(job: &v1::Job, now: Timestamp) -> Option<&v1::JobWait> {
    let mut waits = job.waits.iter().filter(|wait| wait.party != "coordinator");
    waits.find(|wait| time(&wait.since).is_some_and(|since| now.since(since) >= LONG_WAIT))
}

fn for_whom(wait: &v1::JobWait) -> String {
    match (wait.party.as_str(), wait.name.as_str()) {
        ("", _) => String::new(),
        ("member", "") => " for a server".to_owned(),
        ("member", name) => format!(" for {}", name_server(name)),
        (party, "") => format!(" for a {party}"),
        (party, name) => format!(" for {party} {name}"),
    }
}

/// Returns the error of a wait, for a sentence that has already named the party.
fn describe_error(wait: &v1::JobWait) -> String {
    let prefix = format!("{}: ", name_server(&wait.name));
    wait.error.trim_start_matches(prefix.as_str()).to_owned()
}

/// Parses a protocol time, which is RFC 3339 or empty.
fn time(text: &str) -> Option<Timestamp> {
    text.parse().ok()
}

#[cfg(test)]
mod tests;
