//! A relation's net changes across the layers: the final state of its changed rows, and the base
//! rows that are obsolete.
//!
//! The changes of all layers are folded into one sorted file on the worker's disk, with a filter
//! and an index. History may lack values that an update left unchanged. They come from the row that
//! had the key at the start of the history, either from an older layer's changes or from the base.
//! Each such base row is visited exactly once while the base is loaded, and the completed row is
//! loaded in its place.

use crate::log::multiset;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_env::Env;
use holdfast_source::{LayerReader, Row};
use holdfast_types::{Fault, RowSum};

use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

use super::block_remainder::BlockRemainder;
use super::point::RowOrder;
use super::{Base, SelectedDatabase, SelectedRelation};
use crate::layer::fingerprint::RowForms;
use crate::layer::lineage::StoredLayout;
use crate::layer::row_balance::{CountedChanges, RowBalance, sum_net_rows};
use crate::layer::rows::{read_version_row, relation_range};
use crate::log::changes::{Event, Truncation};
use crate::log::fold::{
    ChangedKeys, Entry, Fold, FoldedRows, KeepVersions, NetChanges, Op, Version,
};
use crate::log::key::{Key, key_into};
use crate::log::scratch_dirs::ScratchDir;
use crate::restore::RowBlock;
use crate::server::layout::{Layout, Oid, WalPosition};
use crate::server::tuple;
use crate::server::tuple::Tuple;
use bytes::{Bytes, BytesMut};

/// The bytes of one relation's changes that are sorted in memory before they spill to disk.
const SORT_MEMORY: usize = 16 << 20;

/// The size of one batch of changed rows read from disk, in bytes.
const BATCH_BYTES: usize = 1 << 20;

pub(crate) fn new_fold(
    scratch: &ScratchDir,
    keep: KeepVersions,
    part: &str,
) -> Result<Fold, Fault> {
    let disk = Arc::clone(&scratch.env().disk);
    Ok(Fold::new(keep, disk, &scratch.part(part)?, SORT_MEMORY))
}

/// What the rows of a loaded part add up to.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct PartSum {
    #[serde(flatten)]
    pub(crate) rows: RowSum,
    /// See [`crate::layer::row_balance`].
    #[serde(default)]
    pub(crate) surplus: i64,
}

impl PartSum {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.rows.merge(&other.rows);
        self.surplus += other.surplus;
    }
}

/// The changed rows of a relation. Dropping this removes its files.
#[derive(Debug)]
pub(crate) struct RelationChanges {
    layout: Layout,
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

impl RelationChanges {
    /// Reads the changes of all layers.
    ///
    /// # Errors
    /// A full or failing disk, `Corrupted` if the layers contradict each other, or any error from
    /// the layer reader.
    pub(crate) async fn read(
        scratch: &ScratchDir,
        selected: &SelectedDatabase,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let oid = relation.layout.oid;
        let mut older = blocking(scratch, |scratch| {
            new_fold(&scratch, KeepVersions::Last, "older")
        })
        .await?;
        if let Some(point) = selected.point() {
            let table = (oid, relation.layout.columns.len(), RowOrder::Address);
            older = point
                .fold_rows(scratch.env(), table, older, layer_reader)
                .await?;
        }
        let (mut history, mut logged, mut first) = (None, None, None);
        // A history does not count its changes up to each commit.
        let is_counted = |place: &usize| {
            selected.history_of(*place).is_none()
                || selected.log.is_some()
                    && sum_net_rows(&selected.layers, oid, &Base::Nothing, &[*place]).is_some()
        };
        let counted = Vec::from_iter(relation.changes.iter().copied().filter(is_counted));
        let net_rows = sum_net_rows(&selected.layers, oid, &relation.base, &counted).filter(|_| {
            counted
                .iter()
                .any(|place| relation.base != Base::Spans(*place))
        });
        let counts_log = counted.len() == relation.changes.len();
        for place in &relation.changes {
            let layer = selected
                .layers
                .get(*place)
                .ok_or_else(|| super::broken("a layer is missing"))?;
            match selected.history_of(*place) {
                None => {
                    let names = &layer.catalog.rows;
                    let stored = StoredLayout::at(&selected.layers, *place, &relation.layout);
                    let source = LayerChanges {
                        layer_reader,
                        layer: layer.layer,
                        names,
                        relation: oid,
                    };
                    let read = move |row: &Row| stored.read_change(row).map(Some);
                    older = source.into_fold(scratch.env(), older, read).await?;
                    if net_rows.is_some() && relation.base == Base::Spans(*place) {
                        (older, first) = blocking(scratch, move |scratch| {
                            let changes = older.finish()?;
                            let first = Some(CountedChanges::of(&changes)?);
                            Ok((
                                Fold::resume(changes, &scratch.part("later")?, SORT_MEMORY)?,
                                first,
                            ))
                        })
                        .await?;
                    }
                }
                Some(_) if selected.log.is_some() => {
                    logged = selected.log.as_ref().map(|log| log.rows_of(oid));
                }
                Some(upto) => {
                    let mut fold = blocking(scratch, |scratch| {
                        new_fold(&scratch, KeepVersions::All, "history")
                    })
                    .await?;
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
                    let names = &layer.catalog.versions;
                    let source = LayerChanges {
                        layer_reader,
                        layer: layer.layer,
                        names,
                        relation: oid,
                    };
                    let layout = relation.layout.clone();
                    let read = move |row: &Row| {
                        let entry = read_version_row(row, &layout)?;
                        Ok((entry.version.position.commit < upto).then_some(entry))
                    };
                    history = Some((source.into_fold(scratch.env(), fold, read).await?, upto));
                }
            }
        }
        let has_base = relation.base != Base::Nothing;
        let layout = relation.layout.clone();
        let changes = blocking(scratch, move |scratch| {
            let older = older.finish()?;
            let count = |changes: &NetChanges, is_last: bool| {
                net_rows
                    .filter(|_| is_last == counts_log)
                    .map(|_| CountedChanges::of(changes))
                    .transpose()
            };
            let before_log = count(&older, false)?;
            let rows = match (history, logged) {
                (Some((fold, upto)), _) => as_of(&scratch, older, fold, upto, has_base)?,
                (None, Some(rows)) => complete(&scratch, older, rows, has_base)?,
                (None, None) => older,
            };
            let balance = before_log
                .or(count(&rows, true)?)
                .map(|all| RowBalance { first, all });
            let surplus = balance
                .as_ref()
                .zip(net_rows)
                .map(|(it, net_rows)| it.weigh_changes(oid, net_rows));
            Ok(Self {
                balance,
                surplus: surplus.unwrap_or_default(),
                touched: rows.touched()?,
                origins: origins(&scratch, &rows)?,
                rows,
                layout,
                scratch,
            })
        })
        .await?;
        if relation.layout.is_multiset() && !relation.changes.is_empty() {
            return Box::pin(changes.merge_multiset(selected, relation, layer_reader)).await;
        }
        Ok(changes)
    }

    /// Lets the changes of a table without a key cancel out, among themselves and with base rows.
    async fn merge_multiset(
        self,
        selected: &SelectedDatabase,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let (layer, objects) = selected.base_objects(relation, layer_reader).await?;
        let base = stream::iter(objects)
            .flat_map(|object| object.blocks(layer_reader, layer, relation.layout.oid));
        let changes = (&self.rows, self.rows.range());
        let merged = multiset::merge(&self.scratch, &self.layout, changes, base.boxed()).await?;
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
        bytes: &Bytes,
        rows: &[Range<usize>],
        forms: &RowForms,
        PartSum { rows: sum, surplus }: &mut PartSum,
    ) -> Result<RowBlock, Fault> {
        if self.touched.is_empty() {
            return unchanged(bytes, rows, self.layout.columns.len(), forms, sum);
        }
        let columns = self.layout.columns.len();
        let (mut kept, mut key_bytes) = (BlockRemainder::of(bytes), Vec::new());
        let (mut touched, mut key) = (self.touched.cursor(), Vec::new());
        let mut scale = self.balance.as_ref().map(RowBalance::scale);
        for range in rows {
            let row = whole_row(bytes, range, columns)?;
            if self.layout.is_multiset() {
                key = multiset::content_key(&parse(bytes, range, columns)?)?
                    .bytes()
                    .to_vec();
            } else {
                key_into(row, &self.layout.key, &mut key)?;
            }
            if !touched.contains(self.layout.oid, &key)? {
                forms.add_checked(sum, row, &mut key_bytes)?;
                kept.keep(range.clone());
                continue;
            }
            if let Some(scale) = &mut scale {
                *surplus += scale.weigh(self.layout.oid, &key)?;
            }
            if self.origins.is_some() {
                let row = parse(bytes, range, columns)?;
                if let Some(row) =
                    self.complete_from(&Key::of_base_row(&row, &self.layout)?, &row)?
                {
                    forms.add_checked(sum, row.bytes(), &mut key_bytes)?;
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

    /// Like [`Self::filter`], for one base row.
    pub(crate) fn filter_row(&self, row: Tuple) -> Result<Option<Tuple>, Fault> {
        let key = Key::of_base_row(&row, &self.layout)?;
        if self.touched.contains(self.layout.oid, &key)? {
            self.complete_from(&key, &row)
        } else {
            Ok(Some(row))
        }
    }

    /// Returns the last change of each changed row, sorted by key. One with an origin is incomplete.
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
pub(crate) fn unchanged(
    bytes: &Bytes,
    rows: &[Range<usize>],
    columns: usize,
    forms: &RowForms,
    sum: &mut RowSum,
) -> Result<RowBlock, Fault> {
    let (mut kept, mut key) = (BlockRemainder::of(bytes), Vec::new());
    for range in rows {
        let row = whole_row(bytes, range, columns)?;
        forms.add_checked(sum, row, &mut key)?;
        kept.keep(range.clone());
    }
    Ok(kept.into_block())
}

/// Returns one row of a block, which must have all its values.
fn whole_row<'a>(bytes: &'a [u8], range: &Range<usize>, columns: usize) -> Result<&'a [u8], Fault> {
    let row = bytes.get(range.clone()).ok_or_else(outside)?;
    if !tuple::check(row, columns)? {
        return Err(contradiction("a row of the base copy is missing values"));
    }
    Ok(row)
}

fn outside() -> Fault {
    Fault::corrupted("a row lies outside its block")
}

/// Parses one row of a block.
pub(crate) fn parse(bytes: &Bytes, range: &Range<usize>, columns: usize) -> Result<Tuple, Fault> {
    if range.start > range.end || range.end > bytes.len() {
        return Err(outside());
    }
    Tuple::parse(bytes.slice(range.clone()), columns)
}

async fn blocking<T: Send + 'static>(
    scratch: &ScratchDir,
    work: impl FnOnce(ScratchDir) -> Result<T, Fault> + Send + 'static,
) -> Result<T, Fault> {
    let own = scratch.clone();
    scratch.env().blocking(move || work(own)).await
}

/// One layer's changes to a relation.
struct LayerChanges<'a> {
    layer_reader: &'a dyn LayerReader,
    layer: usize,
    names: &'a [String],
    relation: Oid,
}

impl LayerChanges<'_> {
    /// Adds the entries that `read` makes of the stored rows.
    async fn into_fold(
        self,
        env: &Env,
        mut fold: Fold,
        read: impl Fn(&Row) -> Result<Option<Entry>, Fault> + Send + Sync + 'static,
    ) -> Result<Fold, Fault> {
        if self.names.is_empty() {
            return Ok(fold);
        }
        let (range, read) = (relation_range(self.relation), Arc::new(read));
        let mut batches = self.layer_reader.rows(self.layer, self.names, range);
        while let Some(batch) = batches.try_next().await? {
            let read = Arc::clone(&read);
            let work = move || {
                for row in &batch {
                    if let Some(entry) = read(row)? {
                        fold.put(entry)?;
                    }
                }
                Ok::<_, Fault>(fold)
            };
            fold = env.blocking(work).await?;
        }
        Ok(fold)
    }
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
                Some(Op::Put { row: before, .. }) => *row = row.filled_from(&before)?,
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
        let Entry {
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
        fold.put(Entry {
            version,
            op: Op::Put { row, origin: None },
        })?;
    }
    fold.finish()?.touched().map(Some)
}

/// The final rows, split into parts. The split is deterministic.
#[derive(Debug)]
pub(crate) struct ChangedParts {
    rows: FoldedRows,
    part_size: u64,
    /// The remaining capacity of the current part, in bytes.
    left: u64,
    is_over: bool,
}

impl ChangedParts {
    /// Begins the next part. Returns `false` if there is none.
    pub(crate) fn begin(&mut self) -> bool {
        self.left = self.part_size;
        !self.is_over
    }

    /// Returns the current part's next rows, or none at its end, and adds them to `sum`. Blocking.
    ///
    /// # Errors
    /// The disk fails.
    pub(crate) fn next_rows(
        &mut self,
        forms: &RowForms,
        sum: &mut RowSum,
    ) -> Result<RowBlock, Fault> {
        let (mut bytes, mut rows, mut key) = (BytesMut::new(), 0, Vec::new());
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
                forms.add_checked(sum, row.bytes(), &mut key)?;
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
