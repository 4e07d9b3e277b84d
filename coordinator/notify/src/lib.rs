//! Formats notifications, and sends them by HTTP and SMTP.
//!
//! The crate keeps no state and never retries: the leader decides what to send, and when. Every
//! connection obeys the process's address policy. No error contains a URL's path or a secret.

#![warn(missing_debug_implementations)]

mod destination;
mod mail;
mod message;
mod smtp;
mod web;

use async_trait::async_trait;
use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault};
use std::fmt::Debug;
use std::time::Duration;

use destination::Protocol;
pub use destination::{ChannelSettings, Destination};
pub use message::{Message, Status};
pub use web::ALERT_REPEAT_INTERVAL;

/// The deadline for one call of [`Transport::send`], except for mail.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(20);
/// The deadline for mail. A server may take 10 minutes to accept one (RFC 5321, 4.5.3.2), and a
/// client that gives up earlier sends it twice.
const MAIL_TIMEOUT: Duration = Duration::from_secs(11 * 60);

/// Delivers messages. Tests and the simulator substitute their own.
#[async_trait]
pub trait Transport: Debug + Send + Sync {
    /// Sends messages in order, or one beat to a heartbeat, within [`SEND_TIMEOUT`]. A mail may take longer, unless it is a test.
    ///
    /// # Errors
    /// The receiver did not confirm all of them. The error is not retryable if the receiver
    /// rejected the request itself.
    async fn send(&self, to: &Destination, messages: &[Message]) -> Result<(), Fault>;
}

/// The [`Transport`] over the real network.
#[derive(Debug)]
pub struct NetworkTransport {
    env: Env,
    pauses: web::Pauses,
}

impl NetworkTransport {
    /// Creates a transport. The network of `env` must be the plain one, without the cluster's TLS.
    #[must_use]
    pub fn new(env: Env) -> Self {
        Self {
            env,
            pauses: web::Pauses::default(),
        }
    }

    async fn deliver(&self, to: &Destination, messages: &[Message]) -> Result<(), Fault> {
        let env = &self.env;
        let now = self.env.clock.now();
        match &to.protocol {
            Protocol::Alertmanager => {
                self.pauses
                    .post(env, to, web::alerts(messages, now))
                    .await?
            }
            Protocol::Webhook(key) => {
                for message in messages {
                    self.pauses
                        .post(env, to, web::webhook(message, key, now))
                        .await?;
                }
            }
            Protocol::Slack => {
                for message in messages {
                    self.pauses.post(env, to, web::slack(message)).await?;
                }
            }
            Protocol::Heartbeat => web::beat(env, to).await?,
            Protocol::Mail(account) => {
                for message in messages {
                    let mail = mail::compose(account, message, now)?;
                    Box::pin(smtp::send(env, to, account, &mail)).await?;
                }
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Transport for NetworkTransport {
    async fn send(&self, to: &Destination, messages: &[Message]) -> Result<(), Fault> {
        // A user waits for a test message, and wants to know how the receiver responds now.
        let is_test = messages
            .iter()
            .all(|message| message.status == Status::Test);
        if is_test {
            self.pauses.end(to);
        }
        let deadline = match to.protocol {
            Protocol::Mail(_) if !is_test => MAIL_TIMEOUT,
            _ => SEND_TIMEOUT,
        };
        let result = tokio::time::timeout(deadline, self.deliver(to, messages)).await;
        result.unwrap_or_else(|_| {
            let message = format!("no response within {} s", deadline.as_secs());
            Err(Fault::new(ErrorCode::DeadlineExceeded, message))
        })
    }
}
