//! Finds the *departures*: the keys that other transactions have freed since the undone changes, by deleting
//! or moving a row. A live row with such a key is another row, whatever its values.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_log::changes::{ChangePosition, Transaction};
use holdfast_postgres_log::fold::{ChangedKeys, Fold, FoldEntry, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_state::new_fold;
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::moves::{Commits, Leaving, LeavingSink, read_leavings};
use crate::planner::departure::Departure;

/// The departures of some tables. Dropping it removes its files.
pub(crate) struct Departures {
    /// The commit of the last departure under each key of [`make_key`].
    keys: ChangedKeys,
    /// The tables with any departure, each with its last truncation.
    tables: BTreeMap<Oid, WalPosition>,
    _scratch: ScratchDir,
}

struct DepartureSink {
    fold: Fold,
    tables: BTreeMap<Oid, WalPosition>,
}

fn make_key(key: &Key, is_move: bool) -> Result<Key, Fault> {
    Key::join(&[Some(key.bytes()), Some(&[u8::from(is_move)])])
}

impl LeavingSink for DepartureSink {
    fn take(&mut self, leaving: Leaving, commit: WalPosition) -> Result<(), Fault> {
        let ((table, key), is_move) = match leaving {
            Leaving::Move { from, .. } => (from, true),
            Leaving::Deletion(place) => (place, false),
            Leaving::Truncation(table) => {
                self.tables.insert(table, commit);
                return Ok(());
            }
        };
        self.tables.entry(table).or_default();
        let version = Version {
            relation: table,
            key: make_key(&key, is_move)?,
            position: ChangePosition::start_of(commit),
        };
        // The fold serves as a map on disk. The commit is the row's only field, so it is the row's last eight bytes.
        let row = Tuple::build([Field::Value(&commit.0.to_be_bytes())].into_iter())?;
        let op = Op::Put { row, origin: None };
        self.fold.put(FoldEntry { version, op })
    }
}

impl Departures {
    /// Reads all other transactions since the first of `commits`.
    pub(crate) async fn find(
        history: &JoinedHistory<'_>,
        tables: &BTreeSet<Oid>,
        commits: &Commits,
    ) -> Result<Self, Fault> {
        let scratch = history.last().chain.scratch_dirs.take().await?;
        let sink = DepartureSink {
            fold: scratch
                .blocking(|scratch| new_fold(&scratch, KeepVersions::Last, "departures"))
                .await?,
            tables: BTreeMap::new(),
        };
        let range = commits.range.start..WalPosition(u64::MAX);
        let is_other = |transaction: &Transaction| !commits.has(transaction.commit);
        let sink = read_leavings(history, tables, &range, &is_other, sink).await?;
        let finishing = move |scratch| {
            Ok(Self {
                keys: sink.fold.finish()?.touched()?,
                tables: sink.tables,
                _scratch: scratch,
            })
        };
        scratch.blocking(finishing).await
    }

    pub(crate) fn has_any(&self, table: Oid) -> bool {
        self.tables.contains_key(&table)
    }

    /// Returns the last departures from a key. Blocking.
    pub(crate) fn find_last(&self, table: Oid, key: &Key) -> Result<Departure, Fault> {
        let Some(truncated) = self.tables.get(&table) else {
            return Ok(Departure::default());
        };
        let find_commit = |is_move| {
            let commit = match self.keys.find(table, &make_key(key, is_move)?)? {
                Some(Op::Put { row, .. }) => row
                    .bytes()
                    .last_chunk()
                    .copied()
                    .map_or(0, u64::from_be_bytes),
                Some(Op::Delete) | None => 0,
            };
            Ok::<_, Fault>(WalPosition(commit))
        };
        Ok(Departure {
            moved: find_commit(true)?,
            deleted: find_commit(false)?.max(*truncated),
        })
    }
}

/// Describes the times between `since` and `now` whose departures are not known.
pub(crate) fn describe_unseen(
    history: &JoinedHistory<'_>,
    since: Timestamp,
    now: Timestamp,
) -> Option<String> {
    let mut lacks = history.describe_holes(since, now);
    let last = history.last();
    if !last.will_reach(now) && last.kept_until() < now {
        lacks.push(format!(
            "the collection has no changes after {}",
            last.kept_until()
        ));
    }
    let first = lacks.first()?;
    Some(format!(
        "{first}; this matters only if primary keys changed in that time: a row that got \
         another key counts as deleted, and a row that took over the old key counts as the same \
         row, even after an earlier undo"
    ))
}
