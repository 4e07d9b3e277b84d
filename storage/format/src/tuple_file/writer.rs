//! Writing tuple files.

use bytes::Bytes;
use holdfast_types::{ByteCount, Digest, Fault, Hasher, RowCount};
use std::fmt;

use super::column::{ColumnPlan, ColumnWriter};
use super::fields::FieldBuffer;
use super::repeats::measure_repeats;
use super::streams::Compressor;
use super::{
    BLOCK_SIZE, COUNT_LENGTH, FORM, LENGTH_LENGTH, MAX_BLOCK_ROWS, MAX_COLUMNS, MAX_ROW_LENGTH,
    NULL, TupleFileSummary, VERSION_LARGE_DICTIONARY, VERSION_PLAIN, VERSION_RECODED,
};
use crate::envelope::Envelope;
use crate::indexed_file::{HEADER_LENGTH, checksum_of};
use crate::key_index::BlockKeys;
use crate::wire::Encoder;

/// The bytes of rows in a block of a file with a key. A lookup reads a whole block for each key.
const KEYED_BLOCK_SIZE: usize = 1 << 20;
/// The [repeats](measure_repeats) above which such a file keeps large blocks. This is a few percent of a
/// small block as it is stored.
const MAX_REPEATED_BYTES: usize = 6 << 10;
/// The number of small blocks for which a column's words are counted once.
const BLOCKS_PER_WORD_LIST: u32 = 8;

/// Options for writing a tuple file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TupleFileOptions {
    /// The zstd level, 1 to 19; `None` stores columns uncompressed.
    pub level: Option<i32>,
    /// Bytes of rows after which a block is closed; at most 8 MiB.
    pub block_size: usize,
    /// Rows after which a block is closed; at most 65536.
    pub block_rows: u32,
}

impl Default for TupleFileOptions {
    /// Level 1: higher ones cost much and gain little on columns. Blocks of 8 MiB or 65536 rows,
    /// whichever is first.
    fn default() -> Self {
        Self {
            level: Some(1),
            block_size: BLOCK_SIZE,
            block_rows: MAX_BLOCK_ROWS,
        }
    }
}

/// Writes rows in binary COPY format as a tuple file.
///
/// It holds one block in memory twice, as columns and as stored. The row that fills a block closes
/// it, so a block is at most 8 MiB plus one row. Finished output is buffered until it is taken.
pub struct TupleFileWriter {
    options: TupleFileOptions,
    count: u16,
    columns: Vec<FieldBuffer>,
    plans: Vec<ColumnPlan>,
    column_writer: ColumnWriter,
    block_rows: u32,
    block_length: usize,
    ready: Vec<u8>,
    hasher: Hasher,
    needs_encryption: bool,
    /// The first block decides the version, so the header is not finished before it.
    version: u16,
    /// Bytes produced so far, taken or not.
    written: u64,
    index: Encoder,
    blocks: u32,
    rows: u64,
    logical: u64,
    /// The places of the key's columns, if the file gets a key index.
    key_columns: Vec<usize>,
    keys: Vec<BlockKeys>,
    /// The bytes of rows after which a block is closed.
    block_size: usize,
}

impl fmt::Debug for TupleFileWriter {
    /// Omits the rows, so that they are never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TupleFileWriter")
            .field("columns", &self.count)
            .field("rows", &self.rows)
            .field("logical", &self.logical)
            .field("written", &self.written)
            .finish_non_exhaustive()
    }
}

impl TupleFileWriter {
    /// Starts an empty file with the given number of columns, which may be zero.
    ///
    /// # Errors
    /// `InvalidArgument` if zstd rejects the level, or there are more columns than COPY can count.
    pub fn new(columns: u16, options: TupleFileOptions) -> Result<Self, Fault> {
        if columns > MAX_COLUMNS {
            return Err(
                Fault::invalid(format!("a tuple file cannot hold {columns} columns"))
                    .hint(format!("the limit is {MAX_COLUMNS}")),
            );
        }
        let block_size = options.block_size.clamp(1, BLOCK_SIZE);
        Ok(Self {
            options: TupleFileOptions {
                level: options.level,
                block_size,
                block_rows: options.block_rows.clamp(1, MAX_BLOCK_ROWS),
            },
            count: columns,
            columns: (0..columns).map(|_| FieldBuffer::default()).collect(),
            plans: (0..columns).map(|_| ColumnPlan::default()).collect(),
            column_writer: ColumnWriter::new(options.level.map(Compressor::new).transpose()?),
            block_rows: 0,
            block_length: 0,
            ready: Vec::new(),
            hasher: Hasher::new(),
            needs_encryption: false,
            version: options.level.map_or(VERSION_PLAIN, |_| VERSION_RECODED),
            written: 0,
            index: Encoder::default(),
            blocks: 0,
            rows: 0,
            logical: 0,
            key_columns: Vec::new(),
            keys: Vec::new(),
            block_size,
        })
    }

    /// Prepares the file for an envelope. Encryption digests the stored bytes itself, and only
    /// needs a digest that identifies the plaintext. The digests of the blocks serve for that,
    /// which saves a pass over all bytes.
    #[must_use]
    pub fn for_envelope(mut self, envelope: &Envelope) -> Self {
        self.needs_encryption |= envelope.is_sealed();
        self
    }

    /// Prepares the file for a key index, given the places of the key's columns. The file gets small
    /// blocks, unless its first rows show that those would compress much worse.
    #[must_use]
    pub fn with_key(mut self, columns: &[usize]) -> Self {
        self.key_columns = columns.to_vec();
        self.block_size = self.block_size.min(KEYED_BLOCK_SIZE);
        self
    }

    /// Closes the last block, and takes the keys of all blocks. Only [`Self::finish`] may follow.
    ///
    /// # Errors
    /// `InvalidArgument` if the rows lack a column of the key.
    pub fn take_keys(&mut self) -> Result<Vec<BlockKeys>, Fault> {
        if self.block_rows > 0 {
            self.close_block()?;
        }
        Ok(std::mem::take(&mut self.keys))
    }

    /// Adds the complete rows at the start of `rows`, and returns the bytes consumed. Push a
    /// trailing partial row again with its remainder. Rows are in binary COPY format, without
    /// header and trailer.
    ///
    /// # Errors
    /// `InvalidArgument` if a row has the wrong number of fields, an impossible field length, or
    /// more than 1 GiB. The earlier rows stay in the file.
    pub fn push(&mut self, rows: &[u8]) -> Result<usize, Fault> {
        let mut rest = rows;
        while let Some(after) = self.take_row(rest)? {
            let length = rest.len().saturating_sub(after.len());
            rest = after;
            self.block_length = self.block_length.saturating_add(length);
            self.block_rows = self.block_rows.saturating_add(1);
            self.rows = self.rows.saturating_add(1);
            self.logical = self.logical.saturating_add(length as u64);
            if self.block_length >= self.block_size && self.needs_large_blocks() {
                self.block_size = self.options.block_size;
            }
            if self.block_length >= self.block_size || self.block_rows >= self.options.block_rows {
                self.close_block()?;
            }
        }
        Ok(rows.len().saturating_sub(rest.len()))
    }

    /// Takes the finished bytes that have not been taken yet. Empty while a block is filling.
    pub fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.ready).into()
    }

    /// Returns the number of rows pushed.
    #[must_use]
    pub fn rows(&self) -> RowCount {
        RowCount(self.rows)
    }

    /// Returns the bytes of rows pushed.
    #[must_use]
    pub fn logical(&self) -> ByteCount {
        ByteCount(self.logical)
    }

    /// Returns the number of finished bytes, taken or not.
    #[must_use]
    pub fn stored(&self) -> ByteCount {
        ByteCount(self.written)
    }

    /// Finishes the file. Returns the remaining bytes and the summary.
    ///
    /// # Errors
    /// `Unsupported` if the index exceeds its limit, which means that the part was far too large.
    pub fn finish(mut self) -> Result<(Bytes, TupleFileSummary), Fault> {
        if self.block_rows > 0 {
            self.close_block()?;
        }
        let header = self.header();
        if self.blocks == 0 {
            self.emit(&header);
        }
        let mut footer = Encoder::default();
        footer
            .u32(self.blocks)
            .raw(&self.index.0)
            .u64(self.rows)
            .u64(self.logical);
        let trailer = FORM.trailer(self.version, &header, &footer.0, self.written)?;
        self.emit(&footer.0);
        self.emit(&trailer);
        let summary = TupleFileSummary {
            length: ByteCount(self.written),
            digest: self.hasher.finish(),
            needs_encryption: self.needs_encryption,
            rows: RowCount(self.rows),
            logical: ByteCount(self.logical),
        };
        Ok((self.take(), summary))
    }

    fn header(&self) -> Vec<u8> {
        let [low, high] = self.count.to_le_bytes();
        FORM.header(self.version, [low, high, 0, 0])
    }

    fn emit(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
        self.ready.extend_from_slice(bytes);
        self.written = self.written.saturating_add(bytes.len() as u64);
    }

    /// Consumes the first row and returns the rest. Returns `None` and consumes nothing if the row
    /// is incomplete.
    fn take_row<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<&'a [u8]>, Fault> {
        let Some((count, mut rest)) = bytes.split_first_chunk::<COUNT_LENGTH>() else {
            return Ok(None);
        };
        let count = u16::from_be_bytes(*count);
        if count != self.count {
            return Err(refused(&format!(
                "it has {} fields, but its relation has {}",
                count as i16, self.count
            )));
        }
        let number = self.block_rows as usize;
        for (at, column) in self.columns.iter_mut().enumerate() {
            let Some(after) = column.take(rest, number) else {
                let before = self.columns.iter_mut().take(at);
                before.for_each(FieldBuffer::untake);
                return check_cut_row(bytes, self.count).map(|()| None);
            };
            rest = after;
        }
        let length = bytes.len().saturating_sub(rest.len());
        if length > MAX_ROW_LENGTH {
            self.columns.iter_mut().for_each(FieldBuffer::untake);
            return Err(too_long());
        }
        Ok(Some(rest))
    }

    fn has_small_blocks(&self) -> bool {
        self.block_size < self.options.block_size
    }

    fn needs_large_blocks(&self) -> bool {
        self.blocks == 0
            && self.has_small_blocks()
            && measure_repeats(&self.columns, self.block_rows as usize) > MAX_REPEATED_BYTES
    }

    fn collect_keys(&self) -> Result<BlockKeys, Fault> {
        let mut keys = BlockKeys::new(self.block_rows as usize);
        for place in &self.key_columns {
            let column = self.columns.get(*place);
            let column = column.ok_or_else(|| refused("it lacks a column of its key"))?;
            column.add_to_keys(&mut keys);
        }
        Ok(keys)
    }

    fn close_block(&mut self) -> Result<(), Fault> {
        if !self.key_columns.is_empty() {
            self.keys.push(self.collect_keys()?);
        }
        if self.blocks == 0 {
            self.ready.resize(HEADER_LENGTH as usize, 0);
        }
        let start = self.ready.len();
        let ordinary = self.options.block_size.saturating_mul(2);
        let reuses_words =
            self.has_small_blocks() && !self.blocks.is_multiple_of(BLOCKS_PER_WORD_LIST);
        for (column, plan) in self.columns.iter_mut().zip(&mut self.plans) {
            plan.word_list.is_reused = reuses_words;
            let rows = (&*column, self.block_rows as usize);
            self.column_writer.write(rows, plan, &mut self.ready)?;
            column.clear(ordinary);
        }
        if self.blocks == 0 {
            self.fill_in_header();
        }
        let stored = self.ready.get(start..).unwrap_or_default();
        let digest = Digest::of(stored);
        // The lengths fit: a block holds less than `BLOCK_SIZE` bytes plus one row of bounded
        // length.
        self.index
            .u32(u32::try_from(stored.len()).unwrap_or(u32::MAX))
            .u32(u32::try_from(self.block_length).unwrap_or(u32::MAX))
            .u32(self.block_rows)
            .raw(&checksum_of(digest));
        self.hasher.update(if self.needs_encryption {
            &digest.0
        } else {
            stored
        });
        self.written = self.written.saturating_add(stored.len() as u64);
        self.blocks = self.blocks.saturating_add(1);
        self.block_rows = 0;
        self.block_length = 0;
        Ok(())
    }

    /// Writes the header before the first block, with the oldest version that the block allows.
    fn fill_in_header(&mut self) {
        if self.plans.iter().any(ColumnPlan::has_large_dictionary) {
            self.version = VERSION_LARGE_DICTIONARY
        } else {
            (self.plans.iter_mut()).for_each(ColumnPlan::forbid_large_dictionary)
        }
        let header = self.header();
        self.hasher.update(&header);
        self.written = HEADER_LENGTH;
        self.ready
            .iter_mut()
            .zip(header)
            .for_each(|(to, from)| *to = from);
    }
}

fn refused(why: &str) -> Fault {
    Fault::invalid(format!("a COPY row cannot be stored: {why}"))
}

fn too_long() -> Fault {
    refused(&format!("it is longer than {MAX_ROW_LENGTH} bytes"))
}

/// Checks that a partial row can still become valid, so that the caller does not wait for the rest
/// of an impossible row.
fn check_cut_row(bytes: &[u8], columns: u16) -> Result<(), Fault> {
    let (_, mut rest) = bytes.split_at_checked(COUNT_LENGTH).unwrap_or_default();
    let mut length = COUNT_LENGTH;
    for _ in 0..columns {
        let Some((field, after)) = rest.split_first_chunk::<LENGTH_LENGTH>() else {
            break;
        };
        let field = match u32::from_be_bytes(*field) {
            NULL => 0,
            field if field > i32::MAX as u32 => {
                return Err(refused("the length of a field is negative"));
            }
            field => field as usize,
        };
        length = length.saturating_add(LENGTH_LENGTH).saturating_add(field);
        rest = after.get(field..).unwrap_or_default();
    }
    if length > MAX_ROW_LENGTH {
        return Err(too_long());
    }
    Ok(())
}
