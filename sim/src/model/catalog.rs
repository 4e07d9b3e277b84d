//! The catalog file of a model member's layer.

use bytes::Bytes;
use holdfast_postgres::log::changes::ChangePosition;
use holdfast_postgres::server::layout::{Layout, Oid, WalPosition};
use holdfast_source::LayerReader;
use holdfast_types::{Fault, MemberEnd, Relation, RelationId, TableName, Timestamp};
use holdfast_types::{Hlc, Position};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::rows::DATABASE_OID;

/// The source of a table's rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum TableContent {
    /// Page ranges, minus the changed rows.
    Base,
    /// The rows at the end of the previous layer, minus the changed rows.
    Continued,
    /// A full copy that replaces all older data.
    Whole(Option<String>),
}

/// A table in a layer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct TableEntry {
    pub(super) layout: Layout,
    pub(super) content: TableContent,
    pub(super) truncated: Option<ChangePosition>,
    /// The transaction that last changed its definition.
    pub(super) definition: u32,
}

/// One member's layer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Catalog {
    /// The start of the window, inclusive.
    pub(super) start: WalPosition,
    /// The end of the window, exclusive.
    pub(super) end: WalPosition,
    /// The wall time of `end`.
    pub(super) ended_at: Timestamp,
    pub(super) tables: BTreeMap<Oid, TableEntry>,
    /// The objects that contain the changed rows, as of the window's end.
    pub(super) rows: Vec<String>,
    /// Every change in the window, if history is kept.
    pub(super) history: Option<Versions>,
}

/// Every change in a window.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Versions {
    /// The objects that contain all row versions.
    pub(super) objects: Vec<String>,
    /// The positions at which tables were truncated.
    pub(super) truncations: Vec<(Oid, ChangePosition)>,
    /// The commit time of each transaction.
    pub(super) times: Vec<(WalPosition, Timestamp)>,
}

/// The plan for the database.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct DatabasePlan {
    /// The start of the window, inclusive.
    pub(super) start: WalPosition,
    /// Whether the layer has a parent.
    pub(super) continues: bool,
}

/// Encodes a value as JSON.
pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, Fault> {
    serde_json::to_vec(value).map_err(|error| Fault::internal(error.to_string()))
}

/// Decodes a value from JSON.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Fault> {
    serde_json::from_slice(bytes)
        .map_err(|error| Fault::corrupted(format!("the model's catalog: {error}")))
}

/// Returns a table's relation id. [`Oid`] zero stands for the database itself.
pub(super) fn relation_id(oid: Oid) -> RelationId {
    RelationId(u64::from(DATABASE_OID.0) << 32 | u64::from(oid.0))
}

/// Returns the last position before `end`.
pub(super) fn last_before(end: WalPosition) -> Position {
    Position::Lsn(holdfast_types::Lsn {
        lsn: end.0.saturating_sub(1),
        ordinal: u32::MAX,
    })
}

/// Builds a relation of the member.
pub(super) fn relation(
    oid: Oid,
    name: TableName,
    since: WalPosition,
    definition: Vec<u8>,
) -> Relation {
    Relation {
        id: relation_id(oid),
        name,
        created_at: Position::Lsn(holdfast_types::Lsn::at(since.0)),
        dropped_at: None,
        definition,
    }
}

impl Catalog {
    /// Returns the layer's end position and time.
    pub(super) fn settled(&self) -> MemberEnd {
        MemberEnd {
            position: last_before(self.end),
            at: Hlc::at(self.ended_at),
        }
    }

    /// Whether the whole layer precedes `as_of`, which is a time or a log position.
    pub(super) fn is_whole_at(&self, as_of: Option<Position>) -> bool {
        match as_of {
            Some(Position::Hlc(at)) => self.ended_at <= at.wall,
            Some(Position::Lsn(at)) => self.end.0 <= at.lsn,
            _ => true,
        }
    }

    /// Returns the LSN of the first commit after `as_of`, a time or position inside the layer.
    /// Returns `None` if the layer has no history.
    pub(super) fn commit_after(&self, as_of: Option<Position>) -> Option<WalPosition> {
        let versions = self.history.as_ref()?;
        Some(match as_of {
            Some(Position::Lsn(at)) => WalPosition(at.lsn),
            Some(Position::Hlc(at)) => {
                let later = |(_, time): &&(WalPosition, Timestamp)| *time > at.wall;
                let later = versions.times.iter().find(later);
                later.map_or(self.end, |(commit, _)| *commit)
            }
            _ => self.end,
        })
    }

    /// Decodes a catalog file.
    pub(super) fn of(bytes: &Bytes) -> Result<Self, Fault> {
        decode(bytes)
    }

    /// Reads the catalog file of the newest layer.
    pub(super) async fn read_newest(layer_reader: &dyn LayerReader) -> Result<Self, Fault> {
        let newest = layer_reader.layers().saturating_sub(1);
        match layer_reader.catalogs(newest).await?.first() {
            Some(bytes) => Self::of(bytes),
            None => Err(Fault::corrupted("the newest layer has no catalog file")),
        }
    }
}
