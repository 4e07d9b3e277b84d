//! Notices a source that goes through a chain layer by layer, and reads the other layers side by side.
//!
//! For example, a restore asks for the changed rows of the first incremental, and then of the second. At the third, those
//! of all its neighbours are fetched into the store's cache. So no source has to say what it will need.

use futures::{StreamExt, stream};
use holdfast_collection::LAYERS_AT_ONCE;
use holdfast_types::{Fault, ObjectKind, RelationId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

use super::listing::LayerMember;
use crate::task::layers::JobLayers;

/// The neighbouring layers that are read ahead together. Their small objects fit into the cache.
const GROUP: usize = 2 * LAYERS_AT_ONCE;

/// More objects of a series in one layer are rows of a large table, beside which a round trip is short.
const MAX_OBJECTS: usize = 16;

/// Objects that serve the same purpose in each layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Series {
    Catalogs,
    Objects(RelationId, ObjectKind),
}

impl Series {
    /// Returns after how many layers a reader is taken to go through all. Many only compare the objects of two.
    fn patience(self) -> usize {
        match self {
            Self::Catalogs => 2,
            Self::Objects(..) => 3,
        }
    }
}

#[derive(Debug, Default)]
struct SeriesReads {
    layers: BTreeSet<usize>,
    fetched_groups: BTreeSet<usize>,
}

/// What the tasks of a job have read, by member and series.
#[derive(Debug, Default)]
pub(in crate::task) struct ReadAhead(Mutex<BTreeMap<(u16, Series), SeriesReads>>);

impl ReadAhead {
    /// Records a read, and returns whether the layer's group is to be fetched now.
    fn note(&self, at: LayerMember, series: Series) -> bool {
        let mut all = self.0.lock();
        let reads = all.entry((at.member, series)).or_default();
        reads.layers.insert(at.layer);
        reads.layers.len() >= series.patience() && reads.fetched_groups.insert(at.layer / GROUP)
    }
}

impl JobLayers {
    /// Is called before an object of a series is read.
    pub(super) async fn read_ahead(&self, at: LayerMember, series: Series) {
        if !self.store.is_cached() || !self.read_ahead.note(at, series) {
            return;
        }
        let layer = self.layers.get(at.layer);
        let Some(member) = layer.and_then(|own| own.manifest.members.get(usize::from(at.member)))
        else {
            return;
        };
        let group = (at.layer / GROUP * GROUP..self.layers.len()).take(GROUP);
        let group = group.filter_map(|layer| self.layer_member(layer, &member.name).ok());
        let fetches: Vec<_> = group.map(|at| self.fetch(at, series)).collect();
        // Whoever needs a damaged object will meet its error.
        stream::iter(fetches)
            .buffer_unordered(LAYERS_AT_ONCE)
            .count()
            .await;
    }

    async fn fetch(&self, at: LayerMember, series: Series) -> Result<(), Fault> {
        let Series::Objects(relation, kind) = series else {
            return self.read_catalogs(at).await.map(drop);
        };
        let mut objects = self.objects_of(at, relation).await?;
        objects.retain(|object| object.kind() == kind);
        if objects.len() <= MAX_OBJECTS {
            let path = &self.layers[at.layer].manifest.path;
            let store = self.store.of_member(path, at.member).await?;
            let fetches = objects.iter().map(|object| store.read_ahead(path, object));
            futures::future::join_all(fetches).await;
        }
        Ok(())
    }
}
