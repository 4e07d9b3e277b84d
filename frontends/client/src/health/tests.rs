//! Each state of a cluster gives the problem that it should.

use super::*;

pub(super) const NOW: &str = "2026-12-23T12:00:00Z";
pub(super) const BEFORE: &str = "2026-12-23T10:00:00Z";
const JUST_BEFORE: &str = "2026-12-23T11:58:00Z";
const LATER: &str = "2026-12-24T10:00:00Z";

/// Returns a cluster with three coordinators, a worker and a backed-up source.
pub(super) fn healthy() -> Health {
    let coordinator = |node| v1::Coordinator {
        node,
        address: format!("c{node}:1"),
        voter: true,
        version: "1".to_owned(),
        ..v1::Coordinator::default()
    };
    Health {
        status: v1::ClusterStatusResponse {
            cluster_id: "ab".to_owned(),
            node: 1,
            leader: 1,
            coordinators: [1, 2, 3].map(coordinator).to_vec(),
            workers: vec![v1::Worker {
                id: "w".to_owned(),
                locality: "region=eu,zone=b".to_owned(),
                version: "1".to_owned(),
                connected: true,
                ..v1::Worker::default()
            }],
            holds: vec![v1::Hold {
                id: 5,
                source: "bank".to_owned(),
                standings: vec![v1::HoldStanding {
                    member: "m".to_owned(),
                    wal_retained_bytes: 7 << 30,
                    wal_budget_bytes: 10 << 30,
                    ..v1::HoldStanding::default()
                }],
                ..v1::Hold::default()
            }],
            ..v1::ClusterStatusResponse::default()
        },
        sources: vec![v1::Source {
            name: "bank".to_owned(),
            members: vec![v1::Member {
                name: "m".to_owned(),
                locality: "region=eu".to_owned(),
                ..v1::Member::default()
            }],
            protection: vec![v1::Protection {
                until: BEFORE.to_owned(),
                ..v1::Protection::default()
            }],
            ..v1::Source::default()
        }],
        schedules: vec![v1::Schedule {
            id: 7,
            label: "nightly".to_owned(),
            status: "ACTIVE".to_owned(),
            source: "bank".to_owned(),
            ..v1::Schedule::default()
        }],
        jobs: Some(vec![v1::Job {
            id: 9,
            kind: "BACKUP".to_owned(),
            state: "running".to_owned(),
            waits: vec![v1::JobWait {
                party: "member".to_owned(),
                name: "m".to_owned(),
                since: JUST_BEFORE.to_owned(),
                error: "away".to_owned(),
                gives_up: LATER.to_owned(),
                ..v1::JobWait::default()
            }],
            ..v1::Job::default()
        }]),
        unanswered: Vec::new(),
    }
}

fn job(health: &mut Health) -> &mut v1::Job {
    let mut jobs = health.jobs.iter_mut().flatten();
    jobs.next().expect("a job")
}

fn problems(health: &Health) -> Vec<Problem> {
    health.problems(NOW.parse().expect("a time"), None)
}

#[test]
fn a_cluster_without_a_problem_is_healthy() {
    assert_eq!(problems(&healthy()), []);
}

#[test]
fn a_former_server_that_is_gone_is_no_problem() {
    let mut health = healthy();
    let hold = &mut health.status.holds[0];
    hold.left_on = "m=old:1".to_owned();
    hold.age_seconds = 1e6;
    hold.failed_checks = vec![v1::FailedCheck {
        error_kind: Some((&FaultKind::Unreachable).into()),
        ..v1::FailedCheck::default()
    }];
    assert_eq!(problems(&health), []);
}

#[test]
fn every_problem_is_named_with_what_helps() {
    type Damage = fn(&mut Health);
    let cases: [(Damage, Level, &str, &str); 34] = [
        (
            |health| health.status.leader_unheard = true,
            Level::Critical,
            "coordinator 1 has no answer from the leader",
            "another coordinator",
        ),
        (
            |health| {
                health.schedules[0].losses_unknown = true;
                health.schedules[0].newest_backup = BEFORE.to_owned();
            },
            Level::Warning,
            "cannot tell whether source bank has lost its data",
            "the store",
        ),
        (
            |health| {
                health.sources[0].clock_differences = vec![v1::ClockDifference {
                    member: "m".to_owned(),
                    seconds: -598.0,
                }];
            },
            Level::Warning,
            "behind the clock of server m of source bank",
            "correct the clock",
        ),
        (
            |health| health.status.starting = true,
            Level::Warning,
            "coordinator 1 is starting",
            "in a moment",
        ),
        (
            |health| health.status.cluster_id.clear(),
            Level::Warning,
            "belongs to no cluster",
            "holdfast init",
        ),
        (
            |health| health.status.leader = 0,
            Level::Critical,
            "the cluster has no leader",
            "more than half",
        ),
        (
            |health| health.status.coordinators[1].silent_since = BEFORE.to_owned(),
            Level::Warning,
            "coordinator 2 at c2:1 does not answer",
            "if one more is lost, the cluster halts; start it",
        ),
        (
            |health| health.status.coordinators[1].catching_up = true,
            Level::Warning,
            "coordinator 2 has lost its log",
            "holdfast status",
        ),
        (
            |health| health.status.coordinators[2].storage_full = true,
            Level::Warning,
            "coordinator 3 cannot lead",
            "free space",
        ),
        (
            |health| {
                health.status.coordinators[0].leader = true;
                health.status.coordinators[0].storage_full = true;
            },
            Level::Critical,
            "coordinator 1 accepts no new work",
            "free space",
        ),
        (
            |health| health.status.coordinators[2].version = "2".to_owned(),
            Level::Warning,
            "2 on coordinator 3",
            "finish the upgrade",
        ),
        (
            |health| {
                health.status.workers.push(v1::Worker {
                    id: "gone".to_owned(),
                    missing_since: BEFORE.to_owned(),
                    ..v1::Worker::default()
                });
            },
            Level::Warning,
            "worker gone is missing",
            "holdfast worker remove gone",
        ),
        (
            |health| health.status.workers[0].locality = "region=us".to_owned(),
            Level::Critical,
            "no worker runs in region=eu for server m of source bank",
            "--locality region=eu",
        ),
        (
            |health| health.sources[0].protection.clear(),
            Level::Warning,
            "source bank has no backup",
            "holdfast schedule add bank",
        ),
        (
            |health| {
                health.sources[0].protection.clear();
                health.schedules[0].next_run = NOW.to_owned();
            },
            Level::Warning,
            "source bank has no backup",
            "the first backup is due at 2026-12-23T12:00:00Z; to take the backup now: holdfast schedule run 7",
        ),
        (
            |health| health.sources[0].protection[0].damaged_job = 8,
            Level::Critical,
            "the newest backup of source bank is damaged in its store",
            "holdfast job show 8",
        ),
        (
            |health| {
                health.sources[0].protection[0].incomplete_job = 8;
                health.schedules[0].last_job = 8;
                health.schedules[0].state = "job 8 had a problem".to_owned();
            },
            Level::Warning,
            "the newest backup of source bank is incomplete",
            "holdfast job show 8",
        ),
        (
            |health| health.schedules[0].overdue_since = BEFORE.to_owned(),
            Level::Critical,
            "schedule 7 (nightly): backups of source bank are overdue",
            "--schedule 7",
        ),
        (
            |health| health.schedules[0].status = "PAUSED".to_owned(),
            Level::Warning,
            "schedule 7 (nightly) is paused",
            "holdfast schedule resume 7",
        ),
        (
            |health| {
                health.schedules[0].status = "PAUSED".to_owned();
                health.schedules[0].state = "paused: job 8 failed: away".to_owned();
            },
            Level::Warning,
            "schedule 7 (nightly) is paused: job 8 failed: away",
            "holdfast schedule resume 7",
        ),
        (
            |health| {
                health.schedules[0].status = "PAUSED".to_owned();
                health.schedules[0].state = "paused: job 8 failed: away".to_owned();
                health.schedules[0].on_execution_failure = "pause".to_owned();
            },
            Level::Critical,
            "schedule 7 (nightly) is paused: job 8 failed: away",
            "holdfast schedule resume 7",
        ),
        (
            |health| health.schedules[0].state = "job 8 failed: away".to_owned(),
            Level::Warning,
            "schedule 7 (nightly): job 8 failed: away",
            "--schedule 7",
        ),
        (
            |health| {
                let state = "chain ended; resume schedule 6 for a full: the log is gone";
                health.schedules[0].state = state.to_owned();
            },
            Level::Warning,
            "schedule 7 (nightly): chain ended; resume schedule 6",
            "--schedule 7",
        ),
        (
            |health| job(health).state = "paused".to_owned(),
            Level::Warning,
            "job 9 (BACKUP) is paused",
            "holdfast job resume 9",
        ),
        (
            |health| job(health).waits[0].since = BEFORE.to_owned(),
            Level::Warning,
            "job 9 (BACKUP) waits for server m: away",
            "the job fails at 2026-12-24T10:00:00Z if this continues; holdfast job show 9",
        ),
        (
            |health| {
                job(health).waits = vec![v1::JobWait {
                    since: BEFORE.to_owned(),
                    error: "no answer".to_owned(),
                    ..v1::JobWait::default()
                }];
            },
            Level::Warning,
            "job 9 (BACKUP) waits: no answer",
            "holdfast job show 9",
        ),
        (
            |health| {
                job(health).state = "revert-failed".to_owned();
                job(health).finished = BEFORE.to_owned();
            },
            Level::Warning,
            "could not be rolled back",
            "holdfast job show 9",
        ),
        (
            |health| health.status.holds[0].standings[0].wal_retained_bytes = 9 << 30,
            Level::Warning,
            "a replication slot retains 9.0 GiB of WAL on server m of source bank",
            "back up source bank",
        ),
        (
            |health| {
                let slot = |bytes| v1::ForeignSlot {
                    source: "bank".to_owned(),
                    slot: Some(v1::HoldStanding {
                        member: "m".to_owned(),
                        name: "holdfast_t_7_5".to_owned(),
                        wal_retained_bytes: bytes,
                        ..v1::HoldStanding::default()
                    }),
                };
                health.status.foreign_slots = vec![slot(1 << 20), slot(3 << 30)];
            },
            Level::Warning,
            "slot holdfast_t_7_5 on server m of source bank retains 3.0 GiB of WAL",
            "holdfast source check bank",
        ),
        (
            |health| {
                health.status.holds[0].left_on = "m=old:1".to_owned();
                health.status.holds[0].age_seconds = 1e6;
                health.status.holds[0].failed_checks = vec![v1::FailedCheck::default()];
            },
            Level::Warning,
            "former server m=old:1 cannot be released",
            "holdfast hold remove 5",
        ),
        (
            |health| {
                health.status.holds[0].failed_checks = vec![v1::FailedCheck {
                    member: "m".to_owned(),
                    error: "wrong password (28P01)".to_owned(),
                    error_kind: Some(
                        (&FaultKind::Server {
                            sql_state: "28P01".to_owned(),
                        })
                            .into(),
                    ),
                }];
                let second_chain = health.status.holds[0].clone();
                health.status.holds.push(second_chain);
            },
            Level::Warning,
            "server m refuses the login",
            "apply your fleet file",
        ),
        (
            |health| health.status.holds[0].missing_on = vec!["m".to_owned()],
            Level::Warning,
            "slot of a chain is missing on server m",
            "take a full backup",
        ),
        (
            |health| {
                let fault = Fault::new(ErrorCode::NoLeader, "gone");
                health.unanswered.push(fault);
            },
            Level::Critical,
            "status is unavailable: gone",
            "holdfast status",
        ),
        (
            |health| {
                let fault = Fault::unsupported("too old");
                health.unanswered.push(fault);
            },
            Level::Warning,
            "status is unavailable: too old",
            "finish the upgrade",
        ),
    ];
    for (damage, level, what, remedy) in cases {
        let mut health = healthy();
        damage(&mut health);
        let found = problems(&health);
        let [problem] = found.as_slice() else {
            panic!("{what}: {found:?}");
        };
        assert_eq!(problem.level, level, "{problem:?}");
        assert!(problem.what.contains(what), "{problem:?}");
        assert!(problem.remedy.contains(remedy), "{problem:?}");
    }
}

#[test]
fn the_most_urgent_problem_comes_first_and_tells_since_when() {
    let mut health = healthy();
    health.schedules[0].status = "PAUSED".to_owned();
    let now = NOW.parse().expect("a time");
    let hour = Some(Millis(3_600_000));
    let found = health.problems(now, hour);
    let [old, paused] = found.as_slice() else {
        panic!("{found:?}");
    };
    assert_eq!(old.what, "the newest backup of source bank is 2h old");
    assert_eq!(old.since, BEFORE.parse().ok());
    assert_eq!((old.level, paused.level), (Level::Critical, Level::Warning));
}

#[test]
fn the_part_that_is_furthest_behind_counts_unless_it_is_in_another_backup() {
    let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    let part = |databases: &[&str], tables: &[&str], until: &str| v1::Protection {
        target: Some(v1::Target {
            databases: owned(databases),
            tables: owned(tables),
        }),
        until: until.to_owned(),
        ..v1::Protection::default()
    };
    let mut source = v1::Source {
        protection: vec![part(&["a"], &[], NOW), part(&[], &["b.public.t"], BEFORE)],
        ..v1::Source::default()
    };
    assert_eq!(protected_until(&source), BEFORE.parse().ok());
    source.protection.push(part(&["b"], &[], NOW));
    assert_eq!(protected_until(&source), NOW.parse().ok());
    source.protection.clear();
    assert_eq!(protected_until(&source), None);
}

#[test]
fn a_schedule_that_only_waits_is_no_problem() {
    for (status, state) in [
        ("PAUSED", "Waiting for initial backup to complete"),
        (
            "ACTIVE",
            "chain ended; full started (job 8): the log is gone",
        ),
    ] {
        let mut health = healthy();
        let schedule = &mut health.schedules[0];
        schedule.status = status.to_owned();
        schedule.state = state.to_owned();
        schedule.waiting = true;
        assert_eq!(problems(&health), []);
    }
}
