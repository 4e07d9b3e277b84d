//! The state at a complete point.
//!
//! The point's catalog becomes the last layer. It continues the tables that the log covers, with
//! the transactions that its snapshot sees. All other tables have only the rows that it scanned.

use bytes::Bytes;
use holdfast_env::Env;
use holdfast_postgres_layer::catalog::{DatabaseCatalog, from_json};
use holdfast_postgres_layer::lineage::{LayerCatalog, broken};
use holdfast_postgres_layer::point::{Piece, PointContents, PointDetails};
use holdfast_postgres_layer::scanned_rows::{Address, LiveRows};
use holdfast_postgres_log::changes::{ChangePosition, ChangeStream};
use holdfast_postgres_log::fold::{Fold, FoldEntry, Op, Version};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_source::{LayerReader, POINT_LAYER};
use holdfast_types::{CompletePoint, Fault, RowSum, SegmentId, Timestamp};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::DatabaseState;
use crate::logged_state::{LogEnd, LoggedChanges, LoggedVersions};
use crate::moment::ChainReader;

/// The bytes of a point's objects that are kept in memory. Many small tables share one.
const CACHED_BYTES: usize = 64 << 20;

/// A complete point that continues a state's layers.
pub struct StoredPoint {
    pub time: Timestamp,
    /// The number of the database's layers that it continues.
    pub layers: usize,
    end: WalPosition,
    details: PointDetails,
    pub layer: LayerCatalog,
    /// The log from the end of those layers.
    segments: Vec<SegmentId>,
}

/// The changes that lead to a point, before they become a part of a state.
pub struct FoldedPoint {
    point: StoredPoint,
    changes: LoggedChanges,
}

impl FoldedPoint {
    /// The point's catalog.
    pub fn layer(&self) -> &LayerCatalog {
        &self.point.layer
    }

    /// Returns the tables whose rows are unknown, because their changes do not fit them.
    pub fn reshaped(&self) -> impl Iterator<Item = Oid> {
        self.changes.reshaped()
    }

    /// Returns which points cannot be restored, if this one has such tables.
    pub fn find_unusable(&self) -> Option<UnusablePoints> {
        Some(UnusablePoints {
            time: self.point.time,
            catalog: self.point.details.catalog.clone(),
            commit: self.changes.find_first_reshaped()?,
        })
    }
}

/// The points from a time on, and the earlier ones that read the same change in the same way.
#[derive(Debug, Clone)]
pub struct UnusablePoints {
    time: Timestamp,
    /// The catalog of the point of that time. Only consecutive points share one.
    catalog: String,
    /// The first commit whose changes do not fit that catalog.
    commit: WalPosition,
}

impl UnusablePoints {
    pub fn contains(&self, point: &StoredPoint) -> bool {
        point.time >= self.time || point.details.catalog == self.catalog && point.end > self.commit
    }
}

/// Whether the point that a segment names can be used. If not, on which side those lie that can.
pub enum Probe<T> {
    TooEarly,
    Usable(Box<T>),
    TooLate,
}

impl DatabaseState {
    /// Reads the point that a segment names, if it lies between the newest layer and `latest`.
    pub async fn probe_point(
        &self,
        chain: ChainReader<'_>,
        segment: SegmentId,
        latest: Option<Timestamp>,
    ) -> Result<Probe<StoredPoint>, Fault> {
        let base = &self.newest()?.catalog;
        let database = base.relation_id(Oid(0));
        let point = chain.log.point(database, segment).await?;
        let Some(CompletePoint { time, end, details }) =
            point.filter(|point| point.time > base.ended_at)
        else {
            return Ok(Probe::TooEarly);
        };
        let details = PointDetails::decode(&details)?;
        if latest.is_some_and(|latest| time > latest) || details.base_end > base.end {
            return Ok(Probe::TooLate);
        }
        let is_continued = |layer: &LayerCatalog| {
            (layer.catalog.timeline, layer.catalog.end) == (base.timeline, details.base_end)
        };
        let Some(place) = self.layers.iter().rposition(is_continued) else {
            return Ok(Probe::TooEarly);
        };
        let segments = chain
            .log
            .segments_to(database, details.base_end.0, segment)
            .await?;
        if segments.last().map_or(details.base_end.0, |last| last.end) < end {
            return Ok(Probe::TooLate);
        }
        let catalog = chain
            .layer_reader
            .blob(POINT_LAYER, &details.catalog)
            .await?;
        // The hold says which plugin wrote the log, and the points of release 0.3.0 lack it.
        let catalog = DatabaseCatalog {
            hold: base.hold.clone(),
            ..DatabaseCatalog::decode(&catalog)?
        };
        Ok(Probe::Usable(Box::new(StoredPoint {
            time,
            layers: place + 1,
            end: WalPosition(end),
            details,
            layer: LayerCatalog::new(POINT_LAYER, catalog),
            segments,
        })))
    }

    /// Folds the changes of some tables up to a point. Without `reads_rows`, it reads none.
    pub async fn fold_point(
        &self,
        chain: ChainReader<'_>,
        mut point: StoredPoint,
        tables: &BTreeSet<Oid>,
        reads_rows: bool,
    ) -> Result<FoldedPoint, Fault> {
        let base = self.layers.iter().take(point.layers).next_back();
        let base = base.ok_or_else(|| broken("a complete point has no layer"))?;
        if !reads_rows {
            point.segments.clear();
        }
        if let Some(known) = &self.known {
            known.skip_segments(&mut point.segments);
        }
        let entries = tables.iter().filter_map(|oid| point.layer.relation(*oid));
        let logged: Vec<_> = entries.filter(|entry| entry.content.continues()).collect();
        let layouts = logged.iter().map(|entry| Arc::new(entry.layout.clone()));
        let segments = std::mem::take(&mut point.segments);
        let stored = chain
            .log
            .changes(base.catalog.relation_id(Oid(0)), segments);
        let window = point.details.base_end..point.end;
        let snapshot = point.details.snapshot.clone();
        let mut stream = ChangeStream::of_snapshot(stored, window, snapshot, layouts);
        stream.skip_known(self.known_commits());
        for entry in logged {
            let layout = &entry.layout;
            if let Some(then) = base.relation(layout.oid)
                && let Some(columns) = entry.content.carry_columns(&then.layout, layout)
            {
                stream.carry(layout.oid, columns);
            }
        }
        let versions = LoggedVersions::read(chain.scratch_dirs.take().await?, &mut stream).await?;
        let changes = versions.fold_until(point.end).await?;
        Ok(FoldedPoint { point, changes })
    }

    /// Moves the state to a folded point.
    pub async fn add_point(
        &mut self,
        layer_reader: &dyn LayerReader,
        FoldedPoint { mut point, changes }: FoldedPoint,
    ) -> Result<(), Fault> {
        let details = point.details;
        let contents = layer_reader.blob(POINT_LAYER, &details.contents).await?;
        let mut contents: PointContents = from_json(&contents)?;
        details.update_sequences(&mut contents.sequences);
        self.layers.truncate(point.layers);
        let base = self.newest()?;
        let catalog = &mut point.layer.catalog;
        changes.record_in(catalog, !base.catalog.plugin().needs_publication());
        catalog.end = point.end;
        catalog.large_objects = contents.large_objects.clone();
        let end = LogEnd::Point(Box::new(RestoredPoint {
            time: point.time,
            sums: details.sums,
            contents,
            doubted: details.doubted,
            cached: Mutex::default(),
        }));
        self.add_changes(point.layer, changes, end);
        Ok(())
    }
}

/// The complete point that a state is at.
#[derive(Debug)]
pub struct RestoredPoint {
    pub time: Timestamp,
    /// The sums of a few tables, which the server's own rows gave.
    pub sums: BTreeMap<Oid, RowSum>,
    pub contents: PointContents,
    /// See [`PointDetails::doubted`].
    pub doubted: BTreeSet<Oid>,
    /// The objects that were read last, with their names.
    cached: Mutex<VecDeque<(String, Bytes)>>,
}

/// What orders the rows of a scanned table.
#[derive(Debug, Clone, Copy)]
pub enum RowOrder {
    Address,
    /// The columns with these indexes, which must be unique.
    Columns(&'static [usize]),
}

impl RestoredPoint {
    /// Describes a moment that has the definitions of a point, and none of its rows.
    pub(crate) fn without_rows(time: Timestamp, mut contents: PointContents) -> Self {
        contents.tables.clear();
        Self {
            time,
            sums: BTreeMap::new(),
            contents,
            doubted: BTreeSet::new(),
            cached: Mutex::default(),
        }
    }

    pub fn has_scanned_rows(&self, table: Oid) -> bool {
        self.contents
            .tables
            .get(&table)
            .is_some_and(|table| table.rows > 0)
    }

    /// Adds the rows of a table to a fold of last versions, if the point scanned it.
    ///
    /// # Errors
    /// `Corrupted` if its copies do not add up, a failing disk, or the layer reader's error.
    pub async fn fold_rows(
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
                let bytes = self
                    .read_piece(piece, &self.contents.objects, layer_reader)
                    .await?;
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

    pub(crate) async fn read_piece(
        &self,
        piece: &Piece,
        names: &BTreeMap<u32, String>,
        layer_reader: &dyn LayerReader,
    ) -> Result<Bytes, Fault> {
        let malformed = || Fault::corrupted("a complete point names rows that it does not have");
        let name = names.get(&piece.object).ok_or_else(malformed)?;
        let object = match self.find_cached(name) {
            Some(object) => object,
            None => {
                let object = layer_reader.blob(POINT_LAYER, name).await?;
                self.cache(name, object.clone());
                object
            }
        };
        let bytes = object.get(piece.bytes.clone()).ok_or_else(malformed)?;
        Ok(object.slice_ref(bytes))
    }

    fn find_cached(&self, name: &str) -> Option<Bytes> {
        let cached = self.cached.lock();
        let found = cached.iter().find(|(own, _)| own == name);
        found.map(|(_, object)| object.clone())
    }

    fn cache(&self, name: &str, object: Bytes) {
        let mut cached = self.cached.lock();
        cached.push_back((name.to_owned(), object));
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
) -> Result<FoldEntry, Fault> {
    let row = Tuple::parse(Bytes::copy_from_slice(row), columns)?;
    let key = match order {
        RowOrder::Address => Key::join(&[Some(&address.0)])?,
        RowOrder::Columns(columns) => Key::of(&row, columns)?,
    };
    Ok(FoldEntry {
        version: Version {
            relation,
            key,
            position: ChangePosition::default(),
        },
        op: Op::Put { row, origin: None },
    })
}
