//! The operator that creates, pauses, resumes, alters and runs schedules while faults occur. After
//! the faults end, each schedule must produce a fresh backup within two of its intervals, without
//! help. It then runs once more, and that backup must succeed.

use holdfast_client::{ControlApi, GrpcClient, v1};
use holdfast_env::Env;
use holdfast_types::{Fault, Millis, Timestamp};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

use crate::config::Config;
use crate::operator::describe_recovery_point;
use crate::oracle::judge;
use crate::outcome::Failure;
use crate::places::{LOG_SOURCE, LOG_TIMETABLE, SOURCE, TIMETABLE};
use crate::scenario::Scenario;
use crate::script::{Script, surely};
use crate::stage::{RunProgress, Stage};
use crate::trace;

/// The delay between two requests, in milliseconds.
const PAUSE: std::ops::RangeInclusive<u64> = 500..=6_000;
/// The delay before the first full backup is due, in milliseconds.
const FIRST: std::ops::RangeInclusive<u64> = 500..=15_000;
/// The interval between two polls for a new run.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The time within which a requested run must begin when there are no faults.
const BEGINS: Duration = Duration::from_secs(60);
const EACH_MINUTE: &str = "* * * * *";
/// The time within which a schedule that is due every minute must have a fresh backup: two
/// intervals plus the duration of a backup.
const FRESH: Duration = Duration::from_secs(150);
/// The state of an incremental schedule that has no full backup yet.
const WAITING: &str = "Waiting for initial backup to complete";

/// The operator that creates and changes schedules.
#[derive(Debug)]
pub(crate) struct ScheduleOperator {
    client: GrpcClient,
    env: Env,
    config: Config,
    progress: RunProgress,
    rng: StdRng,
}

impl ScheduleOperator {
    /// Creates the operator. `client` must cover all coordinators.
    pub(crate) fn new(
        client: GrpcClient,
        env: Env,
        config: Config,
        progress: RunProgress,
        seed: u64,
    ) -> Self {
        Self {
            client,
            env,
            config,
            progress,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Runs until the faults end. Schedules that do not exist by then are not created.
    pub(crate) async fn work(mut self) -> Result<(), Failure> {
        let mut to_create = vec![(SOURCE, TIMETABLE)];
        if self.config.log_source {
            to_create.push((LOG_SOURCE, LOG_TIMETABLE));
        }
        if self.promises_recovery_point() {
            to_create.retain(|(source, _)| *source == LOG_SOURCE);
        }
        while self.progress.stage() == Stage::Chaos {
            let done = match to_create.last() {
                Some((source, into)) => {
                    let made = self.create(source, into).await;
                    if made.is_ok() {
                        to_create.pop();
                    }
                    made
                }
                None if self.promises_recovery_point() => return Ok(()),
                None => self.change().await,
            };
            if let Err(fault) = done {
                judge(&fault)?;
                trace::event("user", format_args!("timekeeper: {fault}"));
            }
            let pause = self.rng.random_range(PAUSE);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
        Ok(())
    }

    /// Returns whether the operator makes one schedule with a recovery point, and leaves it alone.
    fn promises_recovery_point(&self) -> bool {
        self.config
            .scenario
            .is_some_and(Scenario::promises_recovery_point)
    }

    async fn create(&mut self, source: &str, into: &str) -> Result<(), Fault> {
        let first = Millis(self.rng.random_range(FIRST));
        let (into, more_into) = self.config.stores_to_write(into);
        let mut request = v1::CreateScheduleRequest {
            label: source.to_owned(),
            // Makes a retry after a lost response idempotent.
            if_not_exists: true,
            source: source.to_owned(),
            into,
            more_into,
            revision_history: self.rng.random_bool(0.5),
            recurring: EACH_MINUTE.to_owned(),
            full_backup: "@hourly".to_owned(),
            first_run: self.env.clock.now().plus(first).to_string(),
            on_execution_failure: self.word(&["", "retry", "reschedule", "pause"]),
            on_previous_running: self.word(&["", "start", "skip", "wait"]),
            ..v1::CreateScheduleRequest::default()
        };
        if self.promises_recovery_point() {
            let given = vec![describe_recovery_point()];
            request.options = Some(v1::JobOptions { given });
            // A schedule that a failure has paused would promise nothing.
            request.on_execution_failure.clear();
        }
        trace::event("user", format_args!("timekeeper: schedule of {source}"));
        self.client.create_schedule(request).await?;
        self.progress.mark("schedules made");
        Ok(())
    }

    fn word(&mut self, words: &[&str]) -> String {
        words
            .choose(&mut self.rng)
            .map(|word| (*word).to_owned())
            .unwrap_or_default()
    }

    /// Pauses, resumes, runs or changes one of the schedules.
    async fn change(&mut self) -> Result<(), Fault> {
        let all = self.client.list_schedules().await?.schedules;
        let Some(schedule) = all.choose(&mut self.rng) else {
            return Ok(());
        };
        let verb = match (schedule.status.as_str(), self.rng.random_range(0..10)) {
            ("PAUSED", ..8) => "resume",
            (_, ..3) => "pause",
            (_, 3..7) => "run",
            _ => {
                let request = v1::AlterScheduleRequest {
                    schedule: schedule.id,
                    recurring: Some(self.word(&[EACH_MINUTE, "*/2 * * * *"])),
                    revision_history: Some(self.rng.random_bool(0.5)),
                    ..v1::AlterScheduleRequest::default()
                };
                trace::event("user", format_args!("timekeeper: alter {}", schedule.id));
                self.client.alter_schedule(request).await?;
                self.progress.mark("schedules altered");
                return Ok(());
            }
        };
        trace::event("user", format_args!("timekeeper: {verb} {}", schedule.id));
        let request = v1::ControlScheduleRequest {
            schedule: schedule.id,
            verb: verb.to_owned(),
        };
        self.client.control_schedule(request).await?;
        self.progress.mark("schedules controlled");
        Ok(())
    }
}

/// Checks that, after the faults end, each schedule has a newer backup within two of its intervals,
/// whatever happened to its chain. Resumes schedules that the operator or a failure paused. Skips
/// incremental schedules whose first full was cancelled, because they wait for the next one.
pub(crate) async fn have_fresh_backups(script: &Script) -> Result<(), Failure> {
    let healed = script.env.clock.now();
    let began = trace::now();
    loop {
        let mut all = surely(|| script.client.list_schedules()).await?.schedules;
        all.retain(|schedule| schedule.state != WAITING);
        for paused in all.iter().filter(|schedule| schedule.status == "PAUSED") {
            control(script, paused.id, "resume").await?;
        }
        // Full schedules are rarely due.
        all.retain(|schedule| {
            schedule.backup_type == "INCREMENTAL" && !is_later(&schedule.newest_backup, healed)
        });
        if all.is_empty() {
            return Ok(());
        }
        // Shorten long intervals, because idle time is also expensive to simulate.
        for seldom in all
            .iter()
            .filter(|schedule| schedule.recurrence != EACH_MINUTE)
        {
            let request = v1::AlterScheduleRequest {
                schedule: seldom.id,
                recurring: Some(EACH_MINUTE.to_owned()),
                ..v1::AlterScheduleRequest::default()
            };
            surely(|| script.client.alter_schedule(request.clone())).await?;
        }
        let waited = trace::now().saturating_sub(began);
        if let (true, Some(stale)) = (waited > FRESH, all.first()) {
            return Err(Failure::Liveness(format!(
                "L1: schedule {} has no fresh backup {waited:?} after the last fault: {stale:?}",
                stale.id
            )));
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

fn is_later(backup: &str, than: Timestamp) -> bool {
    backup.parse().is_ok_and(|end: Timestamp| end > than)
}

/// Returns the time allowed for all schedules to produce fresh backups.
pub(crate) fn wait(config: &Config) -> Duration {
    if config.schedules {
        FRESH
    } else {
        Duration::ZERO
    }
}

/// Runs each full schedule once more after the faults end, and checks that its backup succeeds.
/// Then drops all schedules, so that only the last incrementals of their chains still start.
pub(crate) async fn run_each_and_drop(script: &Script) -> Result<(), Failure> {
    let all = surely(|| script.client.list_schedules()).await?.schedules;
    for schedule in all.iter().filter(|schedule| schedule.backup_type == "FULL") {
        if schedule.status == "PAUSED" {
            control(script, schedule.id, "resume").await?;
        }
        control(script, schedule.id, "run").await?;
        let job = begun_after(script, schedule).await?;
        script.succeed(job, "scheduled backup").await?;
        script.progress.mark("schedules served");
    }
    // Dropping the full schedule of a pair also drops the incremental one.
    for schedule in surely(|| script.client.list_schedules()).await?.schedules {
        control(script, schedule.id, "drop").await?;
    }
    Ok(())
}

/// Returns whether the log-based source still keeps its log for a chain of its schedule.
pub(crate) async fn has_slots(script: &Script) -> Result<bool, Failure> {
    if !script.config.schedules {
        return Ok(false);
    }
    let holds = surely(|| script.client.cluster_status()).await?.holds;
    Ok(holds.iter().any(|hold| hold.collection == LOG_TIMETABLE))
}

async fn control(script: &Script, schedule: u64, verb: &str) -> Result<(), Failure> {
    let request = v1::ControlScheduleRequest {
        schedule,
        verb: verb.to_owned(),
    };
    let done = surely(|| async {
        match script.client.control_schedule(request.clone()).await {
            // The schedule was already dropped with its pair.
            Err(fault) if verb == "drop" && fault.code == holdfast_types::ErrorCode::NotFound => {
                Ok(())
            }
            other => other.map(|_| ()),
        }
    });
    done.await
}

/// Waits for the first run after `before`, and returns its job.
async fn begun_after(script: &Script, before: &v1::Schedule) -> Result<u64, Failure> {
    let deadline = trace::now() + BEGINS;
    loop {
        script
            .progress
            .doing(format!("waiting for a run of schedule {}", before.id));
        let all = surely(|| script.client.list_schedules()).await?.schedules;
        let now = all.into_iter().find(|schedule| schedule.id == before.id);
        match now {
            Some(now) if now.last_job != before.last_job && now.last_job != 0 => {
                return Ok(now.last_job);
            }
            Some(_) if trace::now() < deadline => {}
            now => {
                return Err(Failure::Liveness(format!(
                    "L1: schedule {} did not run after all faults were healed: {now:?}",
                    before.id
                )));
            }
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}
