//! Decides whether a schedule's chain has ended, and when the next full is taken.
//!
//! A chain ends when its source no longer keeps the history for the next incremental, when a run
//! finds that none can follow, or when it has lost objects. The full schedule then runs immediately.
//!
//! A full is expensive on a large source. None is taken if the regular one is due before the next
//! incremental. If no incremental followed an extra full, the next one waits until an incremental
//! is due, and at least as long as the last full took. All of this is computed from the ledger, so
//! a new leader takes no extra full.
//!
//! A recovery point cannot be kept without a chain. So its schedule waits for no regular run, and
//! backs off only if one full after another brings no lasting chain.

use holdfast_client::Cron;
use holdfast_ledger::{CLOCK_TOLERANCE, Job, LastRun, LayerRecord, Ledger, ScheduleRecord};
use holdfast_types::{
    ErrorCode, Fault, JobId, JobSpec, JobState, Millis, ScheduleId, ScheduledLayer, SourceName,
    Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::damage::{ChainRef, damaged_chains};

use crate::jobs::backup::is_alone;

/// Returns whether this error of an incremental means that its chain is unusable and a full is
/// needed. Without a job, the error comes from a coordinator that read the chain. A job's "damaged"
/// or "missing" may concern its source instead.
pub(crate) fn ends_chain(job: Option<JobId>, fault: &Fault) -> bool {
    match fault.code {
        ErrorCode::HistoryGone | ErrorCode::ChainRule => true,
        ErrorCode::NotFound | ErrorCode::Corrupted => job.is_none(),
        _ => false,
    }
}

/// Returns the error of a schedule's last run, if that run found its chain unusable.
fn end_found(record: &ScheduleRecord) -> Option<&Fault> {
    match record.last.as_ref()? {
        LastRun {
            job,
            result: Some(Err(fault)),
        } if ends_chain(*job, fault) => Some(fault),
        _ => None,
    }
}

/// Determines which schedules have a chain that has ended.
pub(crate) struct ChainEnds<'a> {
    ledger: &'a Ledger,
    /// The source and collection of each chain for which a hold retains history.
    held: BTreeSet<(&'a SourceName, &'a str)>,
    damaged: BTreeMap<ChainRef<'a>, JobId>,
}

impl<'a> ChainEnds<'a> {
    pub(crate) fn of(ledger: &'a Ledger) -> Self {
        let holds = ledger.holds().filter(|hold| hold.releasing.is_none());
        let held = holds.filter_map(|hold| {
            let chain = hold.chain.as_ref()?;
            Some((&hold.source, chain.collection.as_str()))
        });
        Self {
            ledger,
            held: held.collect(),
            damaged: damaged_chains(ledger),
        }
    }

    /// Returns why no incremental can follow. Returns `None` if one can according to the ledger, or
    /// if the schedule has neither incrementals nor a recovery point.
    pub(crate) fn why(&self, record: &ScheduleRecord) -> Option<String> {
        let continues_chain =
            record.layer == ScheduledLayer::Incremental || record.partner.is_none();
        if let Some(job) = self.find_damage(record).filter(|_| continues_chain) {
            return Some(format!(
                "job {job} has found that the store has lost objects"
            ));
        }
        let needs_chain = match record.layer {
            ScheduledLayer::Incremental => !record.waits_for_full,
            ScheduledLayer::Full => {
                record.partner.is_none()
                    && has_recovery_point(record)
                    && self
                        .newest_full(record)
                        .is_some_and(|full| full.keeps_history)
            }
        };
        if !needs_chain {
            return None;
        }
        if let Some(fault) = end_found(record)
            && record.layer == ScheduledLayer::Incremental
            && !self.is_past(record)
        {
            return Some(fault.message.clone());
        }
        let template = &record.template;
        let source = self.ledger.source(&template.source)?;
        if !source.kind.is_logged() {
            return None;
        }
        if self
            .newest_full(record)
            .is_some_and(|full| !full.keeps_history)
        {
            return Some(format!(
                "a server of source {} is backed up in snapshot mode, which retains no WAL",
                source.name
            ));
        }
        let is_held = self
            .held
            .contains(&(&template.source, template.collection.as_str()));
        (!is_held).then(|| {
            format!(
                "source {} no longer retains the history needed to continue the chain",
                source.name
            )
        })
    }

    /// Returns the job that has found damage in a schedule's newest chain.
    fn find_damage(&self, record: &ScheduleRecord) -> Option<JobId> {
        if self.damaged.is_empty() {
            return None;
        }
        let full = self.newest_full(record)?;
        self.damaged
            .get(&(full.collection.as_str(), full.path.full.as_str()))
            .copied()
    }

    /// Returns whether a full replaces a schedule's incrementals because their chain has ended.
    pub(crate) fn is_followed(&self, record: &ScheduleRecord) -> bool {
        let full = record.partner.and_then(|id| self.ledger.schedule(id));
        full.is_some_and(ScheduleRecord::is_active) && self.why(record).is_some()
    }

    /// Returns whether a schedule's last run found a chain unusable that a newer chain has since
    /// replaced.
    pub(crate) fn is_past(&self, record: &ScheduleRecord) -> bool {
        let is_later = |full: &LayerRecord| Some(full.committed_at) > record.last_due;
        record.layer == ScheduledLayer::Incremental
            && end_found(record).is_some()
            && self.newest_full(record).is_some_and(is_later)
    }

    /// Returns the newest full of a schedule's source in its collection, ignoring fulls that were
    /// not meant to start a chain, unless the schedule takes only such fulls.
    pub(crate) fn newest_full(&self, record: &ScheduleRecord) -> Option<&'a LayerRecord> {
        let template = &record.template;
        let layers = self.ledger.catalogue().of_collection(&template.collection);
        let takes_only_fulls = record.partner.is_none() && !has_recovery_point(record);
        let mut newest_first = layers.rev();
        newest_first.find(|layer| {
            layer.source == template.source
                && layer.path.incremental.is_none()
                && (takes_only_fulls || !is_alone(self.ledger, layer))
        })
    }

    /// Returns whether any job is taking a full of the same source into the same collection.
    pub(crate) fn is_full_under_way(&self, record: &ScheduleRecord) -> bool {
        let template = &record.template;
        let mut jobs = self.ledger.open_jobs();
        jobs.any(|job| {
            job.spec().as_backup().is_some_and(|spec| {
                !job.state().is_terminal()
                    && spec.parent.is_none()
                    && spec.source == template.source
                    && spec.collection == template.collection
            })
        })
    }

    /// Returns the full schedules that must run now, each with the reason why its chain has ended.
    pub(crate) fn fulls_due(&self, now: Timestamp) -> Vec<(ScheduleId, String)> {
        let active = self.ledger.schedules().filter(|record| record.is_active());
        let due = active.filter_map(|record| {
            let full = self.find_full(record)?;
            let why = self.why(record)?;
            let is_due = now < full.next_run?
                && self.next_full(record, full, now)? <= now
                && !self.is_full_under_way(record);
            is_due.then_some((full.id, why))
        });
        due.collect()
    }

    /// Returns the schedule that starts the chains of a schedule.
    pub(crate) fn find_full(&self, record: &ScheduleRecord) -> Option<&'a ScheduleRecord> {
        match record.layer {
            ScheduledLayer::Full => self.ledger.schedule(record.id),
            ScheduledLayer::Incremental => self.ledger.schedule(record.partner?),
        }
    }

    /// Returns when a full follows an ended chain, or `None` if either schedule is paused.
    pub(crate) fn next_full(
        &self,
        record: &ScheduleRecord,
        full: &ScheduleRecord,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let incremental = record.next_run?;
        let regular = full.next_run?;
        if let Some(renewal) = self.time_renewal(full, now) {
            return Some(regular.min(renewal));
        }
        Some(if regular <= incremental {
            regular
        } else {
            regular.min(self.backoff_until(record, full))
        })
    }

    /// Returns when a schedule with a recovery point, or with damage, starts another chain. Returns `None` if nothing
    /// is gained by haste: the source can have no chain, or somebody has cancelled the last full.
    fn time_renewal(&self, full: &ScheduleRecord, now: Timestamp) -> Option<Timestamp> {
        let last = full.last.as_ref().and_then(|last| last.job);
        let last = last.and_then(|job| self.ledger.job(job));
        let lacks_log = has_recovery_point(full)
            && self
                .newest_full(full)
                .is_none_or(|layer| layer.keeps_history);
        let is_urgent = (lacks_log || self.find_damage(full).is_some())
            && last.is_none_or(|job| job.state() != JobState::Canceled);
        if !is_urgent {
            return None;
        }
        let run = last.and_then(FullRun::of).unwrap_or(FullRun {
            ended: full.last_due.unwrap_or_default(),
            took: Millis(0),
        });
        if run.ended.since(now) > CLOCK_TOLERANCE {
            return Some(now);
        }
        let attempts = self.count_bare_fulls(full) + full.failures_in_a_row as usize;
        Some(run.ended.plus(wait_for_renewal(attempts, run.took)))
    }

    /// Counts the last fulls of a schedule's source that no incremental has followed.
    fn count_bare_fulls(&self, full: &ScheduleRecord) -> usize {
        let template = &full.template;
        let layers = self.ledger.catalogue().of_collection(&template.collection);
        let own = layers.rev().filter(|layer| layer.source == template.source);
        own.take_while(|layer| layer.path.incremental.is_none())
            .count()
    }

    /// Returns the time before which no further full replaces a schedule's incrementals.
    fn backoff_until(&self, record: &ScheduleRecord, full: &ScheduleRecord) -> Timestamp {
        let last = full.last.as_ref().and_then(|last| last.job);
        let last = last.and_then(|job| self.ledger.job(job));
        let began_chain = last.is_some_and(|job| job.state() == JobState::Succeeded)
            && self
                .newest_full(record)
                .is_some_and(|layer| layer.keeps_history);
        match full.last_due {
            // The first full and regular ones are not repeats, so this cannot become a loop.
            Some(due) if began_chain && (due <= full.created_at || is_time_of(&full.cron, due)) => {
                Timestamp::default()
            }
            Some(due) if last.is_none_or(|job| !self.has_incremental(job)) => {
                backoff_after_full(&record.cron, due, last.and_then(FullRun::of))
            }
            _ => Timestamp::default(),
        }
    }

    /// Returns whether the chain that a full started has an incremental.
    fn has_incremental(&self, full: &Job) -> bool {
        let JobSpec::Backup(spec) = full.spec().as_ref() else {
            return false;
        };
        let catalogue = self.ledger.catalogue();
        let newest = catalogue.newest(&spec.collection, &spec.path.full);
        newest.is_some_and(|layer| layer.path.incremental.is_some())
    }
}

fn has_recovery_point(record: &ScheduleRecord) -> bool {
    record.template.options.recovery_point.is_some()
}

/// Returns the wait after the last of several fulls in a row that brought no lasting chain. A few
/// may be failovers. More than that take at most half of the server's time.
fn wait_for_renewal(attempts: usize, took: Millis) -> Millis {
    match attempts {
        0..=3 => Millis(5000),
        4..=20 => took.max(Millis(30_000)),
        _ => took.max(Millis(600_000)),
    }
}

/// A full that has ended.
#[derive(Debug, Clone, Copy)]
struct FullRun {
    ended: Timestamp,
    /// The duration without pauses, which put no load on the source.
    took: Millis,
}

impl FullRun {
    fn of(job: &Job) -> Option<Self> {
        let changes = job.transitions();
        let starts = changes.iter().map(|change| change.at);
        let starts = std::iter::once(job.created_at()).chain(starts);
        let running = starts
            .zip(changes)
            .filter(|(_, change)| change.from == JobState::Running);
        Some(Self {
            ended: job.finished_at()?,
            took: running.map(|(start, change)| change.at.since(start)).sum(),
        })
    }
}

/// Returns whether a cron expression matches exactly this instant.
fn is_time_of(cron: &str, time: Timestamp) -> bool {
    Cron::read(cron).is_ok_and(|cron| cron.next_after(time.minus(Millis(1000))) == Some(time))
}

/// Returns the end of the backoff after a full that was due at `due` and whose chain did not
/// continue.
fn backoff_after_full(incrementals: &str, due: Timestamp, run: Option<FullRun>) -> Timestamp {
    let cron = Cron::read(incrementals).ok();
    let next = cron.and_then(|cron| cron.next_after(due));
    let backed_off = run.map(|run| run.ended.plus(run.took)).unwrap_or_default();
    next.unwrap_or(Timestamp::MAX).max(backed_off)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fulls_that_bring_no_chain_come_no_more_often_than_incrementals() {
        let at =
            |text: &str| -> Timestamp { format!("2026-12-01T{text}:00Z").parse().expect("a time") };
        let run = |ended: &str, minutes: u64| {
            Some(FullRun {
                ended: at(ended),
                took: Millis(minutes * 60_000),
            })
        };
        for (run, expected) in [
            // The full could not be submitted.
            (None, "09:00"),
            (run("08:10", 5), "09:00"),
            // Such fulls take at most half of the time.
            (run("08:50", 45), "09:35"),
            (run("12:05", 240), "16:05"),
        ] {
            let found = backoff_after_full("@hourly", at("08:05"), run);
            assert_eq!(found, at(expected), "{run:?}");
        }
    }

    #[test]
    fn only_many_fulls_in_a_row_delay_a_recovery_point() {
        let hour = Millis(3_600_000);
        assert_eq!(wait_for_renewal(2, hour), Millis(5000));
        assert_eq!(wait_for_renewal(4, hour), hour);
        assert_eq!(wait_for_renewal(4, Millis(100)), Millis(30_000));
        assert_eq!(wait_for_renewal(50, Millis(100)), Millis(600_000));
    }

    #[test]
    fn an_extra_full_is_told_from_a_regular_one() {
        let is_regular = |time: &str| is_time_of("@daily", time.parse().expect("a time"));
        assert!(is_regular("2026-12-01T00:00:00Z"));
        assert!(!is_regular("2026-12-01T00:00:00.300Z"));
        assert!(!is_regular("2026-12-01T08:00:00Z"));
    }

    #[test]
    fn a_chain_ends_only_for_errors_that_a_full_cures() {
        let job = Some(JobId(7));
        for (code, of_job, of_submission) in [
            (ErrorCode::HistoryGone, true, true),
            (ErrorCode::ChainRule, true, true),
            (ErrorCode::Corrupted, false, true),
            (ErrorCode::NotFound, false, true),
            (ErrorCode::Unavailable, false, false),
            (ErrorCode::FailedPrecondition, false, false),
            (ErrorCode::Cancelled, false, false),
        ] {
            let fault = Fault::new(code, "as the test wishes");
            let found = (ends_chain(job, &fault), ends_chain(None, &fault));
            assert_eq!(found, (of_job, of_submission), "{code:?}");
        }
    }
}
