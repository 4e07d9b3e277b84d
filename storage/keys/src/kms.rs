//! Key management services: one file each.

mod aws;
mod aws_signature;
mod azure;
mod azure_login;
mod error_tables;
mod exchange;
mod gcp;
mod parameters;
#[cfg(feature = "pkcs11")]
mod pkcs11;
mod response;
mod uri;
mod vault;

pub use uri::KmsUri;

pub(crate) use exchange::KmsEnvironment;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_types::Fault;
use std::fmt::Debug;
use zeroize::Zeroizing;

/// The result of an attempt to unwrap a key.
pub(crate) enum UnwrapOutcome {
    /// The data key.
    Key(Zeroizing<Vec<u8>>),
    /// The data key was wrapped by another key or for another chain, or the wrap was changed.
    NotMine,
}

/// One key of a key management service. Calls are safe to cancel at any await, and to repeat.
#[async_trait]
pub(crate) trait Kms: Debug + Send + Sync {
    /// Wraps a data key, and binds it to `context` if the service supports that.
    ///
    /// # Errors
    /// `Unavailable` if the service does not respond, `FailedPrecondition` if it refuses.
    async fn wrap(&self, context: &str, key: &[u8; 32]) -> Result<Bytes, Fault>;

    /// Unwraps a data key.
    ///
    /// # Errors
    /// As [`Kms::wrap`]. A wrong key is not an error.
    async fn unwrap(&self, context: &str, wrapped: &[u8]) -> Result<UnwrapOutcome, Fault>;
}
