//! Folds the changes that layers store, for one table or for many at once.

use futures::TryStreamExt;
use holdfast_postgres_layer::lineage::{Base, StoredLayout};
use holdfast_postgres_layer::rows::{relation_of, relation_range};
use holdfast_postgres_log::fold::{Fold, FoldedRows, KeepVersions, NetChanges, RelationRange};
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::Oid;
use holdfast_source::LayerReader;
use holdfast_types::{Fault, KeyRange};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{DatabaseState, SelectedRelation};

/// The bytes of changes that one fold sorts in memory before they spill to disk.
pub(crate) const SORT_MEMORY: usize = 16 << 20;

pub fn new_fold(scratch: &ScratchDir, keep: KeepVersions, part: &str) -> Result<Fold, Fault> {
    let disk = Arc::clone(&scratch.env().disk);
    Ok(Fold::new(keep, disk, &scratch.part(part)?, SORT_MEMORY))
}

/// The folds of the changes in whole layers.
pub(crate) struct LayerFolds {
    /// The changes of all those layers.
    pub(crate) all: Fold,
    /// The changes that make page ranges exact. The [balance of
    /// rows](holdfast_postgres_layer::row_balance) starts after these changes.
    pub(crate) first: Fold,
}

/// How one layer stores a relation's changes.
struct LayerChanges {
    stored: StoredLayout,
    /// Whether the changes also belong in [`LayerFolds::first`].
    is_first: bool,
}

impl LayerFolds {
    pub(crate) async fn new(scratch: &ScratchDir) -> Result<Self, Fault> {
        let creating = scratch.blocking(|scratch| {
            Ok(Self {
                all: new_fold(&scratch, KeepVersions::Last, "older")?,
                first: new_fold(&scratch, KeepVersions::Last, "first")?,
            })
        });
        creating.await
    }

    /// Adds the changes of some relations. It reads each layer once.
    pub(crate) async fn read(
        mut self,
        scratch: &ScratchDir,
        state: &DatabaseState,
        relations: &[&SelectedRelation],
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        for (place, layer) in state.layers.iter().enumerate() {
            let names = &layer.catalog.rows;
            if names.is_empty() || state.history_of(place).is_some() {
                continue;
            }
            let changed = find_changed(state, relations, place);
            let Some((first, last)) = changed.keys().next().zip(changed.keys().next_back()) else {
                continue;
            };
            let range = KeyRange {
                start: relation_range(*first).start,
                end: relation_range(*last).end,
            };
            let changed = Arc::new(changed);
            let mut batches = if let [only] = relations
                && let Some(keys) = &only.keys
            {
                keys.read_changes(layer, only.layout.oid, layer_reader)
            } else {
                layer_reader.rows(layer.layer, names, range)
            };
            while let Some(batch) = batches.try_next().await? {
                let changed = Arc::clone(&changed);
                let adding = scratch.blocking(move |_| {
                    for row in &batch {
                        let Some(relation) = changed.get(&relation_of(row)?) else {
                            continue;
                        };
                        let entry = relation.stored.read_change(row)?;
                        if relation.is_first {
                            self.first.put(entry.clone())?;
                        }
                        self.all.put(entry)?;
                    }
                    Ok(self)
                });
                self = adding.await?;
            }
        }
        Ok(self)
    }
}

/// Returns those of `relations` for which the layer at `place` may have changes.
fn find_changed(
    state: &DatabaseState,
    relations: &[&SelectedRelation],
    place: usize,
) -> BTreeMap<Oid, LayerChanges> {
    let has_rows = |relation: &&&SelectedRelation| {
        let entry = state.layers[place].relation(relation.layout.oid);
        relation.changes.contains(&place)
            && entry.is_some_and(|entry| entry.changes.is_none_or(|changes| changes.rows > 0))
    };
    let describe = |relation: &&SelectedRelation| {
        let own = LayerChanges {
            stored: StoredLayout::at(&state.layers, place, &relation.layout),
            is_first: relation.base == Base::Spans(place) && relation.changes.len() > 1,
        };
        (relation.layout.oid, own)
    };
    relations.iter().filter(has_rows).map(describe).collect()
}

/// A finished fold of several relations.
#[derive(Debug)]
struct SharedFold {
    rows: NetChanges,
    ranges: BTreeMap<Oid, RelationRange>,
}

impl SharedFold {
    fn finish(fold: Fold) -> Result<Self, Fault> {
        let rows = fold.finish()?;
        Ok(Self {
            ranges: rows.relations()?,
            rows,
        })
    }

    fn copy_relation(&self, relation: Oid, into: &mut Fold) -> Result<(), Fault> {
        let Some(range) = self.ranges.get(&relation) else {
            return Ok(());
        };
        let mut rows = self.rows.rows_from(*range);
        for _ in 0..range.rows {
            rows.next_entry()?.map_or(Ok(()), |entry| into.put(entry))?;
        }
        Ok(())
    }
}

/// The changes that whole layers have for all relations of a state. With them, reading many tables
/// costs one read of each layer. Dropping it removes its files.
#[derive(Debug)]
pub struct StoredChanges {
    all: SharedFold,
    first: SharedFold,
    /// Dropped after the files.
    _scratch: ScratchDir,
}

impl StoredChanges {
    pub async fn read(
        scratch: ScratchDir,
        state: &DatabaseState,
        layer_reader: &dyn LayerReader,
    ) -> Result<Arc<Self>, Fault> {
        let relations: Vec<_> = state.relations.iter().collect();
        let folds = LayerFolds::new(&scratch).await?;
        let folds = folds
            .read(&scratch, state, &relations, layer_reader)
            .await?;
        let finishing = scratch.blocking(|scratch| {
            Ok(Arc::new(Self {
                all: SharedFold::finish(folds.all)?,
                first: SharedFold::finish(folds.first)?,
                _scratch: scratch,
            }))
        });
        finishing.await
    }

    /// Returns the last change of each changed row, deletions included.
    pub fn rows(&self) -> &NetChanges {
        &self.all.rows
    }

    /// Returns a reader that starts at a relation's changed rows, and their number.
    pub(crate) fn rows_of(&self, relation: Oid) -> (FoldedRows, u64) {
        let range = self.all.ranges.get(&relation).copied().unwrap_or_default();
        (self.all.rows.rows_from(range), range.rows)
    }

    /// Adds one relation's changes to its own folds. Blocking.
    pub(crate) fn copy_relation(&self, relation: Oid, into: &mut LayerFolds) -> Result<(), Fault> {
        self.all.copy_relation(relation, &mut into.all)?;
        self.first.copy_relation(relation, &mut into.first)
    }
}
