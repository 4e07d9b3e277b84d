//! The objects that a layer needs, and whether a chain still has them all.
//!
//! An encrypted layer hides its file list. So it has a record of the stored names, lengths and
//! digests, with which copies and retention need no key. Anyone who reads the store can compute
//! those.

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_format::{Chain, Envelope, Layer, Manifest};
use holdfast_types::{ByteCount, Digest, ErrorCode, Fault, LayerPath};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use crate::layout;
use crate::names::{DataName, PartName};
use crate::store::{CollectionStore, StoredObject, check_length, damaged};

/// The first line of a record.
const HEAD: &str = "holdfast-inventory 1";

/// The objects of a layer, and the places at which its log continues it.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// Its data objects and the parts of its file list, in whichever store.
    pub(crate) objects: BTreeMap<Path, StoredObject>,
    /// For each member, the position at which a follower starts.
    pub(crate) log_starts: BTreeSet<u64>,
}

impl Inventory {
    fn encode(&self) -> String {
        let mut text = format!("{HEAD}\n");
        // Writing to a string cannot fail.
        for start in &self.log_starts {
            let _ = writeln!(text, "log {start}");
        }
        for (at, object) in &self.objects {
            let name = at.filename().unwrap_or_default();
            let _ = writeln!(text, "{name} {} {}", object.length.0, object.digest);
        }
        text
    }

    fn decode(path: &LayerPath, text: &str) -> Option<Self> {
        let mut lines = text.lines();
        (lines.next()? == HEAD).then_some(())?;
        let mut inventory = Self::default();
        for line in lines {
            let (name, rest) = line.split_once(' ')?;
            if name == "log" {
                inventory.log_starts.insert(rest.parse().ok()?);
                continue;
            }
            let directory = if name.parse::<PartName>().is_ok() {
                layout::parts(path)
            } else {
                name.parse::<DataName>().ok()?;
                layout::data(path)
            };
            let (length, digest) = rest.split_once(' ')?;
            let object = StoredObject {
                length: ByteCount(length.parse().ok()?),
                digest: digest.parse().ok()?,
            };
            inventory.objects.insert(directory.join(name), object);
        }
        Some(inventory)
    }
}

impl CollectionStore {
    /// Records the inventory of a committed layer, if it is encrypted.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_inventory(&self, layer: &Layer) -> Result<(), Fault> {
        if !self.envelope().is_sealed() {
            return Ok(());
        }
        let text = self.read_file_list(layer).await?.encode();
        let at = layout::inventory(&layer.manifest.path);
        self.put_signed(&at, &text).await
    }

    /// Returns a layer's inventory. It is `None` if the layer is encrypted, this handle has no key,
    /// and there is no record. Releases up to 0.3.0 wrote none.
    pub(crate) async fn read_inventory(
        &self,
        path: &LayerPath,
    ) -> Result<Option<Inventory>, Fault> {
        if let Some(layer) = self.load_layer_if_readable(path).await? {
            return self.read_file_list(&layer).await.map(Some);
        }
        let text = self.read_signed(&layout::inventory(path)).await?;
        Ok(text.and_then(|text| Inventory::decode(path, &text)))
    }

    async fn read_file_list(&self, layer: &Layer) -> Result<Inventory, Fault> {
        let manifest = &layer.manifest;
        let mut inventory = Inventory::default();
        let logs = manifest
            .members
            .iter()
            .filter_map(|member| manifest.logs_of(member));
        inventory.log_starts.extend(logs.map(|(start, _)| start));
        for part in &manifest.parts {
            let at = layout::parts(&manifest.path).join(part.name.as_str());
            let stored = StoredObject {
                length: part.length,
                digest: part.digest,
            };
            inventory.objects.insert(at, stored);
        }
        let mut batches = self.entries(layer);
        while let Some(entries) = batches.try_next().await? {
            for entry in entries {
                let at = layout::data(&manifest.path).join(entry.object.name.as_str());
                let stored = StoredObject {
                    length: entry.object.length,
                    digest: entry.object.digest,
                };
                inventory.objects.insert(at, stored);
            }
        }
        Ok(inventory)
    }

    /// Reads a layer's manifest, unless it is encrypted and this handle has no key.
    pub(crate) async fn load_layer_if_readable(
        &self,
        path: &LayerPath,
    ) -> Result<Option<Layer>, Fault> {
        if self.envelope().is_sealed() {
            self.load_layer(path).await.map(Some)
        } else {
            self.load_layer_unless_sealed(path).await
        }
    }

    /// Reads a chain's manifests, unless it is encrypted and this handle has no key.
    ///
    /// # Errors
    /// As [`CollectionStore::load_chain`].
    pub async fn load_chain_if_readable(&self, full: &str) -> Result<Option<Chain>, Fault> {
        match self.load_layer_if_readable(&LayerPath::full(full)).await? {
            Some(_) => self.load_chain(full).await.map(Some),
            None => Ok(None),
        }
    }

    /// Reads a manifest as it is stored, and compares it with the digest in its index `entry`.
    pub(crate) async fn read_stored_manifest(
        &self,
        path: &LayerPath,
        entry: Option<&Path>,
    ) -> Result<Bytes, Fault> {
        let at = layout::manifest(path);
        // The entry has no checksum, so it is read again after a mismatch.
        self.retrying(|| async {
            let recorded = match entry {
                Some(entry) => self.read_indexed_digest(entry).await?,
                None => None,
            };
            let check = |bytes: Bytes| match recorded {
                Some(digest) if digest != Digest::of(&bytes) => {
                    Err(damaged(&at, "its digest is not the one in the index"))
                }
                None if !Envelope::looks_sealed(&bytes) => Manifest::decode(&bytes).map(|_| bytes),
                _ => Ok(bytes),
            };
            self.get_parsed(&at, check).await
        })
        .await
    }

    async fn read_indexed_digest(&self, entry: &Path) -> Result<Option<Digest>, Fault> {
        let body = match self.get_parsed(entry, Ok).await {
            Err(fault) if fault.code == ErrorCode::NotFound => return Ok(None),
            read => read?,
        };
        let body = String::from_utf8_lossy(&body);
        Ok(body
            .lines()
            .find_map(|line| line.strip_prefix("manifest ")?.parse().ok()))
    }

    /// Lists a layer's data objects and the parts of its file list in this handle's store, with
    /// their lengths.
    pub(crate) async fn list_content(
        &self,
        path: &LayerPath,
    ) -> Result<BTreeMap<Path, u64>, Fault> {
        let data = layout::data(path);
        let parts = layout::parts(path);
        let (of_data, of_parts) = futures::try_join!(
            Box::pin(self.list_objects::<DataName>(&data)),
            Box::pin(self.list_objects::<PartName>(&parts))
        )?;
        let mut found = BTreeMap::new();
        for (name, length) in of_data {
            found.insert(data.clone().join(name.to_string()), length);
        }
        for (name, length) in of_parts {
            found.insert(parts.clone().join(name.to_string()), length);
        }
        Ok(found)
    }

    /// Checks that every layer of a chain has its parent, or that the chain has its key info if the
    /// manifests cannot be read.
    pub(crate) async fn check_links(&self, full: &str) -> Result<(), Fault> {
        match self.load_chain_if_readable(full).await? {
            Some(chain) => chain.check_contiguous(),
            None => self.key_info(full).await.map(drop),
        }
    }

    /// Checks that a chain has all its layers, and that they have all their objects with the right
    /// lengths. It needs no key, and reads no data.
    ///
    /// # Errors
    /// An error for which [`is_damage`](crate::is_damage) holds, naming the first missing or
    /// damaged object. Otherwise a store's error.
    pub async fn check_chain_files(&self, full: &str) -> Result<(), Fault> {
        self.check_links(full).await?;
        let entries = self.list_index_entries(full).await?;
        for path in self.list_known_layers(full).await? {
            self.read_stored_manifest(&path, entries.get(&path)).await?;
            let mut present = BTreeMap::new();
            for number in 0..self.stores() {
                present.extend(self.numbered(number)?.list_content(&path).await?);
            }
            let Some(inventory) = self.read_inventory(&path).await? else {
                check_has_content(&path, &present)?;
                continue;
            };
            for (at, object) in &inventory.objects {
                let missing = || Fault::not_found(format!("object {at} is missing"));
                check_length(at, *present.get(at).ok_or_else(missing)?, object.length.0)?;
            }
        }
        Ok(())
    }
}

/// Checks a layer whose inventory is unknown: a full has data and a file list, and no layer has only
/// one of them.
fn check_has_content(path: &LayerPath, present: &BTreeMap<Path, u64>) -> Result<(), Fault> {
    if present.is_empty() && path.incremental.is_some() {
        return Ok(());
    }
    for directory in [layout::data(path), layout::parts(path)] {
        if !present.keys().any(|at| at.prefix_matches(&directory)) {
            let message = format!("the objects in {directory} are missing");
            return Err(Fault::not_found(message));
        }
    }
    Ok(())
}
