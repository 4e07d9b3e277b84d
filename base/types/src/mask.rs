//! The options of a masked copy, and of a schedule that refreshes one.

use serde::{Deserialize, Serialize};
use std::fmt;

/// How a restore or an export masks its rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mask {
    /// The text of the file of rules.
    pub rules: String,
    /// Only the leader sets it.
    pub secret: Option<MaskSecret>,
}

/// The key of one job's masks. It stays with the job, so that a resumed job masks equal values alike.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaskSecret(pub [u8; 32]);

impl fmt::Debug for MaskSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MaskSecret")
    }
}

/// Makes a schedule's restore test replace a database of the scratch source with a masked copy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Refresh {
    /// The database to replace. Empty if there is no refresh.
    pub database: String,
    /// The text of the file of rules.
    pub mask: String,
    /// The SQL that runs in the copy before it takes the name.
    pub sql: String,
}

impl Refresh {
    /// Returns whether none of its options is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
