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

/// The deadline for one call of [`Transport::send`].
pub const SEND_TIMEOUT: Duration = Duration::from_secs(20);

/// Delivers messages. Tests and the simulator substitute their own.
#[async_trait]
pub trait Transport: Debug + Send + Sync {
    /// Sends messages in order, within [`SEND_TIMEOUT`].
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
}

impl NetworkTransport {
    /// Creates a transport. The network of `env` must be the plain one, without the cluster's TLS.
    #[must_use]
    pub fn new(env: Env) -> Self {
        Self { env }
    }

    async fn deliver(&self, to: &Destination, messages: &[Message]) -> Result<(), Fault> {
        let (env, now) = (&self.env, self.env.clock.now());
        match &to.protocol {
            Protocol::Alertmanager => web::post(env, to, web::alerts(messages, now)).await?,
            Protocol::Webhook(key) => {
                for message in messages {
                    web::post(env, to, web::webhook(message, key, now)).await?;
                }
            }
            Protocol::Slack => {
                for message in messages {
                    web::post(env, to, web::slack(message)).await?;
                }
            }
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
        let result = tokio::time::timeout(SEND_TIMEOUT, self.deliver(to, messages)).await;
        result.unwrap_or_else(|_| {
            let message = format!("no response within {} s", SEND_TIMEOUT.as_secs());
            Err(Fault::new(ErrorCode::DeadlineExceeded, message))
        })
    }
}
