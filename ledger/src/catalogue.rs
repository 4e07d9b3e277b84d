//! The cluster's own record of the layers that it has written. The collections are authoritative.

use std::collections::BTreeMap;

use holdfast_types::{
    ByteCount, DatabaseName, Digest, Hlc, JobId, LayerPath, MemberName, ParentLayer, RowCount,
    SourceName, Target, Timestamp, added,
};
use serde::{Deserialize, Serialize};

/// A committed layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayerRecord {
    /// The collection's URI.
    pub collection: String,
    /// Its path in the collection.
    pub path: LayerPath,
    /// The layer that it continues; `None` for a full.
    pub parent: Option<ParentLayer>,
    /// The source that it holds.
    pub source: SourceName,
    /// The databases or tables that it covers.
    pub target: Target,
    /// How many stores it is spread over.
    pub stores: u16,
    /// Exclusive start: the parent's end; `None` for a full.
    pub start: Option<Hlc>,
    /// Inclusive end.
    pub end: Hlc,
    /// Whether every version in the window is kept.
    pub history: bool,
    /// Whether its members retain history from its end on, which only its job could determine. If
    /// not, no incremental can follow.
    pub keeps_history: bool,
    /// The job that wrote it.
    pub job: JobId,
    /// Digest of its manifest.
    pub manifest: Digest,
    pub manifest_length: ByteCount,
    /// Rows (versions) in its objects.
    pub rows: RowCount,
    /// Bytes of keys and values before compression.
    pub logical: ByteCount,
    /// Stored bytes of its objects.
    pub stored: ByteCount,
    /// The number of its objects.
    pub objects: u64,
    /// When it was committed.
    pub committed_at: Timestamp,
    /// How its databases compare with their servers. Only a chain's newest backup keeps this.
    #[serde(
        default,
        with = "holdfast_types::added",
        skip_serializing_if = "holdfast_types::added::is_default"
    )]
    pub comparisons: Vec<ComparedDatabase>,
    /// The time until which it has every database. `None`: not recorded, or that is its end.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub complete_until: Option<Hlc>,
}

/// What a chain's comparisons of one database have found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedDatabase {
    pub member: MemberName,
    pub database: DatabaseName,
    /// See [`holdfast_types::Comparison::equal_at`].
    pub equal_at: Option<Timestamp>,
    /// When a layer last found a difference, and mended it.
    pub differed_at: Option<Timestamp>,
}

/// All layers, by collection and path.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Catalogue {
    collections: BTreeMap<String, BTreeMap<LayerPath, LayerRecord>>,
}

impl Catalogue {
    /// Iterates over all layers.
    pub fn iter(&self) -> impl Iterator<Item = &LayerRecord> {
        self.collections.values().flat_map(BTreeMap::values)
    }

    /// Returns the collections that hold a layer.
    pub fn collections(&self) -> impl Iterator<Item = &str> {
        self.collections.keys().map(String::as_str)
    }

    /// Returns the layers of a collection, sorted by path.
    pub fn of_collection(&self, collection: &str) -> impl DoubleEndedIterator<Item = &LayerRecord> {
        self.collections
            .get(collection)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// Returns the layer at a path.
    #[must_use]
    pub fn layer(&self, collection: &str, path: &LayerPath) -> Option<&LayerRecord> {
        self.collections.get(collection)?.get(path)
    }

    /// Returns the known layers of the chain whose full is in `subdir`, sorted by end and then by
    /// start. Among layers with the same end, the last is the original and the others are
    /// compactions.
    #[must_use]
    pub fn chain(&self, collection: &str, subdir: &str) -> Vec<&LayerRecord> {
        let Some(layers) = self.collections.get(collection) else {
            return Vec::new();
        };
        let mut chain: Vec<_> = layers
            .range(LayerPath::full(subdir)..)
            .take_while(|(path, _)| path.full == subdir)
            .map(|(_, layer)| layer)
            .collect();
        chain.sort_by_key(|layer| (layer.end, layer.start));
        chain
    }

    /// Returns the newest known layer of a chain, which the next incremental continues.
    #[must_use]
    pub fn newest(&self, collection: &str, subdir: &str) -> Option<&LayerRecord> {
        self.chain(collection, subdir).pop()
    }

    /// Removes the layers of a chain, or only its incrementals. Returns the jobs that wrote them.
    pub(crate) fn remove_chain(
        &mut self,
        collection: &str,
        subdir: &str,
        keeps_full: bool,
    ) -> Vec<JobId> {
        let Some(layers) = self.collections.get_mut(collection) else {
            return Vec::new();
        };
        let mut jobs = Vec::new();
        layers.retain(|path, layer| {
            let stays = path.full != subdir || keeps_full && path.incremental.is_none();
            if !stays {
                jobs.push(layer.job);
            }
            stays
        });
        if layers.is_empty() {
            self.collections.remove(collection);
        }
        jobs
    }

    /// Inserts a layer, unless it already exists.
    pub(crate) fn insert(&mut self, mut layer: LayerRecord) {
        let parent = layer
            .parent
            .as_ref()
            .filter(|_| !layer.comparisons.is_empty());
        let parent = parent.and_then(|parent| {
            self.collections
                .get_mut(&layer.collection)?
                .get_mut(&parent.path)
        });
        for earlier in parent
            .map(|parent| std::mem::take(&mut parent.comparisons))
            .into_iter()
            .flatten()
        {
            let mut own = layer.comparisons.iter_mut();
            if let Some(own) = own.find(|compared| {
                compared.member == earlier.member && compared.database == earlier.database
            }) {
                own.differed_at = own.differed_at.or(earlier.differed_at);
            }
        }
        self.collections
            .entry(layer.collection.clone())
            .or_default()
            .entry(layer.path.clone())
            .or_insert(layer);
    }
}
