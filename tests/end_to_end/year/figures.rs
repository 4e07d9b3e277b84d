//! Counts the figures from the judge's records. Only what the records prove is counted.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use super::alerts::find_false_alerts;
use super::journal::{HealthResult, Records, Recovery, format_time};
use super::nodes::NODE_COUNT;
use super::world::RECOVERY_POINT;

/// The age from which a restore must have a commit while all is well: the recovery point, and a second
/// for rounding.
const GREEN_LIMIT: Duration = Duration::from_secs(RECOVERY_POINT.as_secs() + 1);
/// The age from which a missing commit calls for an alert.
pub(super) const LAG_LIMIT: Duration = Duration::from_secs(GREEN_LIMIT.as_secs() + 30);
/// The time from then until the alert. On a slow machine, the leader looks only every 20 seconds.
pub(super) const ALERT_GRACE: Duration = Duration::from_secs(25);
/// The time for which a new leader waits for reports.
pub(super) const NEW_LEADER_GRACE: Duration = Duration::from_secs(30);

/// The time in which Holdfast must notice that the store has lost a segment, even one of a quiet database.
const LOSS_NOTICE: Duration = Duration::from_secs(100);

/// The findings of a run. Each list must be empty, and each episode must have recovered.
#[derive(Debug)]
pub(super) struct Figures {
    answer_count: usize,
    restore_count: usize,
    alert_count: usize,
    pub(super) answers_while_unprotected: usize,
    false_greens: Vec<String>,
    missing_alerts: Vec<String>,
    false_alerts: Vec<String>,
    mixed_restores: Vec<String>,
    recoveries: Vec<Recovery>,
}

impl Figures {
    pub(super) fn count(records: &Records) -> Self {
        let periods = list_unprotected_periods(records);
        let lags = list_lags(records, GREEN_LIMIT);
        let mut answers_while_unprotected = 0;
        let mut false_greens = Vec::new();
        for answer in &records.answers {
            let is_unprotected = lags.iter().any(|period| covers(period, &answer.time));
            answers_while_unprotected += usize::from(is_unprotected);
            if answer.is_green && is_unprotected {
                false_greens.push(describe_green(answer, "a restore lacks an overdue commit"));
            } else if answer.is_green && hides_alert(records, answer) {
                false_greens.push(describe_green(answer, "another one reports an alert"));
            }
        }
        let mixed = records
            .restores
            .iter()
            .filter(|restore| restore.mixes_histories);
        Self {
            answer_count: records.answers.len(),
            restore_count: records.restores.len(),
            alert_count: records.alerts.len(),
            answers_while_unprotected,
            false_greens,
            missing_alerts: periods
                .iter()
                .filter_map(|period| find_missing_alert(records, period))
                .collect(),
            false_alerts: find_false_alerts(records),
            mixed_restores: mixed
                .map(|restore| format!("at {}", format_time(restore.started)))
                .collect(),
            recoveries: records.recoveries.clone(),
        }
    }

    fn count_failed_recoveries(&self) -> usize {
        let recoveries = self.recoveries.iter();
        recoveries
            .filter(|recovery| recovery.outcome.is_err())
            .count()
    }

    pub(super) fn meet_goals(&self) -> bool {
        self.false_greens.is_empty()
            && self.missing_alerts.is_empty()
            && self.false_alerts.is_empty()
            && self.mixed_restores.is_empty()
            && self.count_failed_recoveries() == 0
    }
}

/// Returns the periods that call for an alert.
pub(super) fn list_unprotected_periods(records: &Records) -> Vec<Range<Duration>> {
    list_lags(records, LAG_LIMIT)
}

/// Returns the periods in which a restore would have lacked a commit older than `limit`. A restore that
/// lacks one proves that for the time since the previous restore.
fn list_lags(records: &Records, limit: Duration) -> Vec<Range<Duration>> {
    let mut periods: Vec<Range<Duration>> = Vec::new();
    let mut previous = Duration::ZERO;
    for restore in &records.restores {
        if let Some(oldest) = records.list_owed(restore).next() {
            // A loss also meets a restore that has just begun.
            let losses = records.losses.iter();
            let loss = losses
                .rev()
                .find(|loss| **loss <= restore.started + GREEN_LIMIT);
            let noticed = loss.map(|loss| *loss + LOSS_NOTICE).unwrap_or_default();
            let start = previous.max(oldest.time + limit).max(noticed);
            match periods.last_mut() {
                Some(last) if last.end == start => last.end = restore.started,
                _ if start < restore.started => periods.push(start..restore.started),
                _ => {}
            }
        }
        previous = restore.started;
    }
    periods
}

pub(super) fn covers(outer: &Range<Duration>, inner: &Range<Duration>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

fn describe_green(answer: &HealthResult, circumstance: &str) -> String {
    let time = format_time(answer.time.start);
    format!(
        "at {time}, coordinator {} is green while {circumstance}",
        answer.node
    )
}

/// Returns whether another coordinator listed the problem of an alert both before and after an answer.
fn hides_alert(records: &Records, green: &HealthResult) -> bool {
    (1..=NODE_COUNT).any(|node| {
        let answers = records.answers.iter().filter(|answer| answer.node == node);
        let before = answers
            .clone()
            .rfind(|answer| answer.time.end <= green.time.start);
        let after = answers
            .clone()
            .find(|answer| answer.time.start >= green.time.end);
        let Some((before, after)) = before.zip(after) else {
            return false;
        };
        let mut lasting = before
            .problems
            .iter()
            .filter(|problem| after.problems.contains(problem));
        lasting.any(|problem| {
            records
                .alerts
                .iter()
                .any(|alert| alert.summary == problem.text)
        })
    })
}

/// Describes the first moment of a period at which a settled leader had let the grace pass in silence.
fn find_missing_alert(records: &Records, period: &Range<Duration>) -> Option<String> {
    let silent = records.leaders.iter().find(|leader| {
        let grace = leader.time.saturating_sub(ALERT_GRACE)..leader.time;
        let mut alerts = records.alerts.iter().filter(|alert| alert.is_about_lag());
        covers(period, &grace)
            && leader.since + NEW_LEADER_GRACE <= grace.start
            && !alerts.any(|alert| alert.time.start <= grace.end && grace.start <= alert.time.end)
    })?;
    Some(format!(
        "unprotected from {} to {}, and no alert at {}",
        format_time(period.start),
        format_time(period.end),
        format_time(silent.time)
    ))
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The most findings that are shown of one figure.
        const SHOWN: usize = 6;
        writeln!(
            f,
            "\n{} restores, {} alerts, and {} answers of health, {} of them while unprotected",
            self.restore_count, self.alert_count, self.answer_count, self.answers_while_unprotected
        )?;
        for (figure, findings) in [
            ("green answers that are false", &self.false_greens),
            ("unprotected periods without an alert", &self.missing_alerts),
            (
                "alerts without a fault, or with the wrong party",
                &self.false_alerts,
            ),
            ("restores that mix two histories", &self.mixed_restores),
        ] {
            writeln!(f, "{figure}: {}", findings.len())?;
            for finding in findings.iter().take(SHOWN) {
                writeln!(f, "    {finding}")?;
            }
        }
        writeln!(
            f,
            "episodes after which protection did not return: {} of {}",
            self.count_failed_recoveries(),
            self.recoveries.len()
        )?;
        for Recovery { episode, outcome } in &self.recoveries {
            match outcome {
                Ok(times) => writeln!(
                    f,
                    "    {episode:32} restorable after {:3} s, all is well after {:3} s",
                    times.restorable.as_secs(),
                    times.green.as_secs()
                )?,
                Err(reason) => writeln!(f, "    {episode:32} {reason}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::year::journal::{Alert, Commit, LeaderSample, RestoreResult, SHOP};

    fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    /// A restore at 100 s lacks a commit of 10 s. A coordinator is green at 15 s and at 25 s.
    fn record_outage() -> Records {
        let green = |second| HealthResult {
            node: 1,
            time: at(second)..at(second + 1),
            is_green: true,
            problems: Vec::new(),
        };
        let commit = Commit {
            database: SHOP.to_owned(),
            id: 7,
            time: at(10),
        };
        Records {
            answers: vec![green(15), green(25)],
            leaders: vec![LeaderSample {
                time: at(90),
                since: at(0),
            }],
            restores: vec![RestoreResult {
                started: at(100),
                missing: vec![commit],
                mixes_histories: false,
            }],
            ..Records::default()
        }
    }

    #[test]
    fn green_is_false_only_beyond_the_recovery_point_and_for_a_commit_that_still_exists() {
        let mut records = record_outage();
        assert_eq!(Figures::count(&records).false_greens.len(), 1);
        records.discarded.insert(7);
        assert!(Figures::count(&records).meet_goals());
    }

    #[test]
    fn a_leader_that_is_not_new_owes_an_alert() {
        let mut records = record_outage();
        assert_eq!(Figures::count(&records).missing_alerts.len(), 1);
        records.leaders[0].since = at(50);
        assert!(Figures::count(&records).missing_alerts.is_empty());

        let mut records = record_outage();
        records.alerts.push(Alert {
            id: "1".to_owned(),
            event: "log_lag".to_owned(),
            summary: String::new(),
            time: at(60)..Duration::MAX,
        });
        assert!(Figures::count(&records).missing_alerts.is_empty());
    }
}
