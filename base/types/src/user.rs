//! Users of the SQL port.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::error::Fault;
use crate::seal::SealedBytes;
use crate::time::Timestamp;

/// A user name by PostgreSQL's rules: 1 to 63 bytes, case-sensitive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UserName(String);

impl UserName {
    /// The maximum length in bytes. This is PostgreSQL's identifier limit, which clients rely on.
    pub const MAX_BYTES: usize = 63;

    /// Validates a name. It may contain any printable characters, and spaces except at either end.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidArgument`](crate::ErrorCode::InvalidArgument), naming the offending text.
    pub fn new(text: impl Into<String>) -> Result<Self, Fault> {
        let text = text.into();
        let is_legal = (1..=Self::MAX_BYTES).contains(&text.len())
            && text.trim() == text
            && !text.chars().any(char::is_control);
        if is_legal {
            return Ok(Self(text));
        }
        let shown: String = text.chars().take(Self::MAX_BYTES).collect();
        Err(Fault::invalid(format!(
            "user \"{}\" is not a legal name",
            shown.escape_debug()
        ))
        .hint("use 1 to 63 bytes, with no control characters and no spaces at either end"))
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for UserName {
    type Err = Fault;
    fn from_str(text: &str) -> Result<Self, Fault> {
        Self::new(text)
    }
}

/// A user, as the ledger stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRecord {
    /// The name, unique in the cluster.
    pub name: UserName,
    /// The password's [`crate::ScramVerifier`] as text, sealed for the name. The password itself is
    /// never stored. Empty if the user has no password.
    pub sealed: SealedBytes,
    /// The time when the user was created.
    pub created_at: Timestamp,
    /// The time when the password was set or removed.
    pub changed_at: Timestamp,
}

impl UserRecord {
    /// Whether the user can log in with a password.
    #[must_use]
    pub fn has_password(&self) -> bool {
        !self.sealed.as_bytes().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorCode;

    #[test]
    fn names_are_those_of_postgresql() {
        for name in ["ann", "Ann Müller", "a", "ann@example.com", &"x".repeat(63)] {
            assert_eq!(UserName::new(name).expect(name).as_str(), name);
        }
        for name in [
            "",
            " ann",
            "ann ",
            "a\0b",
            "a\nb",
            &"x".repeat(64),
            &"ü".repeat(32),
        ] {
            let fault = UserName::new(name).expect_err("illegal");
            assert_eq!(fault.code, ErrorCode::InvalidArgument, "{name:?}");
            assert!(fault.message.len() < 200, "{fault}");
        }
    }
}
