//! What a layer found when it compared its chain with the server.

use serde::{Deserialize, Serialize};

use crate::{ChainKey, LayerPath, RelationId, Timestamp};

/// The result of the comparisons of one database, as of one layer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// Each table was found equal at this time or later. `None` until all were compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub equal_at: Option<Timestamp>,
    /// The tables that differed. The layer has mended them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mismatches: Vec<Mismatch>,
}

/// A period in which the chain may have other rows of a table than the server had.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mismatch {
    /// The table, or its database if this stands for all of its tables.
    pub relation: RelationId,
    /// Its name when the difference was found.
    pub name: String,
    /// The last layer at which it was found equal, if the chain has one.
    pub equal: Option<LayerEnd>,
    /// The layer that found the difference, and is right again.
    pub mended: LayerEnd,
    /// Whether this only concerns the complete points that carried the table across DDL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_carried: bool,
}

/// The end of a database in a layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LayerEnd {
    /// The exclusive position in the server's log.
    pub position: u64,
    /// The time by the server's clock.
    pub time: Timestamp,
}

/// The full backup that ends a chain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextFull {
    /// Its place in the same collection. Its manifest is written a moment after the job starts.
    pub path: LayerPath,
    /// The key of its own chain, if that is encrypted.
    pub key: Option<ChainKey>,
}
