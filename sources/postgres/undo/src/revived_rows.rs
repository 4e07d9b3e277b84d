//! Recognises the deleted rows that an earlier undo has put back, for the undo of a dropped column.
//!
//! Such a row came back without the column's value. If its key and all its other values are as before the
//! deletion, it counts as the same row, and gets the value.

use holdfast_postgres_history::availability::Availability::Available;
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::stretches::{TableStretch, TableStretches};
use holdfast_postgres_history::trails::{KeyedRow, RowStep};
use holdfast_postgres_log::carry::RowCarrier;
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::layout::{Column, Layout, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use twox_hash::XxHash3_64;

use super::UndoTable;
use super::checks::has_other_change;
use super::departures::Departures;
use super::live_tables::LiveTable;
use super::lost_columns::LostColumns;
use super::report::ask;
use crate::difference::RowMarker;
use crate::planner::cells::list_cells;
use crate::planner::row_marks::OtherChange;

/// The number of deleted rows that are followed. Any further one stays a conflict.
const MAX_KEYS: usize = 1_000_000;

/// What has become of a deleted row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// The row was deleted. Its compared columns had this hash.
    Deleted { commit: WalPosition, hash: u64 },
    /// The row is back after the deletion with this commit.
    Revived(WalPosition),
    /// Another row has had its key.
    Replaced,
}

/// The rows of a table that were deleted around a migration.
#[derive(Default)]
pub(crate) struct RevivedRows {
    /// The numbers of the columns besides the key that the table has had all the time.
    compared: BTreeSet<i16>,
    fates: BTreeMap<Key, Fate>,
    /// The commit of the migration.
    migration: WalPosition,
    /// The rows that were deleted before the migration and came back after it, each with its deletion's commit.
    absent: BTreeMap<Key, WalPosition>,
}

impl RevivedRows {
    /// Follows the rows for as long as the log has all their changes.
    pub(crate) async fn find(
        history: &JoinedHistory<'_>,
        lost: &LostColumns<'_>,
        live: &LiveTable,
        departures: &Departures,
    ) -> Result<Self, Fault> {
        let later = lost.commit.plus(1)..WalPosition(u64::MAX);
        let stretches = TableStretches::find(history, lost.layout.oid, &later).await?;
        let mut rows = Self {
            migration: lost.commit,
            ..Self::default()
        };
        for column in &live.columns {
            let attnum = column.column.attnum;
            let is_key = lost.layout.key_columns().any(|key| key.attnum == attnum);
            let is_lasting = lost.has_kept(attnum)
                && stretches
                    .0
                    .iter()
                    .all(|stretch| stretch.layout().column(attnum).is_some());
            if is_lasting && !is_key {
                rows.compared.insert(attnum);
            }
        }
        if lost.has_dropped_columns() {
            for stretch in &find_earlier_stretches(history, lost).await?.0 {
                rows.add_stretch(stretch, WalPosition::ZERO).await?;
            }
        }
        if rows.fates.is_empty() && !departures.has_any(lost.layout.oid) {
            return Ok(rows);
        }
        let mut reached = later.start;
        for stretch in &stretches.0 {
            if reached < stretch.commits.start {
                break;
            }
            let is_followed = rows.add_stretch(stretch, reached).await?;
            if !is_followed {
                break;
            }
            reached = reached.max(stretch.commits.end);
        }
        Ok(rows)
    }

    /// Follows the rows through a stretch, from the commit `start` on. Returns whether the log has those rows.
    async fn add_stretch(
        &mut self,
        stretch: &TableStretch<'_>,
        start: WalPosition,
    ) -> Result<bool, Fault> {
        let reading = stretch.read(Arc::new(move |commit| start <= commit));
        let Available(trails) = reading.await? else {
            return Ok(false);
        };
        let columns = stretch.layout().columns.clone();
        let mut rows = std::mem::take(self);
        let adding = move || {
            trails.pass_steps(&mut |step| {
                rows.add_step(step, &columns);
                Ok(())
            })?;
            Ok::<_, Fault>(rows)
        };
        let env = stretch.history.chain.scratch_dirs.env();
        *self = env.blocking(adding).await?;
        Ok(true)
    }

    /// Whether a row was deleted before the migration, and the log does not show it coming back so far.
    pub(crate) fn has_earlier_deletions(&self) -> bool {
        let is_earlier =
            |fate: &Fate| matches!(fate, Fate::Deleted { commit, .. } if *commit < self.migration);
        self.fates.values().any(is_earlier)
    }

    /// Reads the rows that were absent during the migration, as they were before their deletion.
    pub(crate) async fn read_absent(
        &mut self,
        history: &JoinedHistory<'_>,
        lost: &LostColumns<'_>,
    ) -> Result<Vec<KeyedRow>, Fault> {
        let mut found = Vec::new();
        if self.absent.is_empty() {
            return Ok(found);
        }
        let absent = Arc::new(std::mem::take(&mut self.absent));
        for stretch in &find_earlier_stretches(history, lost).await?.0 {
            let deletions: BTreeSet<WalPosition> = absent.values().copied().collect();
            let reading = stretch.read(Arc::new(move |commit| deletions.contains(&commit)));
            let Available(trails) = reading.await? else {
                continue;
            };
            let carrier = RowCarrier::new(stretch.layout(), &lost.layout, &[]);
            let absent = Arc::clone(&absent);
            let collecting = move || {
                let mut rows = BTreeMap::new();
                trails.pass_steps(&mut |step| {
                    if let (Some(old), None) = (step.old, step.new)
                        && absent.get(&old.key) == Some(&step.position.commit)
                    {
                        rows.insert(old.key, carrier.carry_row(&old.row)?);
                    }
                    Ok(())
                })?;
                Ok::<_, Fault>(rows)
            };
            let env = stretch.history.chain.scratch_dirs.env();
            let rows = env.blocking(collecting).await?;
            found.extend(rows.into_iter().map(|(key, row)| KeyedRow { key, row }));
        }
        Ok(found)
    }

    fn hash_row(&self, row: &Tuple, columns: &[Column]) -> u64 {
        let cells = list_cells(columns, row).filter(|(attnum, _)| self.compared.contains(attnum));
        let bytes: Vec<u8> = cells.flat_map(|(_, hash)| hash.to_be_bytes()).collect();
        XxHash3_64::oneshot(&bytes)
    }

    fn add_step(&mut self, step: RowStep, columns: &[Column]) {
        match (step.old, step.new) {
            (Some(old), None) if self.fates.len() < MAX_KEYS => {
                let fate = match self.fates.get(&old.key) {
                    None | Some(Fate::Revived(_)) => Fate::Deleted {
                        commit: step.position.commit,
                        hash: self.hash_row(&old.row, columns),
                    },
                    Some(Fate::Deleted { .. } | Fate::Replaced) => Fate::Replaced,
                };
                self.fates.insert(old.key, fate);
            }
            (_, Some(new)) if step.position.commit < self.migration => {
                self.fates.remove(&new.key);
            }
            (None, Some(new)) => {
                if let Some(Fate::Deleted { commit, hash }) = self.fates.get(&new.key).copied() {
                    // A row that was deleted after the migration only counts as revived if a column besides
                    // the key proves that it is the same row.
                    let was_absent = commit < self.migration;
                    let is_same = hash == self.hash_row(&new.row, columns)
                        && (was_absent || !self.compared.is_empty());
                    if is_same && was_absent {
                        self.absent.insert(new.key.clone(), commit);
                    }
                    let fate = if is_same {
                        Fate::Revived(commit)
                    } else {
                        Fate::Replaced
                    };
                    self.fates.insert(new.key, fate);
                }
            }
            _ => {}
        }
    }

    /// Returns a marker for which the revived rows were never deleted.
    pub(crate) fn correct_marker(
        self,
        marker: RowMarker,
        layout: &Layout,
        departures: Arc<Departures>,
    ) -> RowMarker {
        let table = layout.oid;
        Arc::new(move |side, key, row| {
            let mut marks = marker(side, key, row)?;
            if let Some(marks) = &mut marks
                && marks.other_change == OtherChange::DeletedSince
                && self.fates.get(key)
                    == Some(&Fate::Revived(departures.find_last(table, key)?.deleted))
            {
                marks.other_change = OtherChange::None;
            }
            Ok(marks)
        })
    }
}

/// Finds the stretches that lead to the migration without a gap, and that have the types of its lost columns.
async fn find_earlier_stretches<'a>(
    history: &JoinedHistory<'a>,
    lost: &LostColumns<'_>,
) -> Result<TableStretches<'a>, Fault> {
    let earlier = WalPosition::ZERO..lost.commit;
    let mut all = TableStretches::find(history, lost.layout.oid, &earlier).await?;
    let has_columns = |layout: &Layout| {
        lost.layout.columns.iter().all(|column| {
            let own = layout.column(column.attnum);
            own.is_some_and(|(_, own)| own.type_oid == column.type_oid)
        })
    };
    let mut leading = Vec::new();
    let mut start = lost.commit;
    while let Some(stretch) = all.0.pop() {
        let layout = stretch.layout();
        if stretch.commits.end != start || !layout.is_tracked() || !has_columns(layout) {
            break;
        }
        start = stretch.commits.start;
        leading.insert(0, stretch);
    }
    Ok(TableStretches(leading))
}

impl UndoTable {
    /// Whether a row with destroyed values was deleted, and an unrecognised live row may have its key.
    pub(crate) async fn has_retaken_keys(&self, session: &Session) -> Result<bool, Fault> {
        if self.repair.has_earlier_deletions {
            return Ok(true);
        }
        if self.repair.is_empty() || !self.columns.has_key() {
            return Ok(false);
        }
        let sql = format!(
            "SELECT 1 FROM {} WHERE l.ctid IS NOT NULL AND {} LIMIT 1",
            self.join_live(),
            has_other_change(OtherChange::DeletedSince)
        );
        Ok(!ask(session, &sql).await?.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_history::values::number_column;
    use holdfast_postgres_log::changes::ChangePosition;
    use holdfast_postgres_server::tuple::Field;

    /// Deletes a row with the value `old`, and inserts `inserted` under its key. The migration is commit 10.
    fn is_revived([deletion, insertion]: [u64; 2], inserted: &str, is_compared: bool) -> bool {
        let columns = [number_column("value")];
        let key = Key::join(&[Some(b"key")]).expect("a key");
        let make_row = |value: &str| KeyedRow {
            key: key.clone(),
            row: Tuple::build([Field::Value(value.as_bytes())].into_iter()).expect("a row"),
        };
        let mut rows = RevivedRows {
            migration: WalPosition(10),
            ..RevivedRows::default()
        };
        if is_compared {
            rows.compared.insert(columns[0].attnum);
        }
        for (commit, old, new) in [
            (deletion, Some("old"), None),
            (insertion, None, Some(inserted)),
        ] {
            let step = RowStep {
                position: ChangePosition::start_of(WalPosition(commit)),
                old: old.map(make_row),
                new: new.map(make_row),
                is_truncation: false,
                copies: 0,
            };
            rows.add_step(step, &columns);
        }
        rows.fates.get(&key) == Some(&Fate::Revived(WalPosition(deletion)))
    }

    #[test]
    fn a_row_is_revived_if_it_returns_unchanged_after_the_migration() {
        for (commits, inserted, is_compared, expected) in [
            ([11, 12], "old", true, true),
            ([11, 12], "new", true, false),
            ([11, 12], "old", false, false),
            ([9, 12], "old", false, true),
            ([8, 9], "old", true, false),
        ] {
            assert_eq!(
                is_revived(commits, inserted, is_compared),
                expected,
                "{commits:?} {inserted}"
            );
        }
    }
}
