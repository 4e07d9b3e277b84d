//! Finds the frequent words of a text, by counting the words of a sample.

use std::cmp::Reverse;

use super::split::Splitter;
use super::{MAX_ENTRIES, NO_WORD, WordKey, hash};
use crate::tuple_file::fields::Fields;

/// A sample consists of evenly spaced pieces of this many bytes.
const PIECE: usize = 8 << 10;
/// The size of a sample, in bytes.
const SAMPLE: usize = 128 << 10;
/// The base-2 logarithm of the minimum and maximum size of the table.
const MIN_TABLE_BITS: u32 = 8;
const MAX_TABLE_BITS: u32 = 15;
/// The number of slots probed for a word. A word that finds none is not counted.
const PROBES: usize = 4;
/// The minimum occurrences of a listed word.
const MIN_COUNT: u32 = 2;
/// A listed word must occur once in this many words. Rarer words are about as short as literals.
const SELDOM: usize = 1 << 13;

/// Counts words, reusing its buffers.
#[derive(Debug, Default)]
pub(super) struct WordCounter {
    /// A hash table of words and their counts.
    table: Vec<(WordKey, u32)>,
    frequent: Vec<(Reverse<u32>, WordKey)>,
}

impl WordCounter {
    /// Lists the frequent words, most frequent first.
    pub(super) fn frequent_words(&mut self, text: Fields<'_>, list: &mut Vec<WordKey>) {
        let length = text.data.len();
        // One slot per two to four bytes is at least twice the likely number of distinct words.
        let bits = (length / 2).max(1).ilog2();
        let bits = bits.clamp(MIN_TABLE_BITS, MAX_TABLE_BITS);
        self.table.clear();
        self.table.resize(1 << bits, (NO_WORD, 0));
        let mut splitter = Splitter::new(text);
        let mut total = 0usize;
        let distance = (length / (SAMPLE / PIECE)).max(PIECE);
        for start in (0..length).step_by(distance) {
            splitter.split(start..start.saturating_add(PIECE).min(length), |words| {
                count(&mut self.table, bits, words);
                total = total.saturating_add(words.len());
            });
        }
        let least = MIN_COUNT.max((total / SELDOM) as u32);
        let frequent = self.table.iter().filter(|(_, count)| *count >= least);
        self.frequent.clear();
        (self.frequent).extend(frequent.map(|(word, count)| (Reverse(*count), *word)));
        self.frequent.sort_unstable();
        list.clear();
        list.extend(
            self.frequent
                .iter()
                .take(MAX_ENTRIES)
                .map(|(_, word)| *word),
        );
    }
}

fn count(table: &mut [(WordKey, u32)], bits: u32, words: &[WordKey]) {
    let mask = table.len().wrapping_sub(1);
    for word in words {
        let start = hash(*word).wrapping_shr(u64::BITS.wrapping_sub(bits)) as usize;
        for place in start..start.wrapping_add(PROBES) {
            // One branch covers a known word and a free slot, which makes it predictable.
            if let Some((known, count)) = table.get_mut(place & mask)
                && (*known ^ NO_WORD).min(*known ^ word) == 0
            {
                (*known, *count) = (*word, count.wrapping_add(1));
                break;
            }
        }
    }
}
