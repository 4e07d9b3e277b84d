//! Compares the rows that a restore of the new layer would give with the rows of the server. The
//! final snapshot is already released by then.
//!
//! The rules in [`super::doubts`] catch only the cases that their authors knew, so this comparison
//! checks the rows themselves. A table that differs is copied by the next attempt, so the new layer
//! is right. That layer also records the period in which the chain may have been wrong.

use futures::{StreamExt, stream};
use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog, RelationEntry};
use holdfast_postgres_layer::fingerprint::TableSum;
use holdfast_postgres_log::fold::NetChanges;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::{Fault, LayerEnd, RowSum};
use std::collections::{BTreeMap, BTreeSet};

use super::changes::WindowChanges;
use super::early_tables::{EarlyReads, compare_early_read};
use super::evidence::Evidence;
use super::final_snapshot::DatabaseSnapshot;
use super::hold_guard::HoldGuard;
use super::parent_chain::ParentChain;
use super::repairs::{DifferenceScope, TableRepairs};
use super::source_database::SourceDatabase;
use super::window::WindowStart;

/// The number of tables that are read from the collection at once.
pub(super) const AT_ONCE: usize = 4;

/// What the comparison of one table has shown.
pub(super) enum ComparisonOutcome {
    /// The chain has the server's rows, with this sum.
    Equal(RowSum),
    /// The chain has the server's rows, apart from the rows that changed from this moment on.
    EqualBefore(LayerEnd),
    Different(String),
}

/// Compares the chain with the rows that the server had in the final snapshot.
pub(super) struct ChainComparison<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) window: &'a WindowStart,
    pub(super) guard: &'a HoldGuard<'a>,
    pub(super) chain: &'a ParentChain<'a>,
    pub(super) view: &'a DatabaseSnapshot,
}

impl ChainComparison<'_> {
    /// Compares the sums of tables with the chain's. Requests a copy of each table that differs.
    pub(super) async fn compare(
        &self,
        evidence: Evidence,
        changes: &NetChanges,
        catalog: &mut DatabaseCatalog,
        repairs: &mut TableRepairs<'_>,
    ) -> Result<(), Fault> {
        if evidence.is_empty() {
            return Ok(());
        }
        self.source
            .begin_step("comparing the chain with the server");
        let own = changes.clone();
        let changed = self.source.env().blocking(move || own.relations()).await?;
        let mut outcomes = BTreeMap::new();
        for entry in &catalog.relations {
            let oid = entry.layout.oid;
            let is_unchanged = entry.content == Content::Continued
                && entry.truncated.is_none()
                && !changed.contains_key(&oid);
            let known = self.window.parent_table(oid).and_then(|table| table.sum);
            // If the user has asked for a comparison, the stored sum is not used. The objects are
            // read instead, which also finds lost objects.
            if let Some(sum) = known
                && !self.source.backup.options.compare
                && is_unchanged
                && evidence
                    .get(&oid)
                    .is_some_and(|on_server| on_server.has(&sum))
            {
                outcomes.insert(oid, Ok(ComparisonOutcome::Equal(sum)));
            }
        }
        let others = evidence.keys().filter(|oid| !outcomes.contains_key(*oid));
        let others: BTreeSet<Oid> = others.copied().collect();
        outcomes.extend(
            self.compare_sums(&evidence, changes, catalog, &others)
                .await,
        );
        self.record_outcomes(outcomes, catalog, repairs)
    }

    /// Like [`Self::compare`], for the tables that spans have read.
    pub(super) async fn compare_early(
        &self,
        reads: &EarlyReads,
        changes: &WindowChanges,
        catalog: &mut DatabaseCatalog,
        repairs: &mut TableRepairs<'_>,
    ) -> Result<(), Fault> {
        if reads.is_empty() {
            return Ok(());
        }
        self.source
            .begin_step("comparing the chain with the server");
        let logged = changes.logged.clone();
        let ranges = self
            .source
            .env()
            .blocking(move || logged.relations())
            .await?;
        let tables = reads.keys().copied().collect();
        let draft = self
            .chain
            .open_draft(catalog, &changes.folded, &tables)
            .await;
        let mut outcomes = BTreeMap::new();
        for (oid, read) in reads {
            let comparing = async {
                let draft = draft.as_ref().map_err(Fault::clone)?;
                let chain = self.chain.open_table(draft, *oid).await?;
                let range = ranges.get(oid).copied().unwrap_or_default();
                compare_early_read(
                    &self.source.member.scratch_dirs,
                    self.view,
                    read,
                    &changes.logged,
                    range,
                    &chain,
                    draft.layer_reader,
                )
                .await
            };
            outcomes.insert(*oid, Box::pin(comparing).await);
        }
        self.record_outcomes(outcomes, catalog, repairs)
    }

    fn record_outcomes(
        &self,
        mut outcomes: BTreeMap<Oid, Result<ComparisonOutcome, Fault>>,
        catalog: &mut DatabaseCatalog,
        repairs: &mut TableRepairs<'_>,
    ) -> Result<(), Fault> {
        let end = catalog.layer_end();
        for entry in &mut catalog.relations {
            let layout = &entry.layout;
            match outcomes.remove(&layout.oid) {
                None => {}
                Some(Ok(ComparisonOutcome::Equal(sum))) => {
                    entry.equal = Some(end);
                    entry.rows = Some(sum.rows.0);
                    entry.sum = Some(sum);
                }
                Some(Ok(ComparisonOutcome::EqualBefore(start))) => entry.equal = Some(start),
                Some(Ok(ComparisonOutcome::Different(reason))) => {
                    repairs.add_difference(layout, reason, DifferenceScope::Period);
                }
                Some(Err(fault)) => {
                    repairs.note_unread(self.guard, layout, fault)?;
                }
            }
        }
        Ok(())
    }

    /// Sums the rows that the chain has of some tables at the layer's end. Compares each sum with the
    /// server's sum in `evidence`.
    async fn compare_sums<'c>(
        &self,
        evidence: &Evidence,
        changes: &NetChanges,
        catalog: &'c DatabaseCatalog,
        tables: &BTreeSet<Oid>,
    ) -> Vec<(Oid, Result<ComparisonOutcome, Fault>)> {
        if tables.is_empty() {
            return Vec::new();
        }
        let draft = &self.chain.open_draft(catalog, changes, tables).await;
        let sum = |entry: &'c RelationEntry| async move {
            let summing = async {
                let draft = draft.as_ref().map_err(Fault::clone)?;
                let table = self.chain.open_table(draft, entry.layout.oid).await?;
                table
                    .sum(self.view.forms_of(&entry.layout), draft.layer_reader)
                    .await
            };
            let oid = entry.layout.oid;
            let summed = Box::pin(summing).await;
            let outcome = summed.map(|in_chain| judge_sums(in_chain, &evidence[&oid]));
            (oid, outcome)
        };
        let entries = catalog
            .relations
            .iter()
            .filter(|entry| tables.contains(&entry.layout.oid));
        let sums: Vec<_> = entries.map(sum).collect();
        stream::iter(sums).buffer_unordered(AT_ONCE).collect().await
    }
}

/// Describes a table that differs, by its numbers of rows.
pub(super) fn describe_rows(in_chain: u64, on_server: u64) -> String {
    if in_chain == on_server {
        return "the chain has other values than the server".to_owned();
    }
    format!("the chain has {in_chain} rows, and the server has {on_server}")
}

/// Compares the sums of a table. `chain` is an error if the chain's rows have failed their own checks.
pub(super) fn judge_sums(chain: Result<TableSum, Fault>, server: &TableSum) -> ComparisonOutcome {
    match chain {
        Ok(chain) if chain.canonical() == server.canonical() => {
            ComparisonOutcome::Equal(chain.stored)
        }
        Ok(chain) => {
            ComparisonOutcome::Different(describe_rows(chain.stored.rows.0, server.stored.rows.0))
        }
        Err(mismatch) => ComparisonOutcome::Different(mismatch.message),
    }
}
