//! The events of the change log.

use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::key::Key;

/// The position of a change in the total order of a member's history.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct ChangePosition {
    /// The LSN of the transaction's commit record. Neither transaction ids nor commit times follow
    /// this order.
    pub commit: WalPosition,
    /// The change's index within its transaction.
    pub ordinal: u64,
}

impl ChangePosition {
    /// Returns the position before all changes committed at or after `commit`.
    #[must_use]
    pub const fn start_of(commit: WalPosition) -> Self {
        Self { commit, ordinal: 0 }
    }

    /// Returns the position of what is read under the snapshot at `end`. It sorts after every commit
    /// that the snapshot sees, and before all others.
    pub const fn just_before(end: WalPosition) -> Self {
        Self {
            commit: WalPosition(end.0.saturating_sub(1)),
            ordinal: u64::MAX,
        }
    }
}

/// A transaction in the change log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transaction {
    /// The LSN of the commit record.
    pub commit: WalPosition,
    /// The commit time by the server's clock. It is not always later than the previous commit's.
    /// `None` for a replicated transaction, which [`Event::Begin`] may not know yet.
    pub time: Option<Timestamp>,
    /// The low 32 bits of the top-level transaction's id.
    pub xid: u32,
}

/// A change to one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowChange {
    /// The row's relation.
    pub relation: Oid,
    /// The position of the change.
    pub position: ChangePosition,
    /// The row's new key, or the deleted key.
    pub key: Key,
    /// The previous key, if an update changed it.
    pub old_key: Option<Key>,
    /// The new row, which may omit unchanged values. `None` for a deletion.
    pub new: Option<Tuple>,
}

/// A truncation of one or more relations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Truncation {
    /// The truncated relations that are in the backup.
    pub relations: Vec<Oid>,
    /// The position of the truncation.
    pub position: ChangePosition,
    /// The low 32 bits of the truncating transaction's id.
    pub xid: u32,
    /// Whether the relations' sequences were restarted.
    pub restart_identity: bool,
}

/// A relation that has changes in a window, but no planned layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnplannedRelation {
    /// The relation, or zero if only its name is known.
    pub oid: Oid,
    /// The schema's name at the first change.
    pub schema: String,
    /// The relation's name at the first change.
    pub name: String,
    /// The commit of the first change.
    pub first: WalPosition,
    /// The commit of the last change.
    pub last: WalPosition,
    /// The columns of the first change, if the log identifies the relation only by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub columns: Option<Vec<String>>,
}

/// What the changes of a window add up to for one relation, since its last truncation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RowTally {
    /// The insertions, less the deletions.
    pub net_rows: i64,
    /// The insertions, updates and deletions.
    pub lines: u64,
    /// Whether an update came without an old key. It kept its key, unless the table had no replica
    /// identity then.
    pub has_plain_updates: bool,
    /// Whether the relation was truncated.
    pub is_truncated: bool,
}

impl RowTally {
    /// Adds the tally of the next window.
    pub fn add(&mut self, next: Self) {
        if next.is_truncated {
            *self = next;
        } else {
            self.net_rows += next.net_rows;
            self.lines += next.lines;
            self.has_plain_updates |= next.has_plain_updates;
        }
    }
}

/// One event of the change log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A transaction begins.
    Begin(Transaction),
    /// A row was changed.
    Row(RowChange),
    /// Relations were truncated.
    Truncate(Truncation),
    /// From here on, a relation's columns, key or replica identity differ from the plan. Its
    /// changes are omitted, so it must be copied in full.
    Reshaped {
        /// The affected relation.
        relation: Oid,
        /// The position of the change before which this was detected.
        position: ChangePosition,
    },
    /// A transaction ended.
    Commit(Transaction),
}

impl Event {
    /// Returns the size of the event's keys and values, in bytes.
    #[must_use]
    pub fn logical_len(&self) -> usize {
        let Self::Row(change) = self else {
            return 0;
        };
        change.key.bytes().len()
            + change.old_key.as_ref().map_or(0, |key| key.bytes().len())
            + change.new.as_ref().map_or(0, |row| row.bytes().len())
    }
}
