//! Reports the databases that miss their recovery point, with the cause.

use holdfast_proto::{ProtectionState, v1};
use holdfast_types::{JobState, LogGap, printable};
use std::collections::BTreeMap;

use super::databases::name_databases;
use super::logins::LoginFailure;
use super::processes::place;
use super::{Health, Level, Problems, describe_error, for_whom, time};
use crate::schedule_to_run;

/// The lag beyond the recovery point from which the problem is critical, in seconds.
const CRITICAL_SECONDS: f64 = 900.0;

/// Why a follow job lags.
struct LagCause {
    /// The cause in a few words.
    summary: String,
    /// The job's error. Empty if the job has none.
    error: String,
    /// What mends the cause, if that is known.
    remedy: Option<String>,
}

impl LagCause {
    fn new(summary: impl Into<String>) -> Self {
        Self {
            summary: summary.into(),
            error: String::new(),
            remedy: None,
        }
    }

    fn of_wait(wait: &v1::JobWait, source: &str) -> Self {
        let mut cause = Self::new(format!("the job waits{}", for_whom(wait)));
        cause.error = describe_error(wait);
        if wait.party == "member"
            && let Some(failure) =
                LoginFailure::recognise(wait.find_error_kind(), &wait.name, source)
        {
            cause.summary = failure.summary;
            cause.remedy = Some(failure.remedy);
        }
        cause
    }
}

/// The databases of a source that depend on one follow job, or lack one.
struct FollowedGroup<'a> {
    source: &'a v1::Source,
    databases: Vec<&'a v1::DatabaseProtection>,
    /// The database with the oldest restorable time.
    slowest: &'a v1::DatabaseProtection,
}

impl<'a> FollowedGroup<'a> {
    /// Groups the databases that miss their recovery point, or that no job follows.
    fn list(source: &'a v1::Source) -> Vec<Self> {
        let mut groups: BTreeMap<(u64, u64), Vec<&v1::DatabaseProtection>> = BTreeMap::new();
        for database in &source.databases {
            let lacks_job = database.follow_job == 0 && database.recovery_point_seconds > 0.0;
            let has_backup = !database.restorable_until.is_empty();
            let is_known = database.state() != ProtectionState::Unknown;
            if is_known && has_backup && (lacks_job || database.misses_recovery_point()) {
                let key = (database.follow_job, database.schedule);
                groups.entry(key).or_default().push(database);
            }
        }
        let of = |databases: Vec<&'a v1::DatabaseProtection>| {
            let ages = databases.iter().copied();
            let slowest = ages.max_by(|a, b| a.age_seconds.total_cmp(&b.age_seconds))?;
            Some(Self {
                source,
                databases,
                slowest,
            })
        };
        groups.into_values().filter_map(of).collect()
    }

    /// Says what would be lost now.
    fn describe_exposure(&self) -> String {
        format!(
            "the last {:.0} s of {} of source {} are not backed up; the recovery point is {} s",
            self.slowest.age_seconds.ceil(),
            name_databases(&self.databases),
            self.source.name,
            self.slowest.recovery_point_seconds
        )
    }

    /// Returns what a follow job says about these databases.
    fn list_followed<'job>(&self, job: &'job v1::Job) -> Vec<&'job v1::FollowedDatabase> {
        let is_own = |followed: &&v1::FollowedDatabase| {
            self.databases.iter().any(|database| {
                database.member == followed.member && database.database == followed.database
            })
        };
        job.followed.iter().filter(is_own).collect()
    }

    /// Adds the problem, and sends it once the grace has ended.
    fn report(&self, report: LagReport, found: &mut Problems) {
        let slowest = self.slowest;
        let level = if slowest.age_seconds - slowest.recovery_point_seconds > CRITICAL_SECONDS {
            Level::Critical
        } else {
            Level::Warning
        };
        found.add(level, report.what, &slowest.restorable_until, report.remedy);
        if slowest.state() == ProtectionState::Unprotected && slowest.misses_recovery_point() {
            found.alert_lag(&self.source.name);
        }
    }
}

/// The words of a problem.
struct LagReport {
    what: String,
    remedy: String,
}

/// Describes the objects that a job's log and points cannot restore, by the oldest gap.
fn describe_gaps(job: &v1::Job, databases: &[&v1::FollowedDatabase]) -> Option<LagReport> {
    let all = databases
        .iter()
        .flat_map(|database| database.gaps.iter().map(move |gap| (database, gap)));
    let (database, gap) = all.min_by_key(|(_, gap)| time(&gap.restorable_until))?;
    let totals = databases.iter().map(|database| database.gaps_total);
    let others = match totals.sum::<u64>() {
        0 | 1 => String::new(),
        total => format!(" and {} more", total - 1),
    };
    let object = match database.database.as_str() {
        "*" => gap.object.clone(),
        name => LogGap::locate(&gap.object, name),
    };
    let what = format!(
        "the collected log of source {} cannot restore {} ({}){others}",
        job.source,
        printable(&object),
        printable(&gap.reason)
    );
    let command = format!("holdfast job show {}", job.id);
    Some(match database.hindrance.as_str() {
        "" => LagReport {
            what,
            remedy: format!("the next complete point or backup closes the gap; see {command}"),
        },
        why => LagReport {
            what: format!(
                "complete points are held up ({}), and {what}",
                printable(why)
            ),
            remedy: format!(
                "until that is mended, only a backup protects the newest changes; see {command}"
            ),
        },
    })
}

impl Health {
    /// Reports each recovery point that is missed, or that no job keeps.
    pub(super) fn check_lags(&self, found: &mut Problems) {
        for group in self.sources.iter().flat_map(FollowedGroup::list) {
            let report = match group.slowest.follow_job {
                0 => self.describe_missing_follower(&group),
                job => self.describe_lag(&group, job),
            };
            if let Some(report) = report {
                group.report(report, found);
            }
        }
    }

    /// Returns `None` if the cause is a problem of its own.
    fn describe_lag(&self, group: &FollowedGroup<'_>, id: u64) -> Option<LagReport> {
        let Some(job) = self.jobs.iter().flatten().find(|job| job.id == id) else {
            return Some(LagReport {
                what: group.describe_exposure(),
                remedy: format!("holdfast job show {id}"),
            });
        };
        let lagging = group.list_followed(job);
        if group.databases.iter().all(|database| database.lacks_point) {
            if lagging
                .iter()
                .all(|database| has_unreadable_table(database))
            {
                return None;
            }
            if let Some(report) = describe_gaps(job, &lagging) {
                return Some(report);
            }
        }
        let cause = self.explain_lag(group.source, job, &lagging);
        let error = match cause.error.as_str() {
            "" => String::new(),
            error => format!("; the error: {error}"),
        };
        let verb = if job.is_in(JobState::Paused) {
            "resume"
        } else {
            "show"
        };
        let command = format!("holdfast job {verb} {id}");
        let resuming = advise_resuming(&self.list_pair(group.slowest.schedule));
        Some(LagReport {
            what: format!("{}, so {}{error}", cause.summary, group.describe_exposure()),
            remedy: match (cause.remedy, resuming) {
                (Some(remedy), _) => format!("{remedy}; see {command}"),
                (None, Some(resuming)) if !cause.error.is_empty() => format!(
                    "see {command}; a paused schedule starts no new chain, so run: {resuming}"
                ),
                (None, _) => command,
            },
        })
    }

    /// Lists a schedule and its partner.
    fn list_pair(&self, id: u64) -> Vec<v1::Schedule> {
        let schedules = self.schedules.iter();
        let pair =
            schedules.filter(|schedule| id != 0 && [schedule.id, schedule.partner].contains(&id));
        pair.cloned().collect()
    }

    /// Returns why some databases of a follow job lag.
    fn explain_lag(
        &self,
        source: &v1::Source,
        job: &v1::Job,
        lagging: &[&v1::FollowedDatabase],
    ) -> LagCause {
        let could_follow = |worker: &v1::Worker, database: &v1::FollowedDatabase| {
            if !database.worker.is_empty() {
                return database.worker == worker.id;
            }
            let mut members = source.members.iter();
            let member = members.find(|member| member.name == database.member);
            member.is_none_or(|member| place(&worker.locality).contains(&place(&member.locality)))
        };
        let workers = self.status.workers.iter();
        let mut workers = workers.filter(|worker| {
            lagging
                .iter()
                .any(|database| could_follow(worker, database))
        });
        if job.is_in(JobState::Paused) {
            LagCause::new("the job is paused")
        } else if let Some(wait) = job.waits.first() {
            LagCause::of_wait(wait, &job.source)
        } else if let Some(failing) = lagging.iter().find(|database| !database.error.is_empty()) {
            LagCause {
                error: failing.error.clone(),
                ..LagCause::new("the job cannot collect changes")
            }
        } else if let Some(worker) = workers.find(|worker| !worker.connected) {
            LagCause::new(format!("worker {} is not connected", worker.id))
        } else {
            LagCause::new("the job has not caught up")
        }
    }

    /// Returns `None` if the schedule is paused, and has a problem of its own until the grace ends.
    fn describe_missing_follower(&self, group: &FollowedGroup<'_>) -> Option<LagReport> {
        let slowest = group.slowest;
        let pair = self.list_pair(slowest.schedule);
        let mut what = format!(
            "source {} has a recovery point, but no job follows its log",
            group.source.name
        );
        if slowest.misses_recovery_point() {
            what += &format!(", so {}", group.describe_exposure());
        }
        let Some(next) = schedule_to_run(&pair) else {
            let remedy = format!(
                "no schedule starts another chain: repeat the full backup of source {} into {}, with --recovery-point",
                group.source.name, slowest.collection
            );
            return Some(LagReport { what, remedy });
        };
        if next.is_paused() && slowest.state() != ProtectionState::Unprotected {
            return None;
        }
        if let Some(schedule) = pair.iter().find(|schedule| !schedule.state.is_empty()) {
            what += &format!("; schedule {}: {}", schedule.id, schedule.state);
        }
        let remedy = match pair.iter().find_map(|schedule| schedule.running.first()) {
            Some(job) => {
                what += &self.describe_running_wait(&[*job]);
                format!("the running backup starts that job: holdfast job show {job}")
            }
            None => advise_resuming(&pair).unwrap_or_else(|| {
                format!(
                    "the next backup starts that job: holdfast schedule run {}",
                    next.id
                )
            }),
        };
        Some(LagReport { what, remedy })
    }
}

/// Returns the commands that resume a pair of schedules, unless neither is paused.
fn advise_resuming(pair: &[v1::Schedule]) -> Option<String> {
    let paused = pair.iter().filter(|schedule| schedule.is_paused());
    let commands = paused.map(|schedule| format!("holdfast schedule resume {}", schedule.id));
    commands.reduce(|first, second| format!("{first} && {second}"))
}

fn has_unreadable_table(database: &v1::FollowedDatabase) -> bool {
    let mut gaps = database.gaps.iter();
    gaps.any(|gap| LogGap::is_unreadable(&gap.reason))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{BEFORE, NOW, healthy};
    use super::super::{Alert, Problem};
    use super::*;

    /// Returns a cluster whose job 9 follows two databases, with a recovery point of 10 s.
    fn lagging(age_seconds: f64, state: ProtectionState) -> Health {
        let mut health = healthy();
        let mut job = v1::Job {
            id: 9,
            source: "bank".to_owned(),
            ..v1::Job::default()
        };
        for name in ["postgres", "shop"] {
            job.followed.push(v1::FollowedDatabase {
                member: "eu".to_owned(),
                database: name.to_owned(),
                ..v1::FollowedDatabase::default()
            });
            health.sources[0].databases.push(v1::DatabaseProtection {
                member: "eu".to_owned(),
                database: name.to_owned(),
                state: state.as_str().to_owned(),
                restorable_until: BEFORE.to_owned(),
                age_seconds,
                recovery_point_seconds: 10.0,
                schedule: 7,
                follow_job: 9,
                ..v1::DatabaseProtection::default()
            });
        }
        health.jobs = Some(vec![job]);
        health
    }

    fn follower(health: &mut Health) -> &mut v1::Job {
        let mut jobs = health.jobs.iter_mut().flatten();
        jobs.next().expect("a job")
    }

    fn evaluate(health: &Health) -> (Vec<Problem>, Vec<Alert>) {
        let now = NOW.parse().expect("a time");
        (health.problems(now, None), health.alerts(now))
    }

    fn lose_follower(health: &mut Health) {
        for database in &mut health.sources[0].databases {
            database.follow_job = 0;
        }
    }

    #[test]
    fn a_missed_recovery_point_is_a_problem_at_once_and_an_alert_after_the_grace() {
        for (age, state, levels, alerts) in [
            (9.0, ProtectionState::Protected, vec![], 0),
            (11.0, ProtectionState::Behind, vec![Level::Warning], 0),
            (41.0, ProtectionState::Unprotected, vec![Level::Warning], 1),
            (
                999.0,
                ProtectionState::Unprotected,
                vec![Level::Critical],
                1,
            ),
            (0.0, ProtectionState::Unknown, vec![Level::Warning], 0),
            // Nothing explains this state.
            (0.0, ProtectionState::Unprotected, vec![Level::Critical], 1),
        ] {
            let (problems, sent) = evaluate(&lagging(age, state));
            let found: Vec<Level> = problems.iter().map(|problem| problem.level).collect();
            assert_eq!(found, levels, "{age} {state:?}");
            assert_eq!(sent.len(), alerts, "{age} {state:?}");
        }
    }

    #[test]
    fn a_lag_names_its_cause_and_its_remedy() {
        type Cause = fn(&mut Health);
        let cases: [(Cause, &str, &str); 8] = [
            (
                |_| {},
                "has not caught up, so the last 99 s of server eu",
                "job show 9",
            ),
            (
                |health| health.sources[0].databases.truncate(1),
                "s of database postgres on server eu",
                "job show 9",
            ),
            (
                |health| follower(health).followed[1].error = "no store".into(),
                "the error: no store",
                "job show 9",
            ),
            (
                |health| {
                    follower(health).waits = vec![v1::JobWait {
                        party: "worker".into(),
                        ..v1::JobWait::default()
                    }];
                },
                "waits for a worker, so",
                "job show 9",
            ),
            (|health| health.jobs = None, "the last 99 s", "job show 9"),
            (
                |health| {
                    for database in &mut health.sources[0].databases {
                        database.lacks_point = true;
                    }
                    let shop = &mut follower(health).followed[1];
                    shop.gaps_total = 3;
                    shop.gaps = vec![v1::LogGap {
                        object: "s.old".to_owned(),
                        reason: "no key".to_owned(),
                        ..v1::LogGap::default()
                    }];
                },
                "cannot restore s.old in database shop (no key) and 2 more",
                "the next complete point",
            ),
            (
                lose_follower,
                "no job follows its log, so",
                "schedule run 7",
            ),
            (
                |health| {
                    lose_follower(health);
                    health.schedules[0].running = vec![12];
                },
                "no job follows its log, so",
                "job show 12",
            ),
        ];
        for (cause, what, remedy) in cases {
            let mut health = lagging(99.0, ProtectionState::Unprotected);
            cause(&mut health);
            let (_, alerts) = evaluate(&health);
            let [alert] = alerts.as_slice() else {
                panic!("{what}: {alerts:?}");
            };
            assert_eq!(alert.key, "log_lag/source/bank");
            assert!(alert.problem.what.contains(what), "{alert:?}");
            assert!(alert.problem.remedy.contains(remedy), "{alert:?}");
        }
    }

    #[test]
    fn the_alert_of_a_gap_starts_with_what_holds_up_complete_points() {
        let mut health = lagging(99.0, ProtectionState::Unprotected);
        for database in &mut health.sources[0].databases {
            database.lacks_point = true;
        }
        let shop = &mut follower(&mut health).followed[1];
        shop.hindrance = "s.old is locked".to_owned();
        shop.gaps = vec![v1::LogGap {
            object: "s.old".to_owned(),
            reason: "no key".to_owned(),
            ..v1::LogGap::default()
        }];
        let (_, alerts) = evaluate(&health);
        let lag = alerts
            .iter()
            .find(|alert| alert.key == "log_lag/source/bank");
        let what = &lag.expect("an alert").problem.what;
        let start = "complete points are held up (s.old is locked), and the collected log";
        assert!(what.starts_with(start), "{what}");
    }

    #[test]
    fn the_remedy_resumes_both_schedules_of_a_paused_pair() {
        let failing: fn(&mut Health) = |health| follower(health).followed[1].error = "gone".into();
        for cause in [lose_follower, failing] {
            let mut health = lagging(99.0, ProtectionState::Unprotected);
            cause(&mut health);
            health.schedules[0].status = "PAUSED".to_owned();
            health.schedules.push(v1::Schedule {
                id: 8,
                partner: 7,
                ..health.schedules[0].clone()
            });
            let (_, alerts) = evaluate(&health);
            let lag = alerts
                .iter()
                .find(|alert| alert.key == "log_lag/source/bank");
            let remedy = &lag.expect("an alert").problem.remedy;
            let both = "holdfast schedule resume 7 && holdfast schedule resume 8";
            assert!(remedy.ends_with(both), "{remedy}");
        }
    }

    #[test]
    fn the_alert_ends_only_when_the_recovery_point_is_kept_again() {
        let since = BEFORE.parse().expect("a time");
        let persists = |age, state| lagging(age, state).may_persist("log_lag/source/bank", since);
        assert!(persists(20.0, ProtectionState::Behind));
        assert!(persists(0.0, ProtectionState::Unknown));
        assert!(!persists(2.0, ProtectionState::Protected));
    }
}
