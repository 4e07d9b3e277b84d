//! Creating schedules.

use holdfast_client::Cron;
use holdfast_ledger::{Action, Outcome, RestoreTestChange};
use holdfast_proto::v1;
use holdfast_types::{
    Age, BackupTemplate, Cadence, CalendarChange, CopyChange, Fault, KeepChange, Millis,
    NewSchedule, ScheduleId, ScheduledLayer, Timestamp,
};

use super::keys::inherit_keys;
use super::pace::{FullsOption, Pace, read_zone};
use super::retention::{RetentionRequest, set_rules};
use super::view::views_of;
use crate::Coordinator;
use crate::core::Core;
use crate::jobs::copy::settings;
use crate::jobs::expiry::EarlierChains;
use crate::jobs::refresh::check_refresh;
use crate::jobs::restore_test::RestoreTestOptions;
use crate::replica::wrong_outcome;
use crate::submit;

/// Parses a keyword, or returns the default for an empty text.
pub(super) fn word<T>(text: &str) -> Result<T, Fault>
where
    T: std::str::FromStr<Err = Fault> + Default,
{
    match text {
        "" => Ok(T::default()),
        text => text.parse(),
    }
}

/// Returns whether the request is a no-op, because it has `if_not_exists` and a schedule with its
/// label exists.
pub(crate) async fn is_there(
    core: &Core,
    request: &v1::CreateScheduleRequest,
) -> Result<bool, Fault> {
    if !request.if_not_exists {
        return Ok(false);
    }
    submit::catch_up(core).await?;
    Ok(core.replica.read(|ledger| {
        let mut schedules = ledger.schedules();
        schedules.any(|schedule| schedule.label == request.label)
    }))
}

/// Creates a schedule or a pair. Does nothing if `is_there` is set.
///
/// # Errors
/// Any error that would refuse the backup if it were submitted now. `InvalidArgument` for an
/// invalid cadence or keyword. `AlreadyExists` for a collection that has backups. The shortfall
/// `unlimited-wal`.
pub(crate) async fn create(
    coordinator: &Coordinator,
    request: v1::CreateScheduleRequest,
    is_there: bool,
) -> Result<v1::CreateScheduleResponse, Fault> {
    let core = coordinator.core();
    let now = core.env.clock.now();
    if request.if_not_exists && request.label.is_empty() {
        return Err(Fault::invalid(
            "IF NOT EXISTS finds a schedule by its label, and no label is given",
        )
        .hint("give the schedule a label, or leave IF NOT EXISTS out"));
    }
    let recurring = Cron::read(&request.recurring)?;
    let fulls = FullsOption::read(&request.full_backup)?;
    let cadences = [
        &request.recurring,
        &request.full_backup,
        &request.restore_test,
    ]
    .map(|cadence| Some(cadence.as_str()));
    let zone = read_zone(
        Some(request.time_zone.as_str()).filter(|zone| !zone.is_empty()),
        cadences,
    )?
    .unwrap_or_default();
    let pace = Pace::of(recurring, fulls, now)?.in_zone(&zone)?;
    let first = first_run(&request.first_run, &pace, now)?;
    let on_failure = word(&request.on_execution_failure)?;
    let on_previous = word(&request.on_previous_running)?;
    let retention = RetentionRequest::read(&request)?;
    let takes_up = request.take_up_backups;
    let ignores_existing = request.ignore_existing_backups || takes_up;
    let label = match request.label.as_str() {
        "" => format!("BACKUP {}", now.as_millis() / 1000),
        label => label.to_owned(),
    };
    let if_not_exists = request.if_not_exists;
    let dry_run = request.dry_run;
    if is_there {
        return Ok(v1::CreateScheduleResponse {
            schedules: Vec::new(),
            existed: true,
        });
    }
    let recurring = request.restore_test.clone();
    let into = request.restore_test_into.clone();
    let accepted = request.accept.clone();
    let template = template(core, request, ignores_existing).await?;
    let needs_slots = pace.incremental.is_some() || template.options.recovery_point.is_some();
    if template.options.no_chain {
        check_no_chain(needs_slots)?;
    }
    if needs_slots {
        Box::pin(coordinator.require_slot_limit(&template, &accepted)).await?;
    }
    let test = RestoreTestOptions {
        recurring: Some(&recurring),
        into: Some(&into),
        zone: &zone,
    };
    let test = core
        .replica
        .read(|ledger| test.change(ledger, &template.source, None, now))?;
    core.replica.read(|ledger| {
        check_refresh(
            ledger,
            &template.options.refresh,
            &template,
            None,
            test.as_ref(),
        )
    })?;
    let earlier = if takes_up || ignores_existing && !retention.is_forever() {
        Box::pin(EarlierChains::find(core, &template, takes_up)).await?
    } else {
        EarlierChains::default()
    };
    if earlier.lacks_retention && !retention.names_rule() && !retention.is_forever() {
        return Err(Fault::precondition(
            "the collection has backups of this source, and does not say how long they are to be kept",
        )
        .hint("give the schedule a retention, such as 30d or forever"));
    }
    let keep = set_rules(retention.apply_to(earlier.retention));
    if dry_run {
        return Ok(v1::CreateScheduleResponse {
            schedules: planned(&label, &pace, first, test),
            existed: false,
        });
    }
    // The chains are taken up first, because their records are harmless if the schedule is then not
    // created.
    Box::pin(earlier.take_up(core, &template)).await?;
    let full = ScheduleId::from(core.ids.next(now));
    let incremental = pace
        .incremental
        .map(|cron| (ScheduleId::from(core.ids.next(now)), cron.to_string()));
    let ids: Vec<ScheduleId> = incremental
        .iter()
        .map(|(id, _)| *id)
        .chain([full])
        .collect();
    let schedule = NewSchedule {
        label,
        template,
        full,
        full_cadence: Cadence {
            cron: pace.full.to_string(),
            next: first,
        },
        incremental,
        on_failure,
        on_previous,
    };
    let action = Action::CreateSchedule {
        schedule: Box::new(schedule),
        if_not_exists,
    };
    // Use one batch, so that a schedule never exists without its requested settings. The new id
    // exists only if the first action succeeds, so the second has the same fate.
    let keep = Action::KeepChains {
        schedule: full,
        change: keep,
    };
    let mut actions = vec![action, keep];
    actions.extend(test.map(|change| Action::RestoreTest {
        schedule: full,
        change,
    }));
    let outcome = match core.replica.propose(Action::Batch(actions)).await? {
        Outcome::Batch(outcomes) => outcomes.into_iter().next().unwrap_or(Outcome::NoOp),
        other => other,
    };
    match outcome {
        Outcome::Done => Ok(v1::CreateScheduleResponse {
            schedules: views_of(core, &ids).await,
            existed: false,
        }),
        Outcome::NoOp => Ok(v1::CreateScheduleResponse {
            schedules: Vec::new(),
            existed: true,
        }),
        Outcome::Refused(fault) => Err(fault),
        other => Err(wrong_outcome(&other)),
    }
}

/// Returns the schedules that would be created. Incrementals have no next run yet, because they
/// wait for a full.
fn planned(
    label: &str,
    pace: &Pace,
    first: Timestamp,
    test: Option<RestoreTestChange>,
) -> Vec<v1::Schedule> {
    let schedule = |layer, cron: &Cron, next: String| v1::Schedule {
        label: label.to_owned(),
        status: v1::Schedule::spell_status(true),
        backup_type: v1::Schedule::spell_layer(layer),
        recurrence: cron.to_string(),
        next_run: next,
        ..v1::Schedule::default()
    };
    let incremental = pace.incremental.as_ref();
    let incremental =
        incremental.map(|cron| schedule(ScheduledLayer::Incremental, cron, String::new()));
    let mut full = schedule(ScheduledLayer::Full, &pace.full, first.to_string());
    if let Some(RestoreTestChange::Set { cadence, into }) = test {
        full.restore_test = Some(v1::RestoreTest {
            recurrence: cadence.cron,
            into_source: into.map(|name| name.to_string()).unwrap_or_default(),
            next_run: cadence.next.to_string(),
            ..v1::RestoreTest::default()
        });
    }
    incremental.into_iter().chain([full]).collect()
}

/// Parses a retention setting. An empty age, `forever` and 0 clear the respective setting. On its
/// own, `forever` clears all: a rule that stayed would remove more than before.
pub(crate) fn read_keep(
    age: Option<&str>,
    fulls: Option<u32>,
    calendar: Option<v1::Calendar>,
) -> Result<KeepChange, Fault> {
    let is_forever = age.is_some_and(|text| text.trim().eq_ignore_ascii_case("forever"));
    if is_forever && fulls.is_none() && calendar.is_none() {
        return Ok(KeepChange {
            age: Some(Millis(0)),
            fulls: Some(0),
            calendar: CalendarChange {
                periods: [Some(0); 4],
                sheds: Some(false),
            },
        });
    }
    let age = age.map(str::trim).map(|text| match Age::read(text) {
        Ok(Some(Age(age))) => Ok(age),
        Ok(None) if text.is_empty() || text.eq_ignore_ascii_case("forever") => Ok(Millis(0)),
        Ok(None) => Err(
            Fault::invalid(format!("keep: \"{}\" is not an age", text.escape_debug()))
                .hint("write an age such as 30d (w, d, h or min), or forever"),
        ),
        Err(fault) => Err(fault.context("keep")),
    });
    Ok(KeepChange {
        age: age.transpose()?,
        fulls,
        calendar: v1::Calendar::read(calendar),
    })
}

/// Builds the backup template from the request.
async fn template(
    core: &Core,
    mut request: v1::CreateScheduleRequest,
    ignores_existing: bool,
) -> Result<BackupTemplate, Fault> {
    submit::catch_up(core).await?;
    inherit_keys(core, &mut request)?;
    let backup = v1::SubmitBackupRequest {
        source: request.source,
        target: request.target,
        into: request.into,
        more_into: request.more_into,
        layer: Some(v1::submit_backup_request::Layer::Full(true)),
        revision_history: request.revision_history,
        execution_locality: request.execution_locality,
        encryption: request.encryption,
        options: request.options,
        ..v1::SubmitBackupRequest::default()
    };
    let mut template = submit::read_template(core, backup, ignores_existing).await?;
    if let Some(options) = request.copy
        && let CopyChange::Set(copy) =
            settings::read_change(core, &template.collection, None, options)?
    {
        settings::check_copy(core, &copy, &template.collection, &template.access).await?;
        template.copy = Some(Box::new(copy));
    }
    Ok(template)
}

/// Returns the time of the first full.
fn first_run(text: &str, pace: &Pace, now: Timestamp) -> Result<Timestamp, Fault> {
    match text {
        "" if pace.is_chosen => Ok(now),
        "" => next_of(&pace.full, now),
        word if word.eq_ignore_ascii_case("now") => Ok(now),
        time => time.parse().map_err(|error| {
            Fault::invalid(format!("first_run: {error}")).hint("give a time, or `now`")
        }),
    }
}

/// Returns the next time of a cadence.
pub(crate) fn next_of(cron: &Cron, now: Timestamp) -> Result<Timestamp, Fault> {
    cron.next_after(now)
        .ok_or_else(|| Fault::invalid(format!("'{cron}' matches no future time")))
}

/// Refuses the option `no_chain` where it could not take effect.
pub(super) fn check_no_chain(needs_slots: bool) -> Result<(), Fault> {
    if needs_slots {
        let message = "no_chain contradicts the schedule's incrementals or its recovery point";
        return Err(Fault::invalid(message).hint(
            "leave it out: a schedule of only fulls without a recovery point keeps no chain",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_long_backups_are_kept_is_read() {
        let age = |text| read_keep(Some(text), None, None).map(|keep| keep.age);
        assert_eq!(age("2d"), Ok(Some(Millis(2 * 24 * 3_600_000))));
        assert_eq!(age("forever"), Ok(Some(Millis(0))));
        let calendar = read_keep(Some("forever"), None, None).map(|keep| keep.calendar.periods);
        assert_eq!(calendar, Ok([Some(0); 4]));
        assert_eq!(age(""), Ok(Some(Millis(0))));
        assert_eq!(read_keep(None, None, None), Ok(KeepChange::default()));
        let fault = age("a while").expect_err("no age");
        assert!(fault.message.contains("a while"), "{fault}");
    }

    #[test]
    fn the_first_full_is_taken_when_it_was_said() {
        let now: Timestamp = "2026-12-01T08:00:00Z".parse().expect("a time");
        let pace = |full: &str| {
            let fulls = FullsOption::read(full).expect("a wish");
            Pace::of(Cron::read("@hourly").expect("a cadence"), fulls, now).expect("a pace")
        };
        let cases = [
            ("", "", "2026-12-01T08:00:00Z"),
            ("", "@daily", "2026-12-02T00:00:00Z"),
            ("", "ALWAYS", "2026-12-01T09:00:00Z"),
            ("now", "@daily", "2026-12-01T08:00:00Z"),
            ("2026-12-05 10:00:00Z", "", "2026-12-05T10:00:00Z"),
        ];
        for (first, full, expected) in cases {
            let found = first_run(first, &pace(full), now).expect("a time");
            assert_eq!(found.to_string(), expected, "{first} {full}");
        }
        let fault = first_run("soon", &pace(""), now).expect_err("no time");
        assert!(fault.message.contains("soon"), "{fault}");
    }
}
