//! Increments: the changes that lead from a state that a reader already has to a later state.
//!
//! There is one increment to the end of each layer in between, and one from there into the log. Each
//! covers only the tables for which a restore would trust the same changes.

use holdfast_postgres_layer::catalog::{Content, RelationEntry, last_before};
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_log::commits::Commits;
use holdfast_postgres_log::fold::FoldedRows;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_types::{Fault, SegmentId, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::logged_state::LoggedState;
use crate::moment::{ChainReader, Moment, TableStates};
use crate::{DatabaseState, SelectedRelation, StoredChanges};

/// A state of the same database, on the same timeline.
#[derive(Debug, Clone)]
pub struct KnownState {
    pub commits: Commits,
    pub time: Timestamp,
}

impl KnownState {
    /// Removes the segments that a later complete point does not need. It keeps those that a follower may
    /// have read at this time, because the point may not see all of their commits yet.
    pub(crate) fn skip_segments(&self, segments: &mut Vec<SegmentId>) {
        let applied = segments.partition_point(|id| id.end <= self.commits.whole_until().0);
        let earlier = segments.partition_point(|id| id.until < self.time);
        segments.drain(..applied.min(earlier.saturating_sub(1)));
    }
}

#[derive(Debug)]
enum IncrementRows {
    OfLog(Arc<LoggedState>),
    OfLayer(Arc<StoredChanges>),
}

/// The last versions of the rows that changed between two states. Dropping it removes its files.
#[derive(Debug)]
pub struct Increment {
    /// The tables that it covers, sorted by OID.
    tables: Vec<RelationEntry>,
    rows: IncrementRows,
    /// See [`Self::read_overlapping`].
    pub overlaps: bool,
}

impl Increment {
    /// Returns a table's entry, if its changes are known.
    pub fn table(&self, oid: Oid) -> Option<&RelationEntry> {
        let place = self
            .tables
            .binary_search_by_key(&oid, |entry| entry.layout.oid);
        self.tables.get(place.ok()?)
    }

    /// Returns a reader that starts at a table's changed rows, and their number. A row with an origin gets its
    /// missing values from the earlier state.
    pub fn rows_of(&self, table: Oid) -> (FoldedRows, u64) {
        match &self.rows {
            IncrementRows::OfLog(log) => log.rows_of(table),
            IncrementRows::OfLayer(stored) => stored.rows_of(table),
        }
    }

    /// Reads the increment to the end of the last of `layers`, if there is one. `known` has all commits of the
    /// layers before that.
    pub async fn read_to_layer(
        chain: ChainReader<'_>,
        layers: &[LayerCatalog],
        known: &KnownState,
    ) -> Result<Option<Self>, Fault> {
        let Some((layer, earlier)) = layers.split_last() else {
            return Ok(None);
        };
        match earlier {
            [] => Ok(None),
            _ if known.commits == Commits::before(layer.catalog.start) => {
                Self::read_layer(chain, layer, |_| true).await.map(Some)
            }
            _ => Box::pin(Self::read_log(chain, earlier, layer, known)).await,
        }
    }

    /// Reads all of a layer's changes of some tables, for a state inside its window. Writing a last version twice
    /// does no harm. But a scan does not show a row that came and went, so the reader must count the result.
    pub async fn read_overlapping(
        chain: ChainReader<'_>,
        layer: &LayerCatalog,
        known: &KnownState,
        tables: &BTreeSet<Oid>,
    ) -> Result<Option<Self>, Fault> {
        let is_wanted = |entry: &RelationEntry| {
            tables.contains(&entry.layout.oid)
                && entry.layout.is_tracked()
                && entry.rows.is_some()
                && entry.content.continues()
        };
        if known.commits.end > layer.catalog.end || !layer.catalog.relations.iter().any(is_wanted) {
            return Ok(None);
        }
        let increment = Self::read_layer(chain, layer, is_wanted).await?;
        Ok(Some(Self {
            overlaps: true,
            ..increment
        }))
    }

    async fn read_layer(
        chain: ChainReader<'_>,
        layer: &LayerCatalog,
        is_wanted: impl Fn(&RelationEntry) -> bool,
    ) -> Result<Self, Fault> {
        let entries = layer
            .catalog
            .relations
            .iter()
            .filter(|entry| entry.content.continues() && is_wanted(entry));
        let mut state = DatabaseState::new(vec![layer.clone()]);
        state.resolve_part(&entries.map(|entry| entry.layout.oid).collect())?;
        let scratch = chain.scratch_dirs.take().await?;
        let stored = StoredChanges::read(scratch, &state, chain.layer_reader).await?;
        state.make_increment(IncrementRows::OfLayer(stored))
    }

    async fn read_log(
        chain: ChainReader<'_>,
        earlier: &[LayerCatalog],
        layer: &LayerCatalog,
        known: &KnownState,
    ) -> Result<Option<Self>, Fault> {
        let catalog = &layer.catalog;
        let database = catalog.relation_id(Oid(0));
        let segments = chain
            .log
            .segments(database, catalog.timeline, catalog.start.0)
            .await?;
        let Some(last) = segments.iter().position(|id| id.end >= catalog.end.0) else {
            return Ok(None);
        };
        let mut state = DatabaseState::new(earlier.to_vec());
        state.known = Some(known.clone());
        let moment = Moment::InLog(last_before(catalog.end), &segments[..=last]);
        let is_continued = |table: &Layout| {
            layer
                .relation(table.oid)
                .is_some_and(|entry| entry.content == Content::Continued)
        };
        let states = TableStates::select_from(chain, state, moment, &is_continued).await?;
        states.state.increment_of_log()
    }
}

impl DatabaseState {
    /// Returns the transactions that the state has.
    pub fn commits(&self) -> Result<Commits, Fault> {
        Ok(match &self.log {
            Some(log) => log.changes.commits.clone(),
            None => Commits::before(self.upto.unwrap_or(self.newest()?.catalog.end)),
        })
    }

    /// Returns the layers that the collection has, without the one that stands for the log.
    pub fn stored_layers(&self) -> &[LayerCatalog] {
        &self.layers[..self.layers.len() - usize::from(self.log.is_some())]
    }

    /// Returns the stored layers that end after a position.
    pub fn layers_after(&self, position: WalPosition) -> &[LayerCatalog] {
        let layers = self.stored_layers();
        &layers[layers.partition_point(|layer| layer.catalog.end <= position)..]
    }

    /// Returns the changes that the log adds to the stored layers and the known state, if the state
    /// is in the log.
    pub fn increment_of_log(&self) -> Result<Option<Increment>, Fault> {
        let rows = self.log.clone().map(IncrementRows::OfLog);
        rows.map(|rows| self.make_increment(rows)).transpose()
    }

    /// Whether a relation cannot be read in full, because only its increment was read from the log.
    pub fn lacks_known_changes(&self, relation: &SelectedRelation) -> bool {
        self.known.is_some() && self.log.is_some() && !relation.changes.is_empty()
    }

    pub(crate) fn known_commits(&self) -> Commits {
        self.known
            .as_ref()
            .map(|known| known.commits.clone())
            .unwrap_or_default()
    }

    fn make_increment(&self, rows: IncrementRows) -> Result<Increment, Fault> {
        let newest = self.newest()?;
        let entries = self
            .relations
            .iter()
            .filter_map(|relation| newest.relation(relation.layout.oid));
        Ok(Increment {
            tables: entries
                .filter(|entry| !entry.content.is_whole())
                .cloned()
                .collect(),
            rows,
            overlaps: false,
        })
    }
}
