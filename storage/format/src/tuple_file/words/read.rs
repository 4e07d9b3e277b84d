//! Decodes a text from its words.

use holdfast_types::Fault;

use super::{LENGTH, LITERAL, MAX_ENTRIES, Pieces, SHORT};
use crate::tuple_file::decoder::BlockInput;
use crate::tuple_file::{column_too_long, unknown_encoding};
use crate::wire::Decoder;

/// The number of words that are looked up before any is written. Lookups then do not wait for
/// writes, whose addresses depend on earlier lookups.
const GROUP: usize = 8;
const GROUP_BYTES: usize = GROUP * LENGTH;

/// A word as a little-endian number, with any bytes after its end, and its length.
type Word = (u64, u8);

/// The streams of the text that is being read.
#[derive(Debug, Default)]
pub(in crate::tuple_file) struct WordBuffers {
    entries: Pieces,
    firsts: Vec<u8>,
    seconds: Vec<u8>,
    literals: Pieces,
}

/// Decodes a text of `total` bytes.
pub(in crate::tuple_file) fn read(
    source: &mut BlockInput<'_>,
    total: usize,
    buffers: &mut WordBuffers,
    text: &mut Vec<u8>,
) -> Result<(), Fault> {
    buffers.fill(source, total)?;
    let entries: Vec<Word> = buffers.entries.words().collect();
    let short = entries.get(..SHORT).unwrap_or(&entries);
    let mut literals = buffers.literals.words();
    let mut seconds = buffers.seconds.iter();
    let mut rare = |first: u8| match usize::from(first).checked_sub(SHORT)? {
        _ if first == LITERAL => literals.next(),
        page => {
            let index = SHORT.wrapping_add(page << 8 | usize::from(*seconds.next()?));
            entries.get(index).copied()
        }
    };
    text.resize(total.saturating_add(GROUP_BYTES), 0);
    let room = text.as_mut_slice();
    let mut at = 0usize;
    for firsts in buffers.firsts.chunks(GROUP) {
        let mut words = [0u64; GROUP];
        let mut lengths = 0u64;
        for (first, word) in firsts.iter().zip(&mut words) {
            let known = short.get(usize::from(*first)).copied();
            let (bytes, length) = known
                .or_else(|| rare(*first))
                .ok_or_else(unknown_encoding)?;
            (*word, lengths) = (bytes, lengths >> 8 | u64::from(length) << 56);
        }
        lengths = lengths.wrapping_shr((GROUP.wrapping_sub(firsts.len()) << 3) as u32);
        let group = room
            .get_mut(at..)
            .and_then(<[u8]>::first_chunk_mut::<GROUP_BYTES>);
        let group = group.ok_or_else(column_too_long)?;
        let mut end = 0usize;
        // Each word is written as eight bytes, and the next word overwrites the excess.
        for (word, length) in words.into_iter().zip(lengths.to_le_bytes()) {
            if let Some(to) = group.get_mut(end..end.wrapping_add(LENGTH)) {
                to.copy_from_slice(&word.to_le_bytes());
            }
            end = end.wrapping_add(usize::from(length));
        }
        at = at.wrapping_add(end);
    }
    text.truncate(total);
    if at != total || seconds.next().is_some() || literals.next().is_some() {
        return Err(column_too_long());
    }
    Ok(())
}

impl WordBuffers {
    /// Reads the streams of a text of `total` bytes.
    fn fill(&mut self, source: &mut BlockInput<'_>, total: usize) -> Result<(), Fault> {
        let mut count = || -> Result<usize, Fault> {
            let count = usize::try_from(source.take(Decoder::varint)?).unwrap_or(usize::MAX);
            // A word has at least one byte.
            if count > total {
                return Err(unknown_encoding());
            }
            Ok(count)
        };
        let entries = count()?;
        let firsts = count()?;
        let seconds = count()?;
        let literals = count()?;
        if entries > MAX_ENTRIES {
            return Err(unknown_encoding());
        }
        self.entries.fill(source, entries, total)?;
        source.fill(firsts, &mut self.firsts)?;
        source.fill(seconds, &mut self.seconds)?;
        self.literals.fill(source, literals, total)
    }
}

impl Pieces {
    /// Reads `count` words of a text of `text` bytes.
    fn fill(
        &mut self,
        source: &mut BlockInput<'_>,
        count: usize,
        text: usize,
    ) -> Result<(), Fault> {
        source.fill(count, &mut self.lengths)?;
        let lengths = || self.lengths.iter().map(|length| usize::from(*length));
        if lengths().any(|length| !(1..=LENGTH).contains(&length)) {
            return Err(unknown_encoding());
        }
        // Every listed or literal word occurs in the text.
        let total = lengths().sum();
        if total > text {
            return Err(column_too_long());
        }
        source.fill(total, &mut self.bytes)?;
        // The padding lets every word be loaded as eight bytes.
        self.bytes.extend_from_slice(&[0; LENGTH]);
        Ok(())
    }

    /// Returns the words that [`Pieces::fill`] has read.
    fn words(&self) -> impl Iterator<Item = Word> + '_ {
        let mut rest = self.bytes.as_slice();
        self.lengths.iter().map(move |length| {
            let word = rest.first_chunk().copied().unwrap_or_default();
            rest = rest.get(usize::from(*length)..).unwrap_or_default();
            (u64::from_le_bytes(word), *length)
        })
    }
}
