//! Word encoding of texts. Each repeated word is stored once in a list, and replaced by an index of
//! one or two bytes. That leaves less to compress, and zstd then matches whole phrases.
//!
//! A word has at most [`LENGTH`] bytes: letters and digits (all bytes from `0` on), followed by its
//! separators. Longer words are split. Words never cross the end of a field.

use holdfast_types::Fault;
use std::cmp::Reverse;

use super::FORM;
use super::decoder::BlockInput;
use super::streams::{Compressor, StreamKind, write_stream};
use super::word_list::WordList;
use crate::wire::{Decoder, Encoder};

/// The maximum length of a word, in bytes.
const LENGTH: usize = 8;
/// The number of one-byte codes. The most frequent words get them.
const SHORT: usize = 224;
/// The maximum number of words in a list. The less frequent ones have two-byte codes.
pub(super) const MOST_ENTRIES: usize = SHORT + 31 * 256;
/// The first byte of a word that is not in the list.
const STRAY: u8 = 255;
/// The maximum number of distinct words that are counted. Further words are stored as literals.
const MAX_COUNTED_WORDS: usize = 1 << 15;
/// The base-2 logarithm of the minimum and maximum size of the word table.
const MIN_TABLE_BITS: u32 = 8;
const MAX_TABLE_BITS: u32 = 16;
/// The number of slots probed for a word.
pub(super) const PROBES: usize = 4;
/// The number given to a word that is not counted.
const UNKNOWN: u16 = u16::MAX;
/// The minimum occurrences of a listed word, in a short text.
const MIN_WORD_COUNT: u32 = 2;
/// In a longer text, a listed word must occur once in this many words. Rarer words are about as
/// short as literals, and a list without them suits the next text.
const SELDOM: usize = 1 << 13;
/// The size of the sample that decides the encoding of a text, in bytes.
const SAMPLE: usize = 256 << 10;
/// The maximum length of a text to split, because each word needs a few bytes of memory.
const MAX_TEXT_BYTES: usize = 32 << 20;
/// The minimum length of a text for which a word list is worthwhile.
const MIN_TEXT_BYTES: usize = 512;

/// The number of bytes scanned for word starts at once.
const CHUNK: usize = 64;
/// The highest bit of each byte.
const HIGH: u64 = 0x8080_8080_8080_8080;
/// The lowest byte value that counts as a letter, repeated in each byte.
const LETTER: u64 = 0x3030_3030_3030_3030;
/// Gathers the lowest bit of each byte in the highest byte.
const GATHER: u64 = 0x0102_0408_1020_4080;

/// A word as a little-endian number. If the word is shorter than eight bytes, the highest byte
/// holds its length. An eight-byte word never ends with a byte that could be taken for a length.
pub(super) type WordKey = u64;

/// A word's entry in the table of words.
#[derive(Debug, Clone, Copy, Default)]
struct WordEntry {
    /// 0 in a free slot.
    key: WordKey,
    count: u32,
    number: u16,
}

/// Splits texts into words, reusing its buffers.
#[derive(Debug, Default)]
pub(super) struct Words {
    table: Vec<WordEntry>,
    /// The base-2 logarithm of the table size.
    bits: u32,
    /// The table slot for each word number.
    places: Vec<u32>,
    /// The number of each word of the text.
    numbers: Vec<u16>,
    /// The words that were not counted, in order.
    unknown: Vec<WordKey>,
    /// The list index for each word number; beyond the list if the word is not listed.
    codes: Vec<u16>,
    said: EncodedText,
}

/// A text as it is stored, without its list of words.
#[derive(Debug, Default)]
struct EncodedText {
    firsts: Vec<u8>,
    seconds: Vec<u8>,
    strays: Pieces,
}

impl EncodedText {
    fn clear(&mut self) {
        self.firsts.clear();
        self.seconds.clear();
        self.strays.clear();
    }

    /// Allocates a first byte for every possible word of a text, so that the buffer never has to
    /// grow. Each word has at least one byte.
    fn open(&mut self, text: usize) {
        self.clear();
        self.firsts.resize(text, 0);
    }

    /// Encodes the word at position `word_index` as its list index, or as a literal if it is not
    /// listed.
    #[inline]
    fn encode_word(&mut self, word_index: usize, code: usize, key: impl FnOnce() -> WordKey) {
        let first = match code {
            0..SHORT => code as u8,
            _ => self.encode_rare_word(code, key),
        };
        if let Some(place) = self.firsts.get_mut(word_index) {
            *place = first;
        }
    }

    /// Stores a word's second byte or literal, and returns its first byte. Not inlined, to keep the
    /// common path short.
    #[inline(never)]
    fn encode_rare_word(&mut self, code: usize, key: impl FnOnce() -> WordKey) -> u8 {
        if code >= MOST_ENTRIES {
            self.strays.push(key());
            return STRAY;
        }
        let beyond = code.wrapping_sub(SHORT);
        self.seconds.push(beyond as u8);
        SHORT.wrapping_add(beyond >> 8) as u8
    }

    /// Ends the text after `word_index` words.
    fn close(&mut self, word_index: usize) {
        self.firsts.truncate(word_index);
    }
}

/// Concatenated words and their lengths.
#[derive(Debug, Default)]
pub(super) struct Pieces {
    lengths: Vec<u8>,
    bytes: Vec<u8>,
}

impl Pieces {
    pub(super) fn len(&self) -> usize {
        self.lengths.len()
    }

    /// Returns the total length of the words, in bytes.
    pub(super) fn length(&self) -> usize {
        self.bytes.len()
    }

    fn clear(&mut self) {
        self.lengths.clear();
        self.bytes.clear();
    }

    fn push(&mut self, key: WordKey) {
        let length = length_of(key);
        self.lengths.push(length as u8);
        let bytes = key.to_le_bytes();
        self.bytes
            .extend_from_slice(bytes.get(..length).unwrap_or_default());
    }
}

/// A column's text, used to choose between plain and word encoding.
pub(super) struct Trial<'a> {
    /// The concatenated fields.
    pub(super) data: &'a [u8],
    /// The lengths of the non-null fields.
    pub(super) lengths: &'a [u32],
}

impl Words {
    /// Returns whether word encoding is shorter, by encoding a sample both ways.
    pub(super) fn are_shorter(
        &mut self,
        trial: &Trial<'_>,
        texture: StreamKind,
        compressor: &mut Compressor,
    ) -> Result<bool, Fault> {
        if !fits(trial.data) {
            return Ok(false);
        }
        let (mut count, mut end) = (0usize, 0usize);
        for length in trial.lengths {
            if end >= SAMPLE {
                break;
            }
            end = end.saturating_add(*length as usize);
            count = count.saturating_add(1);
        }
        let sample = Trial {
            data: trial.data.get(..end).unwrap_or(trial.data),
            lengths: trial.lengths.get(..count).unwrap_or(trial.lengths),
        };
        let mut plain = Vec::new();
        write_stream(Some(&mut *compressor), texture, sample.data, &mut plain)?;
        let mut by_words = Vec::new();
        let mut list = WordList::default();
        self.write(&sample, &mut list, compressor, &mut by_words)?;
        // Splitting costs about as much time as it saves in zstd, so a small gain is not
        // worthwhile.
        let max_length = plain.len().saturating_sub(plain.len().div_ceil(8));
        Ok(by_words.len() < max_length)
    }

    /// Writes a text with word encoding. `list` comes from the previous text, and is rebuilt if it
    /// does not suit this one.
    pub(super) fn write(
        &mut self,
        text: &Trial<'_>,
        list: &mut WordList,
        compressor: &mut Compressor,
        stored: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        if !(list.is_worth_trying(text.data.len()) && self.encode_with_list(list, text)) {
            self.split(text);
            self.rank(&mut list.entries);
            self.spell();
            list.made(self.said.firsts.len(), self.said.strays.len());
        }
        let (said, entries) = (&self.said, &list.entries);
        let mut head = Encoder::default();
        for count in [
            entries.len(),
            said.firsts.len(),
            said.seconds.len(),
            said.strays.len(),
        ] {
            head.varint(count as u64);
        }
        stored.extend_from_slice(&head.0);
        for (texture, stream) in [
            (StreamKind::Numbers, &entries.lengths),
            (StreamKind::Short, &entries.bytes),
            (StreamKind::Words, &said.firsts),
            (StreamKind::Numbers, &said.seconds),
            (StreamKind::Numbers, &said.strays.lengths),
            (StreamKind::Short, &said.strays.bytes),
        ] {
            write_stream(Some(&mut *compressor), texture, stream, stored)?;
        }
        Ok(())
    }

    /// Encodes a text with another text's list. Returns `false` if the list misses too many words.
    fn encode_with_list(&mut self, list: &mut WordList, text: &Trial<'_>) -> bool {
        list.open();
        let said = &mut self.said;
        said.open(text.data.len());
        let mut word_index = 0usize;
        each_word(text, |key| {
            said.encode_word(word_index, list.place(key), || key);
            word_index = word_index.wrapping_add(1);
        });
        said.close(word_index);
        list.does(said.firsts.len(), said.strays.len())
    }

    /// Finds the words, and counts them.
    fn split(&mut self, text: &Trial<'_>) {
        // Use one slot per four bytes, about twice the possible number of distinct words.
        let size_bits = usize::BITS.wrapping_sub((text.data.len() >> 2).leading_zeros());
        self.bits = size_bits.clamp(MIN_TABLE_BITS, MAX_TABLE_BITS);
        self.table.clear();
        self.table.resize(1 << self.bits, WordEntry::default());
        self.places.clear();
        self.numbers.clear();
        self.unknown.clear();
        each_word(text, |key| {
            let number = self.number(key);
            self.numbers.push(number);
            if number == UNKNOWN {
                self.unknown.push(key);
            }
        });
    }

    /// Returns a word's number, assigning one on its first occurrence.
    #[inline]
    fn number(&mut self, key: WordKey) -> u16 {
        let start = hash(key, self.bits);
        let mask = self.table.len().wrapping_sub(1);
        for place in start..start.wrapping_add(PROBES) {
            let place = place & mask;
            let Some(known) = self.table.get_mut(place) else {
                break;
            };
            if known.key == key {
                known.count = known.count.saturating_add(1);
                return known.number;
            }
            if known.key == 0 {
                if self.places.len() >= MAX_COUNTED_WORDS {
                    break;
                }
                *known = WordEntry {
                    key,
                    count: 1,
                    number: self.places.len() as u16,
                };
                self.places.push(place as u32);
                return known.number;
            }
        }
        UNKNOWN
    }

    /// Builds the list, most frequent word first.
    fn rank(&mut self, entries: &mut Pieces) {
        let known = |number: u16| {
            let place = self.places.get(usize::from(number)).copied();
            let known = place.and_then(|place| self.table.get(place as usize));
            known.copied().unwrap_or_default()
        };
        let least = (self.numbers.len() / SELDOM) as u32;
        let least = least.max(MIN_WORD_COUNT);
        let mut order: Vec<(Reverse<u32>, u16)> = (0..self.places.len() as u16)
            .map(|number| (Reverse(known(number).count), number))
            .filter(|(count, _)| count.0 >= least)
            .collect();
        order.sort_unstable();
        order.truncate(MOST_ENTRIES);
        self.codes.clear();
        self.codes.resize(self.places.len(), UNKNOWN);
        entries.clear();
        for (code, (_, number)) in order.into_iter().enumerate() {
            entries.push(known(number).key);
            if let Some(to) = self.codes.get_mut(usize::from(number)) {
                *to = code as u16;
            }
        }
    }

    /// Encodes the text that was split.
    fn spell(&mut self) {
        self.said.open(self.numbers.len());
        let mut unknown = self.unknown.iter();
        for (word_index, number) in self.numbers.iter().enumerate() {
            let code = self.codes.get(usize::from(*number)).copied();
            let code = usize::from(code.unwrap_or(UNKNOWN));
            self.said.encode_word(word_index, code, || {
                let key = match *number {
                    UNKNOWN => unknown.next().copied(),
                    number => {
                        let place = self.places.get(usize::from(number));
                        place
                            .and_then(|place| self.table.get(*place as usize))
                            .map(|known| known.key)
                    }
                };
                key.unwrap_or_default()
            });
        }
    }
}

/// Finds the words of a text.
#[inline]
fn each_word(text: &Trial<'_>, mut each: impl FnMut(WordKey)) {
    let mut end = 0usize;
    for length in text.lengths {
        let start = end;
        end = end.saturating_add(*length as usize);
        each_word_of(text.data, start, end, &mut each);
    }
}

/// Finds the words of a field. Word starts are found for many bytes at once, so that no word
/// depends on the length of the previous one.
#[inline]
fn each_word_of(data: &[u8], start: usize, end: usize, each: &mut impl FnMut(WordKey)) {
    let (mut word_at, mut at, mut is_inside) = (start, start, true);
    while at <= end {
        let mut starts = letters(data, at);
        let last = starts >> (CHUNK - 1) != 0;
        starts &= !(starts << 1 | u64::from(is_inside));
        is_inside = last;
        let left = end.wrapping_sub(at);
        if left < CHUNK {
            // Treat the end as the start of another word.
            let end = 1u64 << left;
            starts = starts & end.wrapping_sub(1) | end;
        }
        while starts != 0 {
            let next = at.wrapping_add(starts.trailing_zeros() as usize);
            starts &= starts.wrapping_sub(1);
            // A long word is split into several.
            while word_at < next {
                let (key, length) = word(data, word_at, next);
                word_at = word_at.wrapping_add(length);
                each(key);
            }
        }
        at = at.wrapping_add(CHUNK);
    }
}

/// Returns a word's first slot in a table of 2 to the power of `bits` slots.
#[inline]
pub(super) fn hash(key: WordKey, bits: u32) -> usize {
    (key.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 64u32.wrapping_sub(bits)) as usize
}

/// Returns whether a text's length allows splitting.
pub(super) fn fits(data: &[u8]) -> bool {
    (MIN_TEXT_BYTES..=MAX_TEXT_BYTES).contains(&data.len())
}

/// Returns a bitmap of the letters and digits from offset `at`, lowest bit first.
#[inline]
fn letters(data: &[u8], at: usize) -> u64 {
    let rest = data.get(at..).unwrap_or_default();
    let mut padded = [0; CHUNK];
    let chunk = rest.first_chunk::<CHUNK>().unwrap_or_else(|| {
        padded
            .iter_mut()
            .zip(rest)
            .for_each(|(to, from)| *to = *from);
        &padded
    });
    let (eights, _) = chunk.as_chunks::<8>();
    eights.iter().rev().fold(0u64, |letters, eight| {
        let bytes = u64::from_le_bytes(*eight);
        let found = (((bytes | HIGH).wrapping_sub(LETTER) | bytes) & HIGH) >> 7;
        letters << 8 | found.wrapping_mul(GATHER) >> 56
    })
}

/// Returns the word at offset `at` and its length. It stops at `end` or after eight bytes.
#[inline]
fn word(data: &[u8], at: usize, end: usize) -> (WordKey, usize) {
    let rest = data.get(at..).unwrap_or_default();
    let bytes = match rest.first_chunk::<LENGTH>() {
        Some(bytes) => u64::from_le_bytes(*bytes),
        None => {
            let mut bytes = [0; LENGTH];
            bytes
                .iter_mut()
                .zip(rest)
                .for_each(|(to, from)| *to = *from);
            u64::from_le_bytes(bytes)
        }
    };
    let mut length = end.wrapping_sub(at);
    if length >= LENGTH {
        if bytes >> 56 >= LENGTH as u64 {
            return (bytes, LENGTH);
        }
        length = LENGTH - 1;
    }
    // This is less than 64.
    let bits = (length as u32).wrapping_mul(8);
    let kept = bytes & !(u64::MAX.wrapping_shl(bits));
    (kept | (length as u64) << 56, length)
}

/// Returns the length of a word.
fn length_of(key: WordKey) -> usize {
    match (key >> 56) as usize {
        length @ 1..LENGTH => length,
        _ => LENGTH,
    }
}

/// Decodes a text of `total` bytes.
pub(super) fn read(
    source: &mut BlockInput<'_>,
    total: usize,
    text: &mut Vec<u8>,
) -> Result<(), Fault> {
    let mut count = || -> Result<usize, Fault> {
        let count = usize::try_from(source.take(Decoder::varint)?).unwrap_or(usize::MAX);
        // A word has at least one byte.
        if count > total {
            return Err(unknown());
        }
        Ok(count)
    };
    let (entries, firsts, seconds, strays) = (count()?, count()?, count()?, count()?);
    if entries > MOST_ENTRIES {
        return Err(unknown());
    }
    let entries = pieces(source, entries, total)?;
    let entries: Vec<(u64, u8)> = entries.iter().collect();
    let mut first_bytes = Vec::new();
    source.fill(firsts, &mut first_bytes)?;
    let mut second_bytes = Vec::new();
    source.fill(seconds, &mut second_bytes)?;
    let strays = pieces(source, strays, total)?;
    let mut strays = strays.iter();
    let mut second_bytes = second_bytes.iter();
    text.clear();
    // Each word is written as eight bytes, and the next word overwrites the excess.
    text.resize(total.saturating_add(LENGTH), 0);
    let mut at = 0usize;
    for first in &first_bytes {
        let known = match usize::from(*first) {
            first if first < SHORT => entries.get(first).copied(),
            _ if *first == STRAY => strays.next(),
            first => {
                let page = first.wrapping_sub(SHORT) << 8;
                let second = second_bytes.next();
                second.and_then(|second| {
                    let code = SHORT.wrapping_add(page).wrapping_add(usize::from(*second));
                    entries.get(code).copied()
                })
            }
        };
        let (bytes, length) = known.ok_or_else(unknown)?;
        let place = text
            .get_mut(at..)
            .and_then(<[u8]>::first_chunk_mut::<LENGTH>);
        let place = place.ok_or_else(too_long)?;
        *place = bytes.to_le_bytes();
        at = at.wrapping_add(usize::from(length));
    }
    if at != total || second_bytes.next().is_some() || strays.next().is_some() {
        return Err(too_long());
    }
    text.truncate(total);
    Ok(())
}

/// Reads literal words.
fn pieces(source: &mut BlockInput<'_>, count: usize, max_length: usize) -> Result<Pieces, Fault> {
    let mut pieces = Pieces::default();
    source.fill(count, &mut pieces.lengths)?;
    let mut lengths = pieces.lengths.iter();
    if lengths.any(|length| !(1..=LENGTH).contains(&usize::from(*length))) {
        return Err(unknown());
    }
    let total = pieces
        .lengths
        .iter()
        .map(|length| usize::from(*length))
        .sum();
    // Every listed or literal word occurs in the text.
    if total > max_length {
        return Err(too_long());
    }
    source.fill(total, &mut pieces.bytes)?;
    Ok(pieces)
}

impl Pieces {
    /// Returns each word as a key.
    pub(super) fn keys(&self) -> impl Iterator<Item = WordKey> + '_ {
        self.iter()
            .map(|(bytes, length)| word(&bytes.to_le_bytes(), 0, usize::from(length)).0)
    }

    /// Returns each word as a number, with its length.
    fn iter(&self) -> impl Iterator<Item = (u64, u8)> + '_ {
        let mut rest = self.bytes.as_slice();
        self.lengths.iter().map(move |length| {
            let (word, after) = rest
                .split_at_checked(usize::from(*length))
                .unwrap_or_default();
            rest = after;
            let mut bytes = [0; LENGTH];
            bytes
                .iter_mut()
                .zip(word)
                .for_each(|(to, from)| *to = *from);
            (u64::from_le_bytes(bytes), *length)
        })
    }
}

fn unknown() -> Fault {
    FORM.damaged("a column has an unknown encoding")
}

fn too_long() -> Fault {
    FORM.damaged("a column is longer than its block")
}

#[cfg(test)]
mod tests;
