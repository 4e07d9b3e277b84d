//! Reads the rows that a table has in a selected state, as a restore would load them.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_env::Env;
use holdfast_source::{LayerReader, TupleBlock};
use holdfast_types::Fault;
use std::sync::Arc;

use crate::layer::lineage::{BaseObject, StoredLayout};
use crate::log::fold::{ChangedKeys, Op};
use crate::log::key::key_into;
use crate::log::scratch_dirs::ScratchDir;
use crate::restore::select::relation_changes::{RelationChanges, parse};
use crate::restore::select::table_states::ChainReader;
use crate::restore::select::{SelectedDatabase, SelectedRelation};
use crate::server::layout::{Layout, Oid};
use crate::server::tuple::Tuple;

/// The number of objects that are read at once.
const AT_ONCE: usize = 4;

/// Takes rows, off the event loop.
pub(super) trait RowSink: Send + 'static {
    fn take(&mut self, row: Tuple) -> Result<(), Fault>;
}

/// One table in one state: base rows, and the changes that apply to them.
pub(super) struct TableRows<'a> {
    layer_reader: &'a dyn LayerReader,
    /// Its own, because a relation's changes always use the same names in it.
    scratch: ScratchDir,
    pub(super) layout: &'a Layout,
    /// A layer, and its objects.
    pub(super) base: (usize, Vec<BaseObject>),
    stored: Arc<StoredLayout>,
    pub(super) changes: Option<Arc<RelationChanges>>,
}

impl<'a> TableRows<'a> {
    pub(super) async fn open(
        chain: ChainReader<'a>,
        selected: &'a SelectedDatabase,
        relation: &'a SelectedRelation,
    ) -> Result<Self, Fault> {
        let (layer_reader, scratch) = (chain.layer_reader, chain.scratch_dirs.take().await?);
        let mut changes = None;
        if selected.has_changes(relation) {
            changes = Some(Arc::new(
                Box::pin(RelationChanges::read(
                    &scratch,
                    selected,
                    relation,
                    layer_reader,
                ))
                .await?,
            ));
        }
        Ok(Self {
            layer_reader,
            scratch,
            layout: &relation.layout,
            base: selected.base_objects(relation, layer_reader).await?,
            stored: Arc::new(StoredLayout::of_base(
                &selected.layers,
                &relation.base,
                &relation.layout,
            )),
            changes,
        })
    }

    pub(super) fn env(&self) -> &Env {
        self.scratch.env()
    }

    /// Passes on the base rows with these keys, or all. That includes those that a change has replaced.
    pub(super) async fn read_base<S: RowSink>(
        &self,
        keys: Option<ChangedKeys>,
        mut sink: S,
    ) -> Result<S, Fault> {
        let (keys, layout) = (Arc::new(keys), Arc::new(self.layout.clone()));
        let objects = self.base.1.iter();
        let objects =
            Vec::from_iter(objects.map(|it| it.blocks(self.layer_reader, self.base.0, layout.oid)));
        let picking = stream::iter(objects)
            .flatten_unordered(AT_ONCE)
            .map_ok(|block| {
                let (stored, layout, keys) = (
                    Arc::clone(&self.stored),
                    Arc::clone(&layout),
                    Arc::clone(&keys),
                );
                self.env().blocking(move || {
                    pick_rows(&stored.read_block(block)?, &layout, Option::as_ref(&keys))
                })
            });
        let mut picked = picking.try_buffered(AT_ONCE).boxed();
        let mut next = picked.try_next().await?;
        while let Some(rows) = next {
            let taking = self.env().blocking(move || {
                rows.into_iter().try_for_each(|row| sink.take(row))?;
                Ok(sink)
            });
            (sink, next) = futures::try_join!(taking, picked.try_next())?;
        }
        Ok(sink)
    }

    /// Passes on every row of the state.
    pub(super) async fn read_all<S: RowSink>(&self, sink: S) -> Result<S, Fault> {
        let current = CurrentRows {
            changes: self.changes.clone(),
            sink,
        };
        let CurrentRows { changes, mut sink } = self.read_base(None, current).await?;
        let Some(mut entries) = changes.map(|it| it.entries()) else {
            return Ok(sink);
        };
        let reading = move || {
            while let Some(entry) = entries.next_entry()? {
                if let Op::Put { row, origin: None } = entry.op {
                    sink.take(row)?;
                }
            }
            Ok(sink)
        };
        self.env().blocking(reading).await
    }
}

/// Parses the rows of a block that have one of `keys`, or all. Blocking.
fn pick_rows(
    block: &TupleBlock,
    layout: &Layout,
    keys: Option<&ChangedKeys>,
) -> Result<Vec<Tuple>, Fault> {
    let (mut cursor, mut key, mut rows) = (keys.map(ChangedKeys::cursor), Vec::new(), Vec::new());
    for range in &block.rows {
        if let (Some(cursor), Some(row)) = (&mut cursor, block.bytes.get(range.clone())) {
            key_into(row, &layout.key, &mut key)?;
            if !cursor.contains(Oid(0), &key)? {
                continue;
            }
        }
        rows.push(parse(&block.bytes, range, layout.columns.len())?);
    }
    Ok(rows)
}

/// Returns what a base row has become.
pub(super) fn update_row(
    changes: Option<&RelationChanges>,
    row: Tuple,
) -> Result<Option<Tuple>, Fault> {
    match changes {
        Some(changes) => changes.filter_row(row),
        None => Ok(Some(row)),
    }
}

struct CurrentRows<S> {
    changes: Option<Arc<RelationChanges>>,
    sink: S,
}

impl<S: RowSink> RowSink for CurrentRows<S> {
    fn take(&mut self, row: Tuple) -> Result<(), Fault> {
        update_row(self.changes.as_deref(), row)?.map_or(Ok(()), |row| self.sink.take(row))
    }
}
