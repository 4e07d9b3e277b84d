//! Writing span files.

use bytes::Bytes;
use holdfast_types::{ByteCount, Fault, Hasher, Position, PositionKind, RowCount};
use std::fmt;

use super::block::BlockBuilder;
use super::{FORM, SpanFileSummary, version_for};
use crate::entry::{Entry, order};
use crate::indexed_file::{Codec, checksum, compressor};
use crate::wire::{Encoder, position_code, split_position};
use crate::{MAX_KEY_LENGTH, MAX_VALUE_LENGTH};

/// Options for writing a span file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanFileOptions {
    /// The zstd level, 1 to 19; `None` stores blocks uncompressed.
    pub level: Option<i32>,
    /// Bytes after which a block is closed, before compression.
    pub block_size: usize,
}

impl Default for SpanFileOptions {
    /// Level 1 and 64 KiB blocks: small enough for point reads, large enough to compress well.
    fn default() -> Self {
        Self {
            level: Some(1),
            block_size: 64 << 10,
        }
    }
}

/// Writes sorted row versions as a span file. Buffers one block and the output that the caller has
/// not taken.
pub struct SpanFileWriter {
    options: SpanFileOptions,
    compressor: Option<zstd::bulk::Compressor<'static>>,
    block: BlockBuilder,
    ready: Vec<u8>,
    hasher: Hasher,
    /// Empty until the first row determines the kind of position.
    header: Vec<u8>,
    kind: PositionKind,
    /// Bytes produced so far, taken or not.
    written: u64,
    index: Encoder,
    blocks: u32,
    rows: u64,
    logical: u64,
    first: Option<(Bytes, Position)>,
    last: Option<(Vec<u8>, Position)>,
    positions: Option<(Position, Position)>,
}

impl fmt::Debug for SpanFileWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpanFileWriter")
            .field("rows", &self.rows)
            .field("logical", &self.logical)
            .field("written", &self.written)
            .finish_non_exhaustive()
    }
}

impl SpanFileWriter {
    /// Starts an empty file.
    ///
    /// # Errors
    /// `InvalidArgument` if zstd rejects the level.
    pub fn new(options: SpanFileOptions) -> Result<Self, Fault> {
        Ok(Self {
            options,
            compressor: options.level.map(compressor).transpose()?,
            block: BlockBuilder::default(),
            ready: Vec::new(),
            hasher: Hasher::new(),
            header: Vec::new(),
            kind: PositionKind::Hlc,
            written: 0,
            index: Encoder::default(),
            blocks: 0,
            rows: 0,
            logical: 0,
            first: None,
            last: None,
            positions: None,
        })
    }

    /// Adds the next row version. Entries must be in strict order (key ascending, position
    /// descending), with one kind of position.
    ///
    /// # Errors
    /// `Internal` if the order is wrong or kinds are mixed, `InvalidArgument` if the key or value
    /// is too long. The file is unusable after an error.
    pub fn push(&mut self, entry: &Entry) -> Result<(), Fault> {
        let value = entry.change.value().map(AsRef::as_ref);
        self.push_row(&entry.key, entry.position, value)
    }

    /// [`SpanFileWriter::push`] without an [`Entry`]; `None` is a deletion.
    ///
    /// # Errors
    /// As [`SpanFileWriter::push`].
    pub fn push_row(
        &mut self,
        key: &[u8],
        position: Position,
        value: Option<&[u8]>,
    ) -> Result<(), Fault> {
        let value_length = value.map_or(0, <[u8]>::len);
        if key.len() > MAX_KEY_LENGTH || value_length > MAX_VALUE_LENGTH {
            return Err(Fault::invalid(format!(
                "a row with a key of {} bytes and a value of {value_length} bytes cannot be stored",
                key.len()
            ))
            .hint(format!(
                "the limits are {MAX_KEY_LENGTH} and {MAX_VALUE_LENGTH} bytes"
            )));
        }
        let split = split_position(position)?;
        self.advance(key, position)?;
        self.rows = self.rows.saturating_add(1);
        self.logical = self
            .logical
            .saturating_add(key.len() as u64)
            .saturating_add(value_length as u64);
        self.block.push(key, split, value);
        if self.block.len() >= self.options.block_size {
            self.close_block()?;
        }
        Ok(())
    }

    /// Adds the rows of another writer, whose bytes have not been taken. Its blocks are copied, so
    /// several threads can compress parts of one file.
    ///
    /// # Errors
    /// As [`SpanFileWriter::push`].
    pub fn append(&mut self, mut part: Self) -> Result<(), Fault> {
        let (Some((key, position)), Some((oldest, newest))) = (&part.first, part.positions) else {
            return Ok(());
        };
        self.advance(key, *position)?;
        self.close_block()?;
        part.close_block()?;
        let blocks = part.ready.get(part.header.len()..);
        let blocks = blocks.filter(|_| part.written == part.ready.len() as u64);
        self.emit(blocks.ok_or_else(|| {
            let message = "bytes were taken from a span file that is appended to another";
            Fault::internal(message)
        })?);
        self.index.raw(&part.index.0);
        self.blocks = self.blocks.saturating_add(part.blocks);
        self.rows = self.rows.saturating_add(part.rows);
        self.logical = self.logical.saturating_add(part.logical);
        self.last = part.last;
        self.include(oldest);
        self.include(newest);
        Ok(())
    }

    /// Checks that a row version may come next, and makes it the last one.
    fn advance(&mut self, key: &[u8], position: Position) -> Result<(), Fault> {
        if self.header.is_empty() {
            self.start(position.kind())?;
        } else if position.kind() != self.kind {
            return Err(Fault::internal(format!(
                "a row at {position} cannot be written to a span file with positions of kind \
                     {}",
                self.kind
            )));
        }
        match &mut self.last {
            None => {
                self.first = Some((Bytes::copy_from_slice(key), position));
                self.last = Some((key.to_vec(), position));
            }
            Some((last, at)) => {
                if !order(last, *at, key, position).is_lt() {
                    return Err(Fault::internal(
                        "rows were written to the span file out of order",
                    ));
                }
                last.clear();
                last.extend_from_slice(key);
                if *at == position {
                    return Ok(());
                }
                *at = position;
            }
        }
        self.include(position);
        Ok(())
    }

    /// Extends the range of positions.
    fn include(&mut self, position: Position) {
        self.positions = Some(match self.positions {
            None => (position, position),
            Some((oldest, newest)) => (oldest.min(position), newest.max(position)),
        });
    }

    /// Takes the finished bytes that have not been taken yet. Empty while a block is filling.
    pub fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.ready).into()
    }

    /// Returns the number of row versions pushed.
    #[must_use]
    pub fn rows(&self) -> RowCount {
        RowCount(self.rows)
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
    pub fn finish(mut self) -> Result<(Bytes, SpanFileSummary), Fault> {
        if self.header.is_empty() {
            self.start(PositionKind::Hlc)?;
        }
        self.close_block()?;
        let footer_offset = self.written;
        let first_key = self.first.take().map(|(key, _)| key).unwrap_or_default();
        let last_key = self
            .last
            .as_ref()
            .map(|(key, _)| Bytes::copy_from_slice(key));
        let mut footer = Encoder::default();
        footer
            .u32(self.blocks)
            .raw(&self.index.0)
            .u64(self.rows)
            .u64(self.logical);
        footer.option(
            last_key.as_ref().zip(self.positions),
            |encoder, (last, (oldest, newest))| {
                encoder
                    .bytes(&first_key)
                    .bytes(last)
                    .position(oldest)?
                    .position(newest)?;
                Ok(())
            },
        )?;
        let version = version_for(self.kind);
        let trailer = FORM.trailer(version, &self.header, &footer.0, footer_offset)?;
        self.emit(&footer.0);
        self.emit(&trailer);
        let summary = SpanFileSummary {
            length: ByteCount(self.written),
            digest: self.hasher.finish(),
            rows: RowCount(self.rows),
            logical: ByteCount(self.logical),
            keys: last_key.map(|last| (first_key, last)),
            positions: self.positions,
        };
        Ok((self.take(), summary))
    }

    /// Writes the header.
    fn start(&mut self, kind: PositionKind) -> Result<(), Fault> {
        self.kind = kind;
        self.header = FORM.header(version_for(kind), [position_code(kind)?, 0, 0, 0]);
        let header = self.header.clone();
        self.emit(&header);
        Ok(())
    }

    fn emit(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
        self.ready.extend_from_slice(bytes);
        self.written = self.written.saturating_add(bytes.len() as u64);
    }

    fn close_block(&mut self) -> Result<(), Fault> {
        if self.block.entries() == 0 {
            return Ok(());
        }
        let raw_length = self.block.len();
        let compressed = match &mut self.compressor {
            None => None,
            Some(compressor) => Some(compressor.compress(self.block.bytes()).map_err(|error| {
                Fault::internal(format!("a block cannot be compressed: {error}"))
            })?),
        };
        // Store a block uncompressed if it does not shrink, which makes reading it free.
        let (codec, stored) = match &compressed {
            Some(bytes) if bytes.len() < raw_length => (Codec::Zstd, bytes.as_slice()),
            _ => (Codec::Raw, self.block.bytes()),
        };
        // The lengths fit: a block holds less than `block_size` bytes plus one row of bounded size.
        self.index
            .u32(u32::try_from(stored.len()).unwrap_or(u32::MAX))
            .u32(u32::try_from(raw_length).unwrap_or(u32::MAX))
            .u32(self.block.entries())
            .u8(codec.code())
            .raw(&checksum(stored))
            .bytes(self.block.first_key());
        self.hasher.update(stored);
        self.ready.extend_from_slice(stored);
        self.written = self.written.saturating_add(stored.len() as u64);
        self.blocks = self.blocks.saturating_add(1);
        self.block.clear();
        Ok(())
    }
}
