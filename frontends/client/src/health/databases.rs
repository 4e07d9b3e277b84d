//! The leader's decision on each database, as far as no other problem explains it.

use holdfast_proto::{ProtectionState, v1};
use holdfast_types::{Millis, ONLY_MEMBER, name_server, printable};
use std::collections::BTreeSet;

use super::{Event, Health, Level, Problems};

/// The events that say that a source lacks a current backup.
const EVENTS_OF_EXPOSURE: [Event; 4] = [
    Event::Overdue,
    Event::LogLag,
    Event::Damaged,
    Event::Unprotected,
];

/// Names one database with its server, or else the servers of several databases.
pub(super) fn name_databases(databases: &[&v1::DatabaseProtection]) -> String {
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

fn list_in_state(source: &v1::Source, state: ProtectionState) -> Vec<&v1::DatabaseProtection> {
    let databases = source.databases.iter();
    databases
        .filter(|database| database.state() == state)
        .collect()
}

impl Health {
    fn databases(&self) -> impl Iterator<Item = &v1::DatabaseProtection> {
        self.sources.iter().flat_map(|source| &source.databases)
    }

    /// Returns whether something is not proved now, but may be in a few seconds.
    #[must_use]
    pub fn may_improve_soon(&self) -> bool {
        let is_undecided = |database: &v1::DatabaseProtection| match database.state() {
            ProtectionState::Unknown => true,
            ProtectionState::Behind => database.misses_recovery_point(),
            _ => false,
        };
        self.status.leader != 0
            && (self.status.leader_unheard || self.databases().any(is_undecided))
    }

    /// Returns whether a database without a recovery point is older than this schedule allows.
    pub(super) fn has_missed_interval(&self, schedule: &v1::Schedule) -> bool {
        self.databases().any(|database| {
            database.schedule == schedule.id
                && database.state() == ProtectionState::Unprotected
                && !database.misses_recovery_point()
        })
    }

    /// Reports the databases that are not known to be protected, unless an alert says so already.
    pub(super) fn check_databases(&self, found: &mut Problems) {
        for source in &self.sources {
            let name = &source.name;
            let unknown = list_in_state(source, ProtectionState::Unknown);
            if !unknown.is_empty() && !self.status.leader_unheard {
                found.warning(
                    format!(
                        "the leader cannot tell yet whether {} of source {name} is protected",
                        name_databases(&unknown)
                    ),
                    "try again in a moment",
                );
            }
            self.check_first_runs(source, found);
            let unprotected = list_in_state(source, ProtectionState::Unprotected);
            let mut alerts = found.alerts.iter();
            let is_reported = alerts
                .any(|alert| alert.source == *name && EVENTS_OF_EXPOSURE.contains(&alert.event));
            if let Some(first) = unprotected.first()
                && !is_reported
            {
                found.add(
                    Level::Critical,
                    format!(
                        "{} of source {name} has no backup that is proved to be current, and no cause is known",
                        name_databases(&unprotected)
                    ),
                    &first.restorable_until,
                    format!("holdfast source check {name}"),
                );
                found.alert_unprotected(name, "");
            }
        }
    }

    /// Reports the new schedules of a source whose other backups are too old, or are of other databases.
    fn check_first_runs(&self, source: &v1::Source, found: &mut Problems) {
        // A source without any backup has a problem of its own.
        if source.protection.is_empty() {
            return;
        }
        let has_databases = |schedule: &v1::Schedule, state| {
            let mut databases = list_in_state(source, state).into_iter();
            databases.any(|database| {
                let awaits_follower =
                    state == ProtectionState::Behind && database.recovery_point_seconds > 0.0;
                database.schedule == schedule.id && !awaits_follower
            })
        };
        for schedule in &self.schedules {
            let mut others = self.schedules.iter();
            let is_covered = others.any(|other| {
                other.target == schedule.target && has_databases(other, ProtectionState::Protected)
            });
            if !has_databases(schedule, ProtectionState::Behind) || is_covered {
                continue;
            }
            let remedy = match schedule.running.first() {
                Some(job) => format!("wait for it: holdfast job show {job}"),
                None => format!("holdfast schedule run {}", schedule.id),
            };
            found.warning(
                format!(
                    "schedule {} ({}) of source {} has not taken its first backup, and no other is recent enough",
                    schedule.id,
                    printable(&schedule.label),
                    source.name
                ),
                remedy,
            );
        }
    }

    /// Reports each source whose clock differs from the leader's. Neither side knows which is right.
    pub(super) fn check_clocks(&self, found: &mut Problems) {
        for source in &self.sources {
            let Some(difference) = source.clock_differences.first() else {
                continue;
            };
            let direction = if difference.seconds > 0.0 {
                "ahead of"
            } else {
                "behind"
            };
            let minutes = (difference.seconds.abs() / 60.0).round() as u64;
            found.warning(
                format!(
                    "the clock of coordinator {} is {} {direction} the clock of {} of source {}",
                    self.status.leader,
                    Millis(minutes.saturating_mul(60_000)).in_words(),
                    name_server(&difference.member),
                    source.name
                ),
                "correct the clock that is wrong: schedules run by the coordinator's, and restores go by the server's",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{NOW, healthy};
    use super::*;

    #[test]
    fn a_schedule_without_a_recent_backup_is_a_warning_unless_another_has_one() {
        let judge = |schedule, state: ProtectionState| v1::DatabaseProtection {
            schedule,
            state: state.as_str().to_owned(),
            ..v1::DatabaseProtection::default()
        };
        let list_remedies = |health: &Health| {
            let problems = health.problems(NOW.parse().expect("a time"), None);
            let remedies = problems.into_iter().map(|problem| problem.remedy);
            remedies.collect::<Vec<_>>()
        };
        let mut health = healthy();
        health.sources[0].databases = vec![judge(7, ProtectionState::Behind)];
        assert_eq!(list_remedies(&health), ["holdfast schedule run 7"]);

        health.schedules.push(v1::Schedule {
            id: 8,
            ..health.schedules[0].clone()
        });
        let databases = &mut health.sources[0].databases;
        databases.push(judge(8, ProtectionState::Protected));
        assert!(list_remedies(&health).is_empty());
    }
}
