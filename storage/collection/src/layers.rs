//! Claims, writes, commits and reads layers in a store.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_format::{
    CatalogFile, Envelope, FramedObject, Layer, Manifest, ManifestEntry, PartRef, PartSummary,
    SpanFileSummary, TupleFileSummary,
};
use holdfast_types::{ByteCount, Digest, ErrorCode, Fault, LayerPath, ObjectKind, ObjectRef};
use object_store::path::Path;

use crate::cache::{MAX_ENTRY, MAX_WHOLE};
use crate::claim::Claim;
use crate::layout;
use crate::names::{DataName, PartName};
use crate::store::{CONCURRENCY, CollectionStore, ObjectPurpose, StoredObject};

/// The length of the magic bytes at the start of a file.
const MAGIC_LENGTH: u64 = 8;

impl CollectionStore {
    /// Claims a layer's directory for a job, before anything is written there. A job may repeat its
    /// own claim.
    ///
    /// # Errors
    /// `AlreadyExists` if the directory contains a finished layer of another job.
    /// `FailedPrecondition` if another job has claimed it. `NotFound` if the chain has expired.
    /// `Unsupported` if the store would let two jobs claim it.
    pub async fn claim(&self, path: &LayerPath, claim: Claim) -> Result<(), Fault> {
        if let Some(layer) = self.find_layer(path).await? {
            let manifest = &layer.manifest;
            return if (manifest.cluster, manifest.job) == (claim.cluster, claim.job) {
                Ok(())
            } else {
                Err(already_there(path, manifest))
            };
        }
        let at = layout::claim(path);
        let body = Bytes::from(claim.encode());
        let store = self.default_store().needing_conditions();
        // Check at least once per chain, because the store or the route to it may have changed.
        let is_checked = path.incremental.is_none() || store.may_ignore_conditions();
        match store.put_once(&at, vec![body]).await {
            Ok(_) if is_checked => store.check_put_once(&at).await?,
            Ok(_) => {}
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {
                let found = self.read_claim(path).await?;
                match found {
                    Some(found) if found == claim => {}
                    Some(found) => return Err(found.taken_error(path)),
                    None => return Err(fault),
                }
            }
            Err(fault) => return Err(fault),
        }
        // Check after writing the claim. A later expiry then sees the claim, and an earlier mark is
        // seen here.
        self.check_not_expired(&path.full).await?;
        self.describe_places(path, claim).await
    }

    /// Returns the claim on a layer's directory, if there is one.
    ///
    /// # Errors
    /// `Corrupted` if it cannot be decoded.
    pub async fn read_claim(&self, path: &LayerPath) -> Result<Option<Claim>, Fault> {
        let at = layout::claim(path);
        match self.get_parsed(&at, |bytes| Claim::decode(&bytes)).await {
            Ok(claim) => Ok(Some(claim)),
            Err(fault) if fault.code == ErrorCode::NotFound => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    /// Writes a finished span file, and returns the reference for checkpoints and manifests. The
    /// file is durable when this returns.
    ///
    /// `chunks` are all bytes of the file in order, and `summary` comes from its writer.
    ///
    /// # Errors
    /// `AlreadyExists` if the name has different content. Otherwise the store's error.
    pub async fn put_data(
        &self,
        path: &LayerPath,
        name: DataName,
        chunks: Vec<Bytes>,
        summary: &SpanFileSummary,
    ) -> Result<ObjectRef, Fault> {
        let object = summary.object_ref(name.to_string());
        self.put_object(path, ObjectKind::Rows, chunks, object)
            .await
    }

    /// Like [`CollectionStore::put_data`], for a tuple file named by [`DataName::tuples`].
    ///
    /// # Errors
    /// As [`CollectionStore::put_data`].
    pub async fn put_tuples(
        &self,
        path: &LayerPath,
        name: DataName,
        chunks: Vec<Bytes>,
        summary: &TupleFileSummary,
    ) -> Result<ObjectRef, Fault> {
        if summary.needs_encryption && !self.envelope().is_sealed() {
            let message = format!("object {name} was written for an encrypted chain");
            return Err(Fault::internal(message));
        }
        let object = summary.object_ref(name.to_string());
        self.put_object(path, ObjectKind::Tuples, chunks, object)
            .await
    }

    /// Like [`CollectionStore::put_data`], for a catalog file named by [`DataName::catalog`].
    ///
    /// # Errors
    /// As [`CollectionStore::put_data`].
    pub async fn put_catalog(
        &self,
        path: &LayerPath,
        name: DataName,
        file: CatalogFile,
    ) -> Result<ObjectRef, Fault> {
        let object = file.object_ref(name.to_string());
        self.put_object(path, ObjectKind::Catalog, vec![file.bytes], object)
            .await
    }

    async fn put_object(
        &self,
        path: &LayerPath,
        kind: ObjectKind,
        chunks: Vec<Bytes>,
        object: ObjectRef,
    ) -> Result<ObjectRef, Fault> {
        if object.kind() != kind {
            return Err(Fault::internal(format!(
                "the kind of object {} does not match its name",
                object.name
            )));
        }
        let at = layout::data(path).join(object.name.as_str());
        let sealed = self.seal(&at, chunks, object.digest).await?;
        let purpose = match kind {
            ObjectKind::Catalog => ObjectPurpose::Metadata,
            _ => ObjectPurpose::Data,
        };
        let stored = self.put_framed(&at, sealed, purpose).await?;
        Ok(ObjectRef {
            length: stored.length,
            digest: stored.digest,
            ..object
        })
    }

    /// Writes a finished part of a layer's file list. It is durable when this returns.
    ///
    /// # Errors
    /// As [`CollectionStore::put_data`].
    pub async fn put_part(
        &self,
        path: &LayerPath,
        name: PartName,
        chunks: Vec<Bytes>,
        summary: &PartSummary,
    ) -> Result<PartRef, Fault> {
        let at = layout::parts(path).join(name.to_string());
        let sealed = self.seal(&at, chunks, summary.digest).await?;
        let stored = self
            .put_framed(&at, sealed, ObjectPurpose::Metadata)
            .await?;
        Ok(PartRef {
            length: stored.length,
            digest: stored.digest,
            store: u16::try_from(self.number()).unwrap_or(u16::MAX),
            ..summary.part_ref(name.to_string())
        })
    }

    /// Commits a layer. Checks that the parts exist, writes the manifest, and then, for a full, the
    /// pointer to it.
    ///
    /// # Errors
    /// `Corrupted` if a part is missing or has the wrong length. `AlreadyExists` if the directory
    /// contains another layer. `NotFound` if the chain has expired in the meantime. Otherwise the
    /// store's error.
    pub async fn commit_layer(&self, manifest: &Manifest) -> Result<Layer, Fault> {
        let path = &manifest.path;
        let checks = manifest.parts.iter().map(|part| async move {
            let at = layout::parts(path).join(part.name.as_str());
            let store = self.numbered(usize::from(part.store))?;
            let found = store.head(&at).await?;
            match found {
                Some(meta) if meta.size == part.length.0 => Ok(()),
                found => Err(Fault::corrupted(format!(
                    "object {at} has {} bytes and should have {}",
                    found.map_or(0, |meta| meta.size),
                    part.length.0
                ))),
            }
        });
        futures::stream::iter(checks)
            .buffer_unordered(CONCURRENCY)
            .try_collect::<()>()
            .await?;

        self.check_chain_is_there(path).await?;
        let at = layout::manifest(path);
        let clear = manifest.encode()?;
        let digest = Digest::of(&clear);
        let sealed = self.seal(&at, vec![clear], digest).await?;
        let default_store = self.default_store();
        let stored = match default_store
            .put_framed(&at, sealed, ObjectPurpose::Metadata)
            .await
        {
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {
                let found = self.load_layer(path).await?;
                return Err(already_there(path, &found.manifest));
            }
            other => other?,
        };
        if manifest.is_full() {
            let pointer = layout::latest(&path.full, manifest.end);
            default_store
                .put_once(&pointer, vec![Bytes::from(path.full.clone())])
                .await?;
        }
        let (pointer, body) = layout::index(manifest, stored.digest, self.envelope().is_sealed());
        default_store
            .put_once(&pointer, vec![Bytes::from(body)])
            .await?;
        Ok(Layer {
            manifest: manifest.clone(),
            digest: stored.digest,
            length: stored.length,
        })
    }

    /// Checks that the chain has not expired and that its full exists. Otherwise the new layer
    /// could not be restored.
    async fn check_chain_is_there(&self, path: &LayerPath) -> Result<(), Fault> {
        self.check_not_expired(&path.full).await?;
        let full = LayerPath::full(path.full.clone());
        let is_there = path.incremental.is_none()
            || (self.default_store().head(&layout::manifest(&full)).await?).is_some();
        if is_there {
            Ok(())
        } else {
            Err(Fault::not_found(format!(
                "the full backup in {full} of {} is gone, but {path} depends on it",
                self.uri()
            ))
            .hint("take a full backup"))
        }
    }

    /// Reads a layer's manifest.
    ///
    /// # Errors
    /// `NotFound` if there is no finished layer, `Corrupted` if the manifest is damaged or belongs
    /// elsewhere.
    pub async fn load_layer(&self, path: &LayerPath) -> Result<Layer, Fault> {
        self.find_layer(path).await?.ok_or_else(|| {
            Fault::not_found(format!(
                "there is no finished backup at {path} in {}",
                self.uri()
            ))
            .hint("list the backups with `holdfast backups list`")
        })
    }

    /// Like [`CollectionStore::load_layer`], for callers without a key. Returns `None` if the layer
    /// is encrypted.
    ///
    /// # Errors
    /// As [`CollectionStore::load_layer`].
    pub async fn load_layer_unless_sealed(&self, path: &LayerPath) -> Result<Option<Layer>, Fault> {
        let at = layout::manifest(path);
        match self.get_range(&at, None, 0..MAGIC_LENGTH).await {
            Ok(start) if Envelope::looks_sealed(&start) => Ok(None),
            // This includes errors, which the normal load then reports in its usual form.
            _ => self.load_layer(path).await.map(Some),
        }
    }

    /// Reads a layer's manifest, and checks that it has the expected digest.
    ///
    /// # Errors
    /// As [`CollectionStore::load_layer`], and `Corrupted` if the digest differs.
    pub async fn load_layer_as(&self, path: &LayerPath, digest: Digest) -> Result<Layer, Fault> {
        let layer = self.load_layer(path).await?;
        if layer.digest == digest {
            Ok(layer)
        } else {
            Err(Fault::corrupted(format!(
                "the manifest of layer {path} is not the expected one"
            ))
            .hint("it was replaced; put the original object back, or take a new full backup"))
        }
    }

    /// Reads a layer's manifest, if there is one.
    pub(crate) async fn find_layer(&self, path: &LayerPath) -> Result<Option<Layer>, Fault> {
        let at = layout::manifest(path);
        let parse = |stored: Bytes| {
            let digest = Digest::of(&stored);
            let length = ByteCount(stored.len() as u64);
            let clear = self.envelope().open(at.as_ref(), stored)?;
            Ok(Layer {
                manifest: Manifest::decode(&clear)?,
                digest,
                length,
            })
        };
        match self.get_parsed(&at, parse).await {
            Ok(layer) if layer.manifest.path == *path => {
                self.placements().note(&layer.manifest);
                Ok(Some(layer))
            }
            Ok(layer) => Err(Fault::corrupted(format!(
                "object {at} is the manifest of layer {}",
                layer.manifest.path
            ))),
            Err(fault) if fault.code == ErrorCode::NotFound => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    /// Reads a whole data object, and checks its length and digest.
    ///
    /// # Errors
    /// `NotFound` or `Corrupted`, naming the object. Otherwise the store's error.
    pub async fn get_verified(&self, path: &LayerPath, object: &ObjectRef) -> Result<Bytes, Fault> {
        let at = layout::data(path).join(object.name.as_str());
        let stored = StoredObject {
            length: object.length,
            digest: object.digest,
        };
        let bytes = self.get_exactly(&at, stored).await?;
        let envelope = self.envelope().clone();
        if envelope.is_sealed() {
            let open = move || envelope.open(at.as_ref(), bytes);
            self.env().blocking(open).await
        } else {
            envelope.open(at.as_ref(), bytes)
        }
    }

    /// Puts into the cache what a reader of an object asks for first: a small object, or the index of a large one. It
    /// leaves errors to that reader.
    pub async fn read_ahead(&self, path: &LayerPath, object: &ObjectRef) {
        let at = layout::data(path).join(object.name.as_str());
        let _ = match (object.kind(), object.length.0) {
            (_, length @ ..=MAX_WHOLE) | (ObjectKind::Catalog, length @ ..=MAX_ENTRY) => {
                self.get_once(&at, Some(length)).await.map(drop)
            }
            (ObjectKind::Rows, _) => Box::pin(self.open_span(path, object)).await.map(drop),
            (ObjectKind::Tuples, _) => Box::pin(self.open_tuples(path, object)).await.map(drop),
            (ObjectKind::Catalog, _) => Ok(()),
        };
    }

    /// Frames an object whose bytes have this digest.
    pub(crate) async fn seal(
        &self,
        at: &Path,
        clear: Vec<Bytes>,
        digest: Digest,
    ) -> Result<FramedObject, Fault> {
        let envelope = self.envelope().clone();
        if !envelope.is_sealed() {
            return envelope.seal(at.as_ref(), clear, &digest);
        }
        let at = at.clone();
        let seal = move || envelope.seal(at.as_ref(), clear, &digest);
        self.env().blocking(seal).await
    }

    /// Returns the content of a catalog file, after checking its full digest.
    ///
    /// # Errors
    /// As [`CollectionStore::get_verified`].
    pub async fn read_catalog(&self, path: &LayerPath, object: &ObjectRef) -> Result<Bytes, Fault> {
        let file = self.get_verified(path, object).await?;
        let content = self
            .env()
            .blocking(move || CatalogFile::decode(&file))
            .await;
        content.map_err(|fault| fault.context(format!("{path}/data/{}", object.name)))
    }
}

fn already_there(path: &LayerPath, found: &Manifest) -> Fault {
    let what = match path.incremental {
        None => format!("{path} is taken by another full backup"),
        Some(_) => format!(
            "{path} is taken by another incremental, which has a {}",
            layout::MANIFEST
        ),
    };
    Fault::new(
        ErrorCode::AlreadyExists,
        format!(
            "{what}: it was written by job {} of cluster {}",
            found.job, found.cluster
        ),
    )
    .hint("start the backup again with a later time")
}

/// Returns the object key for an entry of a part.
pub(crate) fn data_key(path: &LayerPath, entry: &ManifestEntry) -> Path {
    layout::data(path).join(entry.object.name.as_str())
}
