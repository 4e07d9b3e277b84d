//! Notification channels, their queues, and the notifications in them.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_types::{
    ChannelKind, ChannelName, Fault, Notification, SealedBytes, SourceName, Timestamp,
};
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;

/// The maximum number of channels.
pub const MAX_CHANNELS: usize = 64;
/// The maximum number of open notifications. Further problems wait until one is resolved.
pub const MAX_OPEN_NOTIFICATIONS: usize = 1000;
/// The maximum number of resolved notifications that wait for a channel. Beyond it, the oldest are
/// discarded.
pub const MAX_RESOLVED_NOTIFICATIONS: usize = 1000;
/// The maximum length of each text of a notification and of a delivery error, in bytes.
pub const MAX_NOTIFICATION_TEXT: usize = 1000;

/// A channel as an admin defined it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelDefinition {
    /// Its name, unique in the cluster.
    pub name: ChannelName,
    /// Its protocol.
    pub kind: ChannelKind,
    /// Its destination without secrets, for display.
    pub destination: String,
    /// The only source whose notifications it gets; `None` for all.
    pub source: Option<SourceName>,
    /// Its URL, secret and other settings, sealed for [`Self::seal_name`].
    pub sealed: SealedBytes,
}

impl ChannelDefinition {
    /// The name for which the settings of a channel are sealed. No connection or server has it.
    #[must_use]
    pub fn seal_name(channel: &ChannelName) -> String {
        format!("notification channel {channel}")
    }

    /// Whether the channel gets this notification.
    #[must_use]
    pub fn covers(&self, notification: &Notification) -> bool {
        self.kind != ChannelKind::Heartbeat
            && (self.source.is_none() || self.source == notification.source)
    }
}

/// A channel and the state of its deliveries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelRecord {
    pub definition: ChannelDefinition,
    /// When it was created or last replaced.
    pub changed_at: Timestamp,
    /// The undelivered messages, the oldest first.
    pub queue: Vec<QueuedMessage>,
    /// When the last message was delivered.
    pub last_delivery: Option<Timestamp>,
    /// Set from a failed attempt until a successful one.
    pub failure: Option<DeliveryFailure>,
    /// The number of messages that were discarded because the channel was too far behind.
    pub discarded: u64,
}

/// The message that a notification was opened or resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueuedMessage {
    /// The notification's id.
    pub notification: u64,
    /// Whether it reports the end of the problem.
    pub resolved: bool,
}

/// Consecutive failed attempts of a channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryFailure {
    /// The time of the first.
    pub since: Timestamp,
    /// The error of the last.
    pub error: String,
}

/// A change to channels or notifications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotifyChange {
    /// Creates or replaces a channel, and queues the open notifications that are new to it.
    PutChannel {
        /// The channel.
        channel: ChannelDefinition,
        /// Whether a channel of this name may exist. Its queue is kept.
        replace: bool,
    },
    /// Removes a channel and its queue.
    DropChannel(ChannelName),
    /// Resolves and opens notifications, and queues their messages. Skips those that are resolved
    /// already, and those whose key is open already.
    Update {
        /// The ids of the notifications whose problem has ended.
        resolved: Vec<u64>,
        /// The new notifications.
        opened: Vec<Notification>,
    },
    /// Records an attempt to deliver. Ignored if the channel was replaced since.
    Attempt {
        /// The channel.
        channel: ChannelName,
        /// Its [`ChannelRecord::changed_at`] when the attempt began.
        changed_at: Timestamp,
        /// The message; `None` for one that was not queued, such as a test.
        message: Option<QueuedMessage>,
        /// The error, if the attempt failed.
        error: Option<String>,
    },
}

/// The channels and notifications of a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct NotifyState {
    pub(crate) channels: BTreeMap<ChannelName, ChannelRecord>,
    /// The open notifications, and the resolved ones that are still in a queue, by id.
    pub(crate) notifications: BTreeMap<u64, Arc<Notification>>,
}

impl Ledger {
    /// Iterates over the notification channels, by name.
    pub fn channels(&self) -> impl Iterator<Item = &ChannelRecord> {
        self.notify.channels.values()
    }

    /// Returns a notification channel.
    #[must_use]
    pub fn channel(&self, name: &ChannelName) -> Option<&ChannelRecord> {
        self.notify.channels.get(name)
    }

    /// Iterates over the open notifications and those that are still in a queue, the oldest first.
    pub fn notifications(&self) -> impl Iterator<Item = &Notification> {
        self.notify.notifications.values().map(Arc::as_ref)
    }

    /// Iterates over the notifications whose problem lasts, the oldest first.
    pub fn open_notifications(&self) -> impl Iterator<Item = &Notification> {
        self.notifications()
            .filter(|notification| notification.resolved.is_none())
    }

    /// Returns a notification.
    #[must_use]
    pub fn notification(&self, id: u64) -> Option<&Notification> {
        self.notify.notifications.get(&id).map(Arc::as_ref)
    }
}

/// Builds the error for a channel that does not exist.
#[must_use]
pub fn unknown_channel(name: &ChannelName) -> Fault {
    let message = format!("there is no notification channel {name}");
    Fault::not_found(message).hint("list the channels with `holdfast notify list`")
}
