//! The problems of follow jobs.

use holdfast_proto::v1;
use holdfast_types::{
    JobKind, JobState, LogGap, Millis, ONLY_MEMBER, Timestamp, name_server, printable,
};
use std::collections::BTreeSet;

use super::logins::LoginFailure;
use super::processes::place;
use super::{Health, Level, Problems, describe_error, for_whom, time};
use crate::schedule_to_run;

/// The lag beyond the recovery point that is not reported, in seconds. It covers a change of leader
/// or worker, and a small difference between clocks.
const TOLERANCE_SECONDS: f64 = 30.0;

/// The lag beyond the recovery point from which the problem is critical, in seconds.
const CRITICAL_SECONDS: f64 = 900.0;

/// How long a large change counts as a problem.
const LARGE_CHANGE_SHOWN: Millis = Millis(3_600_000);

/// Returns whether a schedule's backups start a follow job.
#[must_use]
pub fn has_recovery_point(schedule: &v1::Schedule) -> bool {
    let mut options = schedule.options.iter().flat_map(|options| &options.given);
    options.any(|option| option.name == "recovery_point")
}

/// Returns whether a database has gaps that no recent complete point makes up for.
fn lacks_point(database: &v1::FollowedDatabase) -> bool {
    let times = time(&database.restorable_until).zip(time(&database.complete_until));
    let lag = times.map(|(log, point)| log.since(point).0 as f64 / 1000.0);
    database.gaps_total > 0
        && lag.is_none_or(|lag| lag > database.recovery_point_seconds + TOLERANCE_SECONDS)
}

/// Reports the objects that a job's log and points cannot restore, by the oldest gap.
fn check_gaps(job: &v1::Job, found: &mut Problems) {
    let databases = job.followed.iter();
    // A database that is not followed at all has a problem of its own, which names the cause.
    let databases = databases.filter(|database| lacks_point(database) && database.error.is_empty());
    let all = databases
        .clone()
        .flat_map(|database| database.gaps.iter().map(move |gap| (database, gap)));
    let Some((database, gap)) = all.min_by_key(|(_, gap)| time(&gap.restorable_until)) else {
        return;
    };
    let others = match databases.map(|database| database.gaps_total).sum::<u64>() {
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
    let cause = match database.hindrance.as_str() {
        "" => "after a schema change, the next backup closes the gap; if a table has no primary \
             key, add a primary key"
            .to_owned(),
        why => format!(
            "{}; until that is mended, only a backup protects the newest changes",
            printable(why)
        ),
    };
    let remedy = format!("{cause}; see holdfast job show {}", job.id);
    let since = time(&gap.restorable_until).max(time(&database.complete_until));
    let since = since.map(|time| time.to_string()).unwrap_or_default();
    found.add(Level::Warning, what, &since, remedy);
}

/// Reports the tables of each database that the role can no longer read.
fn check_unreadable(job: &v1::Job, found: &mut Problems) {
    for database in &job.followed {
        let mut lost = database
            .gaps
            .iter()
            .filter(|gap| LogGap::is_unreadable(&gap.reason));
        let Some(gap) = lost.next() else {
            continue;
        };
        let others = if lost.next().is_some() {
            ", like others"
        } else {
            ""
        };
        let what = format!(
            "{} of source {} is not protected{others}: {}",
            LogGap::locate(&gap.object, &database.database),
            job.source,
            gap.reason
        );
        let remedy = format!("holdfast source check {}", job.source);
        found.add(
            Level::Critical,
            printable(&what),
            &gap.restorable_until,
            remedy,
        );
        found.alert_unprotected(
            &job.source,
            &format!("{} {}", database.member, database.database),
        );
    }
}

/// Names one database with its server, or else the servers of several databases.
fn name_lagging(databases: &[&v1::FollowedDatabase]) -> String {
    let members: BTreeSet<_> = databases
        .iter()
        .map(|database| database.member.as_str())
        .collect();
    let members: Vec<_> = members.into_iter().collect();
    match (databases, members.as_slice()) {
        ([only], [ONLY_MEMBER]) if only.database != "*" => {
            format!("database {}", printable(&only.database))
        }
        ([only], [member]) if only.database != "*" => format!(
            "database {} on {}",
            printable(&only.database),
            name_server(member)
        ),
        (_, [member]) => name_server(member),
        _ => format!("servers {}", members.join(", ")),
    }
}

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
            && let Some(failure) = LoginFailure::recognise(&wait.error, &wait.name, source)
        {
            cause.summary = failure.summary;
            cause.remedy = Some(failure.remedy);
        }
        cause
    }
}

impl Health {
    /// Returns why some databases of a follow job lag.
    fn explain_lag(&self, job: &v1::Job, lagging: &[&v1::FollowedDatabase]) -> LagCause {
        let source = self.sources.iter().find(|source| source.name == job.source);
        let could_follow = |worker: &v1::Worker, database: &v1::FollowedDatabase| {
            if !database.worker.is_empty() {
                return database.worker == worker.id;
            }
            let mut members = source.iter().flat_map(|source| &source.members);
            let member = members.find(|member| member.name == database.member);
            member.is_none_or(|member| place(&worker.locality).contains(&place(&member.locality)))
        };
        let workers = self.status.workers.iter();
        let mut workers = workers.filter(|worker| {
            lagging
                .iter()
                .any(|database| could_follow(worker, database))
        });
        if job.state == JobState::Paused.as_str() {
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

    /// Reports each source whose schedules promise a recovery point that no job keeps.
    fn check_missing_followers(&self, jobs: &[v1::Job], found: &mut Problems) {
        let kind = JobKind::Follow.to_string();
        for source in &self.sources {
            let name = &source.name;
            let mut live = jobs.iter().filter(|job| job.finished.is_empty());
            if live.any(|job| job.kind == kind && job.source == *name) {
                continue;
            }
            let promises = self.schedules.iter().filter(|schedule| {
                let has_run = schedule.is_active() && !schedule.newest_backup.is_empty();
                schedule.source == *name && has_run && has_recovery_point(schedule)
            });
            let promises: Vec<v1::Schedule> = promises.cloned().collect();
            if let Some(schedule) = schedule_to_run(&promises) {
                found.warning(
                    format!("source {name} has a recovery point, but no job follows its log"),
                    format!(
                        "the next backup starts that job: holdfast schedule run {}",
                        schedule.id
                    ),
                );
            }
        }
    }

    /// Reports the recent changes that an alert rule does not allow, each with the command that shows it.
    pub(super) fn check_large_changes(&self, found: &mut Problems, now: Timestamp) {
        for job in self
            .jobs
            .iter()
            .flatten()
            .filter(|job| job.finished.is_empty())
        {
            for database in &job.followed {
                for change in &database.large_changes {
                    let Some(at) =
                        time(&change.time).filter(|at| now.since(*at) < LARGE_CHANGE_SHOWN)
                    else {
                        continue;
                    };
                    let (who, selection) = match change.transaction.as_str() {
                        "" => ("somebody".to_owned(), format!("--until {at} --largest")),
                        id => (format!("transaction {id}"), format!("--transaction {id}")),
                    };
                    let what = format!(
                        "{who} {} in database {} of source {}",
                        printable(&change.what),
                        printable(&database.database),
                        job.source
                    );
                    found.add(
                        Level::Warning,
                        what,
                        &change.time,
                        format!("holdfast changes {} {selection}", job.source),
                    );
                    found.alert_large_change(&job.source, at);
                }
            }
        }
    }

    /// Reports gaps, and each follow job that is missing or does not keep its recovery point. The
    /// slowest database decides.
    pub(super) fn check_followers(&self, found: &mut Problems) {
        let Some(jobs) = &self.jobs else { return };
        self.check_missing_followers(jobs, found);
        for job in jobs.iter().filter(|job| job.finished.is_empty()) {
            check_unreadable(job, found);
            check_gaps(job, found);
            let excess = |database: &v1::FollowedDatabase| {
                database.lag_seconds - database.recovery_point_seconds
            };
            let slowest = job
                .followed
                .iter()
                .max_by(|a, b| excess(a).total_cmp(&excess(b)));
            let Some(database) = slowest.filter(|database| excess(database) > TOLERANCE_SECONDS)
            else {
                continue;
            };
            let level = if excess(database) > CRITICAL_SECONDS {
                Level::Critical
            } else {
                Level::Warning
            };
            let lagging = job.followed.iter();
            let lagging: Vec<_> = lagging
                .filter(|database| excess(database) > TOLERANCE_SECONDS)
                .collect();
            let cause = self.explain_lag(job, &lagging);
            let error = match cause.error.as_str() {
                "" => String::new(),
                error => format!("; the error: {error}"),
            };
            let what = format!(
                "{}, so the last {:.0} s of {} of source {} are not backed up; \
                 the recovery point is {} s{error}",
                cause.summary,
                database.lag_seconds,
                name_lagging(&lagging),
                job.source,
                database.recovery_point_seconds
            );
            let verb = if job.is_in(JobState::Paused) {
                "resume"
            } else {
                "show"
            };
            let command = format!("holdfast job {verb} {}", job.id);
            let remedy = match cause.remedy {
                Some(remedy) => format!("{remedy}; see {command}"),
                None => command,
            };
            found.add(level, what, &database.restorable_until, remedy);
            found.alert_lag(&job.source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels(lags: &[f64], finished: &str) -> Vec<Level> {
        let database = |lag: &f64| v1::FollowedDatabase {
            lag_seconds: *lag,
            recovery_point_seconds: 10.0,
            ..v1::FollowedDatabase::default()
        };
        let job = v1::Job {
            followed: lags.iter().map(database).collect(),
            finished: finished.to_owned(),
            source: "shop".to_owned(),
            ..v1::Job::default()
        };
        let health = Health {
            jobs: Some(vec![job]),
            ..Health::default()
        };
        let mut found = Problems::default();
        health.check_followers(&mut found);
        let keys = found.alerts.iter().map(|alert| alert.key.as_str());
        assert!(keys.eq(found.all.iter().map(|_| "log_lag/source/shop")));
        found.all.iter().map(|problem| problem.level).collect()
    }

    #[test]
    fn a_gap_and_a_missing_follower_are_warnings() {
        let gap = |object: &str, until: &str| v1::LogGap {
            object: object.to_owned(),
            reason: "no key".to_owned(),
            restorable_until: format!("2026-01-01T00:00:{until}Z"),
        };
        let job = v1::Job {
            kind: "FOLLOW".to_owned(),
            source: "shop".to_owned(),
            followed: vec![v1::FollowedDatabase {
                database: "app".to_owned(),
                gaps: vec![gap("s.new", "20"), gap("s.old", "10")],
                gaps_total: 3,
                ..v1::FollowedDatabase::default()
            }],
            ..v1::Job::default()
        };
        let problems = |jobs| {
            let health = Health {
                sources: vec![v1::Source {
                    name: "shop".to_owned(),
                    ..v1::Source::default()
                }],
                schedules: vec![v1::Schedule {
                    source: "shop".to_owned(),
                    status: "ACTIVE".to_owned(),
                    newest_backup: "2026-01-01T00:00:00Z".to_owned(),
                    options: Some(v1::JobOptions {
                        given: vec![v1::JobOption {
                            name: "recovery_point".to_owned(),
                            values: vec!["10s".to_owned()],
                        }],
                    }),
                    ..v1::Schedule::default()
                }],
                jobs,
                ..Health::default()
            };
            let mut found = Problems::default();
            health.check_followers(&mut found);
            found
                .all
                .into_iter()
                .map(|problem| problem.what)
                .collect::<Vec<_>>()
        };
        let expected = "the collected log of source shop cannot restore s.old in database app \
                        (no key) and 2 more";
        assert_eq!(problems(Some(vec![job.clone()])), [expected]);
        for (point, count) in [("00:55", 0), ("00:15", 1)] {
            let mut job = job.clone();
            job.followed[0].restorable_until = "2026-01-01T00:01:00Z".to_owned();
            job.followed[0].complete_until = format!("2026-01-01T00:{point}Z");
            assert_eq!(problems(Some(vec![job])).len(), count, "{point}");
        }
        let expected = "source shop has a recovery point, but no job follows its log";
        assert_eq!(problems(Some(Vec::new())), [expected]);
        assert!(problems(None).is_empty());
    }

    #[test]
    fn the_slowest_database_of_a_live_job_decides() {
        assert_eq!(levels(&[2.0, 39.0], ""), []);
        assert_eq!(levels(&[2.0, 41.0], ""), [Level::Warning]);
        assert_eq!(levels(&[1000.0, 41.0], ""), [Level::Critical]);
        assert_eq!(levels(&[1000.0], "2026-01-01T00:00:00Z"), []);
    }

    #[test]
    fn a_lag_names_its_member_and_its_cause() {
        let database = |name: &str| v1::FollowedDatabase {
            member: "eu".to_owned(),
            database: name.to_owned(),
            lag_seconds: 99.0,
            ..v1::FollowedDatabase::default()
        };
        type Cause = fn(&mut v1::Job);
        let cases: [(Cause, &str, &str); 5] = [
            (|_| {}, "server eu", "has not caught up"),
            (
                |job| job.followed.truncate(1),
                "database postgres on server eu",
                "caught up",
            ),
            (
                |job| job.followed[1].error = "no store".into(),
                "server eu",
                ": no store",
            ),
            (
                |job| {
                    job.waits = vec![v1::JobWait {
                        party: "worker".into(),
                        ..Default::default()
                    }]
                },
                "server eu",
                "waits for a worker, so",
            ),
            (
                |job| {
                    job.waits = vec![v1::JobWait {
                        party: "member".into(),
                        name: "eu".into(),
                        error: "wrong password (28P01)".into(),
                        ..Default::default()
                    }];
                },
                "server eu",
                "server eu refuses the login, so",
            ),
        ];
        for (cause, place, words) in cases {
            let mut job = v1::Job {
                followed: vec![database("postgres"), database("shop")],
                ..v1::Job::default()
            };
            cause(&mut job);
            let health = Health {
                jobs: Some(vec![job]),
                ..Health::default()
            };
            let mut found = Problems::default();
            health.check_followers(&mut found);
            let what = &found.alerts[0].problem.what;
            assert!(
                what.contains(&format!("s of {place} of")) && what.contains(words),
                "{what}"
            );
        }
    }
}
