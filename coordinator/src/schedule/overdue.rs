//! Determines whether a schedule is overdue, so that a newer backup should exist.
//!
//! Only the newest layer of the schedule's target counts, not the outcome of its jobs. A run that
//! never started, keeps failing or never ends is therefore detected. A run that a manual backup has
//! made up for is not reported.

use holdfast_client::Cron;
use holdfast_ledger::{Ledger, ScheduleRecord};
use holdfast_types::{Millis, ScheduledLayer, Timestamp};

/// The time that a run is allowed for starting.
const GRACE: Millis = Millis(60_000);

/// Returns the time since which a newer backup should exist. Returns `None` if the schedule is up
/// to date or inactive.
pub(crate) fn overdue_since(
    ledger: &Ledger,
    record: &ScheduleRecord,
    now: Timestamp,
) -> Option<Timestamp> {
    let is_running = ledger.runs_under_way(record.id).next().is_some();
    since(record, newest(ledger, record), is_running, now)
}

/// Returns the end of the newest layer of the kind that a schedule writes.
pub(crate) fn newest(ledger: &Ledger, record: &ScheduleRecord) -> Option<Timestamp> {
    let template = &record.template;
    let target = template.target.normal();
    let layers = ledger.catalogue().of_collection(&template.collection);
    let layers = layers.filter(|layer| {
        layer.source == template.source
            && (record.layer == ScheduledLayer::Incremental || layer.path.incremental.is_none())
            && layer.target.normal() == target
    });
    layers.map(|layer| layer.end.wall).max()
}

fn since(
    record: &ScheduleRecord,
    newest: Option<Timestamp>,
    is_running: bool,
    now: Timestamp,
) -> Option<Timestamp> {
    if !record.is_active() {
        return None;
    }
    let cron = Cron::read(&record.cron).ok()?;
    let since = match (newest, record.last_due) {
        // Runs before the schedule's creation are not expected, even if an older backup exists.
        (Some(newest), Some(_)) => cron.next_after(newest.max(record.created_at))?,
        // No run is due while the schedule waits for its first full backup.
        (Some(newest), None) => cron
            .next_after(newest.max(record.created_at))
            .max(record.next_run)?,
        // The first run has not happened yet.
        (None, None) => record.next_run?,
        (None, Some(_)) => cron.next_after(record.created_at)?,
    };
    // A run in progress has until the next one is due.
    let until = if is_running {
        cron.next_after(since)?
    } else {
        since
    };
    (until.plus(GRACE) <= now).then_some(since)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{
        BackupTemplate, CollectionAccess, Locality, OnFailure, OnPrevious, ScheduleId, Target,
    };
    use std::sync::Arc;

    fn at(text: &str) -> Timestamp {
        format!("2026-12-{text}:00Z").parse().expect("a time")
    }

    /// Returns a schedule of fulls at midnight that was created on the first of the month.
    fn nightly() -> ScheduleRecord {
        let template = BackupTemplate {
            copy: None,
            source: "bank".parse().expect("a name"),
            target: Target::Source,
            collection: "file:///backups".to_owned(),
            access: CollectionAccess::default(),
            history: false,
            execution_locality: Locality::default(),
            keys: None,
            job_options: Default::default(),
        };
        ScheduleRecord {
            id: ScheduleId(1),
            label: "nightly".to_owned(),
            template: Arc::new(template),
            layer: ScheduledLayer::Full,
            cron: "@daily".to_owned(),
            partner: None,
            on_failure: OnFailure::Reschedule,
            on_previous: OnPrevious::Wait,
            paused: false,
            waits_for_full: false,
            next_run: Some(at("02T00:00")),
            last_due: None,
            last: None,
            failures_in_a_row: 0,
            created_at: at("01T08:00"),
            keys_version: 0,
            former_keys: Vec::new(),
            owner: holdfast_ledger::Principal::Anonymous,
        }
    }

    #[test]
    fn a_time_that_passed_during_the_first_full_backup_is_not_overdue() {
        let record = ScheduleRecord {
            next_run: Some(at("03T00:00")),
            ..nightly()
        };
        let full = Some(at("01T23:59"));
        assert_eq!(since(&record, full, false, at("02T01:00")), None);
        assert_eq!(
            since(&record, full, false, at("03T01:00")),
            Some(at("03T00:00"))
        );
    }

    #[test]
    fn a_schedule_is_overdue_when_a_newer_backup_ought_to_be_there() {
        /// The newest backup, whether one is running, the current time, and the time since which it
        /// is overdue.
        type Case = (
            Option<&'static str>,
            bool,
            &'static str,
            Option<&'static str>,
        );
        let cases: [Case; 8] = [
            (None, false, "01T23:00", None),
            (None, false, "02T00:00", None),
            (None, false, "02T00:05", Some("02T00:00")),
            (Some("05T00:00"), false, "05T20:00", None),
            (Some("05T00:00"), false, "06T00:01", Some("06T00:00")),
            // A running backup has until the next one is due.
            (Some("05T00:00"), true, "06T10:00", None),
            (Some("05T00:00"), true, "07T00:01", Some("06T00:00")),
            // A backup that predates the schedule does not make it overdue.
            (Some("01T00:00"), false, "01T20:00", None),
        ];
        for (newest, is_running, now, expected) in cases {
            let found = since(&nightly(), newest.map(at), is_running, at(now));
            assert_eq!(found, expected.map(at), "{newest:?} {is_running} {now}");
        }
    }

    #[test]
    fn runs_that_fail_are_overdue_and_paused_schedules_are_not() {
        let failing = ScheduleRecord {
            last_due: Some(at("04T00:00")),
            next_run: Some(at("05T00:00")),
            ..nightly()
        };
        let now = at("04T12:00");
        assert_eq!(since(&failing, None, false, now), Some(at("02T00:00")));
        let paused = ScheduleRecord {
            paused: true,
            next_run: None,
            ..failing
        };
        assert_eq!(since(&paused, None, false, now), None);
    }
}
