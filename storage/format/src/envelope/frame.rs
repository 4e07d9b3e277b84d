//! One object's frame: maps content offsets to stored offsets, and decrypts parts of the object.
//!
//! ```text
//! head (64) │ chunk 0 │ chunk 1 │ … │ last chunk          each: ciphertext, then its tag (16)
//! ```

use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};
use bytes::{Bytes, BytesMut};
use holdfast_types::Fault;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use super::data_key::DataKey;
use super::needs_key;
use crate::wire::{Decoder, Encoder, corrupted};

/// The first bytes of every encrypted object.
pub(super) const MAGIC: &[u8; 8] = b"HFSEAL\r\n";
const VERSION: u16 = 1;
/// AES-256-GCM in chunks, per-file keys by HKDF-SHA256.
const SUITE: u16 = 1;
/// Bytes of content in every chunk but the last. The version fixes it, so a chunk's offset is known
/// without reading the head.
pub(super) const CHUNK: u64 = 64 << 10;
/// Bytes of a chunk's tag.
pub(super) const TAG: u64 = 16;
/// The stored length of a full chunk.
pub(super) const STORED_CHUNK: u64 = CHUNK + TAG;
/// Magic, version, suite, chunk size, salt, key id.
pub(super) const HEAD_LENGTH: u64 = 64;

/// The state needed to open parts of one object. Cheap to clone.
#[derive(Clone)]
pub struct Frame {
    path: Arc<str>,
    length: u64,
    sealed: Option<Arc<SealedFrame>>,
}

struct SealedFrame {
    key: LessSafeKey,
    /// The associated data of every chunk: the head and the path.
    bound: Vec<u8>,
    chunks: u64,
    stored: u64,
}

impl fmt::Debug for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Frame")
            .field("path", &self.path)
            .field("length", &self.length)
            .field("is_sealed", &self.sealed.is_some())
            .finish()
    }
}

/// Encodes the head of an object.
pub(super) fn head(key: &DataKey, salt: &[u8; 32]) -> Vec<u8> {
    let mut head = Encoder::default();
    head.raw(MAGIC)
        .u16(VERSION)
        .u16(SUITE)
        .u32(u32::try_from(CHUNK).unwrap_or(u32::MAX))
        .raw(salt)
        .raw(&key.id().0);
    head.0
}

/// Returns the associated data for an object's chunks.
pub(super) fn bound(head: &[u8], path: &str) -> Vec<u8> {
    [head, path.as_bytes()].concat()
}

/// Returns a chunk's nonce: its big-endian index and a last-chunk flag. Each file has its own key,
/// so indices may repeat across files. The flag detects truncation at a chunk boundary.
pub(super) fn nonce(index: u64, is_last: bool) -> Nonce {
    let mut bytes = [0u8; 12];
    for (byte, part) in bytes.iter_mut().skip(3).zip(index.to_be_bytes()) {
        *byte = part;
    }
    if let Some(flag) = bytes.last_mut() {
        *flag = u8::from(is_last);
    }
    Nonce::assume_unique_for_key(bytes)
}

/// Returns the number of chunks for a content length. Empty content has one chunk.
pub(super) fn chunks(length: u64) -> u64 {
    length.div_ceil(CHUNK).max(1)
}

/// Returns the content length for a stored length, or `None` if that stored length is impossible.
fn content_length(stored: u64) -> Option<u64> {
    let body = stored.checked_sub(HEAD_LENGTH)?;
    let chunks = body.div_ceil(STORED_CHUNK);
    let length = body.checked_sub(chunks.checked_mul(TAG)?)?;
    // The last chunk may be empty only if it is the only chunk.
    (chunks > 0 && self::chunks(length) == chunks).then_some(length)
}

impl Frame {
    pub(super) fn clear(path: &str, stored: u64) -> Self {
        Self {
            path: Arc::from(path),
            length: stored,
            sealed: None,
        }
    }

    pub(super) fn sealed(
        key: &DataKey,
        path: &str,
        head: &[u8],
        stored: u64,
    ) -> Result<Self, Fault> {
        let what = || format!("object {path}");
        let mut decoder = Decoder::new(head, "the frame of an encrypted object");
        if decoder.raw(MAGIC.len()).ok() != Some(MAGIC.as_slice()) {
            return Err(corrupted(&what(), "it is not encrypted, but its chain is"));
        }
        let version = decoder.u16()?;
        let suite = decoder.u16()?;
        let size = decoder.u32()?;
        if (version, suite, u64::from(size)) != (VERSION, SUITE, CHUNK) {
            return Err(Fault::unsupported(format!(
                    "{} uses encryption version {version}, suite {suite} and chunks of {size} bytes, which this build cannot read",
                    what()
                ),
            )
            .hint("use the version of holdfast that wrote it, or a newer one"));
        }
        let salt = decoder.array::<32>()?;
        if decoder.array::<16>()? != key.id().0 {
            return Err(corrupted(
                &what(),
                "it is encrypted with a different key than its chain",
            ));
        }
        decoder.end()?;
        let length = content_length(stored)
            .ok_or_else(|| corrupted(&what(), "its length is invalid for an encrypted object"))?;
        Ok(Self {
            path: Arc::from(path),
            length,
            sealed: Some(Arc::new(SealedFrame {
                key: key.file_key(&salt)?,
                bound: bound(head, path),
                chunks: chunks(length),
                stored,
            })),
        })
    }

    /// Returns the length of the content.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the stored length of the object.
    #[must_use]
    pub fn stored(&self) -> u64 {
        self.sealed
            .as_ref()
            .map_or(self.length, |sealed| sealed.stored)
    }

    /// Returns the stored range to read for a non-empty range of the content.
    #[must_use]
    pub fn cover(&self, clear: &Range<u64>) -> Range<u64> {
        let Some(sealed) = &self.sealed else {
            return clear.start..clear.end.min(self.length);
        };
        let chunks = chunks_of(clear);
        let at = |chunk: u64| HEAD_LENGTH.saturating_add(chunk.saturating_mul(STORED_CHUNK));
        at(chunks.start)..at(chunks.end).min(sealed.stored)
    }

    /// Returns a range of the content, given the stored bytes of its [`Frame::cover`].
    ///
    /// # Errors
    /// `Corrupted` if the bytes differ from those sealed at this offset of this object.
    pub fn open(&self, clear: &Range<u64>, stored: Bytes) -> Result<Bytes, Fault> {
        let range_length = clear.end.saturating_sub(clear.start);
        let Some(sealed) = &self.sealed else {
            return if stored.len() as u64 != range_length {
                Err(self.damaged("it is shorter than its manifest says"))
            } else if clear.start == 0 && stored.starts_with(MAGIC) {
                // The first bytes show whether the object needs a key.
                Err(needs_key(&self.path))
            } else {
                Ok(stored)
            };
        };
        let chunks = chunks_of(clear);
        let chunk = usize::try_from(STORED_CHUNK).unwrap_or_default();
        let tag = usize::try_from(TAG).unwrap_or_default();
        // Decrypt in place unless the buffer is shared: allocating costs more than the cipher.
        let mut opened = BytesMut::from(stored);
        let mut at = 0usize;
        let mut from = 0usize;
        for index in chunks.clone() {
            let end = from.saturating_add(chunk).min(opened.len());
            let is_last = index.saturating_add(1) == sealed.chunks;
            let Some(content) = opened.get_mut(from..end).filter(|chunk| chunk.len() >= tag) else {
                return Err(self.damaged("it is shorter than its manifest says"));
            };
            let bound = Aad::from(&sealed.bound);
            let length = sealed
                .key
                .open_in_place(nonce(index, is_last), bound, content)
                .map_err(|_| {
                    self.damaged("it was modified, truncated, or swapped with another object")
                })?
                .len();
            opened.copy_within(from..from.saturating_add(length), at);
            (at, from) = (at.saturating_add(length), end);
        }
        if from < opened.len() {
            return Err(self.damaged("it is longer than it should be"));
        }
        opened.truncate(at);
        let start = clear
            .start
            .saturating_sub(chunks.start.saturating_mul(CHUNK));
        let range = usize::try_from(start).unwrap_or(usize::MAX)
            ..usize::try_from(start.saturating_add(range_length)).unwrap_or(usize::MAX);
        if range.end <= opened.len() {
            Ok(opened.freeze().slice(range))
        } else {
            Err(self.damaged("it is shorter than its manifest says"))
        }
    }

    fn damaged(&self, why: &str) -> Fault {
        corrupted(&format!("object {}", self.path), why)
    }
}

/// Returns the chunks that hold a range of the content. There is at least one, so that an empty
/// object is authenticated too.
fn chunks_of(clear: &Range<u64>) -> Range<u64> {
    let start = clear.start.checked_div(CHUNK).unwrap_or_default();
    start..clear.end.div_ceil(CHUNK).max(start.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_of_content_has_a_stored_length_of_its_own() {
        let around = |at: u64| at.saturating_sub(18)..at + 18;
        for length in around(0).chain(around(CHUNK)).chain(around(3 * CHUNK)) {
            let stored = HEAD_LENGTH + length + TAG * chunks(length);
            assert_eq!(content_length(stored), Some(length));
        }
        // Impossible lengths: an incomplete tag, or an empty last chunk.
        for stored in [
            0,
            63,
            64,
            65,
            79,
            HEAD_LENGTH + STORED_CHUNK + 1,
            HEAD_LENGTH + STORED_CHUNK + TAG,
        ] {
            assert_eq!(content_length(stored), None, "{stored}");
        }
    }
}
