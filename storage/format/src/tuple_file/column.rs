//! Chooses the encoding of one column of a block, and writes it.

use holdfast_types::Fault;

use super::dictionary::{self, Dictionary, Size};
use super::fields::{FieldBuffer, Fields};
use super::shuffle::shuffle;
use super::streams::{ColumnOutput, Compressor, SearchChoices, StreamContent, is_worthwhile};
use super::words::{self, WordList, Words};
use super::{MAX_SHUFFLED_WIDTH, head, recodings};
use crate::wire::Encoder;

/// The minimum number of rows that makes recoding worthwhile.
const MIN_RECODED_ROWS: usize = 16;

/// What earlier blocks have shown about a column. Each encoding is tested once, because the rows of
/// a relation are similar.
#[derive(Debug, Default)]
pub(super) struct ColumnPlan {
    has_large_dictionary: Option<bool>,
    is_by_words: Option<bool>,
    searches: SearchChoices,
    pub(super) word_list: WordList,
}

/// Writes the columns of a file, with buffers that all of them reuse.
#[derive(Default)]
pub(super) struct ColumnWriter {
    compressor: Option<Compressor>,
    lengths: Vec<u32>,
    nulls: Vec<u8>,
    encoder: FieldEncoder,
}

#[derive(Default)]
struct FieldEncoder {
    bytes: Vec<u8>,
    numbers: Vec<u64>,
    dictionary: Dictionary,
    words: Words,
}

impl ColumnPlan {
    /// Returns whether the column uses large dictionaries.
    pub(super) fn has_large_dictionary(&self) -> bool {
        self.has_large_dictionary == Some(true)
    }

    /// Rules out large dictionaries, for a file whose version lacks them.
    pub(super) fn forbid_large_dictionary(&mut self) {
        self.has_large_dictionary = Some(false);
    }
}

impl ColumnWriter {
    pub(super) fn new(compressor: Option<Compressor>) -> Self {
        Self {
            compressor,
            ..Self::default()
        }
    }

    /// Appends a column of `rows` rows.
    pub(super) fn write(
        &mut self,
        column: (&FieldBuffer, usize),
        plan: &mut ColumnPlan,
        stored: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        self.encoder.words.list = std::mem::take(&mut plan.word_list);
        self.encode(column, plan, stored)?;
        plan.word_list = std::mem::take(&mut self.encoder.words.list);
        Ok(())
    }

    fn encode(
        &mut self,
        (buffer, rows): (&FieldBuffer, usize),
        plan: &mut ColumnPlan,
        stored: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        let Some(fields) = buffer.fields(rows, &mut self.lengths, &mut self.nulls) else {
            stored.push(head::ALL_NULL);
            return Ok(());
        };
        let encoder = &mut self.encoder;
        let is_by_words = &mut plan.is_by_words;
        let output = &mut ColumnOutput {
            compressor: self.compressor.as_mut(),
            choices: &mut plan.searches,
            stored,
        };
        // An uncompressed file skips recoding, so it stays in version 1 and is as fast to write.
        // Flags and the smallest integers are short enough already.
        if output.compressor.is_none()
            || fields.lengths.len() < MIN_RECODED_ROWS
            || fields.width().is_some_and(|width| width < 3)
        {
            return encoder.write_plain(fields, is_by_words, output);
        }
        if encoder.dictionary.build(fields, Size::Small) {
            return dictionary::write(&mut encoder.dictionary, fields, output);
        }
        if recodings::write_numbers(fields, &mut encoder.numbers, &mut encoder.bytes, output)? {
            return Ok(());
        }
        if plan.has_large_dictionary != Some(false) {
            let is_built = encoder.dictionary.build(fields, Size::Large);
            if plan.has_large_dictionary.is_none() {
                let is_shorter = is_built && encoder.is_dictionary_shorter(fields, output)?;
                plan.has_large_dictionary = Some(is_shorter);
            }
            if is_built && plan.has_large_dictionary == Some(true) {
                return dictionary::write(&mut encoder.dictionary, fields, output);
            }
        }
        encoder.write_plain(fields, is_by_words, output)
    }
}

impl FieldEncoder {
    fn is_dictionary_shorter(
        &mut self,
        fields: Fields<'_>,
        output: &mut ColumnOutput<'_>,
    ) -> Result<bool, Fault> {
        let plain = output.measure(|output| self.write_plain(fields, &mut None, output))?;
        let own = output.measure(|output| dictionary::write(&mut self.dictionary, fields, output));
        Ok(is_worthwhile(own?, plain))
    }

    /// Writes a column that is not recoded: its head, its fixed width if it has one, and its
    /// streams.
    fn write_plain(
        &mut self,
        fields: Fields<'_>,
        is_by_words: &mut Option<bool>,
        output: &mut ColumnOutput<'_>,
    ) -> Result<(), Fault> {
        let is_shuffled = matches!(fields.width(), Some(2..=MAX_SHUFFLED_WIDTH));
        let is_by_words = match *is_by_words {
            _ if is_shuffled || output.compressor.is_none() || !words::fits(fields.data) => false,
            Some(known) => known,
            None => *is_by_words.insert(self.words.are_shorter(fields, output)?),
        };
        let size = size_code(fields);
        let mut code = size << head::LENGTHS_SHIFT;
        if is_by_words {
            code |= head::WORDS;
        }
        if is_shuffled {
            code |= head::SHUFFLED;
        }
        write_head(code, fields.width().map(u64::from), fields, output)?;
        if !fields.is_constant {
            planes_of(fields.lengths, size, &mut self.bytes);
            output.planes(StreamContent::Lengths, &self.bytes, (1 << size) / 2)?;
        }
        if is_by_words {
            self.words.write(fields, output)
        } else if is_shuffled {
            shuffle(fields.data, fields.longest as usize, &mut self.bytes);
            output.planes(StreamContent::Planes, &self.bytes, fields.longest as usize)
        } else {
            let stream = StreamContent::of_text(fields.data.len(), fields.lengths.len());
            output.stream(stream, fields.data)
        }
    }
}

/// Writes the start of every column: its head, the number that the head calls for, and the null
/// bitmap.
pub(super) fn write_head(
    code: u8,
    number: Option<u64>,
    fields: Fields<'_>,
    output: &mut ColumnOutput<'_>,
) -> Result<(), Fault> {
    let mut start = Encoder::default();
    start.u8(if fields.nulls.is_empty() {
        code | head::NO_NULLS
    } else {
        code | head::SOME_NULL
    });
    if let Some(number) = number {
        start.varint(number);
    }
    output.stored.extend_from_slice(&start.0);
    output.stream(StreamContent::Nulls, fields.nulls)
}

/// Returns the length encoding: 0 if all lengths are equal, otherwise a code for the bytes that the
/// longest needs.
const fn size_code(fields: Fields<'_>) -> u8 {
    match fields.longest {
        _ if fields.is_constant => 0,
        0..=0xff => 1,
        0x100..=0xffff => 2,
        _ => 3,
    }
}

/// Splits the lengths into byte planes: all lowest bytes, then all second bytes, and so on.
fn planes_of(lengths: &[u32], size: u8, bytes: &mut Vec<u8>) {
    bytes.clear();
    let shifts: &[u32] = match size {
        1 => &[0],
        2 => &[0, 8],
        _ => &[0, 8, 16, 24],
    };
    for shift in shifts {
        bytes.extend(lengths.iter().map(|length| (length >> (shift & 31)) as u8));
    }
}
