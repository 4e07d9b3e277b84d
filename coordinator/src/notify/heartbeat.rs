//! Decides whether a heartbeat is sent. The receiver raises an alarm when no heartbeat arrives, so
//! even the loss of the whole cluster is noticed.

use holdfast_client::{Health, SourceState};
use holdfast_types::{SourceName, Timestamp};
use std::sync::Arc;
use std::time::Duration;

use super::watch::ask_health;
use crate::api::Coordinator;
use crate::core::Core;

/// The interval between two beats.
pub(super) const INTERVAL: Duration = Duration::from_secs(60);

/// The interval between two looks while no beat may be sent, or the last one has failed.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether the source is protected. Without a source, returns whether all sources are.
pub(super) async fn may_beat(core: &Arc<Core>, source: Option<&SourceName>) -> bool {
    let api = Coordinator::new(Arc::clone(core)).local();
    let health = ask_health(core, &api).await;
    health.is_ok_and(|health| is_protected(health, source, core.env.clock.now()))
}

fn is_protected(mut health: Health, source: Option<&SourceName>, now: Timestamp) -> bool {
    // A large change does not make a source less protected, so it must not stop the heartbeat.
    for database in health
        .jobs
        .iter_mut()
        .flatten()
        .flat_map(|job| &mut job.followed)
    {
        database.large_changes.clear();
    }
    // Nor do commits that the collection has, and the server has lost.
    for source in &mut health.sources {
        source.lost_commits.clear();
    }
    let mut sources = health.by_source(now).sources;
    sources.retain(|summary| source.is_none_or(|name| name.as_str() == summary.name));
    !sources.is_empty()
        && sources
            .iter()
            .all(|summary| summary.state == SourceState::Protected)
}
