//! Splits a text into words.
//!
//! The lengths of words are unpredictable, so no branch depends on them. Word starts are found as a
//! bitmap, 64 bytes at a time. A table turns the bitmap into offsets, and the offsets give the
//! words. The text is processed in tiles, which stay in the nearest CPU cache.

use std::ops::Range;

use super::bitmap::{CHUNK, at_least};
use super::{LENGTH, MARK, NO_WORD, WordKey};
use crate::tuple_file::fields::Fields;
use crate::tuple_file::table::get;

/// The size of the buffers of a tile. It bounds the number of the tile's words.
pub(super) const TILE_CAPACITY: usize = 2048;
/// The bytes of text in a tile. The last word of the previous tile precedes them.
const TILE: usize = TILE_CAPACITY - CHUNK;

/// A 1 in each byte.
const ONES: u64 = 0x0101_0101_0101_0101;

/// For each byte value: the offsets of its set bits, one per byte, and their number.
#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
static SET_BITS: [(u64, usize); 256] = {
    let mut table = [(0, 0); 256];
    let mut byte = 1;
    while byte < table.len() {
        let (others, count) = table[byte & (byte - 1)];
        table[byte] = (others << 8 | byte.trailing_zeros() as u64, count + 1);
        byte += 1;
    }
    table
};

/// For each length of a word: the mask of its bytes, and the bits that mark its length.
#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
static KEY_PARTS: [[u64; 256]; 2] = {
    let mut masks = [u64::MAX; 256];
    let mut marks = [0; 256];
    let mut length = 0;
    while length < LENGTH {
        masks[length] = (1 << (length * 8)) - 1;
        marks[length] = NO_WORD | (length as u64) << 56;
        length += 1;
    }
    [masks, marks]
};

/// Splits ranges of one text, in ascending order.
pub(super) struct Splitter<'a> {
    data: &'a [u8],
    /// The lengths of the fields from `field_start` on.
    lengths: std::slice::Iter<'a, u32>,
    field_start: usize,
    bytes: [u8; TILE_CAPACITY + LENGTH],
    /// The lowest byte of each word's offset. Words are short, so it determines their lengths.
    offsets: [u8; TILE_CAPACITY + LENGTH],
    word_lengths: [u8; TILE_CAPACITY],
    words: [WordKey; TILE_CAPACITY],
}

/// The state between two bitmaps of word starts.
#[derive(Default)]
struct Carry {
    letters: u64,
    starts: u64,
}

impl<'a> Splitter<'a> {
    pub(super) fn new(text: Fields<'a>) -> Self {
        Self {
            data: text.data,
            lengths: text.lengths.iter(),
            field_start: 0,
            bytes: [0; _],
            offsets: [0; _],
            word_lengths: [0; _],
            words: [0; _],
        }
    }

    /// Passes the words of a range to `each`, one tile at a time.
    pub(super) fn split(&mut self, range: Range<usize>, mut each: impl FnMut(&[WordKey])) {
        let mut carry = Carry::default();
        // The start of the first word that has not been passed on.
        let mut next = range.start;
        for start in range.clone().step_by(TILE) {
            let end = start.saturating_add(TILE).min(range.end);
            let bytes = self.data.get(next..end).unwrap_or_default();
            if let Some(to) = self.bytes.get_mut(..bytes.len()) {
                to.copy_from_slice(bytes);
            }
            let mut forced = self.field_starts(start..end);
            let lead = start.wrapping_sub(next);
            if let (0, Some(first)) = (lead, forced.first_mut()) {
                *first |= 1;
            }
            let mut count = self.find_starts(lead..bytes.len(), &forced, &mut carry);
            if let (true, Some(last)) = (end == range.end, self.offsets.get_mut(count)) {
                *last = end.wrapping_sub(start) as u8;
                count = count.wrapping_add(1);
            }
            let (words, length) = self.words(count, bytes);
            each(words);
            next = next.wrapping_add(length);
        }
    }

    /// Returns the bitmaps of the fields that start in a tile.
    fn field_starts(&mut self, tile: Range<usize>) -> [u64; TILE / CHUNK] {
        let mut starts = [0u64; _];
        while self.field_start < tile.end {
            let at = self.field_start.wrapping_sub(tile.start);
            if let Some(chunk) = starts.get_mut(at / CHUNK) {
                *chunk |= 1 << (at % CHUNK);
            }
            let length = self
                .lengths
                .next()
                .map_or(usize::MAX, |length| *length as usize);
            self.field_start = self.field_start.saturating_add(length);
        }
        starts
    }

    /// Writes the offsets of the words, counted from the start of `range`, and returns their
    /// number. The bytes before `range` belong to a word from the previous tile.
    fn find_starts(&mut self, range: Range<usize>, forced: &[u64], carry: &mut Carry) -> usize {
        let mut count = usize::from(range.start > 0);
        if let Some(first) = self.offsets.first_mut() {
            *first = range.start.wrapping_neg() as u8;
        }
        let (chunks, _) = (self.bytes.get(range.start..).unwrap_or_default()).as_chunks();
        let places = (0..range.len()).step_by(CHUNK);
        for ((chunk, forced), at) in chunks.iter().zip(forced).zip(places) {
            // Letters and digits.
            let letters = at_least(chunk, b'0');
            let after_letter = letters << 1 | carry.letters >> 63;
            let mut starts = split_long(letters & !after_letter | forced, carry.starts);
            *carry = Carry { letters, starts };
            let left = range.len().wrapping_sub(at);
            if left < CHUNK {
                starts &= !(u64::MAX << left);
            }
            let mut base = ONES.wrapping_mul(u64::from(at as u8));
            for (offsets, found) in starts.to_le_bytes().map(|bits| get(&SET_BITS, bits.into())) {
                let to = self.offsets.get_mut(count % TILE_CAPACITY..);
                if let Some(to) = to.and_then(<[u8]>::first_chunk_mut) {
                    *to = (base | offsets).to_le_bytes();
                }
                count = count.wrapping_add(found);
                base = base.wrapping_add(ONES << 3);
            }
        }
        count
    }

    /// Returns the words between `count` offsets of a tile, and their total length.
    fn words(&mut self, count: usize, tile: &[u8]) -> (&[WordKey], usize) {
        let offsets = self.offsets.get(..count).unwrap_or_default();
        for (length, [start, end]) in self.word_lengths.iter_mut().zip(offsets.array_windows()) {
            *length = end.wrapping_sub(*start);
        }
        let mut count = count.saturating_sub(1);
        if tile.iter().fold(0, |highest, byte| highest.max(*byte)) >= MARK {
            count = self.split_marked(count, tile);
        }
        let words = self.words.get_mut(..count).unwrap_or_default();
        let ([masks, marks], mut at) = (&KEY_PARTS, 0usize);
        for (word, length) in words.iter_mut().zip(&self.word_lengths) {
            let length = usize::from(*length);
            let bytes = self.bytes.get(at % TILE_CAPACITY..);
            let bytes = bytes.and_then(<[u8]>::first_chunk).copied();
            let bytes = u64::from_le_bytes(bytes.unwrap_or_default());
            *word = bytes & get(masks, length) | get(marks, length);
            at = at.wrapping_add(length);
        }
        (words, at)
    }

    /// Splits off each eighth byte that looks like a mark. Returns the new number of words.
    #[cold]
    fn split_marked(&mut self, count: usize, tile: &[u8]) -> usize {
        let mut lengths = Vec::with_capacity(TILE_CAPACITY);
        let mut end = 0usize;
        for length in self.word_lengths.into_iter().take(count) {
            end = end.wrapping_add(length.into());
            let is_marked = tile
                .get(end.wrapping_sub(1))
                .is_some_and(|byte| *byte >= MARK);
            if is_marked && usize::from(length) == LENGTH {
                lengths.extend([length.wrapping_sub(1), 1])
            } else {
                lengths.push(length)
            }
        }
        (self.word_lengths.iter_mut().zip(&lengths)).for_each(|(to, from)| *to = *from);
        lengths.len()
    }
}

/// Adds a start after every [`LENGTH`] bytes of a long word. `before` is the previous bitmap.
#[inline]
fn split_long(mut starts: u64, before: u64) -> u64 {
    // The last word of the previous bitmap is split at this bit, unless it has ended by then.
    let due = (0x80u64).wrapping_shr((before | 1).leading_zeros());
    let has_ended = starts & due.wrapping_sub(1) != 0;
    starts |= if has_ended { 0 } else { due };
    let mut near = starts | starts << 1;
    near |= near << 2;
    near |= near << 4;
    // The bits that are at least `shift` bytes into a word.
    let mut far = !near;
    for shift in [8u32, 16, 32] {
        starts |= starts.wrapping_shl(shift) & far;
        far &= far.wrapping_shl(shift);
    }
    starts
}
