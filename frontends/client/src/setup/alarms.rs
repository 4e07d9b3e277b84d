//! The channels through which somebody learns that a source is not protected.

use holdfast_env::Entropy;
use holdfast_proto::v1;
use holdfast_types::{Digest, Fault};

use crate::api::ControlApi;

/// The hosts and paths of the webhooks that expect Slack's format.
const CHAT_HOOKS: [&str; 3] = ["//hooks.slack.com/", "/hooks/", "/slack"];

/// The URLs of a protection's channels. They are secret.
#[derive(Clone, Default)]
pub struct Alarms {
    /// A monitor that raises an alarm when the heartbeat stops.
    pub heartbeat: Option<String>,
    /// A chat or webhook that hears of problems.
    pub notification: Option<String>,
}

impl std::fmt::Debug for Alarms {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.describe())
    }
}

impl Alarms {
    /// Checks the form of the URLs.
    ///
    /// # Errors
    /// One is not that of a web server.
    pub fn check(&self) -> Result<(), Fault> {
        let mut urls = self.heartbeat.iter().chain(&self.notification);
        if urls.all(|url| url.starts_with("https://") || url.starts_with("http://")) {
            return Ok(());
        }
        Err(
            Fault::invalid("the URL of an alarm must begin with https:// or http://")
                .hint("for mail, use `holdfast notify add` afterwards"),
        )
    }

    /// Says who learns of a problem, in a plan.
    #[must_use]
    pub fn describe(&self) -> &'static str {
        match (&self.heartbeat, &self.notification) {
            (Some(_), Some(_)) => {
                "a heartbeat while all is protected, and a message for each problem"
            }
            (Some(_), None) => "a heartbeat while all is protected",
            (None, Some(_)) => {
                "a message for each problem; nobody is told if Holdfast itself stops"
            }
            (None, None) => "none: nobody is told if backups fail, or if Holdfast stops",
        }
    }

    /// Creates or replaces the channels of a source, and tests the one for messages. Returns a
    /// warning if that test fails.
    ///
    /// # Errors
    /// The cluster refuses a channel.
    pub async fn put(
        &self,
        api: &dyn ControlApi,
        source: &str,
        entropy: &dyn Entropy,
    ) -> Result<Option<String>, Fault> {
        let channel = |suffix: &str, kind: &str, url: &str| v1::PutChannelRequest {
            name: format!("{source}-{suffix}"),
            kind: kind.to_owned(),
            url: url.to_owned(),
            source: source.to_owned(),
            replace: true,
            ..v1::PutChannelRequest::default()
        };
        if let Some(url) = &self.heartbeat {
            api.put_channel(channel("heartbeat", "heartbeat", url))
                .await?;
        }
        let Some(url) = &self.notification else {
            return Ok(None);
        };
        let is_chat = CHAT_HOOKS.iter().any(|part| url.contains(part));
        let request = if is_chat {
            channel("alerts", "slack", url)
        } else {
            v1::PutChannelRequest {
                secret: make_signing_secret(entropy),
                ..channel("alerts", "webhook", url)
            }
        };
        let name = api.put_channel(request).await?.name;
        let error = api.test_channel(&name).await?.error;
        Ok((!error.is_empty())
            .then(|| format!("channel {name} did not take a test message: {error}")))
    }
}

/// Makes the secret that every webhook needs. A receiver that checks signatures needs a channel with
/// a secret of its own.
fn make_signing_secret(entropy: &dyn Entropy) -> String {
    let mut random = [0; 32];
    entropy.fill(&mut random);
    // Hexadecimal digits are base64 too.
    format!("whsec_{}", Digest::of(&random))
}
