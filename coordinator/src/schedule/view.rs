//! Client views of schedules.

use holdfast_client::{Cron, Event};
use holdfast_ledger::{LastExpiry, LastRun, Ledger, ScheduleRecord};

use holdfast_proto::v1;
use holdfast_types::{Age, Fault, OnPrevious, ScheduleId, ScheduledLayer, Timestamp};
use std::cmp::Reverse;

use super::chain_end::ChainEnds;
use super::overdue::{is_made_up, list_layers, newest, overdue_since};
use crate::api::ViewContext;
use crate::core::Core;
use crate::jobs::copy::CopiedSchedule;
use crate::jobs::{refresh, restore_test};
use crate::location::show_stores;
use crate::submit;

/// The state of an incremental schedule that has no full yet, worded as in CockroachDB.
const WAITING: &str = "Waiting for initial backup to complete";

/// Lists all schedules, the newest pair first. Within a pair, the incremental schedule comes first.
pub(crate) async fn list(core: &Core) -> Result<v1::ListSchedulesResponse, Fault> {
    submit::catch_up(core).await?;
    Box::pin(crate::losses::watch::read_new_collections(core)).await;
    Ok(core.replica.read(|ledger| {
        let viewer = Viewer::of(core, ledger);
        let mut listed: Vec<&ScheduleRecord> = ledger.schedules().collect();
        listed.sort_by_key(|record| {
            let pair = record.partner.map_or(record.id, |id| id.min(record.id));
            (Reverse(pair), record.layer == ScheduledLayer::Full)
        });
        v1::ListSchedulesResponse {
            delayed: Vec::new(),
            schedules: listed
                .into_iter()
                .map(|record| viewer.view(record))
                .collect(),
        }
    }))
}

/// Returns this node's views of those of the given schedules that exist.
pub(super) async fn views_of(core: &Core, ids: &[ScheduleId]) -> Vec<v1::Schedule> {
    // The change has been made, so a possibly stale view must not fail the request.
    let _ = submit::catch_up(core).await;
    core.replica.read(|ledger| {
        let viewer = Viewer::of(core, ledger);
        let records = ids.iter().filter_map(|id| ledger.schedule(*id));
        records.map(|record| viewer.view(record)).collect()
    })
}

/// The context for building schedule views.
struct Viewer<'a> {
    ledger: &'a Ledger,
    ends: ChainEnds<'a>,
    core: &'a Core,
    now: Timestamp,
}

impl<'a> Viewer<'a> {
    fn of(core: &'a Core, ledger: &'a Ledger) -> Self {
        Self {
            ledger,
            ends: ChainEnds::of(ledger),
            core,
            now: core.env.clock.now(),
        }
    }

    fn view(&self, record: &ScheduleRecord) -> v1::Schedule {
        let ledger = self.ledger;
        let now = self.now;
        let template = &record.template;
        let (into, others) = show_stores(
            &self.core.config.cluster_key,
            &template.collection,
            &template.access,
        );
        let running: Vec<u64> = ledger
            .runs_under_way(record.id)
            .map(|job| job.id().0)
            .collect();
        let keep = ledger.keep(record.id);
        let last_expiry = keep
            .and_then(|retention| retention.last.as_ref())
            .map(|(_, last)| last);
        let (state, event, waiting) = self.state(record, &running, last_expiry);
        let losses = self.find_losses(record);
        let leader = self.core.current_term.handle();
        let context = ViewContext {
            monotonic: self.core.env.clock.monotonic(),
            term: leader.as_ref().map(|leader| &*leader.term),
            ..ViewContext::at(now)
        };
        v1::Schedule {
            losses_unknown: losses.is_none(),
            losses: losses.unwrap_or_default(),
            id: record.id.0,
            label: record.label.clone(),
            owner: record.owner.to_string(),
            status: v1::Schedule::spell_status(record.is_active()),
            next_run: wire_time(record.next_run),
            state: if state.is_empty() {
                last_problems(ledger, record)
            } else {
                state
            },
            waiting,
            state_kind: event.map_or("", Event::as_str).to_owned(),
            recurrence: record.cron.clone(),
            backup_type: v1::Schedule::spell_layer(record.layer),
            partner: record.partner.map_or(0, |id| id.0),
            source: template.source.to_string(),
            target: Some(submit::wire_target(&template.target)),
            into,
            revision_history: template.history,
            execution_locality: template.execution_locality.to_string(),
            on_execution_failure: record.on_failure.to_string(),
            on_previous_running: record.on_previous.to_string(),
            created: record.created_at.to_string(),
            last_due: wire_time(record.last_due),
            last_job: record
                .last
                .as_ref()
                .and_then(|last| last.job)
                .map_or(0, |job| job.0),
            running,
            locality_stores: template
                .access
                .localities
                .iter()
                .zip(others)
                .map(|(store, place)| (store.tier.to_string(), place))
                .collect(),
            keys: template.keys.as_ref().map(|keys| v1::ScheduleKeys {
                passphrase: keys.passphrase,
                kms: keys.kms.clone(),
                former: !record.former_keys.is_empty(),
            }),
            keep: keep
                .and_then(|retention| retention.keep.age)
                .map(|age| Age(age).to_string())
                .unwrap_or_default(),
            keep_fulls: keep
                .and_then(|retention| retention.keep.fulls)
                .unwrap_or_default(),
            last_expiry: match last_expiry {
                Some(LastExpiry::Job(job)) => job.0,
                _ => 0,
            },
            overdue_since: wire_time(overdue_since(ledger, record, context)),
            newest_backup: wire_time(newest(ledger, record, now)),
            options: v1::JobOptions::of(&template.options),
            restore_test: restore_test::view(ledger, record, now),
            refresh: refresh::view(ledger, record, now),
            keep_calendar: keep.and_then(|retention| v1::Calendar::of(retention.keep.calendar)),
            time_zone: Cron::read(&record.cron)
                .map(|cron| cron.zone_name().to_owned())
                .unwrap_or_default(),
            copy: CopiedSchedule::of(record).map(|copied| copied.view(self.core)),
        }
    }

    /// Describes the unconfirmed losses in a full schedule's collection. Only the leader knows them.
    fn find_losses(&self, record: &ScheduleRecord) -> Option<Vec<String>> {
        if record.layer != ScheduledLayer::Full {
            return Some(Vec::new());
        }
        let leader = self.core.current_term.handle()?;
        let mut alarms = leader.term.losses.of(&record.template.collection)?;
        alarms.retain(|alarm| crate::losses::concerns(alarm, &record.template.target));
        Some(alarms.into_iter().map(|alarm| alarm.text).collect())
    }

    /// Describes what a schedule waits for, how its last run failed, or why it removes nothing.
    /// Also returns the state's event, and whether it is only waiting, and needs no attention.
    fn state(
        &self,
        record: &ScheduleRecord,
        running: &[u64],
        last_expiry: Option<&LastExpiry>,
    ) -> (String, Option<Event>, bool) {
        if let Some(end) = super::upgrade_watch::find_pause_end(record) {
            let state =
                format!("it resumes by itself after the upgrade of PostgreSQL, or at {end}");
            return (state, None, false);
        }
        if record.waits_for_full {
            return (WAITING.to_owned(), None, true);
        }
        if record.is_active()
            && let Some(why) = self.ends.why(record)
        {
            let (next, is_taken) = self.follows(record);
            return (
                format!("chain ended; {next}: {why}"),
                Some(Event::ChainEnded),
                is_taken,
            );
        }
        let is_due = record.next_run.is_some_and(|next| next <= self.now);
        if let (true, OnPrevious::Wait, Some(job)) = (is_due, record.on_previous, running.first()) {
            return (format!("waiting for job {job} to end"), None, true);
        }
        let state = match &record.last {
            // The failure concerned the previous chain.
            Some(_) if !record.paused && self.ends.is_past(record) => String::new(),
            Some(LastRun {
                job,
                result: Some(Err(fault)),
            }) if !is_made_up(self.ledger, record, self.now) => {
                let what = match job {
                    Some(job) => format!("job {job} failed: {fault}"),
                    None => format!("the run could not be submitted: {fault}"),
                };
                let state = if record.paused {
                    v1::Schedule::spell_pause(&what)
                } else {
                    what
                };
                return (state, Some(Event::Failed), false);
            }
            _ => match last_expiry {
                Some(LastExpiry::Refused(fault)) => format!("old backups are not removed: {fault}"),
                _ => String::new(),
            },
        };
        if state.is_empty()
            && is_due
            && let Some(leader) = self.core.current_term.handle()
            && let Some(fault) = leader.term.run_attempts.find_fault(record.id)
        {
            return (
                format!("the run cannot be submitted yet: {fault}"),
                None,
                true,
            );
        }
        (state, None, false)
    }

    /// Describes what follows an ended chain, and returns whether waiting for it loses nothing.
    fn follows(&self, record: &ScheduleRecord) -> (String, bool) {
        let Some(full) = self.ends.find_full(record) else {
            return ("take a full backup".to_owned(), false);
        };
        match self.ledger.runs_under_way(full.id).next() {
            Some(job) => (format!("full started (job {})", job.id()), true),
            None if full.is_active() => match self.ends.next_full(record, full, self.now) {
                // No history is kept until the next full, so the wait needs attention if the
                // schedule asks for history. A missed recovery point is reported by itself.
                Some(at) if at > self.now && !self.ends.is_full_under_way(record) => (
                    format!(
                        "a full follows at {at}, or when you run schedule {}",
                        full.id
                    ),
                    !record.template.history,
                ),
                _ => ("a full follows".to_owned(), true),
            },
            None => (format!("resume schedule {} for a full", full.id), false),
        }
    }
}

fn wire_time(time: Option<Timestamp>) -> String {
    time.map(|time| time.to_string()).unwrap_or_default()
}

/// Describes the problems of the last run, if it had any.
fn last_problems(ledger: &Ledger, record: &ScheduleRecord) -> String {
    let last = record.last.as_ref().and_then(|last| last.job);
    let Some(job) = last.and_then(|job| ledger.job(job)) else {
        return String::new();
    };
    // The problems of a later backup of the same objects, if it has any, are reported with its source.
    if list_layers(ledger, record).any(|layer| layer.job > job.id()) {
        return String::new();
    }
    let problems = job.problems();
    match (problems.named.len(), problems.are_more) {
        (0, _) => String::new(),
        (1, false) => format!("job {} had a problem", job.id()),
        (count, false) => format!("job {} had {count} problems", job.id()),
        (count, true) => format!("job {} had more than {count} problems", job.id()),
    }
}
