//! Streaming readers and writers for `COPY … (FORMAT binary)`, which hold one row at a time. Values
//! are skipped, never decoded.

mod blocks;
mod reader;
mod rows;
mod writer;

pub use blocks::CopyBlocks;
pub use reader::{CopyReader, MAX_ROW, rows_of};
pub use rows::CopyRows;
pub use writer::CopyWriter;

/// The signature at the start of a binary copy.
const SIGNATURE: &[u8; 11] = b"PGCOPY\n\xff\r\n\0";

/// The field count that ends a binary copy.
const TRAILER: i16 = -1;
