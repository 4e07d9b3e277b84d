//! Checks the server's requests for a password before the client sees them. tokio-postgres would answer any.

use bytes::{Buf, BytesMut};
use holdfast_env::Env;
use holdfast_types::{Fault, LoginMethod, LoginStrength};
use postgres_protocol::authentication::sasl::SCRAM_SHA_256_PLUS;
use postgres_protocol::message::backend::{AUTHENTICATION_TAG, Header};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::connection::Connection;
use super::error::unreachable;
use super::transport::Channel;
use crate::dsn::{Binding, Dsn};

/// The maximum length of a message before the login has ended, in bytes.
const LONGEST_MESSAGE: usize = 64 << 10;

/// The size of a message's tag and length, in bytes.
const HEADER: usize = 5;

/// Follows the server's messages until it accepts the login.
pub(super) struct LoginGuard {
    dsn: Dsn,
    channel: Channel,
    method: LoginMethod,
    /// The beginning of the next message.
    input: BytesMut,
    /// Whether SCRAM can be bound to the channel.
    pub(super) can_bind: Arc<AtomicBool>,
}

impl LoginGuard {
    pub(super) fn new(dsn: &Dsn, channel: &Channel) -> Self {
        Self {
            dsn: dsn.clone(),
            channel: channel.clone(),
            method: LoginMethod::None,
            input: BytesMut::new(),
            can_bind: Arc::default(),
        }
    }

    /// Checks the next bytes from the server. Returns whether the login has ended.
    ///
    /// # Errors
    /// One that [`find_refusal`] recognises, if the server asks for a method that is not allowed.
    pub(super) fn check(&mut self, bytes: &[u8]) -> io::Result<bool> {
        self.input.extend_from_slice(bytes);
        while let Some(header) = Header::parse(&self.input)? {
            let length = 1 + header.len().unsigned_abs() as usize;
            if length > LONGEST_MESSAGE {
                return Err(io::Error::other(
                    "the server at that address is not PostgreSQL",
                ));
            }
            if self.input.len() < length {
                break;
            }
            let mut body = self.input.split_to(length).split_off(HEADER);
            if header.tag() != AUTHENTICATION_TAG {
                continue;
            }
            let code = body.try_get_i32().ok();
            self.method = match code {
                Some(0) => self.method,
                Some(3) => LoginMethod::Password,
                Some(5) => LoginMethod::Md5,
                Some(10) => LoginMethod::Scram,
                // A further step of SCRAM, or a method that the client refuses.
                _ => continue,
            };
            let checked = self.dsn.check_login_method(self.method);
            checked.map_err(io::Error::other)?;
            if code == Some(0) {
                self.dsn.record_login(LoginStrength {
                    has_tls: self.channel.encrypted,
                    method: self.method,
                });
                return Ok(true);
            }
            let mut mechanisms = body[..].split(|byte| *byte == 0);
            let is_offered = mechanisms.any(|name| name == SCRAM_SHA_256_PLUS.as_bytes());
            let can_bind = is_offered && self.channel.end_point.is_some();
            self.can_bind.store(can_bind, Ordering::Relaxed);
        }
        Ok(false)
    }
}

/// Returns the reason for which a guard has ended a connection, if one has.
pub(crate) fn find_refusal(error: &io::Error) -> Option<Fault> {
    error.get_ref()?.downcast_ref().cloned()
}

/// Returns the settings for a libpq that ignores `require_auth`, after a login of our own has shown that the server
/// obeys it. Where the server can bind SCRAM to the channel, libpq must do so, and then answers no other request.
///
/// # Errors
/// The login fails.
pub async fn enforce_login_methods(env: &Env, mut dsn: Dsn) -> Result<Dsn, Fault> {
    if dsn.login_methods.is_none() || dsn.binding == Binding::Require {
        return Ok(dsn);
    }
    let opening = tokio::time::timeout(dsn.connect_timeout, Box::pin(Connection::open(env, &dsn)));
    let opened = opening.await;
    let connection = opened.map_err(|_| unreachable(&dsn, "it does not respond".to_owned()))??;
    if connection.can_bind && dsn.binding == Binding::Prefer {
        dsn.binding = Binding::Require;
    }
    Ok(dsn)
}
