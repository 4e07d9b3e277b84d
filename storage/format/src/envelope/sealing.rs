//! Encrypts an object in place, because allocating costs more than the cipher.

use aws_lc_rs::aead::Aad;
use bytes::{Bytes, BytesMut};
use holdfast_types::{ByteCount, Digest, Fault, Hasher};

use super::data_key::DataKey;
use super::frame::{CHUNK, TAG, bound, chunks, head, nonce};

/// An object as it is stored.
#[derive(Debug, Clone)]
pub struct FramedObject {
    /// The stored bytes.
    pub pieces: Vec<Bytes>,
    /// The total length of the pieces.
    pub length: ByteCount,
    /// The digest of the stored bytes.
    pub digest: Digest,
}

/// Content in pieces, consumed from the front.
struct Plaintext {
    rest: std::vec::IntoIter<Bytes>,
    current: BytesMut,
}

impl Plaintext {
    /// Takes the next bytes, up to `limit`. Copies only across piece boundaries, or if a piece is
    /// shared.
    fn take(&mut self, limit: usize) -> BytesMut {
        self.refill();
        if self.current.len() >= limit {
            return self.current.split_to(limit);
        }
        if self.rest.as_slice().is_empty() {
            return std::mem::take(&mut self.current);
        }
        let mut taken = BytesMut::with_capacity(limit);
        while taken.len() < limit && !self.current.is_empty() {
            let missing = limit.saturating_sub(taken.len());
            let part = self.current.split_to(self.current.len().min(missing));
            taken.extend_from_slice(&part);
            self.refill();
        }
        taken
    }

    fn refill(&mut self) {
        while self.current.is_empty() {
            match self.rest.next() {
                Some(next) => self.current = next.into(),
                None => return,
            }
        }
    }
}

/// Encrypts an object. `digest` identifies the plaintext.
pub(super) fn seal(
    key: &DataKey,
    path: &str,
    clear: Vec<Bytes>,
    digest: &Digest,
) -> Result<FramedObject, Fault> {
    let length: u64 = clear.iter().map(|piece| piece.len() as u64).sum();
    let salt = key.salt(path, length, digest);
    let file_key = key.file_key(&salt)?;
    let head = head(key, &salt);
    let bound = bound(&head, path);
    let chunk = usize::try_from(CHUNK).unwrap_or_default();

    let mut content = Plaintext {
        rest: clear.into_iter(),
        current: BytesMut::new(),
    };
    let mut hasher = Hasher::new();
    hasher.update(&head);
    let count = chunks(length);
    let mut pieces = vec![Bytes::from(head)];
    let tags_length = usize::try_from(TAG.saturating_mul(count)).unwrap_or_default();
    let mut tags = BytesMut::with_capacity(tags_length);
    for index in 0..count {
        let mut sealed = content.take(chunk);
        let is_last = index.saturating_add(1) == count;
        let tag = file_key
            .seal_in_place_separate_tag(nonce(index, is_last), Aad::from(&bound), &mut sealed)
            .map_err(|_| Fault::internal(format!("object {path} could not be encrypted")))?;
        // Hash the chunk while it is in the CPU cache.
        hasher.update(&sealed).update(tag.as_ref());
        tags.extend_from_slice(tag.as_ref());
        pieces.extend([sealed.freeze(), tags.split().freeze()]);
    }
    Ok(FramedObject {
        length: ByteCount(pieces.iter().map(|piece| piece.len() as u64).sum()),
        digest: hasher.finish(),
        pieces,
    })
}
