//! Finds and reads the last whole state before a time at which the model's log has gaps.
//!
//! The model does not compare a point's time with the requested one. The audit therefore checks the
//! choice of the coordinators.

use holdfast_postgres::server::layout::{Oid, WalPosition};
use holdfast_source::{LayerReader, LogReader, POINT_LAYER};
use holdfast_types::{Fault, SegmentId, Timestamp};
use std::collections::BTreeMap;

use super::catalog::{Catalog, decode, relation_id};
use super::client::ModelClient;
use super::follow::CollectedCommits;
use super::point::{PointDetails, TableCopy};
use super::rows::ModelRow;
use crate::mutant::Mutant;

/// The state that a restore gave instead of the requested one.
#[derive(Debug, Clone)]
pub(crate) struct EarlierState {
    /// The state's time, by the server's clock.
    pub(crate) time: Timestamp,
    /// Whether it is a complete point. Otherwise it is the end of a layer.
    pub(crate) is_point: bool,
    /// The names of the tables that the log does not cover at the requested time.
    pub(crate) gaps: Vec<String>,
}

/// A complete point that a restore may use.
#[derive(Debug)]
pub(super) struct ModelPoint {
    pub(super) time: Timestamp,
    /// The number of layers up to the one that the point continues.
    pub(super) layers: usize,
    /// The commits between that layer and the snapshot.
    pub(super) commits: CollectedCommits,
    /// The objects with the copies of each scanned table, oldest first.
    pub(super) copies: BTreeMap<Oid, Vec<String>>,
}

/// Returns the segment that names a restore's point.
async fn find_segment(
    client: &ModelClient,
    log: &dyn LogReader,
) -> Result<Option<SegmentId>, Fault> {
    let database = relation_id(Oid(0));
    Ok(match log.point_segment(database) {
        _ if client.is(Mutant::IgnoresPoints) => None,
        Some(segment) if client.is(Mutant::LaterPoint) => {
            let later = log.segments_after(database, segment).await?;
            later.first().copied().or(Some(segment))
        }
        segment => segment,
    })
}

/// Reads a restore's point, if it has one after the end of the last layer in `catalogs`.
pub(super) async fn read_point(
    client: &ModelClient,
    log: &dyn LogReader,
    catalogs: &[Catalog],
) -> Result<Option<ModelPoint>, Fault> {
    let database = relation_id(Oid(0));
    let (Some(segment), Some(newest)) = (find_segment(client, log).await?, catalogs.last()) else {
        return Ok(None);
    };
    let point = log.point(database, segment).await?;
    let Some(point) = point.filter(|point| point.time > newest.ended_at) else {
        return Ok(None);
    };
    let details: PointDetails = decode(&point.details)?;
    // A follower learns of a new layer only after a while.
    let is_continued = |catalog: &Catalog| catalog.end == details.base_end;
    let Some(layer) = catalogs.iter().rposition(is_continued) else {
        return Ok(None);
    };
    let start = details.base_end;
    let segments = log.segments_to(database, start.0, segment).await?;
    if segments.last().map_or(start.0, |last| last.end) < point.end {
        let message = format!("the log does not reach the point that {segment} names");
        return Err(Fault::corrupted(message));
    }
    let end = if client.is(Mutant::PointByPosition) {
        WalPosition(point.end)
    } else {
        details.visible_end.min(WalPosition(point.end))
    };
    let commits = CollectedCommits::read_window(log, segments, start..end, details.definitions);
    Ok(Some(ModelPoint {
        time: point.time,
        layers: layer + 1,
        commits: commits.await?,
        copies: details.copies,
    }))
}

/// Returns the rows of a scanned table, from its copies.
pub(super) async fn read_copies(
    layer_reader: &dyn LayerReader,
    copies: &[String],
) -> Result<BTreeMap<u64, ModelRow>, Fault> {
    let mut rows = BTreeMap::new();
    for name in copies {
        let copy: TableCopy = decode(&layer_reader.blob(POINT_LAYER, name).await?)?;
        rows.retain(|key, _| copy.live.contains(key));
        rows.extend(copy.rows);
    }
    Ok(rows)
}
