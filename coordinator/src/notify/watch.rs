//! The notification watch opens a notification for each new alert of the cluster's health, and
//! resolves those whose alert has ended. It proposes nothing while the two agree.

use holdfast_client::{Alert, Event, Health, Level};
use holdfast_ledger::{Action, MAX_OPEN_NOTIFICATIONS, NotifyChange};
use holdfast_proto::v1;
use holdfast_types::{Fault, Notification, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::shortened;
use crate::actors::term_loop::TermLoop;
use crate::api::Coordinator;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::schedule::is_failing;

/// The least time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// After a slow round, the pause is this many times as long as the round, up to [`MAX_PAUSE`].
const PAUSE_FACTOR: u32 = 20;
const MAX_PAUSE: Duration = Duration::from_secs(20);
/// The most notifications that one command opens. The next round takes the rest.
const MAX_OPENED: usize = 100;
/// The time in which followers find a new leader, and report what they have stored.
const FIRST_REPORTS: Duration = Duration::from_secs(30);

/// The ending of the key under which a warning is sent again when it becomes critical.
const CRITICAL: &str = "/critical";

/// Starts the notification watch of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("notification watch", core, term, |core, term| async move {
        let api = Coordinator::new(Arc::clone(&core)).local();
        loop {
            let began = core.env.clock.monotonic();
            let has_channels = core
                .replica
                .read(|ledger| ledger.channels().next().is_some());
            if has_channels {
                let updated = round(&core, &api, began.saturating_sub(term.began)).await;
                if let Err(fault) = updated {
                    tracing::debug!(%fault, "notifications are not updated yet");
                }
            }
            let took = core.env.clock.monotonic().saturating_sub(began);
            tokio::time::sleep((took * PAUSE_FACTOR).clamp(PAUSE, MAX_PAUSE)).await;
        }
    })
}

/// Returns the cluster's whole health, with the unfinished jobs.
pub(super) async fn ask_health(core: &Core, api: &Coordinator) -> Result<Health, Fault> {
    // New alerts depend only on unfinished jobs, which are listed first.
    let jobs = v1::ListJobsRequest {
        limit: core
            .replica
            .read(|ledger| u32::try_from(ledger.open_jobs().count() + 1).unwrap_or(u32::MAX)),
        ..v1::ListJobsRequest::default()
    };
    let mut health = Health::ask(api, jobs).await?;
    // An incomplete health report is an error, because the problems that it omits would count as
    // resolved.
    health.unanswered.pop().map_or(Ok(health), Err)
}

/// Returns whether a lag may only be the silence of a follower that had no leader to report to.
fn awaits_report(event: Event, lag: Duration, term_age: Duration) -> bool {
    event == Event::LogLag && term_age < FIRST_REPORTS && lag > term_age
}

/// Returns whether a notification is of a large change that still counts. Its follower may have ended.
fn is_recent_change(notification: &Notification, now: Timestamp) -> bool {
    notification.event == Event::LargeChange.as_str()
        && now.since(notification.since) < Health::LARGE_CHANGE_SHOWN
}

async fn round(core: &Core, api: &Coordinator, term_age: Duration) -> Result<(), Fault> {
    let health = ask_health(core, api).await?;
    if health.status.leader != health.status.node {
        return Ok(());
    }
    let now = core.env.clock.now();
    let mut alerts = health.alerts(now);
    let open: Vec<Notification> = core
        .replica
        .read(|ledger| ledger.open_notifications().cloned().collect());

    // An alert that has become critical since it was sent as a warning is sent again.
    let is_warning = |key: &str| {
        open.iter().any(|notification| {
            notification.key == key && notification.level == Level::Warning.to_string()
        })
    };
    let worse = alerts
        .iter()
        .filter(|alert| alert.problem.level == Level::Critical && is_warning(&alert.key));
    let worse: Vec<_> = worse
        .map(|alert| Alert {
            key: format!("{}{CRITICAL}", alert.key),
            ..alert.clone()
        })
        .collect();
    alerts.extend(worse);
    // Health shows no failure while a schedule's next run is under way. The notification must still
    // stay open until there is a backup.
    let failing: Vec<String> = core.replica.read(|ledger| {
        let failing = ledger
            .schedules()
            .filter(|schedule| is_failing(ledger, schedule, now));
        failing
            .map(|schedule| Event::Failed.schedule_key(schedule.id.0))
            .collect()
    });
    let current: BTreeSet<_> = alerts
        .iter()
        .map(|alert| &alert.key)
        .chain(&failing)
        .collect();
    let (lasting, ended): (Vec<_>, Vec<_>) = open.iter().partition(|notification| {
        current.contains(&notification.key)
            || is_recent_change(notification, now)
            || health.may_persist(
                notification.key.trim_end_matches(CRITICAL),
                notification.since,
            )
    });
    let capacity = MAX_OPEN_NOTIFICATIONS.saturating_sub(lasting.len());
    let mut keys: BTreeSet<_> = lasting
        .iter()
        .map(|notification| &notification.key)
        .collect();
    let mut opened = Vec::new();
    for alert in &alerts {
        if opened.len() == capacity.min(MAX_OPENED) {
            break;
        }
        let is_new = keys.insert(&alert.key);
        let lag = now.since(alert.problem.since.unwrap_or(now));
        if is_new && !awaits_report(alert.event, lag.into(), term_age) {
            opened.push(notification(core, alert, now));
        }
    }
    if opened.is_empty() && ended.is_empty() {
        return Ok(());
    }

    let change = NotifyChange::Update {
        resolved: ended.iter().map(|notification| notification.id).collect(),
        opened: opened.clone(),
    };
    core.replica.make(Action::Notify(change)).await?;
    for notification in ended {
        tracing::info!("notification {} resolved", notification.key);
    }
    for notification in opened {
        tracing::info!(
            "notification {} opened: {}",
            notification.key,
            notification.summary
        );
    }
    Ok(())
}

fn notification(core: &Core, alert: &Alert, now: Timestamp) -> Notification {
    let problem = &alert.problem;
    Notification {
        id: core.ids.next(now).0,
        key: alert.key.clone(),
        event: alert.event.as_str().to_owned(),
        level: problem.level.to_string(),
        source: alert.source.parse().ok(),
        summary: shortened(&problem.what),
        remedy: shortened(&problem.remedy),
        since: problem.since.map_or(now, |since| since.min(now)),
        resolved: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_waits_for_the_followers_before_it_sends_an_older_lag() {
        let seconds = Duration::from_secs;
        assert!(awaits_report(Event::LogLag, seconds(45), seconds(1)));
        assert!(!awaits_report(Event::LogLag, seconds(75), seconds(31)));
        assert!(!awaits_report(Event::LogLag, seconds(15), seconds(20)));
        assert!(!awaits_report(Event::Failed, seconds(45), seconds(1)));
    }
}
