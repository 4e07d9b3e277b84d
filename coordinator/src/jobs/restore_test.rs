//! Requests for restore tests, and their views. [`clock`] runs them, and [`recorder`] stores their results.

pub(crate) mod clock;
pub(crate) mod recorder;
mod records;
mod sample;

use holdfast_client::Cron;
use holdfast_ledger::{
    Ledger, RestoreTestChange, RestoreTestRecord, RestoreTestResult, ScheduleRecord,
};
use holdfast_proto::{fault_to_wire, v1};
use holdfast_types::{Cadence, Fault, Millis, SourceName, Timestamp};

use crate::access::call;
use crate::schedule::create::next_of;

/// How long a due test may take to start. It exceeds the time for which a submission is retried.
pub(super) const GRACE: Millis = Millis(15 * 60_000);

/// The requested settings of a restore test. `None` leaves one unchanged.
pub(crate) struct RestoreTestOptions<'a> {
    /// A cadence, or `never`.
    pub(crate) recurring: Option<&'a str>,
    /// The scratch source, or empty for none.
    pub(crate) into: Option<&'a str>,
    /// The schedule's time zone.
    pub(crate) zone: &'a str,
}

impl RestoreTestOptions<'_> {
    /// Validates the options and the caller's rights, for a schedule that backs up `source`.
    /// Returns `None` if nothing changes.
    pub(crate) fn change(
        &self,
        ledger: &Ledger,
        source: &SourceName,
        before: Option<&RestoreTestRecord>,
        now: Timestamp,
    ) -> Result<Option<RestoreTestChange>, Fault> {
        if self.recurring.is_none() && self.into.is_none() {
            return before.map_or(Ok(None), |test| self.move_to_zone(test, now));
        }
        let into = match self.into {
            None => before.and_then(|test| test.into.clone()),
            Some("") => None,
            Some(name) => Some(name.parse()?),
        };
        let recurring = self.recurring.or(before.map(|test| test.cron.as_str()));
        let Some(cron) = read_cadence(recurring.unwrap_or_default())? else {
            if before.is_none() && into.is_some() {
                let message = "a scratch source is given, but no restore test";
                return Err(
                    Fault::invalid(message).hint("also say how often to test, such as weekly")
                );
            }
            return Ok(before.map(|_| RestoreTestChange::Drop));
        };
        // A test copies the source's data to a server where the caller may be able to read it.
        call::check_restore_into(source)?;
        if let Some(into) = &into {
            call::check_restore_into(into)?;
            check_scratch_source(ledger, source, into)?;
        }
        let cron = cron.in_zone(self.zone)?;
        let cadence = Cadence {
            cron: cron.to_string(),
            next: next_of(&cron, now)?,
        };
        Ok(Some(RestoreTestChange::Set { cadence, into }))
    }

    fn move_to_zone(
        &self,
        test: &RestoreTestRecord,
        now: Timestamp,
    ) -> Result<Option<RestoreTestChange>, Fault> {
        let cron = Cron::read(&test.cron)?.in_zone(self.zone)?;
        let cadence = Cadence {
            cron: cron.to_string(),
            next: next_of(&cron, now)?,
        };
        Ok((cadence.cron != test.cron).then(|| RestoreTestChange::Set {
            cadence,
            into: test.into.clone(),
        }))
    }
}

/// Parses a cadence, whose keywords need no `@`. Returns `None` for `never` and for an empty text.
pub(super) fn read_cadence(text: &str) -> Result<Option<Cron>, Fault> {
    let text = text.trim();
    if text.is_empty() || text.eq_ignore_ascii_case("never") {
        return Ok(None);
    }
    let cron = if text.chars().all(|letter| letter.is_ascii_alphabetic()) {
        Cron::read(&format!("@{}", text.to_ascii_lowercase()))
    } else {
        Cron::read(text)
    };
    cron.map(Some)
        .map_err(|fault| fault.context("restore test"))
}

/// Checks that `into` could receive a backup of `source`.
pub(super) fn check_scratch_source(
    ledger: &Ledger,
    source: &SourceName,
    into: &SourceName,
) -> Result<(), Fault> {
    let find = |name: &SourceName| {
        ledger.source(name).ok_or_else(|| {
            let message = format!("there is no source named {name}");
            Fault::not_found(message).hint("list them with `holdfast source list`")
        })
    };
    let kind = find(source)?.kind;
    let scratch_kind = find(into)?.kind;
    if kind == scratch_kind {
        return Ok(());
    }
    let message =
        format!("scratch source {into} is of kind {scratch_kind}, but {source} is of kind {kind}");
    Err(Fault::invalid(message).hint("name a source of the same kind"))
}

/// Returns the view of a full schedule's restore test, if it has one.
pub(crate) fn view(
    ledger: &Ledger,
    schedule: &ScheduleRecord,
    now: Timestamp,
) -> Option<v1::RestoreTest> {
    let test = ledger.restore_test(schedule.id)?;
    let next_run = (!schedule.paused).then_some(test.next_run);
    let overdue_since = next_run.filter(|next| next.plus(GRACE) <= now);
    let shown = |time: Option<Timestamp>| time.map(|time| time.to_string()).unwrap_or_default();
    Some(v1::RestoreTest {
        recurrence: test.cron.clone(),
        into_source: test
            .into
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        next_run: shown(next_run),
        running: ledger
            .running_restore_test(schedule.id)
            .map_or(0, |job| job.id().0),
        overdue_since: shown(overdue_since),
        last: test.last.as_ref().map(result_view),
        last_pass: test.last_pass.as_ref().map(result_view),
    })
}

pub(super) fn result_view(result: &RestoreTestResult) -> v1::RestoreTestResult {
    let view = v1::RestoreTestResult {
        passed: result.is_pass(),
        finished: result.finished_at.to_string(),
        error: result.error.as_ref().map(fault_to_wire),
        ..v1::RestoreTestResult::default()
    };
    let Some(restore) = &result.restore else {
        return view;
    };
    v1::RestoreTestResult {
        job: restore.job.0,
        duration_seconds: restore.duration.0 as f64 / 1000.0,
        collection: restore.collection.clone(),
        chain: restore.chain.clone(),
        backup_end: restore.end.to_string(),
        rows: restore.rows.0,
        bytes: restore.bytes.0,
        sample: restore
            .sample
            .as_ref()
            .map(|sample| sample.description.clone())
            .unwrap_or_default(),
        not_restored: restore.not_restored.clone().unwrap_or_default(),
        ..view
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    #[test]
    fn a_cadence_is_a_word_or_a_cron_expression() {
        let read = |text| read_cadence(text).map(|cron| cron.map(|cron| cron.to_string()));
        for (text, stored) in [
            ("Weekly", Some("@weekly")),
            ("@daily", Some("@daily")),
            (" 0 3 * * 0 ", Some("0 3 * * 0")),
            ("NEVER", None),
            ("", None),
        ] {
            assert_eq!(read(text), Ok(stored.map(str::to_owned)), "{text}");
        }
        for text in ["sometimes", "0 3 *"] {
            assert_eq!(read(text).expect_err(text).code, ErrorCode::InvalidArgument);
        }
    }
}
