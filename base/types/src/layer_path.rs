//! The directories of layers in a collection.

use serde::{Deserialize, Serialize};
use std::fmt;

use crate::time::Timestamp;

/// A layer's path, relative to its collection's root.
///
/// A full is `YYYY/MM/DD-HHMMSS.ss`. An incremental on it is
/// `incrementals/<full>/YYYYMMDD/HHMMSS.ss-YYYYMMDD-HHMMSS.ss` (end, then start), as in
/// CockroachDB.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LayerPath {
    /// The full backup that heads the chain.
    pub full: String,
    /// The incremental's own two components, if the layer is one.
    pub incremental: Option<String>,
}

impl LayerPath {
    /// Returns the path of a full.
    #[must_use]
    pub fn full(subdir: impl Into<String>) -> Self {
        Self {
            full: subdir.into(),
            incremental: None,
        }
    }

    /// Returns the path of an incremental in the chain of `full`.
    #[must_use]
    pub fn incremental(full: impl Into<String>, own: impl Into<String>) -> Self {
        Self {
            full: full.into(),
            incremental: Some(own.into()),
        }
    }
}

impl fmt::Display for LayerPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.incremental {
            None => f.write_str(&self.full),
            Some(own) => write!(f, "incrementals/{}/{own}", self.full),
        }
    }
}

/// Returns the directory name of a full that ends at `end`.
#[must_use]
pub fn full_subdir(end: Timestamp) -> String {
    format!(
        "{}.{:02}",
        end.format("%Y/%m/%d-%H%M%S"),
        end.as_millis() / 10 % 100
    )
}

/// Returns the two components of an incremental's directory: the end date, then the end time and
/// start.
#[must_use]
pub fn incremental_subdir(start: Timestamp, end: Timestamp) -> String {
    let hundredths = |time: Timestamp| time.as_millis() / 10 % 100;
    format!(
        "{}/{}.{:02}-{}.{:02}",
        end.format("%Y%m%d"),
        end.format("%H%M%S"),
        hundredths(end),
        start.format("%Y%m%d-%H%M%S"),
        hundredths(start)
    )
}
