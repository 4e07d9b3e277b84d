//! Runs a pair of schedules for a year. Leaders die at the worst moments: before, between and after
//! their proposals.

use std::collections::BTreeMap;

use holdfast_ledger::{Action, LastExpiry, LayerRecord, Outcome, RunDecision, ScheduleRecord};
use holdfast_types::{
    BackupSpec, CalendarChange, ControlVerb, ErrorCode, Hlc, HoldId, JobId, JobSpec, JobState,
    KeepChange, Millis, RequestKey, RunResult, ScheduleId, ScheduledLayer, Timestamp,
};

use crate::specs::{self, COLLECTION};
use crate::world::World;

const FULL: ScheduleId = ScheduleId(7);
const INCREMENTAL: ScheduleId = ScheduleId(8);
const MINUTE: u64 = 60_000;
const DAY: u64 = 24 * 60 * MINUTE;
/// Fulls are weekly, incrementals every six hours.
const FULLS: u64 = 7 * DAY;
const INCREMENTALS: u64 = DAY / 4;
/// Chains of the last four weeks are kept.
const KEPT: u64 = 28 * DAY;
const MEMBERS: &[&str] = &["eu", "us"];

/// A small seeded random generator.
struct Dice(u64);

impl Dice {
    fn one_in(&mut self, sides: u64) -> bool {
        self.below(sides) == 0
    }

    fn below(&mut self, end: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) % end
    }
}

struct Year {
    world: World,
    dice: Dice,
    /// There is no leader before this time.
    dead_until: Timestamp,
    /// Every run so far, with its job.
    runs: BTreeMap<(ScheduleId, Timestamp), JobId>,
    expiries: u32,
    leaders_killed: u32,
}

impl Year {
    fn begin(seed: u64) -> Self {
        let mut world = World::new();
        world.now = Timestamp::from_millis(20_000 * DAY + 5);
        // The invariants are checked after each step, over all jobs that are kept.
        world.done(Action::SetSetting {
            name: "job_retention_ms".into(),
            value: DAY,
        });
        let first = world.now;
        world.done(Action::CreateSchedule {
            schedule: Box::new(specs::schedule(FULL.0, Some(INCREMENTAL.0), first)),
            if_not_exists: false,
        });
        world.done(Action::KeepChains {
            schedule: INCREMENTAL,
            change: KeepChange {
                calendar: CalendarChange::default(),
                age: Some(Millis(KEPT)),
                fulls: None,
            },
        });
        Self {
            world,
            dice: Dice(seed),
            dead_until: Timestamp::default(),
            runs: BTreeMap::new(),
            expiries: 0,
            leaders_killed: 0,
        }
    }

    /// Decides whether the leader dies here. The next one takes over after seconds or days.
    fn dies(&mut self) -> bool {
        if !self.dice.one_in(40) {
            return false;
        }
        let outage = match self.dice.below(10) {
            0 => self.dice.below(3 * DAY),
            _ => self.dice.below(2 * MINUTE),
        };
        self.dead_until = self.world.now.plus(Millis(outage));
        self.leaders_killed += 1;
        true
    }

    /// Simulates the schedule clock, step by step.
    fn tick_schedules(&mut self) {
        let records: Vec<ScheduleRecord> = self.world.ledger.schedules().cloned().collect();
        for record in records {
            let id = record.id;
            let now = self.world.now;
            if record.needs_next() {
                let next = next_of(&record, now);
                self.world.done(Action::PlanSchedule { schedule: id, next });
                continue;
            }
            let Some(due) = record.due(now) else { continue };
            let is_running = self.world.ledger.runs_under_way(id).next().is_some();
            let result = match record.turn(is_running) {
                RunDecision::Waits => continue,
                RunDecision::IsSkipped => RunResult::Skipped,
                RunDecision::Runs => match self.submit(&record, due) {
                    Some(job) => RunResult::Job(job),
                    // Another job is writing to the chain, so the run stays due.
                    None => continue,
                },
            };
            if self.dies() {
                return;
            }
            self.world.done(Action::FireSchedule {
                schedule: id,
                due,
                next: next_of(&record, now.max(due)),
                result: Box::new(result),
                opened_by: None,
            });
            if self.dies() {
                return;
            }
        }
        self.expire();
    }

    fn submit(&mut self, record: &ScheduleRecord, due: Timestamp) -> Option<JobId> {
        let now = self.world.now;
        let as_of = record.as_of(due, now);
        let newest = self.newest();
        // The new layer must end after the newest one.
        let taken = newest.as_ref().map(|layer| layer.end.wall);
        let end = as_of
            .filter(|end| taken.is_none_or(|taken| *end > taken))
            .unwrap_or(now);
        assert!(now.since(end).0 <= MINUTE, "{end} is stale at {now}");
        let spec = match record.layer {
            ScheduledLayer::Full => BackupSpec {
                end: Hlc::at(end),
                ..specs::full("app", MEMBERS, end.as_millis() / 1000)
            },
            ScheduledLayer::Incremental => BackupSpec {
                end: Hlc::at(end),
                ..specs::incremental(&newest?, MEMBERS, end.as_millis() / 1000)
            },
        };
        self.world.next_id += 1;
        let id = self.world.next_id;
        let action = Action::SubmitJob {
            job: JobId(id),
            hold: HoldId(id + 1_000_000),
            spec: Box::new(JobSpec::Backup(spec)),
            request: Some(RequestKey::of_run(record.id, due)),
        };
        match self.world.apply(action) {
            Outcome::Job { job, .. } => {
                // A run has one job, however many leaders submit it.
                let known = self.runs.entry((record.id, due)).or_insert(job);
                assert_eq!(*known, job, "a second job of a run");
                Some(job)
            }
            Outcome::Refused(fault) => {
                assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
                None
            }
            other => panic!("{other:?}"),
        }
    }

    /// The newest layer of the newest chain.
    fn newest(&self) -> Option<LayerRecord> {
        let catalogue = self.world.ledger.catalogue();
        let mut fulls = catalogue.of_collection(COLLECTION);
        let newest = fulls.rfind(|full| full.path.incremental.is_none())?;
        catalogue.newest(COLLECTION, &newest.path.full).cloned()
    }

    /// Simulates the expiry clock.
    fn expire(&mut self) {
        let Some(due) = self
            .world
            .ledger
            .keep(FULL)
            .and_then(|retention| retention.due)
        else {
            return;
        };
        let now = self.world.now;
        let ledger = &self.world.ledger;
        let used = ledger.chains_in_use(COLLECTION);
        let fulls = ledger.catalogue().of_collection(COLLECTION);
        let old = fulls.filter(|full| full.path.incremental.is_none());
        let old = old.map(|full| full.path.full.clone()).filter(|full| {
            let end = ledger.catalogue().newest(COLLECTION, full);
            !used.contains_key(full.as_str())
                && end.is_some_and(|end| now.since(end.end.wall).0 > KEPT)
        });
        let old: Vec<String> = old.collect();
        let mut result = LastExpiry::Nothing;
        if !old.is_empty() {
            let old: Vec<&str> = old.iter().map(String::as_str).collect();
            let mut action = self.world.submission(specs::expire(&old));
            if let Action::SubmitJob { request, .. } = &mut action {
                *request = Some(RequestKey::of_expiry(FULL, due));
            }
            match self.world.apply(action) {
                Outcome::Job { job, existed } => {
                    self.expiries += u32::from(!existed);
                    result = LastExpiry::Job(job);
                }
                // Another expiry is running.
                Outcome::Refused(_) => return,
                other => panic!("{other:?}"),
            }
            if self.dies() {
                return;
            }
        }
        self.world.done(Action::ExpiryBegun {
            schedule: FULL,
            due,
            result,
        });
    }

    /// Advances some pending effects and leases. Occasionally cancels a backup, and forgets old
    /// jobs.
    fn work(&mut self, round: u64) {
        for _ in 0..self.dice.below(12) {
            self.world.perform_pending();
            self.world.work_all(round);
        }
        if self.dice.one_in(200) {
            let jobs = self.world.ledger.open_jobs();
            let running = jobs.filter(|job| job.state() == JobState::Running);
            let first = running.map(|job| job.id()).min();
            if let Some(job) = first {
                self.world.control(job, ControlVerb::Cancel);
            }
        }
        if round.is_multiple_of(50) {
            let jobs = self.world.ledger.jobs().map(|job| job.id()).collect();
            self.world.apply(Action::ForgetJobs { jobs });
            self.world.log.clear();
        }
    }
}

/// Returns the next regular time after `after`.
fn next_of(record: &ScheduleRecord, after: Timestamp) -> Timestamp {
    let period = match record.layer {
        ScheduledLayer::Full => FULLS,
        ScheduledLayer::Incremental => INCREMENTALS,
    };
    Timestamp::from_millis((after.as_millis() / period + 1) * period)
}

fn play(seed: u64) {
    let mut year = Year::begin(seed);
    let begin = year.world.now;
    let end = begin.plus(Millis(365 * DAY));
    let mut round = 0;
    while year.world.now < end {
        round += 1;
        // Take smaller steps near a due time, so that runs are on time while there is a leader.
        let next = year
            .world
            .ledger
            .schedules()
            .filter_map(|schedule| schedule.next_run);
        let next = next.min().unwrap_or(end);
        let step = 30 * MINUTE;
        let now = year.world.now;
        let soon = now.plus(Millis(MINUTE / 2 + year.dice.below(step)));
        year.world.now = if next > now {
            soon.min(next.plus(Millis(500)))
        } else {
            now.plus(Millis(MINUTE / 4))
        };
        if year.world.now >= year.dead_until {
            year.tick_schedules();
            year.work(round);
        }
    }
    assert!(year.leaders_killed > 20, "{}", year.leaders_killed);
    // Each tick runs at most once, and none is skipped while there is a leader. Outages and waiting
    // runs cost some of the 1,460.
    let of = |schedule| year.runs.keys().filter(|(id, _)| *id == schedule).count();
    let fulls = of(FULL);
    let incrementals = of(INCREMENTAL);
    assert!((48..=54).contains(&fulls), "{fulls} fulls");
    assert!(
        (1_300..=1_461).contains(&incrementals),
        "{incrementals} incrementals"
    );
    // Expired chains are gone, and all retained ones exist.
    assert!(year.expiries > 20, "{}", year.expiries);
    let catalogue = year.world.ledger.catalogue();
    let fulls = catalogue.of_collection(COLLECTION);
    let fulls: Vec<_> = fulls
        .filter(|full| full.path.incremental.is_none())
        .collect();
    assert!((4..=8).contains(&fulls.len()), "{} chains", fulls.len());
}

#[test]
fn a_year_of_dying_leaders_makes_each_run_once_and_keeps_what_is_kept() {
    play(1);
}
