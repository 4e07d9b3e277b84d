//! The problems of restore tests.

use holdfast_proto::v1;
use holdfast_types::ErrorCode;

use super::{Event, Health, Level, Problems};

impl Health {
    /// Describes each restore test whose last run had no server. That is no problem, and no proof either.
    #[must_use]
    pub fn list_untested(&self) -> Vec<String> {
        let describe = |schedule: &v1::Schedule| {
            let reason = &schedule.restore_test.as_ref()?.last.as_ref()?.not_restored;
            (!reason.is_empty()).then(|| {
                format!(
                    "a restore of source {}; the test of schedule {} only verified the backup's objects: {reason}",
                    schedule.source, schedule.label
                )
            })
        };
        self.schedules.iter().filter_map(describe).collect()
    }
}

/// Reports a restore test that is overdue, or whose last run failed.
pub(super) fn report(schedule: &v1::Schedule, found: &mut Problems) {
    let Some(test) = &schedule.restore_test else {
        return;
    };
    let id = schedule.id;
    let label = &schedule.label;
    let source = &schedule.source;
    let name = format!("schedule {id} ({label}): the restore test of source {source}");
    if !test.overdue_since.is_empty() {
        let remedy = match test.running {
            0 => "see `holdfast status`".to_owned(),
            job => format!("the previous test has not ended: holdfast job show {job}"),
        };
        let what = format!("{name} is overdue");
        found.add(Level::Critical, what, &test.overdue_since, remedy);
        found.alert_schedule(Event::RestoreTestOverdue, schedule);
    }
    let has_failed = |last: &&v1::RestoreTestResult| !last.passed && last.not_restored.is_empty();
    let Some(last) = test.last.as_ref().filter(has_failed) else {
        return;
    };
    let error = last.error.clone().unwrap_or_default();
    let again = format!("holdfast schedule prove {id}");
    if error.code == ErrorCode::Cancelled.as_str() {
        let what = format!("{name} was cancelled");
        found.add(Level::Warning, what, &last.finished, again);
        return found.alert_schedule(Event::RestoreTestFailed, schedule);
    }
    let mut steps = Vec::new();
    if !error.hint.is_empty() {
        steps.push(error.hint);
    }
    if last.job != 0 {
        steps.push(format!("holdfast job show {}", last.job));
    }
    steps.push(format!("then test again: {again}"));
    let what = format!("{name} failed: {}", error.message);
    found.add(Level::Critical, what, &last.finished, steps.join("; "));
    found.alert_schedule(Event::RestoreTestFailed, schedule);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Problem;

    const TIME: &str = "2026-12-23T10:00:00Z";

    fn problems(test: v1::RestoreTest) -> Vec<Problem> {
        let schedule = v1::Schedule {
            id: 7,
            restore_test: Some(test),
            ..v1::Schedule::default()
        };
        let mut found = Problems::default();
        report(&schedule, &mut found);
        found.all
    }

    fn ended(error: Option<ErrorCode>) -> v1::RestoreTest {
        let last = v1::RestoreTestResult {
            passed: error.is_none(),
            job: 9,
            finished: TIME.to_owned(),
            error: error.map(|code| v1::Fault {
                code: code.as_str().to_owned(),
                message: "an object is damaged".to_owned(),
                ..v1::Fault::default()
            }),
            ..v1::RestoreTestResult::default()
        };
        v1::RestoreTest {
            last: Some(last),
            ..v1::RestoreTest::default()
        }
    }

    #[test]
    fn only_a_test_that_failed_or_is_overdue_is_a_problem() {
        assert_eq!(problems(v1::RestoreTest::default()), []);
        assert_eq!(problems(ended(None)), []);
        let overdue = v1::RestoreTest {
            overdue_since: TIME.to_owned(),
            running: 11,
            ..ended(None)
        };
        let failed = ErrorCode::Corrupted;
        let cancelled = ErrorCode::Cancelled;
        for (test, level, what, remedy) in [
            (overdue, Level::Critical, "is overdue", "job show 11"),
            (
                ended(Some(failed)),
                Level::Critical,
                "is damaged",
                "job show 9",
            ),
            (
                ended(Some(cancelled)),
                Level::Warning,
                "cancelled",
                "prove 7",
            ),
        ] {
            let found = problems(test);
            let [problem] = found.as_slice() else {
                panic!("{found:?}");
            };
            assert_eq!((problem.level, problem.since), (level, TIME.parse().ok()));
            assert!(problem.what.contains(what), "{problem:?}");
            assert!(problem.remedy.contains(remedy), "{problem:?}");
        }
    }
}
