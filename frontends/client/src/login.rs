//! How callers prove who they are, and how a front end in the coordinator's process gets the
//! [`ControlApi`] of a caller.

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_env::Identity;
use holdfast_types::{Fault, ScramVerifier, Secret};
use std::fmt::Debug;
use std::sync::Arc;
use tonic::metadata::AsciiMetadataValue;

use crate::ControlApi;

/// The start of every token's secret.
pub const TOKEN_PREFIX: &str = "hft_";

/// What a client sends in the `authorization` header.
#[derive(Debug, Clone)]
pub enum Credentials {
    /// `Bearer TOKEN`
    Token(Secret),
    /// `Basic base64(user:password)`. The user's name cannot contain a colon.
    Password {
        /// The user's name.
        user: String,
        /// The password.
        password: Secret,
    },
}

impl Credentials {
    /// Reads an `authorization` header.
    #[must_use]
    pub fn from_header(header: &str) -> Option<Self> {
        let (scheme, value) = header.trim().split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::Token(Secret::new(value.trim())));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let encoded = value.trim();
        let pair = Secret::new(String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?);
        let (user, password) = pair.expose().split_once(':')?;
        Some(Self::Password {
            user: user.to_owned(),
            password: Secret::new(password),
        })
    }

    /// The `authorization` header. It is marked as sensitive, so `Debug` hides it.
    pub(crate) fn to_header(&self) -> Result<AsciiMetadataValue, Fault> {
        let header = Secret::new(match self {
            Self::Token(token) => format!("Bearer {}", token.expose()),
            Self::Password { user, .. } if user.contains(':') => {
                return Err(
                    Fault::invalid("a user whose name has a colon cannot send a password")
                        .hint("use a client certificate, or the SQL port"),
                );
            }
            Self::Password { user, password } => {
                let pair = Secret::new(format!("{user}:{}", password.expose()));
                format!("Basic {}", STANDARD.encode(pair.expose()))
            }
        });
        let mut value = AsciiMetadataValue::try_from(header.expose())
            .map_err(|_| Fault::invalid("the token contains invalid characters"))?;
        value.set_sensitive(true);
        Ok(value)
    }
}

/// The data that a password is checked against.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    /// The user's verifier. For an unknown user, a similar-looking one that no password matches.
    pub verifier: ScramVerifier,
    /// Whether the user exists.
    pub exists: bool,
}

/// The protocol that a caller uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interface {
    /// The control service.
    Grpc,
    /// The SQL port.
    Sql,
    /// The metrics port or the console.
    Http,
}

/// Where a caller comes from.
#[derive(Debug, Clone)]
pub struct Origin {
    /// The peer's `host:port`.
    pub address: String,
    /// The protocol.
    pub interface: Interface,
}

/// What a caller presented. The front end decides whether the connection is safe enough for it.
#[derive(Debug, Clone)]
pub enum Proof {
    /// Only the TLS handshake: the cluster key, a client certificate, or nothing. Nothing is enough
    /// only while authentication is not required.
    Connection(Identity),
    /// A token or a password.
    Credentials(Credentials),
    /// The value of an `authorization` header.
    Header(Secret),
    /// The result of a SCRAM exchange against [`Logins::credential`]. Report a failed exchange too,
    /// and send the client neither result before [`Logins::log_in`] returns.
    Scram {
        /// The name that the client gave.
        user: String,
        /// The verifier that the client's proof matched. `None`: the password was wrong.
        matched: Option<ScramVerifier>,
    },
    /// Nothing, but the front end trusts the connection (`--sql-trust-loopback`). It counts as a
    /// caller without credentials, which only a coordinator with `secure` off admits.
    Trusted,
}

/// Lets callers in. Only the coordinator's process has it, because verifiers never leave it.
#[async_trait]
pub trait Logins: Debug + Send + Sync {
    /// Whether callers without credentials are refused.
    fn requires_authentication(&self) -> bool;

    /// Returns what a user's password is checked against. `None` means that there are no users and
    /// that authentication is not required.
    ///
    /// # Errors
    /// No leader confirmed in time that the state is current, or the verifier does not open with
    /// this cluster's key.
    async fn credential(&self, user: &str) -> Result<Option<Credential>, Fault>;

    /// Checks a proof and returns the caller's API. This slows guessing down, and it logs and
    /// audits failures, so a front end does none of that.
    ///
    /// The API checks the caller's current rights on every call, so a session may keep it. Its
    /// calls fail with `Unauthenticated` once the user is dropped, the password changes, or the
    /// token ends. [`ControlApi::who_am_i`] names the caller.
    ///
    /// # Errors
    /// `Unauthenticated`, with a message that is safe for strangers. `ResourceExhausted` after too
    /// many wrong passwords. `NoLeader` if the state may be out of date.
    async fn log_in(&self, origin: Origin, proof: Proof) -> Result<Arc<dyn ControlApi>, Fault>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_as_they_are_written() {
        let password = Credentials::Password {
            user: "Ann Müller".to_owned(),
            password: Secret::new("canary:2"),
        };
        for credentials in [password, Credentials::Token(Secret::new("hft_canary"))] {
            let header = credentials.to_header().expect("a header");
            assert!(!format!("{header:?} {credentials:?}").contains("canary"));
            let read = Credentials::from_header(header.to_str().expect("text"));
            assert_eq!(read.expect("credentials").to_header(), Ok(header));
        }
        for header in ["", "Bearer", "Basic !", "Basic YW5u", "Digest YW5uOng="] {
            assert!(Credentials::from_header(header).is_none(), "{header}");
        }
        assert!(Credentials::Token(Secret::new("a\nb")).to_header().is_err());
    }
}
