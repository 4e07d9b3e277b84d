//! Reads tables as the chain has them, so that they can be compared with the server.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::lineage::{LayerCatalog, read_part};
use holdfast_postgres_log::fold::NetChanges;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::{DatabaseState, StoredChanges, TableReader};
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::SettleContext;

/// The layers up to the parent.
pub(super) struct ParentChain {
    pub(super) layer_reader: Arc<dyn LayerReader>,
    pub(super) layers: Vec<LayerCatalog>,
}

/// Some tables at the end of the layer that is being written.
pub(super) struct Draft<'a> {
    pub(super) state: DatabaseState,
    stored: Arc<StoredChanges>,
    pub(super) layer_reader: &'a dyn LayerReader,
}

impl SettleContext<'_> {
    pub(super) async fn read_chain(&self) -> Result<&ParentChain, Fault> {
        let chain = self.chain.get_or_try_init(|| async {
            let parent = self.backup.parent_layer.as_ref();
            let parent = parent.ok_or_else(|| Fault::internal("a full backup has no chain"))?;
            let layer_reader = parent.whole_chain().await?;
            let layers = read_part(layer_reader.as_ref(), self.plan.database).await?;
            Ok::<_, Fault>(ParentChain {
                layer_reader,
                layers,
            })
        });
        chain.await
    }

    pub(super) async fn open_draft(
        &self,
        catalog: &DatabaseCatalog,
        changes: &NetChanges,
        tables: &BTreeSet<Oid>,
    ) -> Result<Draft<'_>, Fault> {
        let chain = self.read_chain().await?;
        let layer_reader = chain.layer_reader.as_ref();
        let mut state = DatabaseState::new(chain.layers.clone());
        state
            .add_draft(catalog.clone(), changes.clone(), &self.scratch)
            .await?;
        state.resolve(tables, layer_reader).await?;
        let scratch = self.member.scratch_dirs.take().await?;
        Ok(Draft {
            stored: StoredChanges::read(scratch, &state, layer_reader).await?,
            state,
            layer_reader,
        })
    }

    pub(super) async fn open_table(
        &self,
        draft: &Draft<'_>,
        table: Oid,
    ) -> Result<Arc<TableReader>, Fault> {
        let relation = draft.state.relation(table);
        let relation = relation.ok_or_else(|| Fault::internal("a compared table has no rows"))?;
        let stored = Some(&draft.stored);
        TableReader::open(
            &draft.state,
            relation,
            stored,
            &self.member.scratch_dirs,
            draft.layer_reader,
        )
        .await
    }
}
