//! The identifier of an encrypted chain's key, and the form in which a job carries the key.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::error::Fault;
use crate::seal::SealedBytes;

/// The identifier of a data key. It is derived from the key but reveals nothing about it, so it is
/// not secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct KeyId(pub [u8; 16]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyId({self})")
    }
}

impl FromStr for KeyId {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let malformed = || {
            let message = format!("\"{}\" is not a key id", text.escape_debug());
            Fault::invalid(message)
        };
        if text.len() != 32 || !text.is_ascii() {
            return Err(malformed());
        }
        let mut id = [0; 16];
        for (byte, digits) in id.iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
            let digits = std::str::from_utf8(digits).map_err(|_| malformed())?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| malformed())?;
        }
        Ok(Self(id))
    }
}

/// The key of an encrypted chain, as a job carries it through the ledger and to its workers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainKey {
    /// The key's identifier.
    pub id: KeyId,
    /// The data key, sealed with the cluster key. It is cleared when the job ends.
    pub sealed: SealedBytes,
    /// For a full, the chain's first key info object, which is written with the claim. It contains
    /// only wrapped keys.
    pub info: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_back_as_it_was_written() {
        let id = KeyId([0xa5; 16]);
        assert_eq!(id.to_string().parse(), Ok(id));
        for text in ["", "a5", &"g".repeat(32), &"ä".repeat(16)] {
            assert!(text.parse::<KeyId>().is_err(), "{text}");
        }
    }
}
