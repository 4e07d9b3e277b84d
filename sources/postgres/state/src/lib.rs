//! The rows that a database had at a moment. Restores, exports, undos, compactions and comparisons
//! all get them from here.
//!
//! A [`DatabaseState`] starts as the end of some layers, and is moved to a moment inside the last
//! of them or in the log after it. A [`TableReader`] then gives a table's rows, and checks them.

mod block_remainder;
mod checks;
pub mod increment;
pub mod instant;
mod key_set;
pub mod logged_state;
pub mod moment;
pub mod point;
pub mod quiet_period;
mod relation_changes;
pub mod revised_state;
pub mod segment;
mod stored_changes;
pub mod table_copies;
mod table_reader;
pub mod table_rows;

use bytes::Bytes;
use holdfast_postgres_layer::catalog::RelationEntry;
use holdfast_postgres_layer::lineage::{Base, BaseObject, LayerCatalog, Lineage, broken};
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_source::LayerReader;
use holdfast_types::{Fault, Mismatch};
use std::collections::BTreeSet;
use std::sync::Arc;

use self::increment::KnownState;
use self::logged_state::{LogEnd, LoggedState};
use self::point::RestoredPoint;

pub use checks::TableCheck;
pub use key_set::KeySet;
pub use relation_changes::ChangedParts;
pub use stored_changes::{StoredChanges, new_fold};
pub use table_reader::{RowLookup, StateTable, TableItem, TableReader};

/// A block of complete, validated rows in `COPY … BINARY` format.
#[derive(Debug, Clone, Default)]
pub struct RowBlock {
    /// The rows, without the format's header and trailer.
    pub bytes: Bytes,
    /// Their number.
    pub rows: u64,
}

/// One relation with rows.
#[derive(Debug, Clone)]
pub struct SelectedRelation {
    pub layout: Layout,
    pub base: Base,
    /// The indexes of the layers whose changes apply, oldest first.
    pub changes: Vec<usize>,
    /// The truncation that discards all older data.
    pub truncated: Option<ChangePosition>,
    /// The only keys whose changes a [`RowLookup`] needs from whole layers.
    keys: Option<Arc<KeySet>>,
}

/// One database at one moment.
#[derive(Debug, Clone)]
pub struct DatabaseState {
    /// The database's layers, oldest first.
    pub layers: Vec<LayerCatalog>,
    /// The state has the commits before this LSN. With `None`, the state has all commits of its
    /// layers.
    pub upto: Option<WalPosition>,
    /// Whether the state stands for a time after the end of its layers, because the log has no
    /// changes in between.
    pub is_after_idle_time: bool,
    /// The changes of the last layer, if they are not in the collection's layers.
    pub log: Option<Arc<LoggedState>>,
    /// The relations that can be read, sorted by OID.
    pub relations: Vec<SelectedRelation>,
    /// An earlier state that the reader has. The log then gives only the [increment] since, and no
    /// table that it continues can be read.
    pub known: Option<KnownState>,
    /// The differences from the server that the chain has found.
    mismatches: Vec<Mismatch>,
}

impl DatabaseState {
    /// Creates the state at the end of the last layer.
    pub fn new(layers: Vec<LayerCatalog>) -> Self {
        Self {
            layers,
            upto: None,
            is_after_idle_time: false,
            log: None,
            relations: Vec::new(),
            known: None,
            mismatches: Vec::new(),
        }
    }

    pub fn newest(&self) -> Result<&LayerCatalog, Fault> {
        self.layers.last().ok_or_else(|| broken("it has no layers"))
    }

    pub fn relation(&self, oid: Oid) -> Option<&SelectedRelation> {
        let place = self
            .relations
            .binary_search_by_key(&oid, |relation| relation.layout.oid);
        self.relations.get(place.ok()?)
    }

    /// Returns the layer that has a relation's base objects, and the objects.
    pub async fn base_objects(
        &self,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<(usize, Vec<BaseObject>), Fault> {
        let base = &relation.base;
        base.objects(&self.layers, relation.layout.oid, layer_reader)
            .await
    }

    /// Returns the complete point that this is, if any.
    pub fn point(&self) -> Option<&RestoredPoint> {
        match &self.log.as_ref()?.end {
            LogEnd::Point(point) => Some(point),
            LogEnd::Segment(_) | LogEnd::Layer => None,
        }
    }

    /// Whether a relation has rows that only a complete point has. They are loaded like changes.
    pub fn has_scanned_rows(&self, relation: &SelectedRelation) -> bool {
        self.point()
            .is_some_and(|point| point.has_scanned_rows(relation.layout.oid))
    }

    /// Whether any layer may have changes for this relation.
    pub fn has_changes(&self, relation: &SelectedRelation) -> bool {
        self.has_scanned_rows(relation)
            || relation.changes.iter().any(|place| {
                let layer = self.layers.get(*place);
                let Some((layer, entry)) = layer.and_then(|layer| {
                    let entry = layer.relation(relation.layout.oid)?;
                    Some((layer, entry))
                }) else {
                    return false;
                };
                let has_objects = match self.history_of(*place) {
                    Some(_) => self.log.is_some() || !layer.catalog.versions.is_empty(),
                    None => !layer.catalog.rows.is_empty(),
                };
                // A row with versions in the window also has a final version, possibly a deletion,
                // unless a truncation removed it.
                let has_rows = entry.changes.is_none_or(|changes| changes.rows > 0)
                    || entry.truncated.is_some();
                has_objects && has_rows
            })
    }

    /// Returns the moment if it lies inside the layer at `place`.
    pub fn history_of(&self, place: usize) -> Option<WalPosition> {
        let is_last = place + 1 == self.layers.len();
        if is_last { self.upto } else { None }
    }

    /// Makes some tables readable. Call it once the state is at its moment.
    ///
    /// # Errors
    /// `Corrupted` if the layers contradict each other, or the layer reader's error.
    pub async fn resolve(
        &mut self,
        tables: &BTreeSet<Oid>,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        self.resolve_part(tables)?;
        if self
            .relations
            .iter()
            .any(|relation| relation.base == Base::Before)
        {
            return Err(broken("its oldest layer depends on an earlier one"));
        }
        let database = self.newest()?.catalog.relation_id(Oid(0));
        self.mismatches = layer_reader.mismatches(database).await?;
        Ok(())
    }

    /// Like [`Self::resolve`], but the oldest layer may continue a layer that is not part of the
    /// state. Mismatches that other layers have found are ignored.
    pub fn resolve_part(&mut self, tables: &BTreeSet<Oid>) -> Result<(), Fault> {
        let newest = self.newest()?;
        let entries = tables.iter().filter_map(|oid| newest.relation(*oid));
        let entries = entries.filter(|entry| entry.layout.handling.has_rows());
        self.relations = entries
            .map(|entry| self.trace_relation(entry))
            .collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Determines the objects and changes that make up a relation.
    fn trace_relation(&self, entry: &RelationEntry) -> Result<SelectedRelation, Fault> {
        let oid = entry.layout.oid;
        let truncated = |place: usize, entry: &RelationEntry| match self.history_of(place) {
            Some(upto) => self.layers.get(place).and_then(|layer| {
                // The truncations are sorted.
                let truncations = &layer.catalog.truncations;
                let next = truncations.partition_point(|(of, at)| (*of, at.commit) < (oid, upto));
                let (of, at) = truncations.get(next.checked_sub(1)?)?;
                (*of == oid).then_some(*at)
            }),
            None => entry.truncated,
        };
        let lineage = Lineage::of(&self.layers, &entry.layout, truncated)?;
        Ok(SelectedRelation {
            layout: entry.layout.clone(),
            base: lineage.base,
            changes: lineage.changes,
            truncated: lineage.truncated,
            keys: None,
        })
    }
}
