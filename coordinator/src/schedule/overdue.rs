//! Determines whether a schedule is overdue, so that a newer backup should exist.
//!
//! Only the newest layer of the schedule's target counts, not the outcome of its jobs. A run that
//! never started, keeps failing or never ends is therefore detected. A run that a manual backup has
//! made up for is not reported.

use holdfast_client::Cron;
use holdfast_ledger::{CLOCK_TOLERANCE, Job, LayerRecord, Ledger, ScheduleRecord};
use holdfast_types::{Millis, ScheduledLayer, Timestamp};

use crate::api::ViewContext;

/// The time that a run is allowed for starting.
const GRACE: Millis = Millis(60_000);

/// Returns the time since which a newer backup should exist. Returns `None` if the schedule is up
/// to date or inactive.
pub(crate) fn overdue_since(
    ledger: &Ledger,
    record: &ScheduleRecord,
    context: ViewContext<'_>,
) -> Option<Timestamp> {
    if !record.is_active() {
        return None;
    }
    let is_running = ledger.runs_under_way(record.id).next().is_some();
    let newest = newest(ledger, record, context.now);
    since(record, newest, is_running, limit_time(record, context))
}

/// Returns whether the newest backup of any kind is older than a schedule's interval allows. That
/// also holds for a schedule that is paused.
pub(crate) fn has_missed_interval(
    ledger: &Ledger,
    record: &ScheduleRecord,
    is_running: bool,
    context: ViewContext<'_>,
) -> bool {
    let dates = list_layers(ledger, record).filter_map(|layer| date(ledger, layer, context.now));
    since(record, dates.max(), is_running, limit_time(record, context)).is_some()
}

/// Returns whether a schedule has no backup yet, or only one that was already too old when the schedule
/// was created. Such a schedule is not overdue before its first run.
pub(crate) fn awaits_first_backup(
    ledger: &Ledger,
    record: &ScheduleRecord,
    now: Timestamp,
) -> bool {
    let mut layers = list_layers(ledger, record).peekable();
    if layers.peek().is_none() {
        return true;
    }
    let newest = layers.filter_map(|layer| date(ledger, layer, now)).max();
    newest.is_some_and(|newest| was_outdated_at_creation(record, newest))
}

fn was_outdated_at_creation(record: &ScheduleRecord, backup: Timestamp) -> bool {
    let cron = Cron::read(&record.cron).ok();
    let due = cron.and_then(|cron| cron.next_after(backup));
    due.is_some_and(|due| due.plus(GRACE) <= record.created_at)
}

/// Returns the time of the newest layer of the kind that a schedule writes.
pub(crate) fn newest(
    ledger: &Ledger,
    record: &ScheduleRecord,
    now: Timestamp,
) -> Option<Timestamp> {
    let layers = list_layers(ledger, record).filter(|layer| {
        record.layer == ScheduledLayer::Incremental || layer.path.incremental.is_none()
    });
    layers.filter_map(|layer| date(ledger, layer, now)).max()
}

/// Returns whether a schedule's runs fail, and no backup has made up for that.
pub(crate) fn is_failing(ledger: &Ledger, record: &ScheduleRecord, now: Timestamp) -> bool {
    record.failures_in_a_row > 0 && !is_made_up(ledger, record, now)
}

/// Returns whether a layer was taken since the last incremental of a schedule was due.
pub(super) fn is_made_up(ledger: &Ledger, record: &ScheduleRecord, now: Timestamp) -> bool {
    let is_later = |layer: &LayerRecord| {
        Some(layer.committed_at) > record.last_due && date(ledger, layer, now) > record.last_due
    };
    record.layer == ScheduledLayer::Incremental
        && !record.paused
        && list_layers(ledger, record).any(is_later)
}

pub(super) fn list_layers<'a>(
    ledger: &'a Ledger,
    record: &'a ScheduleRecord,
) -> impl Iterator<Item = &'a LayerRecord> {
    let template = &record.template;
    let target = template.target.normal();
    let layers = ledger.catalogue().of_collection(&template.collection);
    layers.filter(move |layer| layer.source == template.source && layer.target.normal() == target)
}

/// Returns when a layer was taken. A time in the future proves nothing, and is left out.
fn date(ledger: &Ledger, layer: &LayerRecord, now: Timestamp) -> Option<Timestamp> {
    let is_past = |time: &Timestamp| time.since(now) <= CLOCK_TOLERANCE;
    let end = layer.end.wall;
    let is_end_true = is_past(&end) && end.since(layer.committed_at) <= CLOCK_TOLERANCE;
    let by_server = if is_end_true {
        Some(end)
    } else {
        layer.complete_until.map(|until| until.wall)
    };
    // The server's clock may be behind the one that runs the schedule.
    let job = ledger.job(layer.job).filter(|job| {
        let spec = job.spec().as_backup();
        spec.is_some_and(|spec| spec.kind.is_logged() && !spec.is_compaction())
    });
    let by_leader = job.map(Job::created_at);
    by_server.filter(is_past).max(by_leader.filter(is_past))
}

/// A leader's clock that jumps ahead makes nothing overdue.
fn limit_time(record: &ScheduleRecord, context: ViewContext<'_>) -> Timestamp {
    let Some(term) = context.term else {
        return context.now;
    };
    let source = &record.template.source;
    term.server_clocks
        .limit_time(source, context.now, context.monotonic)
}

fn since(
    record: &ScheduleRecord,
    newest: Option<Timestamp>,
    is_running: bool,
    now: Timestamp,
) -> Option<Timestamp> {
    let cron = Cron::read(&record.cron).ok()?;
    // Runs from before the cadence was set are not expected, even if an older backup exists.
    let began = record.cadence_since.unwrap_or(record.created_at);
    let since = match (newest, record.last_due) {
        (Some(newest), Some(_)) => cron.next_after(newest.max(began))?,
        // No run is due while the schedule waits for its first full backup.
        (Some(newest), None) => cron.next_after(newest.max(began)).max(record.next_run)?,
        // The first run has not happened yet.
        (None, None) => record.next_run?,
        (None, Some(_)) => cron.next_after(began)?,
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
            options: Default::default(),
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
            upgrade_since: None,
            cadence_since: None,
        }
    }

    #[test]
    fn a_backup_from_before_the_schedule_counts_only_within_its_interval() {
        let record = ScheduleRecord {
            created_at: at("03T08:00"),
            ..nightly()
        };
        assert!(was_outdated_at_creation(&record, at("02T23:00")));
        assert!(!was_outdated_at_creation(&record, at("03T07:00")));
        assert!(!was_outdated_at_creation(&record, at("04T00:05")));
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
    fn runs_that_fail_are_overdue_and_paused_schedules_miss_their_interval() {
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
        let ledger = Ledger::new();
        let context = ViewContext::at(now);
        assert_eq!(overdue_since(&ledger, &paused, context), None);
        assert!(has_missed_interval(&ledger, &paused, false, context));
    }
}
