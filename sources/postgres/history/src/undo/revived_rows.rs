//! Connects the undo of a deletion with that of a dropped column.
//!
//! A row that was deleted after the drop comes back without that column's value. The undo of the deletion says
//! so. The undo of the drop knows the row by all its other values, and does not take it for another one that has
//! only the same key.

use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::layout::{Column, Layout, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::{Fault, count_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use twox_hash::XxHash3_64;

use super::UndoTable;
use super::cells::list_cells;
use super::checks::has_other_change;
use super::columns::ColumnMatch;
use super::departures::Departures;
use super::live_tables::LiveTable;
use super::lost_columns::LostColumns;
use super::report::ask;
use crate::chains::JoinedHistory;
use crate::difference::{OtherChange, RowMarker};
use crate::stretches::TableStretches;
use crate::trails::RowStep;

/// The number of deleted rows that are followed. Any further one stays a conflict.
const MAX_KEYS: usize = 1_000_000;

/// What has become of a deleted row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// Its compared columns had this hash.
    Deleted { commit: WalPosition, hash: u64 },
    /// It is back from the deletion with this commit.
    Revived(WalPosition),
    /// Another row has had its key.
    Replaced,
}

/// The rows of a table that were deleted after a migration.
#[derive(Default)]
pub(super) struct RevivedRows {
    /// The numbers of the columns besides the key that the table has had all the time.
    compared: BTreeSet<i16>,
    fates: BTreeMap<Key, Fate>,
}

impl RevivedRows {
    /// Follows the rows for as long as the log has all their changes.
    pub(super) async fn find(
        history: &JoinedHistory<'_>,
        lost: &LostColumns<'_>,
        live: &LiveTable,
    ) -> Result<Self, Fault> {
        let later = lost.commit.plus(1)..WalPosition(u64::MAX);
        let stretches = TableStretches::find(history, lost.layout.oid, &later).await?;
        let mut rows = Self::default();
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
        let mut reached = later.start;
        for stretch in &stretches.0 {
            if rows.compared.is_empty() || reached < stretch.commits.start {
                break;
            }
            let Ok(trails) = stretch
                .read(Arc::new(move |commit| reached <= commit))
                .await?
            else {
                break;
            };
            reached = reached.max(stretch.commits.end);
            let columns = stretch.layout().columns.clone();
            let adding = move || {
                trails.pass_steps(&mut |step| {
                    rows.add_step(step, &columns);
                    Ok(())
                })?;
                Ok::<_, Fault>(rows)
            };
            rows = stretch
                .history
                .chain
                .scratch_dirs
                .env()
                .blocking(adding)
                .await?;
        }
        Ok(rows)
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
            (None, Some(new)) => {
                if let Some(Fate::Deleted { commit, hash }) = self.fates.get(&new.key).copied() {
                    let is_same = hash == self.hash_row(&new.row, columns);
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
    pub(super) fn correct_marker(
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

/// A live column that has the name of a dropped one, and for which the rows that come back have no values.
pub(super) struct ReturnedColumn {
    pub(super) name: String,
    /// Whether the drop precedes the undone changes.
    was_dropped_first: bool,
}

impl ReturnedColumn {
    /// `stored` is the table before the undone changes.
    pub(super) fn list(
        history: &JoinedHistory<'_>,
        stored: &Layout,
        live: &LiveTable,
        matched: &ColumnMatch,
    ) -> Vec<Self> {
        let layers = history.histories().iter().flat_map(|chain| &chain.layers);
        let dropped: BTreeSet<&String> = layers
            .filter_map(|layer| Some(&layer.relation(stored.oid)?.layout))
            .chain(
                history
                    .list_layouts()
                    .filter(|layout| layout.oid == stored.oid),
            )
            .flat_map(|layout| &layout.columns)
            .filter(|old| {
                live.columns
                    .iter()
                    .all(|own| own.column.attnum != old.attnum)
            })
            .map(|old| &old.name)
            .collect();
        let written = live.columns.iter().filter(|own| !own.is_generated);
        written
            .map(|own| &own.column.name)
            .filter(|name| {
                live.is_original && dropped.contains(name) && matched.place_of(name).is_none()
            })
            .map(|name| Self {
                name: name.clone(),
                was_dropped_first: !matched.dropped.contains(name),
            })
            .collect()
    }
}

impl UndoTable {
    /// Describes the values that `count` rows lack when they come back.
    pub(super) fn describe_missing_values(&self, count: u64) -> Vec<String> {
        if count == 0 {
            return Vec::new();
        }
        let describe = |column: &ReturnedColumn| {
            let remedy = if column.was_dropped_first {
                "afterwards, undo the migration that dropped it, also if you have done so before"
            } else {
                "restore the table beside the live one as of before the deletion, and copy the values"
            };
            format!(
                "column {} of {} was dropped and added again, so this undo puts {} back without its old values: {remedy}",
                column.name,
                self.live.name,
                count_of(count, "row")
            )
        };
        self.returned_columns.iter().map(describe).collect()
    }

    /// Whether a row with destroyed values was deleted, and a live row that is not known to be it has its key.
    pub(super) async fn has_retaken_keys(&self, session: &Session) -> Result<bool, Fault> {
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
