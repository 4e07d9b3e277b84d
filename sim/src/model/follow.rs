//! Follows the model's log, and reads what was collected.
//!
//! A segment holds log records as JSON, without the writes to tables that have no key. Its
//! description names the transaction that last changed each table's definition.

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_postgres::server::layout::{Oid, WalPosition};
use holdfast_source::{
    LayerReader, LogFollower, LogReader, LogRound, LogSink, LoggedFollow, PointMaker,
};
use holdfast_types::{CompletePoint, ErrorCode, Fault, HoldId, Position, SegmentId};
use std::collections::BTreeMap;
use std::ops::Range;

use super::catalog::{Catalog, TableEntry, decode, encode, relation_id};
use super::client::ModelClient;
use super::log::{LogRecord, apply};
use super::point::ModelPointMaker;
use super::rows::{ModelRow, ModelRows};
use super::server::ModelServer;

/// The transaction that last changed each table's definition.
pub(super) type Definitions = BTreeMap<Oid, u32>;

/// Returns whether the log restores a table of a layer, given the definitions at the log's end.
pub(super) fn is_covered(entry: &TableEntry, definitions: &Definitions) -> bool {
    entry.layout.is_tracked() && definitions.get(&entry.layout.oid) == Some(&entry.definition)
}

/// Follows the only database of a model server.
pub(super) struct ModelFollower {
    client: ModelClient,
    hold: HoldId,
    /// The end of the previous round.
    position: WalPosition,
    /// The tables of the chain's newest layer.
    tables: Vec<TableEntry>,
}

impl ModelFollower {
    pub(super) async fn start(
        client: &ModelClient,
        follow: &LoggedFollow,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        client.server.gate().await?;
        if client.server.confirmed(follow.hold)? > WalPosition(follow.start) {
            let message = "the slot no longer has the changes from the start";
            return Err(Fault::new(ErrorCode::HistoryGone, message));
        }
        let mut follower = Self {
            client: client.clone(),
            hold: follow.hold,
            position: WalPosition(follow.start),
            tables: Vec::new(),
        };
        follower.rebase(layer_reader).await?;
        Ok(follower)
    }

    /// Returns the commits from the previous round's end, with their writes to published tables.
    fn read_published(&self, end: WalPosition) -> Vec<LogRecord> {
        let layouts = || self.tables.iter().map(|entry| &entry.layout);
        let is_published =
            |table| layouts().any(|layout| layout.oid == table && layout.is_tracked());
        let mut records = self.client.server.records(self.position..end);
        records.retain_mut(|record| {
            record.writes.retain(|write| is_published(write.table()));
            !record.writes.is_empty()
        });
        records
    }
}

#[async_trait]
impl LogFollower for ModelFollower {
    async fn rebase(&mut self, layer_reader: &dyn LayerReader) -> Result<(), Fault> {
        let catalog = Catalog::read_newest(layer_reader).await?;
        self.tables = catalog.tables.into_values().collect();
        Ok(())
    }

    fn point_maker(&self, previous: Option<CompletePoint>) -> Option<Box<dyn PointMaker>> {
        Some(Box::new(ModelPointMaker::new(
            self.client.clone(),
            previous,
        )))
    }

    async fn collect(&mut self, sink: &mut dyn LogSink) -> Result<LogRound, Fault> {
        self.client.server.gate().await?;
        let until = self.client.server.clock();
        let end = self.client.server.end();
        self.client.server.gate().await?;
        if self.client.server.confirmed(self.hold)? > self.position {
            let message = "another follower or a newer layer has advanced the slot";
            return Err(Fault::unavailable(message));
        }
        let records = self.read_published(end);
        for record in &records {
            sink.write(encode(record)?.into()).await?;
        }
        self.position = end;
        let definitions = self.client.server.definitions_at(end);
        let uncovered = (self.tables.iter()).filter(|entry| !is_covered(entry, &definitions));
        let gap = |entry: &TableEntry| (entry.layout.name.clone(), "not in the log".to_owned());
        Ok(LogRound {
            is_costly: false,
            is_hurried: false,
            is_idle: false,
            spoilt_until: None,
            end: end.0,
            until,
            is_behind: false,
            is_quiet: records.is_empty(),
            description: encode(&definitions)?.into(),
            details: Bytes::new(),
            gaps: uncovered.clone().map(gap).collect(),
            dropped: Vec::new(),
            large_changes: Vec::new(),
            open_transaction: None,
            needs_layer: uncovered.clone().any(|entry| entry.layout.is_tracked()),
        })
    }

    async fn confirm(&mut self, end: u64) -> Result<(), Fault> {
        self.client.server.gate().await?;
        self.client
            .server
            .confirm_followed(self.hold, WalPosition(end));
        Ok(())
    }
}

/// Reads the commits of a window from segments, which may overlap.
async fn read(
    log: &dyn LogReader,
    segments: Vec<SegmentId>,
    window: Range<WalPosition>,
) -> Result<Vec<LogRecord>, Fault> {
    let chunks = log.changes(relation_id(Oid(0)), segments);
    let bytes = chunks.try_collect::<Vec<Bytes>>().await?.concat();
    parse_records(&bytes, window)
}

/// Parses stored commits, and keeps each one of a window once.
pub(super) fn parse_records(
    bytes: &[u8],
    mut window: Range<WalPosition>,
) -> Result<Vec<LogRecord>, Fault> {
    let mut records = Vec::new();
    for record in serde_json::Deserializer::from_slice(bytes).into_iter::<LogRecord>() {
        let record = record.map_err(|error| Fault::corrupted(error.to_string()))?;
        if window.contains(&record.commit) {
            window.start = record.commit.plus(1);
            records.push(record);
        }
    }
    Ok(records)
}

/// Returns the commits of an incremental's window: first those that were collected, and then the
/// rest from the slot.
pub(super) async fn take_over(
    server: &ModelServer,
    log: &dyn LogReader,
    hold: HoldId,
    mut window: Range<WalPosition>,
) -> Result<Vec<LogRecord>, Fault> {
    let mut records = Vec::new();
    while !window.is_empty() {
        // All log that the slot has released by now must be in the listing.
        let released = server.confirmed(hold)?;
        let segments = log.segments(relation_id(Oid(0)), 0, window.start.0).await?;
        let reached = segments
            .last()
            .map_or(window.start, |last| WalPosition(last.end));
        if reached < released {
            let seen = format!("hold {hold} was moved to {released}; the log ends at {reached}");
            server.violated(seen.clone());
            return Err(Fault::new(ErrorCode::HistoryGone, seen));
        }
        records.extend(read(log, segments, window.clone()).await?);
        window.start = reached;
        if server.confirmed(hold)? <= reached {
            records.extend(server.records(window));
            break;
        }
    }
    Ok(records)
}

/// The collected log between a restore's newest layer and its restore point.
#[derive(Debug)]
pub(super) struct CollectedCommits {
    records: Vec<LogRecord>,
    definitions: Definitions,
    /// The exclusive end of the restore.
    pub(super) end: WalPosition,
}

impl CollectedCommits {
    /// Reads the commits from `start` to the restore point. Returns `None` if some are missing.
    pub(super) async fn read(
        log: &dyn LogReader,
        start: WalPosition,
        as_of: Option<Position>,
    ) -> Result<Option<Self>, Fault> {
        let database = relation_id(Oid(0));
        let segments = log.segments(database, 0, start.0).await?;
        let reached = segments.last().map(|last| last.end);
        let last = log.last_segment(database);
        let Some(last) = last.filter(|last| reached >= Some(last.end)) else {
            return Ok(None);
        };
        let (description, _) = log.description(database, last).await?;
        let mut records = read(log, segments, start..WalPosition(last.end)).await?;
        let is_later = |record: &&LogRecord| match as_of {
            Some(Position::Hlc(at)) => record.time > at.wall,
            Some(Position::Lsn(at)) => record.commit.0 >= at.lsn,
            _ => false,
        };
        let later = records.iter().find(is_later);
        let end = later.map_or(WalPosition(last.end), |record| record.commit);
        records.retain(|record| record.commit < end);
        Ok(Some(Self {
            records,
            definitions: decode(&description)?,
            end,
        }))
    }

    /// Reads the commits of a window. `definitions` are those at its end.
    pub(super) async fn read_window(
        log: &dyn LogReader,
        segments: Vec<SegmentId>,
        window: Range<WalPosition>,
        definitions: Definitions,
    ) -> Result<Self, Fault> {
        Ok(Self {
            end: window.end,
            records: read(log, segments, window).await?,
            definitions,
        })
    }

    /// Returns whether the log restores a table of the newest layer.
    pub(super) fn covers(&self, entry: &TableEntry) -> bool {
        is_covered(entry, &self.definitions)
    }

    /// Applies the commits to a table's rows at the end of the newest layer.
    pub(super) fn replay(
        &self,
        table: Oid,
        rows: BTreeMap<u64, ModelRow>,
    ) -> BTreeMap<u64, ModelRow> {
        let mut tables = ModelRows::from([(table, rows)]);
        let writes = self.records.iter().flat_map(|record| &record.writes);
        for write in writes.filter(|write| write.table() == table) {
            apply(&mut tables, write);
        }
        tables.remove(&table).unwrap_or_default()
    }
}
