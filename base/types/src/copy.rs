//! Copies of chains in a second collection.

use serde::{Deserialize, Serialize};

use crate::access::CollectionAccess;
use crate::chain_key::ChainKey;
use crate::keep::Keep;
use crate::layer_path::LayerPath;
use crate::locality::Locality;

/// The collection that receives a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyTarget {
    /// The address of its default store.
    pub collection: String,
    /// The access data of its stores.
    pub access: CollectionAccess,
    /// Whether the data of a locality that has no store here may go to the default store.
    pub merges_localities: bool,
}

/// A copy job, which gives a second collection the objects that it lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySpec {
    /// The address of the default store of the collection that is read.
    pub collection: String,
    /// The access data of its stores.
    pub access: CollectionAccess,
    /// The collection that is written.
    pub to: CopyTarget,
    /// The directories of the chains' fulls.
    pub chains: Vec<String>,
    /// The layers that the target lacks, each after the one that it continues.
    pub layers: Vec<LayerPath>,
    /// Whether the chains' logs are copied too, and the whole chains are compared with the target.
    pub copies_logs: bool,
    /// Only workers whose locality contains this run the job.
    pub execution_locality: Locality,
    /// The key of the only chain, with which its objects can be compared with their digests.
    pub encryption: Option<ChainKey>,
}

impl CopySpec {
    /// The maximum number of layers per job, which must fit into one Raft log entry.
    pub const MOST_LAYERS: usize = 5000;
}

/// The second collection that a schedule keeps current.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleCopy {
    /// The collection.
    pub to: CopyTarget,
    /// Its own retention.
    pub keep: Keep,
    /// Whether restore tests read it instead of the first.
    pub is_tested: bool,
}

/// A change to a schedule's copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyChange {
    /// Replaces it.
    Set(ScheduleCopy),
    /// Stops copying. The copied chains stay.
    Drop,
}
