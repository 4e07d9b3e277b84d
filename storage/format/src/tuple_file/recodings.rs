//! Shorter encodings for columns of numbers, decimals or few distinct values. A column that cannot
//! be reproduced byte for byte is not recoded.

use holdfast_types::Fault;

use super::column::write_head;
use super::decoder::{BlockInput, DecodedColumn, FieldWidth};
use super::dictionary::{self, Size};
use super::fields::Fields;
use super::numbers::Packing;
use super::streams::{ColumnOutput, StreamContent};
use super::{NULL, decimal, head, unknown_encoding};
use crate::wire::Encoder;

/// How the fields of a column are recoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recoding {
    /// Integers and times of four or eight bytes, as packed numbers.
    Numbers,
    /// Decimals of one scale, as packed numbers.
    Decimals,
    /// Indices into a list of the distinct values.
    Dictionary(Size),
}

impl Recoding {
    /// Returns the recoding's bits of a column's head byte.
    pub(super) const fn code(self) -> u8 {
        match self {
            Self::Numbers => 1 << head::RECODED_SHIFT,
            Self::Decimals => 2 << head::RECODED_SHIFT,
            Self::Dictionary(Size::Small) => 3 << head::RECODED_SHIFT,
            Self::Dictionary(Size::Large) => 3 << head::RECODED_SHIFT | head::LARGE,
        }
    }

    /// Returns the recoding in a column's head byte, if any.
    pub(super) const fn of(code: u8) -> Option<Self> {
        match (code & head::RECODED) >> head::RECODED_SHIFT {
            1 => Some(Self::Numbers),
            2 => Some(Self::Decimals),
            3 if code & head::LARGE == 0 => Some(Self::Dictionary(Size::Small)),
            3 => Some(Self::Dictionary(Size::Large)),
            _ => None,
        }
    }
}

/// Writes a column as packed numbers. Returns `false` and writes nothing if that is impossible or
/// not worthwhile. `numbers` and `planes` are buffers.
pub(super) fn write_numbers(
    fields: Fields<'_>,
    numbers: &mut Vec<u64>,
    planes: &mut Vec<u8>,
    output: &mut ColumnOutput<'_>,
) -> Result<bool, Fault> {
    let Some((recoding, argument)) = convert(fields, numbers) else {
        return Ok(false);
    };
    let packing = Packing::pack(numbers);
    if recoding == Recoding::Numbers && !packing.is_gain(fields.longest) {
        return Ok(false);
    }
    write_head(recoding.code(), Some(argument), fields, output)?;
    let mut form = Encoder::default();
    packing.encode(&mut form);
    output.stored.extend_from_slice(&form.0);
    packing.planes(numbers, planes);
    output.planes(StreamContent::Planes, planes, packing.length(1))?;
    Ok(true)
}

/// Converts the fields to numbers. Returns the recoding, and their width or scale.
fn convert(fields: Fields<'_>, numbers: &mut Vec<u64>) -> Option<(Recoding, u64)> {
    numbers.clear();
    match fields.width() {
        Some(4) => {
            let (fields, _) = fields.data.as_chunks::<4>();
            let fields = fields.iter().map(|field| i32::from_be_bytes(*field));
            numbers.extend(fields.map(|number| i64::from(number) as u64));
        }
        Some(8) => {
            let (fields, _) = fields.data.as_chunks::<8>();
            numbers.extend(fields.iter().map(|field| u64::from_be_bytes(*field)));
        }
        _ => {
            let scale = fields.iter().next().and_then(decimal::scale_of)?;
            for field in fields.iter() {
                numbers.push(decimal::parse(field, scale)? as u64);
            }
            return Some((Recoding::Decimals, u64::from(scale)));
        }
    }
    Some((Recoding::Numbers, u64::from(fields.longest)))
}

/// Reads the column's fields, which follow its null bitmap, and returns their total length. `rows`
/// counts all rows and `present` the non-null ones. If there are nulls, the non-null rows have
/// length 0 on entry. `budget` is the maximum total length.
pub(super) fn read(
    (recoding, argument): (Recoding, u64),
    source: &mut BlockInput<'_>,
    column: &mut DecodedColumn,
    rows: usize,
    present: usize,
    (stream, numbers): (&mut Vec<u8>, &mut Vec<u64>),
    budget: usize,
) -> Result<usize, Fault> {
    column.shuffled = 0;
    column.in_place = None;
    if let Recoding::Dictionary(size) = recoding {
        let data = &mut column.unpacked;
        let lengths = dictionary::read(size, argument, source, present, budget, stream, data)?;
        set_lengths(column, &lengths, rows, present);
        return Ok(column.unpacked.len());
    }
    let packing = source.take(Packing::decode)?;
    source.fill(packing.length(present), stream)?;
    packing.unpack(stream, present, numbers);
    let mut lengths = Vec::new();
    let is_sound = match (recoding, argument) {
        (Recoding::Numbers, 4) => {
            lengths.push(4);
            let fields = numbers.iter().map(|number| (*number as i32).to_be_bytes());
            set_fields(fields, &mut column.unpacked);
            (numbers.iter()).all(|number| i32::try_from(*number as i64).is_ok())
        }
        (Recoding::Numbers, 8) => {
            lengths.push(8);
            let fields = numbers.iter().map(|number| number.to_be_bytes());
            set_fields(fields, &mut column.unpacked);
            true
        }
        (Recoding::Decimals, scale) if scale <= u64::from(decimal::MAX_SCALE) => {
            for number in &*numbers {
                let start = column.unpacked.len();
                decimal::write(*number as i64, scale as u16, &mut column.unpacked);
                lengths.push(column.unpacked.len().saturating_sub(start) as u32);
            }
            true
        }
        _ => false,
    };
    if !is_sound {
        return Err(unknown_encoding());
    }
    set_lengths(column, &lengths, rows, present);
    Ok(column.unpacked.len())
}

/// Fills an empty buffer with fields of one length.
fn set_fields<const N: usize>(fields: impl ExactSizeIterator<Item = [u8; N]>, data: &mut Vec<u8>) {
    data.resize(fields.len().saturating_mul(N), 0);
    for (to, field) in data.as_chunks_mut().0.iter_mut().zip(fields) {
        *to = field;
    }
}

/// Sets the lengths of the non-null fields. `lengths` holds one length for all, or one for each.
fn set_lengths(column: &mut DecodedColumn, lengths: &[u32], rows: usize, present: usize) {
    column.shape = FieldWidth::Varied;
    match lengths.first() {
        _ if rows != present => {
            let mut given = lengths.iter().copied().cycle();
            for length in column.lengths.iter_mut().filter(|length| **length != NULL) {
                *length = given.next().unwrap_or(0);
            }
        }
        Some(first) if lengths.iter().all(|length| length == first) => {
            column.shape = FieldWidth::Fixed(*first);
        }
        _ => lengths.clone_into(&mut column.lengths),
    }
}
