//! Follows one row through the writes after an accident, and decides which of them were repairs.

use std::collections::{BTreeMap, BTreeSet};

use super::cells::Cell;
use super::row_marks::{ColumnSet, OtherChange, RowMarks};

/// The number of a column's later values that are remembered. A repair is expected among the first writes
/// after the accident.
const MAX_VALUES: usize = 16;

/// Who has written a version of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    Undone,
    Application,
    /// The application, or an earlier undo.
    Unknown,
}

/// The hash of each column's value, by the column's number.
type RowValues = BTreeMap<i16, u64>;

/// What has become of one row since the undone transactions.
#[derive(Default)]
pub(crate) struct RowCourse {
    /// The values that the undone transactions left, or `None` if they left no row.
    left: Option<RowValues>,
    now: Option<RowValues>,
    /// The other values that each column has had since.
    between: BTreeMap<i16, BTreeSet<u64>>,
    /// For each column that was changed since: its last writer, and all values which that write changed.
    last_writes: BTreeMap<i16, (Writer, BTreeSet<Cell>)>,
}

/// What an undo must know about the course of a row. It is judged once the row's earlier values are known.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct LaterValues {
    /// The values that a deleted row had, before it was deleted again.
    while_back: BTreeSet<Cell>,
    /// The values that columns had before they got the wrong ones again, and the present ones of the application.
    /// If one is an earlier value, its column is marked.
    suspects: BTreeSet<Cell>,
    /// The values that one write has changed together. An undo writes nothing but earlier values.
    joint_writes: BTreeSet<BTreeSet<Cell>>,
}

impl RowCourse {
    /// Adds a version, or a deletion.
    pub(crate) fn add(&mut self, cells: Option<impl Iterator<Item = Cell>>, writer: Writer) {
        match (cells, &mut self.now) {
            (Some(cells), Some(now)) => {
                let mut changed = BTreeSet::new();
                for (attnum, hash) in cells {
                    if now.insert(attnum, hash).is_some_and(|old| old != hash) {
                        changed.insert((attnum, hash));
                    }
                }
                for (attnum, _) in &changed {
                    self.last_writes.insert(*attnum, (writer, changed.clone()));
                }
            }
            (Some(cells), None) => self.now = Some(cells.collect()),
            (None, _) => {
                self.now = None;
                self.last_writes.clear();
            }
        }
        if writer == Writer::Undone {
            self.left.clone_from(&self.now);
            self.between.clear();
            self.last_writes.clear();
            return;
        }
        for (attnum, hash) in self.now.iter().flatten() {
            if self.left.as_ref().and_then(|left| left.get(attnum)) != Some(hash) {
                let values = self.between.entry(*attnum).or_default();
                if values.len() < MAX_VALUES {
                    values.insert(*hash);
                }
            }
        }
    }

    fn list_between(&self) -> impl Iterator<Item = Cell> {
        let columns = self.between.iter();
        columns.flat_map(|(attnum, values)| values.iter().map(|hash| (*attnum, *hash)))
    }

    pub(crate) fn sum_up(&self) -> LaterValues {
        let mut values = LaterValues::default();
        match (&self.left, &self.now) {
            (None, None) => values.while_back.extend(self.list_between()),
            (None, Some(_)) | (Some(_), None) => {}
            (Some(left), Some(now)) => {
                let is_wrong = |attnum: &i16| left.get(attnum) == now.get(attnum);
                let between = self.list_between();
                values
                    .suspects
                    .extend(between.filter(|(attnum, _)| is_wrong(attnum)));
                for (attnum, (writer, changed)) in &self.last_writes {
                    if *writer == Writer::Application && !is_wrong(attnum) {
                        values.suspects.insert((*attnum, now[attnum]));
                    } else if changed.len() > 1 && !is_wrong(attnum) {
                        values.joint_writes.insert(changed.clone());
                    }
                }
            }
        }
        values
    }
}

impl LaterValues {
    /// Ends a set in the encoding. No column has its number.
    const END_OF_SET: Cell = (0, 0);

    pub(crate) fn encode(&self) -> impl Iterator<Item = Cell> {
        let sets = [&self.while_back, &self.suspects].into_iter();
        sets.chain(&self.joint_writes)
            .flat_map(|set| set.iter().copied().chain([Self::END_OF_SET]))
    }

    pub(crate) fn decode(cells: impl Iterator<Item = Cell>) -> Self {
        let cells: Vec<Cell> = cells.collect();
        let sets = cells.split(|cell| *cell == Self::END_OF_SET);
        let mut sets = sets.map(|set| set.iter().copied().collect::<BTreeSet<Cell>>());
        Self {
            while_back: sets.next().unwrap_or_default(),
            suspects: sets.next().unwrap_or_default(),
            joint_writes: sets.filter(|set| !set.is_empty()).collect(),
        }
    }

    /// Marks the row, given its values `before` the accident. `is_merged` selects the columns in which an undo may
    /// write other values than those.
    pub(crate) fn mark(
        &self,
        before: &BTreeSet<Cell>,
        is_merged: impl Fn(i16) -> bool,
        marks: &mut RowMarks,
    ) {
        if marks.other_change == OtherChange::None && before.is_subset(&self.while_back) {
            marks.other_change = OtherChange::DeletedSince;
        }
        let has_new_value = |write: &&BTreeSet<Cell>| {
            write
                .difference(before)
                .any(|(attnum, _)| !is_merged(*attnum))
        };
        let of_application = self.joint_writes.iter().filter(has_new_value).flatten();
        let suspects = self.suspects.iter().chain(of_application);
        let old_values = suspects.filter(|cell| before.contains(cell));
        marks.repaired = ColumnSet::of(old_values.map(|(attnum, _)| *attnum));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_cells(word: &str) -> impl Iterator<Item = Cell> {
        (1..).zip(word.bytes().map(u64::from))
    }

    /// Each word is a version, with a letter for each column, and `-` is no row. The row was `aa`, and the first
    /// version is undone. The application has written those that end in `!`.
    fn judge(versions: &str) -> RowMarks {
        let mut course = RowCourse::default();
        for (place, word) in versions.split(' ').enumerate() {
            let (word, writer) = match word.strip_suffix('!') {
                Some(word) => (word, Writer::Application),
                None if place == 0 => (word, Writer::Undone),
                None => (word, Writer::Unknown),
            };
            course.add((word != "-").then(|| list_cells(word)), writer);
        }
        let values = LaterValues::decode(course.sum_up().encode());
        let mut marks = RowMarks::default();
        values.mark(&list_cells("aa").collect(), |_| false, &mut marks);
        marks
    }

    #[test]
    fn an_old_value_is_marked_unless_an_undo_explains_it() {
        for versions in [
            "Xa",
            "Xa Xb",
            "Xa aa",
            "Xa aa ab!",
            "XX aa",
            "Xa ba!",
            "Xa aa -",
        ] {
            assert_eq!(judge(versions), RowMarks::default(), "{versions}");
        }
        for versions in ["Xa aa Xa", "Xa aa Xb", "Xa aa!", "Xa ab", "Xa ab ac"] {
            assert_eq!(judge(versions).repaired, ColumnSet::of([1]), "{versions}");
        }
    }

    #[test]
    fn a_row_that_came_back_and_went_again_is_marked() {
        assert_eq!(judge("- aa -").other_change, OtherChange::DeletedSince);
        for versions in ["- aa ab", "- ab -", "- aa - bb"] {
            assert_eq!(judge(versions), RowMarks::default(), "{versions}");
        }
    }
}
