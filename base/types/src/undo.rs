//! The request to undo changes in a live database, and its plan.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::added;
use crate::chain_key::ChainKey;
use crate::changes::{
    ChangeFilter, ChangeKind, ChangeScope, RowCounts, RowDifference, RowFilter, TransactionId,
    TransactionSummary,
};
use crate::customer::{Customer, TablePath};
use crate::digest::Digest;
use crate::error::Fault;
use crate::layer_path::LayerPath;
use crate::shortfall::Shortfall;
use crate::source::DatabaseName;
use crate::units::Millis;

/// What an undo does with a row that it cannot simply set back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnConflict {
    /// It changes nothing at all.
    Stop,
    /// It leaves that row as it is.
    Skip,
    /// It sets the row back, unless that would break a constraint.
    Overwrite,
    /// It sets back each column that still has the accident's value, and keeps every later write.
    /// A row that it cannot make right is a shortfall.
    #[default]
    Merge,
}

impl OnConflict {
    /// The choices that treat a row as a whole.
    pub const ALL: [Self; 3] = [Self::Stop, Self::Skip, Self::Overwrite];

    /// The name that users type.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Skip => "skip",
            Self::Overwrite => "overwrite",
            Self::Merge => "merge",
        }
    }
}

impl FromStr for OnConflict {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let found = Self::ALL
            .into_iter()
            .chain([Self::Merge])
            .find(|choice| choice.as_str().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            let message = format!(
                "\"{}\" is not a way to treat conflicts",
                text.escape_debug()
            );
            Fault::invalid(message).hint("use stop, merge, skip or overwrite")
        })
    }
}

/// Chooses some of the transactions in a period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionChoice {
    /// Only those with these commits. Empty for all.
    pub commits: Vec<u64>,
    /// As in [`ChangeFilter`].
    pub kinds: Vec<ChangeKind>,
    /// As in [`ChangeFilter`].
    pub min_rows: u64,
    /// As in [`ChangeFilter`].
    pub rows: RowFilter,
}

impl TransactionChoice {
    /// Returns the filter that lists the same transactions.
    #[must_use]
    pub fn filter(&self, scope: &ChangeScope) -> ChangeFilter {
        let commits = self.commits.iter().copied();
        ChangeFilter {
            transactions: commits.map(TransactionId::Commit).collect(),
            kinds: self.kinds.clone(),
            min_rows: self.min_rows,
            rows: self.rows.clone(),
            ..ChangeFilter::of(scope.clone())
        }
    }
}

/// What an undo takes back of its period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UndoPart {
    /// Its one transaction, or else all changes.
    #[default]
    Whole,
    /// Some transactions.
    Transactions(TransactionChoice),
    /// The loss of the values of these columns.
    DroppedColumns(Vec<String>),
    /// The transactions that deleted the customer's rows.
    Deletions,
}

/// The changes to undo in one database, and how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// The changes, or where to look for the transaction.
    pub scope: ChangeScope,
    /// The commit of the only transaction to undo. `None` undoes the whole period.
    pub commit: Option<u64>,
    /// Patterns of tables to leave alone.
    pub exclude_tables: Vec<String>,
    /// What to do with conflicts.
    pub on_conflict: OnConflict,
    /// Whether the triggers and rules of the tables act on the undo's own changes.
    pub fires_triggers: bool,
    /// The live database, if it has another name than in the backup.
    pub into_db: Option<DatabaseName>,
    /// Whether the live database may be another one than that of the backup, such as a restored copy.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub allows_other_database: bool,
    /// What it takes back.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub part: UndoPart,
    /// The only customer whose rows it changes.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub customer: Customer,
}

impl fmt::Display for Undo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = &self.scope;
        let period = format!("SINCE '{}' UNTIL '{}'", scope.since, scope.until);
        match (self.commit, &self.part) {
            (Some(commit), _) => write!(f, "UNDO TRANSACTION '{}'", TransactionId::Commit(commit))?,
            (None, UndoPart::Whole) => write!(f, "UNDO CHANGES {period}")?,
            // A condition has values, which not everybody may see who sees a job.
            (None, UndoPart::Transactions(_)) => write!(f, "UNDO CHOSEN TRANSACTIONS {period}")?,
            (None, UndoPart::Deletions) => write!(f, "UNDO DELETIONS {period}")?,
            (None, UndoPart::DroppedColumns(names)) => {
                write!(f, "UNDO DROP COLUMN {}", names.join(", "))?
            }
        }
        if !self.customer.is_empty() {
            write!(f, " FOR {}", self.customer.rows.join(", "))?;
        }
        if !scope.tables.is_empty() {
            write!(f, " OF TABLE {}", scope.tables.join(", "))?;
        }
        if !self.exclude_tables.is_empty() {
            write!(f, " EXCEPT {}", self.exclude_tables.join(", "))?;
        }
        match self.into_db.as_ref().or(scope.database.as_ref()) {
            Some(database) => write!(f, " IN DATABASE {database}"),
            None => Ok(()),
        }
    }
}

/// What an undo does to one table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableUndo {
    /// Its present `schema.table`.
    pub table: String,
    /// The rows that the undo inserts, updates and deletes.
    pub rows: RowCounts,
    /// The number of its conflicts.
    pub conflicts: u64,
    /// A few of those rows, from their present values to their former ones.
    pub samples: Vec<RowDifference>,
}

/// A row that was changed again, or whose key or parent is taken or gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// Its present `schema.table`.
    pub table: String,
    /// Its key, or its values if it has none.
    pub key: String,
    /// What is in the way.
    pub reason: String,
    /// Whether the undo sets it back all the same.
    pub is_overwritten: bool,
    /// Whether only the columns in the reason keep a later value, and the others are set back.
    #[serde(default)]
    pub is_merged: bool,
    /// The number of other rows that cannot come back without it.
    #[serde(default)]
    pub dependents: u64,
}

/// What an undo would do to the live rows as they are now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoPlan {
    /// The live database.
    pub database: DatabaseName,
    /// The tables with rows to change, or with conflicts.
    pub tables: Vec<TableUndo>,
    /// The first conflicts.
    pub conflicts: Vec<Conflict>,
    /// What would make the undo fail, apart from conflicts, each with the way out.
    pub blockers: Vec<String>,
    /// What would be missing or wrong afterwards. Each stops the undo unless the user accepts it.
    #[serde(default)]
    pub shortfalls: Vec<Shortfall>,
    /// What else the user should know.
    pub notes: Vec<String>,
    /// The undo as a script, if that was asked for.
    pub script: String,
    /// The number of transactions that were chosen, if the undo chooses some.
    #[serde(default)]
    pub chosen_count: u64,
    /// The first and the last few of them, oldest first.
    #[serde(default)]
    pub chosen: Vec<TransactionSummary>,
    /// An estimate of how long the undo locks its rows.
    #[serde(default)]
    pub lock_time: Millis,
    /// The statements with which the undo changes the schema, in the same transaction as the rows.
    #[serde(default)]
    pub statements: Vec<String>,
    /// The [`PlanExtras::conflicts_after`] of the next page, or 0 if no conflicts follow.
    #[serde(default)]
    pub next_conflicts: u64,
    /// For the undo of a customer, how each table belongs to it.
    #[serde(default)]
    pub paths: Vec<TablePath>,
}

/// What a plan has only on request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlanExtras {
    /// Whether it has the script.
    pub with_script: bool,
    /// The names of the shortfalls in spite of which the script is written.
    pub accept: Vec<String>,
    /// Lists a long page of conflicts: the first for 0, and otherwise that of a plan's `next_conflicts`.
    pub conflicts_after: Option<u64>,
}

/// A chain that follows the one of an undo, and has more of its period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaterChain {
    /// Its layers, with the digests of their manifests.
    pub layers: Vec<(LayerPath, Digest)>,
    /// Its key, if it is encrypted.
    pub key: Option<ChainKey>,
}
