//! N1: a problem has one open notification, and a channel gets each of its messages once.

use std::collections::BTreeSet;

use super::{InvariantId, Violations};
use crate::ledger::Ledger;
use crate::notify::{MAX_CHANNELS, MAX_OPEN_NOTIFICATIONS, MAX_RESOLVED_NOTIFICATIONS};

pub(super) fn check(ledger: &Ledger, findings: &mut Violations) {
    let mut keys = BTreeSet::new();
    for open in ledger.open_notifications() {
        findings.expect(InvariantId::N1, keys.insert(&open.key), || {
            format!("{} has two open notifications", open.key)
        });
    }
    let is_bounded = ledger.channels().count() <= MAX_CHANNELS
        && keys.len() <= MAX_OPEN_NOTIFICATIONS
        && ledger.notifications().count() - keys.len() <= MAX_RESOLVED_NOTIFICATIONS;
    findings.expect(InvariantId::N1, is_bounded, || {
        "there are too many channels or notifications".to_owned()
    });
    for channel in ledger.channels() {
        let mut earlier = BTreeSet::new();
        for message in &channel.queue {
            let id = message.notification;
            let is_valid = ledger.notification(id).is_some_and(|notification| {
                channel.definition.covers(notification)
                    && (notification.resolved.is_some() || !message.resolved)
            });
            // No message follows the one that resolves its notification.
            let is_in_order =
                !earlier.contains(&(id, true)) && earlier.insert((id, message.resolved));
            findings.expect(InvariantId::N1, is_valid && is_in_order, || {
                format!("channel {} has queued {message:?}", channel.definition.name)
            });
        }
    }
}
