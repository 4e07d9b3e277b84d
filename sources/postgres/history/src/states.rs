//! Selects the rows of some tables at a moment of a database's history.

use holdfast_postgres_layer::catalog::{DatabaseCatalog, RelationEntry, RelationStamp};
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_layer::point::PointDetails;
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_state::moment::{Moment, TableStates, TableTest, read_point_catalog};
use holdfast_postgres_state::quiet_period::QuietPeriod;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_postgres_state::{
    DatabaseState, KeySet, RowLookup, SelectedRelation, StateTable, TableReader,
};
use holdfast_types::changes::TransactionSummary;
use holdfast_types::{Fault, Hlc, Lsn, SegmentId, Timestamp};
use std::sync::Arc;

use crate::availability::Availability::{self, Available, Unavailable};
use crate::windows::{DatabaseHistory, HistoryWindow};

/// A place among a database's commits.
#[derive(Debug, Clone, Copy)]
pub enum Cut {
    /// After the commits that precede this position.
    Position(WalPosition),
    Time(Timestamp),
}

/// A state of which the chain has every table: the end of a layer, or a complete point.
#[derive(Debug, Clone)]
pub struct WholeState {
    pub time: Timestamp,
    /// The state includes no commit at or after this position.
    pub end: WalPosition,
    /// The index of the layer that ends at this state, or that this point continues.
    pub place: usize,
    /// A point's segment and snapshot.
    point: Option<(SegmentId, SnapshotIds)>,
}

impl WholeState {
    /// Whether it includes a transaction.
    pub fn has(&self, transaction: &TransactionSummary) -> bool {
        let commit = transaction.commit.map(WalPosition);
        commit.is_some_and(|commit| self.has_commit(commit, transaction.number))
    }

    pub fn has_commit(&self, commit: WalPosition, number: Option<u32>) -> bool {
        let is_seen =
            |(_, snapshot): &(_, SnapshotIds)| number.is_some_and(|xid| snapshot.sees(xid));
        commit < self.end && self.point.as_ref().is_none_or(is_seen)
    }
}

/// A table in a whole state.
#[derive(Debug, Clone)]
pub struct WholeTable {
    pub state: WholeState,
    pub entry: RelationEntry,
}

/// Like [`StateTest`], given a table's entry in the state.
pub type EntryTest<'a> = &'a (dyn Fn(&WholeState, Option<&RelationEntry>) -> bool + Sync);

/// Tests whether a whole state is late enough. For a binary search, the test must be false up to some state,
/// and true from there on.
pub(crate) type StateTest<'a> = &'a (dyn Fn(&WholeState) -> bool + Sync);

impl DatabaseHistory<'_> {
    /// Selects the rows at exactly a cut. Returns `None` if the chain has not kept the changes there.
    pub async fn select_at(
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
    fn find_moment<'w>(&self, window: &'w HistoryWindow, cut: Cut) -> Option<(usize, Moment<'w>)> {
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
                    .map_or(layer.ended_at, |definitions| definitions.taken_at);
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

    pub async fn select_whole(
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
    pub async fn find_whole_states(
        &self,
        is_late: StateTest<'_>,
    ) -> Result<[Option<WholeState>; 2], Fault> {
        let mut states: Vec<_> = (0..self.layers.len())
            .map(|place| self.end_of(place))
            .collect();
        let segments: Vec<_> = self
            .windows
            .iter()
            .flat_map(|window| window.segments.iter().flatten())
            .copied()
            .collect();
        let mut low = 0;
        let mut high = segments.len();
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
            early.into_iter().max_by_key(|state| state.time),
            late.into_iter().min_by_key(|state| state.time),
        ])
    }

    /// Returns `time` if the database was quiet between it and a whole state, and else that state's time.
    pub async fn date_state(
        &self,
        state: &WholeState,
        time: Timestamp,
    ) -> Result<Timestamp, Fault> {
        let mut segments = self
            .windows
            .iter()
            .flat_map(|window| window.segments.iter().flatten());
        let Some(segment) = segments.find(|id| id.until >= time) else {
            return Ok(state.time);
        };
        let period = QuietPeriod::read(self.chain.log, self.id, *segment).await?;
        let is_same = period.is_some_and(|period| period.joins(state.time, time));
        Ok(if is_same { time } else { state.time })
    }

    pub fn end_of(&self, place: usize) -> WholeState {
        WholeState {
            time: self.catalog(place).ended_at,
            end: self.catalog(place).end,
            place,
            point: None,
        }
    }

    /// Returns the transactions that a whole state has, if that was recorded.
    pub fn find_snapshot(&self, state: &WholeState) -> Option<SnapshotIds> {
        match &state.point {
            Some((_, snapshot)) => Some(snapshot.clone()),
            None => self
                .catalog(state.place)
                .definitions
                .as_ref()?
                .snapshot
                .parse()
                .ok(),
        }
    }

    /// Reads the catalog of a whole state.
    pub async fn read_catalog(&self, state: &WholeState) -> Result<LayerCatalog, Fault> {
        let Some((segment, _)) = &state.point else {
            return Ok(self.layers[state.place].clone());
        };
        let layers = &self.layers[..=state.place];
        read_point_catalog(self.chain, layers, state.time, *segment).await
    }

    /// Returns a table in a whole state.
    pub async fn find_in_state(
        &self,
        state: &WholeState,
        table: Oid,
    ) -> Result<Option<WholeTable>, Fault> {
        let catalog = self.read_catalog(state).await?;
        Ok(catalog.relation(table).map(|entry| WholeTable {
            state: state.clone(),
            entry: entry.clone(),
        }))
    }

    /// Returns a table at the end of a layer.
    pub fn find_in_layer(&self, place: usize, table: Oid) -> Option<WholeTable> {
        Some(WholeTable {
            state: self.end_of(place),
            entry: self.layers[place].relation(table)?.clone(),
        })
    }

    /// Like [`Self::find_whole_states`], for a table in the points that continue a layer and that some
    /// segments name. A point that lacks the table gives `None`.
    pub async fn find_in_points(
        &self,
        place: usize,
        segments: &[SegmentId],
        table: Oid,
        is_late: EntryTest<'_>,
    ) -> Result<[Option<WholeTable>; 2], Fault> {
        let mut found = [None, None];
        let mut low = 0;
        let mut high = segments.len();
        while low < high {
            let middle = low.midpoint(high);
            let is_late = match self.read_point(segments[middle]).await? {
                Some(state) if state.place == place => {
                    let catalog = Box::pin(self.read_catalog(&state)).await?;
                    let entry = catalog.relation(table).cloned();
                    let is_late = is_late(&state, entry.as_ref());
                    found[usize::from(is_late)] = entry.map(|entry| WholeTable { state, entry });
                    is_late
                }
                other => other.is_some_and(|state| state.place > place),
            };
            if is_late {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(found)
    }

    /// Returns the first point from `first` on whose later lines have the enum labels of its stamp.
    ///
    /// A label is renamed without a lock on its tables, and a line has the text from the time of its write. The server
    /// rejects a former text, unless another label has taken it. If that may be so, the transactions that were open at
    /// `first` must have ended.
    pub(crate) async fn pass_label_changes(
        &self,
        place: usize,
        segments: &[SegmentId],
        first: Option<WholeTable>,
    ) -> Result<Option<WholeTable>, Fault> {
        let Some(first) = first else { return Ok(None) };
        let table = first.entry.layout.oid;
        let stamp = &first.entry.standing;
        let then = self.layers[place].relation(table);
        let may_be_taken = stamp.may_have_swapped_labels(then.map(|entry| &entry.standing));
        let Some((_, open)) = first.state.point.as_ref().filter(|_| may_be_taken) else {
            return Ok(Some(first));
        };
        let is_late = |state: &WholeState, _: Option<&RelationEntry>| {
            let has_passed = |(_, snapshot): &(_, SnapshotIds)| snapshot.has_outlasted(open);
            state.time >= first.state.time && state.point.as_ref().is_some_and(has_passed)
        };
        let [_, mut point] =
            Box::pin(self.find_in_points(place, segments, table, &is_late)).await?;
        if let Some(point) = &mut point {
            point.entry.standing = stamp.clone();
        }
        Ok(point)
    }

    /// Returns a table's stamp in the last segment that ended before a time.
    pub async fn find_stamp_before(
        &self,
        time: Timestamp,
        table: Oid,
    ) -> Result<Option<RelationStamp>, Fault> {
        let mut segments = self
            .windows
            .iter()
            .flat_map(|window| window.segments.iter().flatten());
        let Some(last) = segments.rfind(|id| id.until < time) else {
            return Ok(None);
        };
        let mut state = SegmentState::read(self.chain.log, self.id, *last).await?;
        Ok(state
            .description
            .schema
            .relations
            .remove(&table)
            .and_then(|relation| relation.stamp))
    }

    /// Opens a table of a whole state for reading.
    pub async fn open_whole(
        &self,
        table: &WholeTable,
    ) -> Result<Availability<Arc<TableReader>>, Fault> {
        self.open_keys(table, None).await
    }

    /// Like [`Self::open_whole`], for a reader that needs only the rows with `keys`.
    pub(crate) async fn open_keys(
        &self,
        table: &WholeTable,
        keys: Option<KeySet>,
    ) -> Result<Availability<Arc<TableReader>>, Fault> {
        let oid = table.entry.layout.oid;
        let mut states = self
            .select_whole(&table.state, &|layout| layout.oid == oid)
            .await?;
        let Some(relation) = states.state.relation(oid) else {
            let why = states.gaps.pop_first().map(|(_, why)| why);
            return Ok(Unavailable(
                why.unwrap_or_else(|| "the backup lacks its rows".to_owned()),
            ));
        };
        let table = StateTable {
            state: &states.state,
            relation,
        };
        self.row_lookup()
            .open_keys(table, keys)
            .await
            .map(Available)
    }

    pub fn row_lookup(&self) -> RowLookup<'_> {
        RowLookup {
            scratch_dirs: self.chain.scratch_dirs,
            layer_reader: self.chain.layer_reader,
        }
    }

    pub async fn open_table(
        &self,
        state: &DatabaseState,
        relation: &SelectedRelation,
    ) -> Result<Arc<TableReader>, Fault> {
        let chain = self.chain;
        TableReader::open(
            state,
            relation,
            None,
            chain.scratch_dirs,
            chain.layer_reader,
        )
        .await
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
        let place = self
            .layers
            .iter()
            .rposition(|layer| is_base(&layer.catalog));
        Ok(place.map(|place| WholeState {
            time: point.time,
            end: WalPosition(point.end),
            place,
            point: Some((segment, details.snapshot)),
        }))
    }
}
