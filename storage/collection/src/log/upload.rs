//! Objects of a log that are prepared now and uploaded later.

use bytes::Bytes;
use holdfast_format::FramedObject;
use holdfast_types::{ByteCount, Digest, Fault};
use object_store::path::Path;
use std::fmt;

use crate::store::{CollectionStore, ObjectPurpose, StoredObject};

/// An upload and its bytes, exactly as they will be stored: compressed, and encrypted if the chain
/// is.
pub type PreparedObject = (LogUpload, Bytes);

/// The destination, length and digest of an object. The caller keeps its bytes.
#[derive(Debug)]
pub struct LogUpload {
    pub(super) store: CollectionStore,
    pub(super) at: Path,
    pub(super) stored: StoredObject,
}

impl CollectionStore {
    /// Prepares bytes that are stored as they are.
    pub(super) async fn prepare_upload(&self, at: Path, bytes: Bytes) -> PreparedObject {
        let upload = LogUpload {
            store: self.needing_conditions(),
            at,
            stored: self.digested(std::slice::from_ref(&bytes)).await,
        };
        (upload, bytes)
    }
}

impl LogUpload {
    /// Returns the stored length.
    #[must_use]
    pub fn length(&self) -> ByteCount {
        self.stored.length
    }

    /// Returns whether these are the object's bytes.
    #[must_use]
    pub fn matches(&self, bytes: &[u8]) -> bool {
        Digest::of(bytes) == self.stored.digest
    }

    /// Writes the object's bytes. They are durable when this returns. It may be repeated.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put(&self, bytes: Bytes) -> Result<(), Fault> {
        let framed = FramedObject {
            pieces: vec![bytes],
            length: self.stored.length,
            digest: self.stored.digest,
        };
        let putting = self
            .store
            .put_framed(&self.at, framed, ObjectPurpose::Metadata);
        putting.await.map(drop)
    }
}

impl fmt::Display for LogUpload {
    /// Prints the object's name, without its directory.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.at.filename().unwrap_or_default())
    }
}
