//! Collects the fields of one column of a block.

use super::{LENGTH_LENGTH, MAX_ROW_LENGTH, NULL};
use crate::key_index::BlockKeys;

/// Fields up to this many bytes are copied with one fixed-size copy.
const SHORT: usize = 32;
/// The width of a column whose rows differ in length. No field has this length.
const VARIED: u32 = NULL - 1;

/// The fields of one column.
#[derive(Debug, Default)]
pub(super) struct FieldBuffer {
    /// The field length of every row, or [`NULL`], or [`VARIED`].
    width: u32,
    /// For a varied column, the field length of each row, or [`NULL`].
    lengths: Vec<u32>,
    /// The non-null fields, concatenated.
    data: Vec<u8>,
}

/// The non-null fields of a column.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a> {
    /// The concatenated fields.
    pub(super) data: &'a [u8],
    pub(super) lengths: &'a [u32],
    pub(super) longest: u32,
    /// Whether all fields have the same length.
    pub(super) is_constant: bool,
    /// One bit per row, lowest first, set for null. Empty if no row is null.
    pub(super) nulls: &'a [u8],
}

impl FieldBuffer {
    /// Consumes this column's field of row `number`, and returns the rest of the row. Returns
    /// `None` and consumes nothing if the field is incomplete.
    #[inline]
    pub(super) fn take<'a>(&mut self, row: &'a [u8], number: usize) -> Option<&'a [u8]> {
        let (length, rest) = row.split_first_chunk::<LENGTH_LENGTH>()?;
        let length = u32::from_be_bytes(*length);
        let after = match (length as usize, rest.first_chunk::<SHORT>()) {
            // A fixed-size copy and a truncation are cheaper than a call for each field.
            (length @ 0..=SHORT, Some(chunk)) => {
                let end = self.data.len().wrapping_add(length);
                self.data.extend_from_slice(chunk);
                self.data.truncate(end);
                rest.get(length..)?
            }
            _ if length == NULL => rest,
            (length @ 0..=MAX_ROW_LENGTH, _) => {
                let (field, after) = rest.split_at_checked(length)?;
                self.data.extend_from_slice(field);
                after
            }
            _ => return None,
        };
        match self.width {
            width if width == length => {}
            VARIED => self.lengths.push(length),
            _ => self.change_width(length, number),
        }
        Some(after)
    }

    #[cold]
    fn change_width(&mut self, length: u32, number: usize) {
        if number == 0 {
            self.width = length;
        } else {
            self.lengths.resize(number, self.width);
            self.lengths.push(length);
            self.width = VARIED;
        }
    }

    /// Adds the fields to a block's keys. A null counts as an empty value.
    pub(super) fn add_to_keys(&self, keys: &mut BlockKeys) {
        let measure = |length: u32| if length == NULL { 0 } else { length as usize };
        match self.width {
            VARIED => keys.add_column(&self.data, self.lengths.iter().copied().map(measure)),
            width => keys.add_column(&self.data, std::iter::repeat(measure(width))),
        }
    }

    /// Removes the last field.
    pub(super) fn untake(&mut self) {
        let length = self.lengths.pop().unwrap_or(self.width);
        if length != NULL {
            let end = self.data.len().saturating_sub(length as usize);
            self.data.truncate(end);
        }
    }

    /// Resets the buffer for the next block. Keeps its memory, unless a long row grew it beyond
    /// `max_capacity` bytes.
    pub(super) fn clear(&mut self, max_capacity: usize) {
        self.width = 0;
        self.lengths.clear();
        self.data.clear();
        if self.data.capacity() > max_capacity {
            self.data = Vec::new();
        }
    }

    /// Returns the fields of `rows` rows, or `None` if all are null. The result borrows the two
    /// other buffers.
    pub(super) fn fields<'a>(
        &'a self,
        rows: usize,
        present: &'a mut Vec<u32>,
        nulls: &'a mut Vec<u8>,
    ) -> Option<Fields<'a>> {
        present.clear();
        nulls.clear();
        let lengths = match self.width {
            NULL => return None,
            VARIED if !self.lengths.contains(&NULL) => &self.lengths,
            VARIED => {
                separate_nulls(&self.lengths, present, nulls);
                present
            }
            width => {
                present.resize(rows, width);
                present
            }
        };
        let first = *lengths.first()?;
        let (longest, is_constant) = match self.width {
            VARIED => {
                // Signed numbers have vector instructions on more CPUs.
                let longest = lengths
                    .iter()
                    .fold(0, |most, length| most.max(*length as i32));
                (
                    longest as u32,
                    lengths.iter().all(|length| *length == first),
                )
            }
            width => (width, true),
        };
        Some(Fields {
            data: &self.data,
            lengths,
            longest,
            is_constant,
            nulls,
        })
    }
}

impl<'a> Fields<'a> {
    #[cfg(test)]
    pub(super) fn of(data: &'a [u8], lengths: &'a [u32]) -> Self {
        let longest = lengths.iter().copied().max().unwrap_or(0);
        Self {
            data,
            lengths,
            longest,
            is_constant: lengths.iter().all(|length| *length == longest),
            nulls: &[],
        }
    }

    /// Returns the length of every field, if they are equal.
    pub(super) fn width(self) -> Option<u32> {
        self.is_constant.then_some(self.longest)
    }

    /// Returns each field's length, and the data from the field's start to the column's end.
    pub(super) fn starts(self) -> impl Iterator<Item = (usize, &'a [u8])> {
        let mut rest = self.data;
        self.lengths.iter().map(move |length| {
            let start = rest;
            rest = rest.get(*length as usize..).unwrap_or_default();
            (*length as usize, start)
        })
    }

    pub(super) fn iter(self) -> impl Iterator<Item = &'a [u8]> {
        (self.starts()).map(|(length, start)| start.get(..length).unwrap_or_default())
    }
}

/// Splits the lengths of all rows into those of the non-null rows, and a bitmap.
fn separate_nulls(lengths: &[u32], present: &mut Vec<u32>, nulls: &mut Vec<u8>) {
    nulls.extend(lengths.chunks(8).map(|rows| {
        let bits = rows.iter().rev().map(|length| u8::from(*length == NULL));
        bits.fold(0u8, |byte, bit| byte << 1 | bit)
    }));
    // Nulls are unpredictable, so each length is written, and the next one overwrites a null.
    present.resize(lengths.len(), 0);
    let mut count = 0usize;
    for length in lengths {
        if let Some(to) = present.get_mut(count) {
            *to = *length;
        }
        count = count.wrapping_add(usize::from(*length != NULL));
    }
    present.truncate(count);
}
