//! The optional encryption between a writer's output and the stored object.
//!
//! Without the chain's key, an encrypted object cannot be read, or changed undetected.
//!
//! # Invariants
//! * An object decrypts only under its own path in the collection, and whole or not at all.
//! * A key and nonce are never used for two contents, even on a retry after a crash, because an
//!   object's key is derived from its content ([`DataKey::salt`]).
//! * Encryption is therefore deterministic: racing writers of one object write the same bytes.
//!
//! Values are shared by cloning. The module has no concurrency or durable state of its own.

mod data_key;
mod frame;
mod sealing;

pub use data_key::DataKey;
pub use frame::Frame;
pub use sealing::FramedObject;

use bytes::{Buf, Bytes};
use holdfast_types::{ByteCount, Digest, Fault};

use self::frame::{CHUNK, HEAD_LENGTH, MAGIC, STORED_CHUNK};

/// The framing of a chain's objects. It applies to all objects except pointers, claims and key
/// info.
///
/// Lengths and digests in manifests refer to *stored* bytes, so objects can be verified without a
/// key.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub enum Envelope {
    /// Not encrypted.
    #[default]
    Clear,
    /// Encrypted with keys derived from this one.
    Sealed(DataKey),
}

impl Envelope {
    /// Returns whether objects are encrypted.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        matches!(self, Self::Sealed(_))
    }

    /// Frames an object, given its bytes in pieces and their digest. For encryption, any digest
    /// that identifies the bytes will do. Encryption binds the content to `path`, the object's key
    /// in the collection. The output is deterministic.
    ///
    /// # Errors
    /// None for [`Envelope::Clear`]; `Internal` if the object exceeds the cipher's limits.
    pub fn seal(
        &self,
        path: &str,
        clear: Vec<Bytes>,
        digest: &Digest,
    ) -> Result<FramedObject, Fault> {
        match self {
            Self::Clear => Ok(FramedObject {
                length: ByteCount(clear.iter().map(|piece| piece.len() as u64).sum()),
                digest: *digest,
                pieces: clear,
            }),
            Self::Sealed(key) => sealing::seal(key, path, clear, digest),
        }
    }

    /// Returns the content of a whole stored object.
    ///
    /// # Errors
    /// `Corrupted` if the frame is damaged, `FailedPrecondition` if the object is encrypted and no
    /// key was given.
    pub fn open(&self, path: &str, mut stored: Bytes) -> Result<Bytes, Fault> {
        match self {
            Self::Clear if stored.starts_with(MAGIC) => Err(needs_key(path)),
            Self::Clear => Ok(stored),
            Self::Sealed(_) => {
                let length = stored.len() as u64;
                let frame = self.frame(path, &stored, length)?;
                let head = usize::try_from(HEAD_LENGTH.min(length)).unwrap_or_default();
                stored.advance(head);
                frame.open(&(0..frame.length()), stored)
            }
        }
    }

    /// Returns how many leading bytes must be read before parts of an object can be opened. A
    /// shorter object is read whole.
    #[must_use]
    pub fn start_length(&self) -> u64 {
        match self {
            Self::Clear => 0,
            Self::Sealed(_) => HEAD_LENGTH.saturating_add(STORED_CHUNK),
        }
    }

    /// Parses an object's first bytes ([`Envelope::start_length`]), given its stored length.
    /// Returns the frame for opening other parts, and the content of those first bytes.
    ///
    /// # Errors
    /// `Corrupted` if the object is not encrypted for this chain, has an impossible length, or was
    /// changed. `Unsupported` for another version of the framing.
    pub fn open_start(
        &self,
        path: &str,
        start: &Bytes,
        stored: u64,
    ) -> Result<(Frame, Bytes), Fault> {
        let frame = self.frame(path, start, stored)?;
        if !self.is_sealed() {
            return Ok((frame, Bytes::new()));
        }
        let head = start
            .len()
            .min(usize::try_from(HEAD_LENGTH).unwrap_or_default());
        let content = frame.open(&(0..frame.length().min(CHUNK)), start.slice(head..))?;
        Ok((frame, content))
    }

    fn frame(&self, path: &str, start: &[u8], stored: u64) -> Result<Frame, Fault> {
        let head = start
            .len()
            .min(usize::try_from(HEAD_LENGTH).unwrap_or_default());
        match self {
            Self::Clear => Ok(Frame::clear(path, stored)),
            Self::Sealed(key) => {
                Frame::sealed(key, path, start.get(..head).unwrap_or_default(), stored)
            }
        }
    }

    /// Returns whether the bytes start like an encrypted object.
    #[must_use]
    pub fn looks_sealed(stored: &[u8]) -> bool {
        stored.starts_with(MAGIC)
    }
}

/// Builds the error for an encrypted object that is read without a key.
fn needs_key(path: &str) -> Fault {
    Fault::precondition(format!("object {path} is encrypted, and no key was given"),
    )
    .hint("give the backup's passphrase with --passphrase-file, or one of its KMS keys with --kms; `holdfast keys show` lists its keys")
}
