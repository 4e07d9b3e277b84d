//! Word encoding of texts. Each frequent word is stored once in a list, and replaced by a code of
//! one or two bytes. That leaves less to compress, and zstd then matches whole phrases.
//!
//! A word has at most [`LENGTH`] bytes: letters and digits (all bytes from `0` on), followed by its
//! separators. Longer words are split. Words never cross the end of a field.

mod bitmap;
mod count;
mod encode;
mod read;
mod split;

use holdfast_types::Fault;

use super::fields::Fields;
use super::streams::{ColumnOutput, StreamContent, is_worthwhile};
use crate::wire::Encoder;
use count::WordCounter;
use encode::TextEncoder;
pub(super) use read::{WordBuffers, read};

/// The maximum length of a word, in bytes.
const LENGTH: usize = 8;
/// The number of one-byte codes. The most frequent words get them.
const SHORT: usize = 224;
/// The maximum number of words in a list. The less frequent ones have two-byte codes.
const MAX_ENTRIES: usize = SHORT + 31 * 256;
/// The code of a word that is not in the list.
const LITERAL: u8 = 255;
/// The bytes of a text that decide whether word encoding is used.
const TRIAL: usize = 256 << 10;
/// The maximum length of a text to split, because each word needs a few bytes of memory.
const MAX_TEXT_BYTES: usize = 32 << 20;
/// The minimum length of a text for which a word list is worthwhile.
const MIN_TEXT_BYTES: usize = 512;

/// A word as a little-endian number. If the word is shorter than eight bytes, the highest byte is
/// [`MARK`] plus its length. An eight-byte word never ends with such a byte.
type WordKey = u64;

/// The bytes from this one up never occur in UTF-8.
const MARK: u8 = 0xf8;
/// The key of a free slot: a word of no bytes.
const NO_WORD: WordKey = (MARK as u64) << 56;

/// Returns the length of a word.
#[inline]
fn length_of(key: WordKey) -> usize {
    usize::from((key >> 56) as u8 ^ MARK).min(LENGTH)
}

/// Mixes a word's bytes into the highest bits.
#[inline]
const fn hash(key: WordKey) -> u64 {
    key.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Concatenated words and their lengths.
#[derive(Debug, Default)]
struct Pieces {
    lengths: Vec<u8>,
    bytes: Vec<u8>,
}

impl Pieces {
    fn clear(&mut self) {
        self.lengths.clear();
        self.bytes.clear();
    }

    fn extend(&mut self, words: &[WordKey]) {
        let lengths = words.iter().map(|word| length_of(*word) as u8);
        self.lengths.extend(lengths);
        // Each word is written as eight bytes, and the next word overwrites the excess.
        let mut at = self.bytes.len();
        let room = words.len().saturating_mul(LENGTH);
        self.bytes.resize(at.saturating_add(room), 0);
        for word in words {
            if let Some(to) = self.bytes.get_mut(at..at.wrapping_add(LENGTH)) {
                to.copy_from_slice(&word.to_le_bytes());
            }
            at = at.wrapping_add(length_of(*word));
        }
        self.bytes.truncate(at);
    }
}

/// The words that a column's last block has listed.
#[derive(Debug, Default)]
pub(super) struct WordList {
    words: Vec<WordKey>,
    /// Whether the next block lists them too, and does not count its own.
    pub(super) is_reused: bool,
}

/// Writes texts with word encoding, reusing its buffers.
#[derive(Debug, Default)]
pub(super) struct Words {
    counter: WordCounter,
    pub(super) list: WordList,
    entries: Pieces,
    encoder: TextEncoder,
}

impl Words {
    /// Returns whether word encoding is worthwhile, by encoding the start of a text both ways.
    pub(super) fn are_shorter(
        &mut self,
        text: Fields<'_>,
        output: &mut ColumnOutput<'_>,
    ) -> Result<bool, Fault> {
        let stream = StreamContent::of_text(text.data.len(), text.lengths.len());
        let data = text.data.get(..TRIAL).unwrap_or(text.data);
        let plain = output.measure(|output| output.stream(stream, data))?;
        let by_words = output.measure(|output| self.write(Fields { data, ..text }, output))?;
        Ok(is_worthwhile(by_words, plain))
    }

    /// Writes the streams of a text.
    pub(super) fn write(
        &mut self,
        text: Fields<'_>,
        output: &mut ColumnOutput<'_>,
    ) -> Result<(), Fault> {
        let list = &mut self.list.words;
        if !self.list.is_reused || list.is_empty() {
            self.counter.frequent_words(text, list);
        }
        self.entries.clear();
        self.entries.extend(list);
        let encoded = self.encoder.encode(text, list);
        let mut head = Encoder::default();
        for count in [
            list.len(),
            encoded.firsts.len(),
            encoded.seconds.len(),
            encoded.literals.lengths.len(),
        ] {
            head.varint(count as u64);
        }
        output.stored.extend_from_slice(&head.0);
        output.stream(StreamContent::EntryLengths, &self.entries.lengths)?;
        output.stream(StreamContent::Entries, &self.entries.bytes)?;
        output.stream(StreamContent::Codes, &encoded.firsts)?;
        output.stream(StreamContent::SecondBytes, &encoded.seconds)?;
        output.stream(StreamContent::LiteralLengths, &encoded.literals.lengths)?;
        output.stream(StreamContent::Literals, &encoded.literals.bytes)
    }
}

/// Returns whether a text's length allows splitting.
pub(super) fn fits(data: &[u8]) -> bool {
    (MIN_TEXT_BYTES..=MAX_TEXT_BYTES).contains(&data.len())
}

#[cfg(test)]
mod tests;
