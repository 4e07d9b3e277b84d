//! What the server and the collection show of the time after the undone changes, for one table.

use std::collections::BTreeMap;

use super::conversions::Conversion;
use super::timeline::{ColumnMove, Timeline, Touch};

/// All that the [verdict](super::verdict) rests on. What was not looked for is empty.
#[derive(Debug, Clone)]
pub(crate) struct Evidence<'a> {
    pub(crate) timeline: Timeline<'a>,
    /// Whether the undo writes to the database that was backed up, whose later writes are in the log.
    pub(crate) is_logged: bool,
    /// `None` if the undo puts or sets no row back, which a migration could have missed.
    pub(crate) old_rows: Option<OldRows>,
    pub(crate) rewrite: Option<Rewrite>,
    pub(crate) replacement: Option<Replacement>,
    /// The moves of columns whose values the changes may have damaged.
    pub(crate) moves: Vec<ColumnMove>,
}

/// The rows that an undo puts or sets back, and what became of the others.
#[derive(Debug, Clone, Default)]
pub(crate) struct OldRows {
    pub(crate) deleted: u64,
    pub(crate) updated: u64,
    /// About how many rows the table has now.
    pub(crate) live_rows: u64,
    /// Says for each table with any foreign key whether one joins it with this table.
    pub(crate) links: BTreeMap<String, bool>,
    pub(crate) new_columns: Vec<NewColumn>,
    pub(crate) filled_tables: Vec<FilledTable>,
    /// The large ones, and then the small ones up to the last recorded migration.
    pub(crate) updates: Vec<LaterUpdate>,
    pub(crate) sample: Sample,
}

/// A later rewrite that may have converted columns which the undo writes.
#[derive(Debug, Clone)]
pub(crate) struct Rewrite {
    pub(crate) columns: Vec<String>,
    pub(crate) values: RewrittenValues,
    /// Whether the collection has the table after it.
    pub(crate) is_stored: bool,
    /// Whether all those columns are keys that got another type.
    pub(crate) has_only_keys: bool,
}

/// What the rows around a rewrite show.
#[derive(Debug, Clone)]
pub(crate) enum RewrittenValues {
    Unchanged,
    /// The values of these columns differ.
    Changed(Vec<String>),
    /// Too few values are known both before and after.
    Unknown,
}

/// Another table has the name that the stored one had.
#[derive(Debug, Clone)]
pub(crate) struct Replacement {
    pub(crate) name: String,
    /// Whether the stored table lives on under another name.
    pub(crate) is_kept: bool,
}

/// A column that was added since, in a sample of the live rows.
#[derive(Debug, Clone, Default)]
pub(crate) struct NewColumn {
    pub(crate) name: String,
    /// Whether the rows that come back get a stored value in it.
    pub(crate) is_returned: bool,
    /// Whether it may be a dropped column that was added again.
    pub(crate) follows_dropped: bool,
    /// The rows with another value than they got when it was added.
    pub(crate) filled: u64,
    pub(crate) seen: u64,
}

/// Another table that a deploy has created or widened, and then written.
#[derive(Debug, Clone)]
pub(crate) struct FilledTable {
    pub(crate) name: String,
    pub(crate) touch: Touch,
    pub(crate) rows: u64,
}

/// A later transaction that has updated the table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LaterUpdate {
    pub(crate) commit: u64,
    pub(crate) number: Option<u32>,
    pub(crate) rows: u64,
    pub(crate) is_undo: bool,
}

/// The comparison of some other rows with their stored versions.
#[derive(Debug, Clone, Default)]
pub(crate) enum Sample {
    /// None was needed.
    #[default]
    Skipped,
    /// It has `rows` rows, or none if the table lacks a key or a stored state.
    Taken {
        rows: u64,
        columns: Vec<ChangedColumn>,
    },
}

/// A column that the undo writes, and whose values have changed in the sample.
#[derive(Debug, Clone)]
pub(crate) struct ChangedColumn {
    pub(crate) name: String,
    /// Whether an ORM sets it in each write of its row.
    pub(crate) is_row_stamp: bool,
    pub(crate) conversion: Conversion,
}
