//! Tuple files (`.hft`) hold the rows of one relation from one snapshot, in read order, without
//! keys or positions. Input and output use PostgreSQL's binary COPY format. Inside a block, rows
//! are stored by column.
//!
//! ```text
//! header (16) │ block │ block │ … │ footer (index and totals) │ trailer (56)
//! ```
//!
//! A writer holds one block in memory, both as columns and as stored: at most [`BLOCK_SIZE`] bytes
//! of rows plus one row. A reader holds one block, both as columns and as rows. A 1 GiB row, the
//! longest that PostgreSQL sends, is alone in its block or ends it.

mod assemble;
mod column;
mod decimal;
mod decoder;
mod dictionary;
mod fields;
mod index;
mod numbers;
mod reader;
mod recodings;
mod repeats;
mod rows;
mod shuffle;
mod streams;
mod summary;
mod table;
mod words;
mod writer;

pub use decoder::TupleDecoder;
pub use index::{TupleBlock, TupleIndex, TupleTail};
pub use reader::TupleFileReader;
pub use rows::{TupleFields, TupleRow, TupleRows};
pub use summary::TupleFileSummary;
pub use writer::{TupleFileOptions, TupleFileWriter};

use holdfast_types::Fault;

use crate::indexed_file::FileForm;

const FORM: FileForm = FileForm {
    what: "a tuple file",
    header_magic: b"HFTUPL\r\n",
    trailer_magic: b"HFTPEND\n",
    newest: VERSION_LARGE_DICTIONARY,
};
/// The version of files with uncompressed columns, which need nothing beyond version 1.
const VERSION_PLAIN: u16 = 1;
/// The version that adds recoded columns.
const VERSION_RECODED: u16 = 2;
/// The version that adds large dictionaries. Only a file that has one uses it.
const VERSION_LARGE_DICTIONARY: u16 = 3;
/// The maximum number of columns. COPY's field count is a signed 16-bit number.
const MAX_COLUMNS: u16 = i16::MAX as u16;
/// The maximum length of a row that PostgreSQL sends.
const MAX_ROW_LENGTH: usize = 1 << 30;
/// Bytes of rows after which a block is closed.
const BLOCK_SIZE: usize = 8 << 20;
/// The maximum number of rows in a block.
const MAX_BLOCK_ROWS: u32 = 1 << 16;
/// The maximum bytes of rows in a block: an almost full block plus the longest row.
const MAX_BLOCK_LENGTH: usize = (1 << 30) + (1 << 24);
/// The maximum stored length of a block: its rows plus the framing of its streams.
const MAX_STORED_LENGTH: usize = MAX_BLOCK_LENGTH + (1 << 21);
/// Bytes of a field count, before the fields of a row.
const COUNT_LENGTH: usize = 2;
/// Bytes of a field's length, before the field.
const LENGTH_LENGTH: usize = 4;
/// The length that marks a null field, both in COPY and here.
const NULL: u32 = u32::MAX;
/// Fixed-width fields up to this width are stored shuffled: all first bytes, then all second bytes,
/// and so on. Numbers and times gain most. Wider fields are texts and blobs that share a width by
/// chance.
const MAX_SHUFFLED_WIDTH: u32 = 32;
/// The bit that marks a compressed stream. The rest of the stream's head is its stored length.
const STREAM_ZSTD: u32 = 1 << 31;

/// The first byte of a column.
mod head {
    /// The mask for the encoding of nulls.
    pub(crate) const NULLS: u8 = 0b11;
    /// No row is null.
    pub(crate) const NO_NULLS: u8 = 0;
    /// A bitmap marks the null rows.
    pub(crate) const SOME_NULL: u8 = 1;
    /// All rows are null, and nothing follows.
    pub(crate) const ALL_NULL: u8 = 2;
    /// The bit offset of the length encoding. 0 means one length for all fields; 1 to 3 mean
    /// lengths of 1, 2 and 4 bytes each.
    pub(crate) const LENGTHS_SHIFT: u8 = 2;
    /// The mask for the length encoding.
    pub(crate) const LENGTHS: u8 = 0b1100;
    /// The data are shuffled.
    pub(crate) const SHUFFLED: u8 = 1 << 4;
    /// In a dictionary column: the dictionary is large. Since version 3.
    pub(crate) const LARGE: u8 = SHUFFLED;
    /// The bit offset of the recoding method, which is 0 if the fields are not recoded.
    pub(crate) const RECODED_SHIFT: u8 = 5;
    /// The mask for the recoding method. Since version 2.
    pub(crate) const RECODED: u8 = 0b110_0000;
    /// The fields are encoded as words. Since version 2.
    pub(crate) const WORDS: u8 = 1 << 7;
}

fn unknown_encoding() -> Fault {
    FORM.damaged("a column has an unknown encoding")
}

fn column_too_long() -> Fault {
    FORM.damaged("a column is longer than its block")
}
