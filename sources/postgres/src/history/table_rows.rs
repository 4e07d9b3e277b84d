//! Reads the rows that a table has in a selected state, as a restore would load them.

use futures::TryStreamExt;
use holdfast_env::Env;
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use std::sync::Arc;

use crate::layer::lineage::{BaseObject, StoredLayout};
use crate::log::fold::Op;
use crate::log::scratch_dirs::ScratchDir;
use crate::restore::select::relation_changes::{RelationChanges, parse};
use crate::restore::select::table_states::ChainReader;
use crate::restore::select::{SelectedDatabase, SelectedRelation};
use crate::server::layout::Layout;
use crate::server::tuple::Tuple;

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

    /// Passes on every base row, even if a change has replaced it.
    pub(super) async fn read_base<S: RowSink>(&self, mut sink: S) -> Result<S, Fault> {
        let columns = self.layout.columns.len();
        for object in &self.base.1 {
            let mut blocks = object.blocks(self.layer_reader, self.base.0, self.layout.oid);
            let mut next = blocks.try_next().await?;
            while let Some(block) = next {
                let stored = Arc::clone(&self.stored);
                let taking = self.env().blocking(move || {
                    let block = stored.read_block(block)?;
                    block
                        .rows
                        .iter()
                        .try_for_each(|range| sink.take(parse(&block.bytes, range, columns)?))?;
                    Ok(sink)
                });
                (sink, next) = futures::try_join!(taking, blocks.try_next())?;
            }
        }
        Ok(sink)
    }

    /// Passes on every row of the state.
    pub(super) async fn read_all<S: RowSink>(&self, sink: S) -> Result<S, Fault> {
        let current = CurrentRows {
            changes: self.changes.clone(),
            sink,
        };
        let CurrentRows { changes, mut sink } = self.read_base(current).await?;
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
