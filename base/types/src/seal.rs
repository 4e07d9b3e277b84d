//! Encrypted bytes that the ledger carries but cannot read.

use serde::{Deserialize, Serialize};
use std::fmt;

use crate::{KeyId, UserName};

/// What bytes were sealed as. They open only for the same purpose.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SealPurpose {
    /// A span bound.
    Bound,
    /// A password or URI for this address or connection.
    Credential(String),
    /// The data key of this chain.
    DataKey(KeyId),
    /// The passphrases and KMS keys of a schedule.
    ScheduleKeys,
    /// The password verifier of this user.
    Verifier(UserName),
}

/// Bytes sealed (encrypted) with the cluster key: a key value used as a span bound, or a
/// credential.
///
/// The ledger compares sealed bounds for equality only, so sealing is deterministic
/// (AES-256-GCM-SIV). An empty value is the open end of a key space and is not sealed. `Debug`
/// shows the length and never the content.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SealedBytes(Box<[u8]>);

impl SealedBytes {
    /// Wraps bytes that are already sealed.
    #[must_use]
    pub fn from_sealed(bytes: impl Into<Box<[u8]>>) -> Self {
        Self(bytes.into())
    }

    /// Returns the open end of a key space.
    #[must_use]
    pub fn open_end() -> Self {
        Self::default()
    }

    /// Returns whether this is the open end of a key space.
    #[must_use]
    pub fn is_open_end(&self) -> bool {
        self.0.is_empty()
    }

    /// The sealed bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SealedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealed({} bytes)", self.0.len())
    }
}
