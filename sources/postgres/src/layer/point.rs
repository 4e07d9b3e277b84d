//! What a complete point stores, as JSON. Its catalog is a layer's, in which a table that the log
//! covers is `Continued` or `Carried`, and a *scanned* table is `Whole` without objects.

use holdfast_types::{Fault, RowSum};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::catalog::{LargeObjectParts, RelationStamp, from_json};
use crate::log::visibility::Visibility;
use crate::schema::sequences::SequenceValue;
use crate::server::layout::{FileNode, Oid, WalPosition};

/// The newest version of a point.
pub(crate) const VERSION: u32 = 1;

/// The system catalog with the pages of large objects. It is scanned like a table.
pub(crate) const PG_LARGEOBJECT: Oid = Oid(2613);

/// The part of a point that segments repeat.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PointDetails {
    pub(crate) version: u32,
    pub(crate) snapshot: Visibility,
    /// The end of the layer that the log continues.
    pub(crate) base_end: WalPosition,
    /// The object with the [`super::catalog::DatabaseCatalog`].
    pub(crate) catalog: String,
    /// The object with the [`PointContents`].
    pub(crate) contents: String,
    /// The sums of a few tables, each read in full under the snapshot.
    pub(crate) sums: BTreeMap<Oid, RowSum>,
    /// The tables that the log continues by rule, although DDL has touched them. The next layer
    /// confirms that.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) doubted: BTreeSet<Oid>,
}

/// The data that the log lacks.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(crate) struct PointContents {
    pub(crate) sequences: Vec<SequenceValue>,
    /// The number and the descriptions of the large objects. Their pages are among the tables.
    pub(crate) large_objects: LargeObjectParts,
    /// The server's block size, in bytes.
    pub(crate) page_bytes: u64,
    pub(crate) tables: BTreeMap<Oid, ScannedTable>,
    /// The names of the objects that pieces refer to.
    pub(crate) objects: BTreeMap<u32, String>,
}

/// The rows of a table that the log does not cover.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ScannedTable {
    pub(crate) file_node: FileNode,
    pub(crate) stamp: RelationStamp,
    /// Whether the addresses of rows are those in the file. Otherwise they only count the rows.
    pub(crate) has_addresses: bool,
    pub(crate) rows: u64,
    /// A full copy, and then the copies of what changed.
    pub(crate) copies: Vec<TableCopy>,
}

/// Some ranges of a table under one snapshot. See [`super::scanned_rows`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableCopy {
    /// The number of times that copies were merged into this one.
    pub(crate) level: u8,
    /// The snapshot's oldest running transaction.
    pub(crate) xmin: u64,
    /// The ranges of pages that it covers.
    pub(crate) ranges: Vec<Range<u32>>,
    /// Its records, which may be split anywhere.
    pub(crate) pieces: Vec<Piece>,
}

/// A part of an object, which several copies may share.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) object: u32,
    pub(crate) bytes: Range<usize>,
}

impl TableCopy {
    pub(crate) fn bytes(&self) -> u64 {
        self.pieces
            .iter()
            .map(|piece| piece.bytes.len() as u64)
            .sum()
    }
}

impl PointDetails {
    /// Decodes the details of any version.
    ///
    /// # Errors
    /// `Corrupted` if they are malformed. `Unsupported` if a newer release wrote them.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        match super::catalog::field(bytes, "version")? {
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
            Vec::from_iter(copies.iter().map(TableCopy::bytes)),
            [90, 47]
        );
        assert_eq!(
            serde_json::json!([details, contents]),
            serde_json::json!(both)
        );
    }

    #[test]
    fn a_newer_version_is_rejected() {
        let fault = PointDetails::decode(br#"{"version":2}"#).expect_err("newer");
        assert_eq!(fault.code, ErrorCode::Unsupported);
    }
}
