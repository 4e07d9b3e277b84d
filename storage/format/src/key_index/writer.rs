//! Writes key indexes.

use bytes::Bytes;
use holdfast_types::{Digest, Fault};

use super::page::{PAGE_ROWS, PageEntry, PageWriter};
use super::{BlockKeys, IndexedFile, KeyBounds, KeyIndexSections, MAGIC, VERSION};
use crate::wire::Encoder;

/// Bounds are useless if they contain the centres of more blocks than this, their own included.
const MAX_CENTRES: usize = 3;

/// Writes the index of some tuple files of one table. It holds about four bytes for each row.
#[derive(Debug)]
pub struct KeyIndexWriter {
    columns: Vec<usize>,
    files: Vec<IndexedFile>,
    blocks: Vec<BlockKeys>,
}

impl KeyIndexWriter {
    /// Starts an index, given the places of the key's columns in a row.
    #[must_use]
    pub fn new(columns: Vec<usize>) -> Self {
        Self {
            columns,
            files: Vec::new(),
            blocks: Vec::new(),
        }
    }

    /// Adds a tuple file, given the digest of its stored bytes.
    pub fn add_file(&mut self, digest: Digest, blocks: Vec<BlockKeys>) {
        let first = self.blocks.len();
        self.blocks.extend(blocks);
        self.files.push(IndexedFile {
            digest,
            blocks: first..self.blocks.len(),
        });
    }

    /// Returns the index as it is stored.
    ///
    /// # Errors
    /// `Internal` if encryption fails.
    pub fn finish(mut self, sections: &KeyIndexSections) -> Result<Bytes, Fault> {
        let bounds = self.choose_bounds();
        for (block, bounds) in self.blocks.iter_mut().zip(&bounds) {
            if bounds.is_some() {
                block.keep_outliers();
            }
        }
        let mut directory = self.begin_directory(&bounds);
        let pages = fill_pages(self.blocks);
        let mut file = Vec::new();
        directory.varint(pages.len() as u64);
        for page in pages {
            directory.varint(sections.append(&mut file, page.finish())?);
        }
        let length = sections.append(&mut file, directory.0)?;
        file.extend(u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes());
        Ok(file.into())
    }

    /// Returns the bounds of each block that they tell apart from nearly all others.
    fn choose_bounds(&self) -> Vec<Option<KeyBounds>> {
        let limit = MAX_CENTRES.min(self.blocks.len() / 2);
        let choose = |block: &BlockKeys| {
            let all = self.blocks.iter();
            let mut inside = all.filter(|other| block.bounds.contains(&other.centre));
            inside.nth(limit).is_none().then(|| block.bounds.clone())
        };
        self.blocks.iter().map(choose).collect()
    }

    /// Encodes the directory up to its list of pages.
    fn begin_directory(&self, bounds: &[Option<KeyBounds>]) -> Encoder {
        let mut directory = Encoder::default();
        directory.raw(MAGIC).u16(VERSION);
        directory.varint(self.columns.len() as u64);
        for (number, column) in self.columns.iter().enumerate() {
            let mut blocks = self.blocks.iter();
            let has_zero_byte = blocks.any(|block| block.zero_bytes.get(number) == Some(&true));
            directory.varint(*column as u64).flag(has_zero_byte);
        }
        directory.varint(self.files.len() as u64);
        for file in &self.files {
            directory
                .digest(&file.digest)
                .varint(file.blocks.len() as u64);
            for block in bounds.get(file.blocks.clone()).unwrap_or_default() {
                directory.flag(block.is_some());
                for ranks in block.iter().flat_map(|bounds| &bounds.0) {
                    directory
                        .varint(*ranks.start())
                        .varint(ranks.end().saturating_sub(*ranks.start()));
                }
            }
        }
        directory
    }
}

fn fill_pages(blocks: Vec<BlockKeys>) -> Vec<PageWriter> {
    let rows: usize = blocks.iter().map(|block| block.hashes.len()).sum();
    let count = rows.div_ceil(PAGE_ROWS);
    let mut pages: Vec<PageWriter> = (0..count).map(|_| PageWriter::new()).collect();
    for (block, keys) in (0..).zip(blocks) {
        for hash in keys.hashes {
            if let Some(page) = pages.get_mut(hash.select_page(count)) {
                let fingerprint = hash.fingerprint();
                page.push(PageEntry { fingerprint, block });
            }
        }
    }
    pages
}
