//! Chooses the complete point that a restore uses.

use holdfast_postgres_layer::gaps::ALTERED;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::point::{FoldedPoint, Probe, StoredPoint};
use holdfast_types::{
    ErrorCode, Fallback, Fault, RelationId, SegmentId, Target, TimeRequest, Timestamp,
};

use super::choice::choose_again;
use super::log::LogRestore;
use super::skipped_objects::SkippedObjects;
use super::unknown_objects::UnknownObjects;
use super::{SelectedDatabase, TargetDatabase, list_restored};

/// A complete point that has all that is restored from a database.
pub(super) struct UsablePoint {
    pub(super) stored: StoredPoint,
    into: TargetDatabase,
}

impl LogRestore<'_> {
    /// Finds the last usable point after the end of a database's newest layer.
    pub(super) async fn find_point(
        &self,
        selected: &SelectedDatabase,
    ) -> Result<Option<Box<UsablePoint>>, Fault> {
        // Nothing says whether a point precedes a position.
        if self.as_of.time().is_none() {
            return Ok(None);
        }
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
        let mut low = 0;
        let mut high = segments.len();
        let mut found = None;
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

    /// Returns the time after which a segment's point is too late. The point that was chosen for `latest`
    /// never is.
    fn find_time_limit(&self, database: RelationId, segment: SegmentId) -> Option<Timestamp> {
        let is_chosen_for_latest = |fallback: &Fallback| {
            let mut chosen = fallback.points.iter();
            fallback.request == TimeRequest::Latest
                && chosen.any(|(_, own, named)| (*own, *named) == (database, segment))
        };
        let fallback = self.restore.resolved.fallback.as_ref();
        let is_of_tables = matches!(self.restore.target, Target::Tables(_));
        if !is_of_tables && fallback.is_some_and(is_chosen_for_latest) {
            return None;
        }
        self.requested_time()
    }

    async fn probe(
        &self,
        selected: &SelectedDatabase,
        segment: SegmentId,
    ) -> Result<Probe<UsablePoint>, Fault> {
        let database = selected.newest()?.catalog.relation_id(Oid(0));
        let limit = self.find_time_limit(database, segment);
        let probing = selected.state.probe_point(self.chain(), segment, limit);
        let stored = match probing.await? {
            Probe::TooEarly => return Ok(Probe::TooEarly),
            Probe::Usable(stored) => *stored,
            Probe::TooLate => return Ok(Probe::TooLate),
        };
        let unusable = selected.unusable_points.as_ref();
        if unusable.is_some_and(|points| points.contains(&stored)) {
            return Ok(Probe::TooLate);
        }
        match choose_again(self.restore, selected, &stored.layer) {
            Ok(into) => Ok(Probe::Usable(Box::new(UsablePoint { stored, into }))),
            Err(fault) if matches!(fault.code, ErrorCode::NotFound | ErrorCode::NotCovered) => {
                Ok(Probe::TooLate)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Moves the database to a point, unless the log turns out to have `gaps`.
    pub(super) async fn apply_point(
        &self,
        selected: &mut SelectedDatabase,
        UsablePoint { stored, into }: UsablePoint,
        gaps: &mut UnknownObjects,
    ) -> Result<(), Fault> {
        let (folded, without) = self.fold_point(selected, stored, &into).await?;
        if let Some(unusable) = folded.find_unusable() {
            selected.unusable_points = Some(unusable);
            let layer = folded.layer();
            for entry in folded.reshaped().filter_map(|oid| layer.relation(oid)) {
                let table = entry.layout.display_name();
                gaps.add(&layer.catalog.facts.name, &table, ALTERED);
            }
            return Ok(());
        }
        selected.without = without;
        selected.into = into;
        selected.state.add_point(self.layer_reader, folded).await
    }

    /// Rules out earlier points until the last one fits its changes, so that no hint names one that does not.
    pub(super) async fn skip_unusable_points(
        &self,
        selected: &mut SelectedDatabase,
    ) -> Result<(), Fault> {
        while let Some(point) = Box::pin(self.find_point(selected)).await? {
            let UsablePoint { stored, into } = *point;
            let (folded, _) = self.fold_point(selected, stored, &into).await?;
            let Some(unusable) = folded.find_unusable() else {
                break;
            };
            selected.unusable_points = Some(unusable);
        }
        Ok(())
    }

    /// Folds the changes up to a point, and returns them with the objects that the restore skips there.
    async fn fold_point(
        &self,
        selected: &SelectedDatabase,
        stored: StoredPoint,
        into: &TargetDatabase,
    ) -> Result<(FoldedPoint, SkippedObjects), Fault> {
        let restore = self.restore;
        let without = SkippedObjects::find(restore, &stored.layer, into, self.layer_reader).await?;
        let tables = list_restored(&stored.layer, into, &without).map(|entry| entry.layout.oid);
        let tables = tables.collect();
        restore.steps.begin("reading the collected log", 0, 0);
        let reads_rows = restore.options.reads_rows();
        let folding = selected
            .state
            .fold_point(self.chain(), stored, &tables, reads_rows);
        let folded = folding.await?;
        restore.steps.clear();
        Ok((folded, without))
    }
}
