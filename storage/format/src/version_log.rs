//! The content of segments for a source that is read by versions: batches of row versions, and a
//! list of relations as the description.

use bytes::{Buf, Bytes, BytesMut};
use holdfast_types::{Fault, Relation, RelationId};

use crate::entry::{Change, Entry};
use crate::manifest::codec::{read_relation, write_relation};
use crate::wire::{Decoder, Encoder};

/// The version of a description, and of the batches of its segment.
const VERSION: u16 = 1;

/// Row versions of one relation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionBatch {
    pub relation: RelationId,
    /// The versions, in any order.
    pub entries: Vec<Entry>,
}

impl VersionBatch {
    /// Encodes the batch, with its length in front.
    ///
    /// # Errors
    /// A position is of an unknown kind.
    pub fn encode(&self) -> Result<Bytes, Fault> {
        let mut body = Encoder(Vec::new());
        body.u64(self.relation.0);
        body.list(&self.entries, |out, entry| {
            out.bytes(&entry.key).position(entry.position)?;
            out.option(entry.change.value(), |out, value| {
                out.bytes(value);
                Ok(())
            })?;
            Ok(())
        })?;
        let mut out = Encoder(Vec::new());
        out.u64(body.0.len() as u64).raw(&body.0);
        Ok(out.finish())
    }

    /// Removes the first batch from a buffer. Returns `None` if the buffer has only a part of it.
    ///
    /// # Errors
    /// `Corrupted` if the batch is malformed.
    pub fn take(buffer: &mut BytesMut) -> Result<Option<Self>, Fault> {
        let Some((length, rest)) = buffer.split_first_chunk::<8>() else {
            return Ok(None);
        };
        let length = usize::try_from(u64::from_le_bytes(*length)).unwrap_or(usize::MAX);
        let Some(body) = rest.get(..length) else {
            return Ok(None);
        };
        let mut input = Decoder::new(body, "a batch of versions");
        // Copy each row, because a slice would keep the whole buffer alive.
        let bytes = |input: &mut Decoder<'_>| input.bytes(length).map(Bytes::copy_from_slice);
        let relation = RelationId(input.u64()?);
        let entries = input.list(|input| {
            Ok(Entry {
                key: bytes(input)?,
                position: input.position()?,
                change: input.option(bytes)?.map_or(Change::Delete, Change::Put),
            })
        })?;
        input.end()?;
        buffer.advance(length.saturating_add(8));
        Ok(Some(Self { relation, entries }))
    }
}

/// Encodes a segment's description.
///
/// # Errors
/// A position is of an unknown kind.
pub fn encode_relations(relations: &[Relation]) -> Result<Bytes, Fault> {
    let mut out = Encoder(Vec::new());
    out.u16(VERSION).list(relations, write_relation)?;
    Ok(out.finish())
}

/// Decodes a segment's description.
///
/// # Errors
/// `Unsupported` if a newer release wrote it. `Corrupted` if it is malformed.
pub fn decode_relations(bytes: &[u8]) -> Result<Vec<Relation>, Fault> {
    let mut input = Decoder::new(bytes, "a description of the log");
    let version = input.u16()?;
    if version != VERSION {
        let message = format!("the log has a description of version {version}");
        return Err(Fault::unsupported(message)
            .hint("use the version of Holdfast that wrote it, or a newer one"));
    }
    let relations = input.list(read_relation)?;
    input.end()?;
    Ok(relations)
}

#[cfg(test)]
mod tests {
    use holdfast_types::{Hlc, Position, Timestamp};

    use super::*;
    use holdfast_types::ErrorCode;

    /// A description and a batch of the first version, each as a line of hexadecimal digits.
    const VERSION_1: &str = include_str!("../../../tests/compat/version-log-v1.hex");

    fn fixture(line: usize) -> Vec<u8> {
        let digits = VERSION_1.lines().nth(line).expect("a line");
        let pairs = (0..digits.len()).step_by(2);
        pairs
            .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect("hexadecimal"))
            .collect()
    }

    fn at(micros: u64) -> Position {
        Hlc::at(Timestamp::from_micros(micros)).into()
    }

    #[test]
    fn a_description_of_version_1_is_read_and_written() {
        let relations = [Relation {
            id: RelationId(7),
            name: "bank.accounts".parse().expect("a name"),
            created_at: at(1),
            dropped_at: Some(at(9)),
            definition: b"d".to_vec(),
        }];
        assert_eq!(decode_relations(&fixture(0)).expect("read"), relations);
        assert_eq!(encode_relations(&relations).expect("written"), fixture(0));
        let newer = decode_relations(&[2, 0]).expect_err("newer");
        assert_eq!(newer.code, ErrorCode::Unsupported);
    }

    #[test]
    fn a_batch_is_taken_only_when_it_is_complete() {
        let entry = |position, change| Entry {
            key: Bytes::from_static(b"k"),
            position,
            change,
        };
        let put = Change::Put(Bytes::from_static(b"v"));
        let batch = VersionBatch {
            relation: RelationId(7),
            entries: vec![entry(at(3), Change::Delete), entry(at(2), put)],
        };
        assert_eq!(batch.encode().expect("written"), fixture(1));
        let mut buffer = BytesMut::new();
        for byte in fixture(1) {
            assert_eq!(VersionBatch::take(&mut buffer).expect("a part"), None);
            buffer.extend_from_slice(&[byte]);
        }
        assert_eq!(VersionBatch::take(&mut buffer).expect("read"), Some(batch));
        assert!(buffer.is_empty());
    }
}
