//! Changes to notification channels and their queues.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_types::{ChannelName, ErrorCode, Fault, Notification, Timestamp};

use super::Apply;
use crate::notify::{
    ChannelDefinition, ChannelRecord, DeliveryFailure, MAX_CHANNELS, MAX_NOTIFICATION_TEXT,
    MAX_OPEN_NOTIFICATIONS, MAX_RESOLVED_NOTIFICATIONS, NotifyChange, NotifyState, QueuedMessage,
    unknown_channel,
};
use crate::outcome::Outcome;

/// The maximum size of a channel's definition, in bytes.
const MAX_CHANNEL_BYTES: usize = 128 << 10;

impl Apply<'_> {
    pub(super) fn change_notify(&mut self, change: &NotifyChange) -> Result<Outcome, Fault> {
        let outcome = match change {
            NotifyChange::PutChannel { channel, replace } => self.put_channel(channel, *replace)?,
            NotifyChange::DropChannel(name) => {
                let removed = self.ledger.notify.channels.remove(name);
                removed.ok_or_else(|| unknown_channel(name))?;
                Outcome::Done
            }
            NotifyChange::Update { resolved, opened } => {
                self.update_notifications(resolved, opened)?
            }
            NotifyChange::Attempt {
                channel,
                changed_at,
                message,
                error,
            } => self.record_attempt(channel, *changed_at, *message, error.as_deref())?,
        };
        self.ledger.notify.prune();
        Ok(outcome)
    }

    fn put_channel(&mut self, new: &ChannelDefinition, replace: bool) -> Result<Outcome, Fault> {
        let name = &new.name;
        if new.sealed.as_bytes().len() + new.destination.len() > MAX_CHANNEL_BYTES {
            let message = format!("channel {name} is larger than {MAX_CHANNEL_BYTES} bytes");
            return Err(Fault::invalid(message));
        }
        if let Some(source) = &new.source {
            self.registered(source)?;
        }
        let state = &mut self.ledger.notify;
        let old = state.channels.get(name);
        if old.is_some() && !replace {
            let message = format!("notification channel {name} already exists");
            return Err(Fault::new(ErrorCode::AlreadyExists, message)
                .hint("choose another name, or use `holdfast notify add --replace`"));
        }
        if old.is_none() && state.channels.len() >= MAX_CHANNELS {
            let message = format!("a cluster has at most {MAX_CHANNELS} notification channels");
            return Err(Fault::precondition(message).hint("drop one with `holdfast notify remove`"));
        }
        let mut queue = old.map(|old| old.queue.clone()).unwrap_or_default();
        queue.retain(|message| {
            let notification = state.notifications.get(&message.notification);
            notification.is_some_and(|notification| new.covers(notification))
        });
        let unseen = state.notifications.values().filter(|notification| {
            let was_covered = old.is_some_and(|old| old.definition.covers(notification));
            notification.resolved.is_none() && new.covers(notification) && !was_covered
        });
        queue.extend(unseen.map(|notification| message_of(notification)));
        let record = ChannelRecord {
            definition: new.clone(),
            changed_at: self.at,
            queue,
            last_delivery: old.and_then(|old| old.last_delivery),
            failure: None,
            discarded: old.map_or(0, |old| old.discarded),
        };
        state.channels.insert(name.clone(), record);
        Ok(Outcome::Done)
    }

    fn update_notifications(
        &mut self,
        resolved: &[u64],
        opened: &[Notification],
    ) -> Result<Outcome, Fault> {
        for new in opened {
            for text in [&new.key, &new.event, &new.level, &new.summary, &new.remedy] {
                check_text(text)?;
            }
        }
        let state = &mut self.ledger.notify;
        let mut outcome = Outcome::NoOp;
        if state.channels.is_empty() {
            return Ok(outcome);
        }
        for id in resolved {
            if let Some(open) = state.notifications.get(id)
                && open.resolved.is_none()
            {
                let ended = Notification {
                    resolved: Some(self.at.max(open.since)),
                    ..Notification::clone(open)
                };
                state.publish(ended);
                outcome = Outcome::Done;
            }
        }
        let open = state.notifications.values();
        let open = open.filter(|notification| notification.resolved.is_none());
        let mut keys: BTreeSet<String> =
            open.map(|notification| notification.key.clone()).collect();
        for new in opened {
            if new.resolved.is_none()
                && keys.len() < MAX_OPEN_NOTIFICATIONS
                && !state.notifications.contains_key(&new.id)
                && keys.insert(new.key.clone())
            {
                state.publish(new.clone());
                outcome = Outcome::Done;
            }
        }
        Ok(outcome)
    }

    fn record_attempt(
        &mut self,
        name: &ChannelName,
        changed_at: Timestamp,
        message: Option<QueuedMessage>,
        error: Option<&str>,
    ) -> Result<Outcome, Fault> {
        check_text(error.unwrap_or_default())?;
        let channel = self.ledger.notify.channels.get_mut(name);
        let Some(channel) = channel.filter(|channel| channel.changed_at == changed_at) else {
            return Ok(Outcome::NoOp);
        };
        let since = channel
            .failure
            .as_ref()
            .map_or(self.at, |failure| failure.since);
        channel.failure = error.map(|error| DeliveryFailure {
            since,
            error: error.to_owned(),
        });
        if error.is_none() {
            channel.last_delivery = Some(self.at);
            channel.queue.retain(|queued| Some(*queued) != message);
        }
        Ok(Outcome::Done)
    }
}

impl NotifyState {
    /// Stores a new or newly resolved notification, and queues its message.
    fn publish(&mut self, notification: Notification) {
        for channel in self.channels.values_mut() {
            if channel.definition.covers(&notification) {
                channel.queue.push(message_of(&notification));
            }
        }
        self.notifications
            .insert(notification.id, Arc::new(notification));
    }

    /// Forgets the notifications that no channel needs, and the oldest resolved ones beyond the
    /// limit.
    fn prune(&mut self) {
        if self.channels.is_empty() {
            self.notifications.clear();
        }
        let queued = self.channels.values().flat_map(|channel| &channel.queue);
        let queued: BTreeSet<u64> = queued.map(|message| message.notification).collect();
        self.notifications
            .retain(|id, notification| notification.resolved.is_none() || queued.contains(id));

        // Go by the end of a problem: working channels still need the one that has just ended.
        let all = self.notifications.values();
        let resolved: BTreeSet<_> = all
            .filter_map(|notification| Some((notification.resolved?, notification.id)))
            .collect();
        let excess = resolved.iter().rev().skip(MAX_RESOLVED_NOTIFICATIONS);
        let excess: BTreeSet<u64> = excess.map(|(_, id)| *id).collect();
        self.notifications.retain(|id, _| !excess.contains(id));
        for channel in self.channels.values_mut() {
            let before = channel.queue.len();
            (channel.queue).retain(|message| !excess.contains(&message.notification));
            channel.discarded += (before - channel.queue.len()) as u64;
        }
    }
}

fn message_of(notification: &Notification) -> QueuedMessage {
    QueuedMessage {
        notification: notification.id,
        resolved: notification.resolved.is_some(),
    }
}

fn check_text(text: &str) -> Result<(), Fault> {
    if text.len() > MAX_NOTIFICATION_TEXT {
        let message = format!("a notification's text has at most {MAX_NOTIFICATION_TEXT} bytes");
        return Err(Fault::invalid(message));
    }
    Ok(())
}
