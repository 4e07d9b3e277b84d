//! Making refreshes due, and recording their results.

use holdfast_types::{Fault, JobId, Refresh, ScheduleId, SourceName};

use super::Apply;
use crate::outcome::Outcome;
use crate::refresh::{RefreshChange, RefreshRecord};
use crate::restore_test::RestoreTestResult;

/// The command level from which a refresh has a record of its own. Below it, it is its schedule's restore test.
pub(super) const REFRESH_LEVEL: u32 = 6;

impl Apply<'_> {
    /// Makes a new or changed refresh due now, and forgets a removed one.
    pub(super) fn update_refresh(&mut self, full: ScheduleId, before: &Refresh, after: &Refresh) {
        if after.is_empty() {
            self.ledger.refreshes.remove(&full);
        } else if before != after && self.ledger.command_level() >= REFRESH_LEVEL {
            let record = self.ledger.refreshes.entry(full).or_insert(RefreshRecord {
                schedule: full,
                next_run: self.at,
                last_due: None,
                last: None,
                last_pass: None,
            });
            record.run_at(self.at);
        }
    }

    /// Moves the times and results of the stored refreshes out of their restore tests.
    pub(super) fn separate_refreshes(&mut self) {
        for (full, test) in &mut self.ledger.restore_tests {
            let schedule = self.ledger.schedules.get(full);
            if schedule.is_some_and(|own| !own.template.options.refresh.is_empty()) {
                test.unstarted.clear();
                let record = RefreshRecord {
                    schedule: *full,
                    next_run: test.next_run,
                    last_due: test.last_due,
                    last: test.last.take(),
                    last_pass: test.last_pass.take(),
                };
                self.ledger.refreshes.insert(*full, record);
            }
        }
    }

    pub(super) fn change_refresh(
        &mut self,
        schedule: ScheduleId,
        change: &RefreshChange,
    ) -> Result<Outcome, Fault> {
        let (full, _) = self.pair_of(schedule)?;
        let is_paused = self.schedule_mut(full)?.paused;
        let Some(record) = self.ledger.refreshes.get_mut(&full) else {
            let hint = "add one with `holdfast refresh NAME --to ADDRESS --mask FILE`";
            return Err(Fault::not_found(format!("schedule {full} has no refresh")).hint(hint));
        };
        match change {
            RefreshChange::RunNow if is_paused => {
                let message = format!("schedule {full} is paused, and so is its refresh");
                let hint = format!("resume it first: holdfast schedule resume {full}");
                return Err(Fault::precondition(message).hint(hint));
            }
            RefreshChange::RunNow => record.run_at(self.at),
            RefreshChange::Fire { due, .. } if record.next_run != *due => {
                return Err(Fault::precondition(format!(
                    "no refresh of schedule {full} is due at {due}"
                )));
            }
            RefreshChange::Fire { due, next, error } => {
                record.last_due = Some(*due);
                record.run_at(*next);
                if error.is_some() {
                    record.last = Some(RestoreTestResult {
                        finished_at: self.at,
                        restore: None,
                        error: error.clone(),
                    });
                }
            }
        }
        Ok(Outcome::Done)
    }

    /// Records the result of a terminal job, if it is a refresh.
    pub(super) fn refresh_ended(&mut self, id: JobId) {
        if let Some(job) = self.ledger.jobs.get(&id)
            && let Some(record) = job
                .refresh_of()
                .and_then(|full| self.ledger.refreshes.get_mut(&full))
            && let Some(result) = job.restore_test_result(self.at)
        {
            if result.is_pass() {
                record.last_pass = Some(result.clone());
            }
            record.last = Some(result);
        }
    }

    /// Refuses to drop the source that a schedule refreshes.
    pub(super) fn check_not_refreshed(&self, source: &SourceName) -> Result<(), Fault> {
        let mut fulls = self.ledger.refreshes.keys();
        let Some(full) =
            fulls.find(|full| self.ledger.find_refreshed_source(**full).as_ref() == Some(source))
        else {
            return Ok(());
        };
        let message = format!(
            "source {source} cannot be dropped while schedule {full} refreshes a database there"
        );
        Err(Fault::precondition(message)
            .hint(format!("end that first: holdfast refresh {full} --remove")))
    }
}
