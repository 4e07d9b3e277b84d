//! Changing schedules.

use super::create::check_no_chain;
use holdfast_client::Cron;
use holdfast_ledger::{Action, Ledger, RestoreTestChange, ScheduleRecord};
use holdfast_proto::v1;
use holdfast_types::{
    Cadence, CopyChange, ErrorCode, Fault, KeepChange, Locality, Pairing, ScheduleChange,
    ScheduleId, ScheduledLayer, Timestamp, check_shortfalls,
};

use super::create::{next_of, read_keep};
use super::delays::EarlierPair;
use super::pace::{FullsOption, Pace, read_zone};
use super::view::views_of;
use crate::Coordinator;
use crate::access::call;
use crate::encryption::for_schedule;
use crate::jobs::copy::settings;
use crate::jobs::expiry::{find_removals, record_retention};
use crate::jobs::refresh::check_refresh;
use crate::jobs::restore_test::RestoreTestOptions;
use crate::submit;

/// Changes a schedule, including the settings that it shares with its pair.
///
/// # Errors
/// `NotFound` if the schedule does not exist, or the error with which a change is refused.
pub(crate) async fn alter(
    coordinator: &Coordinator,
    request: v1::AlterScheduleRequest,
) -> Result<v1::ListSchedulesResponse, Fault> {
    let core = coordinator.core();
    submit::catch_up(core).await?;
    let now = core.env.clock.now();
    let id = ScheduleId(request.schedule);
    let pair = core.replica.read(|ledger| SchedulePair::find(ledger, id))?;
    let earlier = EarlierPair::read(core, &pair.ids()).await;
    let SchedulePair { full, incremental } = pair;
    let keep = read_keep(
        request.keep.as_deref(),
        request.keep_fulls,
        request.keep_calendar,
    )?;
    let cadences = [
        &request.recurring,
        &request.full_backup,
        &request.restore_test,
    ]
    .map(Option::as_deref);
    let zone = match read_zone(request.time_zone.as_deref(), cadences)? {
        Some(zone) => zone,
        None => Cron::read(&full.cron)?.zone_name().to_owned(),
    };
    let test = RestoreTestOptions {
        recurring: request.restore_test.as_deref(),
        into: request.restore_test_into.as_deref(),
        zone: &zone,
    };
    let test = core.replica.read(|ledger| {
        let before = ledger.restore_test(full.id);
        test.change(ledger, &full.template.source, before, now)
    })?;
    // A test decrypts the backups with keys that the caller may not know.
    if matches!(test, Some(RestoreTestChange::Set { .. })) && full.template.keys.is_some() {
        call::check_schedule_keys(&full.template.source)?;
    }
    let mut change = ScheduleChange {
        label: request.label,
        history: request.revision_history,
        on_failure: parse_optional(request.on_execution_failure.as_deref())?,
        on_previous: parse_optional(request.on_previous_running.as_deref())?,
        ..ScheduleChange::default()
    };
    let partner = incremental.as_ref().map(|record| record.cron.as_str());
    let cadences = Cadences {
        full: &full.cron,
        incremental: partner,
        zone: &zone,
    };
    let mut new_id = || ScheduleId::from(core.ids.next(now));
    cadences.change(
        request.recurring.as_deref(),
        request.full_backup.as_deref(),
        now,
        &mut new_id,
        &mut change,
    )?;
    change.keys = for_schedule(core, request.encryption).await?;
    if let Some(into) = request.into {
        let template = &full.template;
        let backup = v1::SubmitBackupRequest {
            source: template.source.to_string(),
            target: Some(submit::wire_target(&template.target)),
            into,
            more_into: request.more_into,
            layer: Some(v1::submit_backup_request::Layer::Full(true)),
            ..v1::SubmitBackupRequest::default()
        };
        // A move to a collection that has backups is deliberate. The schedule continues there with
        // a full.
        let moved = submit::read_template(core, backup, true).await?;
        change.collection = Some((moved.collection, moved.access));
    }
    let (first, access) = change.collection.as_ref().map_or(
        (&full.template.collection, &full.template.access),
        |(first, access)| (first, access),
    );
    let before = full.template.copy.as_deref();
    change.copy = request
        .copy
        .map(|options| settings::read_change(core, first, before, options))
        .transpose()?;
    match (&change.copy, before) {
        (Some(CopyChange::Set(copy)), _) | (None, Some(copy)) => {
            settings::check_copy(core, copy, first, access).await?;
        }
        _ => {}
    }
    let place = request.execution_locality.as_deref();
    let place = place.map(|text| {
        text.parse::<Locality>()
            .map_err(|error| Fault::invalid(format!("execution locality: {error}")))
    });
    change.execution_locality = place.transpose()?;
    if let Some(changes) = request.options {
        let options = changes.apply_to(full.template.options.clone())?;
        let source = &full.template.source;
        core.replica
            .read(|ledger| submit::check_options_of(ledger, source, &options))?;
        change.options = Some(options);
    }
    let options = change.options.as_ref();
    let needs_slots = matches!(change.pairing, Some(Pairing::Pair(..)))
        || options.is_some_and(|options| options.recovery_point.is_some());
    let had_no_chain = full.template.options.no_chain;
    if options.is_some_and(|options| options.no_chain && !had_no_chain) {
        check_no_chain(needs_slots || full.partner.is_some())?;
    }
    if needs_slots && full.keeps_no_hold() {
        Box::pin(coordinator.require_slot_limit(&full.template, &request.accept)).await?;
    }
    let old_refresh = &full.template.options.refresh;
    let refresh = change
        .options
        .as_ref()
        .map_or(old_refresh, |options| &options.refresh);
    // A refresh decrypts the backups too.
    if refresh != old_refresh && !refresh.is_empty() && full.template.keys.is_some() {
        call::check_schedule_keys(&full.template.source)?;
    }
    if refresh != old_refresh || test.is_some() {
        core.replica.read(|ledger| {
            check_refresh(
                ledger,
                refresh,
                &full.template,
                ledger.restore_test(full.id),
                test.as_ref(),
            )
        })?;
    }
    // After a move, the backups stay where they are.
    if keep != KeepChange::default() && change.collection.is_none() {
        let removals = Box::pin(find_removals(core, &full, keep)).await;
        check_shortfalls(removals.as_slice(), &request.accept)?;
    }
    // A batch would change the retention even if the rest were refused.
    let mut steps = Vec::new();
    if change != ScheduleChange::default() {
        let schedule = id;
        let change = Box::new(change);
        steps.push(("the settings", Action::AlterSchedule { schedule, change }));
    }
    // Name the full schedule, because the change may have removed the incremental one.
    let schedule = full.id;
    if keep != KeepChange::default() {
        let change = keep;
        steps.push(("the retention", Action::KeepChains { schedule, change }));
    }
    if let Some(change) = test {
        steps.push(("the restore test", Action::RestoreTest { schedule, change }));
    }
    let parts: Vec<&str> = steps.iter().map(|(part, _)| *part).collect();
    for (index, (_, action)) in steps.into_iter().enumerate() {
        let made = core.replica.make(action).await;
        made.map_err(|fault| interrupted(fault, schedule, &parts, index))?;
    }
    // Record the retention now. An expiry would record it later, but a schedule that keeps
    // everything runs no expiry.
    if keep != KeepChange::default()
        && let Some(record) = core
            .replica
            .read(|ledger| ledger.schedule(schedule).cloned())
    {
        let recorded = record_retention(core, &record).await;
        if let Err(fault) = recorded {
            tracing::warn!(%schedule, %fault, "cannot record the retention");
        }
    }
    let pair = core
        .replica
        .read(|ledger| SchedulePair::find(ledger, full.id))
        .map(|pair| pair.ids())
        .unwrap_or_default();
    let schedules = views_of(core, &pair).await;
    let delayed = earlier.start_changes(core, &schedules).await;
    Ok(v1::ListSchedulesResponse { schedules, delayed })
}

/// Adds to the error of `parts[index]` which parts of a change have taken effect.
fn interrupted(fault: Fault, full: ScheduleId, parts: &[&str], index: usize) -> Fault {
    // Only a lost answer leaves the outcome open.
    let is_open = matches!(fault.code, ErrorCode::Unknown | ErrorCode::DeadlineExceeded);
    if index == 0 && (!is_open || parts.len() == 1) {
        return fault;
    }
    let (done, rest) = parts.split_at(index);
    let (open, undone) = rest.split_at(usize::from(is_open));
    let lists = [
        ("changed", done),
        ("unknown", open),
        ("not changed", undone),
    ];
    let lists = lists.into_iter().filter(|(_, parts)| !parts.is_empty());
    let lists: Vec<String> = lists
        .map(|(state, parts)| format!("{state}: {}", parts.join(", ")))
        .collect();
    let context = format!("the change was interrupted ({})", lists.join("; "));
    let hint = format!("make the remaining changes to schedule {full}");
    fault.context(context).hint(hint)
}

fn parse_optional<T>(text: Option<&str>) -> Result<Option<T>, Fault>
where
    T: std::str::FromStr<Err = Fault>,
{
    text.map(str::parse).transpose()
}

/// A full schedule and its incremental schedule.
struct SchedulePair {
    full: ScheduleRecord,
    incremental: Option<ScheduleRecord>,
}

impl SchedulePair {
    fn find(ledger: &Ledger, id: ScheduleId) -> Result<Self, Fault> {
        let record = ledger.schedule(id).ok_or_else(|| no_such_schedule(id))?;
        let partner = record.partner.and_then(|id| ledger.schedule(id));
        match (record.layer, partner) {
            (ScheduledLayer::Incremental, Some(full)) => Ok(Self {
                full: full.clone(),
                incremental: Some(record.clone()),
            }),
            _ => Ok(Self {
                full: record.clone(),
                incremental: partner.cloned(),
            }),
        }
    }

    fn ids(&self) -> Vec<ScheduleId> {
        let incremental = self.incremental.as_ref().map(|record| record.id);
        incremental.into_iter().chain([self.full.id]).collect()
    }
}

pub(super) fn no_such_schedule(id: ScheduleId) -> Fault {
    Fault::not_found(format!("there is no schedule {id}"))
        .hint("list the schedules with `holdfast schedule list`")
}

/// The current cadences.
struct Cadences<'a> {
    full: &'a str,
    incremental: Option<&'a str>,
    /// The time zone that they have from now on.
    zone: &'a str,
}

impl Cadences<'_> {
    /// Translates new cadences into a change. As in CockroachDB, SET RECURRING applies to the
    /// incrementals if there are any, and SET FULL BACKUP creates or drops their schedule.
    fn change(
        &self,
        recurring: Option<&str>,
        full: Option<&str>,
        now: Timestamp,
        new_id: &mut dyn FnMut() -> ScheduleId,
        change: &mut ScheduleChange,
    ) -> Result<(), Fault> {
        if recurring.is_none() && full.is_none() && Cron::read(self.full)?.zone_name() == self.zone
        {
            return Ok(());
        }
        let recurring = Cron::read(recurring.unwrap_or(self.incremental.unwrap_or(self.full)))?;
        let fulls = match (full, self.incremental) {
            (Some(full), _) => match FullsOption::read(full)? {
                FullsOption::Fitting => {
                    return Err(
                        Fault::invalid("the cron expression for full backups is empty")
                            .hint("give a cron expression, or ALWAYS"),
                    );
                }
                fulls => fulls,
            },
            (None, Some(_)) => FullsOption::At(Box::new(Cron::read(self.full)?)),
            (None, None) => FullsOption::Always,
        };
        let pace = Pace::of(recurring, fulls, now)?.in_zone(self.zone)?;
        let cadence = |cron: &Cron| {
            Ok::<_, Fault>(Cadence {
                cron: cron.to_string(),
                next: next_of(cron, now)?,
            })
        };
        if pace.full.to_string() != self.full {
            change.full = Some(cadence(&pace.full)?);
        }
        match (&pace.incremental, self.incremental) {
            (None, Some(_)) => change.pairing = Some(Pairing::Single),
            (Some(cron), None) => {
                change.pairing = Some(Pairing::Pair(new_id(), cron.to_string()));
                // The incrementals wait for a full, so a full runs when the first incremental would
                // be due.
                let mut full = cadence(&pace.full)?;
                full.next = full.next.min(next_of(cron, now)?);
                change.full = Some(full);
            }
            (Some(cron), Some(before)) if cron.to_string() != before => {
                change.incremental = Some(cadence(cron)?);
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_change_says_which_parts_took_effect() {
        let message = |code, index| {
            let fault = Fault::new(code, "lost");
            interrupted(fault, ScheduleId(7), &["a", "b", "c"], index).message
        };
        assert_eq!(message(ErrorCode::NoLeader, 0), "lost");
        assert_eq!(
            message(ErrorCode::NoLeader, 1),
            "the change was interrupted (changed: a; not changed: b, c): lost"
        );
        assert_eq!(
            message(ErrorCode::Unknown, 1),
            "the change was interrupted (changed: a; unknown: b; not changed: c): lost"
        );
    }

    #[test]
    fn new_cadences_make_and_drop_the_incrementals_schedule() {
        /// The old cadences, the requested change, and the new cadences.
        type Case = (
            (&'static str, Option<&'static str>),
            (Option<&'static str>, Option<&'static str>),
            Result<(&'static str, Option<&'static str>), &'static str>,
        );
        let cases: [Case; 8] = [
            (
                ("@daily", Some("@hourly")),
                (Some("*/5 * * * *"), None),
                Ok(("@daily", Some("*/5 * * * *"))),
            ),
            (
                ("@daily", None),
                (Some("@weekly"), None),
                Ok(("@weekly", None)),
            ),
            (
                ("@daily", Some("@hourly")),
                (None, Some("ALWAYS")),
                Ok(("@hourly", None)),
            ),
            (
                ("@hourly", None),
                (None, Some("@daily")),
                Ok(("@daily", Some("@hourly"))),
            ),
            (
                ("@daily", Some("@hourly")),
                (None, Some("@weekly")),
                Ok(("@weekly", Some("@hourly"))),
            ),
            (
                ("@daily", Some("@hourly")),
                (Some("@weekly"), None),
                Err("more frequent"),
            ),
            (
                ("@daily", None),
                (Some("@hourly"), Some("@weekly")),
                Ok(("@weekly", Some("@hourly"))),
            ),
            (("@daily", None), (None, Some("")), Err("empty")),
        ];
        let now = "2026-12-01T08:00:00Z".parse().expect("a time");
        for ((full, incremental), (recurring, set_full), expected) in cases {
            let cadences = Cadences {
                zone: "",
                full,
                incremental,
            };
            let mut change = ScheduleChange::default();
            let mut new_id = || ScheduleId(9);
            let outcome = cadences.change(recurring, set_full, now, &mut new_id, &mut change);
            if let Some(Pairing::Pair(..)) = change.pairing {
                let next = change.full.as_ref().map(|full| full.next);
                assert_eq!(next, "2026-12-01T09:00:00Z".parse().ok());
            }
            let found = outcome.map(|()| {
                let full = change
                    .full
                    .as_ref()
                    .map_or(full, |cadence| cadence.cron.as_str());
                let incremental = match &change.pairing {
                    Some(Pairing::Single) => None,
                    Some(Pairing::Pair(_, cron)) => Some(cron.as_str()),
                    None => change
                        .incremental
                        .as_ref()
                        .map(|cadence| cadence.cron.as_str())
                        .or(incremental),
                };
                (full, incremental)
            });
            match (found, expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(fault), Err(text)) => assert!(fault.message.contains(text), "{fault}"),
                (found, expected) => panic!("{expected:?}: {found:?}"),
            }
        }
    }
}
