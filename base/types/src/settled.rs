//! The end positions of log-based sources.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::position::{Hlc, Position};
use crate::source::Relation;

/// The end that a settling span found for its member. A source that cannot be read as of a past
/// time knows its end only on reaching it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MemberEnd {
    /// The member's own position. Everything up to here is in the layer.
    pub position: Position,
    /// The end as a time. Later commits are not in the layer.
    pub at: Hlc,
}

impl MemberEnd {
    /// Combines the ends of two parts of a member. The layer contains everything up to the earlier
    /// position, and nothing after the later time.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            position: self.position.min(other.position),
            at: self.at.max(other.at),
        }
    }
}

/// The result of settling one database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettledDatabase {
    /// The database's end.
    pub end: MemberEnd,
    /// The database's relations in the layer, as of that end.
    ///
    /// A relation's definition is either empty, because the catalog file has it, or encodes
    /// [`HeldRows`]. The definition of the database itself encodes [`MissingObjects`]. A missing
    /// database is recorded as dropped at its creation.
    pub relations: Vec<Relation>,
    /// Whether the member retains its history from that end on, so that an incremental can follow.
    pub keeps_history: bool,
}

/// The amount of a relation's data that a layer stores in its database's shared objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldRows {
    /// The number of rows.
    pub rows: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

impl HeldRows {
    /// Encodes the counts as the relation's definition in the manifest: `ROWS BYTES`, in decimal.
    #[must_use]
    pub fn definition(self) -> Vec<u8> {
        format!("{} {}", self.rows, self.bytes).into_bytes()
    }

    /// Parses such a definition. Returns `None` for any other format.
    #[must_use]
    pub fn of_definition(definition: &[u8]) -> Option<Self> {
        let (rows, bytes) = std::str::from_utf8(definition).ok()?.split_once(' ')?;
        Some(Self {
            rows: rows.parse().ok()?,
            bytes: bytes.parse().ok()?,
        })
    }
}

/// The requested objects that a layer lacks, each with the reason. Keys are table names, and the
/// empty name means the database itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MissingObjects(pub BTreeMap<String, String>);

impl MissingObjects {
    /// The maximum size of a definition in bytes. The ledger stores it until the manifest is
    /// written.
    const MAX_DEFINITION_BYTES: usize = 16 << 10;
    /// The maximum size of one reason in bytes.
    const MAX_REASON_BYTES: usize = 600;

    /// Encodes the list as the database's definition in the manifest, with a zero byte before each
    /// name and each reason. It is empty if nothing is missing. Long reasons are truncated, and
    /// entries beyond 16 KiB are dropped.
    #[must_use]
    pub fn definition(&self) -> Vec<u8> {
        let mut definition = Vec::new();
        for (name, why) in &self.0 {
            let (why, _) = why.split_at(why.floor_char_boundary(Self::MAX_REASON_BYTES));
            if definition.len() + name.len() + why.len() + 2 > Self::MAX_DEFINITION_BYTES {
                break;
            }
            // A server's names and messages are zero-terminated, so they contain no zero byte.
            for text in [name.as_str(), why] {
                definition.push(0);
                definition.extend_from_slice(text.as_bytes());
            }
        }
        definition
    }

    /// Parses such a definition. Any other format means that nothing is missing.
    #[must_use]
    pub fn of_definition(definition: &[u8]) -> Self {
        let text = std::str::from_utf8(definition).unwrap_or_default();
        let mut texts = text.strip_prefix('\0').unwrap_or_default().split('\0');
        let mut missing = BTreeMap::new();
        while let (Some(name), Some(why)) = (texts.next(), texts.next()) {
            missing.insert(name.to_owned(), why.to_owned());
        }
        Self(missing)
    }
}

#[cfg(test)]
mod tests {
    use super::{HeldRows, MissingObjects};

    #[test]
    fn rows_that_are_held_stand_in_a_definition() {
        let held = HeldRows {
            rows: 20,
            bytes: u64::MAX,
        };
        assert_eq!(HeldRows::of_definition(&held.definition()), Some(held));
        for other in [&b""[..], b"20", b"{\"rows\": 1}", b"1 2 3", b"\xff 1"] {
            assert_eq!(HeldRows::of_definition(other), None);
        }
    }

    #[test]
    fn what_is_missing_stands_in_a_definition() {
        let missing = |list: &[(&str, &str)]| {
            let pairs = list.iter();
            MissingObjects(
                pairs
                    .map(|(name, why)| ((*name).into(), (*why).into()))
                    .collect(),
            )
        };
        for some in [
            missing(&[]),
            missing(&[("", "its files are damaged")]),
            missing(&[("public.a b", "invalid page"), ("public.é", "")]),
        ] {
            assert_eq!(MissingObjects::of_definition(&some.definition()), some);
            assert_eq!(HeldRows::of_definition(&some.definition()), None);
        }
        for other in [&b""[..], b"20 30", b"{}", b"\xff"] {
            assert_eq!(MissingObjects::of_definition(other), missing(&[]));
        }
        let many = (0..1000).map(|number| (number.to_string(), "é".repeat(600)));
        let kept = MissingObjects(many.collect()).definition();
        assert!(kept.len() <= 16 << 10);
        assert!(MissingObjects::of_definition(&kept).0.len() > 20);
    }
}
