//! Looks for hidden updates of keys without the server.
//!
//! A repeated `GRANT` looks like a replica identity that was changed and changed back. Only the latter can
//! leave a row under its old key, which the [balance of rows](holdfast_postgres_layer::row_balance) shows.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_log::fold::NetChanges;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::{DatabaseState, TableReader};
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::SettleContext;
use super::changes::WindowChanges;

impl SettleContext<'_> {
    /// Counts the chain's rows of the tables in [`WindowChanges::counted`]. A table whose rows do not add
    /// up is added to `must_copy`. This needs no snapshot.
    pub(super) async fn check_balances(
        &self,
        changes: &WindowChanges,
        catalog: &DatabaseCatalog,
    ) -> Result<(), Fault> {
        let tables: BTreeSet<Oid> = changes
            .counted
            .difference(&changes.replaced)
            .copied()
            .collect();
        if tables.is_empty() {
            return Ok(());
        }
        self.backup.steps.begin("counting the chain's rows", 0, 0);
        let unbalanced = match self
            .find_unbalanced(&tables, &changes.folded, catalog)
            .await
        {
            Ok(unbalanced) => unbalanced,
            Err(fault) if fault.is_retryable() => return Err(fault),
            Err(fault) => {
                self.tolerate(&fault)?;
                tables
            }
        };
        self.must_copy.lock().extend(unbalanced);
        Ok(())
    }

    async fn find_unbalanced(
        &self,
        tables: &BTreeSet<Oid>,
        changes: &NetChanges,
        catalog: &DatabaseCatalog,
    ) -> Result<BTreeSet<Oid>, Fault> {
        let chain = self.read_chain().await?;
        let layer_reader = chain.layer_reader.as_ref();
        let mut state = DatabaseState::new(chain.layers.clone());
        state
            .add_counted_draft(catalog, changes.clone(), &self.scratch)
            .await?;
        state.resolve(tables, layer_reader).await?;
        let scratch_dirs = &self.member.scratch_dirs;
        let mut unbalanced = BTreeSet::new();
        for relation in &state.relations {
            let table =
                TableReader::open(&state, relation, None, scratch_dirs, layer_reader).await?;
            if table
                .sum(RowForms::counting(), layer_reader)
                .await?
                .is_err()
            {
                unbalanced.insert(relation.layout.oid);
            }
        }
        Ok(unbalanced)
    }
}
