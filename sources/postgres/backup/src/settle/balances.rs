//! Finds updates of keys that the log has missed, by counting the chain's rows. The server is not
//! read.
//!
//! A repeated `GRANT` looks like a replica identity that was changed and changed back. Only the latter can
//! leave a row under its old key, which the [balance of rows](holdfast_postgres_layer::row_balance) shows.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_log::fold::NetChanges;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::{DatabaseState, TableReader};
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::changes::WindowChanges;
use super::hold_guard::HoldGuard;
use super::parent_chain::ParentChain;
use super::repairs::TableRepairs;
use super::source_database::SourceDatabase;

/// Checks that the chain's rows of a table agree with the logged insertions and deletions.
pub(super) struct BalanceCheck<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) guard: &'a HoldGuard<'a>,
    pub(super) chain: &'a ParentChain<'a>,
    pub(super) scratch: &'a ScratchDir,
}

impl BalanceCheck<'_> {
    /// Counts the chain's rows of the tables in [`WindowChanges::counted`]. Requests a copy of each
    /// table whose rows do not add up. This needs no snapshot.
    pub(super) async fn check_balances(
        &self,
        changes: &WindowChanges,
        catalog: &DatabaseCatalog,
        repairs: &mut TableRepairs<'_>,
    ) -> Result<(), Fault> {
        let tables: BTreeSet<Oid> = changes
            .counted
            .difference(&changes.replaced)
            .copied()
            .collect();
        if tables.is_empty() {
            return Ok(());
        }
        self.source.begin_step("counting the chain's rows");
        let unbalanced = match self
            .find_unbalanced(&tables, &changes.folded, catalog)
            .await
        {
            Ok(unbalanced) => unbalanced,
            Err(fault) if fault.is_retryable() => return Err(fault),
            Err(fault) => {
                self.guard.tolerate(&fault)?;
                tables
            }
        };
        for table in unbalanced {
            repairs.request_copy(table);
        }
        Ok(())
    }

    async fn find_unbalanced(
        &self,
        tables: &BTreeSet<Oid>,
        changes: &NetChanges,
        catalog: &DatabaseCatalog,
    ) -> Result<BTreeSet<Oid>, Fault> {
        let chain = self.chain.read().await?;
        let layer_reader = chain.layer_reader.as_ref();
        let mut state = DatabaseState::new(chain.layers.clone());
        state
            .add_counted_draft(catalog, changes.clone(), self.scratch)
            .await?;
        state.resolve(tables, layer_reader).await?;
        let scratch_dirs = &self.source.member.scratch_dirs;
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
