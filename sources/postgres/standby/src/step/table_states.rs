//! What a step knows about each table of the standby. These decisions need no server.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::table_copies::TableCopies;
use std::collections::{BTreeMap, BTreeSet};

use crate::position::TableRecord;
use crate::table_writer::ApplyOutcome;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TableState {
    /// The table has the rows of the next state, because no point has copied the table since.
    Unchanged,
    /// All increments so far were exact.
    Continued,
    /// All increments were applied, but rows were matched by their values. So an update may have left no trace.
    Matched,
    /// A point has new copies of the table. The variant holds the old copies.
    Scanned(TableCopies),
    /// The table has received the rows by which the copies differ, matched by their values.
    Copied,
    /// The table must be compared with the next state.
    Unknown,
    /// The table must be compared, because it did not have the rows that it should have had.
    Drifted,
}

impl TableState {
    /// Returns the state at the start of a step, from the table's records in the position and in the next state.
    /// `has_lost_rows` says that a crash has emptied it.
    pub(super) fn at_start(
        old: Option<&TableRecord>,
        new: &TableRecord,
        has_lost_rows: bool,
    ) -> Self {
        let Some(old) = old else {
            return Self::Unknown;
        };
        if has_lost_rows || old.form != new.form {
            return Self::Unknown;
        }
        match (&old.copies, &new.copies) {
            (None, None) => Self::Continued,
            (Some(old), Some(new)) if old == new => Self::Unchanged,
            (Some(old), Some(new)) if old.count_shared(new) > 0 => Self::Scanned(old.clone()),
            _ => Self::Unknown,
        }
    }

    /// Returns the state after changes were written, or could not be. A table with rejected rows is expected to differ.
    pub(super) fn after(
        &self,
        outcome: ApplyOutcome,
        is_by_value: bool,
        has_rejected_rows: bool,
    ) -> Self {
        match (self, outcome) {
            (Self::Drifted, _) => Self::Drifted,
            (_, ApplyOutcome::Drifted) if !has_rejected_rows => Self::Drifted,
            (_, ApplyOutcome::Drifted | ApplyOutcome::Unable) => Self::Unknown,
            (Self::Scanned(_), ApplyOutcome::Applied) => Self::Copied,
            (Self::Continued, ApplyOutcome::Applied) if is_by_value => Self::Matched,
            (_, ApplyOutcome::Applied) => self.clone(),
        }
    }

    pub(super) fn is_continued(&self) -> bool {
        matches!(self, Self::Continued | Self::Matched)
    }

    pub(super) fn is_scanned(&self) -> bool {
        matches!(self, Self::Scanned(_))
    }

    pub(super) fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown | Self::Drifted)
    }

    /// Whether the source may have computed a generated column again without a change that the step has seen.
    pub(super) fn may_have_stale_columns(&self) -> bool {
        self.is_unknown() || matches!(self, Self::Matched | Self::Copied)
    }
}

/// The states of the tables that the standby has, by their OIDs at the source.
#[derive(Debug, Default)]
pub(super) struct TableStates(BTreeMap<Oid, TableState>);

impl TableStates {
    pub(super) fn get(&self, table: Oid) -> &TableState {
        self.0.get(&table).unwrap_or(&TableState::Unchanged)
    }

    pub(super) fn set(&mut self, table: Oid, state: TableState) {
        self.0.insert(table, state);
    }

    pub(super) fn select(&self, test: fn(&TableState) -> bool) -> BTreeSet<Oid> {
        let passing = self.0.iter().filter(|(_, state)| test(state));
        passing.map(|(table, _)| *table).collect()
    }

    /// Marks a table for comparison with the next state.
    pub(super) fn give_up(&mut self, table: Oid) {
        if !self.get(table).is_unknown() {
            self.set(table, TableState::Unknown);
        }
    }

    /// Gives up the continued tables whose chain was wrong: one, or else all.
    pub(super) fn distrust(&mut self, table: Option<Oid>) {
        let tables = match table {
            Some(table) if self.get(table).is_continued() => BTreeSet::from([table]),
            Some(_) => BTreeSet::new(),
            None => self.select(TableState::is_continued),
        };
        for table in tables {
            self.give_up(table);
        }
    }

    /// Whether another table gets its rows later, because it is scanned or unknown.
    pub(super) fn has_others_waiting(&self, table: Oid) -> bool {
        let mut others = self.0.iter().filter(|(other, _)| **other != table);
        others.any(|(_, state)| state.is_unknown() || state.is_scanned())
    }
}

#[cfg(test)]
mod tests {
    use super::TableState::{Continued, Copied, Drifted, Matched, Scanned, Unchanged, Unknown};
    use super::*;
    use holdfast_postgres_server::layout::FileNode;

    #[test]
    fn only_a_table_with_its_form_and_its_rows_is_continued() {
        let record = |form: &str, copies| TableRecord {
            form: form.to_owned(),
            file: FileNode(1),
            copies,
        };
        let logged = record("a", None);
        let scanned = record("a", Some(TableCopies::default()));
        for (old, new, has_lost_rows, expected) in [
            (Some(&logged), &logged, false, Continued),
            (Some(&logged), &logged, true, Unknown),
            (None, &logged, false, Unknown),
            (Some(&logged), &record("b", None), false, Unknown),
            (Some(&logged), &scanned, false, Unknown),
            (Some(&scanned), &logged, false, Unknown),
            (Some(&scanned), &scanned, false, Unchanged),
            (Some(&scanned), &scanned, true, Unknown),
        ] {
            assert_eq!(
                TableState::at_start(old, new, has_lost_rows),
                expected,
                "{old:?} {new:?}"
            );
        }
    }

    #[test]
    fn a_doubt_about_a_table_is_never_forgotten() {
        let scanned = Scanned(TableCopies::default());
        // The flags say whether rows are matched by value, and whether the server rejects some.
        for (before, outcome, flags, expected) in [
            (&Continued, ApplyOutcome::Applied, (false, false), Continued),
            (&Continued, ApplyOutcome::Applied, (true, false), Matched),
            (&Matched, ApplyOutcome::Applied, (false, false), Matched),
            (&Continued, ApplyOutcome::Unable, (false, false), Unknown),
            (&Continued, ApplyOutcome::Drifted, (false, false), Drifted),
            (&Continued, ApplyOutcome::Drifted, (false, true), Unknown),
            (&Unchanged, ApplyOutcome::Drifted, (false, false), Drifted),
            (&scanned, ApplyOutcome::Applied, (true, false), Copied),
            (&scanned, ApplyOutcome::Unable, (true, false), Unknown),
            (&Unknown, ApplyOutcome::Applied, (true, false), Unknown),
            (&Drifted, ApplyOutcome::Unable, (false, false), Drifted),
        ] {
            assert_eq!(
                before.after(outcome, flags.0, flags.1),
                expected,
                "{before:?} {outcome:?} {flags:?}"
            );
        }
    }

    #[test]
    fn a_wrong_chain_only_concerns_continued_tables() {
        for (wrong, expected) in [
            (Some(Oid(1)), vec![1]),
            (Some(Oid(3)), vec![]),
            (None, vec![1, 2]),
        ] {
            let states = [(Oid(1), Continued), (Oid(2), Matched), (Oid(3), Unchanged)];
            let mut states = TableStates(states.into());
            states.distrust(wrong);
            let unknown: Vec<u32> = states
                .select(TableState::is_unknown)
                .iter()
                .map(|table| table.0)
                .collect();
            assert_eq!(unknown, expected, "{wrong:?}");
        }
    }
}
