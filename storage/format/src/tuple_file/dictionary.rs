//! Dictionary encoding for columns with repeated values: each value once, and an index per row.

use holdfast_types::Fault;
use std::ops::Range;

use super::column::write_head;
use super::decoder::BlockInput;
use super::fields::Fields;
use super::recodings::Recoding;
use super::streams::{ColumnOutput, StreamContent};
use super::{MAX_BLOCK_ROWS, column_too_long, unknown_encoding};
use crate::wire::Encoder;

/// The minimum number of rows per distinct value.
const MIN_ROWS_PER_VALUE: usize = 4;
/// A large dictionary needs this many rows. If hardly any of them repeat, the rest is not examined.
const PROBED_ROWS: usize = 1024;
/// The repeats that those rows must have. Evenly spread values have twice as many, even in the
/// largest dictionary.
const MIN_PROBED_REPEATS: usize = 16;
/// The maximum number of slots probed for a value. It bounds the time for values that collide.
const MAX_PROBES: usize = 64;
/// Values up to this many bytes are copied with one fixed-size copy.
const SHORT: usize = 16;

/// The two forms of a dictionary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Size {
    /// Uncompressed entries, and one byte per index.
    #[default]
    Small,
    /// Compressed entries, and two bytes per index. Since version 3.
    Large,
}

impl Size {
    const fn max_entries(self) -> usize {
        match self {
            Self::Small => 256,
            Self::Large => MAX_BLOCK_ROWS as usize,
        }
    }

    /// Returns the maximum length of the values that a writer enters.
    const fn max_length(self) -> u32 {
        match self {
            Self::Small => 32,
            Self::Large => u16::MAX as u32,
        }
    }
}

/// A distinct value.
#[derive(Debug, Clone)]
struct DictionaryValue {
    /// See [`signature`].
    signature: u64,
    /// The value's first place in the column's data.
    place: Range<usize>,
}

/// The distinct values of a column, in order of first occurrence. Its buffers are reused.
#[derive(Debug, Default)]
pub(super) struct Dictionary {
    size: Size,
    entries: Vec<DictionaryValue>,
    /// A hash table. A slot holds an entry's index plus one; 0 is a free slot.
    table: Vec<u16>,
    indices: Vec<u16>,
    bytes: Vec<u8>,
}

impl Dictionary {
    /// Collects the distinct values. Returns `false` if they are too many or too long.
    pub(super) fn build(&mut self, fields: Fields<'_>, size: Size) -> bool {
        let rows = fields.lengths.len();
        if fields.longest > size.max_length() || (size == Size::Large && rows < PROBED_ROWS) {
            return false;
        }
        let max_entries = (rows / MIN_ROWS_PER_VALUE).min(size.max_entries());
        let slots = max_entries.saturating_mul(4).next_power_of_two();
        self.size = size;
        self.entries.clear();
        self.table.clear();
        self.table.resize(slots, 0);
        self.indices.clear();
        for (length, start) in fields.starts() {
            let Some(index) = self.index_of(fields.data, start, length) else {
                return false;
            };
            self.indices.push(index);
            let is_unpromising = self.indices.len() == PROBED_ROWS
                && self.entries.len() > PROBED_ROWS - MIN_PROBED_REPEATS;
            if self.entries.len() > max_entries || is_unpromising {
                return false;
            }
        }
        true
    }

    /// Returns the index of the first `length` bytes of `start`, which is the end of `data`. A new
    /// value is added.
    #[inline]
    fn index_of(&mut self, data: &[u8], start: &[u8], length: usize) -> Option<u16> {
        let signature = signature(start, length);
        let first = mix(signature) as usize;
        let mask = self.table.len().wrapping_sub(1);
        for probe in 0..MAX_PROBES {
            let slot = self.table.get_mut(first.wrapping_add(probe) & mask)?;
            let index = slot.wrapping_sub(1);
            let Some(entry) = self.entries.get(usize::from(index)) else {
                let at = data.len().wrapping_sub(start.len());
                let place = at..at.wrapping_add(length);
                self.entries.push(DictionaryValue { signature, place });
                *slot = self.entries.len() as u16;
                return Some(slot.wrapping_sub(1));
            };
            if entry.signature == signature
                && entry.place.end.wrapping_sub(entry.place.start) == length
                && (length <= 8 || data.get(entry.place.clone()) == start.get(..length))
            {
                return Some(index);
            }
        }
        None
    }
}

/// Returns the first `length` bytes of `start` as a number if they are at most eight, and otherwise
/// their hash.
#[inline]
fn signature(start: &[u8], length: usize) -> u64 {
    let field = || start.get(..length).unwrap_or_default();
    match (length, start.first_chunk::<8>()) {
        (1..=8, Some(eight)) => {
            u64::from_be_bytes(*eight).wrapping_shr((length as u32).wrapping_mul(8).wrapping_neg())
        }
        (0..=8, _) => (field().iter()).fold(0, |number, byte| number << 8 | u64::from(*byte)),
        _ => {
            let eights = field()
                .as_chunks::<8>()
                .0
                .iter()
                .chain(field().last_chunk());
            eights.fold(0, |sum, eight| mix(sum ^ u64::from_le_bytes(*eight)))
        }
    }
}

#[inline]
const fn mix(number: u64) -> u64 {
    let product = (number as u128).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (product >> 64) as u64 ^ product as u64
}

/// Writes a column with the dictionary that was built from it.
pub(super) fn write(
    dictionary: &mut Dictionary,
    fields: Fields<'_>,
    output: &mut ColumnOutput<'_>,
) -> Result<(), Fault> {
    let Dictionary { entries, bytes, .. } = dictionary;
    let code = Recoding::Dictionary(dictionary.size).code();
    write_head(code, Some(entries.len() as u64), fields, output)?;
    let values = || (entries.iter()).filter_map(|entry| fields.data.get(entry.place.clone()));
    let indices = dictionary.indices.iter().copied();
    match dictionary.size {
        Size::Small => {
            let mut list = Encoder::default();
            for value in values() {
                list.bytes(value);
            }
            output.stored.extend_from_slice(&list.0);
            bytes.clear();
            bytes.extend(indices.map(|index| index as u8));
            output.stream(StreamContent::Indices, bytes)
        }
        Size::Large => {
            planes_of(values().map(|value| value.len() as u16), bytes);
            output.stream(StreamContent::EntryLengths, bytes)?;
            bytes.clear();
            values().for_each(|value| bytes.extend_from_slice(value));
            output.stream(StreamContent::Entries, bytes)?;
            planes_of(indices, bytes);
            output.planes(StreamContent::Indices, bytes, 2)
        }
    }
}

/// Splits numbers into all their low bytes, and then all their high bytes.
fn planes_of(numbers: impl Iterator<Item = u16> + Clone, bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.extend(numbers.clone().map(|number| number as u8));
    bytes.extend(numbers.map(|number| (number >> 8) as u8));
}

/// Reads `count` numbers that [`planes_of`] has split.
fn read_planes(
    source: &mut BlockInput<'_>,
    count: usize,
    stream: &mut Vec<u8>,
) -> Result<Vec<u16>, Fault> {
    source.fill(count.saturating_mul(2), stream)?;
    let (low, high) = stream.split_at_checked(count).unwrap_or_default();
    let numbers = low.iter().zip(high);
    Ok(numbers
        .map(|(low, high)| u16::from_le_bytes([*low, *high]))
        .collect())
}

/// Reads a dictionary of `count` entries and the indices of `present` fields. Appends the fields to
/// `data`, and returns their lengths. `budget` is the maximum total length.
pub(super) fn read(
    size: Size,
    count: u64,
    source: &mut BlockInput<'_>,
    present: usize,
    budget: usize,
    stream: &mut Vec<u8>,
    data: &mut Vec<u8>,
) -> Result<Vec<u32>, Fault> {
    if count == 0 || count > size.max_entries() as u64 {
        return Err(unknown_encoding());
    }
    let mut values = Vec::new();
    let mut sizes = Vec::new();
    let indices = match size {
        Size::Small => {
            for _ in 0..count {
                let value = source.take(|decoder| decoder.bytes(u8::MAX.into()))?;
                values.extend_from_slice(value);
                sizes.push(value.len() as u16);
            }
            source.fill(present, stream)?;
            stream.iter().map(|index| u16::from(*index)).collect()
        }
        Size::Large => {
            sizes = read_planes(source, count as usize, stream)?;
            // Every entry occurs in the column.
            let total = sizes.iter().map(|size| usize::from(*size)).sum();
            if total > budget {
                return Err(column_too_long());
            }
            source.fill(total, &mut values)?;
            read_planes(source, present, stream)?
        }
    };
    values.extend_from_slice(&[0; SHORT]);
    let mut rest = values.as_slice();
    let entries: Vec<(usize, &[u8])> = (sizes.into_iter().map(usize::from))
        .map(|length| {
            let start = rest;
            rest = rest.get(length..).unwrap_or_default();
            (length, start)
        })
        .collect();
    if indices
        .iter()
        .max()
        .is_some_and(|most| usize::from(*most) >= entries.len())
    {
        return Err(unknown_encoding());
    }
    let entry = |index: &u16| {
        entries
            .get(usize::from(*index))
            .copied()
            .unwrap_or_default()
    };
    let lengths: Vec<u32> = indices.iter().map(|index| entry(index).0 as u32).collect();
    let total: usize = lengths.iter().map(|length| *length as usize).sum();
    if total > budget {
        return Err(column_too_long());
    }
    data.reserve(total.saturating_add(SHORT));
    for (length, start) in indices.iter().map(entry) {
        let end = data.len().wrapping_add(length);
        match (length, start.first_chunk::<SHORT>()) {
            (0..=SHORT, Some(chunk)) => data.extend_from_slice(chunk),
            _ => data.extend_from_slice(start.get(..length).unwrap_or_default()),
        }
        data.truncate(end);
    }
    Ok(lengths)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of entries, after checking that each row's index gives its value.
    fn entries_of(values: &[Vec<u8>], size: Size) -> Option<usize> {
        let data = values.concat();
        let mut dictionary = Dictionary::default();
        let lengths: Vec<u32> = values.iter().map(|value| value.len() as u32).collect();
        if !dictionary.build(Fields::of(&data, &lengths), size) {
            return None;
        }
        for (value, index) in values.iter().zip(&dictionary.indices) {
            let place = dictionary.entries[usize::from(*index)].place.clone();
            assert_eq!(data[place], *value);
        }
        Some(dictionary.entries.len())
    }

    #[test]
    fn similar_values_stay_apart() {
        let similar: [&[u8]; 9] = [
            b"",
            b"\0",
            b"US",
            b"\0US",
            b"US\0",
            b"12345678",
            b"123456781",
            b"123456782",
            b"1234567812345678",
        ];
        let values: Vec<_> = (0..2000).map(|row| similar[row * 7 % 9].to_vec()).collect();
        assert_eq!(entries_of(&values, Size::Small), Some(9));
        assert_eq!(entries_of(&values, Size::Large), Some(9));
    }

    #[test]
    fn few_values_have_indices_and_many_have_none() {
        let of = |different: u32, rows: u32, size| {
            // Each value comes twice in a row, so the first rows have repeats.
            let values = (0..rows).map(|row| (row / 2 % different).to_le_bytes().to_vec());
            entries_of(&values.collect::<Vec<_>>(), size)
        };
        assert_eq!(of(256, 1024, Size::Small), Some(256));
        assert_eq!(of(257, 9999, Size::Small), None);
        assert_eq!(of(256, 1023, Size::Small), None);
        assert_eq!(of(1, 3, Size::Small), None);
        assert_eq!(of(16_384, 65_536, Size::Large), Some(16_384));
        assert_eq!(of(16_385, 65_536, Size::Large), None);
        assert_eq!(of(2, 1023, Size::Large), None);
        let long = |length| vec![vec![7; length]; 1024];
        assert_eq!(entries_of(&long(33), Size::Small), None);
        assert_eq!(entries_of(&long(33), Size::Large), Some(1));
        assert_eq!(entries_of(&long(65_536), Size::Large), None);
    }
}
