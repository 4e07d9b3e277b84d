//! Tells every channel that the cluster's disks are full. The ledger then takes no notification, so the leader sends
//! this one from memory.

use futures::future::join_all;
use holdfast_client::{Event, Level};
use holdfast_ledger::ChannelDefinition;
use holdfast_node::Supervised;
use holdfast_notify::{ALERT_REPEAT_INTERVAL, Message, Status};
use holdfast_types::{ChannelKind, ChannelName, NodeId, Notification, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::delivery::send;
use crate::actors::term_loop::{LoopActor, supervise_loop};
use crate::core::Core;
use crate::pauses::choose_pause;

/// The pause between two rounds. A round repeats what has failed.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the coordinator closes. It outlasts a leader term, because space on another disk ends the alarm by moving
/// the leadership there, and only this node knows whom it has told.
pub(crate) fn start(core: &Arc<Core>) -> Supervised<LoopActor> {
    let core = Arc::clone(core);
    supervise_loop("disk alarm", core.closing.clone(), move || {
        run(Arc::clone(&core))
    })
}

async fn run(core: Arc<Core>) {
    let mut alarm: Option<Notification> = None;
    // When each channel last heard that it fires.
    let mut told: BTreeMap<ChannelName, Duration> = BTreeMap::new();
    loop {
        let cramped = core.replica.cramped();
        if let Some((node, since)) = cramped {
            alarm.get_or_insert_with(|| describe(&core, node, since));
        } else if told.is_empty() {
            alarm = None;
        }
        if let Some(alarm) = &alarm {
            tell_channels(&core, alarm, cramped.is_some(), &mut told).await;
        }
        tokio::time::sleep(choose_pause(INTERVAL)).await;
    }
}

fn describe(core: &Core, node: NodeId, since: Timestamp) -> Notification {
    let event = Event::DiskFull.as_str();
    Notification {
        id: core.ids.next(since).0,
        key: format!("{event}/cluster"),
        event: event.to_owned(),
        level: Level::Critical.to_string(),
        source: None,
        summary: format!(
            "coordinator {node} accepts no new work: its disk is nearly full, so no backup starts"
        ),
        remedy: "free space on the disk of its data directory".to_owned(),
        since,
        resolved: None,
    }
}

async fn tell_channels(
    core: &Core,
    alarm: &Notification,
    is_firing: bool,
    told: &mut BTreeMap<ChannelName, Duration>,
) {
    let now = core.env.clock.monotonic();
    let (cluster, mut channels) = core.replica.read(|ledger| {
        let channels = ledger.channels().map(|channel| channel.definition.clone());
        (
            ledger.cluster().unwrap_or_default(),
            channels.collect::<Vec<_>>(),
        )
    });
    told.retain(|name, _| channels.iter().any(|channel| channel.name == *name));
    channels.retain(
        |channel: &ChannelDefinition| match (told.get(&channel.name), channel.kind) {
            (_, ChannelKind::Heartbeat) => false,
            (None, _) => is_firing,
            (Some(at), ChannelKind::Alertmanager) => {
                !is_firing || now >= *at + ALERT_REPEAT_INTERVAL
            }
            (Some(_), _) => !is_firing,
        },
    );
    let messages = [Message {
        cluster,
        status: if is_firing {
            Status::Firing
        } else {
            Status::Resolved
        },
        notification: Notification {
            resolved: (!is_firing).then(|| core.env.clock.now()),
            ..alarm.clone()
        },
    }];
    let outcomes = join_all(
        channels
            .iter()
            .map(|channel| send(core, channel, &messages)),
    )
    .await;
    for (channel, outcome) in channels.into_iter().zip(outcomes) {
        match outcome {
            Err(fault) => tracing::debug!(%fault, "notification channel {} fails", channel.name),
            Ok(()) if is_firing => drop(told.insert(channel.name, now)),
            Ok(()) => drop(told.remove(&channel.name)),
        }
    }
}
