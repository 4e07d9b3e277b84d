//! Restores a point that lies after a database's newest layer, from the collected log.
//!
//! The log becomes one more layer with history, which continues every relation and shares the
//! newest layer's schema. That is exact for the objects without a gap. With a gap, the database
//! gets an [earlier state](super::earlier_state), or is refused.

use holdfast_postgres_layer::catalog::{DatabaseCatalog, end_after};
use holdfast_postgres_layer::gaps::ALTERED;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_state::logged_state::LogSelection;
use holdfast_postgres_state::moment::ChainReader;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_source::{LayerReader, LogReader, LoggedRestore, ShortfallKind};
use holdfast_types::{Fault, Hlc, Position, SegmentId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::log_gaps::GapFinder;
use super::point::UsablePoint;
use super::unknown_objects::UnknownObjects;
use super::{LayerCatalog, SelectedDatabase, short_lived_partitions};
use crate::Finding;

/// What a restore adds to a database's layers.
pub(super) enum LogAddition {
    None,
    Log(Box<LogSelection>),
    Point(Box<UsablePoint>),
}

/// A restore's use of the collected log.
pub(crate) struct LogRestore<'a> {
    pub(crate) restore: &'a LoggedRestore,
    pub(crate) as_of: Position,
    pub(crate) log: &'a dyn LogReader,
    pub(crate) layer_reader: &'a dyn LayerReader,
    pub(crate) scratch_dirs: &'a Arc<ScratchDirs>,
}

impl LogRestore<'_> {
    pub(super) fn is_upper_bound(&self) -> bool {
        let point = self.restore.resolved.log_point.as_ref();
        point.is_some_and(|point| point.is_upper_bound)
    }

    /// Returns the time that the user asked for, if any.
    pub(super) fn requested_time(&self) -> Option<Timestamp> {
        if self.is_upper_bound() {
            return None;
        }
        self.as_of.time()
    }

    /// Whether a layer certainly has no commit after the restore point.
    pub(super) fn precedes(&self, layer: &DatabaseCatalog) -> bool {
        let last = self.log.last_segment(layer.relation_id(Oid(0)));
        let is_early = match self.as_of {
            Position::Hlc(at) => {
                let definitions = layer.definitions.as_ref();
                definitions.is_some_and(|definitions| definitions.taken_at <= at.wall)
            }
            other => end_after(other).is_ok_and(|upto| layer.end <= upto),
        };
        is_early && last.is_none_or(|last| layer.end.0 <= last.end)
    }

    /// Removes the layers that may have commits after the restore point. Each database of a layer
    /// has its own end, which only its catalog knows. The log then continues an older layer.
    /// Returns the time from which none would be removed.
    pub(crate) fn trim(&self, chains: &mut BTreeMap<Oid, Vec<LayerCatalog>>) -> Option<Timestamp> {
        if self.is_upper_bound() {
            return None;
        }
        let mut taken_at = None;
        for chain in chains.values_mut() {
            while chain.len() > 1
                && chain
                    .last()
                    .is_some_and(|layer| !self.precedes(&layer.catalog))
            {
                let definitions = chain.pop().and_then(|layer| layer.catalog.definitions);
                taken_at = taken_at.max(definitions.map(|definitions| definitions.taken_at));
            }
        }
        taken_at
    }

    /// Extends each database to the restore point.
    ///
    /// # Errors
    /// `NotCovered`, naming all objects whose state at the restore point is unknown.
    pub(crate) async fn extend(&self, databases: &mut [SelectedDatabase]) -> Result<(), Fault> {
        let mut unknown = UnknownObjects::default();
        let mut extensions = Vec::new();
        // Check everything first, because reading the log can take long.
        for selected in databases.iter_mut() {
            extensions.push(Box::pin(self.choose(selected, &mut unknown)).await?);
        }
        unknown.refuse_from_log(self.as_of)?;
        for (selected, extension) in databases.iter_mut().zip(extensions) {
            unknown.append(Box::pin(self.apply_or_replace(selected, extension)).await?);
        }
        unknown.refuse_from_log(self.as_of)
    }

    /// Chooses what to add to a database's layers, or adds its gaps to `unknown`.
    async fn choose(
        &self,
        selected: &mut SelectedDatabase,
        unknown: &mut UnknownObjects,
    ) -> Result<LogAddition, Fault> {
        if self.is_upper_bound() {
            let covered = self.find_covered(selected).await?;
            return self.choose_last(selected, covered).await;
        }
        let mut gaps = UnknownObjects::default();
        let mut new_databases = Vec::new();
        let covered = Box::pin(self.check(selected, &mut gaps, &mut new_databases)).await?;
        selected.new_databases = new_databases;
        if gaps.is_empty() {
            let ended_at = selected.newest()?.catalog.ended_at;
            selected.state.is_after_idle_time =
                covered.is_none() && self.as_of.time() > Some(ended_at);
            selected.is_quiet = selected.state.is_after_idle_time;
            return Ok(covered.map_or(LogAddition::None, |covered| {
                LogAddition::Log(Box::new(covered))
            }));
        }
        let earlier = self.choose_earlier(selected, covered, &mut gaps).await?;
        if earlier.is_none() {
            unknown.append(gaps);
        }
        Ok(earlier.unwrap_or(LogAddition::None))
    }

    /// Applies an extension. While the changes reveal gaps, it goes back to the last state that does not
    /// depend on them. Returns the gaps if the request allows no such state.
    async fn apply_or_replace(
        &self,
        selected: &mut SelectedDatabase,
        mut extension: LogAddition,
    ) -> Result<UnknownObjects, Fault> {
        let mut has_tried_log = false;
        loop {
            let is_point = matches!(extension, LogAddition::Point(_));
            has_tried_log |= !is_point;
            let mut gaps = Box::pin(self.apply(selected, extension)).await?;
            // An earlier point may precede the state that the reader has.
            if gaps.is_empty() || is_point && selected.state.known.is_some() {
                return Ok(gaps);
            }
            if is_point {
                Box::pin(self.skip_unusable_points(selected)).await?;
            }
            let covered = if has_tried_log {
                None
            } else {
                Box::pin(self.find_covered(selected)).await?
            };
            match Box::pin(self.choose_replacement(selected, covered, &mut gaps)).await? {
                Some(earlier) => extension = earlier,
                None => return Ok(gaps),
            }
        }
    }

    /// Chooses another state than the one whose changes have revealed `gaps`.
    async fn choose_replacement(
        &self,
        selected: &mut SelectedDatabase,
        covered: Option<LogSelection>,
        gaps: &mut UnknownObjects,
    ) -> Result<Option<LogAddition>, Fault> {
        selected.is_quiet = false;
        if !self.is_upper_bound() {
            return self.choose_earlier(selected, covered, gaps).await;
        }
        self.restore.notes.add(format!(
            "that state cannot be restored, because the log does not cover {}",
            gaps.summarize()
        ));
        self.choose_last(selected, covered).await.map(Some)
    }

    /// Adds a layer to the database. Returns the gaps that only the changes reveal.
    async fn apply(
        &self,
        selected: &mut SelectedDatabase,
        extension: LogAddition,
    ) -> Result<UnknownObjects, Fault> {
        let mut gaps = UnknownObjects::default();
        match extension {
            LogAddition::None => {}
            LogAddition::Log(log) => Box::pin(self.apply_log(selected, *log, &mut gaps)).await?,
            LogAddition::Point(point) => {
                Box::pin(self.apply_point(selected, *point, &mut gaps)).await?;
            }
        }
        Ok(gaps)
    }

    /// Returns the log up to the restore point, or `None` if there is nothing to apply. If it finds
    /// gaps, it returns the log up to the last time without any.
    async fn check(
        &self,
        selected: &SelectedDatabase,
        unknown: &mut UnknownObjects,
        new_databases: &mut Vec<String>,
    ) -> Result<Option<LogSelection>, Fault> {
        let base = &selected.newest()?.catalog;
        let name = base.facts.name.as_str();
        let database = base.relation_id(Oid(0));
        let is_end = !matches!(self.as_of, Position::Hlc(_)) && end_after(self.as_of)? == base.end;
        if is_end {
            return Ok(None);
        }
        let Some(last) = self
            .log
            .last_segment(database)
            .filter(|last| self.precedes(base) && last.timeline == base.timeline)
        else {
            unknown.add_database(name, "its backup ended later, and no log precedes it");
            return Ok(None);
        };
        let segments = self
            .log
            .segments(database, base.timeline, base.end.0)
            .await?;
        let reached = segments.last().map_or(base.end.0, |segment| segment.end);
        if reached < last.end {
            let why = format!("its collected log has a gap at {}", WalPosition(reached));
            unknown.add_database(name, &why);
            return Ok(None);
        }
        let state = match self.as_of {
            Position::Hlc(at) => {
                Some((SegmentState::read(self.log, database, last).await?).at(at.wall))
            }
            other => SegmentState::including(self.log, database, last, end_after(other)?).await?,
        };
        let Some(state) = state else {
            let why = "a transaction that was still open may have changed definitions before that \
                       position; a restore as of a time does not depend on it";
            unknown.add_database(name, why);
            return Ok(None);
        };
        let finder = GapFinder::new(self.restore, selected, self.layer_reader).await?;
        if finder.is_unchanged(&state) {
            return Ok(None);
        }
        *new_databases = finder.find_spared_databases(&state)?;
        for (object, why) in finder.find(&state)? {
            unknown.add(name, &object, &why);
        }
        if !unknown.is_empty() {
            return self.last_covered(&finder, base, segments).await;
        }
        Ok(Some(LogSelection {
            as_of: self.as_of,
            segments,
            state,
        }))
    }

    /// Returns the log up to the last time that covers everything to restore from a database, as
    /// far as the job's segment.
    async fn find_covered(
        &self,
        selected: &SelectedDatabase,
    ) -> Result<Option<LogSelection>, Fault> {
        let base = &selected.newest()?.catalog;
        let database = base.relation_id(Oid(0));
        let last = self.log.last_segment(database);
        if !last.is_some_and(|last| last.timeline == base.timeline && base.end.0 <= last.end) {
            return Ok(None);
        }
        let segments = self
            .log
            .segments(database, base.timeline, base.end.0)
            .await?;
        let finder = GapFinder::new(self.restore, selected, self.layer_reader).await?;
        self.last_covered(&finder, base, segments).await
    }

    /// Finds the last time after a layer at which its segments cover everything to restore.
    async fn last_covered(
        &self,
        finder: &GapFinder<'_>,
        base: &DatabaseCatalog,
        mut segments: Vec<SegmentId>,
    ) -> Result<Option<LogSelection>, Fault> {
        let database = base.relation_id(Oid(0));
        // A changed definition never changes back, so a binary search finds its first segment.
        let mut low = 0;
        let mut high = segments.len();
        while low < high {
            let middle = low.midpoint(high);
            let state = SegmentState::read(self.log, database, segments[middle]).await?;
            if finder.has_lasting_gap(&state.at(segments[middle].until))? {
                high = middle
            } else {
                low = middle + 1
            }
        }
        // That segment may cover a table up to its drop, and those before may lack a sequence.
        segments.truncate(low + 1);
        let mut earliest = base
            .definitions
            .as_ref()
            .map_or(base.ended_at, |definitions| definitions.taken_at);
        let mut best = None;
        while let Some(last) = segments
            .last()
            .copied()
            .filter(|segment| segment.until >= earliest)
        {
            let state = SegmentState::read(self.log, database, last).await?;
            let drops = state.list_last_times();
            let mut times: BTreeSet<Timestamp> = drops.chain([last.until]).collect();
            let latest = self
                .requested_time()
                .map_or(last.until, |requested| requested.min(last.until));
            times.retain(|time| (earliest..=latest).contains(time));
            for time in times.into_iter().rev() {
                let state = state.clone().at(time);
                if finder.find(&state)?.is_empty() {
                    best = Some(LogSelection {
                        as_of: Hlc::at(time).into(),
                        segments: segments.clone(),
                        state,
                    });
                    // A table's last change may precede the end of the segment before.
                    earliest = Timestamp::from_micros(time.as_micros().saturating_add(1));
                    break;
                }
            }
            segments.pop();
        }
        Ok(best)
    }

    /// Describes that a database ends before replicated commits, at the time `reached`.
    fn describe_undated(&self, selection: &LogSelection, reached: Timestamp) -> Option<Finding> {
        let time = selection.as_of.time()?;
        let object = format!("the state as of {reached}");
        let what = format!(
            "the database applied replicated transactions around {time}, and their local times are not recorded"
        );
        self.restore.notes.add_time(reached);
        // The end of another database's log is no time that the user chose.
        let point = self.restore.resolved.log_point.iter();
        if point
            .flat_map(|point| &point.segments)
            .any(|(.., id)| id.until == time)
        {
            return Some(Finding::changed(object, what));
        }
        let last = selection.segments.last();
        Some(Finding {
            help: last.map(|id| format!("restore as_of {} to get them", id.until)),
            ..Finding::flawed(ShortfallKind::OlderState, object, what)
        })
    }

    /// Folds the log up to the restore point, and adds it to the database as a layer unless it
    /// reveals `unknown` objects.
    async fn apply_log(
        &self,
        selected: &mut SelectedDatabase,
        selection: LogSelection,
        unknown: &mut UnknownObjects,
    ) -> Result<(), Fault> {
        let tables = selected.restored_tables()?;
        let reads_rows = self.restore.options.reads_rows();
        self.restore.steps.begin("reading the collected log", 0, 0);
        let folding = selected
            .state
            .fold_log(self.chain(), &selection, &tables, reads_rows);
        let mut log = folding.await?;
        self.restore.steps.clear();
        let newest = selected.newest()?;
        let name = &newest.catalog.facts.name;
        let undated = log
            .reached
            .and_then(|reached| self.describe_undated(&selection, reached));
        let findings = short_lived_partitions::check_log(
            selected,
            self.log,
            &selection,
            log.reached.or(selection.as_of.time()),
            std::mem::take(&mut log.unplanned),
            unknown,
        )
        .await?;
        for entry in log.reshaped().filter_map(|oid| newest.relation(oid)) {
            unknown.add(name, &entry.layout.display_name(), ALTERED);
        }
        if !unknown.is_empty() {
            return Ok(());
        }
        selected
            .findings
            .extend(undated.into_iter().chain(findings));
        selected.earlier_time = log.reached.or(selected.earlier_time);
        selected.state.add_log(log, selection.state)
    }

    pub(super) fn chain(&self) -> ChainReader<'_> {
        ChainReader {
            layer_reader: self.layer_reader,
            log: self.log,
            scratch_dirs: self.scratch_dirs,
        }
    }
}
