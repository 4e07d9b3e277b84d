//! Notification channels and notifications.

use holdfast_client::v1;

use super::values::nonzero;
use crate::output::Table;

/// Formats the channels, their errors, and the notifications.
pub(crate) fn channels_text(list: &v1::ListChannelsResponse) -> String {
    if list.channels.is_empty() {
        return "there are no notification channels: see `holdfast notify add --help`".to_owned();
    }
    let header = [
        "channel",
        "kind",
        "source",
        "pending",
        "last delivery",
        "destination",
    ];
    let mut channels = Table::new(&header);
    let mut notes = Vec::new();
    for channel in &list.channels {
        let name = &channel.name;
        let since = &channel.failing_since;
        channels.row([
            name.clone(),
            channel.kind.clone(),
            channel.source.clone(),
            nonzero(channel.pending.into()),
            channel.last_delivery.clone(),
            channel.destination.clone(),
        ]);
        if !since.is_empty() {
            notes.push(format!(
                "{name} has failed since {since}: {}",
                channel.last_error
            ));
        }
        if channel.discarded > 0 {
            notes.push(format!("{name} has lost {} messages", channel.discarded));
        }
    }
    let mut notifications = Table::new(&["notification", "since", "resolved", "problem"]);
    for notification in &list.notifications {
        notifications.row(
            [
                &notification.key,
                &notification.since,
                &notification.resolved,
                &notification.summary,
            ]
            .map(String::clone),
        );
    }
    let notifications = if notifications.is_empty() {
        "no notification is open".to_owned()
    } else {
        notifications.to_string()
    };
    let parts = [channels.to_string(), notes.join("\n"), notifications];
    let parts = parts.iter().map(|part| part.trim_end());
    parts
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("\n\n")
}
