//! The numbers by which an undo tells a migration from the application's writes.
//!
//! The log has rows, and no statements, so each of these is a guess. A wrong "migration" costs the user one
//! `--accept`. A wrong "application" leaves wrong rows. So they lean towards the first, but not so far that an undo
//! beside an ordinary application stops.

use std::ops::{Range, RangeInclusive};

/// A request writes a row and its few children, such as the lines of an order. A transaction with this many rows of
/// one table is seldom that.
pub(crate) const BULK_ROWS: u64 = 10;

/// Fewer values than this may follow one rule by chance, and so may a smaller sample.
pub(crate) const MIN_VALUES: u64 = 10;

/// Statements that changed one in this many rows of a table count as a migration. A batch job of the application works
/// on the recent rows, which are fewer in a table of some age.
pub(crate) const CONVERTED_SHARE: u64 = 10;

/// A column that changed in one of this many rows is in doubt. It is smaller than [`CONVERTED_SHARE`], because doubt
/// stops an undo only after a deploy, whose loop over the rows may have been cut short.
const MANY_SHARE: u64 = 50;

/// Values are varied if this many differ. Two are a flag, which an application also flips in bulk.
pub(crate) const MIN_VARIETY: usize = 3;

/// A counter or a balance grows by a small share, and so many rows show about the same factor. No change of a unit is
/// that small.
pub(crate) const SMALL_CHANGE: Range<f64> = 0.85..1.15;

/// This many rows without a value in a new column show that no migration has filled it. One that had filled a
/// [`CONVERTED_SHARE`] of the table would have missed them all in one case of 37,000.
pub(crate) const ENOUGH_ROWS: u64 = 100;

/// Returns how many of some rows are many. In a tiny table, that is half.
pub(crate) fn count_many(rows: u64) -> u64 {
    MIN_VALUES
        .min(rows.div_ceil(2))
        .max(rows / MANY_SHARE)
        .max(1)
}

/// Returns how many rows are most of a table's. One request may write all rows of a tiny table.
pub(crate) fn count_most(rows: u64) -> u64 {
    BULK_ROWS.max(rows.div_ceil(2))
}

/// Returns the sizes of a table that may be a copy of some rows. The rows are estimated, and a copy may filter them.
pub(crate) fn bound_copy(rows: u64) -> RangeInclusive<u64> {
    count_most(rows)..=2 * rows
}
