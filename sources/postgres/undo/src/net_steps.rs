//! Sorts the chosen changes of a table by row, and lets the [planner](crate::planner::net_row) add them up.

use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::trails::{KeyedRow, RowStep, RowTrails};
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{Fold, FoldEntry, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::new_fold;
use holdfast_types::Fault;
use holdfast_types::changes::RowCounts;
use holdfast_types::undo::OnConflict;

use super::departures::Departures;
use super::moves::RowMoves;
use crate::difference::{DifferenceBuilder, Projection, Side, TableDifference};
use crate::planner::merge_rules::RowMerger;
use crate::planner::net_row::{add_up_copies, add_up_row};
use crate::planner::row_marks::RowMarks;

/// The chosen changes of one table, sorted by key and then by position.
///
/// In a table with a key, a change is two entries: the old row and the new row. Without a key, a change is
/// one entry, whose `origin` holds the numbers of equal rows before and after.
pub(crate) struct NetSteps {
    fold: Fold,
    has_key: bool,
    values: SameValues,
    merger: RowMerger,
    /// Orders the changes of a table without a key.
    count: u64,
    /// The numbers of the changes. The rows that a truncation removed do not count as deletions.
    pub(crate) counts: RowCounts,
}

impl NetSteps {
    pub(crate) fn new(
        scratch: &ScratchDir,
        has_key: bool,
        values: SameValues,
        merger: RowMerger,
    ) -> Result<Self, Fault> {
        Ok(Self {
            fold: new_fold(scratch, KeepVersions::All, "steps")?,
            has_key,
            values,
            merger,
            count: 0,
            counts: RowCounts::default(),
        })
    }

    /// Adds the changes of a stretch, whose rows `projection` takes as earlier ones. Blocking.
    pub(crate) fn add(&mut self, trails: &RowTrails, projection: &Projection) -> Result<(), Fault> {
        trails.pass_steps(&mut |step| self.add_step(step, projection))
    }

    /// Like [`Self::add`], for one change.
    pub(crate) fn add_step(
        &mut self,
        mut step: RowStep,
        projection: &Projection,
    ) -> Result<(), Fault> {
        let count = match (&step.old, &step.new) {
            (None, None) => return Ok(()),
            _ if step.is_truncation => &mut self.counts.truncations,
            (None, Some(_)) => &mut self.counts.inserted,
            (Some(_), None) => &mut self.counts.deleted,
            (Some(_), Some(_)) => &mut self.counts.updated,
        };
        *count += 1;
        for keyed in step.old.iter_mut().chain(&mut step.new) {
            keyed.row = projection.apply(Side::Before, &keyed.row)?;
        }
        if self.has_key {
            self.add_keyed(step)
        } else {
            self.add_keyless(step)
        }
    }

    fn put(&mut self, key: Key, position: ChangePosition, op: Op) -> Result<(), Fault> {
        let version = Version {
            relation: Oid(0),
            key,
            position,
        };
        self.fold.put(FoldEntry { version, op })
    }

    fn add_keyed(&mut self, step: RowStep) -> Result<(), Fault> {
        let mut changes = Vec::with_capacity(2);
        match (step.old, step.new) {
            (Some(old), Some(new)) if old.row == new.row => {}
            (Some(old), Some(new)) if old.key == new.key => {
                changes.push((new.key, [Some(old.row), Some(new.row)]))
            }
            (old, new) => {
                changes.extend(old.map(|old| (old.key, [Some(old.row), None])));
                changes.extend(new.map(|new| (new.key, [None, Some(new.row)])));
            }
        }
        for (key, rows) in changes {
            for (side, row) in (0..).zip(rows) {
                let position = ChangePosition {
                    ordinal: 2 * step.position.ordinal + side,
                    ..step.position
                };
                let op = row.map_or(Op::Delete, |row| Op::Put { row, origin: None });
                self.put(key.clone(), position, op)?;
            }
        }
        Ok(())
    }

    fn add_keyless(&mut self, step: RowStep) -> Result<(), Fault> {
        let before = if step.new.is_some() {
            step.copies - 1
        } else {
            step.copies + 1
        };
        let Some(KeyedRow { key, row }) = step.new.or(step.old) else {
            return Ok(());
        };
        self.count += 1;
        let position = ChangePosition {
            ordinal: self.count,
            ..step.position
        };
        let origin = Some(Key::join(&[
            Some(&before.to_be_bytes()),
            Some(&step.copies.to_be_bytes()),
        ])?);
        self.put(key, position, Op::Put { row, origin })
    }

    /// Adds up the changes under each key, and marks the rows that others have changed. Blocking.
    pub(crate) fn finish(
        self,
        on_conflict: OnConflict,
        table: Oid,
        moves: &RowMoves,
        departures: &Departures,
        mark_repaired: impl Fn(&Key, &Tuple, &mut RowMarks) -> Result<(), Fault>,
        mut builder: DifferenceBuilder,
    ) -> Result<TableDifference, Fault> {
        let history = self.fold.finish_history()?;
        let mut entries = history.versions();
        let mut next = entries.next_entry()?;
        while let Some(key) = next.as_ref().map(|entry| entry.version.key.clone()) {
            let mut commits = None;
            let mut read = || -> Result<Option<(WalPosition, Op)>, Fault> {
                let Some(entry) = next.take_if(|entry| entry.version.key == key) else {
                    return Ok(None);
                };
                next = entries.next_entry()?;
                let commit = entry.version.position.commit;
                commits.get_or_insert([commit; 2])[1] = commit;
                Ok(Some((commit, entry.op)))
            };
            let departure = departures.find_last(table, &key)?;
            let mut net = if self.has_key {
                add_up_row(
                    &mut read,
                    &self.values,
                    &self.merger,
                    on_conflict,
                    departure.deleted,
                )?
            } else {
                add_up_copies(&mut read)?
            };
            let [first, last] = commits.unwrap_or_default();
            let group = moves.find_group(table, &key);
            // A row has only passed through this key. It is staged all the same if it has a conflict, so that
            // the conflict reaches its group.
            if group > 0 && net.sides[1].is_none() && net.sides[0].is_none() {
                net.sides[1] = net.contested.take().map(|row| (row, 1));
            }
            let other_change = net.choose_mark(departure.judge(first, last), group > 0);
            let mut marks = RowMarks {
                group,
                other_change,
                rewritten: net.rewritten,
                ..RowMarks::default()
            };
            if group == 0
                && let Some((before, _)) = &net.sides[0]
            {
                mark_repaired(&key, before, &mut marks)?;
            }
            for (side, rows) in Side::BOTH.into_iter().zip(net.sides) {
                let Some((row, copies)) = rows else { continue };
                for _ in 0..copies {
                    builder.add(side, row.clone(), marks)?;
                }
            }
        }
        builder.finish()
    }
}
