//! What the cluster remembers for people: daily figures, and the warnings that they have seen.

use holdfast_types::{ByteCount, Millis, SourceName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::ledger::Ledger;

/// The number of days whose figures are kept for a source.
pub const TREND_DAYS: usize = 91;
/// The number of warnings that can be acknowledged at once.
pub(crate) const MAX_ACKNOWLEDGEMENTS: usize = 1000;

/// The figures of one source on one day. A duration is the day's longest, or 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrendDay {
    /// Its source.
    pub source: SourceName,
    /// The start of the day in UTC.
    pub day: Timestamp,
    /// The size of the source's layers, as last seen.
    pub stored: ByteCount,
    /// How long a full backup took.
    pub full: Millis,
    /// How long an incremental took.
    pub incremental: Millis,
    /// The period whose changes would have been lost.
    pub lag: Millis,
    /// How long a restore test took that passed.
    pub restore_test: Millis,
}

impl TrendDay {
    /// Returns these figures, continued by later ones of the same day.
    #[must_use]
    pub fn merged(&self, later: &Self) -> Self {
        Self {
            full: self.full.max(later.full),
            incremental: self.incremental.max(later.incremental),
            lag: self.lag.max(later.lag),
            restore_test: self.restore_test.max(later.restore_test),
            ..later.clone()
        }
    }
}

impl Ledger {
    /// Returns the figures of a source, oldest first.
    pub fn trend(
        &self,
        source: &SourceName,
    ) -> impl DoubleEndedIterator<Item = &TrendDay> + use<'_> {
        self.trends
            .get(source)
            .into_iter()
            .flat_map(|days| days.values())
    }

    /// Returns the ids of the acknowledged warnings, each with the time until which that holds.
    pub fn acknowledgements(&self) -> impl Iterator<Item = (&String, &Timestamp)> {
        self.acknowledgements.iter()
    }
}
