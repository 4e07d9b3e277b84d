//! Lists the part of a chain's collected log that a restore needs.

use holdfast_collection::CollectionStore;
use holdfast_format::{Chain, DatabaseRun, Manifest, PointRequest};
use holdfast_types::{Fault, Hlc, LogPoint, MemberName, RelationId, SegmentId, Target, Timestamp};

use super::members::chosen_members;
use super::request::RestoreRequest;
use crate::collected_log::runs_after;
use crate::core::{MANY_CALLS_TIMEOUT, bounded_by};

/// Lists the log that [`Chain::choose_point`] needs for a request.
pub(super) async fn list_for(
    store: &CollectionStore,
    chain: &Chain,
    parsed: &RestoreRequest,
    request: &PointRequest,
) -> Result<Vec<DatabaseRun>, Fault> {
    if !parsed.reads_log {
        return Ok(Vec::new());
    }
    let Some(base) = chain.log_base(request) else {
        return Ok(Vec::new());
    };
    match request {
        PointRequest::Time(time) => list(store, base, parsed, None, Some(time.wall)).await,
        PointRequest::Lsn(member, _) => list(store, base, parsed, Some(member), None).await,
        PointRequest::End | PointRequest::Latest => list(store, base, parsed, None, None).await,
    }
}

/// Finds the log between the layer that ends at `end` and the next one. The source restores as much
/// of it as covers the target. Returns `None` if there is none.
pub(super) async fn after_layer(
    store: &CollectionStore,
    chain: &Chain,
    parsed: &RestoreRequest,
    end: Hlc,
) -> Result<Option<LogPoint>, Fault> {
    let layers = || chain.all_layers().map(|layer| &layer.manifest);
    let Some(base) = layers().find(|layer| layer.end == end && layer.kind.is_logged()) else {
        return Ok(None);
    };
    let next = layers()
        .find(|layer| layer.end > end)
        .map(|layer| layer.end.wall);
    let runs = list(store, base, parsed, None, next).await?;
    let last = |run: DatabaseRun| {
        let reaches = |id: &&SegmentId| next.is_some_and(|next| id.until >= next);
        let segment = *run.segments.iter().find(reaches).or(run.segments.last())?;
        Some((run.member, run.database, segment))
    };
    let segments: Vec<_> = runs.into_iter().filter_map(last).collect();
    Ok((!segments.is_empty()).then(|| log_point(segments, parsed, true)))
}

/// Lists the log after a layer for the databases that are restored.
async fn list(
    store: &CollectionStore,
    base: &Manifest,
    parsed: &RestoreRequest,
    only: Option<&MemberName>,
    until: Option<Timestamp>,
) -> Result<Vec<DatabaseRun>, Fault> {
    let members = match only {
        Some(member) => vec![member],
        None => chosen_members(&parsed.members),
    };
    let exclude = parsed.options.exclude.read()?;
    let is_restored =
        |database: &str| parsed.target.has_database(database) && !exclude.has_database(database);
    let is_wanted = |member: &MemberName, database: Option<&str>| {
        database.is_none_or(is_restored) && (members.is_empty() || members.contains(&member))
    };
    let what = format!("listing the collected log in {}", parsed.collection);
    let listing = runs_after(store, base, is_wanted, until);
    bounded_by(MANY_CALLS_TIMEOUT, what, listing).await
}

pub(super) fn log_point(
    segments: Vec<(MemberName, RelationId, SegmentId)>,
    parsed: &RestoreRequest,
    is_upper_bound: bool,
) -> LogPoint {
    let patterns = match &parsed.target {
        Target::Tables(names) => names
            .iter()
            .filter(|name| name.is_pattern())
            .cloned()
            .collect(),
        Target::Source | Target::Databases(_) => Vec::new(),
    };
    LogPoint {
        segments,
        patterns,
        is_upper_bound,
        is_growing: false,
    }
}
