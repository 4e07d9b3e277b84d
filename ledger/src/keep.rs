//! The retention of schedules' chains.

use holdfast_types::{Fault, JobId, Keep, ScheduleId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;
use crate::schedule::ScheduleRecord;

/// A schedule's retention and its last expiry. Exists only if a retention is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepRecord {
    /// The full schedule.
    pub schedule: ScheduleId,
    /// The retention.
    pub keep: Keep,
    /// When an expiry became due; `None` if none is due.
    pub due: Option<Timestamp>,
    /// The due time and the result of the last expiry.
    pub last: Option<(Timestamp, LastExpiry)>,
}

/// The result of a check for expired chains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LastExpiry {
    /// No chain had expired.
    Nothing,
    /// This job removes the expired chains.
    Job(JobId),
    /// The expiry was refused, and nothing was removed.
    Refused(Fault),
}

impl Ledger {
    /// Returns the retention records of all schedules that have one.
    pub fn keeps(&self) -> impl Iterator<Item = &KeepRecord> {
        self.keeps.values()
    }

    /// Returns a schedule's retention. In a pair, the full schedule holds it.
    #[must_use]
    pub fn keep(&self, schedule: ScheduleId) -> Option<&KeepRecord> {
        let record = self.schedule(schedule)?;
        let partner = record.partner.and_then(|id| self.keeps.get(&id));
        self.keeps.get(&schedule).or(partner)
    }

    /// Returns the combined retention of all schedules with the same collection, source and target,
    /// because a collection does not record which schedule wrote a chain.
    ///
    /// # Errors
    /// The id of a schedule that keeps its chains for ever.
    pub fn common_keep(&self, schedule: &ScheduleRecord) -> Result<Keep, ScheduleId> {
        let is_same = |other: &&ScheduleRecord| {
            let one = &schedule.template;
            let other = &other.template;
            one.collection == other.collection
                && one.source == other.source
                && one.target.normal() == other.target.normal()
        };
        let mut common = Keep::default();
        for other in self.schedules().filter(is_same) {
            match self.keep(other.id) {
                Some(record) => common = common.and(record.keep),
                None => return Err(other.id),
            }
        }
        Ok(common)
    }
}
