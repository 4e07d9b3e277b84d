//! Brings a schedule's times back to the present. A run is never due before the last one, so a
//! clock that was a day ahead would otherwise stop the schedule for a day.

use holdfast_types::{Fault, ScheduleId, Timestamp};

use super::Apply;
use crate::outcome::Outcome;

impl Apply<'_> {
    pub(super) fn rewind_schedule(
        &mut self,
        id: ScheduleId,
        next: Option<Timestamp>,
        next_test: Option<Timestamp>,
    ) -> Result<Outcome, Fault> {
        let at = self.at;
        let record = self.schedule_mut(id)?;
        record.created_at = record.created_at.min(at);
        record.last_due = record.last_due.map(|due| due.min(at));
        if let Some(next) = next
            && record.is_active()
        {
            record.run_at(next);
        }
        if let Some(next) = next_test
            && let Some(test) = self.ledger.restore_tests.get_mut(&id)
        {
            test.last_due = test.last_due.map(|due| due.min(at));
            test.run_at(next);
        }
        if let Some(refresh) = self.ledger.refreshes.get_mut(&id)
            && refresh.last_due > Some(at)
        {
            refresh.last_due = Some(at);
            refresh.run_at(at);
        }
        Ok(Outcome::Done)
    }
}
