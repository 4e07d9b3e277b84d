//! Strips the header and trailer from a binary copy that arrives in blocks of whole rows.

use bytes::{Buf, Bytes};
use holdfast_types::Fault;

use super::TRAILER;
use super::reader::{header_length, malformed, stopped};

/// The length of the trailer, in bytes.
const TRAILER_LENGTH: usize = TRAILER.to_be_bytes().len();

/// Extracts the rows from a binary copy whose blocks consist of whole server messages
/// ([`crate::session::Session::copy_out_blocks`]), each one row. The rows are not validated here,
/// but by the code that stores or checksums them. One block is buffered, because the last one
/// contains the trailer and is only identified when the copy ends.
#[derive(Debug, Default)]
pub struct CopyBlocks {
    has_begun: bool,
    last: Bytes,
}

impl CopyBlocks {
    /// Adds a block, and returns the rows of the previous one, if any.
    ///
    /// # Errors
    /// [`holdfast_types::ErrorCode::Corrupted`] if the first block has no valid header.
    pub fn feed(&mut self, mut block: Bytes) -> Result<Option<Bytes>, Fault> {
        if !self.has_begun && !block.is_empty() {
            let length = header_length(&block)?;
            block.advance(length.ok_or_else(|| malformed("its header is split across blocks"))?);
            self.has_begun = true;
        }
        if block.is_empty() {
            return Ok(None);
        }
        // If the trailer arrives alone, the previous block is returned unchanged.
        let before = std::mem::replace(&mut self.last, block);
        Ok((!before.is_empty()).then_some(before))
    }

    /// Returns the rows of the last block, if any.
    ///
    /// # Errors
    /// [`holdfast_types::ErrorCode::Unavailable`] if the trailer is missing because the connection
    /// was lost.
    pub fn finish(mut self) -> Result<Option<Bytes>, Fault> {
        let Some(rows) = self.last.len().checked_sub(TRAILER_LENGTH) else {
            return Err(stopped());
        };
        let trailer = self.last.split_off(rows);
        if trailer.as_ref() != TRAILER.to_be_bytes() {
            return Err(stopped());
        }
        Ok((!self.last.is_empty()).then_some(self.last))
    }
}

#[cfg(test)]
mod tests {
    use super::super::reader::tests::{rows, written};
    use super::super::rows_of;
    use super::*;
    use holdfast_types::ErrorCode;
    use proptest::prelude::*;

    /// Splits a copy into blocks as a server does. The header comes with the first row, and the
    /// trailer alone or with the last row.
    fn blocks(bytes: &Bytes, ends: &[usize]) -> Vec<Bytes> {
        let mut start = 0;
        let ends = ends.iter().copied().chain([bytes.len()]);
        let blocks = ends.map(|end| bytes.slice(std::mem::replace(&mut start, end)..end));
        blocks.filter(|block| !block.is_empty()).collect()
    }

    fn read(blocks: &[Bytes]) -> Result<Vec<u8>, Fault> {
        let mut reader = CopyBlocks::default();
        let mut read = Vec::new();
        for block in blocks {
            read.extend(reader.feed(block.clone())?.into_iter().flatten());
        }
        read.extend(reader.finish()?.into_iter().flatten());
        Ok(read)
    }

    proptest! {
        #[test]
        fn blocks_are_all_rows_and_nothing_else(rows in rows(), picks in proptest::collection::vec(any::<bool>(), 21)) {
            let bytes = written(&rows);
            let mut ends = vec![written(&[]).len() - TRAILER_LENGTH];
            ends.extend(rows.iter().map(|row| row.bytes().len()));
            let mut end = 0;
            for length in &mut ends {
                end += *length;
                *length = end;
            }
            // The header never comes alone.
            let some: Vec<usize> = ends.iter().zip(&picks).skip(1).filter(|(_, pick)| **pick).map(|(end, _)| *end).collect();
            let plain: Vec<u8> = rows.iter().flat_map(|row| row.bytes().to_vec()).collect();
            prop_assert_eq!(read(&blocks(&bytes, &some)), Ok(plain.clone()));
            let cut: Result<Vec<&[u8]>, Fault> = rows_of(&plain, 2).collect();
            prop_assert_eq!(cut.expect("whole rows").concat(), plain);
        }

        #[test]
        fn a_copy_without_its_end_is_an_error(rows in rows()) {
            let bytes = written(&rows);
            let cut = bytes.slice(..bytes.len() - TRAILER_LENGTH);
            let fault = match read(&[cut]) {
                // A null at the end of a row looks like a trailer. The row is then truncated, which
                // its consumer detects.
                Ok(read) => {
                    prop_assert!(rows_of(&read, 2).any(|row| row.is_err()));
                    return Ok(());
                }
                Err(fault) => fault,
            };
            prop_assert_eq!(fault.code, ErrorCode::Unavailable);
        }
    }

    #[test]
    fn what_is_no_copy_is_refused() {
        let bytes = written(&[]);
        assert_eq!(read(std::slice::from_ref(&bytes)), Ok(Vec::new()));
        assert!(read(&[]).is_err());
        assert!(read(&[bytes.slice(1..)]).is_err());
        assert!(read(&[bytes.slice(..5), bytes.slice(5..)]).is_err());
    }
}
