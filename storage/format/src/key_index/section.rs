//! The pages and the directory are *sections*. Each has its own checksum and its own encryption, so
//! a lookup reads no byte of another.

use bytes::Bytes;
use holdfast_types::{Digest, Fault, Hasher};

use super::WHAT;
use crate::envelope::Envelope;
use crate::indexed_file::checksum_of;
use crate::wire::corrupted;

/// Frames the sections of one key index. A section opens only at its own offset in that index.
#[derive(Debug, Clone)]
pub struct KeyIndexSections {
    pub envelope: Envelope,
    /// The index's key in the collection.
    pub path: String,
    /// The digest of the tuple file after which the index is named.
    pub last_file: Digest,
}

impl KeyIndexSections {
    /// Appends a section, and returns its stored length.
    pub(super) fn append(&self, file: &mut Vec<u8>, mut content: Vec<u8>) -> Result<u64, Fault> {
        let digest = self.digest_content(file.len() as u64, &content);
        content.extend(checksum_of(digest));
        let framed = (self.envelope).seal(&self.path, vec![content.into()], &digest)?;
        for piece in &framed.pieces {
            file.extend_from_slice(piece);
        }
        Ok(framed.length.0)
    }

    /// Returns the content of the section at an offset.
    pub(super) fn open(&self, offset: u64, stored: Bytes) -> Result<Bytes, Fault> {
        let section = self.envelope.open(&self.path, stored)?;
        let Some((content, checksum)) = section.split_last_chunk::<16>() else {
            return Err(corrupted(WHAT, "a section is too short"));
        };
        if checksum_of(self.digest_content(offset, content)) != *checksum {
            return Err(corrupted(WHAT, "the checksum of a section does not match"));
        }
        Ok(section.slice_ref(content))
    }

    fn digest_content(&self, offset: u64, content: &[u8]) -> Digest {
        Hasher::new()
            .update(content)
            .update(&self.last_file.0)
            .update(&offset.to_le_bytes())
            .finish()
    }
}
