//! The calls that manage notification channels.

use holdfast_ledger::{
    Action, ChannelDefinition, ChannelRecord, Ledger, NotifyChange, unknown_channel,
};
use holdfast_notify::{ChannelSettings, Destination, Message};
use holdfast_proto::v1;
use holdfast_types::{ChannelName, ErrorCode, Fault, Secret};
use std::collections::{BTreeMap, BTreeSet};

use super::{delivery, shortened};
use crate::core::Core;

/// Creates or replaces a channel.
pub(crate) async fn put(
    core: &Core,
    request: v1::PutChannelRequest,
) -> Result<v1::NotificationChannel, Fault> {
    let replace = request.replace;
    let channel = read_channel(core, request)?;
    let name = channel.name.clone();
    // This record is the response if this node has not applied the change yet.
    let expected = ChannelRecord {
        definition: channel.clone(),
        changed_at: core.env.clock.now(),
        queue: Vec::new(),
        last_delivery: None,
        failure: None,
        discarded: 0,
    };
    let change = NotifyChange::PutChannel { channel, replace };
    core.replica.make(Action::Notify(change)).await?;
    Ok(core.replica.read(|ledger| {
        let stored = ledger
            .channel(&name)
            .filter(|channel| channel.definition == expected.definition);
        channel_view(stored.unwrap_or(&expected))
    }))
}

/// Removes a channel.
pub(crate) async fn remove(core: &Core, name: &str) -> Result<(), Fault> {
    let change = NotifyChange::DropChannel(name.parse()?);
    core.replica.make(Action::Notify(change)).await
}

/// Sends a test message past the channel's queue. The channel then counts as failing, or as working.
pub(crate) async fn test(core: &Core, name: &str) -> Result<v1::TestChannelResponse, Fault> {
    let name: ChannelName = name.parse()?;
    if core.current_term.handle().is_none() {
        let message = "only the leader sends notifications, and it cannot be reached";
        return Err(Fault::new(ErrorCode::NoLeader, message).hint("try again in a moment"));
    }
    let (channel, cluster) = core.replica.read(|ledger| {
        let cluster = ledger.cluster().unwrap_or_default();
        (ledger.channel(&name).cloned(), cluster)
    });
    let channel = channel.ok_or_else(|| unknown_channel(&name))?;
    let now = core.env.clock.now();
    let message = Message::test(cluster, core.ids.next(now).0, now);
    let sent = delivery::send(core, &channel.definition, &[message]).await;
    let error = sent.err().map(|fault| shortened(&fault.to_string()));
    let attempt = Action::Notify(NotifyChange::Attempt {
        channel: name,
        changed_at: channel.changed_at,
        message: None,
        error: error.clone(),
    });
    // This command does not name the caller, because the coordinator that took the call writes the
    // audit entry.
    let mut command = core.replica.stamp(attempt);
    command.call = None;
    if let Err(fault) = core.replica.propose_command(&command).await {
        tracing::debug!(%fault, "a test was not recorded");
    }
    Ok(v1::TestChannelResponse {
        error: error.unwrap_or_default(),
    })
}

/// Lists the channels and the notifications.
pub(crate) fn list(ledger: &Ledger) -> v1::ListChannelsResponse {
    let mut pending: BTreeMap<u64, BTreeSet<&ChannelName>> = BTreeMap::new();
    for channel in ledger.channels() {
        for message in &channel.queue {
            let names = pending.entry(message.notification).or_default();
            names.insert(&channel.definition.name);
        }
    }
    let notifications = ledger.notifications().map(|notification| v1::Notification {
        id: notification.id,
        key: notification.key.clone(),
        event: notification.event.clone(),
        level: notification.level.clone(),
        source: text(notification.source.as_ref()),
        summary: notification.summary.clone(),
        remedy: notification.remedy.clone(),
        since: notification.since.to_string(),
        resolved: text(notification.resolved),
        pending_channels: pending
            .get(&notification.id)
            .into_iter()
            .flatten()
            .map(ToString::to_string)
            .collect(),
    });
    v1::ListChannelsResponse {
        channels: ledger.channels().map(channel_view).collect(),
        notifications: notifications.collect(),
    }
}

/// Returns a channel as every role may see it.
pub(crate) fn channel_state(channel: &ChannelRecord) -> v1::NotificationChannel {
    let definition = &channel.definition;
    let failure = channel.failure.as_ref();
    v1::NotificationChannel {
        name: definition.name.to_string(),
        kind: definition.kind.to_string(),
        destination: String::new(),
        source: text(definition.source.as_ref()),
        changed: channel.changed_at.to_string(),
        pending: u32::try_from(channel.queue.len()).unwrap_or(u32::MAX),
        last_delivery: text(channel.last_delivery),
        failing_since: text(failure.map(|failure| failure.since)),
        last_error: text(failure.map(|failure| &failure.error)),
        discarded: channel.discarded,
    }
}

fn channel_view(channel: &ChannelRecord) -> v1::NotificationChannel {
    v1::NotificationChannel {
        destination: channel.definition.destination.clone(),
        ..channel_state(channel)
    }
}

fn text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Checks a request, and seals its settings.
pub(crate) fn read_channel(
    core: &Core,
    request: v1::PutChannelRequest,
) -> Result<ChannelDefinition, Fault> {
    let settings = ChannelSettings {
        url: Secret::new(request.url),
        secret: Secret::new(request.secret),
        mail_from: request.mail_from,
        mail_to: request.mail_to,
        ca_certificates: request.ca_certificates,
    };
    let name: ChannelName = request.name.parse()?;
    let kind = request.kind.parse()?;
    let source = Some(request.source).filter(|source| !source.is_empty());
    let key = &core.config.cluster_key;
    let seal_name = ChannelDefinition::seal_name(&name);
    Ok(ChannelDefinition {
        name,
        kind,
        destination: Destination::new(kind, &settings)?.to_string(),
        source: source.map(|source| source.parse()).transpose()?,
        sealed: key.seal_secret(&seal_name, settings.encode().expose()),
    })
}
