//! Records in text, whose last line is the digest of the preceding lines.

use bytes::Bytes;
use holdfast_types::{Digest, ErrorCode, Fault};
use object_store::path::Path;

use crate::store::{CollectionStore, damaged};

/// Appends the line with the digest.
pub(crate) fn sign(text: &str) -> String {
    let digest = Digest::of(text.as_bytes());
    format!("{text}digest {digest}\n")
}

/// Returns the lines before the digest, if they match it.
pub(crate) fn strip_digest(bytes: &[u8]) -> Option<&str> {
    let (text, digest) = std::str::from_utf8(bytes).ok()?.rsplit_once("digest ")?;
    (digest == format!("{}\n", Digest::of(text.as_bytes()))).then_some(text)
}

impl CollectionStore {
    /// Writes a record to the default store, unless another writer was first.
    pub(crate) async fn put_signed(&self, at: &Path, text: &str) -> Result<(), Fault> {
        let body = vec![Bytes::from(sign(text))];
        match self.default_store().put_once(at, body).await {
            Err(fault) if fault.code != ErrorCode::AlreadyExists => Err(fault),
            _ => Ok(()),
        }
    }

    /// Reads a record without its last line. Returns `None` if it is missing or damaged.
    pub(crate) async fn read_signed(&self, at: &Path) -> Result<Option<String>, Fault> {
        let parse = |bytes: Bytes| match strip_digest(&bytes) {
            Some(text) => Ok(text.to_owned()),
            None => Err(damaged(at, "its digest does not match")),
        };
        match self.get_parsed(at, parse).await {
            Err(fault) if matches!(fault.code, ErrorCode::NotFound | ErrorCode::Corrupted) => {
                Ok(None)
            }
            read => read.map(Some),
        }
    }
}
