//! A segment of a database's collected log. It is stored as the content of a catalog file, which
//! compresses it and adds a digest.

use bytes::Bytes;
use holdfast_types::{
    ByteCount, CompletePoint, Fault, Hlc, LogGap, Millis, ObjectRef, RelationId, RowCount,
    SegmentId, Timestamp,
};

use crate::catalog_file::CatalogFile;
use crate::wire::{Decoder, Encoder};

const MAGIC: &[u8; 8] = b"HFSEGM\r\n";
/// The version of a segment without [`SegmentPoints`].
const WITHOUT_POINTS: u16 = 1;
const VERSION: u16 = 2;

/// The maximum length of an object's name, in bytes.
pub(crate) const MAX_NAME: usize = 255;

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
    /// `None` if its writer makes no complete points.
    pub points: Option<SegmentPoints>,
}

/// What a segment records about complete points.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentPoints {
    /// The recovery point that its writer was asked to keep.
    pub recovery_point: Millis,
    /// The newest point whose log and objects are stored with this segment or before it.
    pub newest: Option<CompletePoint>,
    /// The number of the last request for a point that was made before that point's snapshot.
    pub request: u64,
    /// The objects that were stored for points since the previous segment.
    pub objects: Vec<ObjectRef>,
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
        let version = self.points.as_ref().map_or(WITHOUT_POINTS, |_| VERSION);
        out.raw(MAGIC).u16(version).u16(0);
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
        write_objects(&mut out, &self.parts)?;
        out.bytes(&self.tail);
        if let Some(points) = &self.points {
            write_points(&mut out, points)?;
        }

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
        let version = input.u16()?;
        let flags = input.u16()?;
        if !matches!((version, flags), (WITHOUT_POINTS | VERSION, 0)) {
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
            points: match version {
                WITHOUT_POINTS => None,
                _ => Some(read_points(&mut input)?),
            },
        };
        input.end()?;
        Ok(segment)
    }

    /// Returns the newest complete point that the segment names.
    #[must_use]
    pub fn point(&self) -> Option<&CompletePoint> {
        self.points.as_ref()?.newest.as_ref()
    }

    /// Returns the objects that the segment names.
    pub fn objects(&self) -> impl Iterator<Item = &ObjectRef> {
        let of_points = self.points.iter().flat_map(|points| &points.objects);
        (std::iter::once(&self.description).chain(&self.parts)).chain(of_points)
    }
}

fn write_points(out: &mut Encoder, points: &SegmentPoints) -> Result<(), Fault> {
    out.varint(points.recovery_point.0);
    out.option(points.newest.as_ref(), |out, point| {
        out.u64(point.time.as_micros()).u64(point.end);
        out.bytes(&point.details);
        Ok(())
    })?;
    write_objects(out.varint(points.request), &points.objects)
}

fn read_points(input: &mut Decoder<'_>) -> Result<SegmentPoints, Fault> {
    Ok(SegmentPoints {
        recovery_point: Millis(input.varint()?),
        newest: input.option(|input| {
            Ok(CompletePoint {
                time: Timestamp::from_micros(input.u64()?),
                end: input.u64()?,
                details: Bytes::copy_from_slice(input.bytes(CatalogFile::MAX_CONTENT)?),
            })
        })?,
        request: input.varint()?,
        objects: input.list(read_object)?,
    })
}

fn write_objects(out: &mut Encoder, objects: &[ObjectRef]) -> Result<(), Fault> {
    out.list(objects, |out, object| {
        write_object(out, object);
        Ok(())
    })?;
    Ok(())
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

    /// The versions, as hexadecimal digits. Every later release must read them.
    const VERSION_1: &str = include_str!("../../../tests/compat/segment-v1.hex");
    const VERSION_2: &str = include_str!("../../../tests/compat/segment-v2.hex");

    fn object(name: &str, byte: u8) -> ObjectRef {
        ObjectRef {
            name: name.to_owned(),
            length: ByteCount(300),
            digest: Digest([byte; 32]),
            rows: RowCount(0),
            logical: ByteCount(5),
        }
    }

    fn example() -> Segment {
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
            points: None,
        }
    }

    fn fixture(text: &str) -> Bytes {
        let digits: String = text.split_whitespace().collect();
        let pairs = (0..digits.len()).step_by(2);
        pairs
            .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal"))
            .collect()
    }

    #[test]
    fn version_1_is_read_and_written() {
        assert_eq!(
            Segment::decode(&fixture(VERSION_1)).expect("a segment"),
            example()
        );
        assert_eq!(example().encode().expect("bytes"), fixture(VERSION_1));
    }

    #[test]
    fn version_2_is_read_and_written() {
        let points = SegmentPoints {
            recovery_point: Millis(100),
            newest: Some(CompletePoint {
                time: Timestamp::from_micros(7),
                end: 24,
                details: Bytes::from_static(b"{}"),
            }),
            request: 4,
            objects: vec![object("7-1-2-0.hfc", 0xcc)],
        };
        let segment = Segment {
            points: Some(points),
            ..example()
        };
        let bytes = fixture(VERSION_2);
        assert_eq!(Segment::decode(&bytes).expect("a segment"), segment);
        assert_eq!(segment.encode().expect("bytes"), bytes);
        assert_eq!(segment.objects().count(), 3);
    }

    #[test]
    fn a_truncated_segment_is_rejected() {
        let bytes = fixture(VERSION_2);
        for length in 0..bytes.len() {
            let fault = Segment::decode(&bytes.slice(..length)).expect_err("truncated");
            assert_eq!(fault.code, ErrorCode::Corrupted, "{length}");
        }
    }

    #[test]
    fn a_newer_version_is_rejected() {
        let mut bytes = fixture(VERSION_2).to_vec();
        bytes[MAGIC.len()] = 3;
        let fault = Segment::decode(&bytes.into()).expect_err("newer");
        assert_eq!(fault.code, ErrorCode::Unsupported);
    }
}
