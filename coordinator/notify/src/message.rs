//! A message about a notification, independent of the protocol.

use holdfast_types::{ClusterId, Notification, Timestamp, printable};

/// What a message reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// A problem has begun, or lasts.
    Firing,
    /// A problem has ended.
    Resolved,
    /// An admin tests the channel.
    Test,
}

impl Status {
    /// The name in ids and payloads.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Firing => "firing",
            Self::Resolved => "resolved",
            Self::Test => "test",
        }
    }
}

/// A message to a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The cluster that sends it.
    pub cluster: ClusterId,
    /// The status that the message reports.
    pub status: Status,
    /// The problem.
    pub notification: Notification,
}

impl Message {
    /// Creates a test message. `id` must be new.
    #[must_use]
    pub fn test(cluster: ClusterId, id: u64, now: Timestamp) -> Self {
        let notification = Notification {
            id,
            key: format!("test/{id}"),
            event: "test".to_owned(),
            level: "info".to_owned(),
            source: None,
            summary: "this is a test of a notification channel".to_owned(),
            remedy: String::new(),
            since: now,
            resolved: None,
        };
        Self {
            cluster,
            status: Status::Test,
            notification,
        }
    }

    /// The message's id. It is the same in every attempt, whichever coordinator makes it.
    #[must_use]
    pub fn id(&self) -> String {
        self.id_with(self.status)
    }

    /// The id of the same notification's message with this status.
    pub(crate) fn id_with(&self, status: Status) -> String {
        let cluster = self.cluster;
        let id = self.notification.id;
        format!("{cluster}-{id}-{}", status.as_str())
    }

    /// Returns when the problem ended, if this message reports the end. A delayed firing message
    /// does not.
    pub(crate) fn resolved(&self) -> Option<Timestamp> {
        if self.status == Status::Resolved {
            self.notification.resolved
        } else {
            None
        }
    }

    /// The affected source, or an empty text.
    pub(crate) fn source(&self) -> &str {
        self.notification
            .source
            .as_ref()
            .map_or("", |source| source.as_str())
    }

    /// A headline without free text, such as `CRITICAL: overdue (source shop)`.
    pub(crate) fn title(&self) -> String {
        let state = match self.status {
            Status::Firing => self.notification.level.to_uppercase(),
            Status::Resolved => "RESOLVED".to_owned(),
            Status::Test => return "Test message".to_owned(),
        };
        let event = self.notification.event.replace('_', " ");
        match self.source() {
            "" => format!("{state}: {event}"),
            source => format!("{state}: {event} (source {source})"),
        }
    }

    /// The details as plain text. Users' text cannot add lines to it.
    pub(crate) fn details(&self) -> String {
        let notification = &self.notification;
        let mut lines = vec![printable(&notification.summary), String::new()];
        if self.status == Status::Firing {
            lines.push(format!("Remedy:   {}", printable(&notification.remedy)));
        }
        lines.push(format!("Since:    {}", notification.since));
        lines.extend(self.resolved().map(|at| format!("Resolved: {at}")));
        lines.push(format!("Cluster:  {}", self.cluster));
        lines.join("\n")
    }
}

/// Returns a message whose summary is this text.
#[cfg(test)]
pub(crate) fn sample(status: Status, summary: &str) -> Message {
    Message {
        cluster: ClusterId([0xab; 16]),
        status,
        notification: Notification {
            id: 42,
            key: "chain_ended/schedule/7".to_owned(),
            event: "chain_ended".to_owned(),
            level: "warning".to_owned(),
            source: "shop".parse().ok(),
            summary: summary.to_owned(),
            remedy: "holdfast schedule run 6".to_owned(),
            since: Timestamp::from_millis(60_000),
            resolved: Some(Timestamp::from_millis(120_000)),
        },
    }
}
