//! Adds up what the chosen transactions did to one row.
//!
//! Only the chosen changes are read. If a row differs between the end of one chosen change and the start of
//! the next, other transactions have written it. Those writes are applied to the earlier state too, which
//! thus becomes the row as it would have been without the chosen transactions.

use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_log::fold::Op;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::Fault;
use holdfast_types::undo::OnConflict;

use super::merge_rules::RowMerger;
use super::row_marks::{ColumnSet, OtherChange};

/// The sum of the changes under one key.
#[derive(Debug, PartialEq)]
pub(crate) struct NetStep {
    /// The row before and after, with the number of its copies.
    pub(crate) sides: [Option<(Tuple, u64)>; 2],
    /// Whether the writes of others are a conflict.
    was_changed_between: bool,
    /// A row that was under the key at such a conflict.
    pub(crate) contested: Option<Tuple>,
    /// The places of the columns whose earlier values may have built on wrong ones.
    pub(crate) rewritten: ColumnSet,
}

impl NetStep {
    /// Chooses the row's mark, given the mark that the later departures from its key suggest.
    pub(crate) fn choose_mark(&self, departure: OtherChange, is_in_group: bool) -> OtherChange {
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
pub(crate) type NextOp<'a> = &'a mut dyn FnMut() -> Result<Option<(WalPosition, Op)>, Fault>;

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
pub(crate) fn add_up_row(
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
            // Others may have put the row back before they deleted it.
            if sum.after.is_none() && sum.before.is_some() {
                sum.contested.clone_from(&sum.before);
            }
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

pub(crate) fn add_up_copies(read: NextOp<'_>) -> Result<NetStep, Fault> {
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
