//! Estimates what small blocks would cost. Each block stores its long values again, such as the UUIDs of
//! some thousand tenants.

use std::collections::BTreeSet;
use twox_hash::XxHash3_64;

use super::fields::{FieldBuffer, Fields};

/// Values up to this many bytes are about as short without a dictionary.
const MAX_SHORT_LENGTH: u32 = 8;

/// Returns the compressed size of the long values that are in both halves of a block.
pub(super) fn measure_repeats(columns: &[FieldBuffer], rows: usize) -> usize {
    let mut lengths = Vec::new();
    let mut nulls = Vec::new();
    let mut repeats = Vec::new();
    for column in columns {
        if let Some(fields) = column.fields(rows, &mut lengths, &mut nulls)
            && fields.longest > MAX_SHORT_LENGTH
        {
            append_repeats(fields, &mut repeats);
        }
    }
    zstd::bulk::compress(&repeats, 1).map_or(repeats.len(), |packed| packed.len())
}

fn append_repeats(fields: Fields<'_>, repeats: &mut Vec<u8>) {
    let mut values = fields.iter();
    let first_half = values.by_ref().take(fields.lengths.len() / 2);
    let mut hashes: BTreeSet<u64> = first_half.map(XxHash3_64::oneshot).collect();
    for value in values {
        if hashes.remove(&XxHash3_64::oneshot(value)) {
            repeats.extend_from_slice(value);
        }
    }
}
