//! Reads only the rows with some keys, through the key index of the table's base.
//!
//! Counts and sums need every row, so a lookup cannot check them. The balance of rows needs every
//! changed row, so a lookup checks it only where the state depends on that.

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use holdfast_postgres_layer::lineage::{Base, BaseObject};
use holdfast_postgres_log::fold::{FoldEntry, FoldedRows, Op};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::row_identity::KeyBuffers;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::copy::rows_of;
use holdfast_source::{KeyLookup, LayerReader, POINT_LAYER, TupleBlock};
use holdfast_types::Fault;
use std::sync::Arc;

use super::TableReader;
use crate::{DatabaseState, KeySet, RowBlock, SelectedRelation, TableCheck};

/// The bytes of base rows that a lookup keeps in memory.
const MAX_BASE_BYTES: usize = 64 << 20;

/// A table, and the state that has it.
#[derive(Debug, Clone, Copy)]
pub struct StateTable<'a> {
    pub state: &'a DatabaseState,
    pub relation: &'a SelectedRelation,
}

/// The keys to which a reader is limited, and the base rows that have them.
#[derive(Debug)]
pub(super) struct KeyedRows {
    keys: Arc<KeySet>,
    /// The base rows with these keys, in the state's layout.
    pub(super) base: TupleBlock,
    /// Whether the keys include all changed ones.
    pub(super) has_balance: bool,
}

/// Opens readers that give only some rows of a table.
#[derive(Clone, Copy)]
pub struct RowLookup<'a> {
    pub scratch_dirs: &'a Arc<ScratchDirs>,
    pub layer_reader: &'a dyn LayerReader,
}

impl StateTable<'_> {
    /// Whether a complete point has carried the table across DDL that may hide an update of a key.
    fn needs_balance(self) -> Result<bool, Fault> {
        let oid = self.relation.layout.oid;
        let entry = self.state.newest()?.relation(oid);
        Ok(entry.is_some_and(|entry| entry.net_rows.is_some())
            && self
                .state
                .point()
                .is_some_and(|point| point.doubted.contains(&oid)))
    }

    fn allows_lookup(self) -> Result<bool, Fault> {
        let Self { state, relation } = self;
        Ok(relation.layout.is_tracked()
            && matches!(relation.base, Base::Spans(_) | Base::Named(..))
            && !state.has_scanned_rows(relation)
            && TableCheck::of(state, relation)?
                .check_later_layers()
                .is_ok())
    }

    /// Returns the layers all of whose changes apply, oldest first.
    fn list_whole_layers(self) -> impl Iterator<Item = usize> {
        let places = self.relation.changes.iter().copied();
        places.filter(move |place| self.state.history_of(*place).is_none())
    }
}

impl RowLookup<'_> {
    /// Opens a reader that gives at least the rows with these keys, and all rows for `None`.
    ///
    /// # Errors
    /// As [`TableReader::open`].
    pub async fn open_keys(
        self,
        table: StateTable<'_>,
        keys: Option<KeySet>,
    ) -> Result<Arc<TableReader>, Fault> {
        if let Some(keys) = keys
            && table.allows_lookup()?
        {
            let readers = Box::pin(self.look_up([table], keys)).await?;
            if let Some([reader]) = readers {
                return Ok(reader);
            }
        }
        self.open_reader(table.state, table.relation).await
    }

    /// Opens two states of a table in one chain, for the same keys. All other rows are equal in both.
    /// Returns `None` if the tables must be read whole.
    ///
    /// # Errors
    /// As [`TableReader::open`].
    pub async fn open_differing(
        self,
        tables: [StateTable<'_>; 2],
    ) -> Result<Option<[Arc<TableReader>; 2]>, Fault> {
        let [one, other] = tables;
        let are_alike = one.relation.base == other.relation.base
            && one.relation.layout.same_form(&other.relation.layout);
        if !(are_alike && one.allows_lookup()? && other.allows_lookup()?) {
            return Ok(None);
        }
        // The layers that both states have cannot make a row differ.
        let shared = one
            .list_whole_layers()
            .zip(other.list_whole_layers())
            .take_while(|(one, other)| one == other)
            .count();
        let mut readers = Vec::new();
        for table in tables {
            let mut relation = table.relation.clone();
            relation.changes.drain(..shared);
            readers.push(self.open_reader(table.state, &relation).await?);
        }
        let comparing = move || find_differing_keys(readers[0].entries(), readers[1].entries());
        match self.scratch_dirs.env().blocking(comparing).await? {
            Some(keys) => Box::pin(self.look_up(tables, keys)).await,
            None => Ok(None),
        }
    }

    async fn open_reader(
        self,
        state: &DatabaseState,
        relation: &SelectedRelation,
    ) -> Result<Arc<TableReader>, Fault> {
        TableReader::open(state, relation, None, self.scratch_dirs, self.layer_reader).await
    }

    /// Opens states with one base and layout. Returns `None` without an index, or for too many rows.
    async fn look_up<const N: usize>(
        self,
        tables: [StateTable<'_>; N],
        keys: KeySet,
    ) -> Result<Option<[Arc<TableReader>; N]>, Fault> {
        let mut keys = Arc::new(keys);
        for table in tables {
            if table.needs_balance()? {
                let Some(changed) = self.list_changed_keys(table).await? else {
                    return Ok(None);
                };
                keys = Arc::new(keys.iter().chain(changed.iter()).cloned().collect());
            }
        }
        let mut readers = Vec::new();
        while let Some(table) = tables.get(readers.len()) {
            if keys.is_too_large() {
                return Ok(None);
            }
            let relation = SelectedRelation {
                keys: Some(Arc::clone(&keys)),
                ..table.relation.clone()
            };
            let reader = self.open_reader(table.state, &relation).await?;
            let entries = reader.entries();
            let known = Arc::clone(&keys);
            let finding = move || find_other_origins(entries, &known);
            let origins = self.scratch_dirs.env().blocking(finding).await?;
            if origins.is_empty() {
                readers.push(reader);
            } else {
                keys = Arc::new(keys.iter().cloned().chain(origins).collect());
                readers.clear();
            }
        }
        let Some(base) = self.find_base_rows(&readers[0], &keys).await? else {
            return Ok(None);
        };
        for (reader, table) in readers.iter().zip(tables) {
            let has_balance = table.needs_balance()?;
            reader.keyed_rows.get_or_init(|| KeyedRows {
                keys: Arc::clone(&keys),
                base: base.clone(),
                has_balance,
            });
        }
        Ok(readers.try_into().ok())
    }

    /// Returns `None` if they are too many.
    async fn list_changed_keys(self, table: StateTable<'_>) -> Result<Option<KeySet>, Fault> {
        let reader = self.open_reader(table.state, table.relation).await?;
        let listing = move || find_differing_keys(reader.entries(), None);
        self.scratch_dirs.env().blocking(listing).await
    }

    async fn find_base_rows(
        self,
        table: &Arc<TableReader>,
        keys: &Arc<KeySet>,
    ) -> Result<Option<TupleBlock>, Fault> {
        // A table that is newer than the last layer begins at a complete point, which has no index.
        if table.layer == POINT_LAYER {
            return Ok(None);
        }
        let Some(lookup) = table.describe_lookup(keys) else {
            return Ok(None);
        };
        let names: Vec<String> = table
            .objects
            .iter()
            .map(|(BaseObject::Own(name) | BaseObject::Shared(name))| name.clone())
            .collect();
        let finding = self.layer_reader.find_tuples(table.layer, &names, lookup);
        let Some(mut blocks) = finding.await? else {
            return Ok(None);
        };
        let mut found = RowBuffer::default();
        while let Some(block) = blocks.try_next().await? {
            let table = Arc::clone(table);
            let keys = Arc::clone(keys);
            let picking = move || {
                let block = table.stored.read_block(block)?;
                found.pick_rows(&table, &keys, &block.bytes).map(|()| found)
            };
            found = self.scratch_dirs.env().blocking(picking).await?;
            if found.bytes.len() > MAX_BASE_BYTES {
                return Ok(None);
            }
        }
        Ok(Some(TupleBlock {
            bytes: found.bytes.freeze(),
            rows: found.rows,
        }))
    }
}

impl TableReader {
    /// Whether the reader gives only the rows with some keys.
    pub fn is_limited(&self) -> bool {
        self.keyed_rows.get().is_some()
    }

    /// Returns `None` if a stored row may have its key in another form than the log.
    fn describe_lookup(&self, keys: &KeySet) -> Option<KeyLookup> {
        let columns = self.stored.key_columns().to_vec();
        let text_parts = self.identity.list_text_parts()?;
        let text_columns = text_parts.iter().filter_map(|part| columns.get(*part));
        let split = |key: &Key| -> Vec<Bytes> {
            let parts = key.parts();
            parts.map(|part| key.bytes().slice_ref(part)).collect()
        };
        Some(KeyLookup {
            text_columns: text_columns.copied().collect(),
            keys: keys.iter().map(split).collect(),
            columns,
        })
    }

    /// Removes the rows that a limited reader does not give. Blocking.
    pub(super) fn limit_rows(&self, block: RowBlock) -> Result<RowBlock, Fault> {
        let Some(keyed) = self.keyed_rows.get() else {
            return Ok(block);
        };
        let mut kept = RowBuffer::default();
        kept.pick_rows(self, &keyed.keys, &block.bytes)?;
        Ok(RowBlock {
            bytes: kept.bytes.freeze(),
            rows: kept.rows.len() as u64,
        })
    }
}

/// Copies of rows, one after another.
#[derive(Default)]
struct RowBuffer {
    bytes: BytesMut,
    rows: Vec<std::ops::Range<usize>>,
}

impl RowBuffer {
    /// Adds the rows that have one of the keys. Blocking.
    fn pick_rows(&mut self, table: &TableReader, keys: &KeySet, rows: &Bytes) -> Result<(), Fault> {
        let mut buffers = KeyBuffers::default();
        for row in rows_of(rows, table.layout.columns.len()) {
            let row = row?;
            if keys.contains(table.identity.find_key(row, &mut buffers)?) {
                let start = self.bytes.len();
                self.bytes.extend_from_slice(row);
                self.rows.push(start..self.bytes.len());
            }
        }
        Ok(())
    }
}

fn read_entry(changes: &mut Option<FoldedRows>) -> Result<Option<FoldEntry>, Fault> {
    changes.as_mut().map_or(Ok(None), FoldedRows::next_entry)
}

/// Returns the earlier keys under which the rows with `keys` have their unchanged values. Blocking.
fn find_other_origins(mut changes: Option<FoldedRows>, keys: &KeySet) -> Result<Vec<Key>, Fault> {
    let mut origins = KeySet::default();
    while let Some(entry) = read_entry(&mut changes)? {
        if let Op::Put { origin, .. } = &entry.op
            && let Some(origin) = origin
            && keys.contains(entry.version.key.bytes())
            && !keys.contains(origin.bytes())
        {
            origins.insert(origin);
        }
    }
    Ok(origins.iter().cloned().collect())
}

/// Returns the keys whose last changes differ, or `None` if they are too many. Blocking.
fn find_differing_keys(
    mut one: Option<FoldedRows>,
    mut other: Option<FoldedRows>,
) -> Result<Option<KeySet>, Fault> {
    let mut keys = KeySet::default();
    let mut heads = [read_entry(&mut one)?, read_entry(&mut other)?];
    while let Some(key) = heads.iter().flatten().map(|head| &head.version.key).min() {
        let key = key.clone();
        let mut ops = [None, None];
        for ((head, op), changes) in heads.iter_mut().zip(&mut ops).zip([&mut one, &mut other]) {
            if let Some(entry) = head.take_if(|entry| entry.version.key == key) {
                *op = Some(entry.op);
                *head = read_entry(changes)?;
            }
        }
        if ops[0] != ops[1] {
            keys.insert(&key);
        }
        if keys.is_too_large() {
            return Ok(None);
        }
    }
    Ok(Some(keys))
}
