//! Splits a database's history into *windows*, one after each layer. The changes of a window are in the
//! collected log, or in the history of the next layer.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::course::Courses;
use holdfast_postgres_layer::description::Description;
use holdfast_postgres_layer::lineage::{LayerCatalog, read_all};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_state::moment::ChainReader;
use holdfast_types::changes::ChangeScope;
use holdfast_types::{Fault, Millis, RelationId, SegmentId, Timestamp};
use std::collections::btree_map::{BTreeMap, Entry};
use std::ops::Range;
use std::sync::Arc;

/// How long before a scope the log is listed. The complete point before it may be that old.
const LOOK_BACK: Millis = Millis(15 * 60_000);

/// The largest lag of the collected log at which an undo still waits for the log.
const MAX_LAG: Millis = Millis(60_000);

/// How much the time of a commit may differ from that of its segment or layer.
pub const CLOCK_SLACK: Millis = Millis(1000);

/// The number of windows whose descriptions are read at once.
const WINDOWS_AT_ONCE: usize = 16;

/// The layers of one database, and the changes between them.
pub struct DatabaseHistory<'a> {
    pub chain: ChainReader<'a>,
    pub id: RelationId,
    pub name: String,
    /// Oldest first.
    pub layers: Vec<LayerCatalog>,
    /// One for each layer from about the scope's start on, oldest first.
    pub windows: Vec<HistoryWindow>,
    /// The logs of former primaries, each after the last layer of its timeline. They may end with commits
    /// that the promoted server never had, so they are only listed.
    pub(crate) former_logs: Vec<HistoryWindow>,
    /// The names of the chain's other databases.
    pub others: Vec<String>,
}

/// The changes from the end of one layer to the end of the next, as far as they were kept.
#[derive(Debug, Clone)]
pub struct HistoryWindow {
    /// The index of the layer that the window follows.
    pub place: usize,
    pub commits: Range<WalPosition>,
    pub since: Timestamp,
    /// The window has every commit until this time.
    pub until: Timestamp,
    /// The segments of the log with the changes, or `None` if the next layer's history has them.
    pub segments: Option<Vec<SegmentId>>,
    /// The DDL in the window, if the segments have recorded it.
    pub courses: Option<Arc<Courses>>,
}

impl HistoryWindow {
    /// Whether it may have a commit in a period.
    pub fn overlaps(&self, since: Timestamp, until: Timestamp) -> bool {
        since <= self.until.plus(CLOCK_SLACK) && self.since <= until.plus(CLOCK_SLACK)
    }
}

impl<'a> DatabaseHistory<'a> {
    /// Opens the databases in a scope.
    pub async fn open_all(chain: ChainReader<'a>, scope: &ChangeScope) -> Result<Vec<Self>, Fault> {
        let all = read_all(chain.layer_reader).await?;
        let name = |layers: &Vec<LayerCatalog>| Some(layers.last()?.catalog.facts.name.clone());
        let names: Vec<_> = all.values().filter_map(name).collect();
        let mut databases = Vec::new();
        for layers in all.into_values() {
            let Some(newest) = layers.last().map(|layer| &layer.catalog) else {
                continue;
            };
            let id = newest.relation_id(Oid(0));
            let name = newest.facts.name.clone();
            if scope
                .database
                .as_ref()
                .is_some_and(|wanted| *wanted != name)
            {
                continue;
            }
            let others = names
                .iter()
                .filter(|other| **other != name)
                .cloned()
                .collect();
            let mut database = Self {
                chain,
                id,
                name,
                layers,
                windows: Vec::new(),
                former_logs: Vec::new(),
                others,
            };
            database.find_windows(scope.since.minus(LOOK_BACK)).await?;
            databases.push(database);
        }
        Ok(databases)
    }

    pub fn catalog(&self, place: usize) -> &DatabaseCatalog {
        &self.layers[place].catalog
    }

    pub fn newest(&self) -> &DatabaseCatalog {
        self.catalog(self.layers.len() - 1)
    }

    /// Lists the relations of each layer that a window follows, and those that DDL has made of them.
    pub fn list_layouts(&self) -> impl Iterator<Item = &Layout> {
        self.windows.iter().flat_map(|window| {
            let entries = self.catalog(window.place).relations.iter();
            let revised = window.courses.iter().flat_map(|all| all.list_layouts());
            entries.map(|entry| &entry.layout).chain(revised)
        })
    }

    /// Whether the log has a line for every change in some commits, even in a table without a key.
    pub fn has_all_lines(&self, commits: &Range<WalPosition>) -> bool {
        let has_some = |window: &&HistoryWindow| {
            window.commits.start < commits.end && commits.start < window.commits.end
        };
        self.windows.iter().filter(has_some).all(|window| {
            window.segments.is_some() && self.catalog(window.place).plugin().prints_text()
        })
    }

    /// Whether its log is about to reach a time.
    pub fn will_reach(&self, time: Timestamp) -> bool {
        self.windows.last().is_some_and(|last| {
            let is_followed = last
                .segments
                .as_ref()
                .is_some_and(|segments| !segments.is_empty());
            is_followed && last.until < time && time.since(last.until) < MAX_LAG
        })
    }

    async fn find_windows(&mut self, since: Timestamp) -> Result<(), Fault> {
        let first = self
            .layers
            .iter()
            .rposition(|layer| layer.catalog.ended_at <= since);
        let mut run: Vec<SegmentId> = Vec::new();
        let mut listed: BTreeMap<u32, Vec<SegmentId>> = BTreeMap::new();
        for place in first.unwrap_or_default()..self.layers.len() {
            let layer = self.catalog(place);
            let next = self.layers.get(place + 1).map(|next| &next.catalog);
            let has_end =
                |last: &SegmentId| last.timeline == layer.timeline && last.end >= layer.end.0;
            if !run.last().is_some_and(has_end) {
                let log = self.chain.log;
                let start = layer.end.0;
                run = match listed.entry(layer.timeline) {
                    _ if log.last_segment(self.id).is_some() => {
                        log.segments(self.id, layer.timeline, start).await?
                    }
                    // One listing serves all later layers, also if the log has gaps.
                    Entry::Occupied(all) => SegmentId::run_from(start, all.get().clone()),
                    Entry::Vacant(place) => {
                        let all = log.list_from(self.id, layer.timeline, start).await?;
                        SegmentId::run_from(start, place.insert(all).clone())
                    }
                };
            }
            let window = choose_window(place, layer, next, &run);
            if next.is_some_and(|next| next.timeline != layer.timeline) {
                let former = choose_window(place, layer, None, &run);
                self.former_logs.push(former);
            }
            self.windows.push(window);
        }
        let reads: Vec<_> = self
            .windows
            .iter()
            .map(|window| self.read_courses(window))
            .collect();
        let all: Vec<_> = stream::iter(reads)
            .buffered(WINDOWS_AT_ONCE)
            .try_collect()
            .await?;
        for (window, courses) in self.windows.iter_mut().zip(all) {
            window.courses = courses.map(Arc::new);
        }
        Ok(())
    }

    async fn read_courses(&self, window: &HistoryWindow) -> Result<Option<Courses>, Fault> {
        let layer = self.catalog(window.place);
        let last = window.segments.iter().flatten().last();
        let Some(last) = last.filter(|_| layer.plugin().prints_text()) else {
            return Ok(None);
        };
        let (description, _) = self.chain.log.description(self.id, *last).await?;
        Ok(Courses::of(layer, Description::decode(&description)?))
    }

    /// Describes the parts of a period between the layers whose changes were not kept.
    pub fn describe_holes(&self, since: Timestamp, until: Timestamp) -> Vec<String> {
        find_holes(&self.windows, since, until)
            .into_iter()
            .map(|hole| self.describe_hole(hole.start, hole.end))
            .collect()
    }

    /// Like [`Self::describe_holes`], for a list that includes the [former logs](Self::former_logs).
    pub(crate) fn describe_listed_holes(&self, since: Timestamp, until: Timestamp) -> Vec<String> {
        let mut windows = self.windows.clone();
        let mut notes = Vec::new();
        for former in &self.former_logs {
            if let Some(window) = windows.iter_mut().find(|own| own.place == former.place) {
                window.until = window.until.max(former.until);
            }
            if former.since < former.until && former.overlaps(since, until) {
                notes.push(format!(
                    "the server of database {} was promoted or restored after {}: it may lack the last transactions before that",
                    self.name, former.until
                ));
            }
        }
        let holes = find_holes(&windows, since, until).into_iter();
        notes.extend(holes.map(|hole| self.describe_hole(hole.start, hole.end)));
        notes
    }

    pub(crate) fn describe_hole(&self, since: Timestamp, until: Timestamp) -> String {
        format!(
            "the changes of database {} from {since} to {until} were not kept: it was neither followed, nor backed up with revision history",
            self.name
        )
    }
}

/// Builds the window after `layer`. The log is preferred to the next layer's history, because the log has
/// complete points. The segments in `run` begin at or before the layer's end.
fn choose_window(
    place: usize,
    layer: &DatabaseCatalog,
    next: Option<&DatabaseCatalog>,
    run: &[SegmentId],
) -> HistoryWindow {
    let limit = next.map_or(WalPosition(u64::MAX), |next| next.end);
    let mut segments = &run[run.partition_point(|id| id.end < layer.end.0)..];
    if let Some(next) = next {
        // After a failover, the log may have commits that the promoted server never had.
        let count =
            segments.partition_point(|id| id.end < next.end.0 || id.until < next.ended_at) + 1;
        segments = &segments[..if next.timeline == layer.timeline {
            count.min(segments.len())
        } else {
            0
        }];
    }
    let reached = segments
        .last()
        .map_or(layer.end, |last| WalPosition(last.end).min(limit));
    let (end, until, segments) = match next {
        Some(next) if reached == limit => (limit, next.ended_at, Some(segments.to_vec())),
        Some(next) if next.history => (limit, next.ended_at, None),
        _ => {
            let until = segments
                .last()
                .map_or(layer.ended_at, |last| last.until.max(layer.ended_at));
            (reached, until, Some(segments.to_vec()))
        }
    };
    HistoryWindow {
        place,
        commits: layer.end..end,
        since: layer.ended_at,
        until,
        segments,
        courses: None,
    }
}

/// Finds the times between `windows` whose changes were not kept, and that overlap a period.
fn find_holes(
    windows: &[HistoryWindow],
    since: Timestamp,
    until: Timestamp,
) -> Vec<Range<Timestamp>> {
    let mut holes: Vec<Range<Timestamp>> = Vec::new();
    for (window, next) in windows.iter().zip(windows.iter().skip(1)) {
        let lacks_commits = window.commits.end < next.commits.start;
        let is_in_period = since < next.since && window.until < until;
        if !lacks_commits || !is_in_period {
            continue;
        }
        match holes.last_mut() {
            Some(last) if last.end == window.until => last.end = next.since,
            _ => holes.push(window.until..next.since),
        }
    }
    holes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_holes_are_joined_and_those_outside_the_period_are_left_out() {
        let time = Timestamp::from_micros;
        let windows =
            [(0, 10), (10, 15), (20, 20), (30, 35), (40, 50)].map(|(start, end)| HistoryWindow {
                place: 0,
                commits: WalPosition(start)..WalPosition(end),
                since: time(start),
                until: time(end),
                segments: None,
                courses: None,
            });
        let find = |since, until| find_holes(&windows, time(since), time(until));
        assert_eq!(find(0, 50), [time(15)..time(30), time(35)..time(40)]);
        assert_eq!(find(0, 15), []);
        assert_eq!(find(30, 35), []);
    }
}
