//! Requests for refreshes, and their views. The [clock of restore tests](super::restore_test::clock) runs them.

use holdfast_client::Cron;
use holdfast_ledger::{Ledger, RestoreTestChange, RestoreTestRecord, ScheduleRecord};
use holdfast_proto::v1;
use holdfast_types::{BackupTemplate, Fault, Refresh, SourceName, Target, Timestamp};

use super::restore_test::{GRACE, check_scratch_source, read_cadence, result_view};
use crate::access::call;

const USUAL_CADENCE: &str = "@daily";

/// Checks a new or changed refresh, and the caller's rights. `before` and `change` give the schedule's restore test.
pub(crate) fn check_refresh(
    ledger: &Ledger,
    refresh: &Refresh,
    template: &BackupTemplate,
    before: Option<&RestoreTestRecord>,
    change: Option<&RestoreTestChange>,
) -> Result<(), Fault> {
    if refresh.is_empty() {
        return Ok(());
    }
    let refuse = |message: &str, hint: &str| Err(Fault::invalid(message).hint(hint));
    if refresh.database.is_empty() {
        return refuse(
            "the refresh names no database",
            "name the one to replace with --refresh",
        );
    }
    if refresh.mask.is_empty() {
        return refuse(
            "the refresh has no rules",
            "name their file with --refresh-mask; `holdfast refresh` prints a draft for an empty one",
        );
    }
    if !matches!(&template.target, Target::Databases(names) if names.len() == 1) {
        return refuse(
            "a refresh is of one database, and the schedule backs up something else",
            "give that database a schedule of its own",
        );
    }
    if !refresh.recurring.is_empty() && read_cadence(&refresh.recurring)?.is_none() {
        return refuse(
            "a refresh needs a cadence",
            "to end it, run `holdfast refresh NAME --remove`",
        );
    }
    let into: Option<SourceName> = match change {
        _ if !refresh.into.is_empty() => Some(refresh.into.parse()?),
        Some(RestoreTestChange::Set { into, .. }) => into.clone(),
        Some(_) => None,
        None => before.and_then(|test| test.into.clone()),
    };
    let Some(into) = into.filter(|into| *into != template.source) else {
        return refuse(
            "a refresh needs a database on another source",
            "name that source with --refresh-into",
        );
    };
    call::check_restore_into(&template.source)?;
    call::check_restore_into(&into)?;
    check_scratch_source(ledger, &template.source, &into)
}

/// Returns when a full schedule's refresh runs, in the schedule's time zone.
pub(crate) fn find_cadence(ledger: &Ledger, full: &ScheduleRecord) -> String {
    let refresh = &full.template.options.refresh;
    let text = match ledger.restore_test(full.id) {
        _ if !refresh.recurring.is_empty() => &refresh.recurring,
        Some(test) if refresh.into.is_empty() => return test.cron.clone(),
        _ => USUAL_CADENCE,
    };
    let in_zone = || {
        read_cadence(text)
            .ok()??
            .in_zone(Cron::read(&full.cron).ok()?.zone_name())
            .ok()
    };
    in_zone().map_or_else(|| USUAL_CADENCE.to_owned(), |cron| cron.to_string())
}

/// Returns the view of a full schedule's refresh, if it has one.
pub(crate) fn view(
    ledger: &Ledger,
    full: &ScheduleRecord,
    now: Timestamp,
) -> Option<v1::RestoreTest> {
    let refresh = ledger.refresh(full.id)?;
    let next_run = (!full.paused).then_some(refresh.next_run);
    let running = ledger.running_refresh(full.id).map_or(0, |job| job.id().0);
    // The first one waits for a backup, however long that takes.
    let has_begun = refresh.last_due.is_some() || running != 0;
    let overdue_since = next_run.filter(|next| has_begun && next.plus(GRACE) <= now);
    let shown = |time: Option<Timestamp>| time.map(|time| time.to_string()).unwrap_or_default();
    Some(v1::RestoreTest {
        recurrence: find_cadence(ledger, full),
        into_source: ledger
            .find_refreshed_source(full.id)
            .map(|name| name.to_string())
            .unwrap_or_default(),
        next_run: shown(next_run),
        running,
        overdue_since: shown(overdue_since),
        last: refresh.last.as_ref().map(result_view),
        last_pass: refresh.last_pass.as_ref().map(result_view),
    })
}
