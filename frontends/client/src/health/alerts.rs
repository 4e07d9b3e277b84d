//! The problems that notification channels receive, and the health of those channels.

use holdfast_proto::{ProtectionState, v1};
use holdfast_types::{Digest, Timestamp};

use super::{Health, Level, Problem, Problems, names, time};

/// A kind of problem that notification channels receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A schedule's backups are overdue.
    Overdue,
    /// A schedule's last run failed.
    Failed,
    /// A chain cannot be continued, and no full backup replaces it by itself.
    ChainEnded,
    /// A hold has used most of its WAL budget.
    LogBudget,
    /// A database misses its recovery point.
    LogLag,
    /// A verification found damage in the newest backup.
    Damaged,
    /// The last restore test did not pass.
    RestoreTestFailed,
    /// A restore test is overdue.
    RestoreTestOverdue,
    /// The refresh of a masked copy has failed, or is overdue.
    Refresh,
    /// A transaction changed more than an alert rule allows.
    LargeChange,
    /// A schedule's second collection is behind.
    CopyLag,
    /// A server or a table cannot be read, the newest backup lacks objects, or nothing else explains
    /// why a database is not protected.
    Unprotected,
    /// A standby is behind, or cannot be promoted.
    Standby,
    /// A source was emptied or replaced, and nobody has confirmed that.
    Loss,
    /// A server has lost commits that its collection has.
    LostCommits,
    /// No coordinator that could lead has free space.
    DiskFull,
}

impl Event {
    /// The name in notifications and their keys.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Overdue => "overdue",
            Self::Failed => "failed",
            Self::ChainEnded => "chain_ended",
            Self::LogBudget => "log_budget",
            Self::LogLag => "log_lag",
            Self::Damaged => "damaged",
            Self::RestoreTestFailed => "restore_test_failed",
            Self::RestoreTestOverdue => "restore_test_overdue",
            Self::Refresh => "refresh",
            Self::LargeChange => "large_change",
            Self::CopyLag => "copy_lag",
            Self::Standby => "standby",
            Self::Loss => "loss",
            Self::LostCommits => "lost_commits",
            Self::Unprotected => "unprotected",
            Self::DiskFull => "disk_full",
        }
    }

    /// Returns the key of this event for a subject, such as `failed/schedule/7`.
    fn key(self, subject: &str) -> String {
        format!("{}/{subject}", self.as_str())
    }

    /// Returns the key of this event for a schedule.
    #[must_use]
    pub fn schedule_key(self, schedule: u64) -> String {
        self.key(&schedule_subject(schedule))
    }
}

/// A problem that notification channels receive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    /// The kind of problem.
    pub event: Event,
    /// Identifies the problem, however its description changes. The ledger stores it, so its form
    /// must not change.
    pub key: String,
    /// The affected source.
    pub source: String,
    /// The problem.
    pub problem: Problem,
}

impl Health {
    /// Returns those of the [`Self::problems`] that notification channels receive.
    #[must_use]
    pub fn alerts(&self, now: Timestamp) -> Vec<Alert> {
        self.evaluate(now, None).alerts
    }

    /// Returns whether an alert that began at `since` may still apply, although [`Self::alerts`]
    /// no longer lists it. Such an alert must not be resolved yet.
    #[must_use]
    pub fn may_persist(&self, key: &str, since: Timestamp) -> bool {
        // A new run or a worse problem hides the first one, and only a backup ends it.
        let of_schedule = |schedule: &v1::Schedule| {
            let is_quiet = schedule.is_active()
                && schedule.state.is_empty()
                && schedule.overdue_since.is_empty()
                && schedule.running.is_empty();
            let events = [Event::Overdue, Event::Failed, Event::ChainEnded];
            !is_quiet
                && time(&schedule.newest_backup).is_none_or(|newest| newest < since)
                && events
                    .iter()
                    .any(|event| event.schedule_key(schedule.id) == key)
        };
        // A paused schedule has no time for its next test.
        let of_test = |schedule: &v1::Schedule| {
            !schedule.is_active()
                && schedule.restore_test.is_some()
                && Event::RestoreTestOverdue.schedule_key(schedule.id) == key
        };
        let of_loss = |schedule: &v1::Schedule| {
            schedule.losses_unknown && Event::Loss.schedule_key(schedule.id) == key
        };
        // A new leader knows nothing about a hold until it has checked the member.
        let subject = key.split_once('/').map_or("", |(_, subject)| subject);
        let of_hold = |hold: &v1::Hold| {
            let member = subject.strip_prefix(&hold_subject(hold, ""));
            hold.left_on.is_empty()
                && member.is_some_and(|member| {
                    let is_found = hold
                        .standings
                        .iter()
                        .any(|standing| standing.member == member);
                    let is_missing = hold.missing_on.iter().any(|missing| missing == member);
                    let has_failed = hold
                        .failed_checks
                        .iter()
                        .any(|check| check.member == member);
                    has_failed || !(is_found || is_missing)
                })
        };
        // A new layer clears the gaps until the follower's next report.
        let of_source = |source: &v1::Source| {
            key.starts_with(&Event::Unprotected.key(&format!("source/{}/", source.name)))
                && source
                    .protection
                    .iter()
                    .any(|part| part.incomplete_job != 0)
        };
        // A lag ends when the recovery point is kept, and not when the grace is.
        let of_lag = |source: &v1::Source| {
            key == Event::LogLag.key(&format!("source/{}", source.name))
                && source.databases.iter().any(|database| {
                    database.misses_recovery_point() || database.state() == ProtectionState::Unknown
                })
        };
        self.sources.iter().any(of_source)
            || self.sources.iter().any(of_lag)
            || self
                .schedules
                .iter()
                .any(|schedule| of_schedule(schedule) || of_test(schedule) || of_loss(schedule))
            || self.status.holds.iter().any(of_hold)
    }

    /// Reports the notification channels whose last attempt failed.
    pub(super) fn check_channels(&self, found: &mut Problems) {
        let channels = self.status.notification_channels.iter();
        for channel in channels.filter(|channel| !channel.failing_since.is_empty()) {
            let name = &channel.name;
            found.add(
                Level::Warning,
                format!("notification channel {name} fails: {}", channel.last_error),
                &channel.failing_since,
                format!(
                    "repair the receiver or replace the channel, then: holdfast notify test {name}"
                ),
            );
        }
    }
}

/// Each of these methods turns the most recently added problem into an alert.
impl Problems {
    fn alert(&mut self, event: Event, source: &str, subject: &str) {
        self.alerts.extend(self.all.last().map(|problem| Alert {
            event,
            key: event.key(subject),
            source: source.to_owned(),
            problem: problem.clone(),
        }));
    }

    pub(super) fn alert_schedule(&mut self, event: Event, schedule: &v1::Schedule) {
        self.alert(event, &schedule.source, &schedule_subject(schedule.id));
    }

    /// Alerts only if the schedule's state is a failure or an ended chain.
    pub(super) fn alert_state(&mut self, schedule: &v1::Schedule) {
        for event in [Event::Failed, Event::ChainEnded] {
            if schedule.state_kind == event.as_str() {
                self.alert_schedule(event, schedule);
            }
        }
    }

    pub(super) fn alert_hold(&mut self, event: Event, hold: &v1::Hold, member: &str) {
        self.alert(event, &hold.source, &hold_subject(hold, member));
    }

    /// The key names the source, because another job may take over a lagging chain.
    pub(super) fn alert_lag(&mut self, source: &str) {
        self.alert(Event::LogLag, source, &format!("source/{source}"));
    }

    /// `place` is a database, or the names in a backup. A digest of it keeps the key short.
    pub(super) fn alert_unprotected(&mut self, source: &str, place: &str) {
        let digest = Digest::of(place.as_bytes()).to_string();
        self.alert(
            Event::Unprotected,
            source,
            &format!("source/{source}/{digest:.12}"),
        );
    }

    /// The key does not name the job, because another may take the standby over.
    pub(super) fn alert_standby(&mut self, source: &str, database: &str) {
        let digest = Digest::of(database.as_bytes()).to_string();
        self.alert(
            Event::Standby,
            source,
            &format!("source/{source}/{digest:.12}"),
        );
    }

    pub(super) fn alert_large_change(&mut self, source: &str, time: Timestamp) {
        self.alert(
            Event::LargeChange,
            source,
            &format!("source/{source}/{}", time.as_micros()),
        );
    }

    pub(super) fn alert_lost_commits(&mut self, source: &str, member: &str, first: Timestamp) {
        let subject = format!("source/{source}/{member}/{}", first.as_micros());
        self.alert(Event::LostCommits, source, &subject);
    }

    pub(super) fn alert_damage(&mut self, source: &str, part: &v1::Protection) {
        let mut subject = format!("source/{source}");
        let mut names = names(part).to_vec();
        if !names.is_empty() {
            // A digest keeps the key short, however many tables the backup names.
            names.sort();
            let digest = Digest::of(names.join("\n").as_bytes());
            subject.push('/');
            subject.extend(digest.to_string().chars().take(12));
        }
        self.alert(Event::Damaged, source, &subject);
    }

    /// Each difference has its own key, so a later one in the same chain is sent too.
    pub(super) fn alert_difference(&mut self, source: &str, compared: &v1::DatabaseComparison) {
        let place = format!(
            "{} {} {}",
            compared.member, compared.database, compared.differed_at
        );
        let digest = Digest::of(place.as_bytes()).to_string();
        let subject = format!("source/{source}/differed/{digest:.12}");
        self.alert(Event::Damaged, source, &subject);
    }
}

fn schedule_subject(schedule: u64) -> String {
    format!("schedule/{schedule}")
}

fn hold_subject(hold: &v1::Hold, member: &str) -> String {
    format!("hold/{}/{member}", hold.id)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{BEFORE, NOW, healthy};
    use super::*;

    type Change = fn(&mut Health);

    fn changed(change: Change) -> Health {
        let mut health = healthy();
        change(&mut health);
        health
    }

    fn set_state(health: &mut Health, kind: &str) {
        health.schedules[0].state = "something happened".to_owned();
        health.schedules[0].state_kind = kind.to_owned();
    }

    #[test]
    fn each_event_has_a_stable_key() {
        let cases: [(Change, &str); 12] = [
            (
                |health| health.schedules[0].losses = vec!["no rows".to_owned()],
                "loss/schedule/7",
            ),
            (
                |health| health.schedules[0].overdue_since = BEFORE.to_owned(),
                "overdue/schedule/7",
            ),
            (|health| set_state(health, "failed"), "failed/schedule/7"),
            (
                |health| {
                    set_state(health, "failed");
                    health.schedules[0].status = "PAUSED".to_owned();
                },
                "failed/schedule/7",
            ),
            (
                |health| set_state(health, "chain_ended"),
                "chain_ended/schedule/7",
            ),
            (
                |health| health.status.holds[0].missing_on = vec!["m".to_owned()],
                "chain_ended/hold/5/m",
            ),
            (
                |health| health.status.holds[0].standings[0].wal_retained_bytes = 9 << 30,
                "log_budget/hold/5/m",
            ),
            (
                |health| health.sources[0].protection[0].damaged_job = 8,
                "damaged/source/bank",
            ),
            (
                |health| {
                    let test = health.schedules[0].restore_test.get_or_insert_default();
                    test.last = Some(v1::RestoreTestResult::default());
                },
                "restore_test_failed/schedule/7",
            ),
            (
                |health| {
                    let test = health.schedules[0].restore_test.get_or_insert_default();
                    test.overdue_since = BEFORE.to_owned();
                },
                "restore_test_overdue/schedule/7",
            ),
            // These problems are not sent.
            (|health| set_state(health, ""), ""),
            (
                |health| health.schedules[0].status = "PAUSED".to_owned(),
                "",
            ),
        ];
        let now = NOW.parse().expect("a time");
        for (change, key) in cases {
            let health = changed(change);
            let alerts = health.alerts(now);
            let problems = health.problems(now, None);
            assert_eq!(problems.len(), 1, "{key}");
            let alerts = alerts.iter();
            let found: Vec<_> = alerts
                .map(|alert| (&*alert.key, &*alert.source, &alert.problem))
                .collect();
            let expected = (!key.is_empty()).then_some((key, "bank", &problems[0]));
            assert_eq!(found, expected.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn an_alert_persists_until_its_end_is_certain() {
        let failed = "failed/schedule/7";
        let budget = "log_budget/hold/5/m";
        let cases: [(Change, &str, bool); 12] = [
            (
                |health| health.schedules[0].losses_unknown = true,
                "loss/schedule/7",
                true,
            ),
            (|_| {}, failed, false),
            (
                |health| {
                    health.schedules[0].status = "PAUSED".into();
                    health.schedules[0].restore_test = Some(v1::RestoreTest::default());
                },
                "restore_test_overdue/schedule/7",
                true,
            ),
            (|health| health.schedules[0].running = vec![9], failed, true),
            (
                |health| health.schedules[0].status = "PAUSED".into(),
                failed,
                true,
            ),
            (
                |health| health.schedules[0].overdue_since = NOW.into(),
                failed,
                true,
            ),
            (
                |health| {
                    health.schedules[0].running = vec![9];
                    health.schedules[0].newest_backup = NOW.to_owned();
                },
                failed,
                false,
            ),
            (|health| health.schedules.clear(), failed, false),
            (|_| {}, budget, false),
            (
                |health| health.status.holds[0].standings.clear(),
                budget,
                true,
            ),
            (|health| health.status.holds.clear(), budget, false),
            (
                |health| health.schedules[0].running = vec![9],
                budget,
                false,
            ),
        ];
        let since = BEFORE.parse().expect("a time");
        for (number, (change, key, persists)) in cases.into_iter().enumerate() {
            assert_eq!(
                changed(change).may_persist(key, since),
                persists,
                "{number}"
            );
        }
    }

    #[test]
    fn a_failing_channel_is_a_problem_but_no_alert() {
        let health = changed(|health| {
            health.status.notification_channels = vec![v1::NotificationChannel {
                name: "ops".to_owned(),
                failing_since: BEFORE.to_owned(),
                last_error: "refused".to_owned(),
                ..v1::NotificationChannel::default()
            }];
        });
        let now = NOW.parse().expect("a time");
        let problems = health.problems(now, None);
        assert_eq!(problems[0].what, "notification channel ops fails: refused");
        assert_eq!(health.alerts(now), []);
    }
}
