//! Selects the rows of some tables at a moment of a database's history.

use holdfast_types::changes::TransactionSummary;
use holdfast_types::{Fault, Hlc, Lsn, SegmentId, Timestamp};

use super::windows::{DatabaseHistory, Window};
use crate::layer::catalog::DatabaseCatalog;
use crate::layer::point::PointDetails;
use crate::log::visibility::Visibility;
use crate::server::layout::WalPosition;
use crate::state::moment::{Moment, TableStates, TableTest};

/// A place among a database's commits.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cut {
    /// After the commits that precede this position.
    Position(WalPosition),
    Time(Timestamp),
}

/// A state of which the chain has every table: the end of a layer, or a complete point.
#[derive(Debug, Clone)]
pub(super) struct WholeState {
    pub(super) time: Timestamp,
    /// It has no commit from here on.
    end: WalPosition,
    /// The index of the layer that it is or continues.
    place: usize,
    /// A point's segment and snapshot.
    point: Option<(SegmentId, Visibility)>,
}

impl WholeState {
    /// Whether it includes a transaction.
    pub(super) fn has(&self, transaction: &TransactionSummary) -> bool {
        let is_seen = |(_, snapshot): &(_, Visibility)| {
            transaction.number.is_some_and(|it| snapshot.sees(it))
        };
        transaction.commit.is_some_and(|it| it < self.end.0)
            && self.point.as_ref().is_none_or(is_seen)
    }
}

/// Whether a whole state is late enough. It must be false up to some state, and true from there on.
pub(super) type StateTest<'a> = &'a (dyn Fn(&WholeState) -> bool + Sync);

impl DatabaseHistory<'_> {
    /// Selects the rows at exactly a cut. Returns `None` if the chain has not kept the changes there.
    pub(super) async fn select_at(
        &self,
        cut: Cut,
        is_wanted: TableTest<'_>,
    ) -> Result<Option<TableStates>, Fault> {
        let Some((place, moment)) = self
            .windows
            .iter()
            .rev()
            .find_map(|window| self.find_moment(window, cut))
        else {
            return Ok(None);
        };
        Box::pin(TableStates::select(
            self.chain,
            &self.layers[..=place],
            moment,
            is_wanted,
        ))
        .await
        .map(Some)
    }

    /// Returns the moment of a cut in a window, with the index of the last layer that it needs.
    fn find_moment<'w>(&self, window: &'w Window, cut: Cut) -> Option<(usize, Moment<'w>)> {
        let layer = self.catalog(window.place);
        let (at, is_start, is_inside) = match cut {
            Cut::Position(at) => (
                Lsn::at(at.0).into(),
                at == layer.end,
                layer.end < at && at <= window.commits.end,
            ),
            Cut::Time(at) => {
                let reached = window
                    .segments
                    .iter()
                    .flatten()
                    .last()
                    .map_or(window.until, |last| last.until);
                let taken_at = layer
                    .definitions
                    .as_ref()
                    .map_or(layer.ended_at, |it| it.taken_at);
                (
                    Hlc::at(at).into(),
                    at == layer.ended_at,
                    taken_at <= at && at <= reached,
                )
            }
        };
        match &window.segments {
            _ if is_start => Some((window.place, Moment::LayerEnd)),
            _ if !is_inside => None,
            None => Some((window.place + 1, Moment::InLayer(at))),
            Some(segments) => {
                let last = segments.partition_point(|id| match cut {
                    Cut::Position(at) => id.end < at.0,
                    Cut::Time(at) => id.until < at,
                });
                Some((window.place, Moment::InLog(at, segments.get(..=last)?)))
            }
        }
    }

    pub(super) async fn select_whole(
        &self,
        state: &WholeState,
        is_wanted: TableTest<'_>,
    ) -> Result<TableStates, Fault> {
        let moment = state
            .point
            .as_ref()
            .map_or(Moment::LayerEnd, |(segment, _)| {
                Moment::Point(state.time, *segment)
            });
        Box::pin(TableStates::select(
            self.chain,
            &self.layers[..=state.place],
            moment,
            is_wanted,
        ))
        .await
    }

    /// Returns the last whole state that is not late enough, and the first that is.
    pub(super) async fn find_whole_states(
        &self,
        is_late: StateTest<'_>,
    ) -> Result<[Option<WholeState>; 2], Fault> {
        let ends = self
            .layers
            .iter()
            .enumerate()
            .map(|(place, it)| WholeState {
                time: it.catalog.ended_at,
                end: it.catalog.end,
                place,
                point: None,
            });
        let mut states = Vec::from_iter(ends);
        let segments = Vec::from_iter(
            self.windows
                .iter()
                .flat_map(|it| it.segments.iter().flatten())
                .copied(),
        );
        let (mut low, mut high) = (0, segments.len());
        while low < high {
            let middle = low.midpoint(high);
            let point = self.read_point(segments[middle]).await?;
            if point.as_ref().is_some_and(is_late) {
                high = middle
            } else {
                low = middle + 1
            }
            states.extend(point);
        }
        let (late, early): (Vec<_>, Vec<_>) = states.into_iter().partition(is_late);
        Ok([
            early.into_iter().max_by_key(|it| it.time),
            late.into_iter().min_by_key(|it| it.time),
        ])
    }

    /// Returns the point that a segment names, if it continues one of the layers.
    async fn read_point(&self, segment: SegmentId) -> Result<Option<WholeState>, Fault> {
        let Some(point) = self.chain.log.point(self.id, segment).await? else {
            return Ok(None);
        };
        let details = PointDetails::decode(&point.details)?;
        let is_base = |catalog: &DatabaseCatalog| {
            (catalog.timeline, catalog.end) == (segment.timeline, details.base_end)
                && catalog.ended_at < point.time
        };
        let place = self.layers.iter().rposition(|it| is_base(&it.catalog));
        Ok(place.map(|place| WholeState {
            time: point.time,
            end: WalPosition(point.end),
            place,
            point: Some((segment, details.snapshot)),
        }))
    }
}
