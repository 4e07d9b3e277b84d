//! A relation's net changes across the layers: the final state of its changed rows, and the base
//! rows that are obsolete.
//!
//! The changes of all layers are folded into one sorted file on the worker's disk, with a filter
//! and an index. A change may lack values that an update left unchanged. They come from the row that
//! had the key at the start of its window, either from an older layer's changes or from the base.
//! Each such base row is visited exactly once while the base is loaded, and the completed row is
//! loaded in its place.

use bytes::BytesMut;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::fingerprint::{RowForms, SumBuffers, TableSum};
use holdfast_postgres_layer::lineage::{Base, broken};
use holdfast_postgres_layer::row_balance::{CountedChanges, RowBalance, sum_net_rows};
use holdfast_postgres_layer::rows::{read_version_row, relation_range};
use holdfast_postgres_log::changes::{Event, Truncation};
use holdfast_postgres_log::fold::{
    ChangedKeys, Fold, FoldEntry, FoldedRows, KeepVersions, NetChanges, Op, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::multiset;
use holdfast_postgres_log::row_identity::{KeyBuffers, RowIdentity};
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::tuple::{self, Tuple};
use holdfast_source::{LayerReader, TupleBlock};
use holdfast_types::Fault;
use std::sync::Arc;

use crate::block_remainder::BlockRemainder;
use crate::point::RowOrder;
use crate::stored_changes::{LayerFolds, SORT_MEMORY, StoredChanges, new_fold};
use crate::{DatabaseState, RowBlock, SelectedRelation};

/// The size of one batch of changed rows read from disk, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// The changed rows of a relation. Dropping this removes its files.
#[derive(Debug)]
pub(crate) struct RelationChanges {
    layout: Layout,
    identity: RowIdentity,
    rows: NetChanges,
    /// The keys of the obsolete base rows.
    touched: ChangedKeys,
    /// The incomplete rows, keyed by the base row that has their missing values.
    origins: Option<ChangedKeys>,
    balance: Option<RowBalance>,
    /// The surplus of the changes.
    pub(crate) surplus: i64,
    /// Dropped after the files.
    scratch: ScratchDir,
}

/// The changes between the end of the last whole layer and the state's moment.
enum FinalChanges {
    None,
    /// Every version in a layer's history, and the LSN before which they count.
    History(Box<Fold>, WalPosition),
    /// The final rows, and their number.
    Logged(FoldedRows, u64),
}

/// What the changes must add up to, as far as their layers have counted them.
#[derive(Clone, Copy)]
struct ExpectedBalance {
    net_rows: i64,
    /// Whether that includes the [`FinalChanges`]. A history does not count up to each commit.
    has_last: bool,
}

impl ExpectedBalance {
    fn of(state: &DatabaseState, relation: &SelectedRelation) -> Option<Self> {
        let oid = relation.layout.oid;
        let is_counted = |place: &usize| {
            let entry = state.layers[*place].relation(oid);
            state.history_of(*place).is_none()
                || state.log.is_some() && entry.is_some_and(|entry| entry.net_rows.is_some())
        };
        let counted: Vec<_> = relation
            .changes
            .iter()
            .copied()
            .filter(is_counted)
            .collect();
        if counted
            .iter()
            .all(|place| relation.base == Base::Spans(*place))
        {
            return None;
        }
        Some(Self {
            net_rows: sum_net_rows(&state.layers, oid, &relation.base, &counted)?,
            has_last: counted.len() == relation.changes.len(),
        })
    }
}

impl RelationChanges {
    /// Reads the changes of all layers, or takes those of whole layers from `stored`.
    ///
    /// # Errors
    /// A full or failing disk, `Corrupted` if the layers contradict each other, or any error from
    /// the layer reader.
    pub(crate) async fn read(
        scratch: ScratchDir,
        state: &DatabaseState,
        relation: &SelectedRelation,
        stored: Option<Arc<StoredChanges>>,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let oid = relation.layout.oid;
        let mut folds = LayerFolds::new(&scratch).await?;
        if let Some(point) = state.point() {
            let table = (oid, relation.layout.columns.len(), RowOrder::Address);
            let scanning = point.fold_rows(scratch.env(), table, folds.all, layer_reader);
            folds.all = scanning.await?;
        }
        let folds = match stored {
            Some(stored) => {
                let copy = move |_| stored.copy_relation(oid, &mut folds).map(|()| folds);
                scratch.blocking(copy).await?
            }
            None => {
                folds
                    .read(&scratch, state, &[relation], layer_reader)
                    .await?
            }
        };
        let last = read_last_changes(&scratch, state, relation, layer_reader).await?;
        let expected = ExpectedBalance::of(state, relation);
        let identity = state.newest()?.catalog.identity_of(&relation.layout);
        let own = relation.clone();
        let joining = move |scratch| Self::join(scratch, own, identity, folds, last, expected);
        let changes = scratch.blocking(joining).await?;
        if relation.layout.is_multiset() && !relation.changes.is_empty() {
            return Box::pin(changes.merge_multiset(state, relation, layer_reader)).await;
        }
        Ok(changes)
    }

    /// Puts the last changes on top of the others, and indexes the result. Blocking.
    fn join(
        scratch: ScratchDir,
        relation: SelectedRelation,
        identity: RowIdentity,
        folds: LayerFolds,
        last: FinalChanges,
        expected: Option<ExpectedBalance>,
    ) -> Result<Self, Fault> {
        let older = folds.all.finish()?;
        let has_base = relation.base != Base::Nothing;
        let without_last = expected.filter(|expected| !expected.has_last);
        let counted = without_last.map(|_| CountedChanges::of(&older));
        let rows = match last {
            FinalChanges::None => older,
            FinalChanges::History(fold, upto) => as_of(&scratch, older, *fold, upto, has_base)?,
            FinalChanges::Logged(rows, count) => {
                complete(&scratch, older, (rows, count), has_base)?
            }
        };
        let mut balance = None;
        let mut surplus = 0;
        if let Some(expected) = expected {
            let own = balance.insert(RowBalance {
                first: CountedChanges::of(&folds.first.finish()?)?,
                all: counted.unwrap_or_else(|| CountedChanges::of(&rows))?,
            });
            surplus = own.weigh_changes(relation.layout.oid, expected.net_rows);
        }
        Ok(Self {
            touched: rows.touched()?,
            origins: origins(&scratch, &rows)?,
            layout: relation.layout,
            identity,
            rows,
            balance,
            surplus,
            scratch,
        })
    }

    /// Lets the changes of a table without a key cancel out, among themselves and with base rows.
    async fn merge_multiset(
        self,
        state: &DatabaseState,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let (layer, objects) = state.base_objects(relation, layer_reader).await?;
        let base = stream::iter(objects)
            .flat_map(|object| object.blocks(layer_reader, layer, relation.layout.oid));
        let merging = multiset::merge(
            &self.scratch,
            &self.layout,
            &self.identity,
            &self.rows,
            base.boxed(),
        );
        let merged = merging.await?;
        Ok(Self {
            rows: merged.rows,
            touched: merged.replaced,
            surplus: merged.surplus,
            ..self
        })
    }

    /// Filters a block of base rows. Keeps the unchanged rows, and adds the changed rows that they
    /// complete. Adds the result to `sum`. Blocking.
    ///
    /// # Errors
    /// `Corrupted` if a row does not match the layout, or a failing disk.
    pub(crate) fn filter(
        &self,
        block: &TupleBlock,
        forms: &RowForms,
        sum: &mut TableSum,
    ) -> Result<RowBlock, Fault> {
        let columns = self.layout.columns.len();
        if self.touched.is_empty() {
            return keep_all(block, columns, forms, sum);
        }
        let mut kept = BlockRemainder::of(&block.bytes);
        let mut sum_buffers = SumBuffers::default();
        let mut key_buffers = KeyBuffers::default();
        let mut touched = self.touched.cursor();
        let mut scale = self.balance.as_ref().map(RowBalance::scale);
        for range in &block.rows {
            let row = whole_row(block.bytes.get(range.clone()), columns)?;
            let key = self.identity.find_key(row, &mut key_buffers)?;
            if !touched.contains(self.layout.oid, key)? {
                forms.add_row(sum, row, &mut sum_buffers)?;
                kept.keep(range.clone());
                continue;
            }
            if let Some(scale) = &mut scale {
                sum.surplus += scale.weigh(self.layout.oid, key)?;
            }
            if self.origins.is_some() {
                let row = Tuple::parse(block.bytes.slice_ref(row), columns)?;
                if let Some(row) = self.complete_from(&self.identity.key_of(row.bytes())?, &row)? {
                    forms.add_row(sum, row.bytes(), &mut sum_buffers)?;
                    kept.put(row.bytes());
                }
            }
        }
        Ok(kept.into_block())
    }

    /// Returns the changed row whose missing values an obsolete base row has. Blocking.
    fn complete_from(&self, key: &Key, row: &Tuple) -> Result<Option<Tuple>, Fault> {
        let Some(origins) = &self.origins else {
            return Ok(None);
        };
        match origins.find(self.layout.oid, key)? {
            Some(Op::Put {
                row: incomplete, ..
            }) => incomplete.filled_from(row).map(Some),
            Some(Op::Delete) | None => Ok(None),
        }
    }

    /// Returns a function like [`Self::filter`] for single base rows, each with its key. It is fastest
    /// in the order of the keys.
    pub(crate) fn row_filter(&self) -> impl FnMut(&Key, &Tuple) -> Result<Option<Tuple>, Fault> {
        let mut touched = self.touched.cursor();
        move |key, row| {
            if touched.contains(self.layout.oid, key.bytes())? {
                self.complete_from(key, row)
            } else {
                Ok(Some(row.clone()))
            }
        }
    }

    /// Returns the last change of each changed row, sorted by key. An entry with an origin is
    /// incomplete.
    pub(crate) fn entries(&self) -> FoldedRows {
        self.rows.rows()
    }

    /// Returns the final changed rows, split into parts of about `part_size` bytes.
    pub(crate) fn parts(&self, part_size: u64) -> ChangedParts {
        ChangedParts {
            rows: self.rows.rows(),
            part_size: part_size.max(1),
            left: part_size.max(1),
            is_over: false,
        }
    }
}

/// Keeps all rows of a block and adds them to `sum`. Blocking.
///
/// # Errors
/// `Corrupted` if a row does not match the layout.
pub(crate) fn keep_all(
    block: &TupleBlock,
    columns: usize,
    forms: &RowForms,
    sum: &mut TableSum,
) -> Result<RowBlock, Fault> {
    let mut kept = BlockRemainder::of(&block.bytes);
    let mut buffers = SumBuffers::default();
    for range in &block.rows {
        let row = whole_row(block.bytes.get(range.clone()), columns)?;
        forms.add_row(sum, row, &mut buffers)?;
        kept.keep(range.clone());
    }
    Ok(kept.into_block())
}

/// Validates one row of a block, which must have all its values.
pub(crate) fn whole_row(row: Option<&[u8]>, columns: usize) -> Result<&[u8], Fault> {
    let row = row.ok_or_else(|| Fault::corrupted("a row lies outside its block"))?;
    if !tuple::check(row, columns)? {
        return Err(contradiction("a row of the base copy is missing values"));
    }
    Ok(row)
}

async fn read_last_changes(
    scratch: &ScratchDir,
    state: &DatabaseState,
    relation: &SelectedRelation,
    layer_reader: &dyn LayerReader,
) -> Result<FinalChanges, Fault> {
    let oid = relation.layout.oid;
    let last = relation.changes.last();
    let Some(upto) = last.and_then(|place| state.history_of(*place)) else {
        return Ok(FinalChanges::None);
    };
    if let Some(log) = &state.log {
        let (rows, count) = log.rows_of(oid);
        return Ok(FinalChanges::Logged(rows, count));
    }
    let layer = state
        .layers
        .last()
        .ok_or_else(|| broken("a layer is missing"))?;
    let creating = scratch.blocking(|scratch| new_fold(&scratch, KeepVersions::All, "history"));
    let mut fold = creating.await?;
    for (of, position) in &layer.catalog.truncations {
        if *of == oid && position.commit < upto {
            fold.push(Event::Truncate(Truncation {
                relations: vec![oid],
                position: *position,
                xid: 0,
                restart_identity: false,
            }))?;
        }
    }
    if !layer.catalog.versions.is_empty() {
        let layout = Arc::new(relation.layout.clone());
        let mut batches =
            layer_reader.rows(layer.layer, &layer.catalog.versions, relation_range(oid));
        while let Some(batch) = batches.try_next().await? {
            let layout = Arc::clone(&layout);
            let adding = scratch.blocking(move |_| {
                for row in &batch {
                    let entry = read_version_row(row, &layout)?;
                    if entry.version.position.commit < upto {
                        fold.put(entry)?;
                    }
                }
                Ok(fold)
            });
            fold = adding.await?;
        }
    }
    Ok(FinalChanges::History(Box::new(fold), upto))
}

/// Computes the state at `upto` in a history, on top of the older layers' changes. Blocking.
fn as_of(
    scratch: &ScratchDir,
    older: NetChanges,
    fold: Fold,
    upto: WalPosition,
    has_base: bool,
) -> Result<NetChanges, Fault> {
    let directory = scratch.part("as_of")?;
    let resolved = fold
        .finish_history()?
        .as_of(upto, &directory, SORT_MEMORY)?;
    let rows = (resolved.rows(), resolved.entries());
    complete(scratch, older, rows, has_base)
}

/// Puts the next `count` of a history's final rows on top of the older layers' changes, which may
/// have their unchanged values. Blocking.
fn complete(
    scratch: &ScratchDir,
    older: NetChanges,
    (mut rows, count): (FoldedRows, u64),
    has_base: bool,
) -> Result<NetChanges, Fault> {
    let start = older.touched()?;
    let mut fold = Fold::resume(older, &scratch.part("final")?, SORT_MEMORY)?;
    for _ in 0..count {
        let Some(mut entry) = rows.next_entry()? else {
            return Err(contradiction("changed rows are missing"));
        };
        if let Op::Put { row, origin } = &mut entry.op
            && !row.is_whole()
        {
            let key = origin.take().unwrap_or_else(|| entry.version.key.clone());
            match start.find(entry.version.relation, &key)? {
                Some(Op::Put {
                    row: before,
                    origin: in_base,
                }) => {
                    *row = row.filled_from(&before)?;
                    if !row.is_whole() {
                        *origin = in_base;
                    }
                }
                None if has_base => *origin = Some(key),
                Some(Op::Delete) | None => {
                    return Err(contradiction("a changed row has no earlier version"));
                }
            }
        }
        fold.put(entry)?;
    }
    fold.finish()
}

/// Indexes the incomplete rows by the key of the base row that has their missing values. Blocking.
fn origins(scratch: &ScratchDir, rows: &NetChanges) -> Result<Option<ChangedKeys>, Fault> {
    if !rows.has_origins() {
        return Ok(None);
    }
    let mut fold = new_fold(scratch, KeepVersions::Last, "origins")?;
    let mut reader = rows.rows();
    while let Some(entry) = reader.next_entry()? {
        let FoldEntry {
            version,
            op: Op::Put {
                row,
                origin: Some(key),
            },
        } = entry
        else {
            continue;
        };
        let version = Version { key, ..version };
        fold.put(FoldEntry {
            version,
            op: Op::Put { row, origin: None },
        })?;
    }
    fold.finish()?.touched().map(Some)
}

/// The final rows, split into parts. The split is deterministic.
#[derive(Debug)]
pub struct ChangedParts {
    rows: FoldedRows,
    part_size: u64,
    /// The remaining capacity of the current part, in bytes.
    left: u64,
    is_over: bool,
}

impl ChangedParts {
    /// Begins the next part. Returns `false` if there is none.
    pub fn begin(&mut self) -> bool {
        self.left = self.part_size;
        !self.is_over
    }

    /// Returns the current part's next rows, or none at its end, and adds them to `sum`. Blocking.
    ///
    /// # Errors
    /// The disk fails.
    pub fn next_rows(&mut self, forms: &RowForms, sum: &mut TableSum) -> Result<RowBlock, Fault> {
        let mut bytes = BytesMut::new();
        let mut rows = 0;
        let mut buffers = SumBuffers::default();
        while self.left > 0 && !self.is_over && bytes.len() < BATCH_BYTES {
            let Some(entry) = self.rows.next_entry()? else {
                self.is_over = true;
                break;
            };
            // An incomplete row is loaded with the base row that has its missing values.
            if let Op::Put { row, origin: None } = entry.op {
                if !row.is_whole() {
                    return Err(contradiction("a changed row is missing values"));
                }
                forms.add_row(sum, row.bytes(), &mut buffers)?;
                bytes.extend_from_slice(row.bytes());
                rows += 1;
                self.left = self.left.saturating_sub(row.bytes().len() as u64);
            }
        }
        Ok(RowBlock {
            bytes: bytes.freeze(),
            rows,
        })
    }
}

fn contradiction(why: &str) -> Fault {
    Fault::corrupted(format!("the layers of a relation are inconsistent: {why}"))
}
