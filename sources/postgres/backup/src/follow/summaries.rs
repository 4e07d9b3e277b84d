//! Summarises the changes of a follower's rounds.

use holdfast_postgres_log::summary::{Rollup, Summary};
use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::Timestamp;
use holdfast_types::changes::TransactionSummary;
use parking_lot::Mutex;
use std::sync::Arc;

/// The stand-ins that complete points have found since the last round.
pub(crate) type PointChanges = Arc<Mutex<Vec<TransactionSummary>>>;

/// What a follower remembers from round to round.
pub(super) struct Summaries {
    pub(super) of_points: PointChanges,
    rollup: Rollup,
    /// The latest time of the rounds so far.
    until: Option<Timestamp>,
}

impl Summaries {
    pub(super) fn new(start: WalPosition) -> Self {
        Self {
            of_points: PointChanges::default(),
            rollup: Rollup {
                window: start..start,
                since: Timestamp::default(),
                summary: Summary::default(),
            },
            until: None,
        }
    }

    /// Adds a round, and returns the rollup that it completes, unless that is empty. The round
    /// must then be stored.
    pub(super) fn roll_up(
        &mut self,
        summary: Summary,
        end: WalPosition,
        until: Timestamp,
    ) -> Option<Rollup> {
        self.rollup.summary.merge(summary);
        self.rollup.window.end = end;
        let previous = self
            .until
            .replace(self.until.map_or(until, |latest| latest.max(until)))?;
        if Rollup::period_of(until) <= Rollup::period_of(previous) {
            return None;
        }
        let next = Rollup {
            window: end..end,
            since: until,
            summary: Summary::default(),
        };
        let complete = std::mem::replace(&mut self.rollup, next);
        (complete.summary != Summary::default()).then_some(complete)
    }
}
