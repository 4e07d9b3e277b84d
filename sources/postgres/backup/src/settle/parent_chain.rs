//! Reads tables as the chain has them, so that they can be compared with the server.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::lineage::{LayerCatalog, read_part};
use holdfast_postgres_log::fold::NetChanges;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::{DatabaseState, StoredChanges, TableReader};
use holdfast_source::LayerReader;
use holdfast_types::{Fault, Opaque};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::OnceCell;

use super::source_database::SourceDatabase;

/// The layers up to the parent.
pub(super) struct ChainLayers {
    pub(super) layer_reader: Arc<dyn LayerReader>,
    pub(super) layers: Vec<LayerCatalog>,
}

/// Some tables at the end of the layer that is being written.
pub(super) struct Draft<'a> {
    pub(super) state: DatabaseState,
    stored: Arc<StoredChanges>,
    pub(super) layer_reader: &'a dyn LayerReader,
}

/// The earlier layers of the database. Their catalogs are read when a comparison first needs them.
pub(super) struct ParentChain<'a> {
    source: &'a SourceDatabase<'a>,
    scratch: &'a ScratchDir,
    layers: Opaque<OnceCell<ChainLayers>>,
}

impl<'a> ParentChain<'a> {
    pub(super) fn new(source: &'a SourceDatabase<'a>, scratch: &'a ScratchDir) -> Self {
        Self {
            source,
            scratch,
            layers: Opaque::default(),
        }
    }

    pub(super) async fn read(&self) -> Result<&ChainLayers, Fault> {
        let chain = self.layers.get_or_try_init(|| async {
            let parent = self.source.backup.parent_layer.as_ref();
            let parent = parent.ok_or_else(|| Fault::internal("a full backup has no chain"))?;
            let layer_reader = parent.whole_chain().await?;
            let layers = read_part(layer_reader.as_ref(), self.source.plan.database).await?;
            Ok::<_, Fault>(ChainLayers {
                layer_reader,
                layers,
            })
        });
        chain.await
    }

    /// Opens `tables` as a restore would give them, if the new layer had `catalog` and `changes`.
    pub(super) async fn open_draft(
        &self,
        catalog: &DatabaseCatalog,
        changes: &NetChanges,
        tables: &BTreeSet<Oid>,
    ) -> Result<Draft<'_>, Fault> {
        let chain = self.read().await?;
        let layer_reader = chain.layer_reader.as_ref();
        let mut state = DatabaseState::new(chain.layers.clone());
        state
            .add_draft(catalog.clone(), changes.clone(), self.scratch)
            .await?;
        state.resolve(tables, layer_reader).await?;
        let scratch = self.source.member.scratch_dirs.take().await?;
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
            &self.source.member.scratch_dirs,
            draft.layer_reader,
        )
        .await
    }
}
