//! The rule by which a follower reports a change that may be an accident.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::added;
use crate::changes::TransactionId;
use crate::error::Fault;
use crate::time::Timestamp;

/// How many rows of one table a transaction may update or delete without an alert, or a burst of
/// transactions may delete. A truncation or a dropped table always causes one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertRule {
    /// This number.
    Rows(u64),
    /// This percentage of the table's rows.
    Percent(u8),
}

impl FromStr for AlertRule {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let rule = match text.trim().strip_suffix('%') {
            Some(share) => share
                .trim()
                .parse()
                .ok()
                .filter(|percent| *percent < 100)
                .map(Self::Percent),
            None => text.trim().parse().ok().map(Self::Rows),
        };
        rule.ok_or_else(|| {
            let message = format!(
                "\"{}\" is neither a number of rows nor a share",
                text.escape_debug()
            );
            Fault::invalid(message)
                .hint("write it as 10000, or as a whole percentage below 100, such as 20%")
        })
    }
}

impl fmt::Display for AlertRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rows(rows) => write!(f, "{rows}"),
            Self::Percent(share) => write!(f, "{share}%"),
        }
    }
}

/// A change that an [`AlertRule`] does not allow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeChange {
    /// The time of its commit, or the time at which it was noticed.
    pub time: Timestamp,
    /// Its transaction, if the log has one.
    pub transaction: Option<TransactionId>,
    /// What happened, such as `deleted 5000 rows of public.orders`.
    pub what: String,
    /// Set if it is the sum of several transactions.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub burst: Option<DeletionBurst>,
}

/// Deletions from one table within a few minutes, which may go on after their alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionBurst {
    /// As `schema.table`.
    pub table: String,
    /// A time just before the first deletion.
    pub since: Timestamp,
}

impl LargeChange {
    /// The number that is remembered for each database.
    pub(crate) const MAX_KEPT: usize = 4;

    /// Adds those that a list lacks, and keeps the newest.
    pub fn merge(known: &mut Vec<Self>, new: &[Self]) {
        for change in new {
            if !known.contains(change) {
                known.push(change.clone());
            }
        }
        known.sort_by_key(|change| change.time);
        known.drain(..known.len().saturating_sub(Self::MAX_KEPT));
    }
}
