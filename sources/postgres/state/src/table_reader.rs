//! Reads the rows of one table in one state: the base rows that still stand, and then the changed rows.

mod lookup;

pub use lookup::{RowLookup, StateTable};

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, future, stream};
use holdfast_env::Env;
use holdfast_postgres_layer::fingerprint::{RowForms, TableSum};
use holdfast_postgres_layer::lineage::{BaseObject, StoredLayout};
use holdfast_postgres_layer::row_balance::check_surplus;
use holdfast_postgres_log::fold::{ChangedKeys, FoldedRows};
use holdfast_postgres_log::row_identity::{KeyBuffers, RowIdentity};
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_source::{LayerReader, TupleBlock};
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};

use self::lookup::KeyedRows;
use crate::relation_changes::{ChangedParts, RelationChanges, keep_all, whole_row};
use crate::{DatabaseState, RowBlock, SelectedRelation, StoredChanges, TableCheck};

/// The number of blocks that are worked on at once.
const AT_ONCE: usize = 4;

/// An item of the stream that reads a table.
#[derive(Debug)]
pub enum TableItem<T> {
    /// Some rows in the form that the caller chose, and the fraction of the table that is done.
    Rows(T, f64),
    /// The last item: the sum of all rows, or the mismatch between the rows and the chain's
    /// records.
    End(Result<TableSum, Fault>),
}

/// One table in one state. Dropping it removes its files.
#[derive(Debug)]
pub struct TableReader {
    env: Env,
    pub layout: Layout,
    pub identity: RowIdentity,
    /// The layer that has the base.
    layer: usize,
    objects: Vec<BaseObject>,
    stored: StoredLayout,
    changes: Option<RelationChanges>,
    check: TableCheck,
    /// Set if a [`RowLookup`] has limited the reader to some keys. Only [`Self::read`] obeys that.
    keyed_rows: OnceLock<KeyedRows>,
}

impl TableReader {
    /// Prepares a table for reading. That reads its changes, unless `stored` has them.
    ///
    /// # Errors
    /// A full or failing disk, `Corrupted` if the layers contradict each other, or any error from
    /// the layer reader.
    pub async fn open(
        state: &DatabaseState,
        relation: &SelectedRelation,
        stored: Option<&Arc<StoredChanges>>,
        scratch_dirs: &Arc<ScratchDirs>,
        layer_reader: &dyn LayerReader,
    ) -> Result<Arc<Self>, Fault> {
        if state.lacks_known_changes(relation) {
            return Err(Fault::internal(
                "a table is read without its earlier changes",
            ));
        }
        let mut changes = None;
        if state.has_changes(relation) {
            let scratch = scratch_dirs.take().await?;
            let reading =
                RelationChanges::read(scratch, state, relation, stored.cloned(), layer_reader);
            changes = Some(Box::pin(reading).await?);
        }
        let (layer, objects) = state.base_objects(relation, layer_reader).await?;
        Ok(Arc::new(Self {
            env: scratch_dirs.env().clone(),
            layout: relation.layout.clone(),
            identity: state.newest()?.catalog.identity_of(&relation.layout),
            layer,
            objects,
            stored: StoredLayout::of_base(&state.layers, &relation.base, &relation.layout),
            changes,
            check: TableCheck::of(state, relation)?,
            keyed_rows: OnceLock::new(),
        }))
    }

    /// Streams what `pack` makes of each block of rows, and ends with the checks. `pack` may block.
    pub fn read<'a, T: Send + 'static>(
        self: &Arc<Self>,
        forms: RowForms,
        layer_reader: &'a dyn LayerReader,
        pack: impl Fn(RowBlock) -> Result<T, Fault> + Send + Sync + 'static,
    ) -> BoxStream<'a, Result<TableItem<T>, Fault>> {
        let forms = Arc::new(forms);
        let sum = Arc::new(Mutex::new(self.start_sum()));
        let steps = self.objects.len() as f64 + 1.0;
        let base = {
            let table = Arc::clone(self);
            let forms = Arc::clone(&forms);
            let sum = Arc::clone(&sum);
            if let Some(keyed) = self.keyed_rows.get() {
                let env = self.env.clone();
                let rows = keyed.base.clone();
                let filtering = move || Ok((table.filter(&rows, &forms, &mut sum.lock())?, 0.0));
                stream::once(async move { env.blocking(filtering).await }).boxed()
            } else {
                let blocks = stream::iter(0..self.objects.len()).flat_map(move |number| {
                    let blocks = table.read_base_object(number, &forms, &sum, layer_reader);
                    blocks.map_ok(move |block| (block, number as f64 / steps))
                });
                blocks.boxed()
            }
        };
        let changed = self.read_changed(&forms, &sum);
        let changed = changed.map_ok(move |block| (block, 1.0 - 1.0 / steps));
        let table = Arc::clone(self);
        let pack = Arc::new(pack);
        let packed = base.chain(changed).map_ok(move |(block, fraction)| {
            let env = table.env.clone();
            let table = Arc::clone(&table);
            let pack = Arc::clone(&pack);
            async move {
                env.blocking(move || Ok(TableItem::Rows(pack(table.limit_rows(block)?)?, fraction)))
                    .await
            }
        });
        let table = Arc::clone(self);
        let end = future::lazy(move |_| {
            let sum = *sum.lock();
            let checked = match table.keyed_rows.get() {
                Some(keyed) if keyed.has_balance => check_surplus(&table.layout, sum.surplus),
                Some(_) => Ok(()),
                None => table.check.check(&sum, !forms.only_counts),
            };
            Ok(TableItem::End(checked.map(|()| sum)))
        });
        packed
            .try_buffered(AT_ONCE)
            .chain(stream::once(end))
            .boxed()
    }

    /// Sums all rows. The inner error is that of the checks.
    pub async fn sum(
        self: &Arc<Self>,
        forms: RowForms,
        layer_reader: &dyn LayerReader,
    ) -> Result<Result<TableSum, Fault>, Fault> {
        let mut items = self.read(forms, layer_reader, |_| Ok(()));
        while let Some(item) = items.try_next().await? {
            if let TableItem::End(checked) = item {
                return Ok(checked);
            }
        }
        Err(Fault::internal("a table ends without its checks"))
    }

    /// Returns the sum of no rows. It has the surplus of the changes, which the base rows cancel.
    pub fn start_sum(&self) -> TableSum {
        let mut sum = TableSum::default();
        sum.surplus = self.changes.as_ref().map_or(0, |changes| changes.surplus);
        sum
    }

    /// Returns the number of objects in the base.
    pub fn base_objects(&self) -> usize {
        self.objects.len()
    }

    /// Streams the rows of one base object that still stand, and adds them to `sum`. Whoever reads a
    /// table in parts must add up their sums, and give that to its [`TableCheck`].
    pub fn read_base_object(
        self: &Arc<Self>,
        number: usize,
        forms: &Arc<RowForms>,
        sum: &Arc<Mutex<TableSum>>,
        layer_reader: &dyn LayerReader,
    ) -> BoxStream<'static, Result<RowBlock, Fault>> {
        let blocks = self.objects[number].blocks(layer_reader, self.layer, self.layout.oid);
        let table = Arc::clone(self);
        let forms = Arc::clone(forms);
        let sum = Arc::clone(sum);
        let filtered = blocks.map_ok(move |block| {
            let table = Arc::clone(&table);
            let forms = Arc::clone(&forms);
            let sum = Arc::clone(&sum);
            async move {
                let env = table.env.clone();
                let filtering = move || {
                    let mut own = TableSum::default();
                    let kept = table.filter(&table.stored.read_block(block)?, &forms, &mut own)?;
                    sum.lock().merge(&own);
                    Ok(kept)
                };
                env.blocking(filtering).await
            }
        });
        filtered.try_buffered(AT_ONCE / 2).boxed()
    }

    /// Returns the changed rows in parts of about `part_size` bytes, if there can be any. The reader
    /// must outlive them.
    pub fn changed_parts(&self, part_size: u64) -> Option<ChangedParts> {
        self.changes
            .as_ref()
            .map(|changes| changes.parts(part_size))
    }

    fn read_changed(
        self: &Arc<Self>,
        forms: &Arc<RowForms>,
        sum: &Arc<Mutex<TableSum>>,
    ) -> BoxStream<'static, Result<RowBlock, Fault>> {
        let Some(parts) = self.changed_parts(u64::MAX) else {
            return stream::empty().boxed();
        };
        let table = Arc::clone(self);
        let forms = Arc::clone(forms);
        let sum = Arc::clone(sum);
        let blocks = stream::try_unfold(parts, move |mut parts| {
            let table = Arc::clone(&table);
            let forms = Arc::clone(&forms);
            let sum = Arc::clone(&sum);
            async move {
                let reading = move || {
                    let block = parts.next_rows(&forms, &mut sum.lock())?;
                    Ok((block.rows > 0).then_some((block, parts)))
                };
                table.env.blocking(reading).await
            }
        });
        blocks.boxed()
    }

    /// Returns all rows of a small table and their sum, given the blocks of its base. Blocking.
    pub fn read_small(
        &self,
        base: Vec<TupleBlock>,
        forms: &RowForms,
    ) -> Result<(Vec<RowBlock>, TableSum), Fault> {
        let mut sum = self.start_sum();
        let mut blocks = Vec::new();
        for block in base {
            blocks.push(self.filter(&self.stored.read_block(block)?, forms, &mut sum)?);
        }
        if let Some(mut parts) = self.changed_parts(u64::MAX) {
            while let block @ RowBlock { rows: 1.., .. } = parts.next_rows(forms, &mut sum)? {
                blocks.push(block);
            }
        }
        blocks.retain(|block| block.rows > 0);
        Ok((blocks, sum))
    }

    fn filter(
        &self,
        block: &TupleBlock,
        forms: &RowForms,
        sum: &mut TableSum,
    ) -> Result<RowBlock, Fault> {
        match &self.changes {
            Some(changes) => changes.filter(block, forms, sum),
            None => keep_all(block, self.layout.columns.len(), forms, sum),
        }
    }

    /// Whether another state of the table continues the same base.
    pub fn has_base_of(&self, other: &Self) -> bool {
        self.layer == other.layer && self.objects == other.objects
    }

    /// Returns the last change of each changed row, sorted by key. An entry with an origin is
    /// incomplete.
    pub fn entries(&self) -> Option<FoldedRows> {
        self.changes.as_ref().map(RelationChanges::entries)
    }

    /// Reads a base that two states share, for whoever compares them. It streams what each state has
    /// made of the base rows whose keys are in `keys`, and ends with the checks of both.
    pub fn read_shared_base<'a>(
        tables: [Arc<Self>; 2],
        keys: ChangedKeys,
        layer_reader: &'a dyn LayerReader,
    ) -> BoxStream<'a, Result<TableItem<[Vec<Tuple>; 2]>, Fault>> {
        let first = Arc::clone(&tables[0]);
        let objects = if keys.is_empty() {
            0
        } else {
            first.objects.len()
        };
        let is_whole = objects == first.objects.len();
        let shared = Arc::new(SharedBase {
            sums: Mutex::new(tables.each_ref().map(|table| table.start_sum())),
            tables,
            keys,
        });
        let env = first.env.clone();
        let blocks = stream::iter(0..objects)
            .map(move |number| {
                first.objects[number].blocks(layer_reader, first.layer, first.layout.oid)
            })
            .flatten_unordered(AT_ONCE);
        let picked = {
            let shared = Arc::clone(&shared);
            let env = env.clone();
            blocks.map_ok(move |block| {
                let shared = Arc::clone(&shared);
                let env = env.clone();
                async move {
                    env.blocking(move || Ok(TableItem::Rows(shared.pick(block)?, 0.0)))
                        .await
                }
            })
        };
        let end = async move {
            env.blocking(move || shared.check(is_whole).map(TableItem::End))
                .await
        };
        picked
            .try_buffered(AT_ONCE)
            .chain(stream::once(end))
            .boxed()
    }
}

/// One pass over the base of two states.
struct SharedBase {
    tables: [Arc<TableReader>; 2],
    /// The keys of the rows to pick. All keys are filed under relation zero.
    keys: ChangedKeys,
    sums: Mutex<[TableSum; 2]>,
}

impl SharedBase {
    /// Returns, for each state, the rows of a block that have the wanted keys. Blocking.
    fn pick(&self, block: TupleBlock) -> Result<[Vec<Tuple>; 2], Fault> {
        let first = &self.tables[0];
        let block = first.stored.read_block(block)?;
        let columns = first.layout.columns.len();
        let mut picked = [Vec::new(), Vec::new()];
        let mut cursor = self.keys.cursor();
        let mut buffers = KeyBuffers::default();
        let mut filters = self
            .tables
            .each_ref()
            .map(|table| table.changes.as_ref().map(RelationChanges::row_filter));
        for range in &block.rows {
            let row = whole_row(block.bytes.get(range.clone()), columns)?;
            if !cursor.contains(Oid(0), first.identity.find_key(row, &mut buffers)?)? {
                continue;
            }
            let row = Tuple::parse(block.bytes.slice_ref(row), columns)?;
            let key = first.identity.key_of(row.bytes())?;
            for (filter, picked) in filters.iter_mut().zip(&mut picked) {
                picked.extend(match filter {
                    Some(filter) => filter(&key, &row)?,
                    None => Some(row.clone()),
                });
            }
        }
        for (side, table) in self.tables.iter().enumerate() {
            let mut own = TableSum::default();
            table.filter(&block, &RowForms::counting(), &mut own)?;
            self.sums.lock()[side].merge(&own);
        }
        Ok(picked)
    }

    /// Checks both states. Without `has_base`, only the mismatches that later layers have found are
    /// checked. The inner error is a mismatch, and the outer error is a failed read. Blocking.
    fn check(&self, has_base: bool) -> Result<Result<TableSum, Fault>, Fault> {
        let mut sums = *self.sums.lock();
        for (table, sum) in self.tables.iter().zip(&mut sums) {
            let checked = if has_base {
                if let Some(mut parts) = table.changed_parts(u64::MAX) {
                    while parts.next_rows(&RowForms::counting(), sum)?.rows > 0 {}
                }
                table.check.check(sum, false)
            } else {
                table.check.check_later_layers()
            };
            if let Err(mismatch) = checked {
                return Ok(Err(mismatch));
            }
        }
        Ok(Ok(sums[1]))
    }
}
