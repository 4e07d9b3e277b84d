//! The commands that the fixtures hold.

use holdfast_ledger::{
    Action, Command, ExpiredChain, Grant, LastExpiry, PartRef, Report, ReportBody,
};
use holdfast_types::{
    BackupOptions, BackupSpec, ByteCount, CalendarChange, ClusterId, ControlVerb, Digest, Epoch,
    Fault, HoldId, Incarnation, JobId, JobSpec, KeepChange, LayerPath, LostCommits, Millis, Party,
    RestoreJob, RestoreOptions, RestoreTest, Rights, RowCount, RunResult, ScheduleChange,
    ScheduleId, ScheduleVerb, ScratchMark, TaskId, TestSample, Timestamp,
};

use crate::specs;
use crate::world::{World, checkpoint, plan_of, relation, settling_plan_of};

/// Returns commands that were added without a new version, because old bytes kept their meaning.
pub(super) fn later_commands() -> Vec<Command> {
    let mut world = World::new();
    let due = Timestamp::from_millis(5_000);
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(7, Some(8), due)),
        if_not_exists: false,
    });
    world.done(Action::KeepChains {
        schedule: ScheduleId(8),
        change: KeepChange {
            calendar: CalendarChange::default(),
            age: Some(Millis(1)),
            fulls: Some(8),
        },
    });
    let job = world.submit(JobSpec::Backup(specs::full("app", &["eu", "us"], 20)));
    world.done(Action::FireSchedule {
        schedule: ScheduleId(7),
        due,
        next: due.plus(Millis(1_000)),
        result: Box::new(RunResult::Job(job)),
        opened_by: None,
    });
    world.run_to_end();
    let keep = |world: &World| world.ledger.keep(ScheduleId(7)).cloned();
    let since = keep(&world).and_then(|keep| keep.due).expect("due");
    let begun = |due, result| Action::ExpiryBegun {
        schedule: ScheduleId(7),
        due,
        result,
    };
    world.done(begun(since, LastExpiry::Job(JobId(5))));
    world.apply(begun(since, LastExpiry::Nothing));
    let fault = Fault::unavailable("away");
    world.apply(begun(since, LastExpiry::Refused(fault)));
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the commands for job and schedule options, and for problems.
pub(super) fn commands_with_options() -> Vec<Command> {
    let options = specs::options();
    let mut world = World::new();
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(7, Some(8), Timestamp::from_millis(5_000))),
        if_not_exists: false,
    });
    world.done(Action::AlterSchedule {
        schedule: ScheduleId(8),
        change: Box::new(ScheduleChange {
            options: Some(options.clone()),
            ..ScheduleChange::default()
        }),
    });
    let mut schedule = specs::schedule(9, None, Timestamp::from_millis(5_000));
    schedule.template.options = options.clone();
    world.done(Action::CreateSchedule {
        schedule: Box::new(schedule),
        if_not_exists: false,
    });
    let has_options =
        |schedule: &&holdfast_ledger::ScheduleRecord| schedule.template.options == options;
    assert_eq!(world.ledger.schedules().filter(has_options).count(), 3);
    let job = world.submit(JobSpec::Backup(BackupSpec {
        options,
        ..specs::full("app", &["eu", "us"], 20)
    }));
    world.done(Action::StartJob { job });
    let leased = world.lease_all(job);
    let problems = ReportBody::Notes {
        notes: vec!["an extension of another version".to_owned()],
        problems: vec!["database shop is not in the backup".to_owned()],
        kinds: Default::default(),
    };
    world.accepted(&leased[0], problems);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the commands for members that move, and for their former holds.
pub(super) fn moving_commands() -> Vec<Command> {
    let (mut world, hold) = crate::moves::with_chain();
    let member = crate::moves::move_one(&mut world, "eu", "moved:1");
    world.done(Action::FormerHoldReleased {
        hold,
        member: member.name,
        address: member.address,
    });
    crate::moves::move_one(&mut world, "us", "moved:2");
    world.log.into_iter().map(|(_, command)| command).collect()
}

pub(super) fn resealing_commands() -> Vec<Command> {
    let log = crate::secrets::resealed().1.log.into_iter();
    log.map(|(_, command)| command).collect()
}

pub(super) fn placing_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(7, Some(8), Timestamp::from_millis(5_000))),
        if_not_exists: false,
    });
    let locality = specs::locality("region=eu");
    world.done(Action::AlterSchedule {
        schedule: ScheduleId(8),
        change: Box::new(ScheduleChange {
            execution_locality: Some(locality.clone()),
            ..ScheduleChange::default()
        }),
    });
    let placed = |schedule: &holdfast_ledger::ScheduleRecord| {
        schedule.template.execution_locality == locality
    };
    assert!(world.ledger.schedules().all(placed), "both of the pair");
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the commands for relations that a settling span reports in advance, a later kind of
/// report.
pub(super) fn held_commands() -> Vec<Command> {
    let mut world = World::new();
    let job = world.submit(JobSpec::Backup(specs::full("app", &["eu"], 20)));
    world.done(Action::StartJob { job });
    let plan = world.lease_all(job).remove(0);
    world.accepted(&plan, settling_plan_of(5));
    for span in world.lease_all(job) {
        world.accepted(&span, checkpoint(&span, None, 60, false));
    }
    let settling = world.lease_all(job).remove(0);
    let relations = vec![relation(7), relation(8)];
    world.accepted(&settling, ReportBody::Held { relations });
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the commands for outages, and for a job's own outage limit.
pub(super) fn waiting_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 1 });
    let options = BackupOptions {
        give_up_after: Some(Millis(7_200_000)),
        ..BackupOptions::default()
    };
    let job = world.submit(JobSpec::Backup(BackupSpec {
        options,
        ..specs::full("app", &["eu", "us"], 20)
    }));
    world.done(Action::StartJob { job });
    let away = || Fault::unavailable("away");
    let parties = [Some(Party::Store(0)), None];
    for (view, party) in world.lease_all(job).iter().zip(parties) {
        let fault = away();
        world.accepted(view, ReportBody::FailedBy { party, fault });
    }
    world.apply(Action::JobWaits {
        job,
        member: Some(1),
        party: Party::Worker,
        fault: away(),
    });
    let outages = world.ledger.job(job).map(|job| job.outages().len());
    assert_eq!(outages, Some(3));
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the commands for a restore that cannot reach the newest state.
pub(super) fn shortfall_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 2 });
    let mut spec = specs::restore("app", &["eu"]);
    if let JobSpec::Restore(restore) = &mut spec {
        restore.resolved.shortfalls = vec!["a later backup is missing".to_owned()];
    }
    assert!(!world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns a restore that replaces a database, and leaves out some rows.
pub(super) fn replacement_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 4 });
    let mut spec = specs::restore("app", &["eu"]);
    if let JobSpec::Restore(restore) = &mut spec {
        let mut options = RestoreOptions {
            replace: true,
            ..RestoreOptions::default()
        };
        options.exclude.table_data = vec!["audit.*".to_owned()];
        restore.job = RestoreJob::Restore(Box::new(options));
    }
    assert!(!world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns a restore of a table that was created after its newest layer.
pub(super) fn later_table_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 4 });
    let mut spec = specs::restore("app", &["eu"]);
    if let JobSpec::Restore(restore) = &mut spec {
        let table = "shop.public.drafts".parse().expect("a name");
        restore.resolved.later_tables = vec![table];
    }
    assert!(!world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns a promotion that closes the old database.
pub(super) fn old_server_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 6 });
    let mut spec = specs::restore("app", &["eu"]);
    if let JobSpec::Restore(restore) = &mut spec {
        let old = holdfast_types::standby::OldServer {
            source: restore.source.clone(),
            member: restore.members[0].member.clone(),
        };
        restore.job = RestoreJob::Promotion {
            promotion: holdfast_types::standby::Promotion::Unnamed,
            rights: Rights::default(),
            accept: Vec::new(),
        };
        restore.resolved.old_server = Some(Box::new(old));
    }
    assert!(world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the promotion of a cutover.
pub(super) fn cutover_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 4 });
    let mut spec = specs::restore("app", &["eu"]);
    if let JobSpec::Restore(restore) = &mut spec {
        restore.job = RestoreJob::Promotion {
            promotion: holdfast_types::standby::Promotion::Cutover,
            rights: Rights::default(),
            accept: Vec::new(),
        };
    }
    assert!(!world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the commits that a backup has found lost, and a pause for an upgrade of PostgreSQL.
pub(super) fn history_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 5 });
    let job = world.submit(JobSpec::Backup(specs::full("app", &["eu"], 20)));
    world.done(Action::StartJob { job });
    let plan = world.lease_all(job).remove(0);
    let commits = LostCommits {
        first: Timestamp::from_millis(1_000),
        last: Timestamp::from_millis(2_000),
        precedes_chain: true,
    };
    world.accepted(&plan, ReportBody::CommitsLost(commits));
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(7, Some(8), Timestamp::from_millis(5_000))),
        if_not_exists: false,
    });
    world.done(Action::ControlSchedule {
        schedule: ScheduleId(7),
        verb: ScheduleVerb::PauseForUpgrade,
    });
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns commands that give a member a replica.
pub(super) fn replica_commands() -> Vec<Command> {
    let (mut world, _) = crate::moves::with_chain();
    world.done(Action::RaiseLevel { level: 4 });
    let mut source = crate::moves::source(&world);
    source.members[0].replica = Some(holdfast_types::ReplicaRecord {
        address: "replica:1".to_owned(),
        login: holdfast_types::LoginStrength::default(),
        secret: None,
    });
    world.done(Action::UpdateSource {
        source,
        track_moves: true,
    });
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns a restore test of a sample.
pub(super) fn sample_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 4 });
    let mut spec = specs::restore("app", &["eu"]);
    if let JobSpec::Restore(restore) = &mut spec {
        let test = RestoreTest {
            scratch: ScratchMark::new(5),
            sample: Some(TestSample {
                limit: None,
                turn: 3,
            }),
            is_private: false,
        };
        restore.job = RestoreJob::Test {
            test,
            give_up_after: Some(Millis(60_000)),
        };
    }
    assert!(!world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns a plain restore. Its fixture has the options of other jobs, which a restore never obeyed.
pub(super) fn plain_restore_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 4 });
    let spec = specs::restore("app", &["eu"]);
    assert!(!world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the refresh of a masked copy.
pub(super) fn mask_commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 5 });
    let mut spec = specs::restore("app", &["eu"]);
    if let JobSpec::Restore(restore) = &mut spec {
        restore.job = RestoreJob::Refresh {
            options: Box::new(RestoreOptions {
                mask: Some("of mask".to_owned()),
                run_sql: "of run_sql".to_owned(),
                ..RestoreOptions::default()
            }),
            database: "of refresh".to_owned(),
        };
        restore.resolved.mask_secret = Some(holdfast_types::mask::MaskSecret([7; 32]));
    }
    assert!(!world.submission(spec.clone()).is_new());
    world.submit(spec);
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns one command of each kind, in an order that builds a useful state.
pub(super) fn commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::InitCluster {
        cluster: ClusterId([9; 16]),
    });
    world.done(Action::SetSetting {
        name: "part_list_threshold".into(),
        value: 1,
    });
    world.done(Action::PutConnection {
        connection: specs::connection("vault", "memory://vault", 1),
        alter: false,
    });
    world.done(Action::PutUser {
        user: specs::user("ann", 1),
        alter: false,
    });
    let job = world.planned_backup();
    let leased = world.lease_all(job);
    world.accepted(&leased[0], checkpoint(&leased[0], None, 60, true));
    world.done(Action::PartWritten {
        job,
        part: 0,
        object: PartRef {
            name: "list-0".into(),
            length: ByteCount(7),
            digest: Digest::of(b"part"),
            entries: 1,
            store: 0,
        },
    });
    world.accepted(&leased[1], checkpoint(&leased[1], Some("k"), 20, true));
    world.accepted(&leased[2], ReportBody::Released);
    world.expire("us", 1, false);
    world.register("us", 2);
    world.control(job, ControlVerb::Pause);
    world.control(job, ControlVerb::Resume);
    let settled = world.submit(JobSpec::Backup(specs::full("app", &["eu"], 20)));
    world.done(Action::StartJob { job: settled });
    let plan = world.lease_all(settled).remove(0);
    world.accepted(&plan, settling_plan_of(5));
    for span in world.lease_all(settled) {
        world.accepted(&span, checkpoint(&span, None, 60, false));
    }
    let settling = world.lease_all(settled).remove(0);
    world.accepted(&settling, checkpoint(&settling, None, 60, true));
    let restore = world.submit(specs::restore("app", &["eu"]));
    world.done(Action::StartJob { job: restore });
    world.plan(restore);
    world.control(restore, ControlVerb::Cancel);
    let verify = world.submit(specs::verify());
    world.done(Action::StartJob { job: verify });
    let full = world.submit(JobSpec::Backup(specs::full("app", &["eu"], 30)));
    world.apply(Action::FailJob {
        job: full,
        fault: Fault::internal("a reason").hint("a way out"),
    });
    world.done(Action::JobSwept {
        job: full,
        objects: 2,
        bytes: ByteCount(3),
    });
    let due = Timestamp::from_millis(5_000);
    world.done(Action::CreateSchedule {
        schedule: Box::new(specs::schedule(7, Some(8), due)),
        if_not_exists: false,
    });
    world.done(Action::FireSchedule {
        schedule: ScheduleId(7),
        due,
        next: due.plus(Millis(1_000)),
        result: Box::new(RunResult::Job(settled)),
        opened_by: Some(0),
    });
    world.done(Action::AlterSchedule {
        schedule: ScheduleId(8),
        change: Box::new(specs::change(7, due)),
    });
    world.done(Action::AlterSchedule {
        schedule: ScheduleId(8),
        change: Box::new(specs::change(4, due)),
    });
    world.apply(Action::PlanSchedule {
        schedule: ScheduleId(8),
        next: due,
    });
    world.done(Action::ControlSchedule {
        schedule: ScheduleId(8),
        verb: ScheduleVerb::Pause,
    });
    let expiry = world.submit(specs::expire(&["gone", "next"]));
    world.done(Action::StartJob { job: expiry });
    let chain = || "gone".to_owned();
    world.done(Action::BeginExpiry {
        job: expiry,
        chain: chain(),
    });
    world.done(Action::ChainExpired {
        job: expiry,
        chain: chain(),
        removed: ExpiredChain {
            objects: 7,
            bytes: ByteCount(70),
            refused: 1,
        },
        note: Some("locked".into()),
    });
    world.apply(Action::Batch(odd_actions()));
    world.log.into_iter().map(|(_, command)| command).collect()
}

/// Returns the variants that the scenario above does not need. They are refused or have no effect.
fn odd_actions() -> Vec<Action> {
    let task = TaskId {
        job: JobId(99),
        index: 1,
    };
    let report = |body| Report {
        task,
        epoch: Epoch(1),
        body,
    };
    vec![
        Action::DropSource {
            source: "gone".parse().expect("a name"),
            track_moves: false,
        },
        Action::UpdateSource {
            source: specs::source("gone", &["eu"]),
            track_moves: false,
        },
        Action::LayerCommitted {
            job: JobId(99),
            manifest: Digest::of(b"m"),
            length: ByteCount(1),
        },
        Action::HoldReleased {
            hold: HoldId(99),
            member: "eu".parse().expect("a name"),
        },
        Action::ForgetJobs {
            jobs: vec![JobId(99)],
        },
        Action::HoldAdvanced {
            hold: HoldId(99),
            member: "eu".parse().expect("a name"),
            layer: LayerPath::full("2026/01/01-000000.00"),
        },
        Action::DropHold { hold: HoldId(99) },
        Action::DropConnection {
            connection: "gone".parse().expect("a name"),
        },
        Action::DropUser {
            user: "gone".parse().expect("a name"),
        },
        Action::GrantLeases {
            grants: vec![Grant {
                task,
                worker: "worker-eu".parse().expect("a name"),
                incarnation: Incarnation(1),
            }],
        },
        Action::Reports {
            reports: vec![
                report(plan_of(3)),
                report(ReportBody::Done {
                    rows: RowCount(1),
                    fingerprint: Some(Digest::of(b"f")),
                }),
                report(ReportBody::Failed {
                    fault: Fault::unavailable("away"),
                }),
                report(ReportBody::Notes {
                    notes: vec!["an extension of another version".to_owned()],
                    problems: Vec::new(),
                    kinds: Default::default(),
                }),
            ],
        },
    ]
}
