//! Questions about the changes that a chain has kept, and their answers.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::added::is_default;
use crate::customer::{Customer, Deletion};
use crate::error::Fault;
use crate::lsn::Lsn;
use crate::source::DatabaseName;
use crate::time::Timestamp;

/// A kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChangeKind {
    /// Rows were inserted.
    Insert,
    /// Rows were updated.
    Update,
    /// Rows were deleted.
    Delete,
    /// A table was truncated.
    Truncate,
    /// An object was created, altered or dropped.
    Schema,
}

impl ChangeKind {
    /// Every kind.
    pub const ALL: [Self; 5] = [
        Self::Insert,
        Self::Update,
        Self::Delete,
        Self::Truncate,
        Self::Schema,
    ];

    /// The name that users type.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Insert => "insert",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Truncate => "truncate",
            Self::Schema => "schema",
        }
    }
}

impl FromStr for ChangeKind {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let found = Self::ALL
            .into_iter()
            .find(|kind| kind.as_str().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            let message = format!("\"{}\" is not a kind of change", text.escape_debug());
            Fault::invalid(message).hint("use insert, update, delete, truncate or schema")
        })
    }
}

/// How often rows were changed. A row that is changed twice counts twice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RowCounts {
    /// The insertions.
    #[serde(skip_serializing_if = "is_default")]
    pub inserted: u64,
    /// The updates.
    #[serde(skip_serializing_if = "is_default")]
    pub updated: u64,
    /// The deletions.
    #[serde(skip_serializing_if = "is_default")]
    pub deleted: u64,
    /// The truncations. The log does not say how many rows they removed.
    #[serde(skip_serializing_if = "is_default")]
    pub truncations: u64,
}

impl RowCounts {
    /// Combines each count with the same one of `other`.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            inserted: combine(self.inserted, other.inserted),
            updated: combine(self.updated, other.updated),
            deleted: combine(self.deleted, other.deleted),
            truncations: combine(self.truncations, other.truncations),
        }
    }

    /// Adds other counts.
    pub fn add(&mut self, other: Self) {
        *self = self.zip(other, u64::saturating_add);
    }

    /// Returns the number of changed rows. A truncation outweighs any number.
    #[must_use]
    pub fn weight(self) -> u64 {
        match self.truncations {
            0 => self
                .inserted
                .saturating_add(self.updated)
                .saturating_add(self.deleted),
            _ => u64::MAX,
        }
    }
}

/// What happened to an object's definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SchemaChange {
    /// It is new.
    Created,
    /// Its definition or its name is another.
    Altered,
    /// It is gone.
    Dropped,
    /// It is gone, and it was a table.
    DroppedTable,
}

impl SchemaChange {
    /// The word that users see.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Altered => "altered",
            Self::Dropped | Self::DroppedTable => "dropped",
        }
    }
}

/// One thing that a transaction did to the definition of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Alteration {
    /// The table got another name or schema.
    Renamed {
        /// Its new `schema.table`.
        to: String,
    },
    /// A column was added.
    AddedColumn {
        /// The column's name.
        column: String,
    },
    /// A column was dropped.
    DroppedColumn {
        /// The column's name.
        column: String,
    },
    /// A column got another name.
    RenamedColumn {
        /// Its former name.
        from: String,
        /// Its new name.
        to: String,
    },
    /// A column got another type, or its values were computed anew.
    RetypedColumn {
        /// The column's name.
        column: String,
        /// Its former type.
        from: String,
        /// Its new type.
        to: String,
    },
    /// Something else of a column was changed, such as its default.
    AlteredColumn {
        /// The column's name.
        column: String,
    },
    /// The rows were written anew just before the table's drop, which hides the columns that changed.
    Rewritten,
}

impl Alteration {
    /// Whether the rows have values afterwards that they did not have before.
    fn gives_new_values(&self) -> bool {
        matches!(
            self,
            Self::AddedColumn { .. } | Self::RetypedColumn { .. } | Self::Rewritten
        )
    }
}

impl fmt::Display for Alteration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Renamed { to } => write!(f, "renamed to {to}"),
            Self::AddedColumn { column } => write!(f, "added column {column}"),
            Self::DroppedColumn { column } => write!(f, "dropped column {column}"),
            Self::RenamedColumn { from, to } => write!(f, "renamed column {from} to {to}"),
            Self::RetypedColumn { column, from, to } if from == to => {
                write!(f, "rewrote column {column}")
            }
            Self::RetypedColumn { column, from, to } => {
                write!(f, "changed column {column} from {from} to {to}")
            }
            Self::AlteredColumn { column } => write!(f, "altered column {column}"),
            Self::Rewritten => write!(f, "rewrote the rows"),
        }
    }
}

/// What one transaction changed. Changes that the log lacks have a *stand-in* without a commit,
/// which covers the time between two looks at the database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TransactionSummary {
    /// The position of its commit in the member's log.
    #[serde(skip_serializing_if = "is_default")]
    pub commit: Option<u64>,
    /// The low 32 bits of its number, if the chain has kept that.
    #[serde(skip_serializing_if = "is_default")]
    pub number: Option<u32>,
    /// The time of its commit. With `since`, the latest time at which it may have happened.
    pub time: Timestamp,
    /// If its time is not known, a time that precedes it.
    #[serde(skip_serializing_if = "is_default")]
    pub since: Option<Timestamp>,
    /// By `schema.table`. A stand-in has only the net number of insertions or deletions.
    #[serde(skip_serializing_if = "is_default")]
    pub tables: BTreeMap<String, RowCounts>,
    /// By the objects' names.
    #[serde(skip_serializing_if = "is_default")]
    pub schema: BTreeMap<String, SchemaChange>,
    /// For the altered tables in `schema`, what is known to have been done to them.
    #[serde(skip_serializing_if = "is_default")]
    pub alterations: BTreeMap<String, Vec<Alteration>>,
}

impl TransactionSummary {
    /// Whether its DDL has given the rows of a table new values, which the log lacks.
    #[must_use]
    pub fn has_converted(&self, table: &str) -> bool {
        let mut alterations = self.alterations.get(table).into_iter().flatten();
        alterations.any(Alteration::gives_new_values)
    }

    /// Returns the counts of all tables together.
    #[must_use]
    pub fn total(&self) -> RowCounts {
        let counts = self.tables.values();
        counts.fold(RowCounts::default(), |sum, table| {
            sum.zip(*table, u64::saturating_add)
        })
    }

    /// Returns all ids of a transaction.
    pub fn ids(&self) -> impl Iterator<Item = TransactionId> + use<> {
        let number = self.number.map(TransactionId::Number);
        number
            .into_iter()
            .chain(self.commit.map(TransactionId::Commit))
    }

    /// Returns the shortest id of a transaction. A stand-in has none.
    #[must_use]
    pub fn id(&self) -> Option<TransactionId> {
        self.ids().next()
    }
}

/// A transaction, as a user names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TransactionId {
    /// The low 32 bits of its number: `88123`.
    Number(u32),
    /// The LSN of its commit: `16/B374D848`.
    Commit(u64),
}

impl FromStr for TransactionId {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let text = text.trim();
        let low_bits = |number: u64| u32::try_from(number & u64::from(u32::MAX)).ok();
        let number = text.parse().ok().and_then(low_bits).map(Self::Number);
        let commit = || Some(Self::Commit(text.parse::<Lsn>().ok()?.lsn));
        number.or_else(commit).ok_or_else(|| {
            let message = format!("\"{}\" is not the id of a transaction", text.escape_debug());
            Fault::invalid(message)
                .hint("write one that `holdfast changes` shows, such as 88123 or 16/B374D848")
        })
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Commit(commit) => Lsn::at(*commit).fmt(f),
        }
    }
}

/// The state on one side of a transaction: `before:88123`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionSide {
    /// The transaction.
    pub transaction: TransactionId,
    /// Whether the state includes it.
    pub is_after: bool,
}

impl TransactionSide {
    /// Parses a side, or returns `None` if the text is something else.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let (side, id) = text.trim().split_once([':', ' '])?;
        let is_after = side.eq_ignore_ascii_case("after");
        let transaction = id.parse().ok()?;
        (is_after || side.eq_ignore_ascii_case("before")).then_some(Self {
            transaction,
            is_after,
        })
    }
}

impl fmt::Display for TransactionSide {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.is_after { "after" } else { "before" };
        write!(f, "{side}:{}", self.transaction)
    }
}

/// The part of a member's history that a question is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeScope {
    /// `None` for all.
    pub database: Option<DatabaseName>,
    /// Patterns in the syntax of [`crate::NamePattern`]. A table includes its partitions. Empty for all.
    pub tables: Vec<String>,
    /// The exclusive start.
    pub since: Timestamp,
    /// The inclusive end.
    pub until: Timestamp,
}

/// Selects transactions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeFilter {
    /// Where to look.
    pub scope: ChangeScope,
    /// Only this one.
    pub transaction: Option<TransactionId>,
    /// Only changes of these kinds count. Empty for all.
    pub kinds: Vec<ChangeKind>,
    /// The least weight of the changes that count.
    pub min_rows: u64,
    /// Whether the largest are wanted. Otherwise the newest are.
    pub is_by_size: bool,
    /// The most to return.
    pub limit: u32,
    /// The number of equal parts of the period for which all changes are counted.
    pub buckets: u32,
    /// Only these. Empty for all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub transactions: Vec<TransactionId>,
    /// Only those with such a change of a row.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rows: RowFilter,
    /// Only those that changed a row of this customer.
    #[serde(default, skip_serializing_if = "is_default")]
    pub customer: Customer,
}

impl ChangeFilter {
    /// Creates the filter for the newest transaction in a scope.
    #[must_use]
    pub fn of(scope: ChangeScope) -> Self {
        Self {
            scope,
            transaction: None,
            kinds: Vec::new(),
            min_rows: 0,
            is_by_size: false,
            limit: 1,
            buckets: 0,
            transactions: Vec::new(),
            rows: RowFilter::default(),
            customer: Customer::default(),
        }
    }
}

/// Selects changes by the values of their rows. One change must pass both tests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowFilter {
    /// Only updates that give one of these columns another value. Empty for all changes.
    pub columns: Vec<String>,
    /// An SQL condition on the new row, or on the deleted one. Empty for all changes.
    pub condition: String,
}

impl RowFilter {
    /// Whether every change passes it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.columns.is_empty() && self.condition.is_empty()
    }
}

/// A transaction that a filter selected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedTransaction {
    /// Its database.
    pub database: DatabaseName,
    /// All that it changed.
    pub summary: TransactionSummary,
    /// Its weight in a list by size, and otherwise 0.
    pub weight: u64,
}

impl ListedTransaction {
    /// Returns what orders a list. The highest rank comes first.
    #[must_use]
    pub fn rank(&self) -> (u64, Timestamp, Option<u64>) {
        (self.weight, self.summary.time, self.summary.commit)
    }
}

/// All changes in a part of a period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeBucket {
    /// Those of rows.
    pub rows: RowCounts,
    /// The number of objects that were created, altered or dropped.
    pub schema_changes: u64,
}

/// The answer to a [`ChangeFilter`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeList {
    /// In no order.
    pub transactions: Vec<ListedTransaction>,
    /// What the filter's customer has deleted, in no order.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deletions: Vec<(DatabaseName, Deletion)>,
    /// Oldest first.
    pub buckets: Vec<ChangeBucket>,
    /// What the list may lack.
    pub notes: Vec<String>,
    /// The last time whose changes the chain has, if it has any in the period.
    pub kept_until: Option<Timestamp>,
}

/// Selects the versions of one row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowQuery {
    /// It must match one table.
    pub scope: ChangeScope,
    /// The names and values of the key's columns.
    pub key: Vec<(String, String)>,
    /// The most versions to return. They are the newest.
    pub limit: u32,
}

/// A column's values around a change, as text. `None` is null, or the lack of a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnChange {
    /// The column's name.
    pub name: String,
    /// The earlier value.
    pub before: Option<String>,
    /// The later value.
    pub after: Option<String>,
}

/// A change of one row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowDifference {
    /// What happens to the row.
    pub kind: ChangeKind,
    /// Its key, such as `id=42`.
    pub key: String,
    /// The columns that differ.
    pub columns: Vec<ColumnChange>,
}

/// The answer to a [`RowQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowHistory {
    /// Each transaction that changed the row, oldest first.
    pub versions: Vec<(ListedTransaction, RowDifference)>,
    /// What the versions may lack.
    pub notes: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_named_by_its_number_or_its_commit() {
        assert_eq!("88123".parse(), Ok(TransactionId::Number(88_123)));
        // As `pg_current_xact_id` prints it after a wraparound.
        assert_eq!("4294967301".parse(), Ok(TransactionId::Number(5)));
        assert_eq!("1/A".parse(), Ok(TransactionId::Commit((1 << 32) + 10)));
        assert!("-1".parse::<TransactionId>().is_err());
    }

    #[test]
    fn a_side_is_read_as_it_is_printed() {
        for text in ["before:7", "after:16/B374D848"] {
            assert_eq!(TransactionSide::read(text).expect(text).to_string(), text);
        }
        assert_eq!(
            TransactionSide::read("Before 7"),
            TransactionSide::read("before:7")
        );
        for other in ["before-deploy", "06:00", "before:lunch"] {
            assert_eq!(TransactionSide::read(other), None);
        }
    }
}
