//! Replaces the words of a text with their codes.
//!
//! One pass over a tile gives the one-byte codes. Only the other words are looked up in the larger
//! table.

use std::hint::select_unpredictable as select;

use super::bitmap::each_at_least;
use super::split::{Splitter, TILE_CAPACITY};
use super::{LITERAL, MAX_ENTRIES, NO_WORD, Pieces, SHORT, WordKey, hash};
use crate::tuple_file::fields::Fields;
use crate::tuple_file::table::{get, set};

/// The base-2 logarithm of the number of slots for the words with one-byte codes.
const SHORT_BITS: u32 = 13;
/// The base-2 logarithm of the number of slots for all listed words.
const ALL_BITS: u32 = 15;
/// The power of two above [`MAX_ENTRIES`]. Indices modulo this need no bounds check.
const LIST_CAPACITY: usize = MAX_ENTRIES.next_power_of_two();

/// A text as it is stored, without its list of words.
#[derive(Debug, Default)]
pub(super) struct EncodedText {
    pub(super) firsts: Vec<u8>,
    pub(super) seconds: Vec<u8>,
    pub(super) literals: Pieces,
}

/// Encodes texts, reusing its buffers.
#[derive(Debug, Default)]
pub(super) struct TextEncoder {
    tables: Option<Box<Tables>>,
    encoded: EncodedText,
}

/// Lookup tables for a list, and the buffers of a tile.
///
/// The slots keep the indices of earlier lists. That is harmless, because each index is checked
/// against `list`.
#[derive(Debug)]
struct Tables {
    /// The listed words, followed by [`NO_WORD`].
    list: [WordKey; LIST_CAPACITY],
    /// One slot per hash, with a one-byte code.
    short: [u8; 1 << SHORT_BITS],
    /// Two slots per hash, with an index. A word that loses both to more frequent words is stored
    /// as a literal.
    all: [u16; 1 << ALL_BITS],
    /// The words of the tile that `short` lacks: their places and their indices.
    rare: [[u16; 2]; TILE_CAPACITY],
    seconds: [u8; TILE_CAPACITY],
    literals: [WordKey; TILE_CAPACITY],
}

impl TextEncoder {
    /// Encodes a text with a list of words, most frequent first.
    pub(super) fn encode(&mut self, text: Fields<'_>, list: &[WordKey]) -> &EncodedText {
        let tables = self.tables.get_or_insert_with(Tables::new);
        tables.fill(list);
        let encoded = &mut self.encoded;
        encoded.firsts.clear();
        encoded.seconds.clear();
        encoded.literals.clear();
        Splitter::new(text).split(0..text.data.len(), |words| tables.encode(words, encoded));
        (tables.list.iter_mut().take(list.len())).for_each(|word| *word = NO_WORD);
        encoded
    }
}

impl Tables {
    fn new() -> Box<Self> {
        Box::new(Self {
            list: [NO_WORD; _],
            short: [0; _],
            all: [0; _],
            rare: [[0; 2]; _],
            seconds: [0; _],
            literals: [0; _],
        })
    }

    /// Enters the words of a list. The more frequent ones come last, so they win collisions.
    fn fill(&mut self, list: &[WordKey]) {
        for (index, (word, listed)) in list.iter().zip(&mut self.list).enumerate().rev() {
            *listed = *word;
            for slot in slots(*word) {
                set(&mut self.all, slot, index as u16);
            }
            if index < SHORT {
                set(&mut self.short, short_slot(*word), index as u8);
            }
        }
    }

    fn encode(&mut self, words: &[WordKey], encoded: &mut EncodedText) {
        let start = encoded.firsts.len();
        encoded.firsts.extend(words.iter().map(|word| {
            let code = get(&self.short, short_slot(*word));
            select(get(&self.list, code.into()) == *word, code, LITERAL)
        }));
        let firsts = encoded.firsts.get_mut(start..).unwrap_or_default();

        let mut rare = 0usize;
        each_at_least(firsts, LITERAL, |place| {
            let index = self.index(words.get(place).copied().unwrap_or(NO_WORD));
            set(&mut self.rare, rare, [place as u16, index as u16]);
            rare = rare.wrapping_add(1);
        });

        // Every word is written to both buffers, and the next one overwrites what is not needed.
        let mut seconds = 0usize;
        let mut literals = 0usize;
        for [place, index] in self
            .rare
            .iter()
            .take(rare)
            .map(|pair| pair.map(usize::from))
        {
            let (Some(word), Some(first)) = (words.get(place), firsts.get_mut(place)) else {
                continue;
            };
            let is_short = index < SHORT;
            let is_literal = index == MAX_ENTRIES;
            let beyond = index.wrapping_sub(SHORT);
            // The page after the last one is the code of a literal.
            const { assert!(SHORT + ((MAX_ENTRIES - SHORT) >> 8) == LITERAL as usize) };
            *first = select(is_short, index, SHORT.wrapping_add(beyond >> 8)) as u8;
            set(&mut self.seconds, seconds, beyond as u8);
            seconds = seconds.wrapping_add(usize::from(is_short == is_literal));
            set(&mut self.literals, literals, *word);
            literals = literals.wrapping_add(usize::from(is_literal));
        }
        (encoded.seconds).extend_from_slice(self.seconds.get(..seconds).unwrap_or_default());
        (encoded.literals).extend(self.literals.get(..literals).unwrap_or_default());
    }

    /// Returns a word's index in the list, or [`MAX_ENTRIES`].
    #[inline]
    fn index(&self, word: WordKey) -> usize {
        slots(word).into_iter().fold(MAX_ENTRIES, |found, slot| {
            let index = usize::from(get(&self.all, slot));
            select(get(&self.list, index) == word, index, found)
        })
    }
}

#[inline]
const fn short_slot(word: WordKey) -> usize {
    (hash(word) >> (u64::BITS - SHORT_BITS)) as usize
}

#[inline]
const fn slots(word: WordKey) -> [usize; 2] {
    let high = (hash(word) >> (u64::BITS - 2 * ALL_BITS)) as usize;
    [high >> ALL_BITS, high]
}
