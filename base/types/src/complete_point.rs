//! Complete points: moments to which a whole database can be restored, although its log has gaps.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use std::fmt;
use std::str::FromStr;

use crate::AsOf;
use crate::error::Fault;
use crate::ids::{MemberName, RelationId};
use crate::log::SegmentId;
use crate::time::Timestamp;
use crate::units::Millis;

/// The share of one of a member's cores that its complete points may use by default, in percent.
pub const DEFAULT_POINT_BUDGET: u8 = 5;

/// A snapshot of a database, under which a follower stored all that the log lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletePoint {
    /// A time by the member's clock, read just after the snapshot was taken.
    pub time: Timestamp,
    /// The position in the member's log before which all of the snapshot's commits lie.
    pub end: u64,
    /// The source's record of the snapshot and of what it stored.
    pub details: Bytes,
}

/// Lets a restore give an earlier state of a database whose log has a gap at the requested time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fallback {
    /// For each member and database, the segment that names its last complete point until that
    /// time. For tables, it may name the next one, and for `latest` the newest. It is fixed when the job
    /// is accepted, so that all workers restore the same state.
    pub points: Vec<(MemberName, RelationId, SegmentId)>,
    /// The recovery point with which the log was collected.
    pub recovery_point: Millis,
    /// How the time was requested.
    pub request: TimeRequest,
}

/// How a restore's time was requested. It decides how much earlier the restored state may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeRequest {
    /// As a time. A state that is earlier by more than the recovery point is refused.
    Time,
    /// As the latest one. Such a state is a shortfall.
    Latest,
    /// By the name of a point, which every database's last complete point fulfils.
    Name,
}

/// The name that a user gave to a complete point. It cannot be mistaken for a time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PointName(String);

impl PointName {
    /// The maximum length, in bytes.
    const MAX_BYTES: usize = 63;
    /// The words that front ends read as times.
    const TIME_WORDS: [&str; 4] = ["now", "today", "yesterday", "tomorrow"];
}

impl FromStr for PointName {
    type Err = Fault;

    /// Letters become lower case, because some stores ignore their case.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let name = text.to_ascii_lowercase();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let why = if !name.starts_with(|first: char| first.is_ascii_alphabetic())
            || !name.bytes().all(is_plain)
            || name.len() > Self::MAX_BYTES
        {
            "begin with a letter, and use up to 63 letters, digits, dots, hyphens and underscores"
        } else if Self::TIME_WORDS.contains(&name.as_str()) || name.parse::<AsOf>().is_ok() {
            "it would be read as a time: choose another"
        } else {
            return Ok(Self(name));
        };
        let message = format!("\"{}\" cannot name a point", text.escape_debug());
        Err(Fault::invalid(message).hint(why))
    }
}

impl fmt::Display for PointName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_plain_and_is_no_time() {
        let name: PointName = "Before-v1.2_rc".parse().expect("a name");
        assert_eq!(name.to_string(), "before-v1.2_rc");
        for text in [
            "",
            "2026-11-23",
            "LATEST",
            "now",
            "a/b",
            "a b",
            "é",
            &"a".repeat(64),
        ] {
            assert!(text.parse::<PointName>().is_err(), "{text}");
        }
    }
}
