//! Keeps what a customer's deleting transactions did besides: the rows that they added, and the access that they ended.

use holdfast_postgres_customer::{Losses, RowValues};
use holdfast_types::undo::UndoPlan;
use holdfast_types::{Fault, count_of};
use std::collections::BTreeSet;

use super::Narrowing;
use crate::difference::Side;
use crate::shortfalls::ShortfallKind;

impl Narrowing {
    /// Leaves out the memberships and tokens that only share a transaction with a deletion.
    pub(super) fn drop_ended(mut self, losses: &Losses) -> Result<Self, Fault> {
        for own in &mut self.tables {
            let mut ended = BTreeSet::new();
            own.pass_kept(&mut |binding, pair| {
                let row = pair.row(Side::Before).map(RowValues::of);
                if row.is_some_and(|row| losses.has_ended(binding, &row)) {
                    ended.insert(pair.number);
                }
                Ok(())
            })?;
            if !ended.is_empty() {
                *self.ended.entry(own.binding.table()).or_default() += ended.len() as u64;
                own.kept = &own.kept - &ended;
            }
        }
        Ok(self)
    }

    /// Lets the rows stay that a deleting transaction has inserted, such as an invoice, or its entry in a log.
    pub(super) fn spare_new_rows(mut self) -> Result<Self, Fault> {
        let mut has_updates = false;
        for own in &mut self.tables {
            // Without a key, a new row may be what an update has made of a deleted one.
            if !own.table.columns.has_key() && own.table.difference.counts.deleted > 0 {
                continue;
            }
            let mut new = BTreeSet::new();
            own.pass_kept(&mut |_, pair| {
                match Side::BOTH.map(|side| pair.row(side)) {
                    [None, _] if pair.group() == 0 => new.extend([pair.number]),
                    [before, after] => has_updates |= before.and(after).is_some(),
                }
                Ok(())
            })?;
            own.kept = &own.kept - &new;
            let table = own.binding.table();
            if !new.is_empty() && !self.map.has_records(table) {
                *self.spared.entry(table).or_default() += new.len() as u64;
            }
        }
        // A refund's row would stay, and its balance would not.
        self.spared.retain(|_, _| has_updates);
        Ok(self)
    }

    pub(super) fn describe_staying(&self, plan: &mut UndoPlan) {
        let map = &self.map;
        plan.notes.extend(self.ended.iter().map(|(table, rows)| {
            let table = map.show_table(*table);
            format!(
                "{} of {table} ended an access or were used up, and will stay deleted",
                count_of(rows, "row")
            )
        }));
        if self.is_of_deletions {
            plan.shortfalls.extend(self.accounts.iter().map(|(table, rows)| {
                let table = map.show_table(*table);
                let what = format!(
                    "{} of {table} would come back and could log in again, because the customer's rows refer to them",
                    count_of(rows, "deleted account")
                );
                let remedy = "accept that, and then close those accounts with your application";
                ShortfallKind::Rows.of(table, what, remedy)
            }));
        }
        plan.shortfalls.extend(self.spared.iter().map(|(table, rows)| {
            let table = map.show_table(*table);
            let what = format!(
                "{table} would keep {} that the deleting transactions inserted, while their updates are set back",
                count_of(rows, "row")
            );
            let remedy = "keep an updated table as it is with --exclude-table, or undo them wholly with --transaction";
            ShortfallKind::Rows.of(table, what, remedy)
        }));
    }
}
