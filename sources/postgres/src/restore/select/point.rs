//! Restores a complete point.
//!
//! The point's catalog becomes the last layer. It continues the tables that the log covers, with
//! the transactions that its snapshot sees. All other tables have only the rows that it scanned.

use crate::server::plugin::Plugin;
use bytes::Bytes;
use holdfast_source::{LayerReader, POINT_LAYER};
use holdfast_types::{CompletePoint, ErrorCode, Fault, RowSum, SegmentId, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::choice::choose_again;
use super::instant::before;
use super::log::LogRestore;
use super::logged_state::{LogEnd, LoggedState, LoggedVersions};
use super::skipped_objects::SkippedObjects;
use super::unknown_objects::UnknownObjects;
use super::{LayerCatalog, SelectedDatabase, TargetDatabase};
use crate::layer::catalog::{Content, DatabaseCatalog, RelationEntry, from_json};
use crate::layer::gaps::ALTERED;
use crate::layer::point::{Piece, PointContents, PointDetails};
use crate::layer::scanned_rows::{Address, LiveRows};
use crate::log::changes::{CarriedColumns, ChangePosition, ChangeStream};
use crate::log::fold::{Entry, Fold, Op, Version};
use crate::log::key::Key;
use crate::server::layout::{Oid, WalPosition};
use crate::server::tuple::Tuple;
use holdfast_env::Env;

/// The bytes of a point's objects that are kept in memory. Many small tables share one.
const CACHED_BYTES: usize = 64 << 20;

/// A complete point that has all that is restored from a database.
pub(super) struct UsablePoint {
    pub(super) time: Timestamp,
    /// The number of the database's layers that it continues.
    pub(super) layers: usize,
    end: WalPosition,
    details: PointDetails,
    pub(super) layer: LayerCatalog,
    pub(super) into: TargetDatabase,
    /// The log from the end of those layers.
    segments: Vec<SegmentId>,
}

/// Whether the point that a segment names can be used. If not, on which side those lie that can.
pub(super) enum Probe {
    TooEarly,
    Usable(Box<UsablePoint>),
    TooLate,
}

impl LogRestore<'_> {
    /// Finds the last usable point after the end of a database's newest layer.
    pub(super) async fn find_point(
        &self,
        selected: &SelectedDatabase,
    ) -> Result<Option<Box<UsablePoint>>, Fault> {
        let base = &selected.newest()?.catalog;
        let database = base.relation_id(Oid(0));
        let last = self.log.point_segment(database);
        let Some(last) = last.filter(|last| last.timeline == base.timeline) else {
            return Ok(None);
        };
        let segments = match self.probe(selected, last).await? {
            Probe::TooEarly => return Ok(None),
            Probe::Usable(point) => return Ok(Some(point)),
            Probe::TooLate => self.log.segments_to(database, base.end.0, last).await?,
        };
        let (mut low, mut high, mut found) = (0, segments.len(), None);
        while low < high {
            let middle = low.midpoint(high);
            match self.probe(selected, segments[middle]).await? {
                Probe::TooEarly => low = middle + 1,
                Probe::Usable(point) => (low, found) = (middle + 1, Some(point)),
                Probe::TooLate => high = middle,
            }
        }
        Ok(found)
    }

    pub(super) async fn probe(
        &self,
        selected: &SelectedDatabase,
        segment: SegmentId,
    ) -> Result<Probe, Fault> {
        let base = &selected.newest()?.catalog;
        let database = base.relation_id(Oid(0));
        let point = self.log.point(database, segment).await?;
        let Some(CompletePoint { time, end, details }) = point.filter(|it| it.time > base.ended_at)
        else {
            return Ok(Probe::TooEarly);
        };
        let details = PointDetails::decode(&details)?;
        if self
            .requested_time()
            .is_some_and(|requested| time > requested)
            || details.base_end > base.end
        {
            return Ok(Probe::TooLate);
        }
        let is_continued = |layer: &LayerCatalog| {
            (layer.catalog.timeline, layer.catalog.end) == (base.timeline, details.base_end)
        };
        let Some(place) = selected.layers.iter().rposition(is_continued) else {
            return Ok(Probe::TooEarly);
        };
        let segments = (self.log.segments_to(database, details.base_end.0, segment)).await?;
        if segments.last().map_or(details.base_end.0, |last| last.end) < end {
            return Ok(Probe::TooLate);
        }
        let catalog = self
            .layer_reader
            .blob(POINT_LAYER, &details.catalog)
            .await?;
        let layer = LayerCatalog::new(POINT_LAYER, DatabaseCatalog::decode(&catalog)?);
        let into = match choose_again(self.restore, selected, &layer) {
            Ok(into) => into,
            Err(fault) if matches!(fault.code, ErrorCode::NotFound | ErrorCode::NotCovered) => {
                return Ok(Probe::TooLate);
            }
            Err(fault) => return Err(fault),
        };
        Ok(Probe::Usable(Box::new(UsablePoint {
            time,
            layers: place + 1,
            end: WalPosition(end),
            details,
            layer,
            into,
            segments,
        })))
    }

    /// Adds a point to the database as a layer, unless the log turns out to have `gaps`.
    pub(super) async fn apply_point(
        &self,
        selected: &mut SelectedDatabase,
        mut point: UsablePoint,
        gaps: &mut UnknownObjects,
    ) -> Result<(), Fault> {
        let (restore, details) = (self.restore, point.details);
        let contents = self
            .layer_reader
            .blob(POINT_LAYER, &details.contents)
            .await?;
        let contents: PointContents = from_json(&contents)?;
        let without = SkippedObjects::find(restore, &point.layer, &point.into, self.layer_reader);
        selected.without = without.await?;
        selected.into = point.into;
        selected.layers.truncate(point.layers);
        let database = point.layer.catalog.relation_id(Oid(0));
        selected.layers.push(point.layer);

        if !restore.options.reads_rows() {
            point.segments.clear();
        }
        let mut logged = selected.restored_entries()?;
        logged.retain(|entry| entry.content.continues());
        let layouts = logged.iter().map(|entry| Arc::new(entry.layout.clone()));
        let stored = self.log.changes(database, point.segments);
        let window = details.base_end..point.end;
        let mut stream = ChangeStream::of_snapshot(stored, window, details.snapshot, layouts);
        let base = before(&selected.layers)?;
        let is_counted = base.catalog.plugin() == Plugin::TestDecoding;
        for RelationEntry {
            layout, content, ..
        } in logged
        {
            if let (Content::Carried { added }, Some(then)) = (content, base.relation(layout.oid)) {
                stream.carry(
                    layout.oid,
                    CarriedColumns::new(&then.layout, layout, added.clone()),
                );
            }
        }
        restore.steps.begin("reading the collected log", 0, 0);
        let versions = LoggedVersions::read(self.scratch_dirs.take().await?, &mut stream).await?;
        let changes = versions.fold_until(point.end).await?;
        restore.steps.clear();

        let newest = selected.newest()?;
        for entry in changes.reshaped().filter_map(|oid| newest.relation(oid)) {
            gaps.add(
                &newest.catalog.facts.name,
                &entry.layout.display_name(),
                ALTERED,
            );
        }
        if let Some(LayerCatalog { catalog, .. }) = selected.layers.last_mut() {
            changes.record_in(catalog, is_counted);
            catalog.end = point.end;
            catalog.large_objects = contents.large_objects.clone();
        }
        selected.upto = Some(point.end);
        let end = LogEnd::Point(Box::new(RestoredPoint {
            time: point.time,
            sums: details.sums,
            contents,
            cached: Mutex::default(),
        }));
        selected.log = Some(Arc::new(LoggedState { changes, end }));
        Ok(())
    }
}

/// The complete point that a database is restored to.
#[derive(Debug)]
pub(crate) struct RestoredPoint {
    pub(crate) time: Timestamp,
    /// The sums of a few tables, which the server's own rows gave.
    pub(crate) sums: BTreeMap<Oid, RowSum>,
    pub(crate) contents: PointContents,
    /// The objects that were read last, with their numbers.
    cached: Mutex<VecDeque<(u32, Bytes)>>,
}

/// What orders the rows of a scanned table.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RowOrder {
    Address,
    /// The columns with these indexes, which must be unique.
    Columns(&'static [usize]),
}

impl RestoredPoint {
    pub(crate) fn has_scanned_rows(&self, table: Oid) -> bool {
        (self.contents.tables.get(&table)).is_some_and(|table| table.rows > 0)
    }

    /// Adds the rows of a table to a fold of last versions, if the point scanned it.
    ///
    /// # Errors
    /// `Corrupted` if its copies do not add up, a failing disk, or the layer reader's error.
    pub(crate) async fn fold_rows(
        &self,
        env: &Env,
        (relation, columns, order): (Oid, usize, RowOrder),
        mut fold: Fold,
        layer_reader: &dyn LayerReader,
    ) -> Result<Fold, Fault> {
        let Some(table) = self.contents.tables.get(&relation) else {
            return Ok(fold);
        };
        let mut live = LiveRows::default();
        for copy in table.copies.iter().rev() {
            for piece in &copy.pieces {
                let bytes = self.read_piece(piece, layer_reader).await?;
                let work = move || {
                    let put = |address, row: &[u8]| {
                        fold.put(make_entry(relation, columns, order, address, row)?)
                    };
                    live.feed(&bytes, put).map(|()| (live, fold))
                };
                (live, fold) = env.blocking(work).await?;
            }
            live.end_copy(&copy.ranges)?;
        }
        if live.count == table.rows {
            return Ok(fold);
        }
        Err(Fault::corrupted(format!(
            "the complete point of {} has {} rows of a table that had {}",
            self.time, live.count, table.rows
        ))
        .hint("restore an earlier time"))
    }

    async fn read_piece(
        &self,
        piece: &Piece,
        layer_reader: &dyn LayerReader,
    ) -> Result<Bytes, Fault> {
        let malformed = || Fault::corrupted("a complete point names rows that it does not have");
        let object = match self.find_cached(piece.object) {
            Some(object) => object,
            None => {
                let name = self
                    .contents
                    .objects
                    .get(&piece.object)
                    .ok_or_else(malformed)?;
                let object = layer_reader.blob(POINT_LAYER, name).await?;
                self.cache(piece.object, object.clone());
                object
            }
        };
        let bytes = object.get(piece.bytes.clone()).ok_or_else(malformed)?;
        Ok(object.slice_ref(bytes))
    }

    fn find_cached(&self, number: u32) -> Option<Bytes> {
        let cached = self.cached.lock();
        let found = cached.iter().find(|(own, _)| *own == number);
        found.map(|(_, object)| object.clone())
    }

    fn cache(&self, number: u32, object: Bytes) {
        let mut cached = self.cached.lock();
        cached.push_back((number, object));
        let mut bytes: usize = cached.iter().map(|(_, object)| object.len()).sum();
        while bytes > CACHED_BYTES
            && let Some((_, oldest)) = cached.pop_front()
        {
            bytes -= oldest.len();
        }
    }
}

fn make_entry(
    relation: Oid,
    columns: usize,
    order: RowOrder,
    address: Address,
    row: &[u8],
) -> Result<Entry, Fault> {
    let row = Tuple::parse(Bytes::copy_from_slice(row), columns)?;
    let key = match order {
        RowOrder::Address => Key::join(&[Some(&address.0)])?,
        RowOrder::Columns(columns) => Key::of(&row, columns)?,
    };
    Ok(Entry {
        version: Version {
            relation,
            key,
            position: ChangePosition::default(),
        },
        op: Op::Put { row, origin: None },
    })
}
