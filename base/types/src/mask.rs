//! The key of a masked copy.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The key of one job's masks. It stays with the job, so that a resumed job masks equal values alike.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaskSecret(pub [u8; 32]);

impl fmt::Debug for MaskSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MaskSecret")
    }
}
