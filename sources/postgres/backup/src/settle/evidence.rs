//! Sums the server's own rows under the final snapshot, for a comparison with the chain.
//!
//! The worker hashes the rows, which costs the server less. These reads are optional: a table that
//! is locked, damaged or altered meanwhile is compared by a later layer.

use bytes::Bytes;
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::fingerprint::{RowForms, SumBuffers, TableSum};
use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_layer::read_groups::{ReadGroup, groups, with_expressions};
use holdfast_postgres_log::pages::{PageRange, copy_statement};
use holdfast_postgres_log::snapshot::{HeldSnapshot, import};
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::identifier::Spelling;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::early_tables::EarlyReads;
use super::final_snapshot::DatabaseSnapshot;
use super::hold_guard::HoldGuard;
use super::range_reads::{RangeReader, RangeSink, ReadPatience};
use super::source_database::SourceDatabase;
use super::turns::{ComparableTable, choose_turn};
use super::window::WindowStart;
use crate::early_reads::find_snapshot_limit;
use crate::late_ddl::{ColumnTypes, check_names};
use crate::stamps;

/// The sums of the tables that are compared.
pub(super) type Evidence = BTreeMap<Oid, TableSum>;

/// Reads the tables that this layer compares.
pub(super) struct EvidenceReader<'a, 'r> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) window: &'a WindowStart,
    pub(super) guard: &'a HoldGuard<'a>,
    pub(super) ranges: &'r mut RangeReader<'a>,
}

impl EvidenceReader<'_, '_> {
    /// Reads the tables whose turn it is, and those in `touched`, unless spans have read them.
    /// Records the rest of the allowance.
    pub(super) async fn gather_evidence(
        &mut self,
        held: &mut HeldSnapshot,
        view: &mut DatabaseSnapshot,
        catalog: &mut DatabaseCatalog,
        touched: &BTreeSet<Oid>,
        compared_early: &EarlyReads,
    ) -> Result<Evidence, Fault> {
        let Some(parent) = &self.window.parent else {
            return Ok(Evidence::new());
        };
        let continued: Vec<_> = catalog
            .relations
            .iter()
            .filter(|entry| entry.content.continues())
            .collect();
        let oids: Vec<_> = continued.iter().map(|entry| entry.layout.oid).collect();
        let sizes = system_catalog::sizes(&self.source.session, &oids).await?;
        let is_requested = self.source.backup.options.compare;
        // The sizes lack each table that was locked.
        let candidates = continued.iter().filter_map(|entry| {
            let oid = entry.layout.oid;
            Some(ComparableTable {
                oid,
                bytes: sizes.get(&oid)?.1,
                equal: entry.equal,
                is_urgent: is_requested || touched.contains(&oid),
            })
        });
        // Once a new full exists, tables get no more turns in this chain. The new chain would not
        // learn of a difference, and makes its own comparisons.
        let has_turns = !self.source.backup.has_next_full;
        let turn = choose_turn(
            candidates
                .filter(|table| has_turns || table.is_urgent)
                .collect(),
            parent.allowance,
            catalog.ended_at.since(parent.end.time),
        );
        view.sizes.extend(sizes);
        let chosen: BTreeSet<Oid> = turn.tables.into_iter().collect();
        let is_open = |oid: &Oid| chosen.contains(oid) && !compared_early.contains_key(oid);
        let open: Vec<_> = view
            .relations
            .iter()
            .filter(|layout| is_open(&layout.oid))
            .cloned()
            .collect();
        let tables = if is_requested {
            open.clone()
        } else {
            let member = self.source.member;
            keep_short_reads(
                &open,
                |layout| view.total_bytes(layout),
                member.limits.small_relation,
                find_snapshot_limit(member),
            )
        };
        let evidence = match Box::pin(self.sum_tables(held, view, &tables)).await {
            Ok(evidence) => evidence,
            Err(fault) => {
                self.guard.tolerate(&fault)?;
                Evidence::new()
            }
        };
        let skipped = continued
            .iter()
            .filter(|entry| !compared_early.contains_key(&entry.layout.oid))
            .filter(|entry| !evidence.contains_key(&entry.layout.oid));
        let skipped: Vec<_> = skipped.map(|entry| entry.layout.display_name()).collect();
        if is_requested && !skipped.is_empty() {
            let what = format!(
                "database {}: not compared, because they were locked, altered or unreadable, or a statement waited for the backup: {}",
                self.source.plan.name,
                list(&skipped)
            );
            self.source.backup.notes.warn(what);
        }
        let unread = open
            .iter()
            .filter(|layout| !evidence.contains_key(&layout.oid));
        let refund: u64 = unread.map(|layout| view.total_bytes(layout)).sum();
        catalog.allowance = turn.allowance + refund;
        Ok(evidence)
    }

    async fn sum_tables(
        &mut self,
        held: &mut HeldSnapshot,
        view: &DatabaseSnapshot,
        tables: &[Arc<Layout>],
    ) -> Result<Evidence, Fault> {
        let mut evidence = Evidence::new();
        if tables.is_empty() {
            return Ok(evidence);
        }
        let bytes = tables.iter().map(|layout| view.total_bytes(layout)).sum();
        self.source
            .backup
            .steps
            .begin("reading tables to compare them", 0, bytes);
        let session = self.source.open_data_session().await?;
        import(&session, held.id()?).await?;
        let types = ColumnTypes::of(&session, tables.iter().map(Arc::as_ref)).await?;
        let expressive = with_expressions(&session).await?;
        session.execute("COMMIT").await?;
        self.source.member.idle.give_back(session);

        let small_bytes = self.source.member.limits.small_relation;
        let small = tables
            .iter()
            .filter(|layout| view.total_bytes(layout) <= small_bytes);
        let small = small.map(|layout| (Arc::clone(layout), view.forms_of(layout)));
        for group in groups(small, &expressive, |layout| view.total_bytes(layout)) {
            match self.sum_group(held, view, Arc::new(group)).await {
                Ok(sums) => evidence.extend(sums),
                // The loop below reads the tables of a failed group one by one.
                Err(fault) => self.guard.tolerate(&fault)?,
            }
        }
        for layout in tables {
            if evidence.contains_key(&layout.oid) || self.ranges.is_awaited() {
                continue;
            }
            let sink = EvidenceSink::new(Arc::clone(layout), view.forms_of(layout));
            match self
                .ranges
                .read_ranges(held, view, layout, ReadPatience::Optional, sink)
                .await
            {
                Ok(sink) => {
                    evidence.insert(layout.oid, sink.sum);
                }
                Err(fault) => self.guard.tolerate(&fault)?,
            }
        }

        // The server prints values with its current catalogs, so DDL after the snapshot may have
        // changed the sums.
        types.check(&self.source.session).await?;
        check_names(&held.session().await?, &self.source.session).await?;
        if !stamps::changed_since(&self.source.session, view.oldest_running)
            .await?
            .is_empty()
        {
            let (publication, slot) = self.source.hold_names();
            let now = stamps::read(&self.source.session, publication, slot).await?;
            evidence.retain(|oid, _| {
                let both = now.relations.get(oid).zip(view.stamps.relations.get(oid));
                both.is_some_and(|(now, then)| {
                    now.standing == then.standing && now.file_node_xid == then.file_node_xid
                })
            });
        }
        Ok(evidence)
    }

    async fn sum_group(
        &mut self,
        held: &HeldSnapshot,
        view: &DatabaseSnapshot,
        group: Arc<ReadGroup>,
    ) -> Result<Evidence, Fault> {
        self.ranges.check_nobody_waits().await?;
        let session = self.source.open_data_session().await?;
        import(&session, held.id()?).await?;
        session.execute(&session.wait_briefly()).await?;
        let blocks = group.fetch(None, &session).await?;
        session.execute("COMMIT").await?;
        self.source.member.idle.give_back(session);
        let rows = group.split(self.source.env(), blocks).await?;
        let bytes = rows.iter().map(|relation| relation.sum.bytes.0).sum();
        self.ranges
            .pass_throttle(bytes, ReadPatience::Optional)
            .await?;
        let sinks = group
            .relations
            .iter()
            .map(|layout| EvidenceSink::new(Arc::clone(layout), view.forms_of(layout)));
        let sinks: Vec<_> = sinks.collect();
        let summing = move || {
            let mut sums = Evidence::new();
            for (mut sink, rows) in sinks.into_iter().zip(rows) {
                for block in &rows.blocks {
                    sink.take(&block.bytes)?;
                }
                sums.insert(sink.layout.oid, sink.sum);
            }
            Ok(sums)
        };
        self.source.env().blocking(summing).await
    }
}

/// Returns as many tables as the final snapshot can wait for: all tables up to `small_bytes`, and larger
/// tables up to a total of `budget` bytes. The others keep their turn, so the next layer plans spans for them.
fn keep_short_reads<T: Clone>(
    tables: &[T],
    size_of_table: impl Fn(&T) -> u64,
    small_bytes: u64,
    mut budget: u64,
) -> Vec<T> {
    let mut kept = Vec::new();
    for table in tables {
        let bytes = size_of_table(table);
        if bytes > small_bytes {
            let Some(left) = budget.checked_sub(bytes) else {
                continue;
            };
            budget = left;
        }
        kept.push(table.clone());
    }
    kept
}

struct EvidenceSink {
    layout: Arc<Layout>,
    forms: RowForms,
    sum: TableSum,
}

impl EvidenceSink {
    fn new(layout: Arc<Layout>, forms: RowForms) -> Self {
        Self {
            layout,
            forms,
            sum: TableSum::default(),
        }
    }
}

impl RangeSink for EvidenceSink {
    fn statement(&self, range: PageRange, spelling: Spelling) -> String {
        copy_statement(&self.layout, Some(range), spelling)
    }

    fn take(&mut self, rows: &Bytes) -> Result<(), Fault> {
        let mut buffers = SumBuffers::default();
        for row in rows_of(rows, self.layout.columns.len()) {
            self.forms.add_row(&mut self.sum, row?, &mut buffers)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_tables_are_always_read_and_large_tables_while_they_fit() {
        for (budget, expected) in [
            (0, vec![10]),
            (100, vec![60, 40, 10]),
            (150, vec![60, 50, 40, 10]),
        ] {
            let kept = keep_short_reads(&[60_u64, 50, 40, 10], |bytes| *bytes, 10, budget);
            assert_eq!(kept, expected, "{budget}");
        }
    }
}
