//! Adds up what the chosen transactions did to each row of a table.
//!
//! Only the chosen changes are read. If a row differs between the end of one chosen change and the start of
//! the next, other transactions have written it. Those writes are applied to the earlier state too, which
//! thus becomes the row as it would have been without the chosen transactions.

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
use super::merge_rules::RowMerger;
use super::moves::RowMoves;
use crate::difference::{DifferenceBuilder, Projection, Side, TableDifference};
use crate::row_marks::{ColumnSet, OtherChange, RowMarks};
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::trails::{KeyedRow, RowStep, RowTrails};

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

/// The sum of the changes under one key.
#[derive(Debug, PartialEq)]
struct NetStep {
    /// The row before and after, with the number of its copies.
    sides: [Option<(Tuple, u64)>; 2],
    /// Whether the writes of others are a conflict.
    was_changed_between: bool,
    /// A row that was under the key at such a conflict.
    contested: Option<Tuple>,
    /// The places of the columns whose earlier values may have built on wrong ones.
    rewritten: ColumnSet,
}

impl NetStep {
    /// Chooses the row's mark, given the mark that the later departures from its key suggest.
    fn choose_mark(&self, departure: OtherChange, is_in_group: bool) -> OtherChange {
        let has_row_after = self.sides[1].is_some();
        match departure {
            OtherChange::MovedSince if !is_in_group => OtherChange::MovedSince,
            OtherChange::DeletedSince if has_row_after => OtherChange::DeletedSince,
            _ if self.was_changed_between => OtherChange::ChangedBetween,
            _ => OtherChange::None,
        }
    }
}

/// Reads the next entry of a key, with its commit.
type NextOp<'a> = &'a mut dyn FnMut() -> Result<Option<(WalPosition, Op)>, Fault>;

/// The sum of the changes of a row so far.
struct NetRow {
    before: Option<Tuple>,
    after: Option<Tuple>,
    /// See [`NetStep::contested`].
    contested: Option<Tuple>,
    /// See [`NetStep::rewritten`].
    rewritten: ColumnSet,
}

impl NetRow {
    /// Adds what other transactions have made of the row.
    fn add_others(
        &mut self,
        theirs: Option<Tuple>,
        merger: &RowMerger,
        on_conflict: OnConflict,
    ) -> Result<(), Fault> {
        if theirs == self.after {
            return Ok(());
        }
        let overwrites = on_conflict == OnConflict::Overwrite;
        let after = std::mem::replace(&mut self.after, theirs.clone());
        // A merge cannot keep a row that others have written beside one that comes back or goes.
        let is_mergeable = theirs.is_none() || self.before.is_some() == after.is_some();
        if self.before != after && !(on_conflict == OnConflict::Merge && is_mergeable) {
            self.contested = theirs.clone().or_else(|| after.clone());
        }
        if theirs.is_none() {
            self.rewritten = ColumnSet::default();
        }
        self.before = match (self.before.take(), after, theirs) {
            (Some(before), Some(after), Some(theirs)) if on_conflict == OnConflict::Merge => {
                let (merged, rewritten) = merger.merge_rows(&before, &after, &theirs)?;
                self.rewritten.0 |= rewritten.0;
                Some(merged)
            }
            (Some(before), Some(after), Some(theirs)) => {
                Some(add_writes(&before, &after, &theirs, overwrites)?)
            }
            (before, after, theirs) if before == after => theirs,
            (before, ..) if overwrites => before,
            (None, Some(_), _) => None,
            (.., theirs) => theirs,
        };
        Ok(())
    }
}

/// `deleted` is the last commit with which others have deleted the row.
fn add_up_row(
    read: NextOp<'_>,
    values: &SameValues,
    merger: &RowMerger,
    on_conflict: OnConflict,
    deleted: WalPosition,
) -> Result<NetStep, Fault> {
    let mut read_row = || {
        Ok::<_, Fault>(read()?.map(|(commit, op)| match op {
            Op::Put { row, .. } => (commit, Some(row)),
            Op::Delete => (commit, None),
        }))
    };
    let (mut last, before) = read_row()?.unwrap_or_default();
    let mut sum = NetRow {
        before,
        after: read_row()?.and_then(|(_, row)| row),
        contested: None,
        rewritten: ColumnSet::default(),
    };
    while let Some((commit, theirs)) = read_row()? {
        if (last..commit).contains(&deleted) {
            sum.add_others(None, merger, on_conflict)?;
        }
        // Rows from different stretches may have different bytes for the same value, which must not look like
        // a write.
        if let Some(theirs) = &theirs {
            for row in [&mut sum.before, &mut sum.after] {
                let respelt = row.take().map(|row| values.spell_like(row, theirs));
                *row = respelt.transpose()?;
            }
        }
        sum.add_others(theirs, merger, on_conflict)?;
        sum.after = read_row()?.and_then(|(_, row)| row);
        last = commit;
    }
    Ok(NetStep {
        sides: [sum.before, sum.after].map(|row| row.map(|row| (row, 1))),
        was_changed_between: sum.contested.is_some(),
        contested: sum.contested,
        rewritten: sum.rewritten,
    })
}

/// Applies to `before` the writes that have turned `after` into `theirs`. With `overwrites`, a column that
/// the chosen transactions have changed keeps its value from `before`.
fn add_writes(
    before: &Tuple,
    after: &Tuple,
    theirs: &Tuple,
    overwrites: bool,
) -> Result<Tuple, Fault> {
    let fields = before.fields().zip(after.fields()).zip(theirs.fields());
    let chosen = fields.map(|((before, after), theirs)| {
        if theirs == after || overwrites && before != after {
            before
        } else {
            theirs
        }
    });
    Tuple::build(chosen.collect::<Vec<_>>().into_iter())
}

fn add_up_copies(read: NextOp<'_>) -> Result<NetStep, Fault> {
    let mut content = None;
    let mut added = 0;
    let mut after = 0;
    while let Some((
        _,
        Op::Put {
            row,
            origin: Some(numbers),
        },
    )) = read()?
    {
        let numbers = numbers.parts().filter_map(<[u8]>::first_chunk);
        if let [old, new] = numbers
            .map(|bytes| i64::from_be_bytes(*bytes))
            .collect::<Vec<_>>()[..]
        {
            added += new - old;
            after = new;
        }
        content = Some(row);
    }
    let before = after - added;
    Ok(NetStep {
        sides: [before.max(0), after]
            .map(|copies| content.clone().zip(Some(copies.unsigned_abs()))),
        // Others have removed copies that the chosen transactions added.
        was_changed_between: before < 0,
        contested: None,
        rewritten: ColumnSet::default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_server::tuple::Field;

    /// Adds up changes, each a pair of words. A word has a letter for each column, and `-` is no row.
    fn add_up(changes: &str, on_conflict: OnConflict) -> String {
        let mut ops = changes.split([' ', '>']).map(|word| match word {
            "-" => Op::Delete,
            _ => Op::Put {
                row: Tuple::build(word.as_bytes().chunks(1).map(Field::Value)).expect("a row"),
                origin: None,
            },
        });
        let net = add_up_row(
            &mut || Ok(ops.next().map(|op| (WalPosition(1), op))),
            &SameValues::default(),
            &RowMerger::default(),
            on_conflict,
            WalPosition::ZERO,
        )
        .expect("a sum");
        let show = |row: &Tuple| {
            row.fields()
                .map(|field| match field {
                    Field::Value(value) => char::from(value[0]),
                    _ => '?',
                })
                .collect::<String>()
        };
        let [before, after] = net
            .sides
            .map(|side| side.map_or("-".to_owned(), |(row, _)| show(&row)));
        format!(
            "{before}>{after}{}",
            if net.was_changed_between { "!" } else { "" }
        )
    }

    #[test]
    fn a_departure_of_the_row_itself_outranks_a_change_in_between() {
        use OtherChange::{ChangedBetween, DeletedSince, MovedSince};
        let row = Tuple::build([Field::Null].into_iter()).expect("a row");
        for (departure, is_in_group, has_row_after, expected) in [
            (MovedSince, false, true, MovedSince),
            (MovedSince, true, true, ChangedBetween),
            (DeletedSince, false, true, DeletedSince),
            (DeletedSince, false, false, ChangedBetween),
        ] {
            let net = NetStep {
                sides: [None, has_row_after.then(|| (row.clone(), 1))],
                was_changed_between: true,
                contested: None,
                rewritten: ColumnSet::default(),
            };
            assert_eq!(net.choose_mark(departure, is_in_group), expected);
        }
    }

    #[test]
    fn the_earlier_row_has_what_others_wrote_in_between() {
        // The changes, and their sums for `merge`, `skip` and `overwrite`.
        let cases = [
            ("aa>Xa Xa>Ya", ["aa>Ya", "aa>Ya", "aa>Ya"]),
            ("aa>Xa Xb>Yb", ["ab>Yb", "ab>Yb!", "ab>Yb!"]),
            ("aa>Xa ba>Ya", ["ba>Ya", "ba>Ya!", "aa>Ya!"]),
            ("aa>Xa ->Ya", ["->Ya", "->Ya!", "aa>Ya!"]),
            ("->Xa Xb>Yb", ["->Yb!", "->Yb!", "->Yb!"]),
            ("aa>- bb>Yb", ["bb>Yb!", "bb>Yb!", "aa>Yb!"]),
            ("->Xa Xa>- bb>Yb", ["bb>Yb", "bb>Yb", "bb>Yb"]),
        ];
        for (changes, sums) in cases {
            let ways = [OnConflict::Merge, OnConflict::Skip, OnConflict::Overwrite];
            assert_eq!(
                ways.map(|on_conflict| add_up(changes, on_conflict)),
                sums,
                "{changes}"
            );
        }
    }
}
