//! Reads a difference pair by pair, and keeps only some of its pairs.

use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_log::fold::{FoldedRows, KeepVersions, Op};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_state::new_fold;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::{LEADING_COLUMNS, Pairs, RowPair, Side, TableDifference};
use crate::planner::row_marks::RowMarks;

/// One row before and after the changes, without its leading columns.
pub(crate) struct NumberedPair {
    pub(crate) number: u64,
    pair: RowPair,
}

impl NumberedPair {
    pub(crate) fn row(&self, side: Side) -> Option<&[u8]> {
        let (row, _) = self.pair.sides[side as usize].as_ref()?;
        Some(row.bytes())
    }

    /// See [`RowMarks::group`].
    pub(crate) fn group(&self) -> u64 {
        self.pair.marks.group
    }
}

/// One side of a pair.
struct StoredRow {
    number: u64,
    copies: u64,
    marks: RowMarks,
    row: Tuple,
}

/// Reads the next of the rows that are left. Blocking.
fn read_row((rows, left): &mut (FoldedRows, u64)) -> Result<Option<StoredRow>, Fault> {
    if *left == 0 {
        return Ok(None);
    }
    *left -= 1;
    let malformed = || Fault::internal("a sorted row is malformed");
    let Some(Op::Put { row, .. }) = rows.next_entry()?.map(|entry| entry.op) else {
        return Err(malformed());
    };
    let fields: Vec<_> = row.fields().collect();
    let (leading, values) = fields
        .split_at_checked(LEADING_COLUMNS.len())
        .ok_or_else(malformed)?;
    let mut numbers = Vec::new();
    for field in leading {
        if let Field::Value(value) = field {
            numbers.extend_from_slice(value);
        }
    }
    let (number, rest) = numbers.split_first_chunk().ok_or_else(malformed)?;
    let (copies, marks) = rest.split_first_chunk().ok_or_else(malformed)?;
    Ok(Some(StoredRow {
        number: u64::from_be_bytes(*number),
        copies: u64::from_be_bytes(*copies),
        marks: RowMarks::decode(marks)?,
        row: Tuple::build(values.iter().copied())?,
    }))
}

impl TableDifference {
    /// Passes on every pair. Blocking.
    pub(crate) fn pass_pairs(
        &self,
        take: &mut dyn FnMut(NumberedPair) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut sides = Side::BOTH.map(|side| self.rows_of(side));
        let mut heads = [read_row(&mut sides[0])?, read_row(&mut sides[1])?];
        while let Some(number) = heads.iter().flatten().map(|head| head.number).min() {
            let mut pair = RowPair::default();
            for (side, head) in heads.iter_mut().enumerate() {
                if let Some(stored) = head.take_if(|head| head.number == number) {
                    pair.sides[side] = Some((stored.row, stored.copies));
                    pair.marks = stored.marks;
                    *head = read_row(&mut sides[side])?;
                }
            }
            take(NumberedPair { number, pair })?;
        }
        Ok(())
    }

    /// Returns the difference of the pairs with some numbers. Blocking.
    pub(crate) fn keep_pairs(self, numbers: &BTreeSet<u64>, has_key: bool) -> Result<Self, Fault> {
        let fold = new_fold(&self.scratch, KeepVersions::Last, "kept")?;
        let mut kept = Pairs::new(fold, has_key, SameValues::default());
        if !numbers.is_empty() {
            self.pass_pairs(&mut |NumberedPair { number, pair }| {
                if numbers.contains(&number) {
                    kept.add(pair)?;
                }
                Ok(())
            })?;
        }
        kept.finish(self.scratch)
    }
}
