//! Copies a chain to another collection, byte for byte.
//!
//! Nothing is written before all that it needs: a manifest after its objects and its parent, and a
//! segment after the objects that it names. So whatever the copy lists can be restored from it, and a
//! copy that was interrupted continues by skipping what is there.
//!
//! Objects are compared with the digests in their manifests and segments. Without the key of an
//! encrypted chain, those cannot be read. The objects are then found by listing, and read back.

mod layers;
mod log;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_types::{ByteCount, Digest, ErrorCode, Fault, LayerPath, Tier};
use object_store::path::Path;
use std::collections::BTreeMap;

use crate::layout;
use crate::store::{CollectionStore, Purpose, StoredObject};
use crate::uri::StoreLocality;
pub use log::{LogScan, LogToCopy};

/// The number of objects that one call copies at once.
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

    fn purpose(&self) -> Purpose {
        if matches!(self.at.extension(), Some("hfs" | "hft")) {
            Purpose::Data
        } else {
            Purpose::Metadata
        }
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
        let (tiers, mut places) = (to.location().tiers(), vec![0]);
        for number in 1..from.stores() {
            let store = from.numbered(number)?;
            let tier = store.find_tier(full).await?;
            match tiers.iter().position(|it| Some(it) == tier.as_ref()) {
                Some(place) => places.push(place + 1),
                None if merges_localities => places.push(0),
                None => {
                    let whose = tier.map_or("an unknown locality".to_owned(), |it| {
                        format!("locality {it}")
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
            || from
                .load_layer_unless_sealed(&LayerPath::full(full))
                .await?
                .is_some();
        Ok(Self {
            from: from.clone(),
            to: to.numbered_after(from),
            full: full.to_owned(),
            places,
            is_readable,
        })
    }

    /// Returns whether objects are compared with the digests that the chain has of them.
    #[must_use]
    pub fn checks_digests(&self) -> bool {
        self.is_readable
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
    /// `Corrupted` or `NotFound`, naming an object, or else a store's error.
    pub async fn copy_objects(&self, objects: &[ObjectToCopy]) -> Result<ByteCount, Fault> {
        let copies = Vec::from_iter(objects.iter().map(|object| self.copy_object(object)));
        let add = |sum: ByteCount, bytes: ByteCount| async move { Ok(ByteCount(sum.0 + bytes.0)) };
        stream::iter(copies)
            .buffer_unordered(AT_ONCE)
            .try_fold(ByteCount(0), add)
            .await
    }

    async fn copy_object(&self, object: &ObjectToCopy) -> Result<ByteCount, Fault> {
        let ((from, to), ObjectToCopy { at, length, .. }) = (self.stores(object.store)?, object);
        if to.head(at).await?.is_some_and(|meta| meta.size == length.0) {
            return Ok(ByteCount(0));
        }
        if let Some(digest) = object.digest {
            let stored = StoredObject {
                length: *length,
                digest,
            };
            to.put_known(
                at,
                vec![from.get_exactly(at, stored).await?],
                stored,
                object.purpose(),
            )
            .await?;
            return Ok(*length);
        }
        match from.get_whole(at, length.0).await {
            // It was left by a failed attempt of its job, and has been swept since it was listed.
            Err(fault) if fault.code == ErrorCode::NotFound => Ok(ByteCount(0)),
            read => to
                .put_and_compare(at, read?, object.purpose())
                .await
                .map(|()| *length),
        }
    }

    /// Copies a small object of the default store, if it exists.
    async fn copy_record(&self, at: &Path) -> Result<(), Fault> {
        match self.from.get_parsed(at, Ok).await {
            Err(fault) if fault.code == ErrorCode::NotFound => Ok(()),
            read => self.to.put_once(at, vec![read?]).await.map(drop),
        }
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

    /// Writes an object whose digest nothing records, and reads it back.
    async fn put_and_compare(
        &self,
        at: &Path,
        bytes: Bytes,
        purpose: Purpose,
    ) -> Result<(), Fault> {
        let chunks = vec![bytes];
        let stored = self.digested(&chunks).await;
        self.put_known(at, chunks, stored, purpose).await?;
        let compared = self.compare(at, stored).await;
        if compared
            .as_ref()
            .is_err_and(|fault| fault.code == ErrorCode::Corrupted)
        {
            // The next copy would take it for a good one.
            self.remove(at).await?;
        }
        compared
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
