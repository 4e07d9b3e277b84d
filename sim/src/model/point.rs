//! Makes the model's complete points: under one snapshot, it stores the tables that the log lacks.
//!
//! The model's commits become visible in commit order. A snapshot is therefore a position in the
//! log, which often lies well before the log's end.

use async_trait::async_trait;
use holdfast_postgres::server::layout::{Oid, WalPosition};
use holdfast_source::{LayerReader, PointAttempt, PointMaker, PointSink};
use holdfast_types::{CompletePoint, Fault};
use rand::RngExt;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use super::catalog::{Catalog, decode, encode};
use super::client::{ModelClient, generator};
use super::follow::{Definitions, is_covered};
use super::log::Write;
use super::rows::ModelRow;
use crate::mutant::Mutant;

/// The number of a table's copies at which a new one replaces them all.
const MAX_COPIES: usize = 4;
/// The fraction of statements that are slow, so that only a later segment can name the point.
const SLOW_STATEMENTS: f64 = 0.2;
/// The duration of a slow statement, in milliseconds.
const SLOW_MILLIS: RangeInclusive<u64> = 200..=1_500;

/// The model's record of a complete point.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PointDetails {
    /// The end of the layer that the point continues.
    pub(super) base_end: WalPosition,
    /// The position of the first commit that the snapshot does not see.
    pub(super) visible_end: WalPosition,
    pub(super) definitions: Definitions,
    /// The objects with the copies of each scanned table, oldest first.
    pub(super) copies: BTreeMap<Oid, Vec<String>>,
}

/// The result of one scan of a table.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TableCopy {
    /// The keys of all rows. They stand for the addresses that a real scan stores.
    pub(super) live: BTreeSet<u64>,
    /// The rows that the earlier copies lack.
    pub(super) rows: BTreeMap<u64, ModelRow>,
}

/// Makes the complete points of a model server's only database.
pub(super) struct ModelPointMaker {
    client: ModelClient,
    rng: StdRng,
    /// The point whose copies the next one continues. Another worker may have made it.
    previous: Option<CompletePoint>,
}

impl ModelPointMaker {
    pub(super) fn new(client: ModelClient, previous: Option<CompletePoint>) -> Self {
        Self {
            rng: generator(&client.env),
            client,
            previous,
        }
    }

    /// Simulates a statement that is sometimes slow.
    async fn run_statement(&mut self) -> Result<(), Fault> {
        if self.rng.random_bool(SLOW_STATEMENTS) {
            let delay = self.rng.random_range(SLOW_MILLIS);
            tokio::time::sleep(Duration::from_millis(delay)).await;
        }
        self.client.server.gate().await
    }

    async fn make_point(
        &mut self,
        layer_reader: &dyn LayerReader,
        sink: &mut dyn PointSink,
    ) -> Result<CompletePoint, Fault> {
        let base = Catalog::read_newest(layer_reader).await?;
        let server = self.client.server.clone();
        server.gate().await?;
        let ((visible_end, time), end) = if self.client.is(Mutant::EndBeforeSnapshot) {
            let end = server.end();
            self.run_statement().await?;
            (server.take_snapshot(), end)
        } else {
            let snapshot = server.take_snapshot();
            self.run_statement().await?;
            (snapshot, server.end())
        };
        if visible_end < base.end && !self.client.is(Mutant::PointBeforeLayer) {
            let message = "a commit in the last backup is not visible yet";
            return Err(Fault::unavailable(message));
        }
        let mut details = PointDetails {
            base_end: base.end,
            visible_end,
            definitions: server.definitions_at(visible_end),
            copies: BTreeMap::new(),
        };
        for (table, entry) in &base.tables {
            if !is_covered(entry, &details.definitions) {
                self.run_statement().await?;
                let copies = self.scan_table(*table, &details, sink).await?;
                details.copies.insert(*table, copies);
            }
        }
        let point = CompletePoint {
            time,
            end: end.0,
            details: encode(&details)?.into(),
        };
        self.previous = Some(point.clone());
        Ok(point)
    }

    /// Stores a table's rows under a point's snapshot. Returns the copies that add up to them.
    async fn scan_table(
        &self,
        table: Oid,
        point: &PointDetails,
        sink: &mut dyn PointSink,
    ) -> Result<Vec<String>, Fault> {
        let server = &self.client.server;
        let mut rows = if !server.is_emptied_since(table, point.visible_end) {
            let mut tables = server.at(point.visible_end);
            tables.remove(&table).unwrap_or_default()
        } else if self.client.is(Mutant::ScanIgnoresNewFile) {
            BTreeMap::new()
        } else {
            let message = format!("table {table} was truncated or rewritten after the snapshot");
            return Err(Fault::unavailable(message));
        };
        let live = rows.keys().copied().collect();
        let mut copies = Vec::new();
        if let Some((earlier, since)) = self.find_copies(table, point)? {
            let written = self.find_written_keys(table, since..point.visible_end);
            rows.retain(|key, _| written.contains(key));
            copies = earlier;
        }
        copies.push(sink.put(encode(&TableCopy { live, rows })?.into()).await?);
        Ok(copies)
    }

    /// Returns the previous point's copies of a table if `point` can continue them, and the
    /// position of the first commit that they lack.
    fn find_copies(
        &self,
        table: Oid,
        point: &PointDetails,
    ) -> Result<Option<(Vec<String>, WalPosition)>, Fault> {
        let Some(previous) = &self.previous else {
            return Ok(None);
        };
        let mut details: PointDetails = decode(&previous.details)?;
        let since = if self.client.is(Mutant::ScanByPosition) {
            WalPosition(previous.end)
        } else {
            details.visible_end
        };
        let has_same_columns = details.definitions.get(&table) == point.definitions.get(&table);
        let copies = details.copies.remove(&table);
        let copies = copies.filter(|copies| has_same_columns && copies.len() < MAX_COPIES);
        Ok(copies.map(|copies| (copies, since)))
    }

    /// Returns the keys of the rows that the commits in a window wrote. A real scan knows these
    /// rows by their `xmin`.
    fn find_written_keys(&self, oid: Oid, window: Range<WalPosition>) -> BTreeSet<u64> {
        let records = self.client.server.records(window);
        let writes = records.iter().flat_map(|record| &record.writes);
        writes
            .filter_map(|write| match write {
                Write::Put { table, key, .. } if *table == oid => Some(*key),
                _ => None,
            })
            .collect()
    }
}

#[async_trait]
impl PointMaker for ModelPointMaker {
    async fn make(
        &mut self,
        layer_reader: &dyn LayerReader,
        sink: &mut dyn PointSink,
    ) -> PointAttempt {
        let began = self.client.env.clock.monotonic();
        let previous = self.previous.as_ref().map(|point| point.details.clone());
        let point = self.make_point(layer_reader, sink).await;
        PointAttempt {
            is_unchanged: point
                .as_ref()
                .is_ok_and(|point| Some(&point.details) == previous.as_ref()),
            point,
            cost: self.client.env.clock.monotonic().saturating_sub(began),
            schema_cost: Duration::ZERO,
            advice: None,
            is_spoilt: false,
            remedies: None,
        }
    }
}
