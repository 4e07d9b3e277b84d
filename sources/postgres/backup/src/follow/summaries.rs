//! Summarises the changes of a follower's rounds.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::description::SchemaState;
use holdfast_postgres_layer::schema_changes::NamedMarks;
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
    /// The definitions as of `described_at`.
    marks: Option<NamedMarks>,
    described_at: Timestamp,
    rollup: Rollup,
    /// The latest time of the rounds so far.
    until: Option<Timestamp>,
}

impl Summaries {
    /// Schema changes while nobody followed are found by comparing with `base`.
    pub(super) fn new(base: &DatabaseCatalog, start: WalPosition) -> Self {
        Self {
            of_points: PointChanges::default(),
            marks: NamedMarks::of_layer(base),
            described_at: base.ended_at,
            rollup: Rollup {
                window: start..start,
                since: Timestamp::default(),
                summary: Summary::default(),
            },
            until: None,
        }
    }

    /// Adds the stand-ins to a round's summary. The round began at `began`, and has described the
    /// database by `now`. `schema` is given if it is new.
    pub(super) fn add_stand_ins(
        &mut self,
        summary: &mut Summary,
        schema: Option<&SchemaState>,
        (began, now): (Timestamp, Timestamp),
    ) {
        summary.stand_ins = std::mem::take(&mut self.of_points.lock());
        let since = std::mem::replace(&mut self.described_at, began);
        let Some((then, schema)) = self.marks.as_mut().zip(schema) else {
            return;
        };
        let marks = then.with_schema(schema);
        let schema = marks.changes_since(then);
        *then = marks;
        if !schema.is_empty() {
            summary.stand_ins.push(TransactionSummary {
                time: now,
                since: Some(since),
                schema,
                ..TransactionSummary::default()
            });
        }
    }

    /// Notes that the definitions were still the same at a time.
    pub(super) fn skip_to(&mut self, time: Timestamp) {
        self.described_at = time;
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
            .replace(self.until.map_or(until, |it| it.max(until)))?;
        let next = Rollup {
            window: end..end,
            since: until,
            summary: Summary::default(),
        };
        (Rollup::period_of(until) > Rollup::period_of(previous))
            .then(|| std::mem::replace(&mut self.rollup, next))
            .filter(|rollup| rollup.summary != Summary::default())
    }
}
