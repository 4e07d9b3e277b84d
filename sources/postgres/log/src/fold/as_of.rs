//! Every version of every row in a window, and the state at any commit in it.
//!
//! A version may lack values, because an update does not log an unchanged TOAST value. The value is
//! then in the previous version. That version is in the window under the same key, or under the old
//! key if the update changed it, or before the window. [`History::as_of`] follows these links back
//! in passes over the sorted file. A row that one pass cannot resolve is looked up under its old
//! key in the next.

use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::record::{FoldEntry, Op, Version};
use super::run::{RunReader, SortedRun};
use super::truncations::Truncations;
use super::{FoldedRows, KeepVersions, LastTruncation, NetChanges, Sorter};
use crate::changes::ChangePosition;
use crate::key::Key;

/// Every version of every row that changed in a window, sorted by relation, key and position.
#[derive(Debug)]
pub struct History {
    run: Arc<SortedRun>,
    truncations: Truncations,
    reshaped: BTreeMap<Oid, ChangePosition>,
}

/// The state at a commit, as changes to the state at the start of the window.
///
/// An incomplete row takes its unchanged values from the row that had the key `origin` at the start
/// of the window. Without an `origin`, it uses its own key.
pub type StateAtCommit = NetChanges;

/// The location of a row's unchanged values.
#[derive(Debug, Clone)]
enum ValueOrigin {
    /// In the row that had this key at the start of the window.
    Start(Key),
    /// In the row that had this key just before a position.
    Before(Key, ChangePosition),
}

/// The state of a row at a position.
#[derive(Debug, Clone)]
enum RowState {
    /// Unchanged since the start of the window.
    Start,
    Gone,
    Whole(Tuple),
    Partial(Tuple, ValueOrigin),
}

impl History {
    pub(super) fn new(
        run: Arc<SortedRun>,
        truncations: Truncations,
        reshaped: BTreeMap<Oid, ChangePosition>,
    ) -> Self {
        Self {
            run,
            truncations,
            reshaped,
        }
    }

    /// Returns all versions in order.
    #[must_use]
    pub fn versions(&self) -> FoldedRows {
        FoldedRows::new(Arc::clone(&self.run))
    }

    /// Returns all truncations, sorted by relation and position.
    pub fn truncations(&self) -> impl Iterator<Item = (Oid, ChangePosition)> {
        self.truncations.all()
    }

    /// Returns the relations whose changes did not match the planned layout. Their history ends at
    /// that position.
    #[must_use]
    pub fn reshaped(&self) -> &BTreeMap<Oid, ChangePosition> {
        &self.reshaped
    }

    /// Computes the state after all commits before `end`. It writes files to `directory` and holds
    /// at most `memory` bytes. Blocking.
    ///
    /// # Errors
    /// The disk is full or fails. [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if the versions contradict each other.
    pub fn as_of(
        &self,
        end: WalPosition,
        directory: &str,
        memory: usize,
    ) -> Result<StateAtCommit, Fault> {
        let sorter = |keep| Sorter::new(keep, self.run.disk(), directory, memory);
        let mut out = ResolvedVersions {
            rows: sorter(KeepVersions::Last),
            questions: sorter(KeepVersions::All),
            asked: 0,
        };
        self.last_states(end, &mut out)?;
        while out.asked > 0 {
            let asked = std::mem::replace(&mut out.questions, sorter(KeepVersions::All));
            out.asked = 0;
            let questions = asked.finish()?;
            self.answer(questions, &mut out)?;
        }
        let run = out.rows.finish()?;
        let truncated = self.truncations.relations().filter_map(|relation| {
            let position = self.truncations.last_before(relation, end)?;
            // A past state does not need the transaction id.
            Some((relation, LastTruncation { position, xid: 0 }))
        });
        Ok(NetChanges::new(
            run,
            truncated.collect(),
            self.reshaped.clone(),
        ))
    }

    /// Computes each row's last state before `end`.
    fn last_states(&self, end: WalPosition, out: &mut ResolvedVersions) -> Result<(), Fault> {
        let end = ChangePosition::start_of(end);
        let mut walk = Walk::new(self);
        let mut reader = RunReader::new(Arc::clone(&self.run), 0);
        let mut row: Option<Version> = None;
        while let Some(entry) = reader.next()? {
            if entry.version.position >= end {
                continue;
            }
            match row.take() {
                Some(last) if !last.is_same_row(&entry.version) => {
                    out.settle(last, walk.state_before(end)?)?;
                    walk.begin(&entry.version);
                }
                Some(_) => {}
                None => walk.begin(&entry.version),
            }
            row = Some(entry.version.clone());
            walk.apply(entry)?;
        }
        match row {
            Some(last) => out.settle(last, walk.state_before(end)?),
            None => Ok(()),
        }
    }

    /// Runs the pending lookups. Each finds the state of a row under its old key, just before the
    /// key changed.
    fn answer(&self, questions: Arc<SortedRun>, out: &mut ResolvedVersions) -> Result<(), Fault> {
        let mut questions = RunReader::new(questions, 0);
        let mut reader = RunReader::new(Arc::clone(&self.run), 0);
        let mut ahead = reader.next()?;
        let mut walk = Walk::new(self);
        let mut asked: Option<Version> = None;
        while let Some(question) = questions.next()? {
            let Op::Put {
                row,
                origin: Some(key),
            } = question.op
            else {
                return Err(contradiction("a row lookup is malformed"));
            };
            let at = question.version;
            if !asked.as_ref().is_some_and(|last| last.is_same_row(&at)) {
                walk.begin(&at);
            }
            while let Some(entry) = ahead.take_if(|entry| entry.version < at) {
                if entry.version.is_same_row(&at) {
                    walk.apply(entry)?;
                }
                ahead = reader.next()?;
            }
            let state = match walk.state_before(at.position)? {
                RowState::Start => RowState::Partial(row, ValueOrigin::Start(at.key.clone())),
                RowState::Gone => {
                    return Err(contradiction("an updated row has no earlier version"));
                }
                RowState::Whole(before) => RowState::Whole(row.filled_from(&before)?),
                RowState::Partial(before, source) => complete(row.filled_from(&before)?, source),
            };
            let target = Version { key, ..at.clone() };
            asked = Some(at);
            out.settle(target, state)?;
        }
        Ok(())
    }
}

/// The resolved rows, and the lookups that remain.
struct ResolvedVersions {
    rows: Sorter,
    /// One lookup for each incomplete row. Its version has the relation, the old key and the
    /// position to look before. Its content has the row and its current key.
    questions: Sorter,
    asked: u64,
}

impl ResolvedVersions {
    fn settle(&mut self, row: Version, state: RowState) -> Result<(), Fault> {
        let op = match state {
            RowState::Start => return Ok(()),
            RowState::Gone => Op::Delete,
            RowState::Whole(values) => Op::Put {
                row: values,
                origin: None,
            },
            RowState::Partial(values, ValueOrigin::Start(key)) => Op::Put {
                row: values,
                origin: (key != row.key).then_some(key),
            },
            RowState::Partial(values, ValueOrigin::Before(key, position)) => {
                self.asked += 1;
                let at = Version {
                    relation: row.relation,
                    key,
                    position,
                };
                let op = Op::Put {
                    row: values,
                    origin: Some(row.key),
                };
                return self.questions.push(at, op);
            }
        };
        self.rows.push(row, op)
    }
}

/// Walks over the versions of one row.
struct Walk<'a> {
    history: &'a History,
    relation: Oid,
    key: Option<Key>,
    state: RowState,
    position: ChangePosition,
}

impl<'a> Walk<'a> {
    fn new(history: &'a History) -> Self {
        Self {
            history,
            relation: Oid(0),
            key: None,
            state: RowState::Start,
            position: ChangePosition::default(),
        }
    }

    fn begin(&mut self, row: &Version) {
        self.relation = row.relation;
        self.key = Some(row.key.clone());
        self.state = RowState::Start;
        self.position = ChangePosition::default();
    }

    fn apply(&mut self, entry: FoldEntry) -> Result<(), Fault> {
        let position = entry.version.position;
        let before = self.state_before(position)?;
        self.state = match entry.op {
            Op::Delete => RowState::Gone,
            Op::Put { row, .. } if row.is_whole() => RowState::Whole(row),
            Op::Put {
                row,
                origin: Some(key),
            } => RowState::Partial(row, ValueOrigin::Before(key, position)),
            Op::Put { row, origin: None } => match before {
                RowState::Start => RowState::Partial(row, ValueOrigin::Start(entry.version.key)),
                RowState::Gone => {
                    return Err(contradiction("an updated row has no earlier version"));
                }
                RowState::Whole(older) => RowState::Whole(row.filled_from(&older)?),
                RowState::Partial(older, source) => complete(row.filled_from(&older)?, source),
            },
        };
        self.position = position;
        Ok(())
    }

    /// Returns the state just before `position`. No version may lie between the last applied one
    /// and that position.
    fn state_before(&self, position: ChangePosition) -> Result<RowState, Fault> {
        let truncations = &self.history.truncations;
        // No change has the lowest possible position, so the exclusive bounds miss nothing.
        if truncations.is_between(self.relation, self.position, position) {
            return Ok(RowState::Gone);
        }
        Ok(self.state.clone())
    }
}

/// Returns the state of a row that may now be complete.
fn complete(row: Tuple, source: ValueOrigin) -> RowState {
    if row.is_whole() {
        RowState::Whole(row)
    } else {
        RowState::Partial(row, source)
    }
}

fn contradiction(why: &str) -> Fault {
    Fault::corrupted(format!(
        "the changes in the change log are inconsistent: {why}"
    ))
}
