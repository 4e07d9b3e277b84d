//! A segment of a database's collected log. It is stored as the content of a catalog file, which
//! compresses it and adds a digest.

use bytes::Bytes;
use holdfast_types::{
    ByteCount, Fault, Hlc, LogGap, ObjectRef, RelationId, RowCount, SegmentId, Timestamp,
};

use crate::catalog_file::CatalogFile;
use crate::wire::{Decoder, Encoder};

const MAGIC: &[u8; 8] = b"HFSEGM\r\n";
const VERSION: u16 = 1;

/// The maximum length of an object's name, in bytes.
const MAX_NAME: usize = 255;

/// The changes of one database between two positions, and its definitions afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// The member's index in the chain's manifests.
    pub member: u16,
    /// The database's relation number.
    pub database: RelationId,
    /// The segment's range and writer.
    pub id: SegmentId,
    /// The object that describes the database after the segment's end. Consecutive segments share
    /// it while the description is unchanged.
    pub description: ObjectRef,
    /// The part of the description that changes often.
    pub details: Bytes,
    /// The objects that the log up to here cannot restore.
    pub gaps: SegmentGaps,
    /// The objects with the first bytes of the changes, in order. Only large segments have any.
    pub parts: Vec<ObjectRef>,
    /// The remaining bytes of the changes.
    pub tail: Bytes,
}

/// The gaps that a segment's writer found. They let any program list what can be restored, without
/// understanding the description. A restore does not rely on them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SegmentGaps {
    /// The end of the layer with which the database was compared.
    pub base: Hlc,
    /// The first gaps. Those that a new layer would close come first.
    pub first: Vec<LogGap>,
    /// The number of all gaps.
    pub total: u64,
}

impl Segment {
    /// Encodes the segment.
    ///
    /// # Errors
    /// None in practice: every segment has an encoding.
    pub fn encode(&self) -> Result<Bytes, Fault> {
        let mut out = Encoder(Vec::new());
        out.raw(MAGIC).u16(VERSION).u16(0);
        out.u16(self.member).u64(self.database.0);
        out.text(&self.id.to_string());
        write_object(&mut out, &self.description);
        out.bytes(&self.details);
        out.hlc(self.gaps.base).varint(self.gaps.total);
        out.list(&self.gaps.first, |out, gap| {
            out.text(&gap.object).text(&gap.reason);
            out.u64(gap.until.as_micros());
            Ok(())
        })?;
        out.list(&self.parts, |out, part| {
            write_object(out, part);
            Ok(())
        })?;
        out.bytes(&self.tail);
        Ok(out.finish())
    }

    /// Decodes a segment.
    ///
    /// # Errors
    /// `Unsupported` if a newer release wrote it. `Corrupted` if it is malformed.
    pub fn decode(bytes: &Bytes) -> Result<Self, Fault> {
        let mut input = Decoder::new(bytes, "segment");
        if input.raw(MAGIC.len())? != MAGIC {
            return Err(input.damaged("it does not start like one"));
        }
        let (version, flags) = (input.u16()?, input.u16()?);
        if (version, flags) != (VERSION, 0) {
            let message = format!("a segment has version {version} and flags {flags}");
            return Err(Fault::unsupported(message)
                .hint("use the version of Holdfast that wrote it, or a newer one"));
        }
        let segment = Self {
            member: input.u16()?,
            database: RelationId(input.u64()?),
            id: input.parsed(MAX_NAME)?,
            description: read_object(&mut input)?,
            details: bytes.slice_ref(input.bytes(CatalogFile::MAX_CONTENT)?),
            gaps: SegmentGaps {
                base: input.hlc()?,
                total: input.varint()?,
                first: input.list(read_gap)?,
            },
            parts: input.list(read_object)?,
            tail: bytes.slice_ref(input.bytes(CatalogFile::MAX_CONTENT)?),
        };
        input.end()?;
        Ok(segment)
    }
}

fn write_object(out: &mut Encoder, object: &ObjectRef) {
    out.text(&object.name).varint(object.length.0);
    out.digest(&object.digest).varint(object.logical.0);
}

fn read_object(input: &mut Decoder<'_>) -> Result<ObjectRef, Fault> {
    Ok(ObjectRef {
        name: input.text(MAX_NAME)?.to_owned(),
        length: ByteCount(input.varint()?),
        digest: input.digest()?,
        rows: RowCount(0),
        logical: ByteCount(input.varint()?),
    })
}

fn read_gap(input: &mut Decoder<'_>) -> Result<LogGap, Fault> {
    Ok(LogGap {
        object: input.text(CatalogFile::MAX_CONTENT)?.to_owned(),
        reason: input.text(CatalogFile::MAX_CONTENT)?.to_owned(),
        until: Timestamp::from_micros(input.u64()?),
    })
}

#[cfg(test)]
mod tests {
    use holdfast_types::{Digest, Epoch, JobId};

    use super::*;
    use holdfast_types::ErrorCode;

    /// The first version, as hexadecimal digits. Every later release must read it.
    const VERSION_1: &str = include_str!("../../../tests/compat/segment-v1.hex");

    fn example() -> Segment {
        let object = |name: &str, byte: u8| ObjectRef {
            name: name.to_owned(),
            length: ByteCount(300),
            digest: Digest([byte; 32]),
            rows: RowCount(0),
            logical: ByteCount(5),
        };
        Segment {
            member: 1,
            database: RelationId(5 << 32),
            id: SegmentId {
                start: 16,
                end: 32,
                timeline: 1,
                until: Timestamp::from_micros(1_700_000_000_000_000),
                job: JobId(7),
                epoch: Epoch(2),
                sequence: 3,
            },
            description: object("7-1-2-1.hfc", 0xaa),
            details: Bytes::from_static(b"{}"),
            gaps: SegmentGaps {
                base: Hlc::at(Timestamp::from_micros(5)),
                first: vec![LogGap {
                    object: "s.t".to_owned(),
                    reason: "new".to_owned(),
                    until: Timestamp::from_micros(6),
                }],
                total: 2,
            },
            parts: vec![object("7-1-2-2.hfc", 0xbb)],
            tail: Bytes::from_static(b"tail"),
        }
    }

    fn fixture() -> Bytes {
        let digits: String = VERSION_1.split_whitespace().collect();
        let pairs = (0..digits.len()).step_by(2);
        pairs
            .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal"))
            .collect()
    }

    #[test]
    fn version_1_is_read_and_written() {
        assert_eq!(Segment::decode(&fixture()).expect("a segment"), example());
        assert_eq!(example().encode().expect("bytes"), fixture());
    }

    #[test]
    fn a_truncated_segment_is_rejected() {
        let bytes = fixture();
        for length in 0..bytes.len() {
            let fault = Segment::decode(&bytes.slice(..length)).expect_err("truncated");
            assert_eq!(fault.code, ErrorCode::Corrupted, "{length}");
        }
    }

    #[test]
    fn a_newer_version_is_rejected() {
        let mut bytes = fixture().to_vec();
        bytes[MAGIC.len()] = 2;
        let fault = Segment::decode(&bytes.into()).expect_err("newer");
        assert_eq!(fault.code, ErrorCode::Unsupported);
    }
}
