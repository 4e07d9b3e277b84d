//! The encryption keys of a schedule's chains, as the ledger stores them.

use serde::{Deserialize, Serialize};

use crate::seal::SealedBytes;

/// The keys of a schedule's chains. Displayable parts are in clear, and the rest is sealed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleKeys {
    /// Whether there is a passphrase among them.
    pub passphrase: bool,
    /// The KMS keys, reduced to the parts that identify them.
    pub kms: Vec<String>,
    /// The keys as the user gave them, sealed with the cluster key. The leader decrypts them for
    /// each run.
    pub sealed: SealedBytes,
}

/// A schedule's previous keys. A chain that began with them continues to use them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerKeys {
    /// The number of key changes that the schedule had when these keys were set.
    pub version: u32,
    /// The keys, or `None` if chains were not encrypted.
    pub keys: Option<ScheduleKeys>,
}
