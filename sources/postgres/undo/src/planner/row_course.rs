//! Follows one row through the writes after an accident, and finds the columns whose live values are misleading.
//!
//! For example, an accident sets a stock from 1 to 0. If a delivery makes it 1, the row looks undone. If a sale then
//! makes it 0, the row looks untouched.

use std::collections::{BTreeMap, BTreeSet};

use super::cells::Cell;
use super::row_marks::{ColumnSet, OtherChange, RowMarks};

/// The number of a column's later values that are remembered, besides its last one.
const MAX_VALUES: usize = 16;

/// Who has written a version of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    /// A transaction that is to be undone.
    Chosen,
    Application,
    /// An earlier undo, of these changes or of others.
    Undo,
    /// The collection has not kept the transaction's number.
    Unknown,
}

/// The hash of each column's value, by the column's number.
type RowValues = BTreeMap<i16, u64>;

/// The hashes of the values that each column has had.
#[derive(Default)]
struct PastValues(BTreeMap<i16, BTreeSet<u64>>);

impl PastValues {
    fn add(&mut self, (attnum, hash): Cell) {
        let values = self.0.entry(attnum).or_default();
        if values.len() < MAX_VALUES {
            values.insert(hash);
        }
    }

    fn list(&self) -> impl Iterator<Item = Cell> {
        let columns = self.0.iter();
        columns.flat_map(|(attnum, values)| values.iter().map(|hash| (*attnum, *hash)))
    }
}

/// What has become of one row since the chosen transactions.
#[derive(Default)]
pub(crate) struct RowCourse {
    /// The values that the chosen transactions left, or `None` if they left no row.
    left: Option<RowValues>,
    now: Option<RowValues>,
    /// The other values that the row has had since.
    between: PastValues,
    /// Those of them that the application has written, and its last one in each column.
    of_application: PastValues,
    last_of_application: RowValues,
    /// Those that earlier undos have written.
    of_undos: PastValues,
    /// The values that a chosen transaction had left, and that the application has written again.
    returned: RowValues,
    /// Whether others have deleted the row since the last chosen transaction.
    is_replaced: bool,
}

/// What an undo must know about the course of a row. It is judged once the row's earlier values are known.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LaterValues {
    /// The values that a deleted row has had since. If the row is missing now, it was deleted again.
    while_back: BTreeSet<Cell>,
    /// The values that earlier undos have written in an updated row.
    of_undos: BTreeSet<Cell>,
    /// A column is marked if one of these is its earlier value.
    suspects: BTreeSet<Cell>,
    /// The wrong values that the application has written again. Their columns are always marked.
    returned: BTreeSet<Cell>,
    /// The same, in a row that a chosen transaction has deleted afterwards.
    returned_before_deletion: BTreeSet<Cell>,
}

impl RowCourse {
    /// Adds a version, or a deletion.
    pub(crate) fn add(&mut self, cells: Option<impl Iterator<Item = Cell>>, writer: Writer) {
        match (cells, &mut self.now) {
            (Some(cells), Some(now)) => {
                let is_changed = |&(attnum, hash): &Cell| {
                    now.insert(attnum, hash).is_some_and(|old| old != hash)
                };
                let changed: Vec<Cell> = cells.filter(is_changed).collect();
                self.add_write(&changed, writer);
            }
            (Some(cells), None) => {
                let inserted: Vec<Cell> = cells.collect();
                self.add_write(&inserted, writer);
                self.now = Some(inserted.into_iter().collect());
            }
            (None, _) => {
                self.now = None;
                self.is_replaced |= writer != Writer::Chosen;
            }
        }
        if writer == Writer::Chosen {
            // The values that earlier chosen transactions left went with their row.
            if std::mem::take(&mut self.is_replaced) {
                self.returned.clear();
            }
            self.left.clone_from(&self.now);
            self.between = PastValues::default();
            self.of_undos = PastValues::default();
            self.forget_application();
            return;
        }
        for (&attnum, &hash) in self.now.iter().flatten() {
            if self.find_left(attnum) != Some(hash) {
                self.between.add((attnum, hash));
            }
        }
    }

    fn add_write(&mut self, changed: &[Cell], writer: Writer) {
        // An undo that changes nothing has overwritten the conflict, which settles it.
        if writer == Writer::Undo && changed.is_empty() {
            self.forget_application();
        }
        for &(attnum, hash) in changed {
            if writer == Writer::Undo && self.find_left(attnum) != Some(hash) {
                self.of_undos.add((attnum, hash));
            }
            if writer != Writer::Application {
                continue;
            }
            if self.find_left(attnum) == Some(hash) {
                self.returned.insert(attnum, hash);
            }
            self.of_application.add((attnum, hash));
            self.last_of_application.insert(attnum, hash);
        }
    }

    fn forget_application(&mut self) {
        self.of_application = PastValues::default();
        self.last_of_application.clear();
    }

    fn find_left(&self, attnum: i16) -> Option<u64> {
        self.left.as_ref()?.get(&attnum).copied()
    }

    pub(crate) fn sum_up(&self) -> LaterValues {
        let mut values = LaterValues::default();
        let returned = self.returned.clone().into_iter();
        match (&self.left, &self.now) {
            (None, None) => {
                values.while_back.extend(self.between.list());
                values.returned_before_deletion.extend(returned);
            }
            (None, Some(_)) => values.while_back.extend(self.between.list()),
            (Some(_), None) => {}
            (Some(left), Some(now)) => {
                let is_wrong = |(attnum, _): &Cell| left.get(attnum) == now.get(attnum);
                let last = self.last_of_application.clone();
                let written = self.of_application.list().chain(last);
                values
                    .suspects
                    .extend(written.filter(|cell| !is_wrong(cell)));
                values.suspects.extend(self.between.list().filter(is_wrong));
                values.of_undos.extend(self.of_undos.list());
                values.returned.extend(returned.filter(is_wrong));
            }
        }
        values
    }
}

impl LaterValues {
    /// Ends a set in the encoding. No column has its number.
    const END_OF_SET: Cell = (0, 0);

    pub(crate) fn encode(&self) -> impl Iterator<Item = Cell> {
        let sets = [
            &self.while_back,
            &self.of_undos,
            &self.suspects,
            &self.returned,
            &self.returned_before_deletion,
        ]
        .into_iter();
        sets.flat_map(|set| set.iter().copied().chain([Self::END_OF_SET]))
    }

    pub(crate) fn decode(mut cells: impl Iterator<Item = Cell>) -> Self {
        let mut read_set = || {
            let set = cells.by_ref().take_while(|cell| *cell != Self::END_OF_SET);
            set.collect()
        };
        Self {
            while_back: read_set(),
            of_undos: read_set(),
            suspects: read_set(),
            returned: read_set(),
            returned_before_deletion: read_set(),
        }
    }

    /// Marks the row, given its values `before` the accident.
    pub(crate) fn mark(&self, before: &BTreeSet<Cell>, marks: &mut RowMarks) {
        if marks.other_change == OtherChange::None && before.is_subset(&self.while_back) {
            marks.other_change = OtherChange::DeletedSince;
        }
        if marks.other_change == OtherChange::None && !self.returned_before_deletion.is_empty() {
            marks.other_change = OtherChange::ChangedBetween;
        }
        if marks.other_change == OtherChange::None && !self.of_undos.is_disjoint(before) {
            marks.other_change = OtherChange::SetBackSince;
        }
        let cells = self.suspects.intersection(before).chain(&self.returned);
        marks.repaired = ColumnSet::of(cells.map(|(attnum, _)| *attnum));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_cells(word: &str) -> impl Iterator<Item = Cell> {
        (1..).zip(word.bytes().map(u64::from))
    }

    /// Each word is a version, with a letter for each column, and `-` is no row. The row was `aa`, and the first
    /// version is chosen. The application has written those that end in `!`, and an undo the others.
    fn judge(versions: &str) -> RowMarks {
        let mut course = RowCourse::default();
        for (place, word) in versions.split(' ').enumerate() {
            let (word, writer) = match word.strip_suffix('!') {
                Some(word) => (word, Writer::Application),
                None if place == 0 => (word, Writer::Chosen),
                None => (word, Writer::Undo),
            };
            course.add((word != "-").then(|| list_cells(word)), writer);
        }
        let values = LaterValues::decode(course.sum_up().encode());
        let mut marks = RowMarks::default();
        values.mark(&list_cells("aa").collect(), &mut marks);
        marks
    }

    #[test]
    fn a_value_is_marked_unless_an_undo_explains_it() {
        let explained = [
            "Xa",
            "Xa Xb!",
            "Xa aa",
            "Xa aa ab!",
            "Xa ba!",
            "Xa ba! aa",
            "Xa ba! Xa",
            "Xa aa! aa",
            "Xa aa -!",
        ];
        for versions in explained {
            assert_eq!(judge(versions).repaired, ColumnSet::default(), "{versions}");
        }
        assert_eq!(judge("Xa aa").other_change, OtherChange::SetBackSince);
        let misleading = [
            "Xa aa Xa",
            "Xa aa Xb!",
            "Xa aa!",
            "Xa ab! ac!",
            "Xa ba! Xa!",
            "Xa -! Xb!",
            "Xa aa! ba! aa",
        ];
        for versions in misleading {
            assert_eq!(judge(versions).repaired, ColumnSet::of([1]), "{versions}");
        }
    }

    #[test]
    fn a_row_that_came_back_is_marked_in_case_it_is_missing_again() {
        for versions in ["- aa", "- aa ab!", "- aa -!"] {
            assert_eq!(judge(versions).other_change, OtherChange::DeletedSince);
        }
        for versions in ["- ab!", "- ab! -!"] {
            assert_eq!(judge(versions), RowMarks::default(), "{versions}");
        }
    }
}
