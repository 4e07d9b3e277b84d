//! Finds the complete points that a restore may use where the collected log has gaps.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_collection::{CollectionStore, DatabaseLog};
use holdfast_format::{DatabaseRun, Manifest};
use holdfast_types::{
    AsOf, Fallback, Fault, LogPoint, MemberName, Millis, Position, RelationId, SegmentId, Target,
    TimeRequest, Timestamp,
};

use super::read_chain::RestoreChain;
use super::request::RestoreRequest;
use crate::core::{MANY_CALLS_TIMEOUT, bounded_by};

/// The number of databases that are searched at once.
const AT_ONCE: usize = 8;
/// How far after a point's snapshot the search goes. A point is stored only after its tables are
/// read.
const MAX_POINT_DELAY: Millis = Millis(15 * 60_000);

/// Returns the fallback of a restore as of `at` from the log after `layer`, if that log has points.
pub(super) async fn find_fallback(
    parsed: &RestoreRequest,
    found: &RestoreChain,
    (layer, at): (&Manifest, Position),
    log_point: Option<&LogPoint>,
) -> Result<Option<Fallback>, Fault> {
    let is_of_tables = matches!(parsed.target, Target::Tables(_));
    let Some(log_point) = log_point else {
        return Ok(None);
    };
    if !layer.kind.is_logged() || at.time().is_none() && !is_of_tables {
        return Ok(None);
    }
    let search = PointSearch {
        store: &found.store,
        layer,
        runs: &found.runs,
        time: if log_point.is_upper_bound {
            Timestamp::MAX
        } else {
            at.time().unwrap_or(Timestamp::MAX)
        },
        needs_later_point: is_of_tables
            && !log_point.is_upper_bound
            && parsed.time_request() != TimeRequest::Name,
        wants_newest_point: parsed.as_of == Some(AsOf::Latest)
            && !is_of_tables
            && !found.is_last_state()
            && !parsed.options.strict,
    };
    let searches: Vec<_> = log_point
        .segments
        .iter()
        .map(|(member, database, segment)| search.search_database(member, *database, *segment))
        .collect();
    let searching = stream::iter(searches)
        .buffered(AT_ONCE)
        .try_collect::<Vec<_>>();
    let what = format!("reading the collected log in {}", parsed.collection);
    let databases = bounded_by(MANY_CALLS_TIMEOUT, what, searching).await?;
    let recovery_point = databases
        .iter()
        .flatten()
        .map(|database| database.recovery_point)
        .max();
    let points =
        log_point
            .segments
            .iter()
            .zip(databases)
            .filter_map(|((member, database, _), found)| {
                Some((member.clone(), *database, found?.segment?))
            });
    Ok(recovery_point.map(|recovery_point| Fallback {
        points: points.collect(),
        recovery_point,
        request: parsed.time_request(),
    }))
}

struct PointSearch<'a> {
    store: &'a CollectionStore,
    layer: &'a Manifest,
    runs: &'a [DatabaseRun],
    /// No point may be later.
    time: Timestamp,
    /// Whether the first point after the time is wanted, because it has the definitions of altered tables.
    needs_later_point: bool,
    /// Whether each database's newest point is wanted. `latest` is the end of the log that ends first, and
    /// another database's only recent point may lie just after that.
    wants_newest_point: bool,
}

struct FoundPoint {
    recovery_point: Millis,
    /// The segment that names it.
    segment: Option<SegmentId>,
}

impl PointSearch<'_> {
    /// Searches around the segment that contains the time. Returns `None` if it knows no points.
    async fn search_database(
        &self,
        member: &MemberName,
        database: RelationId,
        id: SegmentId,
    ) -> Result<Option<FoundPoint>, Fault> {
        let mut members = (0u16..).zip(&self.layer.members);
        let Some((index, _)) = members.find(|(_, own)| own.name == *member) else {
            return Ok(None);
        };
        let log = self.store.log(&self.layer.path, index, database).await?;
        let own = log.segment(&id).await?;
        let Some(points) = &own.points else {
            return Ok(None);
        };
        let is_own = |run: &&DatabaseRun| run.member == *member && run.database == database;
        let runs = || self.runs.iter().filter(is_own);
        let listed = runs().flat_map(|run| &run.segments);
        let segment = if self.wants_newest_point {
            Some(listed.last().copied().unwrap_or(id))
        } else if self.needs_later_point && own.gaps.total > 0 {
            Some(find_next_point(log.on_timeline(id.timeline), id).await?)
        } else if own.point().is_some_and(|point| point.time > self.time) {
            // The time may precede this database's end in the layer, where the run of segments
            // starts. So the segments outside the run count too.
            let others = runs().flat_map(|run| &run.others);
            let before_run = others
                .filter(|segment| segment.timeline == id.timeline && segment.until < self.time);
            let last = listed.take_while(|earlier| **earlier < id).last();
            last.or_else(|| before_run.max()).copied()
        } else if own.gaps.total == 0 || self.time == Timestamp::MAX {
            Some(id)
        } else {
            Some(self.search_later(log.on_timeline(id.timeline), id).await?)
        };
        Ok(Some(FoundPoint {
            recovery_point: points.recovery_point,
            segment,
        }))
    }

    /// Returns the last segment from `first` on whose point is not too late.
    async fn search_later(&self, log: DatabaseLog, first: SegmentId) -> Result<SegmentId, Fault> {
        let limit = self.time.plus(MAX_POINT_DELAY);
        let mut later = log.run_from(first.end, Some(limit)).await?;
        later.retain(|id| first.until < id.until && id.until <= limit);
        let mut low = 0;
        let mut high = later.len();
        let mut found = first;
        while low < high {
            // The search favours early segments, because the answer is nearly always among the
            // first few.
            let middle = low.midpoint(high).min(2 * low);
            let segment = log.segment(&later[middle]).await?;
            if segment.point().is_none_or(|point| point.time <= self.time) {
                (low, found) = (middle + 1, segment.id);
            } else {
                high = middle;
            }
        }
        Ok(found)
    }
}

/// Returns the first segment after `own` whose point is later than the end of `own`, or else the last one.
async fn find_next_point(log: DatabaseLog, own: SegmentId) -> Result<SegmentId, Fault> {
    let limit = own.until.plus(MAX_POINT_DELAY);
    let mut later = log.run_from(own.end, Some(limit)).await?;
    later.retain(|id| own.until < id.until && id.until <= limit);
    let mut low = 0;
    let mut high = later.len();
    while low < high {
        // The search favours early segments, because the answer is nearly always among the first
        // few.
        let middle = low.midpoint(high).min(2 * low);
        let segment = log.segment(&later[middle]).await?;
        if segment.point().is_some_and(|point| point.time > own.until) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    Ok(later.get(low).or(later.last()).copied().unwrap_or(own))
}
