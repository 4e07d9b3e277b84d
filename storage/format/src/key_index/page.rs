//! A page lists fingerprints in the order of their blocks, so writing one needs no sort.
//!
//! A bitmap follows them. Fingerprint `n` of block `b` sets bit `n + b`.

use holdfast_types::Fault;

use super::WHAT;
use crate::wire::{Decoder, Encoder};

/// The mean number of fingerprints in a page. With 16 bits each, one lookup in 85 has a false match.
pub(super) const PAGE_ROWS: usize = 768;

/// A row's fingerprint, and the number of its block.
#[derive(Clone, Copy)]
pub(super) struct PageEntry {
    pub(super) fingerprint: u16,
    pub(super) block: u32,
}

/// Writes one page.
pub(super) struct PageWriter {
    fingerprints: Vec<[u8; 2]>,
    bitmap: Vec<u8>,
}

impl PageWriter {
    pub(super) fn new() -> Self {
        Self {
            fingerprints: Vec::with_capacity(PAGE_ROWS.next_power_of_two()),
            bitmap: Vec::new(),
        }
    }

    /// Adds a row of the previous row's block, or of a later one.
    #[inline]
    pub(super) fn push(&mut self, entry: PageEntry) {
        let bit = self.fingerprints.len().saturating_add(entry.block as usize);
        self.fingerprints.push(entry.fingerprint.to_le_bytes());
        while self.bitmap.len() <= bit / 8 {
            self.bitmap.push(0);
        }
        if let Some(byte) = self.bitmap.last_mut() {
            *byte |= 1 << (bit % 8);
        }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let mut page = Encoder::default();
        page.bytes(self.fingerprints.as_flattened())
            .raw(&self.bitmap);
        page.0
    }
}

pub(super) fn decode_page(page: &[u8]) -> Result<Vec<PageEntry>, Fault> {
    let mut decoder = Decoder::new(page, WHAT);
    let (fingerprints, _) = decoder.bytes(page.len())?.as_chunks();
    let bitmap = decoder.raw(decoder.remaining())?;
    let mut blocks = Vec::new();
    let mut block = 0u32;
    for byte in bitmap {
        for bit in 0..u8::BITS {
            if byte >> bit & 1 == 1 {
                blocks.push(block);
            } else {
                block = block.saturating_add(1);
            }
        }
    }
    if blocks.len() != fingerprints.len() {
        return Err(decoder.damaged("a page's bitmap does not match its fingerprints"));
    }
    let pairs = fingerprints.iter().zip(blocks);
    let entries = pairs.map(|(fingerprint, block)| PageEntry {
        fingerprint: u16::from_le_bytes(*fingerprint),
        block,
    });
    Ok(entries.collect())
}
