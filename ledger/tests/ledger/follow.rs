//! Follow jobs, which the ledger starts and ends by itself, and the incrementals that they start.

use holdfast_ledger::{
    Action, Command, Effect, FollowedDatabase, Job, LayerRecord, Ledger, ReportBody, ReportOutcome,
    TaskView,
};
use holdfast_types::{
    AlertRule, BackupOptions, BackupSpec, ByteCount, ControlVerb, DeletionBurst, ErrorCode,
    Fallback, Fault, Hlc, HoldId, HoldUse, JobId, JobKind, JobSpec, JobState, LargeChange, LogGap,
    LogReport, Millis, RequestKey, ScheduleChange, ScheduleId, TimeRequest, Timestamp,
};

use crate::logged::{SOURCE, finish, full, on, run, world};
use crate::specs::{self, hlc};
use crate::world::{World, plan_of};

/// A report about the database `shop`, whose log ends at `end`.
pub(crate) fn report(base: Hlc, end: u64, needs_layer: bool) -> ReportBody {
    let gap = LogGap {
        object: "public.orders".to_owned(),
        reason: "dropped".to_owned(),
        until: Timestamp::from_millis(end),
    };
    ReportBody::Collected(Box::new(LogReport {
        database: "shop".to_owned(),
        base,
        end,
        until: Timestamp::from_millis(end * 1000),
        written: ByteCount(10),
        gaps: vec![gap; usize::from(needs_layer) * 20],
        gaps_total: u64::from(needs_layer) * 20,
        needs_layer,
        error: None,
        error_kind: None,
        complete_until: None,
        hindrance: None,
        large_changes: Vec::new(),
        open_transaction: None,
    }))
}

fn followed(mut spec: BackupSpec, seconds: u64) -> BackupSpec {
    spec.options.recovery_point = Some(Millis(seconds * 1000));
    spec
}

/// A chain that is being followed.
struct FollowedChain {
    world: World,
    layer: LayerRecord,
    hold: HoldId,
    job: JobId,
    /// The leases of both members.
    tasks: Vec<TaskView>,
}

impl FollowedChain {
    fn new() -> Self {
        let mut world = world();
        world.now = hlc(30).wall;
        let layer = run(&mut world, followed(full(10), 10), [(20, 20); 4]);
        let hold = world.ledger.holds().next().expect("a hold").id;
        let job = world.ledger.follower(hold).expect("a follower").id();
        world.done(Action::StartJob { job });
        let tasks = world.lease_all(job);
        assert_eq!(tasks.len(), 2, "one task for each member");
        Self {
            world,
            layer,
            hold,
            job,
            tasks,
        }
    }

    fn report(&mut self, end: u64, needs_layer: bool) {
        let body = report(self.layer.end, end, needs_layer);
        self.world.accepted(&self.tasks[0], body);
    }

    fn shop(&self) -> FollowedDatabase {
        let job = self.world.ledger.job(self.job).expect("the job");
        let mut databases = job.followed();
        let shop = databases.find(|(member, name, _)| *member == 0 && *name == "shop");
        shop.expect("the database").2.clone()
    }

    /// Returns the backup that has not ended, if there is one.
    fn backup(&self) -> Option<&Job> {
        let mut jobs = self.world.ledger.jobs();
        jobs.find(|job| job.kind() == JobKind::Backup && !job.state().is_terminal())
    }

    fn follower(&self) -> Option<JobId> {
        self.world.ledger.follower(self.hold).map(Job::id)
    }
}

/// Returns the commands of the fixture: a follow job with a gap, an automatic incremental that
/// reads its log, and a database with an error.
pub(crate) fn commands() -> Vec<Command> {
    let mut chain = FollowedChain::new();
    chain.report(25, true);
    assert!(chain.backup().is_some());
    let mut failure = report(chain.layer.end, 24, false);
    if let ReportBody::Collected(report) = &mut failure {
        report.error = Some("the store is unreachable".to_owned());
    }
    chain.world.accepted(&chain.tasks[1], failure);
    let log = chain.world.log.into_iter();
    log.map(|(_, command)| command).collect()
}

/// A report with a complete point, or with an error instead.
fn point_report(chain: &FollowedChain, point: Option<u64>, error: Option<&str>) -> ReportBody {
    let mut body = report(chain.layer.end, 30, false);
    if let ReportBody::Collected(report) = &mut body {
        report.complete_until = point.map(Timestamp::from_millis);
        report.hindrance = point.map(|_| "public.events is locked".to_owned());
        report.error = error.map(str::to_owned);
    }
    body
}

/// Returns the commands of a follower that finds a burst of deletions.
pub(crate) fn burst_commands() -> Vec<Command> {
    let mut chain = FollowedChain::new();
    let level = 5;
    chain.world.done(Action::RaiseLevel { level });
    let mut body = report(chain.layer.end, 30, false);
    if let ReportBody::Collected(report) = &mut body {
        report.large_changes = vec![LargeChange {
            time: Timestamp::from_millis(29_000),
            transaction: None,
            what: "deleted at least 1200 rows of public.orders".to_owned(),
            burst: Some(DeletionBurst {
                table: "public.orders".to_owned(),
                since: Timestamp::from_millis(25_000),
            }),
        }];
    }
    chain.world.accepted(&chain.tasks[0], body);
    let log = chain.world.log.into_iter();
    log.map(|(_, command)| command).collect()
}

/// Returns the commands of a follower that makes complete points.
pub(crate) fn point_commands() -> Vec<Command> {
    let mut chain = FollowedChain::new();
    chain.world.done(Action::RaiseLevel { level: 2 });
    let body = point_report(&chain, Some(29_000), None);
    chain.world.accepted(&chain.tasks[0], body);
    let mut spec = specs::restore("app", &["eu"]);
    if let JobSpec::Restore(restore) = &mut spec {
        restore.resolved.fallback = Some(Fallback {
            points: Vec::new(),
            recovery_point: Millis(10_000),
            request: TimeRequest::Latest,
        });
    }
    assert!(!chain.world.submission(spec.clone()).is_new());
    chain.world.submit(spec);
    let log = chain.world.log.into_iter();
    log.map(|(_, command)| command).collect()
}

#[test]
fn no_report_takes_back_a_complete_point() {
    let mut chain = FollowedChain::new();
    let point = Some(Timestamp::from_millis(29_000));
    for (reported, error, expected) in [
        (Some(29_000), None, point),
        (None, Some("the server is gone"), point),
        (None, None, point),
    ] {
        let body = point_report(&chain, reported, error);
        chain.world.accepted(&chain.tasks[0], body);
        assert_eq!(chain.shop().complete_until, expected);
    }
}

#[test]
fn neither_a_layer_nor_a_new_follower_changes_how_far_the_log_restores() {
    let mut chain = FollowedChain::new();
    let body = point_report(&chain, Some(29_000), None);
    chain.world.accepted(&chain.tasks[0], body);
    chain.report(50, true);
    let id = chain.backup().expect("an incremental").id();
    finish(&mut chain.world, id, [(40, 40); 4]);
    let mut failure = report(chain.layer.end, 0, false);
    if let ReportBody::Collected(report) = &mut failure {
        report.error = Some("the server is gone".to_owned());
    }
    chain.world.accepted(&chain.tasks[0], failure);
    let shop = chain.shop();
    assert_eq!(shop.complete_until, Some(Timestamp::from_millis(29_000)));
    assert_eq!(shop.until, Timestamp::from_millis(50_000));
    assert_eq!(shop.gaps_total, 20);
    assert!(shop.gaps[0].until > chain.layer.end.wall, "{shop:?}");
}

#[test]
fn a_backup_without_a_recovery_point_is_not_followed() {
    let mut world = world();
    run(&mut world, full(10), [(20, 20); 4]);
    assert_eq!(world.ledger.jobs().count(), 1);
    assert!(world.ledger.holds().all(|hold| !hold.has_log));
}

#[test]
fn reports_move_a_database_forwards_only() {
    let mut chain = FollowedChain::new();
    assert_eq!((chain.shop().end, chain.shop().until), (0, hlc(20).wall));
    chain.report(25, false);
    chain.report(23, false);
    assert_eq!((chain.shop().end, chain.shop().until), (25, hlc(25).wall));
    assert!(chain.backup().is_none());
    // The layer's position stays, because the next incremental starts there.
    let hold = chain.world.ledger.hold(chain.hold).expect("the hold");
    assert_eq!(hold.position, chain.layer.end);
}

#[test]
fn a_stale_follower_is_not_told_to_advance_the_hold() {
    let mut chain = FollowedChain::new();
    let stale = chain.tasks[0].clone();
    chain.world.expire("eu", 1, false);
    chain.world.register("eu", 1);
    chain.world.lease_all(chain.job);
    let body = report(chain.layer.end, 25, false);
    let outcome = chain.world.report(stale.id, stale.epoch, body);
    assert_eq!(outcome, ReportOutcome::Stale);
    assert_eq!(chain.shop().end, 0);
}

#[test]
fn followers_use_no_slots_and_cannot_finish() {
    let mut chain = FollowedChain::new();
    let mut workers = chain.world.ledger.workers();
    assert!(workers.all(|worker| worker.free_slots() == worker.slots));
    drop(workers);
    let task = chain.tasks[0].clone();
    let outcome = chain.world.report(task.id, task.epoch, plan_of(1));
    assert!(matches!(outcome, ReportOutcome::Refused(_)), "{outcome:?}");
}

#[test]
fn a_gap_starts_one_incremental_that_reads_the_log() {
    let mut chain = FollowedChain::new();
    chain.report(25, true);
    chain.report(26, true);
    assert_eq!(chain.shop().gaps.len(), LogReport::MAX_GAPS);
    assert_eq!(chain.world.ledger.jobs().count(), 3);
    let backup = chain.backup().expect("an incremental");
    let id = backup.id();
    let spec = backup.spec().as_backup().expect("a backup");
    let options = &spec.options;
    assert!(spec.uses_log && options.recovery_point.is_none());
    assert!(options.description.contains("public.orders"), "{options:?}");

    let layer = finish(&mut chain.world, id, [(40, 40); 4]);
    assert_eq!(layer.start, Some(chain.layer.end));
    assert_eq!(chain.follower(), Some(chain.job));
    assert_eq!((chain.shop().end, chain.shop().gaps_total), (26, 0));

    // A follower that has not seen the new layer asks for no further one.
    chain.world.now = chain.world.now.plus(Millis(60_000));
    chain.report(41, true);
    assert!(chain.backup().is_none());
    chain.layer = layer;
    chain.report(42, true);
    assert!(chain.backup().is_some());
}

#[test]
fn a_failed_incremental_is_not_repeated_at_once() {
    let mut chain = FollowedChain::new();
    chain.report(25, true);
    let job = chain.backup().expect("an incremental").id();
    let fault = Fault::internal("broken");
    chain.world.apply(Action::FailJob { job, fault });
    chain.world.now = chain.world.now.plus(Millis(590_000));
    chain.report(26, true);
    assert!(chain.backup().is_none());
    chain.world.now = chain.world.now.plus(Millis(10_000));
    chain.report(27, true);
    assert!(chain.backup().is_some());
}

#[test]
fn a_new_database_does_not_wait_long_after_a_failed_incremental() {
    let mut chain = FollowedChain::new();
    chain.world.done(Action::RaiseLevel { level: 5 });
    chain.report(25, true);
    let job = chain.backup().expect("an incremental").id();
    let fault = Fault::internal("broken");
    chain.world.apply(Action::FailJob { job, fault });
    chain.world.now = chain.world.now.plus(Millis(30_000));
    chain.report(26, true);
    assert!(chain.backup().is_none());

    let mut body = report(chain.layer.end, 27, true);
    if let ReportBody::Collected(report) = &mut body {
        report.gaps[0].object = LogGap::name_database("extra");
        report.gaps[0].reason = LogGap::NEW.to_owned();
    }
    chain.world.accepted(&chain.tasks[0], body);
    assert!(chain.backup().is_some());
}

#[test]
fn a_day_without_a_layer_starts_an_incremental() {
    let mut chain = FollowedChain::new();
    chain.world.now = chain.layer.end.wall.plus(Millis(24 * 3_600_000));
    chain.report(25, false);
    assert!(chain.backup().is_some());
}

#[test]
fn incrementals_read_the_log_even_after_the_follower_was_cancelled() {
    let mut chain = FollowedChain::new();
    chain.world.control(chain.job, ControlVerb::Cancel);
    for task in &chain.tasks {
        chain.world.accepted(task, ReportBody::Released);
    }
    assert_eq!(chain.world.state(chain.job), JobState::Canceled);
    let spec = on(&chain.layer, chain.hold, 35);
    let job = chain.world.submit(JobSpec::Backup(spec));
    let spec = chain.world.ledger.job(job).expect("the job").spec();
    assert!(spec.as_backup().is_some_and(|spec| spec.uses_log));
    finish(&mut chain.world, job, [(40, 40); 4]);
    assert_eq!(chain.follower(), None);
}

#[test]
fn only_a_backup_with_other_options_replaces_the_follower() {
    let mut chain = FollowedChain::new();
    let without_history = |spec| BackupSpec {
        history: false,
        ..spec
    };
    let same = followed(without_history(on(&chain.layer, chain.hold, 35)), 10);
    let layer = run(&mut chain.world, same, [(40, 40); 4]);
    let layer = run(&mut chain.world, on(&layer, chain.hold, 45), [(50, 50); 4]);
    assert_eq!(chain.follower(), Some(chain.job));
    let other = followed(without_history(on(&layer, chain.hold, 55)), 5);
    run(&mut chain.world, other, [(60, 60); 4]);
    assert_eq!(chain.world.state(chain.job), JobState::Succeeded);
    assert!(chain.follower().is_some_and(|job| job != chain.job));
}

#[test]
fn a_new_chain_takes_over_and_stops_the_old_follower() {
    let mut chain = FollowedChain::new();
    run(&mut chain.world, followed(full(35), 10), [(40, 40); 4]);
    assert_eq!(chain.world.state(chain.job), JobState::Succeeded);
    let pending = chain.world.ledger.pending_effects();
    let is_stop = |effect: &&Effect| matches!(effect, Effect::StopTask { .. });
    assert_eq!(pending.iter().filter(is_stop).count(), 2);
    let ledger = &chain.world.ledger;
    let followers = ledger.holds().filter_map(|hold| ledger.follower(hold.id));
    assert_eq!(followers.count(), 1);
}

#[test]
fn a_paused_follower_ends_with_its_hold() {
    let mut chain = FollowedChain::new();
    chain.world.control(chain.job, ControlVerb::Pause);
    for task in &chain.tasks {
        chain.world.accepted(task, ReportBody::Released);
    }
    assert_eq!(chain.world.state(chain.job), JobState::Paused);
    chain.world.done(Action::DropHold { hold: chain.hold });
    assert_eq!(chain.world.state(chain.job), JobState::Succeeded);
}

#[test]
fn a_follower_outlasts_a_permanent_error() {
    let mut chain = FollowedChain::new();
    let fault = Fault::precondition("wrong password");
    let body = ReportBody::FailedBy { party: None, fault };
    chain.world.accepted(&chain.tasks[0], body);
    assert_eq!(chain.world.state(chain.job), JobState::Running);
    chain.tasks = chain.world.lease_all(chain.job);
    let outages = |world: &World, job| world.ledger.job(job).expect("the job").outages().len();
    assert_eq!(outages(&chain.world, chain.job), 1);
    let job = chain.world.ledger.job(chain.job).expect("the job");
    let waiting = job.outages()[0].in_words(job, chain.world.ledger.outage_limit(job));
    assert!(!waiting.contains("given up"), "{waiting}");
    chain.report(25, false);
    assert_eq!(outages(&chain.world, chain.job), 0);
}

#[test]
fn a_follow_job_cannot_be_submitted() {
    let mut world = world();
    let action = world.submission(JobSpec::Follow(followed(full(10), 10)));
    assert_eq!(world.refused(action).code, ErrorCode::InvalidArgument);
}

#[test]
fn a_snapshot_has_the_follower() {
    let mut chain = FollowedChain::new();
    chain.report(25, true);
    let mut bytes = Vec::new();
    let ledger = &chain.world.ledger;
    ledger.write_snapshot(&mut bytes).expect("written");
    let read = Ledger::read_snapshot(bytes.as_slice()).expect("read");
    assert_eq!(read.digest(), ledger.digest());
    assert!(read.workers().eq(ledger.workers()));
    assert_eq!(read.follower(chain.hold).map(Job::id), Some(chain.job));
}

/// Takes a full of the embedded store, and returns the follower that exists afterwards.
fn back_up_versions(world: &mut World, second: u64, is_followed: bool) -> Option<JobId> {
    let mut spec = specs::full("app", &["eu", "us"], second);
    if is_followed {
        spec = followed(spec, 10);
        spec.hold = HoldUse::StartChain;
    }
    let job = world.submit(JobSpec::Backup(spec));
    for round in 0..100 {
        world.perform_pending();
        if world.state(job) == JobState::Succeeded {
            let mut holds = world.ledger.holds();
            return holds.find_map(|hold| world.ledger.follower(hold.id).map(Job::id));
        }
        world.work_all(round);
    }
    panic!("backup {job} does not succeed");
}

#[test]
fn the_embedded_store_has_a_hold_only_while_it_is_followed() {
    let is_held = |world: &World| world.ledger.holds().any(|hold| hold.releasing.is_none());
    let mut world = World::new();
    let first = back_up_versions(&mut world, 10, true).expect("a follower");
    let job = world.ledger.job(first).expect("the job");
    let names: Vec<&str> = job.followed().map(|(_, name, _)| name.as_str()).collect();
    assert_eq!(names, ["*", "*"]);
    assert!(is_held(&world));
    world.control(first, ControlVerb::Cancel);
    world.run_to_end();
    assert!(!is_held(&world));

    let second = back_up_versions(&mut world, 20, true).expect("a follower");
    assert_eq!(back_up_versions(&mut world, 30, false), None);
    assert_eq!(world.state(second), JobState::Succeeded);
    // An incremental that the follower started may still use the hold.
    world.run_to_end();
    assert!(!is_held(&world));
}

/// Returns the commands of a pause that waits for the followers of silent workers.
pub(crate) fn lone_commands() -> Vec<Command> {
    let FollowedChain {
        mut world,
        job,
        tasks,
        ..
    } = FollowedChain::new();
    world.control(job, ControlVerb::Pause);
    let workers: Vec<_> = world.ledger.workers().cloned().collect();
    for worker in workers
        .into_iter()
        .filter(|worker| worker.leases().count() > 0)
    {
        world.done(Action::NoteLoneFollowers {
            worker: worker.id.clone(),
            incarnation: worker.incarnation,
        });
        world.done(Action::ExpireWorker {
            worker: worker.id,
            incarnation: worker.incarnation,
            clean: false,
        });
    }
    for task in tasks {
        assert_eq!(world.state(job), JobState::PauseRequested);
        world.done(Action::LoneFollowerStopped {
            task: task.id,
            epoch: task.epoch,
        });
    }
    assert_eq!(world.state(job), JobState::Paused);
    // Without the last command, the fixture's snapshot has a lone follower.
    world.log.pop();
    world.log.into_iter().map(|(_, command)| command).collect()
}

const SCHEDULE: ScheduleId = ScheduleId(7);

impl FollowedChain {
    /// Returns a chain whose schedule has the follower's recovery point.
    fn scheduled(level: u32) -> Self {
        let mut chain = Self::new();
        chain.world.done(Action::RaiseLevel { level });
        let mut schedule = specs::schedule(SCHEDULE.0, Some(8), hlc(900).wall);
        schedule.template.source = SOURCE.parse().expect("a name");
        schedule.template.options.recovery_point = Some(Millis(10_000));
        chain.world.done(Action::CreateSchedule {
            schedule: Box::new(schedule),
            if_not_exists: false,
        });
        chain
    }

    fn set_options(&mut self, options: BackupOptions) {
        self.world.done(Action::AlterSchedule {
            schedule: SCHEDULE,
            change: Box::new(ScheduleChange {
                options: Some(options),
                ..ScheduleChange::default()
            }),
        });
    }

    /// Returns the options of the job that follows the chain now.
    fn options(&self) -> Option<BackupOptions> {
        let job = self.world.ledger.follower(self.hold)?;
        let JobSpec::Follow(spec) = job.spec().as_ref() else {
            return None;
        };
        Some(spec.options.clone())
    }
}

fn alerting_options() -> BackupOptions {
    BackupOptions {
        recovery_point: Some(Millis(2000)),
        point_budget: Some(20),
        alert_rows: Some(AlertRule::Rows(500)),
        ..BackupOptions::default()
    }
}

/// Returns the commands of a follower whose schedule changes.
pub(crate) fn settings_commands() -> Vec<Command> {
    let mut chain = FollowedChain::scheduled(5);
    chain.set_options(alerting_options());
    let log = chain.world.log.into_iter();
    log.map(|(_, command)| command).collect()
}

#[test]
fn a_follower_gets_the_settings_of_its_schedule_and_keeps_its_progress() {
    let mut chain = FollowedChain::scheduled(5);
    chain.report(25, false);
    for _ in 0..2 {
        chain.set_options(alerting_options());
    }
    assert_eq!(chain.options(), Some(alerting_options()));
    assert_eq!(chain.shop().end, 25);
    let job = chain.world.ledger.job(chain.job).expect("the job");
    assert_eq!(job.settings_version(), 1, "a repetition restarts no task");

    chain.set_options(BackupOptions::default());
    assert_eq!(chain.world.state(chain.job), JobState::Succeeded);
    let hold = chain.world.ledger.holds().next().expect("a hold");
    assert_eq!(hold.releasing, None, "incrementals go on");
}

#[test]
fn a_backup_that_ran_during_a_change_does_not_bring_the_old_settings_back() {
    for options in [alerting_options(), BackupOptions::default()] {
        let mut chain = FollowedChain::scheduled(5);
        let spec = followed(on(&chain.layer, chain.hold, 35), 10);
        let mut action = chain.world.submission(JobSpec::Backup(spec));
        let Action::SubmitJob { job, request, .. } = &mut action else {
            panic!("no submission");
        };
        *request = Some(RequestKey::of_run(ScheduleId(8), hlc(35).wall));
        let job = *job;
        chain.world.apply(action);
        chain.set_options(options.clone());
        finish(&mut chain.world, job, [(40, 40); 4]);
        assert_eq!(chain.options().unwrap_or_default(), options);
    }
}

#[test]
fn a_follower_keeps_its_settings_while_older_coordinators_run() {
    let mut chain = FollowedChain::scheduled(4);
    let before = chain.options();
    chain.set_options(alerting_options());
    assert_eq!(chain.options(), before);
}
