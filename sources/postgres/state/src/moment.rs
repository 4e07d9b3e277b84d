//! Selects only the rows of some tables at a moment, for whoever compares two states.
//!
//! A restore is also refused for the objects that a table needs, such as its sequences. Here only a
//! table's own gaps count, and they do not stop the other tables.

use holdfast_postgres_layer::catalog::{Content, end_after};
use holdfast_postgres_layer::gaps::{ALTERED, find_gaps};
use holdfast_postgres_layer::lineage::{LayerCatalog, broken};
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_source::{LayerReader, LogReader};
use holdfast_types::{Fault, Position, SegmentId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::DatabaseState;
use crate::instant::InstantPosition;
use crate::logged_state::LogSelection;
use crate::point::Probe;
use crate::segment::SegmentState;

/// A moment, and the part of the chain that has the state at that moment.
#[derive(Debug, Clone)]
pub enum Moment<'a> {
    /// The end of the last layer.
    LayerEnd,
    /// The moment lies in the last layer's history.
    InLayer(Position),
    /// The moment lies in the last of these segments, which continue the last layer.
    InLog(Position, &'a [SegmentId]),
    /// The complete point with this time, which this segment names. It continues the last layer.
    Point(Timestamp, SegmentId),
}

/// The rows of some tables.
#[derive(Debug)]
pub struct TableStates {
    pub state: DatabaseState,
    /// The wanted tables whose rows are known so far.
    tables: BTreeSet<Oid>,
    /// The names of the wanted tables whose rows are unknown, each with the reason.
    pub gaps: BTreeMap<QualifiedName, String>,
}

/// Where the rows come from.
#[derive(Clone, Copy)]
pub struct ChainReader<'a> {
    pub layer_reader: &'a dyn LayerReader,
    pub log: &'a dyn LogReader,
    pub scratch_dirs: &'a Arc<ScratchDirs>,
}

/// Says whether a table is wanted.
pub type TableTest<'a> = &'a (dyn Fn(&Layout) -> bool + Sync);

impl TableStates {
    /// Selects the wanted tables that the last of `layers` has, or that a point has.
    ///
    /// # Errors
    /// `Corrupted` if the layers and the log contradict each other, or a reader's error.
    pub async fn select(
        chain: ChainReader<'_>,
        layers: &[LayerCatalog],
        moment: Moment<'_>,
        is_wanted: TableTest<'_>,
    ) -> Result<Self, Fault> {
        Self::select_from(
            chain,
            DatabaseState::new(layers.to_vec()),
            moment,
            is_wanted,
        )
        .await
    }

    /// Like [`Self::select`], for a state at the end of its layers.
    pub(crate) async fn select_from(
        chain: ChainReader<'_>,
        state: DatabaseState,
        moment: Moment<'_>,
        is_wanted: TableTest<'_>,
    ) -> Result<Self, Fault> {
        let mut states = Self {
            tables: find_tables(state.newest()?, is_wanted),
            state,
            gaps: BTreeMap::new(),
        };
        match moment {
            Moment::LayerEnd => {}
            Moment::InLayer(at) => states.cut_layer(at, chain.layer_reader).await?,
            Moment::InLog(at, segments) => Box::pin(states.apply_log(chain, at, segments)).await?,
            Moment::Point(time, segment) => {
                Box::pin(states.apply_point(chain, time, segment, is_wanted)).await?;
            }
        }
        states
            .state
            .resolve(&states.tables, chain.layer_reader)
            .await?;
        Ok(states)
    }

    /// Moves the tables for which there is a reason to the gaps.
    fn give_up<'a>(&mut self, reason: impl Fn(Oid) -> Option<&'a str>) -> Result<(), Fault> {
        let newest = self.state.newest()?;
        self.tables.retain(|oid| {
            let Some((entry, why)) = newest.relation(*oid).zip(reason(*oid)) else {
                return true;
            };
            self.gaps
                .insert(entry.layout.qualified_name(), why.to_owned());
            false
        });
        Ok(())
    }

    async fn cut_layer(
        &mut self,
        at: Position,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        match InstantPosition::of(Some(at), &self.state.layers, layer_reader).await? {
            InstantPosition::End => Ok(()),
            InstantPosition::Outside(why) => self.give_up(|_| Some(&why)),
            InstantPosition::Inside(upto) => {
                self.state.upto = Some(upto);
                let entries = self.state.newest()?.catalog.relations.iter();
                let copied = entries.filter(|entry| entry.content != Content::Continued);
                let copied: BTreeSet<_> = copied.map(|entry| entry.layout.oid).collect();
                let why = "its backup has a copy of it, and no history";
                self.give_up(|oid| copied.contains(&oid).then_some(why))
            }
        }
    }

    async fn apply_log(
        &mut self,
        chain: ChainReader<'_>,
        as_of: Position,
        segments: &[SegmentId],
    ) -> Result<(), Fault> {
        let base = &self.state.newest()?.catalog;
        // The relation id with OID 0 stands for the database itself.
        let database = base.relation_id(Oid(0));
        let last = *segments.last().ok_or_else(|| broken("its log is empty"))?;
        let end = match as_of {
            Position::Hlc(at) => Some(
                SegmentState::read(chain.log, database, last)
                    .await?
                    .at(at.wall),
            ),
            other => SegmentState::including(chain.log, database, last, end_after(other)?).await?,
        };
        let Some(end) = end else {
            return self.give_up(|_| Some("a transaction that is still open may have altered it"));
        };
        let mut gaps = BTreeMap::new();
        for gap in find_gaps(base, &end.description)? {
            // With `known`, the caller reads only an increment. A lasting gap is a gap that no new layer closes.
            // An increment has only the tables that the next layer has continued by the same lines.
            if gap.is_lasting && self.state.known.is_some() {
                continue;
            }
            if gap.relation.is_some()
                && !gap.is_of_partition
                && let Some((_, oid)) = gap.key.parts()
            {
                gaps.insert(oid, gap.reason);
            }
        }
        self.give_up(|oid| gaps.get(&oid).map(String::as_str))?;
        if self.tables.is_empty() {
            return Ok(());
        }
        let selection = LogSelection {
            as_of,
            segments: segments.to_vec(),
            state: end,
        };
        // The caller needs the changed rows, so the last argument, `reads_rows`, is true.
        let log = self
            .state
            .fold_log(chain, &selection, &self.tables, true)
            .await?;
        let reshaped: BTreeSet<_> = log.reshaped().collect();
        self.give_up(|oid| reshaped.contains(&oid).then_some(ALTERED))?;
        // `reached` is set only if the fold has stopped early, so that no table is known at the wanted moment.
        let undated = "replicated transactions around that time have no local time";
        self.give_up(|_| log.reached.map(|_| undated))?;
        self.state.add_log(log, selection.state)
    }

    async fn apply_point(
        &mut self,
        chain: ChainReader<'_>,
        time: Timestamp,
        segment: SegmentId,
        is_wanted: TableTest<'_>,
    ) -> Result<(), Fault> {
        let Probe::Usable(point) = self.state.probe_point(chain, segment, Some(time)).await? else {
            return Err(broken("a complete point does not continue its layer"));
        };
        self.tables = find_tables(&point.layer, is_wanted);
        let folding = self.state.fold_point(chain, *point, &self.tables, true);
        let folded = folding.await?;
        let reshaped: BTreeSet<_> = folded.reshaped().collect();
        self.state.add_point(chain.layer_reader, folded).await?;
        self.give_up(|oid| reshaped.contains(&oid).then_some(ALTERED))
    }
}

/// Returns the catalog of the complete point with a time, which a segment names.
pub async fn read_point_catalog(
    chain: ChainReader<'_>,
    layers: &[LayerCatalog],
    time: Timestamp,
    segment: SegmentId,
) -> Result<LayerCatalog, Fault> {
    let state = DatabaseState::new(layers.to_vec());
    let Probe::Usable(point) = state.probe_point(chain, segment, Some(time)).await? else {
        return Err(broken("a complete point does not continue its layer"));
    };
    Ok(point.layer)
}

fn find_tables(layer: &LayerCatalog, is_wanted: TableTest<'_>) -> BTreeSet<Oid> {
    let layouts = layer.catalog.relations.iter().map(|entry| &entry.layout);
    layouts
        .filter(|layout| layout.handling.has_rows() && is_wanted(layout))
        .map(|layout| layout.oid)
        .collect()
}
