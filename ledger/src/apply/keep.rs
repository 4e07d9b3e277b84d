//! Retention of schedules' chains, and when an expiry becomes due.

use holdfast_types::{
    ExpireSpec, Fault, JobKind, KeepChange, Millis, RequestKey, ScheduleId, ScheduledLayer,
    Timestamp,
};

use super::Apply;
use crate::keep::{KeepRecord, LastExpiry};
use crate::outcome::Outcome;

/// The minimum time since the last expiry before an incremental triggers another. Each expiry reads
/// the whole collection.
const MIN_EXPIRY_INTERVAL: Millis = Millis(3_600_000);

impl Apply<'_> {
    /// Changes the retention. It takes effect at the next successful run, so that a mistake can be
    /// corrected.
    pub(super) fn keep_chains(
        &mut self,
        id: ScheduleId,
        change: KeepChange,
    ) -> Result<Outcome, Fault> {
        let (full, _) = self.pair_of(id)?;
        let before = self.ledger.keeps.get(&full).cloned();
        let keep = before
            .as_ref()
            .map(|record| record.keep)
            .unwrap_or_default();
        let changed = keep.changed(change);
        if changed == keep {
            return Ok(Outcome::NoOp);
        }
        if changed.is_forever() {
            self.ledger.keeps.remove(&full);
            return Ok(Outcome::Done);
        }
        let record = KeepRecord {
            schedule: full,
            keep: changed,
            due: None,
            last: before.and_then(|record| record.last),
        };
        self.ledger.keeps.insert(full, record);
        Ok(Outcome::Done)
    }

    /// Makes an expiry due after a successful run, because older chains may have expired.
    pub(super) fn make_expiry_due(
        &mut self,
        schedule: ScheduleId,
        layer: ScheduledLayer,
        partner: Option<ScheduleId>,
    ) {
        let at = self.at;
        let full = match layer {
            ScheduledLayer::Full => Some(schedule),
            ScheduledLayer::Incremental => partner,
        };
        let Some(record) = full.and_then(|full| self.ledger.keeps.get_mut(&full)) else {
            return;
        };
        let last = record.last.as_ref().map(|(due, _)| *due);
        let is_time = last.is_none_or(|last| at.since(last) >= MIN_EXPIRY_INTERVAL);
        if record.due.is_none() && (layer == ScheduledLayer::Full || is_time) {
            // The due time must be unique, because the expiry's request key contains it.
            let floor = last.map(|last| last.plus(Millis(1)));
            record.due = Some(floor.map_or(at, |floor| floor.max(at)));
        }
    }

    pub(super) fn expiry_begun(
        &mut self,
        schedule: ScheduleId,
        due: Timestamp,
        result: &LastExpiry,
    ) -> Result<Outcome, Fault> {
        let record = self.ledger.keeps.get_mut(&schedule);
        let Some(record) = record.filter(|record| record.due == Some(due)) else {
            return Err(Fault::precondition(format!(
                "no expiry of schedule {schedule} is due since {due}"
            )));
        };
        record.due = None;
        record.last = Some((due, result.clone()));
        Ok(Outcome::Done)
    }

    /// Refuses a scheduled expiry while another expiry runs on the same collection.
    pub(super) fn check_turn(
        &self,
        spec: &ExpireSpec,
        request: Option<&RequestKey>,
    ) -> Result<(), Fault> {
        if !request.is_some_and(RequestKey::is_of_an_expiry) {
            return Ok(());
        }
        let mut jobs = self.ledger.open_jobs();
        let other = jobs.find(|job| {
            job.kind() == JobKind::Expire
                && !job.state().is_terminal()
                && job.spec.collection() == spec.collection
        });
        match other {
            None => Ok(()),
            Some(job) => Err(Fault::precondition(format!(
                "job {} is already removing chains from '{}'",
                job.id(),
                spec.collection
            ))
            .hint("wait for that job to end, or resume or cancel it")),
        }
    }
}
