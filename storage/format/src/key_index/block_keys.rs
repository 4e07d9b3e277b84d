//! Summarises the keys of one block while the block is written.

use std::fmt;
use std::ops::RangeInclusive;

use super::{KeyBounds, KeyHash, rank_value};

/// The number of rows from which a column's quartiles are estimated.
const SAMPLED_ROWS: usize = 64;

/// The keys of one block of a tuple file, as a [`KeyIndexWriter`](super::KeyIndexWriter) needs them.
pub struct BlockKeys {
    /// One for each row.
    pub(super) hashes: Vec<KeyHash>,
    pub(super) bounds: KeyBounds,
    /// The rows outside the bounds, such as those that an update has moved here. A row may repeat.
    pub(super) outliers: Vec<usize>,
    /// The median rank of each column.
    pub(super) centre: Vec<u64>,
    /// Whether each column has a zero byte.
    pub(super) zero_bytes: Vec<bool>,
}

impl fmt::Debug for BlockKeys {
    /// Omits the keys, so that they are never logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BlockKeys({} rows)", self.hashes.len())
    }
}

impl BlockKeys {
    pub(crate) fn new(rows: usize) -> Self {
        Self {
            hashes: vec![KeyHash::default(); rows],
            bounds: KeyBounds(Vec::new()),
            outliers: Vec::new(),
            centre: Vec::new(),
            zero_bytes: Vec::new(),
        }
    }

    /// Adds the key's next column, given its concatenated values and the length of each.
    pub(crate) fn add_column(&mut self, mut values: &[u8], lengths: impl Iterator<Item = usize>) {
        self.zero_bytes.push(values.contains(&0));
        let mut ranks = Vec::with_capacity(self.hashes.len());
        for (hash, length) in self.hashes.iter_mut().zip(lengths) {
            let (value, rest) = values.split_at_checked(length).unwrap_or_default();
            values = rest;
            *hash = hash.add_value(value);
            ranks.push(rank_value(value));
        }
        let (median, usual) = find_usual_ranks(&ranks);
        let mut lowest = median;
        let mut highest = median;
        for (row, rank) in ranks.into_iter().enumerate() {
            if usual.contains(&rank) {
                lowest = lowest.min(rank);
                highest = highest.max(rank);
            } else {
                self.outliers.push(row);
            }
        }
        self.centre.push(median);
        self.bounds.0.push(lowest..=highest);
    }

    /// Forgets the hashes of the rows within the bounds.
    pub(super) fn keep_outliers(&mut self) {
        self.outliers.sort_unstable();
        self.outliers.dedup();
        let hashes = self.outliers.iter().filter_map(|row| self.hashes.get(*row));
        self.hashes = hashes.copied().collect();
    }
}

/// Returns the median, and the quartiles extended to both sides by their distance.
fn find_usual_ranks(ranks: &[u64]) -> (u64, RangeInclusive<u64>) {
    let step = ranks.len().div_ceil(SAMPLED_ROWS).max(1);
    let mut sample: Vec<u64> = ranks.iter().step_by(step).copied().collect();
    sample.sort_unstable();
    let [lower, median, upper] = [1, 2, 3].map(|quarters| {
        let place = sample.len().saturating_mul(quarters) / 4;
        sample.get(place).copied().unwrap_or_default()
    });
    let distance = upper.saturating_sub(lower);
    let usual = lower.saturating_sub(distance)..=upper.saturating_add(distance);
    (median, usual)
}
