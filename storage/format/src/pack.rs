//! A pack: several segments in one object.
//!
//! Each segment has the bytes that an object of its own would have, encrypted under that object's key.
//! So a pack needs no encryption itself, and can be listed, checked and taken apart without a key.

use bytes::Bytes;
use holdfast_types::{Digest, Fault, RelationId, SegmentId};

use crate::segment::MAX_NAME;
use crate::wire::{Decoder, Encoder, corrupted};

const WHAT: &str = "pack";
const MAGIC: &[u8; 8] = b"HFPACK\r\n";
const VERSION: u16 = 1;

/// A segment as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSegment {
    /// The database's relation number.
    pub database: RelationId,
    /// The segment's range and writer.
    pub id: SegmentId,
    /// Compressed, and encrypted if the chain is.
    pub bytes: Bytes,
}

/// A segment in the index of a pack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackEntry {
    /// The database's relation number.
    pub database: RelationId,
    /// The segment's range and writer.
    pub id: SegmentId,
    /// The number of its stored bytes.
    pub length: u64,
    digest: Digest,
}

impl PackEntry {
    /// The bytes that an index needs for each entry at most. Its other fields need no more than one.
    pub const MAX_LENGTH: u64 = 192;
}

/// Encodes a pack.
///
/// # Errors
/// None in practice: all segments have an encoding.
pub fn encode_pack(segments: &[StoredSegment]) -> Result<Bytes, Fault> {
    let mut out = Encoder::default();
    out.raw(MAGIC).u16(VERSION).u16(0);
    out.list(segments, |out, segment| {
        out.u64(segment.database.0).text(&segment.id.to_string());
        out.varint(segment.bytes.len() as u64);
        out.digest(&Digest::of(&segment.bytes));
        Ok(())
    })?;
    let digest = Digest::of(&out.0);
    out.digest(&digest);
    for segment in segments {
        out.raw(&segment.bytes);
    }
    Ok(out.finish())
}

/// Decodes a pack, and checks all its bytes.
///
/// # Errors
/// `Unsupported` if a newer release wrote it. `Corrupted` if it is malformed.
pub fn decode_pack(bytes: &Bytes) -> Result<Vec<StoredSegment>, Fault> {
    let (entries, mut input) = read_index(bytes, bytes.len() as u64)?;
    let read = |entry: PackEntry| {
        let stored = input.raw(usize::try_from(entry.length).unwrap_or(usize::MAX))?;
        if Digest::of(stored) != entry.digest {
            return Err(corrupted(WHAT, "the digest of a segment does not match"));
        }
        Ok(StoredSegment {
            database: entry.database,
            id: entry.id,
            bytes: bytes.slice_ref(stored),
        })
    };
    entries.into_iter().map(read).collect()
}

/// Decodes the index at the `start` of a pack that has `length` bytes.
///
/// # Errors
/// As [`decode_pack`].
pub fn decode_pack_index(start: &[u8], length: u64) -> Result<Vec<PackEntry>, Fault> {
    read_index(start, length).map(|(entries, _)| entries)
}

/// Also returns a decoder of what follows the index.
fn read_index(start: &[u8], length: u64) -> Result<(Vec<PackEntry>, Decoder<'_>), Fault> {
    let mut input = Decoder::new(start, WHAT);
    if input.raw(MAGIC.len())? != MAGIC {
        return Err(input.damaged("it does not start like one"));
    }
    let version = input.u16()?;
    let flags = input.u16()?;
    let entries = input.list(|input| {
        Ok(PackEntry {
            database: RelationId(input.u64()?),
            id: input.parsed(MAX_NAME)?,
            length: input.varint()?,
            digest: input.digest()?,
        })
    })?;
    let count_read = |input: &Decoder<'_>| start.len().saturating_sub(input.remaining());
    if start.get(..count_read(&input)).map(Digest::of) != Some(input.digest()?) {
        return Err(input.damaged("the digest of its index does not match"));
    }
    if (version, flags) != (VERSION, 0) {
        let message = format!("a pack has version {version} and flags {flags}");
        return Err(Fault::unsupported(message)
            .hint("use the version of Holdfast that wrote it, or a newer one"));
    }
    let lengths = entries.iter().map(|entry| entry.length);
    if lengths.fold(count_read(&input) as u64, u64::saturating_add) != length {
        return Err(input.damaged("it does not have the length that its index says"));
    }
    Ok((entries, input))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Epoch, ErrorCode, JobId, Timestamp};

    /// Every later release must read it.
    const VERSION_1: &[u8] = include_bytes!("../../../tests/compat/pack-v1.pack");

    fn example() -> [StoredSegment; 2] {
        [(1, "first"), (2, "second")].map(|(number, bytes)| StoredSegment {
            database: RelationId(5 << 32),
            id: SegmentId {
                start: 16 * number,
                end: 16 * number + 16,
                timeline: 1,
                until: Timestamp::from_micros(1_700_000_000_000_000),
                job: JobId(7),
                epoch: Epoch(2),
                sequence: 3,
            },
            bytes: bytes.into(),
        })
    }

    #[test]
    fn version_1_is_read_and_written() {
        assert_eq!(decode_pack(&VERSION_1.into()).expect("a pack"), example());
        assert_eq!(encode_pack(&example()).expect("bytes"), VERSION_1);
    }

    #[test]
    fn any_damage_is_noticed() {
        for place in 0..VERSION_1.len() {
            let mut flipped = VERSION_1.to_vec();
            flipped[place] ^= 1;
            for damaged in [flipped.into(), Bytes::from(&VERSION_1[..place])] {
                let fault = decode_pack(&damaged).expect_err("damaged");
                assert_eq!(fault.code, ErrorCode::Corrupted, "{place}");
            }
        }
    }

    #[test]
    fn the_longest_index_is_within_its_bound() {
        let [mut segment, _] = example();
        segment.id.until = Timestamp::MAX;
        segment.id.job = JobId(u64::MAX);
        segment.id.epoch = Epoch(u64::MAX);
        segment.id.sequence = u32::MAX;
        segment.bytes = vec![0; 1 << 16].into();
        let pack = encode_pack(&vec![segment; 100]).expect("bytes");
        let bound = usize::try_from(101 * PackEntry::MAX_LENGTH).expect("small");
        let index = decode_pack_index(&pack[..bound], pack.len() as u64);
        assert_eq!(index.expect("an index").len(), 100);
    }
}
