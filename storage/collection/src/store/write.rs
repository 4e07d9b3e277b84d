//! Writes objects once.
//!
//! Two backups or followers may want one name for different bytes, and only the store's condition
//! can choose between them. So their claims and logs need it. A copy writes the bytes that
//! the first collection has under the same name, so a store without conditions can hold one.

use bytes::Bytes;
use holdfast_format::FramedObject;
use holdfast_types::{ByteCount, ErrorCode, Fault, Hasher, fail_point};
use object_store::path::Path;
use object_store::{Attribute, Attributes, PutMode, PutOptions, PutPayload};
use std::sync::Arc;
use std::time::Duration;

use super::{CollectionStore, ObjectPurpose, StoredObject};
use crate::deadline::{CALL_DEADLINE, allow_unseen_transfer, within};
use crate::uri::Scheme;

/// The least deadline for writing one object into a directory, which includes its sync.
const FILE_DEADLINE: Duration = Duration::from_secs(300);

/// The hint for a store that refuses or ignores conditional writes.
pub(crate) const WAY_WITHOUT_CONDITIONS: &str = "backups need conditional writes (If-None-Match), which some stores and proxies lack, such as Backblaze B2 and Garage: back up into another store, and keep a second copy in this one with `holdfast copy` or --copy-to";

/// Marks a write that may look for its name instead, if the service refuses the condition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OptionalCondition;

impl CollectionStore {
    /// Returns a handle for writes that choose between two writers.
    pub(crate) fn needing_conditions(&self) -> Self {
        Self {
            needs_conditions: true,
            ..self.clone()
        }
    }

    /// Returns whether a chain may have come here as a copy, although the store ignores conditions.
    pub(crate) fn may_ignore_conditions(&self) -> bool {
        self.uri().scheme() == Scheme::S3
    }

    pub(crate) async fn digested(&self, chunks: &[Bytes]) -> StoredObject {
        let chunks = chunks.to_vec();
        let digesting = move || {
            let mut hasher = Hasher::new();
            chunks.iter().for_each(|chunk| {
                hasher.update(chunk);
            });
            StoredObject {
                length: ByteCount(chunks.iter().map(|chunk| chunk.len() as u64).sum()),
                digest: hasher.finish(),
            }
        };
        self.env().blocking(digesting).await
    }

    /// Writes a metadata object that must not exist yet, or must have identical content.
    pub(crate) async fn put_once(
        &self,
        at: &Path,
        chunks: Vec<Bytes>,
    ) -> Result<StoredObject, Fault> {
        let stored = self.digested(&chunks).await;
        self.put_known(at, chunks, stored, ObjectPurpose::Metadata)
            .await
    }

    /// Like [`CollectionStore::put_once`], for an object that is already framed.
    pub(crate) async fn put_framed(
        &self,
        at: &Path,
        framed: FramedObject,
        purpose: ObjectPurpose,
    ) -> Result<StoredObject, Fault> {
        let stored = StoredObject {
            length: framed.length,
            digest: framed.digest,
        };
        self.put_known(at, framed.pieces, stored, purpose).await
    }

    /// Like [`CollectionStore::put_once`], with a known length and digest.
    ///
    /// An "already exists" error is resolved by comparing the content. The object may be our own,
    /// from an attempt whose response was lost.
    pub(crate) async fn put_known(
        &self,
        at: &Path,
        chunks: Vec<Bytes>,
        stored: StoredObject,
        purpose: ObjectPurpose,
    ) -> Result<StoredObject, Fault> {
        let mut attributes = Attributes::new();
        let class = self.store_uri().data_class();
        if let (ObjectPurpose::Data, Some(class)) = (purpose, class) {
            attributes.insert(Attribute::StorageClass, class.to_owned().into());
        }
        let payload: PutPayload = chunks.into_iter().collect();
        let is_cloud = self.store_uri().scheme().is_cloud();
        let deadline = if is_cloud {
            CALL_DEADLINE
        } else {
            FILE_DEADLINE
        };
        let put = self
            .retrying(|| {
                let mut options = PutOptions {
                    mode: if fail_point::is_active("overwrites") {
                        PutMode::Overwrite
                    } else {
                        PutMode::Create
                    },
                    attributes: attributes.clone(),
                    ..PutOptions::default()
                };
                if !self.needs_conditions {
                    options.extensions.insert(OptionalCondition);
                }
                let put = self.objects().put_opts(at, payload.clone(), options);
                within(deadline, "writing", at, async move {
                    if !is_cloud {
                        allow_unseen_transfer(deadline, stored.length.0);
                    }
                    put.await
                })
            })
            .await;
        match put {
            Ok(_) => Ok(stored),
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {
                let is_ours = self.compare(at, stored).await;
                is_ours.map_err(|fault| match fault.code {
                    ErrorCode::Corrupted => other_content(at),
                    // The object is gone again or never existed. Some stores answer a concurrent
                    // write with "already exists".
                    ErrorCode::NotFound => self.attribute_error(Fault::unavailable(format!(
                        "writing {at}: the store reports that the object exists, but cannot \
                             find it"
                    ))),
                    _ => fault,
                })?;
                let provider = Arc::clone(&self.inner.provider);
                let uri = self.store_uri().clone();
                let key = at.to_string();
                self.env()
                    .blocking(move || provider.make_durable(&uri, &key))
                    .await
                    .map_err(|fault| self.attribute_error(fault))?;
                Ok(stored)
            }
            Err(fault) if fault.code == ErrorCode::Unsupported && self.needs_conditions => {
                Err(fault.hint(WAY_WITHOUT_CONDITIONS))
            }
            Err(fault) => Err(fault),
        }
    }
}

fn other_content(at: &Path) -> Fault {
    Fault::new(
        ErrorCode::AlreadyExists,
        format!("object {at} already exists with different content"),
    )
    .hint("Holdfast never overwrites objects: find out what else writes to this collection")
}
