//! Finds the changed settings of a schedule that have no effect yet.

use holdfast_client::schedule_settings::{Timing, find_timing};
use holdfast_client::{has_recovery_point, schedule_to_run};
use holdfast_ledger::Action;
use holdfast_proto::v1;
use holdfast_proto::v1::delayed_change::Event;
use holdfast_types::{ScheduleId, ScheduleVerb, ScheduledLayer, Timestamp};
use std::collections::BTreeMap;

use super::comparison::list_present_settings;
use super::view::views_of;
use crate::comparison::Settings;
use crate::core::Core;

/// A pair of schedules before a change.
pub(super) struct EarlierPair {
    /// `None` if the cluster key cannot open the pair's keys. The change may be about to mend that.
    settings: Option<Settings>,
    has_recovery_point: bool,
}

impl EarlierPair {
    /// Reads the schedules with these ids. The full one comes last.
    pub(super) async fn read(core: &Core, ids: &[ScheduleId]) -> Self {
        let pair = views_of(core, ids).await;
        Self {
            settings: read_settings(core, &pair),
            has_recovery_point: pair.iter().any(has_recovery_point),
        }
    }

    /// Lists the settings of the changed pair that wait for an event. If a follower waits for a
    /// backup, starts an incremental. After a move to another collection, starts a full.
    pub(super) async fn start_changes(
        &self,
        core: &Core,
        pair: &[v1::Schedule],
    ) -> Vec<v1::DelayedChange> {
        let (Some(full), Some(settings)) = (pair.last(), read_settings(core, pair)) else {
            return Vec::new();
        };
        let wants_follower = has_recovery_point(full);
        let (updates_followers, has_follower) = core.replica.read(|ledger| {
            let schedule = ledger.schedule(ScheduleId(full.id));
            let follower = schedule.and_then(|schedule| ledger.follower_of(&schedule.template));
            (ledger.updates_followers(), follower.is_some())
        });
        // The ledger has updated the follower, or ended it.
        let is_follower_current = if wants_follower {
            updates_followers && has_follower
        } else {
            self.has_recovery_point && !has_follower
        };
        let mut waiting: BTreeMap<Event, Vec<String>> = BTreeMap::new();
        let mut needs_incremental = false;
        let mut has_moved = false;
        for difference in settings.compare_with(self.settings.as_ref()).differences {
            let name = difference.setting;
            has_moved |= name == "into" && self.settings.is_some();
            let event = match find_timing(&name) {
                None | Some(Timing::AtOnce) => continue,
                Some(Timing::Follower) if is_follower_current => continue,
                // Before an upgrade is complete, only a full replaces the follower for this one.
                Some(Timing::Follower) if has_follower && name == "options.alert_rows" => {
                    Event::FullBackup
                }
                Some(Timing::Follower) => {
                    needs_incremental |= wants_follower && name == "options.recovery_point";
                    Event::Backup
                }
                Some(Timing::Next(event)) => event,
            };
            waiting.entry(event).or_default().push(name);
        }
        let starts_full = has_moved && full.is_active() && run_now(core, full).await;
        let is_started = starts_full || needs_incremental && start_incremental(core, pair).await;
        waiting
            .into_iter()
            .filter_map(|(event, settings)| {
                Some(v1::DelayedChange {
                    settings,
                    started: match event {
                        Event::Backup | Event::Expiry => is_started,
                        Event::FullBackup => starts_full,
                        Event::RestoreTest => false,
                    },
                    ..find_next(event, pair)?
                })
            })
            .collect()
    }
}

fn read_settings(core: &Core, pair: &[v1::Schedule]) -> Option<Settings> {
    list_present_settings(core, pair.last()?, pair).ok()
}

/// Returns whether the pair now takes an incremental. A full is too expensive to start unasked.
async fn start_incremental(core: &Core, pair: &[v1::Schedule]) -> bool {
    match schedule_to_run(pair) {
        Some(next) if next.layer() == ScheduledLayer::Incremental => run_now(core, next).await,
        _ => false,
    }
}

async fn run_now(core: &Core, schedule: &v1::Schedule) -> bool {
    let action = Action::ControlSchedule {
        schedule: ScheduleId(schedule.id),
        verb: ScheduleVerb::RunNow,
    };
    core.replica.make(action).await.is_ok()
}

/// Says which schedule brings the next event about, and when. Returns `None` if there are no such events.
fn find_next(event: Event, pair: &[v1::Schedule]) -> Option<v1::DelayedChange> {
    let full = pair.last()?;
    let (schedule, time) = match event {
        Event::FullBackup => (full, full.next_run.clone()),
        Event::RestoreTest => (full, full.restore_test.as_ref()?.next_run.clone()),
        Event::Backup | Event::Expiry => {
            let runs = pair.iter().filter(|schedule| !schedule.next_run.is_empty());
            let first = runs.min_by_key(|schedule| schedule.next_run.parse::<Timestamp>().ok());
            let active = schedule_to_run(pair).filter(|schedule| schedule.is_active());
            let time = first.map(|schedule| schedule.next_run.clone());
            (active.unwrap_or(full), time.unwrap_or_default())
        }
    };
    Some(v1::DelayedChange {
        event: event.into(),
        schedule: schedule.id,
        time,
        paused: schedule.is_paused(),
        ..v1::DelayedChange::default()
    })
}
