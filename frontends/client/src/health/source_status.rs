//! Sorts a cluster's health by source, and decides which sources count as protected.

use holdfast_proto::v1;
use holdfast_types::{Millis, Timestamp};

use super::protection::logged_until;
use super::{Health, Level, Problem, Problems, has_all, names, protected_until, time};

/// The time by which complete points may follow the log before that is worth a second figure.
const USUAL_POINT_LAG: Millis = Millis(10_000);

/// How well a source is protected. The worst state comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SourceState {
    /// The source or the cluster has a critical problem.
    AtRisk,
    /// The source has no backup.
    NoBackup,
    /// The source has a problem that is not critical.
    NeedsAttention,
    /// The source has backups, but no active schedule renews all of them.
    Unscheduled,
    /// Active schedules renew all its backups, and it has no problem. A scratch source for restore
    /// tests needs no backups.
    Protected,
}

/// The outcome of a source's restore tests. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestoreTestState {
    /// The last test, which ended at this time, failed.
    Failed(Timestamp),
    /// A test should have ended by now.
    Overdue,
    /// The last test, which ended at this time, had no server and only verified the backup's objects.
    NotRestored(Timestamp),
    /// The first test is still to come.
    Pending,
    /// The last test passed at this time.
    Passed(Timestamp),
}

impl RestoreTestState {
    fn of(test: &v1::RestoreTest) -> Self {
        let last = test.last.as_ref();
        match last.and_then(|last| Some((last, time(&last.finished)?))) {
            Some((last, finished)) if !last.passed && last.not_restored.is_empty() => {
                Self::Failed(finished)
            }
            _ if !test.overdue_since.is_empty() => Self::Overdue,
            Some((last, finished)) if last.passed => Self::Passed(finished),
            Some((_, finished)) => Self::NotRestored(finished),
            None => Self::Pending,
        }
    }
}

/// The protection of one source.
#[derive(Debug, Clone, PartialEq)]
pub struct SourceStatus {
    /// The source's name.
    pub name: String,
    /// The summary of all other fields.
    pub state: SourceState,
    /// The latest time to which all backed-up parts can be restored.
    pub protected_until: Option<Timestamp>,
    /// The period whose changes would be lost if the source were lost now.
    pub exposure: Option<Millis>,
    /// The same for the objects without a gap in the collected log, if that is much shorter.
    pub exposure_without_gaps: Option<Millis>,
    /// The databases and tables that are backed up. Empty: the whole source, or nothing.
    pub parts: Vec<String>,
    /// When the next backup is due.
    pub next_run: Option<Timestamp>,
    /// The worst or oldest outcome among its schedules' restore tests. `None`: they have none.
    pub restore_test: Option<RestoreTestState>,
    /// Whether the last run of one of those tests loaded only a sample.
    pub is_test_sampled: bool,
    /// Its problems, the most urgent first.
    pub problems: Vec<Problem>,
}

impl SourceStatus {
    /// Returns whether the source only receives restore tests, and therefore has no backup.
    #[must_use]
    pub fn is_scratch(&self) -> bool {
        self.state == SourceState::Protected && self.protected_until.is_none()
    }
}

/// A cluster's health, by source.
#[derive(Debug, Clone, PartialEq)]
pub struct HealthBySource {
    /// The sources, in the order of their states and then of their names.
    pub sources: Vec<SourceStatus>,
    /// The problems that belong to no source, the most urgent first.
    pub cluster: Vec<Problem>,
}

impl Health {
    /// Assigns each of [`Health::problems`] to its source or to the cluster.
    #[must_use]
    pub fn by_source(&self, now: Timestamp) -> HealthBySource {
        let mut bare = self.clone();
        (bare.sources, bare.schedules, bare.jobs) = (Vec::new(), Vec::new(), None);
        (bare.status.holds, bare.status.foreign_slots) = (Vec::new(), Vec::new());
        let common = bare.problems(now, None);
        let unmoved = self.without_moves();
        let mut sources: Vec<SourceStatus> = self
            .sources
            .iter()
            .map(|source| {
                unmoved
                    .narrowed(&bare, source)
                    .status_of(source, self, &common, now)
            })
            .collect();
        sources.sort_by_cached_key(|source| {
            let has_schedule = self
                .schedules
                .iter()
                .any(|schedule| schedule.source == source.name);
            // Nobody has asked for backups of a spare server, so it comes after those that fail.
            let rank = match source.state {
                SourceState::NoBackup if !has_schedule => SourceState::Unscheduled,
                state => state,
            };
            (rank, source.state, source.name.clone())
        });
        let mut cluster = self.problems(now, None);
        cluster.retain(|problem| {
            !sources
                .iter()
                .any(|source| source.problems.contains(problem))
        });
        HealthBySource { sources, cluster }
    }

    /// Returns `bare` with one source and everything that belongs to it.
    fn narrowed(&self, bare: &Self, source: &v1::Source) -> Self {
        fn only<T: Clone>(all: &[T], is_own: impl Fn(&T) -> bool) -> Vec<T> {
            all.iter().filter(|entry| is_own(entry)).cloned().collect()
        }
        let name = &source.name;
        let status = &self.status;
        let mut health = bare.clone();
        health.sources = only(&self.sources, |other| other.name == *name);
        health.schedules = only(&self.schedules, |schedule| schedule.source == *name);
        health.jobs = self
            .jobs
            .as_deref()
            .map(|jobs| only(jobs, |job| job.source == *name));
        health.status.holds = only(&status.holds, |hold| hold.source == *name);
        health.status.foreign_slots = only(&status.foreign_slots, |slot| slot.source == *name);
        health
    }

    /// Evaluates the only source, which was narrowed from `whole`. `common` has the problems of the
    /// cluster itself.
    fn status_of(
        &self,
        source: &v1::Source,
        whole: &Self,
        common: &[Problem],
        now: Timestamp,
    ) -> SourceStatus {
        let mut problems = self.problems(now, None);
        let is_scratch = whole.is_scratch(&source.name);
        if is_scratch {
            let all = whole.problems(now, None);
            problems.retain(|problem| all.contains(problem));
        }
        let mut moves = Problems::default();
        whole.check_moves(source, &mut moves);
        moves
            .all
            .retain(|problem| whole.acknowledged_until(problem, now).is_none());
        problems.extend(moves.all);
        let is_critical = problems
            .iter()
            .any(|problem| problem.level == Level::Critical);
        problems.retain(|problem| !common.contains(problem));
        // A database that has moved does not hold the others back.
        let source = self.sources.first().unwrap_or(source);
        let protected_until = protected_until(source);
        let state = if is_critical {
            SourceState::AtRisk
        } else if protected_until.is_none() && !is_scratch {
            SourceState::NoBackup
        } else if !problems.is_empty() {
            SourceState::NeedsAttention
        } else if source.protection.iter().all(|part| self.renews(part)) {
            SourceState::Protected
        } else {
            SourceState::Unscheduled
        };
        let mut parts: Vec<String> = source.protection.iter().flat_map(names).cloned().collect();
        parts.sort();
        parts.dedup();
        if source.protection.iter().any(|part| names(part).is_empty()) {
            parts.clear();
        }
        let next_runs = self
            .schedules
            .iter()
            .filter_map(|schedule| time(&schedule.next_run));
        let tests = self
            .schedules
            .iter()
            .flat_map(|schedule| &schedule.restore_test);
        SourceStatus {
            is_test_sampled: tests
                .clone()
                .flat_map(|test| &test.last)
                .any(|last| !last.sample.is_empty()),
            restore_test: tests.map(RestoreTestState::of).min(),
            name: source.name.clone(),
            state,
            protected_until,
            exposure: protected_until.map(|until| now.since(until)),
            exposure_without_gaps: logged_until(source)
                .filter(|until| {
                    protected_until.is_none_or(|whole| until.since(whole) > USUAL_POINT_LAG)
                })
                .map(|until| now.since(until)),
            parts,
            next_run: next_runs.min(),
            problems,
        }
    }

    /// Returns whether an active schedule backs up everything in `part`.
    fn renews(&self, part: &v1::Protection) -> bool {
        let mut active = self
            .schedules
            .iter()
            .filter(|schedule| schedule.is_active());
        active.any(|schedule| {
            let scheduled = v1::Protection {
                target: schedule.target.clone(),
                ..v1::Protection::default()
            };
            has_all(&scheduled, part)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SourceState::{AtRisk, NeedsAttention, NoBackup, Protected, Unscheduled};
    use holdfast_types::{ErrorCode, Fault};

    const NOW: &str = "2026-12-23T12:00:00Z";
    const BEFORE: &str = "2026-12-23T11:50:00Z";
    const LATER: &str = "2026-12-23T13:00:00Z";

    fn database(name: &str) -> Option<v1::Target> {
        Some(v1::Target {
            databases: vec![name.to_owned()],
            tables: Vec::new(),
        })
    }

    /// The protected sources `bank` and `shop`.
    fn healthy() -> Health {
        let mut health = Health::default();
        (health.status.cluster_id, health.status.leader) = ("ab".to_owned(), 1);
        for (id, name) in [(1, "bank"), (2, "shop")] {
            health.sources.push(v1::Source {
                name: name.to_owned(),
                protection: vec![v1::Protection {
                    until: BEFORE.to_owned(),
                    ..v1::Protection::default()
                }],
                ..v1::Source::default()
            });
            health.schedules.push(v1::Schedule {
                id,
                source: name.to_owned(),
                status: "ACTIVE".to_owned(),
                next_run: LATER.to_owned(),
                ..v1::Schedule::default()
            });
        }
        health
    }

    fn by_source(health: &Health) -> HealthBySource {
        health.by_source(NOW.parse().expect("a time"))
    }

    #[test]
    fn a_protected_source_has_its_times() {
        let status = by_source(&healthy()).sources.remove(0);
        assert_eq!((status.name.as_str(), status.state), ("bank", Protected));
        assert_eq!(status.protected_until, time(BEFORE));
        assert_eq!(status.exposure, Some(Millis(600_000)));
        assert_eq!(status.next_run, time(LATER));
        assert!(status.parts.is_empty() && status.problems.is_empty());
    }

    #[test]
    fn a_problem_changes_only_its_own_source_which_then_comes_first() {
        type Damage = fn(&mut Health);
        let cases: [(Damage, SourceState, usize); 7] = [
            (
                |health| health.schedules[1].overdue_since = BEFORE.into(),
                AtRisk,
                1,
            ),
            (
                |health| health.sources[1].protection[0].damaged_job = 8,
                AtRisk,
                1,
            ),
            (|health| health.sources[1].protection.clear(), NoBackup, 1),
            (
                |health| health.schedules[1].status = "PAUSED".into(),
                NeedsAttention,
                1,
            ),
            (
                |health| {
                    health.status.holds.push(v1::Hold {
                        source: "shop".to_owned(),
                        missing_on: vec!["m".to_owned()],
                        ..v1::Hold::default()
                    });
                },
                NeedsAttention,
                1,
            ),
            (|health| health.schedules.truncate(1), Unscheduled, 0),
            (
                |health| health.schedules[1].target = database("a"),
                Unscheduled,
                0,
            ),
        ];
        for (damage, state, problems) in cases {
            let mut health = healthy();
            damage(&mut health);
            let found = by_source(&health);
            let states = found.sources.iter();
            let states =
                states.map(|state| (state.name.as_str(), state.state, state.problems.len()));
            let expected = [("shop", state, problems), ("bank", Protected, 0)];
            assert_eq!(states.collect::<Vec<_>>(), expected);
            assert_eq!(found.cluster, []);
        }
    }

    #[test]
    fn only_a_critical_problem_of_the_cluster_puts_every_source_at_risk() {
        for (code, state) in [
            (ErrorCode::Unsupported, Protected),
            (ErrorCode::DeadlineExceeded, AtRisk),
        ] {
            let mut health = healthy();
            health.unanswered.push(Fault::new(code, "no schedules"));
            let found = by_source(&health);
            assert_eq!(found.cluster.len(), 1);
            for source in found.sources {
                assert_eq!((source.state, source.problems.len()), (state, 0));
            }
        }
    }

    #[test]
    fn a_restore_test_counts_as_passed_only_if_all_are_current() {
        use RestoreTestState::{Failed, Overdue, Passed, Pending};
        let test = |passed: Option<bool>, finished: &str, overdue_since: &str| v1::RestoreTest {
            overdue_since: overdue_since.to_owned(),
            last: passed.map(|passed| v1::RestoreTestResult {
                passed,
                finished: finished.to_owned(),
                ..v1::RestoreTestResult::default()
            }),
            ..v1::RestoreTest::default()
        };
        let before = time(BEFORE).expect("a time");
        assert_eq!(by_source(&healthy()).sources[0].restore_test, None);
        for (second, expected) in [
            (test(Some(true), BEFORE, ""), Passed(before)),
            (test(Some(true), BEFORE, NOW), Overdue),
            (test(Some(false), BEFORE, NOW), Failed(before)),
            (test(None, "", ""), Pending),
        ] {
            let mut health = healthy();
            health.sources.truncate(1);
            health.schedules[0].restore_test = Some(test(Some(true), NOW, ""));
            health.schedules[1].restore_test = Some(second);
            health.schedules[1].source = "bank".to_owned();
            assert_eq!(by_source(&health).sources[0].restore_test, Some(expected));
        }
    }

    #[test]
    fn nobody_is_asked_to_start_a_first_backup_that_is_running() {
        let mut health = healthy();
        health.sources[0].protection.clear();
        health.schedules[0].running = vec![9];
        let remedy = &by_source(&health).sources[0].problems[0].remedy;
        assert!(remedy.ends_with("holdfast job show 9"), "{remedy}");
    }

    #[test]
    fn a_source_that_is_backed_up_in_part_names_the_parts() {
        let mut health = healthy();
        health.sources[0].protection[0].target = database("a");
        assert_eq!(by_source(&health).sources[0].parts, ["a"]);
        let whole = health.sources[1].protection[0].clone();
        health.sources[0].protection.push(whole);
        assert!(by_source(&health).sources[0].parts.is_empty());
    }

    #[test]
    fn a_scratch_source_needs_no_backup() {
        let mut health = healthy();
        health.sources[1].protection.clear();
        health.schedules.truncate(1);
        assert_eq!(by_source(&health).sources[0].state, NoBackup);
        health.schedules[0].restore_test = Some(v1::RestoreTest {
            into_source: "shop".to_owned(),
            ..v1::RestoreTest::default()
        });
        let found = by_source(&health);
        assert!(
            found.cluster.is_empty()
                && found.sources.iter().all(|source| source.state == Protected)
        );
        assert!(found.sources[1].is_scratch() && found.sources[1].problems.is_empty());
    }
}
