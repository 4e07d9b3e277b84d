//! Verifies and decompresses the columns of one block.

use bytes::Bytes;
use holdfast_types::Fault;
use std::fmt;
use std::ops::Range;

use super::assemble::assemble;
use super::dictionary::Size;
use super::index::min_rows_length;
use super::recodings::Recoding;
use super::words::{self, WordBuffers};
use super::{
    BLOCK_SIZE, FORM, MAX_SHUFFLED_WIDTH, NULL, STREAM_ZSTD, TupleBlock, TupleIndex, TupleRows,
    VERSION_LARGE_DICTIONARY, VERSION_RECODED, column_too_long, head, recodings, unknown_encoding,
};
use crate::indexed_file::checksum;
use crate::wire::Decoder;

/// Decodes blocks of tuple files, one at a time. It reuses its buffers, so use one decoder for many
/// blocks.
///
/// Besides the stored bytes, it holds one block in memory as columns and as rows. Uncompressed
/// columns are read in place.
#[derive(Default)]
pub struct TupleDecoder {
    zstd: Option<zstd::bulk::Decompressor<'static>>,
    columns: Vec<DecodedColumn>,
    stream: Vec<u8>,
    numbers: Vec<u64>,
    words: WordBuffers,
}

impl fmt::Debug for TupleDecoder {
    /// Omits the rows, so that they are never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TupleDecoder").finish_non_exhaustive()
    }
}

/// Whether a column's fields are null, of one length, or of several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum FieldWidth {
    /// All null.
    #[default]
    Null,
    /// No nulls, and all fields have this length.
    Fixed(u32),
    /// Anything else: there is a length for each row.
    Varied,
}

/// A column of the block that is being read.
#[derive(Debug, Default)]
pub(super) struct DecodedColumn {
    pub(super) shape: FieldWidth,
    /// For a varied column, the field length of each row, or [`NULL`].
    pub(super) lengths: Vec<u32>,
    /// The width of shuffled fields; 0 if they are not shuffled.
    pub(super) shuffled: u32,
    /// The range of the fields in the stored bytes, if they can be read in place.
    pub(super) in_place: Option<Range<usize>>,
    /// The fields, if they cannot be read in place.
    pub(super) unpacked: Vec<u8>,
}

impl DecodedColumn {
    /// Returns the non-null fields, concatenated or shuffled.
    pub(super) fn data<'a>(&'a self, stored: &'a [u8]) -> &'a [u8] {
        match &self.in_place {
            Some(range) => stored.get(range.clone()).unwrap_or_default(),
            None => &self.unpacked,
        }
    }
}

impl TupleIndex {
    /// Verifies and decodes one block from its stored bytes.
    ///
    /// # Errors
    /// `Corrupted` if the bytes do not match the block.
    pub fn decode(
        &self,
        block: &TupleBlock,
        stored: &[u8],
        decoder: &mut TupleDecoder,
    ) -> Result<TupleRows, Fault> {
        if checksum(stored) != block.checksum {
            return Err(FORM.damaged("the checksum of a block does not match"));
        }
        // The index was validated, so both values fit.
        let rows = usize::try_from(block.rows.0).unwrap_or(0);
        let logical = usize::try_from(block.logical.0).unwrap_or(0);
        let mut budget = block
            .logical
            .0
            .checked_sub(min_rows_length(block.rows.0, self.columns()))
            .and_then(|bytes| usize::try_from(bytes).ok())
            .ok_or_else(|| FORM.damaged("a block's lengths are invalid"))?;
        let count = usize::from(self.columns());
        decoder.columns.resize_with(count, DecodedColumn::default);
        let mut at = 0;
        for number in 0..count {
            decoder.column(number, stored, &mut at, rows, &mut budget, self.version())?;
        }
        if at != stored.len() || budget != 0 {
            return Err(FORM.damaged("a block's length does not match the index"));
        }
        let (bytes, ends) = assemble(&decoder.columns, stored, rows, logical)?;
        decoder.forget();
        Ok(TupleRows::new(Bytes::from(bytes), ends))
    }
}

impl TupleDecoder {
    /// Reads one column, starting at `at`. `budget` limits the total bytes of this and all later
    /// columns, and with it the allocations.
    fn column(
        &mut self,
        number: usize,
        stored: &[u8],
        at: &mut usize,
        rows: usize,
        budget: &mut usize,
        version: u16,
    ) -> Result<(), Fault> {
        let Self {
            zstd,
            columns,
            stream,
            numbers,
            words,
        } = self;
        let Some(column) = columns.get_mut(number) else {
            return Ok(());
        };
        column.in_place = None;
        column.unpacked.clear();
        let mut source = BlockInput { zstd, stored, at };
        let code = source.byte()?;
        let size = (code & head::LENGTHS) >> head::LENGTHS_SHIFT;
        let nulls = code & head::NULLS;
        let recoding = Recoding::of(code);
        let is_large = recoding == Some(Recoding::Dictionary(Size::Large));
        let is_shuffled = code & head::SHUFFLED != 0 && !is_large;
        let can_recode = version >= VERSION_RECODED;
        let is_by_words = code & head::WORDS != 0;
        if (is_by_words && (!can_recode || is_shuffled || recoding.is_some()))
            || (recoding.is_some() && (!can_recode || size != 0 || is_shuffled))
            || (is_large && version < VERSION_LARGE_DICTIONARY)
            || nulls > head::ALL_NULL
            || (is_shuffled && size != 0)
            || (nulls == head::ALL_NULL && code != head::ALL_NULL)
        {
            return Err(unknown_encoding());
        }
        if nulls == head::ALL_NULL {
            column.shape = FieldWidth::Null;
            return Ok(());
        }
        let recoding = match recoding {
            Some(recoding) => Some((recoding, source.take(Decoder::varint)?)),
            None => None,
        };
        let width = if size == 0 && recoding.is_none() {
            Some(source.width()?)
        } else {
            None
        };
        column.lengths.clear();
        let present = if nulls == head::SOME_NULL {
            source.fill(rows.div_ceil(8), stream)?;
            mark_nulls(stream, rows, &mut column.lengths)?
        } else {
            rows
        };
        if let Some(recoding) = recoding {
            let scratch = (stream, numbers);
            let total = recodings::read(
                recoding,
                &mut source,
                column,
                rows,
                present,
                scratch,
                *budget,
            )?;
            *budget = budget.checked_sub(total).ok_or_else(column_too_long)?;
            return Ok(());
        }
        let total = match width {
            Some(width) => {
                column.shape = if nulls == head::NO_NULLS {
                    FieldWidth::Fixed(width)
                } else {
                    let given = column.lengths.iter_mut().filter(|length| **length != NULL);
                    given.for_each(|length| *length = width);
                    FieldWidth::Varied
                };
                (width as usize).saturating_mul(present)
            }
            None => {
                column.shape = FieldWidth::Varied;
                if nulls == head::NO_NULLS {
                    column.lengths.resize(rows, 0);
                }
                let bytes = 1usize << (size.wrapping_sub(1) & 3);
                source.fill(present.saturating_mul(bytes), stream)?;
                fill_lengths(stream, present, &mut column.lengths)?
            }
        };
        *budget = budget.checked_sub(total).ok_or_else(column_too_long)?;
        column.shuffled = match width {
            Some(width @ 2..=MAX_SHUFFLED_WIDTH) if is_shuffled => width,
            _ if is_shuffled => return Err(unknown_encoding()),
            _ => 0,
        };
        if is_by_words {
            return words::read(&mut source, total, words, &mut column.unpacked);
        }
        column.in_place = source.fill_or_point(total, &mut column.unpacked)?;
        Ok(())
    }

    /// Frees buffers that a very long row made unusually large.
    fn forget(&mut self) {
        for column in &mut self.columns {
            if column.unpacked.capacity() > BLOCK_SIZE.saturating_mul(2) {
                column.unpacked = Vec::new();
            }
        }
    }
}

/// A cursor over the stored bytes of a block.
pub(super) struct BlockInput<'a> {
    zstd: &'a mut Option<zstd::bulk::Decompressor<'static>>,
    stored: &'a [u8],
    at: &'a mut usize,
}

impl<'a> BlockInput<'a> {
    #[cfg(test)]
    pub(super) fn new(
        zstd: &'a mut Option<zstd::bulk::Decompressor<'static>>,
        stored: &'a [u8],
        at: &'a mut usize,
    ) -> Self {
        Self { zstd, stored, at }
    }

    fn decoder(&self) -> Decoder<'a> {
        Decoder::new(self.stored.get(*self.at..).unwrap_or_default(), FORM.what)
    }

    /// Consumes fields from the front.
    pub(super) fn take<T>(
        &mut self,
        of: impl FnOnce(&mut Decoder<'a>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let mut decoder = self.decoder();
        let taken = of(&mut decoder)?;
        *self.at = self.stored.len().saturating_sub(decoder.remaining());
        Ok(taken)
    }

    fn byte(&mut self) -> Result<u8, Fault> {
        self.take(Decoder::u8)
    }

    /// Reads the fixed width of the fields.
    fn width(&mut self) -> Result<u32, Fault> {
        match u32::try_from(self.take(Decoder::varint)?) {
            Ok(width) if width != NULL => Ok(width),
            _ => Err(FORM.damaged("a field exceeds the size limit")),
        }
    }

    /// Reads the next stream, of `length` bytes. Decompresses it into the buffer, or returns its
    /// range if it is uncompressed. Empty streams are not stored.
    fn fill_or_point(
        &mut self,
        length: usize,
        buffer: &mut Vec<u8>,
    ) -> Result<Option<Range<usize>>, Fault> {
        buffer.clear();
        if length == 0 {
            return Ok(None);
        }
        let mut decoder = self.decoder();
        let head = decoder.u32()?;
        let is_packed = head & STREAM_ZSTD != 0;
        let stored = (head & !STREAM_ZSTD) as usize;
        let bytes = decoder.raw(stored)?;
        let start = self.at.saturating_add(4);
        let end = start.saturating_add(stored);
        if !is_packed {
            if stored != length {
                return Err(FORM.damaged("a stream's length does not match its column"));
            }
            *self.at = end;
            return Ok(Some(start..end));
        }
        // Check the frame's content size before allocating for it.
        let claimed = zstd::zstd_safe::get_frame_content_size(bytes);
        if !matches!(claimed, Ok(Some(claimed)) if claimed == length as u64) {
            return Err(FORM.damaged("a stream's length does not match its column"));
        }
        let unpack = match &mut *self.zstd {
            Some(unpack) => unpack,
            none => none.insert(zstd::bulk::Decompressor::new().map_err(|_| refuse())?),
        };
        buffer.reserve_exact(length);
        let filled = unpack.decompress_to_buffer(bytes, buffer);
        if filled.map_err(|_| refuse())? != length || buffer.len() != length {
            return Err(refuse());
        }
        *self.at = end;
        Ok(None)
    }

    /// Reads the next stream into the buffer.
    pub(super) fn fill(&mut self, length: usize, buffer: &mut Vec<u8>) -> Result<(), Fault> {
        if let Some(range) = self.fill_or_point(length, buffer)? {
            buffer.extend_from_slice(self.stored.get(range).unwrap_or_default());
        }
        Ok(())
    }
}

fn refuse() -> Fault {
    FORM.damaged("a stream cannot be decompressed")
}

/// Expands the bitmap into a length for each row, [`NULL`] or 0. Returns the number of non-null
/// rows.
fn mark_nulls(bitmap: &[u8], rows: usize, lengths: &mut Vec<u32>) -> Result<usize, Fault> {
    let bits = |byte: &u8| {
        let byte = *byte;
        (0..8u32).map(move |bit| if byte >> bit & 1 == 1 { NULL } else { 0 })
    };
    lengths.extend(bitmap.iter().flat_map(bits));
    let is_clean = lengths
        .get(rows..)
        .is_some_and(|rest| rest.iter().all(|length| *length == 0));
    if !is_clean {
        return Err(FORM.damaged("a column has more nulls than rows"));
    }
    lengths.truncate(rows);
    Ok(lengths.iter().filter(|length| **length != NULL).count())
}

/// Fills in the lengths of the non-null rows and returns their sum. The stream has all lowest bytes
/// first, then all second bytes, and so on.
fn fill_lengths(stream: &[u8], present: usize, lengths: &mut [u32]) -> Result<usize, Fault> {
    let is_dense = lengths.len() == present;
    let mut planes = stream.chunks_exact(present.max(1));
    let mut lane = || planes.next().unwrap_or_default();
    for shift in [0u32, 8, 16, 24] {
        let lane = lane();
        if is_dense {
            for (length, byte) in lengths.iter_mut().zip(lane) {
                *length |= u32::from(*byte) << (shift & 31);
            }
        } else if !lane.is_empty() {
            // A four-byte length could equal the null marker here. The checks below reject that.
            let mut bytes = lane.iter();
            let given = lengths.iter_mut().filter(|length| **length != NULL);
            for (length, byte) in given.zip(bytes.by_ref()) {
                *length |= u32::from(*byte) << (shift & 31);
            }
        }
    }
    let mut total = 0u64;
    let mut nulls = 0usize;
    for length in lengths.iter() {
        let is_null = *length == NULL;
        nulls = nulls.wrapping_add(usize::from(is_null));
        total = total.wrapping_add(if is_null { 0 } else { u64::from(*length) });
    }
    if nulls.saturating_add(present) != lengths.len() {
        return Err(FORM.damaged("a field exceeds the size limit"));
    }
    usize::try_from(total).map_err(|_| FORM.damaged("a field exceeds the size limit"))
}
