//! The facts about a row that an undo learns from the log, and sends to the server beside the row's values.

use holdfast_types::Fault;

/// What the log shows to have happened to a row besides the changes to undo.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OtherChange {
    #[default]
    None,
    /// An earlier undo has set the row back. So a wrong value is a later write, even if the log lacks that write.
    SetBackSince,
    /// Other transactions changed the row between two of the undone changes.
    ChangedBetween,
    /// The row was deleted after the undone changes. Another row may have its key.
    DeletedSince,
    /// The row got another key or partition after one of the undone changes.
    MovedSince,
}

impl OtherChange {
    const ALL: [Self; 5] = [
        Self::None,
        Self::SetBackSince,
        Self::ChangedBetween,
        Self::DeletedSince,
        Self::MovedSince,
    ];
}

/// A set of columns, with one bit for each column number. All numbers from [`Self::LAST`] on share one bit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ColumnSet(pub(crate) u64);

impl ColumnSet {
    /// The highest bit. An `int8` must also have room for a sign.
    const LAST: i16 = 62;

    pub(crate) fn of(attnums: impl IntoIterator<Item = i16>) -> Self {
        let bits = attnums
            .into_iter()
            .map(|attnum| 1 << attnum.clamp(0, Self::LAST));
        Self(bits.fold(0, |all, bit| all | bit))
    }

    /// Returns the set of one column, for a set that goes by their places in a projected row.
    pub(crate) fn of_place(place: usize) -> Self {
        Self::of([i16::try_from(place).unwrap_or(Self::LAST)])
    }
}

/// The facts about a row that only the log shows, and not the two states.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RowMarks {
    /// The number that all keys share between which rows have moved. It is zero if no row has moved from or
    /// to this key.
    pub(crate) group: u64,
    pub(crate) other_change: OtherChange,
    /// Whether a table without a key has gained an equal row since.
    pub(crate) is_added_since: bool,
    /// The columns in which a later write has put the earlier value. Either the column got the wrong value again
    /// afterwards, or that write was no undo.
    pub(crate) repaired: ColumnSet,
    /// The indexes of the columns in which another transaction overwrote a wrong value between two of the
    /// undone changes.
    pub(crate) rewritten: ColumnSet,
}

impl RowMarks {
    /// Returns one number for each field, in the order of the fields.
    pub(crate) fn list_numbers(self) -> [u64; 5] {
        [
            self.group,
            self.other_change as u64,
            u64::from(self.is_added_since),
            self.repaired.0,
            self.rewritten.0,
        ]
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        self.list_numbers().map(u64::to_be_bytes).concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let malformed = || Fault::internal("the marks of a sorted row are malformed");
        let chunks: [[u8; 8]; 5] = bytes.as_chunks().0.try_into().map_err(|_| malformed())?;
        let [group, other_change, is_added_since, repaired, rewritten] =
            chunks.map(u64::from_be_bytes);
        let mut changes = OtherChange::ALL.into_iter();
        Ok(Self {
            group,
            other_change: changes
                .find(|change| *change as u64 == other_change)
                .ok_or_else(malformed)?,
            is_added_since: is_added_since != 0,
            repaired: ColumnSet(repaired),
            rewritten: ColumnSet(rewritten),
        })
    }

    /// Adds the marks of the same row in the other state.
    pub(crate) fn add(&mut self, other: Self) {
        self.group = self.group.max(other.group);
        self.other_change = self.other_change.max(other.other_change);
        self.is_added_since |= other.is_added_since;
        self.repaired.0 |= other.repaired.0;
        self.rewritten.0 |= other.rewritten.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_survive_sorting() {
        for other_change in OtherChange::ALL {
            let marks = RowMarks {
                group: 7,
                other_change,
                is_added_since: true,
                repaired: ColumnSet::of([1, 1600]),
                rewritten: ColumnSet::of_place(3),
            };
            assert_eq!(RowMarks::decode(&marks.encode()), Ok(marks));
        }
    }
}
