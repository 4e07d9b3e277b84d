//! Copies a chain's layers.

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_format::KeyInfoName;
use holdfast_types::{Digest, ErrorCode, Fault, LayerPath};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

use super::{ChainCopier, ObjectToCopy};
use crate::deadline::within;
use crate::layers::data_key;
use crate::layout;
use crate::names::{DataName, PartName};
use crate::store::{CollectionStore, LIST_DEADLINE, damaged};

impl ChainCopier {
    /// Returns the finished layers that the target lacks, in the order in which to commit them.
    ///
    /// # Errors
    /// A store's error.
    pub async fn missing_layers(&self) -> Result<Vec<LayerPath>, Fault> {
        let full = self.full.as_str();
        let mut layers = self.from.list_layers(full).await?;
        let present = match self.to.list_layers(full).await {
            Err(fault) if fault.code == ErrorCode::NotFound => return Ok(layers),
            listed => BTreeSet::from_iter(listed?),
        };
        if self.to.is_shed(full).await? {
            return Ok(Vec::new());
        }
        // The entry in the index is the last object of a layer.
        let index = layout::index_of(full);
        let (wanted, indexed) = (self.from.index(&index).await?, self.to.index(&index).await?);
        layers.retain(|it| {
            !present.contains(it) || wanted.contains_key(it) && !indexed.contains_key(it)
        });
        Ok(layers)
    }

    /// Returns the objects of a layer that the target lacks, sorted by key.
    ///
    /// # Errors
    /// `Corrupted` or `NotFound` if its manifest or file list is damaged, or else a store's error.
    pub async fn missing_objects(&self, path: &LayerPath) -> Result<Vec<ObjectToCopy>, Fault> {
        let (mut objects, mut present) = (Vec::new(), Vec::new());
        for number in 0..self.places.len() {
            let (from, to) = self.stores(number)?;
            present.push(BTreeMap::from_iter(to.list_content(path).await?));
            let mut listed = from.list_descriptors(path).await?;
            if !self.is_readable {
                listed.extend(from.list_content(path).await?);
            }
            objects.extend(
                listed
                    .into_iter()
                    .map(|(at, length)| ObjectToCopy::listed(number, at, length)),
            );
        }
        if self.is_readable {
            objects.extend(self.read_file_list(path).await?);
        }
        objects.retain(|it| {
            present.get(it.store).and_then(|there| there.get(&it.at)) != Some(&it.length.0)
        });
        objects.sort_by(|one, other| one.key().cmp(other.key()));
        Ok(objects)
    }

    async fn read_file_list(&self, path: &LayerPath) -> Result<Vec<ObjectToCopy>, Fault> {
        let (layer, mut objects) = (self.from.load_layer(path).await?, Vec::new());
        for part in &layer.manifest.parts {
            let (store, at) = (
                self.from.of_store(path, part.store).await?.number(),
                layout::parts(path).join(part.name.as_str()),
            );
            objects.push(ObjectToCopy {
                store,
                at,
                length: part.length,
                digest: Some(part.digest),
            });
        }
        let mut batches = self.from.entries(&layer);
        while let Some(entries) = batches.try_next().await? {
            for entry in entries {
                let store = self.from.of_member(path, entry.member).await?.number();
                objects.push(ObjectToCopy {
                    store,
                    at: data_key(path, &entry),
                    length: entry.object.length,
                    digest: Some(entry.object.digest),
                });
            }
        }
        Ok(objects)
    }

    /// Copies the chain's key info, unless the target has the same or a newer one.
    ///
    /// # Errors
    /// A store's error.
    pub async fn copy_keys(&self) -> Result<(), Fault> {
        let directory = layout::keys(&self.full);
        let present = self.to.list_objects::<KeyInfoName>(&directory).await?;
        let newest = present.into_iter().map(|(name, _)| name).max();
        for (name, _) in self.from.list_objects::<KeyInfoName>(&directory).await? {
            if Some(name) > newest {
                self.copy_record(&directory.clone().join(name.to_string()))
                    .await?;
            }
        }
        Ok(())
    }

    /// Copies what a layer still lacks, and then its manifest. The target must have its parent, and
    /// the chain's keys.
    ///
    /// # Errors
    /// As [`Self::copy_objects`]. `NotFound` if the chain has expired in either collection.
    pub async fn commit_layer(&self, path: &LayerPath) -> Result<(), Fault> {
        self.copy_objects(&self.missing_objects(path).await?)
            .await?;
        let is_own = |at: &Path| layout::indexed(at).is_some_and(|(of, _)| of == *path);
        let entries = self
            .from
            .list_records(&layout::index_of(&self.full), is_own)
            .await?;
        let mut recorded = None;
        if let Some(entry) = entries.first() {
            let body = self.from.get_parsed(entry, Ok).await?;
            recorded = String::from_utf8_lossy(&body)
                .lines()
                .find_map(|line| line.strip_prefix("manifest ")?.parse::<Digest>().ok());
        }
        // An expiry removes the manifest first. While it is there, the listings have missed nothing.
        let at = layout::manifest(path);
        let check = |bytes: Bytes| match recorded {
            Some(digest) if digest != Digest::of(&bytes) => {
                Err(damaged(&at, "its digest is not the one in the index"))
            }
            _ => Ok(bytes),
        };
        let manifest = self.from.get_parsed(&at, check).await?;
        self.to.check_not_expired(&self.full).await?;
        self.copy_record(&layout::claim(path)).await?;
        self.to.put_once(&at, vec![manifest]).await?;
        let mut pointers = Vec::new();
        if path.incremental.is_none() {
            pointers = self
                .from
                .list_records(&Path::from(layout::LATEST), |at| {
                    layout::points_to(at, &self.full)
                })
                .await?;
        }
        for at in pointers.iter().chain(&entries) {
            self.copy_record(at).await?;
        }
        Ok(())
    }
}

impl CollectionStore {
    /// Lists a layer's data objects and the parts of its file list in this store, with their lengths.
    async fn list_content(&self, path: &LayerPath) -> Result<Vec<(Path, u64)>, Fault> {
        let (data, parts) = (layout::data(path), layout::parts(path));
        let objects = self.list_objects::<DataName>(&data).await?.into_iter();
        let mut found = Vec::from_iter(
            objects.map(|(name, length)| (data.clone().join(name.to_string()), length)),
        );
        let objects = self.list_objects::<PartName>(&parts).await?.into_iter();
        found.extend(objects.map(|(name, length)| (parts.clone().join(name.to_string()), length)));
        Ok(found)
    }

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

    async fn list_records(
        &self,
        directory: &Path,
        is_wanted: impl Fn(&Path) -> bool,
    ) -> Result<Vec<Path>, Fault> {
        let objects = self.list_directory(directory).await?.objects.into_iter();
        Ok(objects
            .filter(|meta| meta.size > 0 && is_wanted(&meta.location))
            .map(|meta| meta.location)
            .collect())
    }
}
