//! What a complete point stores, as JSON. Its catalog is a layer's, in which a table that the log
//! covers is `Continued` or `Carried`, and a *scanned* table is `Whole` without objects.

use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_server::layout::{FileNode, Oid, WalPosition};
use holdfast_types::{Fault, RowSum, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::catalog::{LargeObjectParts, RelationStamp, from_json};
use crate::description::SequenceState;

/// The version that is written. Version 1 has no [`PointDetails::sequences`].
pub const VERSION: u32 = 2;

/// If more sequences have moved, the contents are stored again.
const MAX_MOVED_SEQUENCES: usize = 256;

/// The system catalog with the pages of large objects. It is scanned like a table.
pub const PG_LARGEOBJECT: Oid = Oid(2613);

/// The part of a point that segments repeat.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PointDetails {
    pub version: u32,
    pub snapshot: SnapshotIds,
    /// The end of the layer that the log continues.
    pub base_end: WalPosition,
    /// The object with the [`crate::catalog::DatabaseCatalog`].
    pub catalog: String,
    /// The object with the [`PointContents`].
    pub contents: String,
    /// The sums of a few tables, each read in full under the snapshot.
    pub sums: BTreeMap<Oid, RowSum>,
    /// The tables that the log continues by rule, although DDL has touched them. The next layer
    /// confirms that.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub doubted: BTreeSet<Oid>,
    /// The sequences whose values differ from those in the contents.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sequences: BTreeMap<Oid, SequenceState>,
    /// All points from this time on had the same catalog, contents and sequences. They were at most the
    /// recovery point apart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub same_since: Option<Timestamp>,
}

/// The data that the log lacks.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct PointContents {
    pub sequences: Vec<SequenceValue>,
    /// The number and the descriptions of the large objects. Their pages are among the tables.
    pub large_objects: LargeObjectParts,
    /// The server's block size, in bytes.
    pub page_bytes: u64,
    pub tables: BTreeMap<Oid, ScannedTable>,
    /// The names of the objects that pieces refer to.
    pub objects: BTreeMap<u32, String>,
}

/// The rows of a table that the log does not cover.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScannedTable {
    pub file_node: FileNode,
    pub stamp: RelationStamp,
    /// Whether each row's address is its real place in the table's file. Otherwise the addresses
    /// only number the rows.
    pub has_addresses: bool,
    pub rows: u64,
    /// A full copy, and then the copies of what changed.
    pub copies: Vec<TableCopy>,
}

/// Some ranges of a table under one snapshot. See [`crate::scanned_rows`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableCopy {
    /// The number of times that copies were merged into this one.
    pub level: u8,
    /// The snapshot's oldest running transaction.
    pub xmin: u64,
    /// The ranges of pages that it covers.
    pub ranges: Vec<Range<u32>>,
    /// The bytes of the copy's records. A piece may end in the middle of a record.
    pub pieces: Vec<Piece>,
}

/// A part of an object, which several copies may share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    pub object: u32,
    pub bytes: Range<usize>,
}

impl TableCopy {
    pub fn bytes(&self) -> u64 {
        self.pieces
            .iter()
            .map(|piece| piece.bytes.len() as u64)
            .sum()
    }
}

impl PointDetails {
    /// Records the present values of the `stored` sequences. Returns `false` instead if they differ too much.
    pub fn move_sequences(&mut self, stored: &[SequenceValue], present: &[SequenceValue]) -> bool {
        let moved = stored.iter().zip(present).filter(|(old, new)| old != new);
        self.sequences = moved
            .map(|(_, sequence)| (sequence.oid, (sequence.last_value, sequence.is_called)))
            .collect();
        let mut result = stored.to_vec();
        self.update_sequences(&mut result);
        let fits = result == present && self.sequences.len() <= MAX_MOVED_SEQUENCES;
        if !fits {
            self.sequences.clear();
        }
        self.version = VERSION;
        fits
    }

    /// Gives the sequences of the contents their values at this point.
    pub fn update_sequences(&self, sequences: &mut [SequenceValue]) {
        for sequence in sequences {
            if let Some(value) = self.sequences.get(&sequence.oid) {
                (sequence.last_value, sequence.is_called) = *value;
            }
        }
    }

    /// Decodes the details of any version.
    ///
    /// # Errors
    /// `Corrupted` if they are malformed. `Unsupported` if a newer release wrote them.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        match crate::catalog::field(bytes, "version")? {
            ..=VERSION => from_json(bytes),
            newer => {
                let message = format!("the log has a complete point of version {newer}");
                Err(Fault::unsupported(message)
                    .hint("use the version of Holdfast that wrote it, or a newer one"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    const VERSION_1: &str = include_str!("../../../../tests/compat/postgres-point-v1.json");

    #[test]
    fn version_1_is_read_and_written() {
        let both: [serde_json::Value; 2] = serde_json::from_str(VERSION_1).expect("JSON");
        let details = PointDetails::decode(both[0].to_string().as_bytes()).expect("details");
        let contents: PointContents = from_json(both[1].to_string().as_bytes()).expect("contents");
        assert!(details.snapshot.sees(741) && !details.snapshot.sees(740));
        let copies = &contents.tables[&Oid(16400)].copies;
        assert_eq!(
            copies.iter().map(TableCopy::bytes).collect::<Vec<_>>(),
            [90, 47]
        );
        assert_eq!(
            serde_json::json!([details, contents]),
            serde_json::json!(both)
        );
    }

    #[test]
    fn version_2_has_the_sequences_that_moved() {
        let kept = include_str!("../../../../tests/compat/postgres-point-v2.json");
        let (mut details, contents): (PointDetails, PointContents) =
            from_json(VERSION_1.as_bytes()).expect("a point");
        let later = PointDetails::decode(kept.as_bytes()).expect("details");
        let mut present = contents.sequences.clone();
        later.update_sequences(&mut present);
        assert_eq!(present[0].last_value, 99);
        assert!(details.move_sequences(&contents.sequences, &present));
        details.same_since = Some(Timestamp::from_micros(1_700_000_000_000_000));
        assert_eq!(details, later);
        present[0].increment += 1;
        assert!(!details.move_sequences(&contents.sequences, &present));
    }

    #[test]
    fn a_newer_version_is_rejected() {
        let fault = PointDetails::decode(br#"{"version":3}"#).expect_err("newer");
        assert_eq!(fault.code, ErrorCode::Unsupported);
    }
}
