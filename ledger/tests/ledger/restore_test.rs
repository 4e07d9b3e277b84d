//! Restore tests: their settings, the steps of their jobs, and their results.

use holdfast_ledger::{
    Action, Command, Ledger, Outcome, ReportBody, RestoreTestChange, RestoreTestRecord, TaskKind,
    TaskView,
};
use holdfast_types::{
    Cadence, ControlVerb, ErrorCode, Fault, JobId, JobSpec, JobState, Millis, NoteKind, RequestKey,
    RestoreJob, RestoreTest, RowCount, ScheduleId, ScheduleVerb, ScratchMark, TestSample,
    Timestamp,
};

use crate::leader::work;
use crate::specs;
use crate::world::{World, checkpoint};

const FULL: ScheduleId = ScheduleId(7);
const INCREMENTAL: ScheduleId = ScheduleId(8);
const WEEK: Millis = Millis(7 * 24 * 3_600_000);

fn change(schedule: ScheduleId, change: RestoreTestChange) -> Action {
    Action::RestoreTest { schedule, change }
}

fn set(cron: &str, next: Timestamp, into: Option<&str>) -> RestoreTestChange {
    let cron = cron.to_owned();
    RestoreTestChange::Set {
        cadence: Cadence { cron, next },
        into: into.map(|name| name.parse().expect("a name")),
    }
}

/// Turns the submission of a restore into that of a restore test.
pub(crate) fn make_test(action: &mut Action, schedule: ScheduleId, due: Timestamp) {
    if let Action::SubmitJob { spec, request, .. } = action
        && let JobSpec::Restore(spec) = spec.as_mut()
    {
        let test = RestoreTest {
            scratch: ScratchMark::new(5),
            sample: None,
            is_private: false,
        };
        spec.job = RestoreJob::Test {
            test,
            give_up_after: None,
        };
        *request = Some(RequestKey::of_restore_test(schedule, due));
    }
}

/// Builds an action for the fuzzer.
pub(crate) fn drawn(ledger: &Ledger, now: Timestamp, a: u16, b: u16) -> Action {
    let count = ledger.schedules().count().max(1);
    let schedule = ledger.schedules().nth(usize::from(a) % count);
    let schedule = schedule.map(|schedule| schedule.id).unwrap_or_default();
    let next = now.plus(Millis(u64::from(b)));
    let drawn = match b % 8 {
        0 => RestoreTestChange::Drop,
        1 => RestoreTestChange::RunNow,
        2 => set("@daily", next, Some("other")),
        3 | 4 => set("@weekly", next, None),
        _ => RestoreTestChange::Fire {
            due: ledger
                .restore_test(schedule)
                .map_or(now, |test| test.next_run),
            next,
            error: (b % 8 == 5).then(|| Fault::not_found("no chain")),
        },
    };
    change(schedule, drawn)
}

/// Returns a pair with a weekly restore test, but no backup.
fn scheduled() -> World {
    let mut world = World::new();
    let next = world.now.plus(WEEK);
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(FULL.0, Some(INCREMENTAL.0), next)),
        if_not_exists: false,
    });
    world.done(change(INCREMENTAL, set("@weekly", next, None)));
    world
}

fn record(world: &World) -> RestoreTestRecord {
    world.ledger.restore_test(FULL).expect("a test").clone()
}

fn last_error(world: &World) -> Option<Fault> {
    record(world).last.expect("a result").error
}

fn fire(world: &mut World, error: Option<Fault>) {
    let due = record(world).next_run;
    let next = due.plus(WEEK);
    world.done(change(FULL, RestoreTestChange::Fire { due, next, error }));
}

fn submission(world: &mut World) -> Action {
    let mut action = world.submission(specs::restore("app", &["eu"]));
    make_test(&mut action, FULL, record(world).next_run);
    action
}

/// Submits the due test and loads 30 rows. Returns its leased finish task.
fn loaded(world: &mut World) -> (JobId, TaskView) {
    let action = submission(world);
    load(world, action)
}

fn load(world: &mut World, action: Action) -> (JobId, TaskView) {
    let Outcome::Job { job, .. } = world.apply(action) else {
        panic!("the test is refused");
    };
    fire(world, None);
    world.done(Action::StartJob { job });
    world.plan(job);
    for span in world.lease_all(job) {
        world.accepted(&span, checkpoint(&span, None, 100, false));
    }
    (job, only_task(world, job, &TaskKind::Finish))
}

fn only_task(world: &mut World, job: JobId, kind: &TaskKind) -> TaskView {
    let mut leased = world.lease_all(job);
    assert!(leased.len() == 1 && leased[0].kind == *kind, "{leased:?}");
    leased.remove(0)
}

fn complete(world: &mut World, task: &TaskView) {
    let body = work(world, task, 1);
    world.accepted(task, body);
}

fn drop_scratch(world: &mut World, job: JobId) {
    let task = only_task(world, job, &TaskKind::Revert);
    complete(world, &task);
}

fn pass(world: &mut World) -> JobId {
    let (job, finish) = loaded(world);
    complete(world, &finish);
    drop_scratch(world, job);
    job
}

/// Returns the commands for the fixture.
pub(crate) fn commands() -> Vec<Command> {
    let mut world = scheduled();
    world.done(change(FULL, RestoreTestChange::Drop));
    world.done(change(FULL, set("@daily", world.now, Some("app"))));
    world.apply(change(FULL, RestoreTestChange::RunNow));
    pass(&mut world);
    fire(&mut world, Some(Fault::not_found("gone")));
    let (_, finish) = loaded(&mut world);
    complete(&mut world, &finish);
    world.log.into_iter().map(|(_, command)| command).collect()
}

#[test]
fn a_test_passes_only_after_its_scratch_databases_are_dropped() {
    let mut world = scheduled();
    let (job, finish) = loaded(&mut world);
    complete(&mut world, &finish);
    let _lost = only_task(&mut world, job, &TaskKind::Revert);
    world.expire("eu", 1, false);
    world.register("eu", 2);
    assert_eq!(world.state(job), JobState::Running);
    assert_eq!(record(&world).last, None);
    drop_scratch(&mut world, job);
    assert_eq!(world.state(job), JobState::Succeeded);

    world.now = world.now.plus(Millis(100 * WEEK.0));
    world.done(Action::ForgetJobs { jobs: vec![job] });
    let record = record(&world);
    assert_eq!(record.last, record.last_pass);
    let restore = record.last.and_then(|run| run.restore).expect("a job");
    assert_eq!((restore.job, restore.rows), (job, RowCount(30)));
    assert_eq!(restore.chain, "full-000010");
    assert!(restore.duration > Millis(0));
}

#[test]
fn a_sample_is_recorded_by_its_kind_or_by_the_sentence_of_an_older_worker() {
    let description = "a half".to_owned();
    for (text, kind) in [
        ("any words", Some(NoteKind::Sample { description })),
        ("only a sample was tested: a half", None),
    ] {
        let mut world = scheduled();
        let mut action = submission(&mut world);
        if let Action::SubmitJob { spec, .. } = &mut action
            && let JobSpec::Restore(spec) = spec.as_mut()
            && let RestoreJob::Test { test, .. } = &mut spec.job
        {
            test.sample = Some(TestSample {
                limit: None,
                turn: 3,
            });
        }
        let (job, finish) = load(&mut world, action);
        let notes = ReportBody::Notes {
            notes: vec![text.to_owned()],
            problems: Vec::new(),
            kinds: (0..).zip(kind).collect(),
        };
        world.accepted(&finish, notes);
        complete(&mut world, &finish);
        drop_scratch(&mut world, job);
        let sample = record(&world).last.and_then(|last| last.restore?.sample);
        assert_eq!(sample.expect("a sample").description, "a half");
    }
}

#[test]
fn a_problem_a_missing_row_and_a_cancellation_are_no_pass() {
    let mut world = scheduled();
    let passed = pass(&mut world);

    let (job, finish) = loaded(&mut world);
    let problems = vec!["view v is missing".to_owned()];
    let notes = Vec::new();
    world.accepted(
        &finish,
        ReportBody::Notes {
            notes,
            problems,
            kinds: Default::default(),
        },
    );
    complete(&mut world, &finish);
    drop_scratch(&mut world, job);
    let error = last_error(&world).expect("a problem");
    assert!(error.message.contains("view v is missing"), "{error}");

    let (job, finish) = loaded(&mut world);
    let rows = RowCount(29);
    let fingerprint = None;
    world.accepted(&finish, ReportBody::Done { rows, fingerprint });
    drop_scratch(&mut world, job);
    assert_eq!(world.state(job), JobState::Failed);
    let code = |world: &World| last_error(world).map(|error| error.code);
    assert_eq!(code(&world), Some(ErrorCode::Corrupted));

    let (job, finish) = loaded(&mut world);
    complete(&mut world, &finish);
    world.control(job, ControlVerb::Cancel);
    drop_scratch(&mut world, job);
    assert_eq!(code(&world), Some(ErrorCode::Cancelled));

    fire(&mut world, Some(Fault::not_found("gone")));
    assert_eq!(code(&world), Some(ErrorCode::NotFound));
    let last_pass = record(&world).last_pass.and_then(|run| run.restore);
    assert_eq!(last_pass.map(|restore| restore.job), Some(passed));
}

#[test]
fn scratch_databases_that_remain_are_reported() {
    let mut world = scheduled();
    let (job, finish) = loaded(&mut world);
    complete(&mut world, &finish);
    for _ in 0..2 {
        let task = only_task(&mut world, job, &TaskKind::Revert);
        let party = None;
        let fault = Fault::new(ErrorCode::PermissionDenied, "no right");
        world.accepted(&task, ReportBody::FailedBy { party, fault });
    }
    assert_eq!(world.state(job), JobState::RevertFailed);
    let error = last_error(&world).expect("no pass");
    assert!(error.message.contains("could not be dropped"), "{error}");
}

#[test]
fn a_running_test_keeps_its_chain_and_blocks_only_other_tests() {
    let mut world = scheduled();
    loaded(&mut world);
    let expiry = world.submission(specs::expire(&["full-000010"]));
    assert_eq!(world.refused(expiry).code, ErrorCode::FailedPrecondition);
    let second = submission(&mut world);
    assert_eq!(world.refused(second).code, ErrorCode::FailedPrecondition);
    assert_eq!(world.ledger.runs_under_way(FULL).count(), 0);
}

#[test]
fn a_test_runs_now_only_with_a_backup_and_an_active_schedule() {
    let mut world = scheduled();
    let run = || change(INCREMENTAL, RestoreTestChange::RunNow);
    assert!(world.refused(run()).message.contains("no backup"));
    for second in [10, 20] {
        world.submit(JobSpec::Backup(specs::full("app", &["eu"], second)));
        world.run_to_end();
    }
    let schedule = world.ledger.schedule(FULL).expect("a schedule");
    let layer = world.ledger.layer_to_test(schedule).expect("a layer");
    assert_eq!(layer.path.full, "full-000020");
    world.done(run());
    assert_eq!(record(&world).next_run, world.now);
    let due = Timestamp::default();
    let next = world.now;
    let error = None;
    world.refused(change(FULL, RestoreTestChange::Fire { due, next, error }));
    let schedule = FULL;
    let verb = ScheduleVerb::Pause;
    world.done(Action::ControlSchedule { schedule, verb });
    assert!(world.refused(run()).message.contains("paused"));
}

#[test]
fn a_test_keeps_its_scratch_source_and_goes_with_its_schedule() {
    let mut world = scheduled();
    pass(&mut world);
    let before = record(&world);
    let into_other = || change(FULL, set("@weekly", Timestamp::MAX, Some("other")));
    assert_eq!(world.refused(into_other()).code, ErrorCode::NotFound);
    let source = specs::source("other", &["eu"]);
    let drop_other = Action::DropSource {
        source: source.name.clone(),
        track_moves: false,
    };
    world.done(Action::RegisterSource { source });
    world.done(into_other());
    let after = record(&world);
    assert_eq!((after.next_run, after.last), (before.next_run, before.last));
    world.refused(drop_other.clone());
    let schedule = FULL;
    let verb = ScheduleVerb::Drop;
    world.done(Action::ControlSchedule { schedule, verb });
    assert_eq!(world.ledger.restore_tests().count(), 0);
    world.done(drop_other);
}

/// Returns a world in which this many tests got no job.
fn refuse_tests(level: u32, tests: usize) -> World {
    let mut world = scheduled();
    world.done(Action::RaiseLevel { level });
    for _ in 0..tests {
        fire(&mut world, Some(Fault::unavailable("the store is down")));
    }
    world
}

/// Returns the commands of the fixture with tests that got no job.
pub(crate) fn unstarted_commands() -> Vec<Command> {
    let log = refuse_tests(5, 2).log.into_iter();
    log.map(|(_, command)| command).collect()
}

#[test]
fn the_last_tests_without_a_job_are_remembered_once_all_coordinators_can() {
    for (level, tests, remembered) in [(4, 2, 0), (5, 2, 2), (5, 70, 64)] {
        let world = refuse_tests(level, tests);
        assert_eq!(record(&world).unstarted.len(), remembered);
    }
}
