//! Copies a chain to another collection, byte for byte.
//!
//! Nothing is written before all that it needs: a manifest after its objects and its parent, and a
//! segment after the objects that it names. So whatever the copy lists can be restored from it, and a
//! copy that was interrupted continues by skipping what is there.
//!
//! Objects are compared with the digests in their layers' inventories and in segments. An object
//! whose digest is hidden by encryption is found by listing, and read back. The target records what
//! it could not get, so that it does not pass for complete.

mod layers;
mod log;
mod segments;
mod target;

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_format::CatalogFile;
use holdfast_types::{ByteCount, Digest, ErrorCode, Fault, LayerPath, Tier};
use object_store::path::Path;
use std::collections::BTreeMap;

use crate::error::{is_damage, is_refused_removal};
use crate::layout;
use crate::store::{
    CollectionStore, ObjectPurpose, SMALL_AT_ONCE, SMALL_OBJECT, StoredObject, check_length,
};
use crate::uri::StoreLocality;
pub use log::{LogScan, LogToCopy};

/// The number of large objects that one call copies at once.
const AT_ONCE: usize = 3;

/// An object of the collection that is read.
#[derive(Debug, Clone)]
pub struct ObjectToCopy {
    /// The number of its store.
    store: usize,
    at: Path,
    length: ByteCount,
    digest: Option<Digest>,
}

impl ObjectToCopy {
    /// Returns its key, by which objects are sorted.
    #[must_use]
    pub fn key(&self) -> &str {
        self.at.as_ref()
    }

    /// Returns its stored length.
    #[must_use]
    pub fn length(&self) -> ByteCount {
        self.length
    }

    fn listed(store: usize, at: Path, length: u64) -> Self {
        Self {
            store,
            at,
            length: ByteCount(length),
            digest: None,
        }
    }

    fn purpose(&self) -> ObjectPurpose {
        if matches!(self.at.extension(), Some("hfs" | "hft")) {
            ObjectPurpose::Data
        } else {
            ObjectPurpose::Metadata
        }
    }
}

/// The first damage in a series of steps. Damage does not stop the other steps.
#[derive(Debug, Default)]
struct FirstDamage(Option<Fault>);

impl FirstDamage {
    /// Notes the damage of a step, and returns any other error.
    fn note<T>(&mut self, outcome: Result<T, Fault>) -> Result<Option<T>, Fault> {
        match outcome {
            Err(fault) if is_damage(&fault) => {
                self.0.get_or_insert(fault);
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn is_clear(&self) -> bool {
        self.0.is_none()
    }

    fn into_result(self) -> Result<(), Fault> {
        self.0.map_or(Ok(()), Err)
    }
}

/// Copies one chain. Every method may be repeated, dropped, or run by several processes at once.
#[derive(Debug, Clone)]
pub struct ChainCopier {
    from: CollectionStore,
    to: CollectionStore,
    full: String,
    /// For each store that is read, the number of the one that is written.
    places: Vec<usize>,
    /// Whether manifests and segments can be read.
    is_readable: bool,
}

impl ChainCopier {
    /// Prepares to copy the chain of `full`. `from` may have its key. With `merges_localities`, the
    /// data of a locality that has no store in `to` goes to its default store.
    ///
    /// # Errors
    /// `FailedPrecondition` if a locality has no store, or else a store's error.
    pub async fn open(
        from: &CollectionStore,
        to: &CollectionStore,
        full: &str,
        merges_localities: bool,
    ) -> Result<Self, Fault> {
        let tiers = to.location().tiers();
        let mut places = vec![0];
        for number in 1..from.stores() {
            let store = from.numbered(number)?;
            let tier = store.find_tier(full).await?;
            match tiers
                .iter()
                .position(|candidate| Some(candidate) == tier.as_ref())
            {
                Some(place) => places.push(place + 1),
                None if merges_localities => places.push(0),
                None => {
                    let whose = tier.map_or("an unknown locality".to_owned(), |locality| {
                        format!("locality {locality}")
                    });
                    let message = format!(
                        "{} has the data of {whose}, for which {} has no store",
                        store.store_uri(),
                        to.uri()
                    );
                    return Err(Fault::precondition(message).hint("give both stores the same HOLDFAST_LOCALITY, or allow the default store with merge_localities"));
                }
            }
        }
        let is_readable = from.envelope().is_sealed()
            || match from.load_layer_unless_sealed(&LayerPath::full(full)).await {
                // The rest of the chain may be sound, and the target may have the full.
                Err(fault) if is_damage(&fault) => false,
                loaded => loaded?.is_some(),
            };
        Ok(Self {
            from: from.clone(),
            to: to
                .numbered_after(from)
                .with_envelope(from.envelope().clone()),
            full: full.to_owned(),
            places,
            is_readable,
        })
    }

    /// Returns whether the target has removed the chain, or is doing so.
    ///
    /// # Errors
    /// The store's error.
    pub async fn was_removed(&self) -> Result<bool, Fault> {
        Ok(self.to.is_expired(&self.full).await? || self.to.is_removed(&self.full).await?)
    }

    /// Returns the store that is read, and the one that gets its objects.
    fn stores(&self, number: usize) -> Result<(CollectionStore, CollectionStore), Fault> {
        let place = self.places.get(number).copied().unwrap_or_default();
        Ok((self.from.numbered(number)?, self.to.numbered(place)?))
    }

    /// Copies the objects that the target lacks, and returns their bytes.
    ///
    /// # Errors
    /// The first damage, after all objects were tried. Otherwise a store's error.
    pub async fn copy_objects(&self, objects: &[ObjectToCopy]) -> Result<ByteCount, Fault> {
        let copies: Vec<_> = objects
            .iter()
            .map(|object| self.copy_object(object))
            .collect();
        let are_small = objects.iter().all(|object| object.length <= SMALL_OBJECT);
        let at_once = if are_small { SMALL_AT_ONCE } else { AT_ONCE };
        let mut copies = stream::iter(copies).buffer_unordered(at_once);
        let mut damage = FirstDamage::default();
        let mut bytes = ByteCount(0);
        while let Some(copied) = copies.next().await {
            bytes += damage.note(copied)?.unwrap_or_default();
        }
        damage.into_result().map(|()| bytes)
    }

    async fn copy_object(&self, object: &ObjectToCopy) -> Result<ByteCount, Fault> {
        let (from, to) = self.stores(object.store)?;
        let ObjectToCopy { at, length, .. } = object;
        let present = to.head(at).await?.map(|meta| meta.size);
        let Some(digest) = object.digest else {
            // If the lengths differ, the shorter object is the damaged one.
            if present >= Some(length.0) {
                return Ok(ByteCount(0));
            }
            return self.copy_listed(object, present.is_some()).await;
        };
        if present == Some(length.0) {
            return Ok(ByteCount(0));
        }
        let stored = StoredObject {
            length: *length,
            digest,
        };
        let bytes = from.get_exactly(at, stored).await?;
        if present.is_some() {
            to.make_way(at).await?;
        }
        to.put_known(at, vec![bytes], stored, object.purpose())
            .await?;
        Ok(*length)
    }

    /// Copies an object whose digest is unknown. `replaces` says that the target has a part of it.
    async fn copy_listed(&self, object: &ObjectToCopy, replaces: bool) -> Result<ByteCount, Fault> {
        let (from, to) = self.stores(object.store)?;
        let at = &object.at;
        let read = if self.is_readable && at.extension() == Some("hfc") {
            // A catalog file has its own checksum.
            let check = |stored: Bytes| {
                CatalogFile::decode(&from.envelope().open(at.as_ref(), stored.clone())?)?;
                Ok(stored)
            };
            from.get_small(at, check).await
        } else {
            from.get_whole(at, object.length.0).await
        };
        let bytes = match read {
            // It was left by a failed attempt of its job, and has been swept since it was listed.
            Err(fault) if fault.code == ErrorCode::NotFound => return Ok(ByteCount(0)),
            read => read?,
        };
        if replaces {
            to.make_way(at).await?;
        }
        to.put_and_compare(at, bytes, object.purpose()).await?;
        Ok(object.length)
    }

    /// Copies a small object of the default store, if it exists and the target lacks it.
    async fn copy_record(&self, at: &Path) -> Result<(), Fault> {
        let Some(meta) = self.from.head(at).await? else {
            return Ok(());
        };
        let record = ObjectToCopy::listed(0, at.clone(), meta.size);
        self.copy_object(&record).await.map(drop)
    }
}

impl CollectionStore {
    /// Returns the locality whose part of a chain this store has.
    async fn find_tier(&self, full: &str) -> Result<Option<Tier>, Fault> {
        if let Some(StoreLocality::Tier(tier)) = self.store_uri().locality() {
            return Ok(Some(tier.clone()));
        }
        let Some((at, _)) = self.list_descriptors(&LayerPath::full(full)).await?.pop() else {
            return Ok(None);
        };
        let body = self.get_small(&at, Ok).await?;
        Ok(String::from_utf8_lossy(&body)
            .lines()
            .find_map(|line| line.strip_prefix("tier ")?.parse().ok()))
    }

    /// Removes a damaged object of a copy, so that a sound one can take its place. If the store
    /// refuses, the write that follows reports the object.
    async fn make_way(&self, at: &Path) -> Result<(), Fault> {
        if self.head(at).await?.is_none() {
            return Ok(());
        }
        match self.remove(at).await {
            Err(fault) if is_refused_removal(&fault) => Ok(()),
            removed => removed,
        }
    }

    /// Writes a sound metadata object. One with other bytes makes way for it.
    async fn put_or_replace(&self, at: &Path, bytes: Bytes) -> Result<(), Fault> {
        match self.put_once(at, vec![bytes.clone()]).await {
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {
                self.make_way(at).await?;
                self.put_once(at, vec![bytes]).await.map(drop)
            }
            written => written.map(drop),
        }
    }

    /// Writes an object whose digest nothing records, and reads it back.
    async fn put_and_compare(
        &self,
        at: &Path,
        bytes: Bytes,
        purpose: ObjectPurpose,
    ) -> Result<(), Fault> {
        let chunks = vec![bytes];
        let stored = self.digested(&chunks).await;
        self.put_known(at, chunks, stored, purpose).await?;
        let has_class = purpose == ObjectPurpose::Data && self.store_uri().data_class().is_some();
        match self.compare(at, stored).await {
            // An archive class cannot be read back, so only the length is compared.
            Err(fault) if has_class && fault.code == ErrorCode::FailedPrecondition => {
                let length = self.head(at).await?.map_or(0, |meta| meta.size);
                check_length(at, length, stored.length.0)
            }
            // The next copy would take it for a good one. An outage is no reason to remove
            // metadata, because readers may already depend on it.
            Err(fault) if fault.code == ErrorCode::Corrupted || purpose == ObjectPurpose::Data => {
                self.make_way(at).await?;
                Err(fault)
            }
            compared => compared,
        }
    }

    /// Records what a chain that is copied here holds, so that retention needs no key to know.
    ///
    /// # Errors
    /// The store's error.
    pub async fn record_lineage(&self, full: &str, lineage: Digest) -> Result<(), Fault> {
        let at = layout::record(layout::COPIES, full, &lineage.to_string());
        self.default_store()
            .put_once(&at, vec![Bytes::from_static(b"holdfast-copy 1\n")])
            .await
            .map(drop)
    }

    /// Returns the recorded lineages, by chain.
    ///
    /// # Errors
    /// The store's error.
    pub async fn recorded_lineages(&self) -> Result<BTreeMap<String, Digest>, Fault> {
        let read = |at: &Path| {
            layout::read_record(at).and_then(|(full, name)| Some((full, name.parse().ok()?)))
        };
        let listed = self
            .list_directory(&Path::from(layout::COPIES))
            .await?
            .objects;
        Ok(listed
            .iter()
            .filter_map(|meta| read(&meta.location))
            .collect())
    }
}
