//! The kinds of notes and errors: what the ledger keeps, and what older coordinators get.

use holdfast_ledger::{Action, Command, LastExpiry, Report, ReportBody, RestoreTestChange};
use holdfast_types::{
    Epoch, Fault, FaultKind, JobId, MovedDatabase, NoteKind, Party, RunResult, ScheduleId, TaskId,
    Timestamp,
};

use crate::follow;
use crate::world::World;

fn moved() -> MovedDatabase {
    MovedDatabase {
        database: "shop".to_owned(),
        place: "shop on db2:5432".to_owned(),
    }
}

fn note_kinds() -> [NoteKind; 7] {
    let description = "half of it".to_owned();
    [
        NoteKind::NextStep,
        NoteKind::OpenEarly,
        NoteKind::DataAsOf(Timestamp::from_millis(7)),
        NoteKind::Sample { description },
        NoteKind::MovedDatabase(moved()),
        NoteKind::StandbyDropped,
        NoteKind::Access,
    ]
}

/// Returns a report with a note of each kind. The last one is a problem.
fn report_notes() -> ReportBody {
    ReportBody::Notes {
        notes: (0..6).map(|number| format!("note {number}")).collect(),
        problems: vec!["a problem".to_owned()],
        kinds: (0..).zip(note_kinds()).collect(),
    }
}

fn report_follower_error(kind: Option<FaultKind>) -> ReportBody {
    let mut body = follow::report(Default::default(), 1, false);
    if let ReportBody::Collected(report) = &mut body {
        report.error = Some("any words".to_owned());
        report.error_kind = kind.map(Box::new);
    }
    body
}

/// Returns the commands of the fixture: a note of each kind, and an error of each kind.
pub(crate) fn commands() -> Vec<Command> {
    let mut world = World::new();
    world.done(Action::RaiseLevel { level: 5 });
    let job = world.planned_backup();
    let leased = world.lease_all(job);
    world.accepted(&leased[0], report_notes());
    let sql_state = "28P01".to_owned();
    for kind in [
        FaultKind::Server { sql_state },
        FaultKind::MovedDatabase(moved()),
        FaultKind::NoFullBackup,
        FaultKind::Unreachable,
    ] {
        world.apply(Action::JobWaits {
            job,
            member: Some(0),
            party: Party::Member,
            fault: Fault::unavailable("any words").with_kind(kind),
        });
    }
    world.apply(batch_reports(vec![report_follower_error(Some(
        FaultKind::Unreachable,
    ))]));
    world.log.into_iter().map(|(_, command)| command).collect()
}

fn batch_reports(bodies: Vec<ReportBody>) -> Action {
    let reports = bodies.into_iter().map(|body| Report {
        task: TaskId {
            job: JobId(0),
            index: 0,
        },
        epoch: Epoch(1),
        body,
    });
    Action::Reports {
        reports: reports.collect(),
    }
}

#[test]
fn a_note_keeps_its_kind_and_is_not_repeated_without_it() {
    let mut world = World::new();
    let job = world.planned_backup();
    let task = world.lease_all(job).remove(0);
    world.accepted(&task, report_notes());
    let mut repeated = report_notes();
    if let ReportBody::Notes { kinds, .. } = &mut repeated {
        kinds.clear();
    }
    world.accepted(&task, repeated);

    let job = world.ledger.job(job).expect("the job");
    let notes = job.notes().iter().chain(&job.problems().named);
    let kinds: Vec<_> = notes.map(|note| note.find_kind()).collect();
    assert_eq!(kinds, note_kinds().map(Some));
}

/// Returns each command of level 4 that has an error, with this kind.
fn batch_errors(kind: Option<FaultKind>) -> Action {
    let mut fault = Fault::unavailable("any words");
    fault.kind = kind.clone().map(Box::new);
    let fault = || fault.clone();
    let job = JobId(1);
    let schedule = ScheduleId(2);
    let due = Timestamp::default();
    Action::Batch(vec![
        batch_reports(vec![
            ReportBody::Failed { fault: fault() },
            ReportBody::FailedBy {
                party: None,
                fault: fault(),
            },
            report_follower_error(kind),
        ]),
        Action::FailJob {
            job,
            fault: fault(),
        },
        Action::JobWaits {
            job,
            member: None,
            party: Party::Worker,
            fault: fault(),
        },
        Action::FireSchedule {
            schedule,
            due,
            next: due,
            result: Box::new(RunResult::Refused(fault())),
            opened_by: None,
        },
        Action::ExpiryBegun {
            schedule,
            due,
            result: LastExpiry::Refused(fault()),
        },
        Action::RestoreTest {
            schedule,
            change: RestoreTestChange::Fire {
                due,
                next: due,
                error: Some(fault()),
            },
        },
    ])
}

#[test]
fn older_coordinators_get_the_texts_without_their_kinds() {
    let mut errors = batch_errors(Some(FaultKind::Unreachable));
    assert_ne!(errors, batch_errors(None));
    errors.remove_kinds();
    assert_eq!(errors, batch_errors(None));

    let mut notes = batch_reports(vec![report_notes()]);
    notes.remove_kinds();
    let mut plain = report_notes();
    if let ReportBody::Notes { kinds, .. } = &mut plain {
        kinds.clear();
    }
    assert_eq!(notes, batch_reports(vec![plain]));
}
