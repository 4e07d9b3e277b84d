//! Tells the rows of one transaction from those of others, where the log has only their keys.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::lines::{ChangeSink, LineRequest, Reshaped};
use holdfast_postgres_history::states::WholeState;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::course::have_same_key;
use holdfast_postgres_log::changes::Event;
use holdfast_postgres_log::fold::{ChangedKeys, Fold, FoldEntry, KeepVersions, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_state::new_fold;
use holdfast_types::Fault;
use holdfast_types::changes::{RowCounts, TransactionSummary};
use std::sync::Arc;

/// The keys of a table that were changed between two whole states.
pub(crate) struct OwnKeys {
    own: ChangedKeys,
    others: ChangedKeys,
    /// The number of keys that both the transaction and others have changed.
    pub(crate) shared: u64,
    _scratch: ScratchDir,
}

/// The keys that the transaction changed, and those that others did.
struct KeySets {
    commit: Option<u64>,
    folds: [Fold; 2],
    /// The numbers of their changes.
    counts: [u64; 2],
    is_whole: bool,
}

impl ChangeSink for KeySets {
    fn take(&mut self, event: Event) -> Result<(), Fault> {
        let Event::Row(change) = event else {
            self.is_whole = false;
            return Ok(());
        };
        let side = usize::from(Some(change.position.commit.0) != self.commit);
        self.counts[side] += 1;
        for key in change.old_key.into_iter().chain([change.key]) {
            let version = Version {
                relation: Oid(0),
                key,
                position: change.position,
            };
            self.folds[side].put(FoldEntry {
                version,
                op: Op::Delete,
            })?;
        }
        Ok(())
    }
}

impl OwnKeys {
    /// Returns `None` unless the table has kept its key between the states, and the log has that key for each
    /// change that it has `counted`: those of the transaction, and those of the others.
    pub(crate) async fn find(
        history: &DatabaseHistory<'_>,
        [layout, later]: [&Layout; 2],
        [before, after]: [&WholeState; 2],
        transaction: &TransactionSummary,
        counted: [RowCounts; 2],
    ) -> Result<Option<Self>, Fault> {
        let between = before.end..after.end;
        if !have_same_key(layout, later)
            || JoinedHistory::of(history).has_key_change(layout, &between)
        {
            return Ok(None);
        }
        let scratch = history.chain.scratch_dirs.take().await?;
        let creating = |scratch| {
            Ok([
                new_fold(&scratch, KeepVersions::Last, "own")?,
                new_fold(&scratch, KeepVersions::Last, "others")?,
            ])
        };
        let mut sets = KeySets {
            commit: transaction.commit,
            folds: scratch.blocking(creating).await?,
            counts: [0; 2],
            is_whole: true,
        };
        for window in history
            .windows
            .iter()
            .filter(|window| window.place >= before.place)
        {
            let request = LineRequest {
                layouts: vec![Arc::new(layout.clone())],
                bound: Vec::new(),
                commits: window.commits.start..window.commits.end.min(after.end),
                is_wanted: &|logged| {
                    !before.has_commit(logged.commit, Some(logged.xid))
                        && after.has_commit(logged.commit, Some(logged.xid))
                },
                reshaped: Reshaped::Key,
            };
            if !request.commits.is_empty() {
                sets = history.read_lines(window, &request, sets).await?;
            }
        }
        if !sets.is_whole || sets.counts != counted.map(RowCounts::weight) {
            return Ok(None);
        }
        let comparing = move |scratch| {
            let [own, others] = sets.folds.map(Fold::finish);
            let own = own?;
            let others = others?.touched()?;
            let mut keys = own.rows();
            let mut shared = 0;
            while let Some(entry) = keys.next_entry()? {
                shared += u64::from(others.contains(Oid(0), &entry.version.key)?);
            }
            Ok(Some(Self {
                own: own.touched()?,
                others,
                shared,
                _scratch: scratch,
            }))
        };
        scratch.blocking(comparing).await
    }

    /// Whether a difference under a key counts for the transaction. Blocking.
    ///
    /// That includes a key which no line has named, as long as the log's numbers can check the result. Such a row
    /// differs only if it has left its key while the table had no replica identity.
    pub(crate) fn has(&self, key: &Key) -> Result<bool, Fault> {
        let may_be_own = self.shared == 0 || self.own.contains(Oid(0), key)?;
        Ok(may_be_own && !self.others.contains(Oid(0), key)?)
    }
}
