//! Decides whether a heartbeat is sent. Its receiver raises the alarm when none arrives, so it also
//! tells of a cluster that is gone.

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

/// Returns whether a source is protected, or without one, all of them.
pub(super) async fn may_beat(core: &Arc<Core>, source: Option<&SourceName>) -> bool {
    let api = Coordinator::new(Arc::clone(core)).local();
    let health = ask_health(core, &api).await;
    health.is_ok_and(|health| is_protected(health, source, core.env.clock.now()))
}

fn is_protected(mut health: Health, source: Option<&SourceName>, now: Timestamp) -> bool {
    // A large change is news, and no loss of protection.
    for database in health
        .jobs
        .iter_mut()
        .flatten()
        .flat_map(|job| &mut job.followed)
    {
        database.large_changes.clear();
    }
    let mut sources = health.by_source(now).sources;
    sources.retain(|summary| source.is_none_or(|name| name.as_str() == summary.name));
    !sources.is_empty()
        && sources
            .iter()
            .all(|summary| summary.state == SourceState::Protected)
}
