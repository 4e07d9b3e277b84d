//! What a manifest says of a database, so that nobody needs to read its catalog for that.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use crate::{Comparison, Timestamp};

/// The summary of one database in one layer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSummary {
    /// When its final snapshot was ready, by the server's clock. It has no later commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_at: Option<Timestamp>,
    /// Its server's system id and timeline, whatever the source is called.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<(u64, u32)>,
    /// The kinds of objects, other than tables, of which it could not read all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lacks: BTreeSet<String>,
    /// The approximate number of its rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// Its server's major version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_major: Option<u32>,
    /// How the chain compares with the server.
    #[serde(flatten)]
    pub comparison: Comparison,
}

impl DatabaseSummary {
    /// Appends itself to a database's definition, which encodes [`crate::MissingObjects`]: a zero byte
    /// and JSON. A reader of those ignores a name without a reason.
    pub fn append_to(&self, definition: &mut Vec<u8>) {
        if let Ok(json) = serde_json::to_vec(self) {
            definition.push(0);
            definition.extend(json);
        }
    }

    /// Finds it in a database's definition. Layers of older releases have none.
    #[must_use]
    pub fn of_definition(definition: &[u8]) -> Option<Self> {
        let texts = definition.strip_prefix(&[0])?.split(|byte| *byte == 0);
        let (place, last) = texts.enumerate().last()?;
        serde_json::from_slice(last).ok().filter(|_| place % 2 == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MissingObjects;

    #[test]
    fn a_summary_and_missing_objects_share_a_definition() {
        let summary = DatabaseSummary {
            taken_at: Some(Timestamp::from_micros(9)),
            server: Some((u64::MAX, 2)),
            rows: Some(5),
            server_major: Some(17),
            lacks: ["sequences".to_owned()].into(),
            comparison: Comparison {
                equal_at: Some(Timestamp::from_micros(7)),
                mismatches: Vec::new(),
            },
        };
        let some = MissingObjects([("public.t".to_owned(), "{}".to_owned())].into());
        for missing in [MissingObjects::default(), some] {
            let mut definition = missing.definition();
            assert_eq!(DatabaseSummary::of_definition(&definition), None);
            summary.append_to(&mut definition);
            assert_eq!(
                DatabaseSummary::of_definition(&definition).as_ref(),
                Some(&summary)
            );
            assert_eq!(MissingObjects::of_definition(&definition), missing);
        }
    }
}
