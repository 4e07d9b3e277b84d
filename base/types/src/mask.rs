//! The key of a masked copy.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The key of one job's masks. It stays with the job, so that a resumed job masks equal values alike.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaskSecret(pub [u8; 32]);

impl MaskSecret {
    /// Returns the key that a user's secret stands for.
    #[must_use]
    pub fn derive(secret: &[u8]) -> Self {
        Self(blake3::derive_key("holdfast masks 1", secret))
    }
}

impl fmt::Debug for MaskSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MaskSecret")
    }
}
