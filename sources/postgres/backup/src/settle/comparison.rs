//! Compares what a layer is about to say with what the server has, once the snapshot is released.
//!
//! A rule may cost time, and only this is trusted. A table that differs is copied by the next attempt,
//! so the layer is right. It also records the period in which the chain may have been wrong.

use futures::{StreamExt, stream};
use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog, RelationEntry};
use holdfast_postgres_layer::fingerprint::TableSum;
use holdfast_postgres_log::fold::NetChanges;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::{Fault, LayerEnd, RowSum};
use std::collections::{BTreeMap, BTreeSet};

use super::SettleContext;
use super::changes::WindowChanges;
use super::early_tables::{EarlyReads, compare_early_read};
use super::evidence::Evidence;
use super::final_snapshot::DatabaseSnapshot;
use super::repairs::DifferenceScope;

/// The number of tables that are read from the collection at once.
pub(super) const AT_ONCE: usize = 4;

/// What the comparison of one table has shown.
pub(super) enum ComparisonOutcome {
    /// The chain has the server's rows, with this sum.
    Equal(RowSum),
    /// It has the server's rows, apart from those that changed from this moment on.
    EqualBefore(LayerEnd),
    Different(String),
}

impl SettleContext<'_> {
    /// Compares the sums of tables with the chain's. One that differs is added to `must_copy`.
    pub(super) async fn compare(
        &self,
        view: &DatabaseSnapshot,
        evidence: Evidence,
        changes: &NetChanges,
        catalog: &mut DatabaseCatalog,
    ) -> Result<(), Fault> {
        if evidence.is_empty() {
            return Ok(());
        }
        self.backup
            .steps
            .begin("comparing the chain with the server", 0, 0);
        let own = changes.clone();
        let changed = self.member.env.blocking(move || own.relations()).await?;
        let mut equal = BTreeMap::new();
        for entry in &catalog.relations {
            let oid = entry.layout.oid;
            let is_unchanged = entry.content == Content::Continued
                && entry.truncated.is_none()
                && !changed.contains_key(&oid);
            let known = self.window.parent_table(oid).and_then(|table| table.sum);
            // On request, the objects themselves are read, which also finds lost ones.
            let known = known.filter(|_| !self.backup.job_options.compare);
            let is_equal = |sum: &_| {
                is_unchanged
                    && evidence
                        .get(&oid)
                        .is_some_and(|on_server| on_server.has(sum))
            };
            equal.extend(known.filter(is_equal).map(|sum| (oid, sum)));
        }
        let others = evidence.keys().filter(|oid| !equal.contains_key(oid));
        let others: BTreeSet<_> = others.copied().collect();
        let mut outcomes: BTreeMap<_, _> = equal
            .into_iter()
            .map(|(oid, sum)| (oid, Ok(ComparisonOutcome::Equal(sum))))
            .collect();
        for (entry, found) in self.sum_chain(view, changes, catalog, &others).await {
            let oid = entry.layout.oid;
            let outcome = found.map(|checked| match checked {
                Ok(sum) => describe_difference(&sum, &evidence[&oid]).map_or(
                    ComparisonOutcome::Equal(sum.stored),
                    ComparisonOutcome::Different,
                ),
                Err(mismatch) => ComparisonOutcome::Different(mismatch.message),
            });
            outcomes.insert(oid, outcome);
        }
        self.record_outcomes(outcomes, catalog)
    }

    /// Like [`Self::compare`], for the tables that spans have read.
    pub(super) async fn compare_early(
        &self,
        view: &DatabaseSnapshot,
        reads: &EarlyReads,
        changes: &WindowChanges,
        catalog: &mut DatabaseCatalog,
    ) -> Result<(), Fault> {
        if reads.is_empty() {
            return Ok(());
        }
        self.backup
            .steps
            .begin("comparing the chain with the server", 0, 0);
        let logged = changes.logged.clone();
        let ranges = self.member.env.blocking(move || logged.relations()).await?;
        let tables = reads.keys().copied().collect();
        let draft = self.open_draft(catalog, &changes.folded, &tables).await;
        let mut outcomes = BTreeMap::new();
        for (oid, read) in reads {
            let comparing = async {
                let draft = draft.as_ref().map_err(Fault::clone)?;
                let chain = self.open_table(draft, *oid).await?;
                let logged = (
                    &changes.logged,
                    ranges.get(oid).copied().unwrap_or_default(),
                );
                compare_early_read(self, view, read, logged, &chain, draft.layer_reader).await
            };
            outcomes.insert(*oid, Box::pin(comparing).await);
        }
        self.record_outcomes(outcomes, catalog)
    }

    fn record_outcomes(
        &self,
        mut outcomes: BTreeMap<Oid, Result<ComparisonOutcome, Fault>>,
        catalog: &mut DatabaseCatalog,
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
                    self.add_difference(layout, reason, DifferenceScope::Period);
                    self.must_copy.lock().insert(layout.oid);
                }
                Some(Err(fault)) => {
                    let is_damaged = self.note_unread(layout, fault)?;
                    if is_damaged {
                        self.must_copy.lock().insert(layout.oid);
                    }
                }
            }
        }
        Ok(())
    }

    /// Sums the rows that the chain has of some tables at the layer's end. The inner error is that of
    /// the state's own checks.
    async fn sum_chain<'c>(
        &self,
        view: &DatabaseSnapshot,
        changes: &NetChanges,
        catalog: &'c DatabaseCatalog,
        tables: &BTreeSet<Oid>,
    ) -> Vec<(&'c RelationEntry, Result<Result<TableSum, Fault>, Fault>)> {
        if tables.is_empty() {
            return Vec::new();
        }
        let draft = &self.open_draft(catalog, changes, tables).await;
        let sum = |entry: &'c RelationEntry| async move {
            let summing = async {
                let draft = draft.as_ref().map_err(Fault::clone)?;
                let table = self.open_table(draft, entry.layout.oid).await?;
                table
                    .sum(view.forms_of(&entry.layout), draft.layer_reader)
                    .await
            };
            (entry, Box::pin(summing).await)
        };
        let entries = catalog
            .relations
            .iter()
            .filter(|entry| tables.contains(&entry.layout.oid));
        let sums: Vec<_> = entries.map(sum).collect();
        stream::iter(sums).buffer_unordered(AT_ONCE).collect().await
    }
}

/// Says how the rows of a chain differ from the server's, if they do.
pub(super) fn describe_difference(chain: &TableSum, server: &TableSum) -> Option<String> {
    if chain.canonical() == server.canonical() {
        return None;
    }
    Some(describe_rows(chain.stored.rows.0, server.stored.rows.0))
}

/// Describes a table that differs, by its numbers of rows.
pub(super) fn describe_rows(in_chain: u64, on_server: u64) -> String {
    if in_chain == on_server {
        return "the chain has other values than the server".to_owned();
    }
    format!("the chain has {in_chain} rows, and the server has {on_server}")
}
