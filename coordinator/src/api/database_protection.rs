//! Decides whether each database is protected.
//!
//! The decision rests on one fact: the newest time that a restore would accept. It looks for no
//! faults. So a fault that nobody has thought of makes a database unprotected, like any other.

use holdfast_client::restorable_whole;
use holdfast_ledger::{CLOCK_TOLERANCE, Ledger};
use holdfast_proto::{ProtectionState, v1};
use holdfast_types::{ALL_DATABASES, MemberName, Millis, SourceRecord, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

use super::follow_view::{followed, seconds};
use super::promises::{Promise, list_promises};
use super::protection::find_complete_until;
use super::view_context::ViewContext;
use crate::damage::damaged_chains;
use crate::schedule::{awaits_first_backup, has_missed_interval};
use crate::server_clocks::ServerClock;

/// The time beyond the recovery point after which an alert is sent. It covers a change of leader or
/// worker.
const GRACE: Millis = Millis(30_000);

/// How far a restorable time may be ahead of the present before the two are not of one clock.
const MAX_LEAD: Millis = Millis(5000);

/// Adds the protection of their databases to a list of sources.
pub(super) fn add_to(
    list: &mut v1::ListSourcesResponse,
    ledger: &Ledger,
    context: ViewContext<'_>,
) {
    let mut promises = list_promises(ledger);
    let damaged = damaged_chains(ledger);
    // Both are in the order of names.
    for (view, source) in list.sources.iter_mut().zip(ledger.sources()) {
        let clocks = context.list_clocks(&source.name);
        for ((collection, _), promise) in promises.remove(&source.name).unwrap_or_default() {
            let is_damaged = promise
                .newest_layer
                .is_some_and(|layer| damaged.contains_key(&(collection, layer.path.full.as_str())));
            let judge = PromiseJudge {
                ledger,
                context,
                source,
                clocks: &clocks,
                collection,
                promise: &promise,
                is_damaged,
            };
            view.databases.extend(judge.judge_databases());
            view.databases.extend(judge.judge_new_databases());
        }
        view.clock_differences = list_differences(&clocks, context.now);
    }
    list.tells_databases = true;
}

fn list_differences(
    clocks: &BTreeMap<MemberName, ServerClock>,
    leader: Timestamp,
) -> Vec<v1::ClockDifference> {
    let differences = clocks.iter().map(|(member, clock)| v1::ClockDifference {
        member: member.to_string(),
        seconds: seconds(leader.since(clock.now)) - seconds(clock.now.since(leader)),
    });
    differences
        .filter(|difference| difference.seconds.abs() > seconds(CLOCK_TOLERANCE))
        .collect()
}

/// How far one database can be restored.
#[derive(Debug, Default)]
struct DatabaseReach {
    /// The newest time with all its objects.
    until: Option<Timestamp>,
    /// Whether the newest chain has some of its log.
    has_log: bool,
    /// The end of its log, if a job is collecting that without an error.
    log_until: Option<Timestamp>,
}

/// The databases of a promise, by member and name.
type Reaches = BTreeMap<(String, String), DatabaseReach>;

/// Compares the databases of one promise with it.
struct PromiseJudge<'a> {
    ledger: &'a Ledger,
    context: ViewContext<'a>,
    source: &'a SourceRecord,
    clocks: &'a BTreeMap<MemberName, ServerClock>,
    collection: &'a str,
    promise: &'a Promise<'a>,
    /// Whether a verification has found damage in the newest chain.
    is_damaged: bool,
}

impl PromiseJudge<'_> {
    fn judge_databases(&self) -> Vec<v1::DatabaseProtection> {
        let recovery_point = self.promise.find_recovery_point();
        let schedule = self.promise.choose_schedule();
        let by_schedule = self.judge_schedule();
        let mut databases = Vec::new();
        for ((member, database), reach) in self.list_reaches() {
            let age_of = |time| self.find_age(&member, time);
            let age = reach.until.and_then(age_of);
            let log_age = reach.log_until.and_then(age_of);
            let state = match recovery_point {
                _ if self.context.term.is_none() => ProtectionState::Unknown,
                _ if self.is_damaged => ProtectionState::Unprotected,
                // Its follower goes on, but the ledger takes no report.
                Some(_) if self.context.cramped.is_some() => ProtectionState::Unknown,
                Some(promised) if reach.until.is_some() => self.judge_age(age, promised),
                _ => by_schedule,
            };
            let is_log_current = log_age.is_some() && log_age <= recovery_point;
            databases.push(v1::DatabaseProtection {
                member,
                database,
                collection: self.collection.to_owned(),
                state: state.as_str().to_owned(),
                restorable_until: reach.until.map(|time| time.to_string()).unwrap_or_default(),
                age_seconds: seconds(age.unwrap_or_default()),
                recovery_point_seconds: seconds(recovery_point.unwrap_or_default()),
                schedule: schedule.map_or(0, |schedule| schedule.id.0),
                follow_job: self.promise.follower.map_or(0, |job| job.id().0),
                lacks_point: is_log_current && age > recovery_point,
                awaits_log: recovery_point.is_some() && !reach.has_log,
            });
        }
        databases
    }

    /// Judges the databases that the follower has noticed, and that no backup has yet.
    fn judge_new_databases(&self) -> Vec<v1::DatabaseProtection> {
        let promise = self.promise;
        let Some((follower, recovery_point)) = promise.follower.zip(promise.find_recovery_point())
        else {
            return Vec::new();
        };
        // The follower of each database reports all new databases of its server.
        let mut created = BTreeMap::new();
        let known = followed(follower, self.context);
        for database in &known {
            for new in &database.new_databases {
                let since = new.since.parse::<Timestamp>().unwrap_or_default();
                created
                    .entry((database.member.clone(), new.name.clone()))
                    .or_insert(since);
            }
        }
        // A follower may not have read the layer yet that has added one.
        for database in known {
            created.remove(&(database.member, database.database));
        }
        let mut databases = Vec::new();
        for ((member, database), since) in created {
            let clock = self.find_clock(&member);
            let age = clock
                .map_or(self.context.now, |clock| clock.now)
                .since(since);
            let state = match self.judge_age(Some(age), recovery_point) {
                _ if self.context.term.is_none() => ProtectionState::Unknown,
                ProtectionState::Protected => ProtectionState::Behind,
                state => state,
            };
            databases.push(v1::DatabaseProtection {
                member,
                database,
                collection: self.collection.to_owned(),
                state: state.as_str().to_owned(),
                age_seconds: seconds(age),
                recovery_point_seconds: seconds(recovery_point),
                schedule: promise
                    .choose_schedule()
                    .map_or(0, |schedule| schedule.id.0),
                follow_job: follower.id().0,
                ..v1::DatabaseProtection::default()
            });
        }
        databases
    }

    /// Compares the age of a restorable time with the recovery point.
    fn judge_age(&self, age: Option<Millis>, recovery_point: Millis) -> ProtectionState {
        let Some(age) = age else {
            return self.judge_unknown_age();
        };
        if age <= recovery_point {
            ProtectionState::Protected
        } else if age.0 <= recovery_point.0.saturating_add(GRACE.0) || self.is_starting() {
            ProtectionState::Behind
        } else {
            ProtectionState::Unprotected
        }
    }

    /// A new leader gets the grace for hearing of the servers' clocks.
    fn judge_unknown_age(&self) -> ProtectionState {
        let began = self.context.term.map(|term| term.began).unwrap_or_default();
        if self.context.monotonic.saturating_sub(began) <= Duration::from(GRACE) {
            ProtectionState::Unknown
        } else {
            ProtectionState::Unprotected
        }
    }

    /// Whether the recovery point is new, and the backup that starts its follower is still to end.
    fn is_starting(&self) -> bool {
        let promise = self.promise;
        let is_new = promise.choose_schedule().is_some_and(|schedule| {
            self.context.now.since(schedule.created_at) <= GRACE || self.is_backing_up()
        });
        is_new
            && promise.follower.is_none()
            && promise.former_follower.is_none()
            && self.judge_schedule() != ProtectionState::Unprotected
    }

    fn is_backing_up(&self) -> bool {
        let mut schedules = self.promise.schedules.iter();
        schedules.any(|schedule| self.ledger.runs_under_way(schedule.id).next().is_some())
    }

    /// Compares the newest backup with the interval of the schedule.
    fn judge_schedule(&self) -> ProtectionState {
        let Some(schedule) = self.promise.choose_schedule() else {
            return ProtectionState::Unscheduled;
        };
        if has_missed_interval(self.ledger, schedule, self.is_backing_up(), self.context) {
            ProtectionState::Unprotected
        } else if awaits_first_backup(self.ledger, schedule, self.context.now) {
            ProtectionState::Behind
        } else {
            ProtectionState::Protected
        }
    }

    /// Returns the age of a time of a member's clock. A time in the future proves nothing, and has none.
    fn find_age(&self, member: &str, time: Timestamp) -> Option<Millis> {
        let clock = self.find_clock(member);
        let now = clock.map_or(self.context.now, |clock| clock.now);
        (time.since(now) <= MAX_LEAD).then(|| now.since(time))
    }

    fn find_clock(&self, member: &str) -> Option<&ServerClock> {
        self.clocks.get(&member.parse::<MemberName>().ok()?)
    }

    /// Finds the newest time of each database in the newest layer, the log, and the log before.
    fn list_reaches(&self) -> Reaches {
        let promise = self.promise;
        let mut reaches = Reaches::new();
        for database in promise
            .follower
            .iter()
            .flat_map(|job| followed(job, self.context))
        {
            let reach = DatabaseReach {
                until: restorable_whole(&database),
                has_log: !database.position.is_empty(),
                log_until: match database.error.as_str() {
                    "" => database.restorable_until.parse().ok(),
                    _ => None,
                },
            };
            reaches.insert((database.member, database.database), reach);
        }
        if reaches.is_empty() {
            reaches = self.list_backed_up();
        }
        if let Some(layer) = promise.newest_layer {
            let until = find_complete_until(self.ledger, layer).wall;
            for reach in reaches.values_mut() {
                reach.until = reach.until.max(Some(until));
            }
        }
        // A restore reads the log of the chain before, until the newest chain has a log.
        for database in promise
            .former_follower
            .iter()
            .flat_map(|job| followed(job, self.context))
        {
            let is_past = |time: &Timestamp| self.find_age(&database.member, *time).is_some();
            let until = restorable_whole(&database).filter(is_past);
            let key = (database.member, database.database);
            if let Some(reach) = reaches.get_mut(&key)
                && !reach.has_log
            {
                reach.until = reach.until.max(until);
            }
        }
        reaches
    }

    /// Lists the databases of the newest layer, or the members if those are not known.
    fn list_backed_up(&self) -> Reaches {
        let layers = self.promise.newest_layer.iter();
        let compared = layers.flat_map(|layer| &layer.comparisons);
        let mut keys: Vec<(String, String)> = compared
            .map(|compared| (compared.member.to_string(), compared.database.clone()))
            .collect();
        if keys.is_empty() {
            let members = self.source.members.iter();
            keys.extend(
                members.map(|member| (member.name.to_string(), ALL_DATABASES.1.to_owned())),
            );
        }
        keys.into_iter()
            .map(|key| (key, DatabaseReach::default()))
            .collect()
    }
}
