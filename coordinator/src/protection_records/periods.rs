//! Follows the periods in which health calls a source unprotected.

use holdfast_collection::{Census, ProtectionEvent, ProtectionRecord};
use holdfast_ledger::Ledger;
use holdfast_proto::{ProtectionState, v1};
use holdfast_types::{BackupTemplate, Epoch, JobId, ScheduleId, TaskId, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::DueRecord;

/// The time in which followers that have gone on alone find a new leader, and report what they have stored.
const FIRST_REPORTS: Duration = Duration::from_secs(30);

struct OpenPeriod {
    template: Arc<BackupTemplate>,
    /// The newest restorable time when it began.
    since: Timestamp,
    /// The leases of its follow job at that time.
    leases: Vec<(TaskId, Epoch)>,
}

/// The open periods, by source and collection.
#[derive(Default)]
pub(super) struct OpenPeriods(BTreeMap<(String, String), OpenPeriod>);

impl OpenPeriods {
    /// Opens and ends periods. Returns the records of those that have ended.
    pub(super) fn update(
        &mut self,
        ledger: &Ledger,
        sources: &[v1::Source],
        now: Timestamp,
        term_age: Duration,
    ) -> Vec<DueRecord> {
        let mut earlier = std::mem::take(&mut self.0);
        for source in sources {
            for database in &source.databases {
                let key = (source.name.clone(), database.collection.clone());
                let state = database.state();
                if matches!(
                    state,
                    ProtectionState::Unprotected | ProtectionState::Unknown
                ) {
                    self.0.extend(earlier.remove_entry(&key));
                }
                let schedule = ledger.schedule(ScheduleId(database.schedule));
                if let Some(schedule) = schedule.filter(|_| state == ProtectionState::Unprotected) {
                    let since = database.restorable_until.parse().unwrap_or(now);
                    let period = self.0.entry(key).or_insert_with(|| OpenPeriod {
                        template: Arc::clone(&schedule.template),
                        since,
                        leases: list_leases(ledger, JobId(database.follow_job)),
                    });
                    period.since = period.since.min(since);
                }
            }
        }
        // A follower that has kept its lease through a time without a leader has only been unheard.
        let was_unheard = |period: &OpenPeriod| {
            let is_kept =
                |(task, _): &(TaskId, Epoch)| list_leases(ledger, task.job) == period.leases;
            term_age < FIRST_REPORTS && period.leases.first().is_some_and(is_kept)
        };
        let ended = earlier.into_values().filter(|period| !was_unheard(period));
        let records = ended.map(
            |OpenPeriod {
                 template, since, ..
             }| {
                let source_tag = Census::tag(template.source.as_str());
                let event = ProtectionEvent::Unprotected { source_tag, since };
                (template, ProtectionRecord { time: now, event })
            },
        );
        records.collect()
    }
}

fn list_leases(ledger: &Ledger, follower: JobId) -> Vec<(TaskId, Epoch)> {
    let leases = ledger
        .workers()
        .flat_map(|worker| ledger.leases_of(&worker.id));
    let own = leases.filter(|task| task.id.job == follower);
    own.map(|task| (task.id, task.epoch)).collect()
}
