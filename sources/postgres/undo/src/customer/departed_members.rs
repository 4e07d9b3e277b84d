//! Keeps an undo from giving access back to people who have left the customer.

use holdfast_postgres_customer::{DepartedRows, Departures, RowValues, TableId};
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_types::undo::{Undo, UndoPlan};
use holdfast_types::{Fault, Millis, Timestamp, count_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Narrowing, PairName};
use crate::difference::Side;
use crate::shortfalls::ShortfallKind;
use crate::undone_changes::UndoneChanges;

/// Leaves their memberships out, and says so in the plan.
pub(super) async fn leave_out(
    changes: &UndoneChanges<'_>,
    whole: &JoinedHistory<'_>,
    undo: &Undo,
    mut work: Narrowing,
    plan: &mut UndoPlan,
) -> Result<Narrowing, Fault> {
    let env = whole.last().chain.scratch_dirs.env();
    let map = Arc::clone(&work.map);
    let departures;
    (departures, work) = env
        .blocking(move || (work.collect_memberships(), work))
        .await;
    let departures = departures?;
    if departures.is_empty() {
        return Ok(work);
    }
    let mut tables: BTreeSet<TableId> = map.list_membership_tables().collect();
    let present = whole
        .select_tables(&map, &tables, whole.last().kept_until())
        .await?;
    tables.extend(map.list_deciding_parents());
    let times: BTreeSet<Timestamp> = match changes.ends.as_deref() {
        Some(ends) => ends.iter().map(|end| end.time.minus(Millis(1))).collect(),
        None => BTreeSet::from([undo.scope.since]),
    };
    let mut earlier = Vec::new();
    for time in times {
        earlier.push(changes.history.select_tables(&map, &tables, time).await?);
    }
    let earlier: Vec<_> = earlier.iter().flat_map(|states| states.list()).collect();
    let departed = Box::pin(departures.find(&earlier, &present.list())).await?;
    if departed.unwanted.is_empty() {
        return Ok(work);
    }
    let settled;
    (settled, work) = env
        .blocking(move || (work.drop_departed(departed), work))
        .await;
    let departed = settled?;
    for (table, rows) in work.count_by_table(&departed.unwanted) {
        plan.notes.push(format!(
            "{} of {table} would give access back to people who have left since, and will stay deleted",
            count_of(rows, "row")
        ));
    }
    for (table, rows) in work.count_by_table(&departed.needed) {
        let what = format!(
            "{} of {table} would give access back to people who have left since, and other rows cannot come back without",
            count_of(rows, "row")
        );
        let remedy = "accept that, and then remove those members with your application";
        plan.shortfalls
            .push(ShortfallKind::Rows.of(table, what, remedy));
    }
    Ok(work)
}

impl Narrowing {
    fn collect_memberships(&mut self) -> Result<Departures<PairName>, Fault> {
        let mut departures = Departures::new(&self.map);
        for (place, own) in self.tables.iter_mut().enumerate() {
            if !self.map.bears_on_access(own.binding.table()) {
                continue;
            }
            own.pass_kept(&mut |binding, pair| match Side::BOTH
                .map(|side| pair.row(side).map(RowValues::of))
            {
                [Some(before), after] => {
                    departures.add_row((place, pair.number), binding, &before, after.as_ref())
                }
                [None, _] => Ok(()),
            })?;
        }
        Ok(departures)
    }

    fn drop_departed(
        &mut self,
        mut departed: DepartedRows<PairName>,
    ) -> Result<DepartedRows<PairName>, Fault> {
        for (place, own) in self.tables.iter_mut().enumerate() {
            own.pass_kept(&mut |binding, pair| {
                if let Some(row) = pair.row(Side::Before) {
                    departed.add_child(
                        (place, pair.number),
                        binding,
                        &RowValues::of(row),
                        self.is_of_deletions,
                    );
                }
                Ok(())
            })?;
        }
        departed.settle();
        for (place, number) in &departed.unwanted {
            self.tables[*place].kept.remove(number);
        }
        Ok(departed)
    }

    fn count_by_table(&self, pairs: &BTreeSet<PairName>) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for (place, _) in pairs {
            let table = self.map.show_table(self.tables[*place].binding.table());
            *counts.entry(table).or_default() += 1;
        }
        counts
    }
}
