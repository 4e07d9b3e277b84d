//! Lists the times that a chain's collected log restores, from the collection alone.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_client::restorable_without_gap;
use holdfast_collection::{CollectionStore, DatabaseLog};
use holdfast_format::{Manifest, SegmentGaps};
use holdfast_proto::v1;
use holdfast_types::{Fault, Hlc, MemberName, RelationId, SegmentId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::follow_view::gap_view;

/// The number of databases that are listed at once.
const AT_ONCE: usize = 8;

/// The number of segments at a window's end that are tried for its gaps. A follower may already
/// have compared the last ones with the next layer.
const MAX_READS: usize = 4;

/// The start of one database's log after one layer.
struct LogWindowStart<'a> {
    layer: &'a Manifest,
    /// The end of the next layer.
    limit: Option<Timestamp>,
    member: &'a MemberName,
    database: &'a str,
    /// The position at which the log continues the layer.
    position: u64,
}

/// Returns the windows after these consecutive layers, oldest first. If any log continues a layer,
/// each of its databases has a window.
pub(super) async fn log_windows(
    store: &CollectionStore,
    layers: &[&Manifest],
) -> Result<Vec<v1::LogWindow>, Fault> {
    let mut logs: BTreeMap<(u16, RelationId), Vec<LogWindowStart<'_>>> = BTreeMap::new();
    for (number, layer) in layers.iter().enumerate() {
        for (index, member) in (0u16..).zip(&layer.members) {
            let (position, databases) = layer.logs_of(member).unwrap_or_default();
            for (id, database) in databases {
                logs.entry((index, id)).or_default().push(LogWindowStart {
                    layer,
                    limit: layers.get(number + 1).map(|next| next.ended_by().wall),
                    member: &member.name,
                    database,
                    position,
                });
            }
        }
    }
    let listings: Vec<_> = logs
        .iter()
        .map(|(log, starts)| of_database(store, *log, starts))
        .collect();
    let listings = stream::iter(listings).buffered(AT_ONCE);
    let mut windows: Vec<(Hlc, v1::LogWindow)> = listings.try_concat().await?;
    let continued = windows
        .iter()
        .filter(|(_, window)| window.end != window.start);
    let continued: BTreeSet<Hlc> = continued.map(|(layer, _)| *layer).collect();
    windows.retain(|(layer, _)| continued.contains(layer));
    windows.sort_by_key(|(layer, _)| *layer);
    Ok(windows.into_iter().map(|(_, window)| window).collect())
}

/// Returns the last time after a layer at which the log restores every object.
pub(crate) async fn log_end(
    store: &CollectionStore,
    layer: &Manifest,
) -> Result<Option<Timestamp>, Fault> {
    let windows = log_windows(store, &[layer]).await?;
    let end = |window: &v1::LogWindow| {
        restorable_without_gap(&window.end, &window.gaps, window.gaps_total)
            .max(window.complete_until.parse().ok())
    };
    let end = windows.iter().map(end).min().flatten();
    Ok(end.filter(|end| *end > layer.ended_by().wall))
}

/// Returns one database's windows, each with the end of its layer.
async fn of_database(
    store: &CollectionStore,
    (member, database): (u16, RelationId),
    starts: &[LogWindowStart<'_>],
) -> Result<Vec<(Hlc, v1::LogWindow)>, Fault> {
    let Some(first) = starts.first() else {
        return Ok(Vec::new());
    };
    let log = store.log(&first.layer.path, member, database).await?;
    let segments = match starts {
        [only] => log.run_from(only.position, only.limit).await?,
        _ => log.all_segments().await?,
    };
    let mut windows = Vec::new();
    for start in starts {
        let run = run_until(&segments, start.position, start.limit);
        let (reached, gaps, point) = read_end(&log, start.layer, &run).await?;
        let after = start.layer.ended_by().wall;
        let end = start.limit.map_or(reached, |limit| limit.min(reached));
        let window = v1::LogWindow {
            member: start.member.to_string(),
            database: start.database.to_owned(),
            complete_until: point
                .filter(|time| after < *time && *time <= end)
                .map(|time| time.to_string())
                .unwrap_or_default(),
            ..view(after, end.max(after), gaps)
        };
        windows.push((start.layer.end, window));
    }
    Ok(windows)
}

/// Returns the run from a position up to the first segment that reaches `limit`. `all` is sorted.
fn run_until(all: &[SegmentId], position: u64, limit: Option<Timestamp>) -> Vec<SegmentId> {
    let later = &all[all.partition_point(|id| id.end < position)..];
    let reaches = |id: &SegmentId| limit.is_some_and(|limit| id.until >= limit);
    let last = later.iter().position(reaches);
    SegmentId::run_from(position, last.map_or(later, |at| &later[..=at]).to_vec())
}

/// Returns the last time of a run whose gaps are known for the layer `base`, those gaps, and the time
/// of the last complete point. Gaps that refer to an older layer include them.
async fn read_end(
    log: &DatabaseLog,
    base: &Manifest,
    run: &[SegmentId],
) -> Result<(Timestamp, SegmentGaps, Option<Timestamp>), Fault> {
    let mut until = base.ended_by().wall;
    let mut description = None;
    for id in run.iter().rev().take(MAX_READS) {
        let segment = log.segment(id).await?;
        let point = segment.point().map(|point| point.time);
        // Segments with the same description have the same gaps.
        if description.as_ref() != Some(&segment.description) {
            (until, description) = (id.until, Some(segment.description));
        }
        if segment.gaps.base <= base.end {
            return Ok((until, segment.gaps, point));
        }
    }
    Ok((base.ended_by().wall, SegmentGaps::default(), None))
}

/// Builds a window with the gaps that begin before its end.
fn view(start: Timestamp, end: Timestamp, mut gaps: SegmentGaps) -> v1::LogWindow {
    let unnamed = gaps.total.saturating_sub(gaps.first.len() as u64);
    for gap in &mut gaps.first {
        gap.until = gap.until.max(start);
    }
    gaps.first.retain(|gap| gap.until < end);
    v1::LogWindow {
        start: start.to_string(),
        end: end.to_string(),
        gaps_total: gaps.first.len() as u64 + if start < end { unnamed } else { 0 },
        gaps: gaps.first.iter().map(gap_view).collect(),
        ..v1::LogWindow::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Epoch, JobId, LogGap};

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    #[test]
    fn a_run_ends_at_the_next_layer_or_at_a_hole() {
        let all = [(0, 10), (10, 20), (20, 30), (40, 50)].map(|(start, end)| SegmentId {
            start,
            end,
            until: at(end),
            timeline: 1,
            job: JobId(7),
            epoch: Epoch(1),
            sequence: 0,
        });
        let ends = |position, limit: Option<u64>| -> Vec<u64> {
            let run = run_until(&all, position, limit.map(at));
            run.iter().map(|id| id.end).collect()
        };
        assert_eq!(ends(5, Some(15)), [10, 20]);
        assert_eq!(ends(15, Some(45)), [20, 30]);
        assert_eq!(ends(45, None), [50]);
        assert!(ends(35, None).is_empty());
    }

    #[test]
    fn a_window_has_only_the_gaps_inside_it() {
        let gaps = || SegmentGaps {
            first: Vec::from([5, 15, 20].map(|second| LogGap {
                object: String::new(),
                reason: String::new(),
                until: at(second),
            })),
            total: 7,
            ..SegmentGaps::default()
        };
        let window = view(at(10), at(20), gaps());
        let times = window.gaps.iter().map(|gap| gap.restorable_until.clone());
        assert!(times.eq([at(10), at(15)].map(|time| time.to_string())));
        assert_eq!(window.gaps_total, 6);
        assert_eq!(view(at(10), at(10), gaps()).gaps_total, 0);
    }
}
