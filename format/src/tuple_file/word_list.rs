//! A reusable word list. The blocks of a relation are similar, and encoding a block with the
//! previous list takes half the time of counting its words again.

use super::words::{MOST_ENTRIES, PROBES, Pieces, WordKey, hash};

/// A reused list may miss one more word in this many than it missed in its original text.
const FEW: usize = 32;
/// The minimum bytes of text per byte of the list. The list is stored with every text, and readers
/// reject a list that is longer than its text.
const MIN_TEXT_PER_LIST_BYTE: usize = 16;
/// The base-2 logarithm of the minimum table size.
const MIN_LIST_TABLE_BITS: u32 = 6;
/// Lists shorter than about 2 to this power get more table slots per word.
const ROOMY_BITS: u32 = 10;

/// A list of words that several blocks of a relation share.
#[derive(Debug, Default)]
pub(super) struct WordList {
    pub(super) entries: Pieces,
    /// A hash table from word to list index, built on demand. Key 0 is a free slot.
    table: Vec<(WordKey, u16)>,
    /// The base-2 logarithm of the table size.
    bits: u32,
    /// The word count of the list's original text, and how many of those words the list misses.
    made_of: (usize, usize),
    /// Whether reuse has failed once. If so, it is never tried again.
    is_short_lived: bool,
}

impl WordList {
    /// Returns whether the list is worth trying for a text of `text` bytes.
    pub(super) fn is_worth_trying(&self, text: usize) -> bool {
        let length = self.entries.length();
        length > 0 && length.saturating_mul(MIN_TEXT_PER_LIST_BYTE) <= text && !self.is_short_lived
    }

    /// Records that the list was built from a text of `words` words, and misses `strays` of them.
    pub(super) fn made(&mut self, words: usize, strays: usize) {
        self.made_of = (words, strays);
        self.table = Vec::new();
    }

    /// Builds the table for [`WordList::place`].
    pub(super) fn open(&mut self) {
        if !self.table.is_empty() {
            return;
        }
        let list_bits = usize::BITS.wrapping_sub(self.entries.len().leading_zeros());
        // More slots mean fewer collisions, but the table should fit in the CPU cache.
        let more = if list_bits < ROOMY_BITS { 3 } else { 1 };
        self.bits = list_bits.saturating_add(more).max(MIN_LIST_TABLE_BITS);
        self.table = vec![(0, 0); 1 << self.bits];
        let mask = self.table.len().wrapping_sub(1);
        for (code, key) in self.entries.keys().enumerate() {
            let start = hash(key, self.bits);
            // A word that finds no slot is stored as a literal. The most frequent words are
            // inserted first.
            for place in start..start.wrapping_add(PROBES) {
                if let Some(free @ (0, _)) = self.table.get_mut(place & mask) {
                    *free = (key, code as u16);
                    break;
                }
            }
        }
    }

    /// Returns a word's index in the list, or an index beyond any list if it is absent.
    #[inline]
    pub(super) fn place(&self, key: WordKey) -> usize {
        let start = hash(key, self.bits);
        match self.table.get(start) {
            Some((known, code)) if *known == key => usize::from(*code),
            _ => self.place_after(start, key),
        }
    }

    /// Probes for a word that is not in its first slot, which is rare for frequent words.
    #[inline(never)]
    fn place_after(&self, start: usize, key: WordKey) -> usize {
        let mask = self.table.len().wrapping_sub(1);
        for place in start..start.wrapping_add(PROBES) {
            match self.table.get(place & mask) {
                Some((known, code)) if *known == key => return usize::from(*code),
                Some((0, _)) | None => break,
                Some(_) => {}
            }
        }
        MOST_ENTRIES
    }

    /// Returns whether the list is good enough for a text of `words` words, of which it misses
    /// `strays`.
    pub(super) fn does(&mut self, words: usize, strays: usize) -> bool {
        let (own_words, own_strays) = self.made_of;
        let expected = own_strays.saturating_mul(words).checked_div(own_words);
        let max_strays = expected.unwrap_or(0).saturating_add(words / FEW);
        self.is_short_lived = strays > max_strays;
        !self.is_short_lived
    }
}
