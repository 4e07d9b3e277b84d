//! Applies random, mostly almost-valid commands to one ledger, and checks all invariants after
//! every step.

use std::collections::VecDeque;

use holdfast_ledger::{
    Action, Checkpoint, Grant, Ledger, PartRef, Report, ReportBody, TaskView, decode_command,
    encode_command,
};
use holdfast_types::{
    ByteCount, ControlVerb, Digest, Epoch, ErrorCode, Fault, HoldId, HoldUse, Incarnation, JobId,
    JobSpec, Millis, Party, RowCount, RunResult, ScheduleVerb, TaskId,
};
use proptest::prelude::*;

use crate::compat::snapshot;
use crate::findings::with_findings;
use crate::leader::{perform, work};
use crate::world::{World, key};
use crate::{access, keep, notify, restore_test, secrets, specs, users};

/// One random choice: an operation and two parameters.
pub(crate) type Choice = (u8, u16, u16);

/// The number of sent reports that are kept for replay.
const REMEMBERED: usize = 12;

struct Fuzz {
    world: World,
    sent: VecDeque<Report>,
}

fn pick<T>(items: Vec<T>, by: u16) -> Option<T> {
    let count = items.len();
    items.into_iter().nth(usize::from(by) % count.max(1))
}

impl Fuzz {
    fn ledger(&self) -> &Ledger {
        &self.world.ledger
    }

    fn job(&self, by: u16) -> JobId {
        let jobs = self.ledger().jobs().map(|job| job.id()).collect();
        pick(jobs, by).unwrap_or(JobId(u64::from(by)))
    }

    /// Picks a job that is committing but not yet committed.
    fn committing(&self, by: u16) -> Option<JobId> {
        let jobs = self.ledger().jobs();
        let jobs = jobs.filter(|job| job.is_committing() && !job.is_committed());
        pick(jobs.map(|job| job.id()).collect(), by)
    }

    fn lease(&self, by: u16) -> Option<TaskView> {
        let leases = self.ledger().open_jobs().flat_map(|job| job.leased_tasks());
        pick(leases.collect(), by)
    }

    /// Builds an expiry of some chains, or of a non-existent one.
    fn expire(&mut self, a: u16, b: u16) -> Option<Action> {
        let layers = self.ledger().catalogue().iter();
        let mut chains: Vec<String> = layers.map(|layer| layer.path.full.clone()).collect();
        chains.dedup();
        let first = pick(chains.clone(), a).unwrap_or_else(|| "nowhere".to_owned());
        let second = pick(chains, b)?;
        let mut action = self.world.submission(specs::expire(&[&first, &second]));
        keep::give_key(&mut action, a, b);
        Some(action)
    }

    fn action(&mut self, (op, a, b): Choice) -> Option<Action> {
        let crowded = self.ledger().open_jobs().count() > 4;
        let action = match op % 28 {
            0 => self.register(a, b),
            1 if b.is_multiple_of(4) => Action::ExpireWorker {
                worker: worker(a),
                incarnation: Incarnation(u64::from(b % 2)),
                clean: b.is_multiple_of(12),
            },
            1 if b % 16 == 1 => Action::NoteLoneFollowers {
                worker: worker(a),
                incarnation: Incarnation(u64::from(a % 2)),
            },
            1 if b % 16 == 3 => {
                let (task, epoch) = self
                    .ledger()
                    .jobs()
                    .flat_map(|job| job.lone_followers())
                    .next()?;
                Action::LoneFollowerStopped { task, epoch }
            }
            2 if !crowded => self.submit(a, b),
            3 => Action::StartJob { job: self.job(a) },
            4 => Action::ControlJob {
                job: self.job(a),
                verb: match b % 8 {
                    0 => ControlVerb::Cancel,
                    1 | 2 => ControlVerb::Pause,
                    _ => ControlVerb::Resume,
                },
                reason: (b.is_multiple_of(5)).then(|| "because".to_owned()),
            },
            5 if b.is_multiple_of(12) => Action::FailJob {
                job: self.job(a),
                fault: Fault::internal("outside of any task"),
            },
            5 | 6 => self.grant(a, b),
            1 | 7..=10 | 20..=23 => self.good_report(a, b)?,
            11 => self.bad_report(a, b)?,
            12 => {
                let again = usize::from(a) % self.sent.len().max(1);
                let reports = vec![self.sent.get(again)?.clone()];
                Action::Reports { reports }
            }
            13 => Action::PartWritten {
                job: self.job(a),
                part: u32::from(b % 3),
                object: PartRef {
                    name: "odd".into(),
                    length: ByteCount(1),
                    digest: Digest::of(b"odd"),
                    entries: u64::from(b % 4),
                    store: 0,
                },
            },
            14 => Action::LayerCommitted {
                job: self.committing(a).unwrap_or(self.job(a)),
                manifest: Digest::of(&b.to_le_bytes()),
                length: ByteCount(9),
            },
            15 => self.loose_end(a, b),
            24 => Action::ControlJob {
                job: self.committing(a)?,
                verb: [ControlVerb::Pause, ControlVerb::Cancel][usize::from(b % 2)],
                reason: None,
            },
            16 if b.is_multiple_of(2) => Action::SetSetting {
                name: [
                    "part_list_threshold",
                    "max_task_attempts",
                    "max_jobs",
                    "wrong",
                ][usize::from(a % 4)]
                .into(),
                value: u64::from(b % 14) / 2,
            },
            17 if b.is_multiple_of(2) => self.source(a, b),
            17 => users::drawn(a, b),
            16 => access::drawn(a, b / 2, self.world.now),
            25 => self.schedule(a, b),
            26 if !crowded && b.is_multiple_of(4) => self.expire(a, b)?,
            26 if b % 8 == 1 => secrets::drawn(self.ledger(), a),
            26 if b % 4 == 3 => restore_test::drawn(self.ledger(), self.world.now, a, b / 4),
            26 if matches!(b % 8, 2 | 5 | 6) => notify::drawn(a, b / 8, self.ledger()),
            27 if b.is_multiple_of(2) => Action::JobWaits {
                job: self.job(a),
                member: (b.is_multiple_of(4)).then_some(u32::from(b / 4 % 3)),
                party: party(b / 16).unwrap_or(Party::Worker),
                fault: Fault::unavailable("a store is away"),
            },
            _ => {
                let effect = pick(self.ledger().pending_effects(), a)?;
                perform(&self.world, &effect)?
            }
        };
        Some(action)
    }

    fn register(&self, a: u16, b: u16) -> Action {
        Action::RegisterWorker {
            worker: worker(a),
            incarnation: Incarnation(u64::from(b % 2)),
            locality: specs::locality(if a.is_multiple_of(2) {
                "region=eu"
            } else {
                "region=us"
            }),
            slots: u32::from(b % 5),
            version: "1".into(),
        }
    }

    fn submit(&mut self, a: u16, b: u16) -> Action {
        let members: &[&str] = if b.is_multiple_of(3) {
            &["eu"]
        } else {
            &["eu", "us"]
        };
        let layers: Vec<_> = self.ledger().catalogue().iter().collect();
        let spec = match a % 6 {
            0 | 1 => {
                let mut spec = specs::full("app", members, u64::from(b % 8) + 10);
                if b.is_multiple_of(4) {
                    spec.hold = HoldUse::StartChain;
                }
                spec.options.recovery_point = (b % 8 == 4).then_some(Millis(1000));
                spec.options.give_up_after = match b % 8 {
                    1 | 5 => Some(Millis(20)),
                    6 => Some(Millis(0)),
                    _ => None,
                };
                JobSpec::Backup(spec)
            }
            2 | 3 => match pick(layers, b) {
                Some(layer) => {
                    let second = layer.end.wall.as_millis() / 1000 + u64::from(b % 3);
                    let mut spec = specs::incremental(layer, members, second);
                    let held = self
                        .ledger()
                        .holds()
                        .find(|hold| hold.is_of_chain(&layer.collection, &layer.path.full));
                    if let Some(hold) = held.filter(|_| !b.is_multiple_of(7)) {
                        spec.hold = HoldUse::Chain(hold.id);
                    }
                    JobSpec::Backup(spec)
                }
                None => JobSpec::Backup(specs::full("nowhere", members, 10)),
            },
            4 if b.is_multiple_of(2) && layers.len() > 2 => {
                // Layers are sorted by chain, so the range occasionally spans two chains.
                let first = usize::from(b) % (layers.len() - 2);
                let count = 3 + usize::from(a) % (layers.len() - first - 2);
                JobSpec::Backup(specs::compaction(&layers[first..first + count], members))
            }
            4 => specs::restore("app", members),
            _ => specs::verify(),
        };
        let mut action = self.world.submission(spec);
        if let Action::SubmitJob {
            request, hold, job, ..
        } = &mut action
        {
            *request =
                (b.is_multiple_of(2)).then(|| format!("key-{}", b % 8).parse().expect("a key"));
            if b % 16 == 1 {
                *hold = HoldId(1_001);
            }
            if b % 16 == 3 {
                *job = JobId(1);
            }
        }
        if let Some(test) = self.ledger().restore_tests().next() {
            restore_test::make_test(&mut action, test.schedule, test.next_run);
        }
        action
    }

    fn grant(&self, a: u16, b: u16) -> Action {
        let ready = self
            .ledger()
            .open_jobs()
            .flat_map(|job| self.ledger().ready_tasks(job.id()).take(4))
            .map(|ready| ready.task);
        let odd = TaskId {
            job: self.job(a),
            index: u32::from(b % 8),
        };
        let task = pick(ready.collect(), a)
            .filter(|_| !b.is_multiple_of(8))
            .unwrap_or(odd);
        let incarnation = self
            .ledger()
            .worker(&worker(b))
            .map(|known| known.incarnation);
        Action::GrantLeases {
            grants: vec![Grant {
                task,
                worker: worker(b),
                incarnation: incarnation.unwrap_or_default(),
            }],
        }
    }

    fn good_report(&mut self, a: u16, b: u16) -> Option<Action> {
        let view = self.lease(a)?;
        let body = match b % 16 {
            0 => ReportBody::Released,
            1 => {
                let codes = [
                    ErrorCode::Unavailable,
                    ErrorCode::StorageFull,
                    ErrorCode::Cancelled,
                    ErrorCode::HistoryGone,
                ];
                let fault = Fault::new(codes[usize::from(b / 16 % 4)], "a failure");
                if (b / 64).is_multiple_of(2) {
                    ReportBody::Failed { fault }
                } else {
                    ReportBody::FailedBy {
                        party: party(b / 128),
                        fault,
                    }
                }
            }
            2 => ReportBody::Notes {
                notes: vec![format!("note {}", b / 16), "x".repeat(usize::from(b / 8))],
                problems: Vec::new(),
                kinds: Default::default(),
            },
            3 => with_findings(work(&self.world, &view, u64::from(b)), u64::from(b / 16)),
            4 => ReportBody::Notes {
                notes: Vec::new(),
                problems: vec![
                    format!("problem {}", b / 16),
                    "x".repeat(usize::from(b / 8)),
                ],
                kinds: [(u32::from(b / 16 % 3), holdfast_types::NoteKind::Access)].into(),
            },
            _ => work(&self.world, &view, u64::from(b)),
        };
        Some(self.send(view.id, view.epoch, body))
    }

    fn bad_report(&mut self, a: u16, b: u16) -> Option<Action> {
        let view = self.lease(a)?;
        let good = work(&self.world, &view, u64::from(b));
        let (epoch, body) = match b % 6 {
            0 => (Epoch(view.epoch.0.saturating_sub(1)), good),
            1 => (view.epoch.next(), good),
            2 => (
                view.epoch,
                ReportBody::Checkpoint(Checkpoint {
                    from: key(["", "b", "g"][usize::from(b / 6 % 3)]),
                    to: key(["", "g", "h"][usize::from(b / 18 % 3)]),
                    last: b.is_multiple_of(4),
                    objects: Vec::new(),
                    read: ByteCount(5),
                    written: ByteCount(5),
                    rows: RowCount(1),
                    settled: None,
                }),
            ),
            3 => (
                view.epoch,
                ReportBody::Plan {
                    sequence: u32::from(b % 3),
                    relations: Vec::new(),
                    spans: crate::world::tile(1, &["m"], 5),
                    last: b.is_multiple_of(2),
                },
            ),
            4 => (
                view.epoch,
                ReportBody::Done {
                    rows: RowCount(0),
                    fingerprint: None,
                },
            ),
            _ => (Epoch(view.epoch.0 + 7), ReportBody::Released),
        };
        Some(self.send(view.id, epoch, body))
    }

    fn send(&mut self, task: TaskId, epoch: Epoch, body: ReportBody) -> Action {
        let report = Report { task, epoch, body };
        self.sent.push_back(report.clone());
        if self.sent.len() > REMEMBERED {
            self.sent.pop_front();
        }
        Action::Reports {
            reports: vec![report],
        }
    }

    fn loose_end(&mut self, a: u16, b: u16) -> Action {
        match a % 3 {
            0 => {
                let hold = pick(self.ledger().holds().map(|hold| hold.id).collect(), b);
                Action::HoldReleased {
                    hold: hold.unwrap_or_default(),
                    member: ["eu", "us"][usize::from(b % 2)].parse().expect("a name"),
                }
            }
            1 => Action::JobSwept {
                job: self.job(b),
                objects: 1,
                bytes: ByteCount(1),
            },
            _ => {
                if b.is_multiple_of(8) {
                    self.world.now = self.world.now.plus(Millis(30 * 24 * 3600 * 1000));
                }
                let hold = pick(self.ledger().holds().map(|hold| hold.id).collect(), b);
                match hold.filter(|_| b.is_multiple_of(5)) {
                    Some(hold) => Action::DropHold { hold },
                    None => Action::ForgetJobs {
                        jobs: vec![self.job(b), self.job(b / 2)],
                    },
                }
            }
        }
    }

    fn schedule(&self, a: u16, b: u16) -> Action {
        let all: Vec<_> = self.ledger().schedules().collect();
        let due = all
            .iter()
            .find_map(|schedule| Some((schedule.id, schedule.next_run?)));
        let schedule =
            pick(all.iter().map(|schedule| schedule.id).collect(), b).unwrap_or_default();
        let next = self.world.now.plus(Millis(u64::from(b)));
        match a % 12 {
            0 => Action::CreateSchedule {
                schedule: Box::new(specs::schedule(
                    u64::from(b % 16),
                    (b.is_multiple_of(2)).then_some(u64::from(b / 16 % 16)),
                    next,
                )),
                if_not_exists: b.is_multiple_of(5),
            },
            1 => Action::AlterSchedule {
                schedule,
                change: Box::new(specs::change(b, next)),
            },
            2 | 3 => Action::ControlSchedule {
                schedule,
                verb: match b % 8 {
                    0 => ScheduleVerb::Drop,
                    1 => ScheduleVerb::Pause,
                    2 => ScheduleVerb::PauseForUpgrade,
                    3..=5 => ScheduleVerb::Resume { next },
                    _ => ScheduleVerb::RunNow,
                },
            },
            4 if b.is_multiple_of(3) => Action::RewindSchedule {
                schedule,
                next: Some(next),
                next_test: b.is_multiple_of(2).then_some(next),
            },
            4 => Action::PlanSchedule { schedule, next },
            5 => keep::drawn(self.ledger(), schedule, next, b),
            _ => {
                let (schedule, due) = due.unwrap_or((schedule, next));
                Action::FireSchedule {
                    schedule,
                    due,
                    next,
                    result: Box::new(match b % 8 {
                        0 => RunResult::Skipped,
                        1 => RunResult::Refused(Fault::new(ErrorCode::ChainRule, "broken")),
                        2 => RunResult::Refused(Fault::unavailable("no store")),
                        _ => RunResult::Job(self.job(b / 8)),
                    }),
                    opened_by: (!b.is_multiple_of(3)).then_some(u32::from(b / 3 % 3)),
                }
            }
        }
    }

    fn source(&self, a: u16, b: u16) -> Action {
        let name = ["app", "other"][usize::from(b % 2)];
        match a % 24 {
            // Do this rarely, because removing a member ends its chains.
            22 => {
                let mut source =
                    specs::source(name, if b % 4 < 2 { &["eu", "us"] } else { &["us"] });
                source.members[0].address = format!("moved:{}", b % 3);
                Action::UpdateSource {
                    source,
                    track_moves: true,
                }
            }
            23 => Action::DropSource {
                source: name.parse().expect("a name"),
                track_moves: true,
            },
            21 if b.is_multiple_of(3) => Action::RememberLogin {
                address: specs::member("eu").address,
                login: holdfast_types::LoginStrength {
                    has_tls: b.is_multiple_of(2),
                    method: holdfast_types::LoginMethod::ALL[usize::from(b % 4)],
                },
            },
            0..8 => {
                let mut source = specs::source(name, &["us", "eu"]);
                source.members[0].secret = a.is_multiple_of(2).then(|| key("password"));
                Action::RegisterSource { source }
            }
            8..15 => Action::UpdateSource {
                source: specs::source(name, if b % 4 < 2 { &["eu", "us"] } else { &["eu"] }),
                track_moves: false,
            },
            _ => Action::DropSource {
                source: name.parse().expect("a name"),
                track_moves: false,
            },
        }
    }
}

fn worker(by: u16) -> holdfast_types::WorkerId {
    ["worker-eu", "worker-us", "worker-all"][usize::from(by % 3)]
        .parse()
        .expect("a name")
}

fn party(by: u16) -> Option<Party> {
    [
        None,
        Some(Party::Member),
        Some(Party::Store(by / 4 % 2)),
        Some(Party::Worker),
    ][usize::from(by % 4)]
}

/// Replaces the ledger by one read from its own snapshot.
fn reload(world: &mut World) {
    let bytes = snapshot(&world.ledger);
    let read = Ledger::read_snapshot(bytes.as_slice()).expect("it was just written");
    assert!(snapshot(&read) == bytes);
    assert_eq!(read.pending_effects(), world.ledger.pending_effects());
    world.ledger = read;
}

pub(crate) fn replay(world: &World) -> Ledger {
    let mut ledger = Ledger::new();
    for (position, command) in &world.log {
        ledger.apply(*position, command);
    }
    ledger
}

/// Applies the choices, and reloads the ledger from a snapshot at some of them. Calls `look` with
/// the state after every step.
pub(crate) fn play(choices: Vec<Choice>, mut look: impl FnMut(&Ledger)) -> World {
    let mut fuzz = Fuzz {
        world: World::new(),
        sent: VecDeque::new(),
    };
    let mut batch = Vec::new();
    for choice in choices {
        let Some(action) = fuzz.action(choice) else {
            continue;
        };
        // A job that a batch forgets and submits anew would seem to go backwards. No leader reuses an id.
        let is_alone = matches!(action, Action::Reports { .. } | Action::ForgetJobs { .. });
        if choice.1.is_multiple_of(11) && !is_alone {
            batch.push(action);
            continue;
        }
        if batch.len() > 1 {
            fuzz.world.apply(Action::Batch(std::mem::take(&mut batch)));
        }
        fuzz.world.call = access::drawn_call(choice.1 ^ choice.2);
        fuzz.world.apply(action);
        look(fuzz.ledger());
        if choice.2.is_multiple_of(23) {
            reload(&mut fuzz.world);
        }
    }
    fuzz.world.call = None;
    fuzz.world
}

pub(crate) fn choices() -> impl Strategy<Value = Vec<Choice>> {
    prop::collection::vec(any::<Choice>(), 1..400)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Checks R5, R6 and the ledger's own invariants under random commands, with snapshots reloaded
    /// at random points and every effect lost and recomputed. In the end every job must be
    /// terminal, with nothing left over.
    #[test]
    fn nothing_breaks_an_invariant(choices in choices()) {
        let mut world = play(choices, |_| {});
        let replayed = replay(&world);
        prop_assert_eq!(replayed.digest(), world.ledger.digest());
        prop_assert_eq!(replayed.chain_digest(), world.ledger.chain_digest());
        for (_, command) in &world.log {
            prop_assert_eq!(&decode_command(&encode_command(command)).expect("a command"), command);
        }
        world.run_to_end();
        prop_assert_eq!(replay(&world).digest(), world.ledger.digest());
    }
}
