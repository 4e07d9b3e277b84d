//! Copies a chain's layers.

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use futures::try_join;
use holdfast_format::KeyInfoName;
use holdfast_types::{ErrorCode, Fault, LayerPath};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

use super::{ChainCopier, FirstDamage, ObjectToCopy};
use crate::deadline::within;
use crate::error::is_damage;
use crate::expiry::is_content;
use crate::inventory::Inventory;
use crate::layout;
use crate::names::DataName;
use crate::store::{CollectionStore, LIST_DEADLINE};

/// The number of layers that are prepared side by side for their commits.
const LAYERS_IN_GROUP: usize = 16;

impl ChainCopier {
    /// Returns the layers that the target should have, in the order in which to commit them. That
    /// includes those that the first collection has lost.
    ///
    /// # Errors
    /// A store's error.
    pub async fn list_layers(&self) -> Result<Vec<LayerPath>, Fault> {
        let mut layers = self.from.list_known_layers(&self.full).await?;
        if self.to.is_shed(&self.full).await? {
            layers.retain(|path| path.incremental.is_none());
        }
        Ok(layers.into_iter().collect())
    }

    /// Returns the layers of which the target lacks anything, in the same order. It compares
    /// listings, at one request for a thousand objects.
    ///
    /// # Errors
    /// A store's error.
    pub async fn find_incomplete_layers(&self) -> Result<Vec<LayerPath>, Fault> {
        let full = self.full.as_str();
        let layers = self.list_layers().await?;
        let mut manifests = BTreeSet::new();
        let mut lacking = BTreeSet::new();
        for number in 0..self.places.len() {
            let (from, to) = self.stores(number)?;
            for root in [Path::from(full), layout::incrementals(full)] {
                let present = to.list_below(&root).await?;
                for (at, meta) in from.list_below(&root).await? {
                    if present
                        .get(&at)
                        .is_none_or(|copied| copied.size != meta.size)
                    {
                        lacking.insert(at);
                    }
                }
                let is_manifest = |at: &Path| at.filename() == Some(layout::MANIFEST);
                manifests.extend(present.into_keys().filter(is_manifest));
            }
        }
        let wanted = self.from.list_index_entries(full).await?;
        let indexed = self.to.list_index_entries(full).await?;
        let mut incomplete = Vec::new();
        for path in layers {
            let directory = layout::layer(&path);
            let manifest = layout::manifest(&path);
            let is_committed = manifests.contains(&manifest)
                && !lacking.contains(&manifest)
                && (indexed.contains_key(&path) || !wanted.contains_key(&path));
            let is_own = |at: &Path| at.prefix_matches(&directory) && is_content(at, full);
            // The listings may differ by objects that the layer does not need.
            if !is_committed || lacking.iter().any(is_own) && self.lacks_objects(&path).await? {
                incomplete.push(path);
            }
        }
        Ok(incomplete)
    }

    async fn lacks_objects(&self, path: &LayerPath) -> Result<bool, Fault> {
        if path.incremental.is_none() && !self.find_missing_keys().await?.is_empty() {
            return Ok(true);
        }
        match self.missing_objects(path).await {
            Err(fault) if is_damage(&fault) => Ok(true),
            listed => Ok(!listed?.is_empty()),
        }
    }

    /// Returns a layer's inventory from whichever collection still has it.
    pub(super) async fn read_inventory(
        &self,
        path: &LayerPath,
    ) -> Result<Option<Inventory>, Fault> {
        match self.from.read_inventory(path).await {
            Err(fault) if is_damage(&fault) => match self.to.read_inventory(path).await {
                Err(other) if is_damage(&other) => Err(fault),
                read => read,
            },
            read => read,
        }
    }

    /// Returns whether a layer's objects are compared with their digests.
    ///
    /// # Errors
    /// A store's error.
    pub async fn checks_digests(&self, path: &LayerPath) -> Result<bool, Fault> {
        Ok(self.is_readable || self.from.head(&layout::inventory(path)).await?.is_some())
    }

    /// Returns the objects of a layer that the target lacks, sorted by key.
    ///
    /// # Errors
    /// `Corrupted` or `NotFound` if its manifest or file list is damaged, or else a store's error.
    pub async fn missing_objects(&self, path: &LayerPath) -> Result<Vec<ObjectToCopy>, Fault> {
        let inventory = self.read_inventory(path).await?;
        let mut objects = BTreeMap::new();
        let mut present = Vec::new();
        for number in 0..self.places.len() {
            let (from, to) = self.stores(number)?;
            let (mut there, their_descriptors, mut listed, descriptors) = try_join!(
                Box::pin(to.list_content(path)),
                Box::pin(to.list_descriptors(path)),
                Box::pin(from.list_content(path)),
                Box::pin(from.list_descriptors(path))
            )?;
            there.extend(their_descriptors);
            present.push(there);
            if let Some(inventory) = &inventory {
                listed.retain(|at, _| {
                    inventory.objects.contains_key(at) || is_key_index(path, at, inventory)
                });
            }
            listed.extend(descriptors);
            for (at, length) in listed {
                objects.insert(at.clone(), ObjectToCopy::listed(number, at, length));
            }
        }
        for (at, stored) in inventory.unwrap_or_default().objects {
            // The first collection may have lost it. Copying it then fails, and names it.
            let has_object = |there: &BTreeMap<Path, u64>| there.get(&at) == Some(&stored.length.0);
            let store = match objects.get(&at) {
                Some(listed) => listed.store,
                None => present.iter().position(has_object).unwrap_or_default(),
            };
            let object = ObjectToCopy {
                store,
                at: at.clone(),
                length: stored.length,
                digest: Some(stored.digest),
            };
            objects.insert(at, object);
        }
        let is_missing = |object: &ObjectToCopy| {
            present
                .get(object.store)
                .and_then(|there| there.get(&object.at))
                != Some(&object.length.0)
        };
        Ok(objects.into_values().filter(is_missing).collect())
    }

    /// Returns the chain's key info objects that are newer than all of the target's.
    async fn find_missing_keys(&self) -> Result<Vec<Path>, Fault> {
        let directory = layout::keys(&self.full);
        let present = self.to.list_objects::<KeyInfoName>(&directory).await?;
        let listed = self.from.list_objects::<KeyInfoName>(&directory).await?;
        let newest = present.iter().map(|(name, _)| *name).max();
        let missing = listed
            .into_iter()
            .filter(|entry| Some(entry.0) >= newest && !present.contains(entry));
        Ok(missing
            .map(|(name, _)| directory.clone().join(name.to_string()))
            .collect())
    }

    /// Copies the chain's key info, and completes the layers in order. If one cannot be completed,
    /// the target records that it lacks that one and the later ones.
    ///
    /// # Errors
    /// The first damage, after all layers were tried. `NotFound` if the chain has expired in either
    /// collection. Otherwise a store's error.
    pub async fn commit_layers(&self, layers: &[LayerPath]) -> Result<(), Fault> {
        for at in self.find_missing_keys().await? {
            self.copy_record(&at).await?;
        }
        let entries = self.from.list_index_entries(&self.full).await?;
        let mut damage = FirstDamage::default();
        for group in layers.chunks(LAYERS_IN_GROUP) {
            let is_clear = damage.is_clear();
            let prepare = |path| self.prepare_if(is_clear, path, entries.get(path));
            let prepared = join_all(group.iter().map(prepare)).await;
            let mut committed = Vec::new();
            // Only the manifests are written one after the other.
            for (path, prepared) in group.iter().zip(prepared) {
                if damage.is_clear() || self.to.has_manifest(path).await? {
                    let outcome = Box::pin(self.put_manifest(path, prepared)).await;
                    let outcome =
                        outcome.map_err(|fault| fault.context(format_args!("layer {path}")));
                    committed.extend(damage.note(outcome)?.map(|()| path));
                }
                if !damage.is_clear() && !self.to.has_manifest(path).await? {
                    self.to
                        .record_lacking_layer(path, entries.get(path))
                        .await?;
                }
            }
            let announce = |path| Box::pin(self.copy_pointers(path, entries.get(path)));
            for outcome in join_all(committed.into_iter().map(announce)).await {
                damage.note(outcome)?;
            }
        }
        damage.into_result()
    }

    /// Checks that the target's layers form one chain, and that it has the key info that they need.
    ///
    /// # Errors
    /// The damage, or else a store's error.
    pub async fn check_links(&self) -> Result<(), Fault> {
        self.to.check_links(&self.full).await
    }

    /// Copies all that a layer's manifest needs, unless the layer follows damage and the target lacks it. Returns the
    /// manifest, if that is still to be written. `entry` is the layer's key in the index.
    async fn prepare_if(
        &self,
        is_clear: bool,
        path: &LayerPath,
        entry: Option<&Path>,
    ) -> Result<Option<Bytes>, Fault> {
        if !is_clear && !self.to.has_manifest(path).await? {
            return Ok(None);
        }
        let missing = Box::pin(self.missing_objects(path)).await?;
        Box::pin(self.copy_objects(&missing)).await?;
        self.to.check_not_expired(&self.full).await?;
        let records = [
            layout::scope(path),
            layout::census(path),
            layout::inventory(path),
        ];
        try_join_all(records.iter().map(|at| self.copy_signed(at))).await?;
        Box::pin(self.fetch_manifest(path, entry)).await
    }

    async fn copy_signed(&self, at: &Path) -> Result<(), Fault> {
        if self.to.read_signed(at).await?.is_none()
            && let Some(text) = self.from.read_signed(at).await?
        {
            self.to.make_way(at).await?;
            self.to.put_signed(at, &text).await?;
        }
        Ok(())
    }

    async fn fetch_manifest(
        &self,
        path: &LayerPath,
        entry: Option<&Path>,
    ) -> Result<Option<Bytes>, Fault> {
        let is_damaged = match self.to.read_stored_manifest(path, entry).await {
            Ok(_) => return Ok(None),
            Err(fault) if fault.code == ErrorCode::NotFound => false,
            Err(fault) if is_damage(&fault) => true,
            Err(fault) => return Err(fault),
        };
        // An expiry removes the manifest first. While it is there, the listings have missed nothing.
        let manifest = self.from.read_stored_manifest(path, entry).await?;
        self.copy_record(&layout::claim(path)).await?;
        // The damage may be in the entry, which is then copied again.
        if let Some(entry) = entry.filter(|_| is_damaged) {
            self.to.make_way(entry).await?;
        }
        Ok(Some(manifest))
    }

    async fn put_manifest(
        &self,
        path: &LayerPath,
        prepared: Result<Option<Bytes>, Fault>,
    ) -> Result<(), Fault> {
        match prepared? {
            Some(manifest) => {
                self.to
                    .put_or_replace(&layout::manifest(path), manifest)
                    .await
            }
            None => Ok(()),
        }
    }

    /// Copies what leads to a committed layer.
    async fn copy_pointers(&self, path: &LayerPath, entry: Option<&Path>) -> Result<(), Fault> {
        if path.incremental.is_none() {
            let pointers = self.from.list_below(&Path::from(layout::LATEST)).await?;
            for at in pointers.keys() {
                if layout::points_to(at, &self.full) {
                    self.copy_record(at).await?;
                }
            }
        }
        match entry {
            Some(entry) => self.copy_record(entry).await,
            None => Ok(()),
        }
    }
}

/// Whether an object that a layer does not list is the key index of one of its tuple files.
fn is_key_index(path: &LayerPath, at: &Path, inventory: &Inventory) -> bool {
    let Some(Ok(name)) = at.filename().map(str::parse::<DataName>) else {
        return false;
    };
    let file = layout::data(path).join(name.indexed_file().to_string());
    inventory.objects.contains_key(&file)
}

impl CollectionStore {
    /// Lists the descriptors of a layer in this store, with their lengths.
    pub(super) async fn list_descriptors(
        &self,
        path: &LayerPath,
    ) -> Result<Vec<(Path, u64)>, Fault> {
        let at = layout::layer(path);
        let listed = self.retrying(|| {
            within(
                LIST_DEADLINE,
                "listing",
                &at,
                self.objects().list_with_delimiter(Some(&at)),
            )
        });
        let objects = listed
            .await?
            .objects
            .into_iter()
            .map(|meta| (meta.location, meta.size));
        Ok(objects
            .filter(|(at, _)| {
                at.filename()
                    .is_some_and(|name| name.starts_with(layout::PART))
            })
            .collect())
    }
}
