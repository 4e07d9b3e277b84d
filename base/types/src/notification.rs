//! Notifications, and the kinds of channels that receive them.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::error::Fault;
use crate::ids::SourceName;
use crate::time::Timestamp;

/// The protocol of a notification channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChannelKind {
    /// Signed JSON, as specified by Standard Webhooks.
    Webhook,
    /// JSON with a `text` field, for Slack and compatible services.
    Slack,
    /// Version 2 of Alertmanager's API.
    Alertmanager,
    /// Mail over SMTP.
    Mail,
    /// A request each minute, only while everything is protected. It gets no notifications.
    Heartbeat,
}

impl ChannelKind {
    /// Every kind that gets notifications.
    pub const ALL: [Self; 4] = [Self::Webhook, Self::Slack, Self::Alertmanager, Self::Mail];

    /// The name that users type.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Slack => "slack",
            Self::Alertmanager => "alertmanager",
            Self::Mail => "mail",
            Self::Heartbeat => "heartbeat",
        }
    }
}

impl fmt::Display for ChannelKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ChannelKind {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let mut kinds = Self::ALL.into_iter().chain([Self::Heartbeat]);
        let found = kinds.find(|kind| kind.as_str().eq_ignore_ascii_case(text));
        // The text is not quoted, because it may be a secret URL in the wrong position.
        found.ok_or_else(|| {
            let message = "the channel's kind is missing or unknown";
            Fault::invalid(message).hint("use webhook, slack, alertmanager, mail or heartbeat")
        })
    }
}

/// One occurrence of a problem. Only `resolved` changes after it was opened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// Unique in the cluster, and increasing with time.
    pub id: u64,
    /// Identifies the problem across occurrences, such as `failed/schedule/7`.
    pub key: String,
    /// The kind of problem, such as `overdue`.
    pub event: String,
    /// `warning` or `critical`.
    pub level: String,
    /// The affected source.
    pub source: Option<SourceName>,
    /// The problem in a sentence. It may contain users' text.
    pub summary: String,
    /// The remedy, usually a command.
    pub remedy: String,
    /// When the problem began, or was first seen.
    pub since: Timestamp,
    /// When the problem ended.
    pub resolved: Option<Timestamp>,
}
