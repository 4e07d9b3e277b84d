//! Looks keys up in a key index. The caller fetches the bytes.

use bytes::Bytes;
use holdfast_types::{Digest, Fault};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use super::page::decode_page;
use super::{KeyBounds, KeyHash, KeyIndexSections, MAGIC, VERSION, WHAT, rank_value};
use crate::wire::{Decoder, corrupted};

/// A tuple file that an index covers.
#[derive(Debug, Clone)]
pub struct IndexedFile {
    /// The digest of its stored bytes.
    pub digest: Digest,
    /// The numbers of its blocks in the index.
    pub blocks: Range<usize>,
}

/// Keys that are prepared for any number of indexes.
pub struct KeyProbes {
    columns: Vec<usize>,
    text_columns: Vec<usize>,
    hashes: Vec<KeyHash>,
    /// The ranks of each key's values, sorted.
    ranks: Vec<Vec<u64>>,
}

impl fmt::Debug for KeyProbes {
    /// Omits the keys, so that they are never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyProbes({} keys)", self.hashes.len())
    }
}

impl KeyProbes {
    /// Prepares keys that have a value for each of `columns`. In `text_columns`, a stored value
    /// counts only up to its first zero byte.
    #[must_use]
    pub fn new(columns: Vec<usize>, text_columns: Vec<usize>, keys: &[Vec<Bytes>]) -> Self {
        let mut hashes = Vec::new();
        let mut ranks: Vec<Vec<u64>> = Vec::new();
        for key in keys {
            hashes.push((key.iter()).fold(KeyHash::default(), |hash, value| hash.add_value(value)));
            ranks.push(key.iter().map(|value| rank_value(value)).collect());
        }
        ranks.sort_unstable();
        Self {
            columns,
            text_columns,
            hashes,
            ranks,
        }
    }

    fn has_key_within(&self, bounds: &KeyBounds) -> bool {
        let Some(first) = bounds.0.first() else {
            return true;
        };
        let below = (self.ranks).partition_point(|ranks| ranks.first() < Some(first.start()));
        let rest = self.ranks.iter().skip(below);
        rest.take_while(|ranks| ranks.first() <= Some(first.end()))
            .any(|ranks| bounds.contains(ranks))
    }
}

struct IndexedColumn {
    place: usize,
    has_zero_byte: bool,
}

/// The directory of a key index.
pub struct KeyIndex {
    sections: KeyIndexSections,
    columns: Vec<IndexedColumn>,
    files: Vec<IndexedFile>,
    /// One for each block.
    bounds: Vec<Option<KeyBounds>>,
    /// The bytes of each page in the file.
    pages: Vec<Range<u64>>,
}

impl fmt::Debug for KeyIndex {
    /// Omits the bounds, so that they are never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyIndex({} blocks)", self.bounds.len())
    }
}

impl KeyIndex {
    /// Returns the directory's bytes in a file of `length` bytes that ends with `tail`.
    ///
    /// # Errors
    /// `Corrupted` if the file is too short.
    pub fn locate_directory(tail: &[u8], length: u64) -> Result<Range<u64>, Fault> {
        let locate = || {
            let stored = u32::from_le_bytes(*tail.last_chunk()?);
            let end = length.checked_sub(size_of::<u32>() as u64)?;
            Some(end.checked_sub(stored.into())?..end)
        };
        locate().ok_or_else(|| corrupted(WHAT, "it is too short"))
    }

    /// Parses the directory that is stored at `offset`.
    ///
    /// # Errors
    /// `Corrupted`, or `Unsupported` if a newer version wrote it.
    pub fn parse(sections: KeyIndexSections, offset: u64, stored: Bytes) -> Result<Self, Fault> {
        let directory = sections.open(offset, stored)?;
        let mut decoder = Decoder::new(&directory, WHAT);
        if decoder.raw(MAGIC.len())? != MAGIC || decoder.u16()? != VERSION {
            return Err(Fault::unsupported(format!("{WHAT} has a newer format")));
        }
        let columns = decoder.list(|decoder| {
            Ok(IndexedColumn {
                place: usize::try_from(decoder.varint()?).unwrap_or(usize::MAX),
                has_zero_byte: decoder.flag()?,
            })
        })?;
        let mut bounds = Vec::new();
        let files = decoder.list(|decoder| {
            let digest = decoder.digest()?;
            let first = bounds.len();
            bounds.extend(decoder.list(|decoder| parse_bounds(decoder, columns.len()))?);
            let blocks = first..bounds.len();
            Ok(IndexedFile { digest, blocks })
        })?;
        let mut end = 0u64;
        let pages = decoder.list(|decoder| {
            let start = end;
            end = start.saturating_add(decoder.varint()?);
            Ok(start..end)
        })?;
        decoder.end()?;
        if end != offset {
            return Err(decoder.damaged("its sections do not add up to its length"));
        }
        Ok(Self {
            sections,
            columns,
            files,
            bounds,
            pages,
        })
    }

    /// Returns the files that the index covers.
    #[must_use]
    pub fn files(&self) -> &[IndexedFile] {
        &self.files
    }

    /// Whether the index has its rows under keys of this kind.
    #[must_use]
    pub fn can_find(&self, probes: &KeyProbes) -> bool {
        let places = self.columns.iter().map(|column| &column.place);
        let is_cut = |column: &IndexedColumn| {
            column.has_zero_byte && probes.text_columns.contains(&column.place)
        };
        places.eq(&probes.columns) && !self.columns.iter().any(is_cut)
    }

    /// Returns the byte ranges that [`Self::find_blocks`] needs, in order.
    #[must_use]
    pub fn select_pages(&self, probes: &KeyProbes) -> Vec<Range<u64>> {
        let pages = self.group_fingerprints(probes);
        pages.map(|(bytes, _)| bytes).collect()
    }

    /// Returns the numbers of the blocks that may have one of the keys, given the selected pages.
    ///
    /// # Errors
    /// `Corrupted` if a page is damaged.
    pub fn find_blocks(
        &self,
        probes: &KeyProbes,
        pages: Vec<Bytes>,
    ) -> Result<BTreeSet<usize>, Fault> {
        let mut blocks = BTreeSet::new();
        for (block, bounds) in self.bounds.iter().enumerate() {
            if let Some(bounds) = bounds
                && probes.has_key_within(bounds)
            {
                blocks.insert(block);
            }
        }
        let mut pages = pages.into_iter();
        for (bytes, fingerprints) in self.group_fingerprints(probes) {
            let stored = pages.next().unwrap_or_default();
            for entry in decode_page(&self.sections.open(bytes.start, stored)?)? {
                if fingerprints.contains(&entry.fingerprint) {
                    blocks.insert(entry.block as usize);
                }
            }
        }
        Ok(blocks)
    }

    /// Returns the bytes of each page that a key selects, with the fingerprints to look for there.
    fn group_fingerprints(
        &self,
        probes: &KeyProbes,
    ) -> impl Iterator<Item = (Range<u64>, BTreeSet<u16>)> {
        let mut by_page: BTreeMap<usize, BTreeSet<u16>> = BTreeMap::new();
        for hash in &probes.hashes {
            let page = hash.select_page(self.pages.len());
            by_page.entry(page).or_default().insert(hash.fingerprint());
        }
        by_page
            .into_iter()
            .filter_map(|(page, fingerprints)| Some((self.pages.get(page)?.clone(), fingerprints)))
    }
}

fn parse_bounds(decoder: &mut Decoder<'_>, columns: usize) -> Result<Option<KeyBounds>, Fault> {
    if !decoder.flag()? {
        return Ok(None);
    }
    let mut bounds = Vec::new();
    for _ in 0..columns {
        let lowest = decoder.varint()?;
        bounds.push(lowest..=lowest.saturating_add(decoder.varint()?));
    }
    Ok(Some(KeyBounds(bounds)))
}
