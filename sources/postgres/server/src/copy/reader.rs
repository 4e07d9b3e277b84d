//! Splits the bytes of a binary copy into rows.

use bytes::{Buf, Bytes, BytesMut};
use holdfast_types::Fault;

use super::{SIGNATURE, TRAILER};
use crate::tuple::Tuple;

/// The maximum row length, in bytes. PostgreSQL sends a row as one message of at most 1 GiB.
pub const MAX_ROW: usize = 1 << 30;

/// The maximum length of a header extension to skip, in bytes. Current servers send none.
const MAX_EXTENSION: usize = 1 << 16;

/// The part of a `COPY` stream that comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyPhase {
    Header,
    Rows,
    Ended,
}

/// Splits a binary copy into rows, regardless of chunk boundaries. It buffers the bytes that were
/// fed but not yet returned. A row that arrives in one chunk, as servers send it, is not copied,
/// and keeps that chunk in memory while it lives.
#[derive(Debug)]
pub struct CopyReader {
    columns: usize,
    state: CopyPhase,
    /// The next bytes, if `partial` is empty.
    chunk: Bytes,
    /// An incomplete row or header.
    partial: BytesMut,
    /// The bytes and columns already scanned in the front row. This avoids rescanning a long row
    /// that arrives in many chunks.
    seen: (usize, usize),
}

impl CopyReader {
    /// Creates a reader for rows with `columns` columns.
    #[must_use]
    pub fn new(columns: usize) -> Self {
        Self {
            columns,
            state: CopyPhase::Header,
            chunk: Bytes::new(),
            partial: BytesMut::new(),
            seen: (0, 0),
        }
    }

    /// Adds bytes. Drain the rows with [`Self::next_row`] before the next call, to avoid copying
    /// them.
    pub fn feed(&mut self, bytes: Bytes) {
        if self.partial.is_empty() && self.chunk.is_empty() {
            self.chunk = bytes;
        } else {
            self.set_aside();
            self.partial.extend_from_slice(&bytes);
        }
    }

    /// Returns the next row, or `None` if more bytes are needed or the copy has ended.
    ///
    /// # Errors
    /// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if the bytes are not a binary copy with the expected columns.
    /// [`ErrorCode::Unsupported`](holdfast_types::ErrorCode::Unsupported) if a row is longer than [`MAX_ROW`].
    pub fn next_row(&mut self) -> Result<Option<Tuple>, Fault> {
        loop {
            let length = match self.state {
                CopyPhase::Header => self.header_length()?,
                CopyPhase::Rows => {
                    let mut seen = self.seen;
                    let length = row_length(self.front(), self.columns, &mut seen)?;
                    self.seen = seen;
                    length
                }
                CopyPhase::Ended if self.front().is_empty() => return Ok(None),
                CopyPhase::Ended => return Err(malformed("it has trailing bytes")),
            };
            let Some(length) = length else {
                self.set_aside();
                if self.partial.len() > MAX_ROW {
                    return Err(too_long());
                }
                return Ok(None);
            };
            self.seen = (0, 0);
            self.restore_partial();
            let bytes = self.chunk.split_to(length);
            match self.state {
                CopyPhase::Header => self.state = CopyPhase::Rows,
                CopyPhase::Rows
                    if bytes.len() == 2 && bytes.starts_with(&TRAILER.to_be_bytes()) =>
                {
                    self.state = CopyPhase::Ended;
                }
                CopyPhase::Rows | CopyPhase::Ended => {
                    return Tuple::parse(bytes, self.columns).map(Some);
                }
            }
        }
    }

    /// Checks that the copy is complete at the end of the input.
    ///
    /// # Errors
    /// [`ErrorCode::Unavailable`](holdfast_types::ErrorCode::Unavailable) if the trailer is missing because the connection was lost.
    pub fn finish(&self) -> Result<(), Fault> {
        if self.state == CopyPhase::Ended && self.front().is_empty() {
            Ok(())
        } else {
            Err(stopped())
        }
    }

    /// Returns the buffered bytes.
    fn front(&self) -> &[u8] {
        if self.partial.is_empty() {
            &self.chunk
        } else {
            &self.partial
        }
    }

    /// Moves the bytes in `partial` back to `chunk`.
    fn restore_partial(&mut self) {
        if !self.partial.is_empty() {
            self.chunk = std::mem::take(&mut self.partial).freeze();
        }
    }

    /// Buffers an incomplete row until more bytes arrive.
    fn set_aside(&mut self) {
        let rest = std::mem::take(&mut self.chunk);
        self.partial.extend_from_slice(&rest);
    }

    fn header_length(&self) -> Result<Option<usize>, Fault> {
        header_length(self.front())
    }
}

/// Returns the length of the header in `front`, if it is complete.
pub(super) fn header_length(front: &[u8]) -> Result<Option<usize>, Fault> {
    let fixed = SIGNATURE.len() + 8;
    let Some(mut rest) = front.get(SIGNATURE.len()..fixed) else {
        return Ok(None);
    };
    if !front.starts_with(SIGNATURE) {
        return Err(malformed("its signature is not recognised"));
    }
    // The upper half of the flags is critical. Bit 16 means that rows carry OIDs, which PostgreSQL
    // 12 and later never send.
    if rest.get_u32() >> 16 != 0 {
        return Err(malformed("it has unknown flags"));
    }
    let extension = usize::try_from(rest.get_u32()).unwrap_or(usize::MAX);
    if extension > MAX_EXTENSION {
        return Err(malformed("its header is too long"));
    }
    let length = fixed + extension;
    Ok((front.len() >= length).then_some(length))
}

/// Returns the length of the first row or the trailer in `front`, if it is complete. Resumes the
/// scan at `seen` and advances it.
#[inline]
fn row_length(
    front: &[u8],
    columns: usize,
    seen: &mut (usize, usize),
) -> Result<Option<usize>, Fault> {
    let (mut offset, mut column) = *seen;
    let Some(count) = front.first_chunk::<2>() else {
        return Ok(None);
    };
    let count = i16::from_be_bytes(*count);
    if count == TRAILER {
        return Ok(Some(2));
    }
    if usize::try_from(count).ok() != Some(columns) {
        return Err(malformed("a row has the wrong number of columns"));
    }
    offset = offset.max(2);
    while column < columns {
        let rest = front.get(offset..).unwrap_or_default();
        let Some(length) = rest.first_chunk::<4>() else {
            break;
        };
        let length = match i32::from_be_bytes(*length) {
            -1 => 0,
            length => usize::try_from(length).map_err(|_| malformed("a length is negative"))?,
        };
        if rest.len() - 4 < length {
            break;
        }
        offset += 4 + length;
        column += 1;
    }
    *seen = (offset, column);
    Ok((column == columns).then_some(offset))
}

/// Iterates over the rows in a block from [`super::CopyBlocks`].
///
/// # Errors
/// `Corrupted` if the block is malformed.
pub fn rows_of(mut block: &[u8], columns: usize) -> impl Iterator<Item = Result<&[u8], Fault>> {
    std::iter::from_fn(move || {
        if block.is_empty() {
            return None;
        }
        let length = row_length(block, columns, &mut (0, 0));
        let row = length.and_then(|length| {
            let whole = length.and_then(|length| block.split_at_checked(length));
            whole.ok_or_else(|| malformed("a block ends in the middle of a row"))
        });
        Some(match row {
            Ok((row, rest)) => {
                block = rest;
                Ok(row)
            }
            Err(fault) => {
                block = &[];
                Err(fault)
            }
        })
    })
}

fn too_long() -> Fault {
    Fault::unsupported(format!("a row is longer than {MAX_ROW} bytes"))
}

/// Builds the error for a copy that was cut off.
pub(super) fn stopped() -> Fault {
    Fault::unavailable("the COPY ended early")
}

#[cold]
pub(super) fn malformed(why: &str) -> Fault {
    Fault::corrupted(format!("the server's binary COPY data is malformed: {why}"))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::copy::CopyWriter;
    use crate::tuple::tests::tuple;
    use holdfast_types::ErrorCode;
    use proptest::prelude::*;

    fn read(reader: &mut CopyReader, pieces: &[&[u8]]) -> Result<Vec<Tuple>, Fault> {
        let mut rows = Vec::new();
        for piece in pieces {
            reader.feed(Bytes::copy_from_slice(piece));
            while let Some(row) = reader.next_row()? {
                rows.push(row);
            }
        }
        reader.finish()?;
        Ok(rows)
    }

    pub(crate) fn written(rows: &[Tuple]) -> Bytes {
        let mut writer = CopyWriter::new();
        for row in rows {
            writer.row(row).expect("whole");
        }
        writer.finish()
    }

    pub(crate) fn rows() -> impl Strategy<Value = Vec<Tuple>> {
        let value = proptest::option::of(proptest::collection::vec(any::<u8>(), 0..40));
        let row = (value.clone(), value)
            .prop_map(|(first, second)| tuple(&[first.map(Ok), second.map(Ok)]));
        proptest::collection::vec(row, 0..20)
    }

    proptest! {
        #[test]
        fn rows_are_read_back_wherever_the_bytes_are_cut(rows in rows(), size in 1usize..50) {
            let bytes = written(&rows);
            let pieces: Vec<_> = bytes.chunks(size).collect();
            prop_assert_eq!(read(&mut CopyReader::new(2), &pieces), Ok(rows));
        }

        #[test]
        fn a_cut_copy_is_an_error(rows in rows(), cut: proptest::sample::Index) {
            let bytes = written(&rows);
            let cut = cut.index(bytes.len());
            let error = read(&mut CopyReader::new(2), &[&bytes[..cut]]).expect_err("cut");
            prop_assert_eq!(error.code, ErrorCode::Unavailable);
        }

        #[test]
        fn any_bytes_are_rows_or_an_error(rows in rows(), at: proptest::sample::Index, byte: u8) {
            let mut bytes = written(&rows).to_vec();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            // This must neither panic nor loop. Whether it fails depends on the damaged byte.
            let _ = read(&mut CopyReader::new(2), &[&bytes]);
        }
    }

    #[test]
    fn what_is_no_copy_of_the_relation_is_refused() {
        let row = tuple(&[None]);
        let bytes = written(std::slice::from_ref(&row));
        assert!(read(&mut CopyReader::new(2), &[&bytes]).is_err());
        assert!(read(&mut CopyReader::new(1), &[&bytes, b"x"]).is_err());
        let mut oids = bytes.to_vec();
        oids[12] = 1;
        assert!(read(&mut CopyReader::new(1), &[&oids]).is_err());
        assert_eq!(read(&mut CopyReader::new(1), &[&bytes]), Ok(vec![row]));
    }
}
