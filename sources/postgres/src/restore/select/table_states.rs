//! Selects only the rows of some tables at a moment, for whoever compares two states.
//!
//! A restore is also refused for the objects that a table needs, such as its sequences. Here only a
//! table's own gaps count, and they do not stop the other tables.

use holdfast_source::{LayerReader, LogReader, LoggedRestore, Notes, Steps};
use holdfast_types::{
    ByteCount, Fault, Hlc, JobId, JobOptions, Position, RestoreOptions, SegmentId, Target,
    Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::instant::InstantPosition;
use super::log::{LogRestore, LogSelection};
use super::log_gaps::SegmentState;
use super::point::Probe;
use super::unknown_objects::UnknownObjects;
use super::{LayerCatalog, SelectedDatabase, TargetDatabase, broken};
use crate::layer::catalog::{Content, end_after};
use crate::layer::gaps::find_gaps;
use crate::log::scratch_dirs::ScratchDirs;
use crate::server::layout::{Layout, Oid};

/// A moment, and what has the state then.
#[derive(Debug, Clone)]
pub(crate) enum Moment<'a> {
    /// The end of the last layer.
    LayerEnd,
    /// The last layer's history has it.
    InLayer(Position),
    /// These segments continue the last layer, and the last of them contains it.
    InLog(Position, &'a [SegmentId]),
    /// The complete point with this time, which this segment names. It continues the last layer.
    Point(Timestamp, SegmentId),
}

/// The rows of some tables.
#[derive(Debug)]
pub(crate) struct TableStates {
    pub(crate) selected: SelectedDatabase,
    /// The names of the wanted tables whose rows are unknown, each with the reason.
    pub(crate) gaps: BTreeMap<String, String>,
}

/// Where the rows come from.
#[derive(Clone, Copy)]
pub(crate) struct ChainReader<'a> {
    pub(crate) layer_reader: &'a dyn LayerReader,
    pub(crate) log: &'a dyn LogReader,
    pub(crate) scratch_dirs: &'a Arc<ScratchDirs>,
}

/// Says whether a table is wanted.
pub(crate) type TableTest<'a> = &'a (dyn Fn(&Layout) -> bool + Sync);

impl TableStates {
    /// Selects the wanted tables that the last of `layers` has, or that a point has.
    ///
    /// # Errors
    /// `Corrupted` if the layers and the log contradict each other, or a reader's error.
    pub(crate) async fn select(
        chain: ChainReader<'_>,
        layers: &[LayerCatalog],
        moment: Moment<'_>,
        is_wanted: TableTest<'_>,
    ) -> Result<Self, Fault> {
        let newest = layers.last().ok_or_else(|| broken("it has no layers"))?;
        let into = TargetDatabase::New(Some(find_tables(newest, is_wanted)));
        let layers = layers
            .iter()
            .map(|it| LayerCatalog::new(it.layer, it.catalog.clone()));
        let name = newest.catalog.facts.name.clone();
        let restore = request_for(&name);
        let mut states = Self {
            selected: SelectedDatabase::new(0, layers.collect(), name, into),
            gaps: BTreeMap::new(),
        };
        let log_restore = |as_of| LogRestore {
            restore: &restore,
            as_of,
            log: chain.log,
            layer_reader: chain.layer_reader,
            scratch_dirs: chain.scratch_dirs,
        };
        let mut unknown = UnknownObjects::default();
        match moment {
            Moment::LayerEnd => {}
            Moment::InLayer(at) => states.cut_layer(at, chain.layer_reader).await?,
            Moment::InLog(at, segments) => {
                Box::pin(states.apply_log(&log_restore(at), segments, &mut unknown)).await?
            }
            Moment::Point(time, segment) => {
                let log = log_restore(Hlc::at(time).into());
                let Probe::Usable(mut point) =
                    Box::pin(log.probe(&states.selected, segment)).await?
                else {
                    return Err(broken("a complete point does not continue its layer"));
                };
                point.into = TargetDatabase::New(Some(find_tables(&point.layer, is_wanted)));
                Box::pin(log.apply_point(&mut states.selected, *point, &mut unknown)).await?;
            }
        }
        if !unknown.is_empty() {
            states.give_up(|_| Some(unknown.summarize()))?;
        }
        // Only a time among replicated transactions leaves a note.
        if !restore.notes.is_empty() {
            states.give_up(|_| {
                Some("replicated transactions around that time have no local time".to_owned())
            })?;
        }
        states.selected.resolve()?;
        Ok(states)
    }

    /// Moves the tables for which there is a reason to the gaps.
    fn give_up(&mut self, reason: impl Fn(Oid) -> Option<String>) -> Result<(), Fault> {
        let mut tables = self.selected.chosen().unwrap_or_default();
        for entry in self.selected.restored_entries()? {
            if let Some(why) = reason(entry.layout.oid) {
                tables.remove(&entry.layout.oid);
                self.gaps.insert(entry.layout.display_name(), why);
            }
        }
        self.selected.into = TargetDatabase::New(Some(tables));
        Ok(())
    }

    async fn cut_layer(
        &mut self,
        at: Position,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        match InstantPosition::of(Some(at), &self.selected.layers, layer_reader).await? {
            InstantPosition::End => Ok(()),
            InstantPosition::Outside(why) => self.give_up(|_| Some(why.clone())),
            InstantPosition::Inside(upto) => {
                self.selected.upto = Some(upto);
                let entries = self.selected.restored_entries()?.into_iter();
                let copied = entries.filter(|entry| entry.content != Content::Continued);
                let copied = BTreeSet::from_iter(copied.map(|entry| entry.layout.oid));
                self.give_up(|oid| {
                    copied
                        .contains(&oid)
                        .then(|| "its layer has a copy of it, and no history".to_owned())
                })
            }
        }
    }

    async fn apply_log(
        &mut self,
        log: &LogRestore<'_>,
        segments: &[SegmentId],
        unknown: &mut UnknownObjects,
    ) -> Result<(), Fault> {
        let base = &self.selected.newest()?.catalog;
        let (database, last) = (
            base.relation_id(Oid(0)),
            *segments.last().ok_or_else(|| broken("its log is empty"))?,
        );
        let state = match log.as_of {
            Position::Hlc(at) => Some(
                SegmentState::read(log.log, database, last)
                    .await?
                    .at(at.wall),
            ),
            other => SegmentState::including(log.log, database, last, end_after(other)?).await?,
        };
        let Some(state) = state else {
            return self.give_up(|_| {
                Some("a transaction that is still open may have altered it".to_owned())
            });
        };
        let gaps = find_gaps(base, &state.description)?
            .into_iter()
            .filter(|gap| !gap.is_of_partition);
        let gaps = gaps.filter_map(|gap| {
            Some((
                gap.key.parts().filter(|_| gap.relation.is_some())?.1,
                gap.reason,
            ))
        });
        let gaps = BTreeMap::from_iter(gaps);
        self.give_up(|oid| gaps.get(&oid).cloned())?;
        if self.selected.restored_entries()?.is_empty() {
            return Ok(());
        }
        let selection = LogSelection {
            as_of: log.as_of,
            segments: segments.to_vec(),
            state,
        };
        log.apply_log(&mut self.selected, selection, unknown).await
    }
}

fn find_tables(layer: &LayerCatalog, is_wanted: TableTest<'_>) -> BTreeSet<Oid> {
    let layouts = layer.catalog.relations.iter().map(|entry| &entry.layout);
    layouts
        .filter(|it| it.handling.has_rows() && is_wanted(it))
        .map(|it| it.oid)
        .collect()
}

/// Builds the request under which a database's log is applied. Nothing is restored by it.
fn request_for(database: &str) -> LoggedRestore {
    LoggedRestore {
        job: JobId(0),
        target: Target::Databases(vec![database.to_owned()]),
        as_of: None,
        databases: BTreeMap::new(),
        tables: BTreeMap::new(),
        into_existing: false,
        options: RestoreOptions::default(),
        job_options: JobOptions::default(),
        part_size: ByteCount(0),
        notes: Notes::default(),
        steps: Steps::default(),
    }
}
