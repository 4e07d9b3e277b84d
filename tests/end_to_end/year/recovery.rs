//! Waits until the judge has seen enough of a fault, and until protection has returned.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::figures::{ALERT_GRACE, LAG_LIMIT, NEW_LEADER_GRACE, covers, list_unprotected_periods};
use super::journal::{Alert, Records, RecoveryTimes};
use super::nodes::NODE_COUNT;
use super::world::World;

/// The time after which protection counts as not returned. The goal is a minute, but machines are slow.
const RECOVERY_LIMIT: Duration = Duration::from_secs(180);

/// Repeats `attempt` until it returns a value. The error says what did not happen.
pub(super) fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl FnMut() -> Option<T>,
) -> Result<T, String> {
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline {
        if let Some(value) = attempt() {
            return Ok(value);
        }
        std::thread::sleep(Duration::from_millis(250));
    }
    Err(format!("not within {limit:?}: {what}"))
}

impl World {
    /// Waits until a restore has the newest commits, every coordinator is green, and no alert is open.
    pub(super) fn wait_for_protection(&self) -> Result<RecoveryTimes, String> {
        let ended = self.journal.now();
        let restorable = self.wait_for_restore(None)?;
        let mut acknowledged = BTreeSet::new();
        wait_for("all is well", RECOVERY_LIMIT, || {
            if let Err(reason) = self.acknowledge_lost_commits(&mut acknowledged) {
                return Some(Err(reason));
            }
            is_all_well(&self.journal.lock(), restorable).then_some(Ok(()))
        })??;
        Ok(RecoveryTimes {
            restorable: restorable - ended,
            green: self.journal.now() - ended,
        })
    }

    /// Runs the command that lists lost commits, and acknowledges their warning, which would last a day.
    fn acknowledge_lost_commits(&self, acknowledged: &mut BTreeSet<String>) -> Result<(), String> {
        let answer = self.journal.lock().answers.last().cloned();
        for problem in answer.into_iter().flat_map(|answer| answer.problems) {
            if let Some(options) = problem.remedy.strip_prefix("holdfast changes ")
                && acknowledged.insert(problem.id.clone())
            {
                self.nodes.command(&format!("changes {options}"))?;
                let line = format!("health --acknowledge {} --until 2d", problem.id);
                self.nodes.command(&line)?;
            }
        }
        Ok(())
    }

    /// Waits for a restore that has the application's next commit and all earlier ones, of one
    /// database or of all. Returns when that restore began.
    pub(super) fn wait_for_restore(&self, database: Option<&str>) -> Result<Duration, String> {
        self.servers.application.assert_undisturbed();
        let target = self.journal.now();
        self.journal.lock().is_awaiting_restore = true;
        let started = wait_for("a restore has the new commits", RECOVERY_LIMIT, || {
            let records = self.journal.lock();
            let restore = records.restores.last()?;
            let is_complete = records
                .list_owed(restore)
                .filter(|commit| database.is_none_or(|name| name == commit.database))
                .all(|commit| commit.time > target);
            (restore.started > target && is_complete).then_some(restore.started)
        });
        self.journal.lock().is_awaiting_restore = false;
        started
    }

    /// Lets an outage last until its alert has arrived, and a coordinator was asked while a commit was
    /// overdue. Without an alert, the outage lasts long enough for the figures to show that.
    pub(super) fn wait_for_judgement_of_outage(&self) {
        let now = self.journal.now();
        let limit = LAG_LIMIT + NEW_LEADER_GRACE + 2 * ALERT_GRACE;
        let judged = wait_for("the outage is reported", limit, || {
            let records = self.journal.lock();
            let period = list_unprotected_periods(&records).pop()?;
            let mut answers = records.answers.iter();
            let was_asked = answers.any(|answer| covers(&period, &answer.time));
            let mut alerts = records.alerts.iter();
            let has_alert = alerts.any(|alert| alert.is_open() && alert.is_about_lag());
            (period.end > now && was_asked && has_alert).then_some(())
        });
        if let Err(reason) = judged {
            self.journal.print(&reason);
        }
    }

    /// Waits for an alert of this event, and then for three more answers of each coordinator.
    pub(super) fn wait_for_judgement_of_alert(&self, event: &str) -> Result<(), String> {
        wait_for(&format!("{event} is reported"), RECOVERY_LIMIT, || {
            let records = self.journal.lock();
            let mut alerts = records.alerts.iter();
            let alert = alerts.find(|alert| alert.is_open() && alert.event == event)?;
            let has_answered = |node| {
                let answers = records.answers.iter();
                let mut later = answers
                    .filter(|answer| answer.node == node && answer.time.start > alert.time.start);
                later.nth(2).is_some()
            };
            (1..=NODE_COUNT).all(has_answered).then_some(())
        })
    }
}

/// Returns whether no alert is open, and each coordinator has been green after `since`. On a slow
/// machine, they may seldom be green all at once.
fn is_all_well(records: &Records, since: Duration) -> bool {
    let is_green = |node| {
        let mut answers = records.answers.iter();
        answers.any(|answer| answer.node == node && answer.is_green && answer.time.start > since)
    };
    // An acknowledgement does not resolve the alert of lost commits.
    let is_pending = |alert: &Alert| alert.is_open() && alert.event != "lost_commits";
    (1..=NODE_COUNT).all(is_green) && !records.alerts.iter().any(is_pending)
}
