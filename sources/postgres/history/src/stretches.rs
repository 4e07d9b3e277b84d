//! Finds the stretches of a table's history in which every version of its rows is known.
//!
//! A stretch starts at a layer, at a complete point, or where the table was created. It lasts through all
//! DDL that its [course](crate::courses) can follow. In a log without revisions, it ends at any change of
//! the table's columns.

use holdfast_postgres_layer::catalog::{Content, RelationEntry, split_relation_id};
use holdfast_postgres_layer::description::{Description, RelationState};
use holdfast_postgres_layer::gaps::has_own_lines;
use holdfast_postgres_log::changes::{BoundTable, LineBinding, NeededValues};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_types::{Fault, Mismatch, SegmentId};
use std::ops::Range;
use std::sync::Arc;

use crate::availability::Availability;
use crate::chains::{JoinedHistory, OwnWindow};
use crate::courses::{BasedCourse, RowBase};
use crate::labels::StampedLabels;
use crate::lines::{LineRequest, Reshaped};
use crate::states::{WholeState, WholeTable};
use crate::trails::{RowTrails, StepTest, TrailBuilder};
use crate::windows::{DatabaseHistory, HistoryWindow};

/// A table in a whole state, and the changes that continue it.
pub struct TableStretch<'a> {
    pub history: &'a DatabaseHistory<'a>,
    base: RowBase,
    /// It has every column that the table had in the stretch.
    layout: Arc<Layout>,
    /// `None` if the lines have the names of the layout.
    binding: Option<Arc<LineBinding>>,
    /// The labels of its enum types.
    pub labels: StampedLabels,
    /// The windows from the base to the end of the stretch.
    windows: Vec<&'a HistoryWindow>,
    /// The commits that the caller has asked for and that this stretch covers.
    pub commits: Range<WalPosition>,
}

/// The stretches of a table, oldest first.
pub struct TableStretches<'a>(pub Vec<TableStretch<'a>>);

impl<'a> TableStretches<'a> {
    pub async fn find(
        joined: &JoinedHistory<'a>,
        table: Oid,
        commits: &Range<WalPosition>,
    ) -> Result<Self, Fault> {
        let mut all = Self(Vec::new());
        for history in joined.histories() {
            // A chain cannot show that no DDL preceded its last commits, but the next chain may have them too.
            let reached = all.0.last().map_or(commits.start, |last| last.commits.end);
            let windows = JoinedHistory::of(history).list_windows(&(reached..commits.end));
            all.add_windows(windows, table).await?;
        }
        Ok(all)
    }

    async fn add_windows(&mut self, windows: Vec<OwnWindow<'a>>, table: Oid) -> Result<(), Fault> {
        let all = &mut self.0;
        for own in windows {
            let found = match &own.window.segments {
                Some(segments) => Box::pin(own.find_in_log(segments, table)).await?,
                None => own.find_layered(table).into_iter().collect(),
            };
            let chain = own.history.chain;
            let mismatches = chain.layer_reader.mismatches(own.history.id).await?;
            for next in found {
                let layout = next.layout();
                if !layout.is_tracked() && !layout.is_multiset()
                    || mismatches
                        .iter()
                        .any(|mismatch| next.is_marked_by(mismatch))
                {
                    continue;
                }
                match all.last_mut().filter(|last| last.leads_to(&next)) {
                    Some(last) => {
                        last.windows.push(own.window);
                        last.commits.end = next.commits.end;
                    }
                    None => all.push(next),
                }
            }
        }
        Ok(())
    }

    /// Whether the stretches cover a range of commits without a gap.
    pub fn cover(&self, commits: &Range<WalPosition>) -> bool {
        is_covered(commits, self.0.iter().map(|stretch| &stretch.commits))
    }

    /// Adds other stretches of the table, and trims all stretches so that they do not overlap.
    pub fn append(&mut self, others: &mut Self) {
        self.0.append(&mut others.0);
        self.0.sort_by_key(|stretch| stretch.commits.start);
        let mut reached = WalPosition::ZERO;
        for stretch in &mut self.0 {
            stretch.commits.start = stretch.commits.start.max(reached);
            reached = reached.max(stretch.commits.end);
        }
        self.0.retain(|stretch| !stretch.commits.is_empty());
    }

    pub fn has(&self, commit: u64) -> bool {
        self.0
            .iter()
            .any(|stretch| stretch.commits.contains(&WalPosition(commit)))
    }
}

impl<'a> OwnWindow<'a> {
    fn begin(&self, base: WholeTable, end: WalPosition) -> TableStretch<'a> {
        TableStretch {
            history: self.history,
            commits: base.state.end.max(self.commits.start)..end,
            layout: Arc::new(base.entry.layout.clone()),
            binding: None,
            labels: base.entry.standing.labels.clone(),
            base: base.into(),
            windows: vec![self.window],
        }
    }

    async fn find_in_log(
        &self,
        segments: &[SegmentId],
        table: Oid,
    ) -> Result<Vec<TableStretch<'a>>, Fault> {
        let listing = self
            .history
            .list_courses(self.window, table, self.commits.end);
        let courses = listing.await?;
        // A base after the DDL is preferred, because a course may be unable to read the changes from before
        // the DDL.
        let unaltered = TableStretches(self.find_unaltered(segments, table).await?);
        if courses.is_empty() || unaltered.cover(&self.commits) {
            return Ok(unaltered.0);
        }
        let stretches = courses.iter().map(|own| self.begin_course(own));
        Ok(stretches
            .filter(|stretch| !stretch.commits.is_empty())
            .collect())
    }

    fn begin_course(&self, own: &BasedCourse) -> TableStretch<'a> {
        let start = own.base.state.end.max(self.commits.start);
        let first_break = own.course.find_break(|_| true);
        let end = first_break.map_or(self.commits.end, |ddl| ddl.commits.start);
        TableStretch {
            history: self.history,
            base: own.base.clone(),
            layout: Arc::new(own.course.widest_layout(start)),
            binding: Some(Arc::new(own.course.binding())),
            labels: own.labels(),
            windows: vec![self.window],
            commits: start..end.min(self.commits.end),
        }
    }

    fn find_layered(&self, table: Oid) -> Option<TableStretch<'a>> {
        let place = self.window.place;
        let base = self.history.find_in_layer(place, table)?;
        let next = self.history.layers[place + 1].relation(table)?;
        let has_history =
            next.content == Content::Continued && next.layout.same_form(&base.entry.layout);
        has_history.then(|| self.begin(base, self.commits.end))
    }

    /// Finds the stretches in which the table's definition did not change. The search goes back from the end,
    /// and looks for a base for each definition.
    async fn find_unaltered(
        &self,
        segments: &[SegmentId],
        table: Oid,
    ) -> Result<Vec<TableStretch<'a>>, Fault> {
        let history = self.history;
        let place = self.window.place;
        let mut found = Vec::new();
        let mut end = self.commits.end;
        let mut tried = None;
        while self.commits.start < end {
            let last = segments.partition_point(|id| id.end < end.0);
            let Some(id) = segments.get(last) else { break };
            let reading = SegmentState::for_logged_commits(history.chain.log, history.id, *id, end);
            let now = reading.await?.description;
            let previous_end = WalPosition(id.start.min(end.0 - 1));
            let seen = (
                now.schema.relations.get(&table).cloned(),
                now.unusable.get(&table).copied(),
            );
            if tried.as_ref() == Some(&seen) {
                end = previous_end;
                continue;
            }
            tried = Some(seen);
            let fits = |base: &WholeTable| {
                has_own_lines(&base.entry, base.state.end, history.catalog(place), &now)
            };
            let mut base = history.find_in_layer(place, table).filter(fits);
            if base.is_none() {
                base = self
                    .find_point(&segments[..=last], table, &now)
                    .await?
                    .filter(fits);
            }
            match base.filter(|base| base.state.end < end) {
                Some(base) => {
                    let start = base.state.end;
                    found.push(self.begin(base, end));
                    end = start;
                }
                None => end = previous_end,
            }
        }
        found.reverse();
        Ok(found)
    }

    /// Finds the first complete point at which a table was as `now` describes it. Points store no stamps, so
    /// this takes the first point after a segment with the same stamp.
    async fn find_point(
        &self,
        segments: &[SegmentId],
        table: Oid,
        now: &Description,
    ) -> Result<Option<WholeTable>, Fault> {
        let Some((now, stamp)) = now
            .schema
            .relations
            .get(&table)
            .and_then(|relation| Some((relation, relation.stamp.as_ref()?)))
        else {
            return Ok(None);
        };
        let is_as_now = |then: &RelationState| {
            let continues =
                |earlier| stamp.has_definition_of(earlier) && stamp.is_in_log_since(earlier);
            (&then.schema, &then.name) == (&now.schema, &now.name)
                && then.stamp.as_ref().is_some_and(continues)
        };
        let history = self.history;
        let mut low = 0;
        let mut high = segments.len() - 1;
        while low < high {
            let middle = low.midpoint(high);
            let state = SegmentState::read(history.chain.log, history.id, segments[middle]).await?;
            if state
                .description
                .schema
                .relations
                .get(&table)
                .is_some_and(is_as_now)
            {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        let since = segments[low].until;
        let is_late = |state: &WholeState, _: Option<&RelationEntry>| state.time > since;
        let [_, mut point] = history
            .find_in_points(self.window.place, &segments[low..], table, &is_late)
            .await?;
        if let Some(point) = &mut point {
            point.entry.standing = stamp.clone();
        }
        history
            .pass_label_changes(self.window.place, &segments[low..], point)
            .await
    }
}

impl TableStretch<'_> {
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Whether its table had a name in some of its commits.
    pub fn has_name(&self, name: &QualifiedName) -> bool {
        let Some(binding) = &self.binding else {
            return self.layout.qualified_name() == *name;
        };
        binding.names.iter().any(|span| {
            span.name == *name
                && span.commits.start < self.commits.end
                && self.commits.start < span.commits.end
        })
    }

    /// Returns the binding with which the changes must be read, if DDL has changed the table.
    pub fn bind(&self) -> Option<BoundTable> {
        Some(BoundTable {
            layout: Arc::clone(&self.layout),
            binding: Arc::clone(self.binding.as_ref()?),
            needs: NeededValues::All,
        })
    }

    /// Whether the next stretch needs no base of its own.
    fn leads_to(&self, next: &Self) -> bool {
        let [own, other] = [self, next].map(TableStretch::layout);
        std::ptr::eq(self.history, next.history)
            && self.binding.is_none()
            && next.binding.is_none()
            && self.commits.end == next.windows[0].commits.start
            && self.commits.end == next.base.state.end
            && (&own.schema, &own.name, &own.columns)
                == (&other.schema, &other.name, &other.columns)
            && (&own.key, own.handling) == (&other.key, other.handling)
            && self.labels == next.labels
    }

    /// Whether a later layer found that the chain may be wrong here.
    fn is_marked_by(&self, mismatch: &Mismatch) -> bool {
        [self.layout().oid, Oid(0)].contains(&split_relation_id(mismatch.relation).1)
            && !mismatch.is_of_carried
            && mismatch
                .equal
                .is_none_or(|equal| equal.position < self.commits.end.0)
            && self.commits.start.0 < mismatch.mended.position
    }

    /// Reads the trails of the rows that the wanted commits of this stretch have changed.
    pub async fn read(&self, is_wanted: StepTest) -> Result<Availability<RowTrails>, Fault> {
        let history = self.history;
        let own = self.commits.clone();
        let is_wanted = Arc::new(move |commit| own.contains(&commit) && is_wanted(commit));
        let mut trails = TrailBuilder::new(history.chain, self.layout(), is_wanted).await?;
        for window in &self.windows {
            let (layouts, bound) = match self.bind() {
                Some(bound) => (Vec::new(), vec![bound]),
                None => (vec![Arc::clone(&self.layout)], Vec::new()),
            };
            let request = LineRequest {
                layouts,
                bound,
                commits: window.commits.start..window.commits.end.min(self.commits.end),
                is_wanted: &|transaction| {
                    !self
                        .base
                        .state
                        .has_commit(transaction.commit, Some(transaction.xid))
                },
                reshaped: Reshaped::Nothing,
            };
            trails = history.read_lines(window, &request, trails).await?;
        }
        Box::pin(trails.finish(history, &self.base)).await
    }
}

/// Whether `ranges`, which are sorted by their starts, cover `commits` without a gap.
fn is_covered<'a>(
    commits: &Range<WalPosition>,
    ranges: impl IntoIterator<Item = &'a Range<WalPosition>>,
) -> bool {
    let mut reached = commits.start;
    for range in ranges {
        if range.start <= reached {
            reached = reached.max(range.end);
        }
    }
    commits.end <= reached
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_missing_commit_is_a_gap() {
        let to_commits = |range: Range<u64>| WalPosition(range.start)..WalPosition(range.end);
        for (ranges, expected) in [
            ([10..15, 15..20], true),
            ([0..30, 12..14], true),
            ([11..15, 15..20], false),
            ([10..15, 16..20], false),
            ([10..15, 15..19], false),
        ] {
            let ranges = ranges.map(to_commits);
            assert_eq!(
                is_covered(&to_commits(10..20), &ranges),
                expected,
                "{ranges:?}"
            );
        }
    }
}
