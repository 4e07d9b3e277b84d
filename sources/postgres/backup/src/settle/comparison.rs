//! Compares what a layer is about to say with what the server has, once the snapshot is released.
//!
//! A rule may cost time, and only this is trusted. A table that differs is copied by the next attempt,
//! so the layer is right. It also records the period in which the chain may have been wrong.

use futures::{StreamExt, stream};
use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog, RelationEntry};
use holdfast_postgres_layer::fingerprint::TableSum;
use holdfast_postgres_layer::lineage::{LayerCatalog, read_part};
use holdfast_postgres_log::fold::{KeepVersions, NetChanges, RelationRange, Sorter};
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_state::{DatabaseState, StoredChanges, TableReader};
use holdfast_source::LayerReader;
use holdfast_types::{ErrorCode, Fault, LayerEnd, Mismatch, RowSum};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::SettleContext;
use super::changes::WindowChanges;
use super::doubts::Trust;
use super::early_tables::{EarlyReads, compare_early_read, merge_early_scan};
use super::evidence::Evidence;
use super::final_snapshot::DatabaseSnapshot;
use super::multiset_scan::merge_multiset;
use super::scan::{ServerRows, TableScan};
use super::scan_merge::{KeyChoice, LogAgreement, ScanMerge, ScannedChanges};
use crate::early_reads::scan_rows::narrow_to_key;

/// The number of tables that are read from the collection at once.
pub(super) const AT_ONCE: usize = 4;

/// The layers up to the parent.
pub(super) struct ParentChain {
    pub(super) layer_reader: Arc<dyn LayerReader>,
    pub(super) layers: Vec<LayerCatalog>,
}

/// A way in which the chain differs from the server.
#[derive(Debug, Clone)]
pub(super) struct Difference {
    name: String,
    reason: String,
    scope: DifferenceScope,
}

/// The earlier states that a difference concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DifferenceScope {
    /// All since the table was last found equal.
    Period,
    /// The complete points that carried it across DDL.
    CarriedPoints,
    /// None that can be read: the chain's own objects are damaged.
    Damage,
}

/// What the comparison of one table has shown.
pub(super) enum ComparisonOutcome {
    /// The chain has the server's rows, with this sum.
    Equal(RowSum),
    /// It has the server's rows, apart from those that changed from this moment on.
    EqualBefore(LayerEnd),
    Different(String),
}

/// Some tables at the end of the layer that is being written.
struct Draft<'a> {
    state: DatabaseState,
    stored: Arc<StoredChanges>,
    layer_reader: &'a dyn LayerReader,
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

    async fn open_draft(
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

    async fn open_table(&self, draft: &Draft<'_>, table: Oid) -> Result<Arc<TableReader>, Fault> {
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

    pub(super) fn add_difference(&self, layout: &Layout, reason: String, scope: DifferenceScope) {
        let difference = Difference {
            name: layout.display_name(),
            reason,
            scope,
        };
        self.differences.lock().insert(layout.oid, difference);
    }

    /// Handles a table whose rows the chain does not give. Returns whether that is the chain's fault.
    pub(super) fn note_unread(&self, layout: &Layout, fault: Fault) -> Result<bool, Fault> {
        let is_damage = matches!(fault.code, ErrorCode::Corrupted | ErrorCode::NotFound);
        if is_damage {
            self.add_difference(layout, fault.message, DifferenceScope::Damage);
        } else {
            self.tolerate(&fault)?;
            self.backup.notes.add(format!(
                "database {}: the chain cannot be read, so it is not compared with the server: {}",
                self.plan.name, fault.message
            ));
        }
        Ok(is_damage)
    }

    /// Gives the scanned tables their changes. One that needs a copy after all is added to `must_copy`.
    pub(super) async fn apply_scans(
        &self,
        view: &DatabaseSnapshot,
        changes: &mut WindowChanges,
        catalog: &mut DatabaseCatalog,
    ) -> Result<(), Fault> {
        let scans = std::mem::take(&mut changes.scans);
        if scans.is_empty() {
            return Ok(());
        }
        self.backup
            .steps
            .begin("finding the rows that are gone", 0, 0);
        let tables: BTreeSet<_> = scans.iter().map(|scan| scan.table.now.oid).collect();
        // Without this window's changes, the draft has the parent's rows in the present columns.
        let older = self
            .join_changes(&changes.folded, tables.clone(), Vec::new(), "older")
            .await?;
        let draft = self.open_draft(catalog, &older, &tables).await;
        let logged = changes.logged.clone();
        let ranges = self.member.env.blocking(move || logged.relations()).await?;
        let mut found = Vec::new();
        let mut superseded = BTreeSet::new();
        for scan in scans.into_iter().map(Arc::new) {
            let layout = &scan.table.now;
            let range = ranges.get(&layout.oid).copied().unwrap_or_default();
            let merged = match &draft {
                Ok(draft) => {
                    self.merge_scan(draft, view, &scan, (&changes.logged, range))
                        .await
                }
                Err(fault) => Err(fault.clone()),
            };
            let merged = match merged {
                Ok(Some(merged)) => merged,
                Ok(None) => {
                    self.must_copy.lock().insert(layout.oid);
                    continue;
                }
                Err(fault) => {
                    if self.note_unread(layout, fault)? || scan.table.trust != Trust::Whole {
                        self.must_copy.lock().insert(layout.oid);
                    }
                    continue;
                }
            };
            let agreement = merged.counts.judge(&scan, changes.rest.tally(layout.oid));
            self.report_scan(&scan, &merged, agreement);
            let has_history =
                agreement == LogAgreement::Confirmed && scan.table.trust != Trust::OnlyKeys;
            if has_history {
                changes.carried.remove(&layout.oid);
            } else {
                changes.carried.insert(layout.oid, scan.added.clone());
            }
            if let Some(entry) = catalog
                .relations
                .iter_mut()
                .find(|entry| entry.layout.oid == layout.oid)
            {
                entry.content = changes.content_of(layout.oid);
                entry.rows = u64::try_from(merged.counts.on_server).ok();
                entry.net_rows = entry
                    .net_rows
                    .map(|_| merged.counts.on_server - merged.counts.in_chain);
            }
            superseded.insert(layout.oid);
            found.push((merged.changes, scan));
        }
        let scanned = found.iter().map(|(rows, _)| rows.clone()).collect();
        changes.folded = self
            .join_changes(&changes.folded, superseded, scanned, "scanned")
            .await?;
        Ok(())
    }

    /// Returns `None` if the table needs a copy.
    async fn merge_scan(
        &self,
        draft: &Draft<'_>,
        view: &DatabaseSnapshot,
        scan: &Arc<TableScan>,
        (logged, range): (&NetChanges, RelationRange),
    ) -> Result<Option<ScannedChanges>, Fault> {
        let layout = &scan.table.now;
        let merge = ScanMerge {
            scan,
            chain: self.open_table(draft, layout.oid).await?,
            layer_reader: draft.layer_reader,
            forms: view.forms_of(layout),
            logged,
            logged_range: range,
            end: draft.state.newest()?.catalog.end,
        };
        match &scan.rows {
            ServerRows::Sorted(rows) if layout.is_multiset() => {
                Box::pin(merge_multiset(
                    scan,
                    rows.clone(),
                    &merge.chain,
                    draft.layer_reader,
                    merge.end,
                ))
                .await
            }
            ServerRows::Sorted(rows) => {
                let chain = merge.sort_chain(KeyChoice::All).await?;
                merge.find_changes(rows.clone(), chain).await.map(Some)
            }
            ServerRows::Early(table) => {
                let identity =
                    RowIdentity::new(&narrow_to_key(layout), self.plugin(), Some(&view.shapes));
                let rows = self
                    .window
                    .parent_table(layout.oid)
                    .and_then(|known| known.row_estimate);
                Box::pin(merge_early_scan(&merge, table, identity, rows))
                    .await
                    .map(Some)
            }
        }
    }

    fn report_scan(&self, scan: &TableScan, merged: &ScannedChanges, agreement: LogAgreement) {
        let layout = &scan.table.now;
        let lacking = merged.counts.lacking;
        let may_be_carried = self.backup.log.is_some() && scan.table.trust != Trust::Nothing;
        if lacking > 0 {
            self.add_difference(
                layout,
                format!("the chain lacks {lacking} of its rows"),
                DifferenceScope::Period,
            );
            self.must_copy.lock().insert(layout.oid);
        } else if agreement == LogAgreement::Wrong {
            self.add_difference(
                layout,
                "the log gives other rows than it has".to_owned(),
                DifferenceScope::Period,
            );
            self.must_copy.lock().insert(layout.oid);
        } else if agreement == LogAgreement::Explained && may_be_carried {
            let reason = "DDL has changed what its lines in the log mean".to_owned();
            self.add_difference(layout, reason, DifferenceScope::CarriedPoints);
        }
    }

    /// Returns `changes` without those of some tables, and with `others`. `part` names their files.
    async fn join_changes(
        &self,
        changes: &NetChanges,
        without: BTreeSet<Oid>,
        others: Vec<NetChanges>,
        part: &'static str,
    ) -> Result<NetChanges, Fault> {
        let changes = changes.clone();
        let memory = self.member.limits.fold_memory;
        let joining = self.scratch.blocking(move |scratch| {
            let new_sorter = |step: &str| {
                let directory = scratch.part(&format!("{part}_{step}"))?;
                Ok::<_, Fault>(Sorter::new(
                    KeepVersions::Last,
                    Arc::clone(&scratch.env().disk),
                    &directory,
                    memory,
                ))
            };
            let kept = changes.overlay(new_sorter("kept")?, &without)?;
            if others.is_empty() {
                return Ok(kept);
            }
            let mut added = new_sorter("added")?;
            for mut rows in others.iter().map(NetChanges::rows) {
                while let Some(entry) = rows.next_entry()? {
                    added.push(entry.version, entry.op)?;
                }
            }
            kept.overlay(added, &BTreeSet::new())
        });
        joining.await
    }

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

    /// Records and reports all differences that the attempts have found.
    pub(super) fn record_differences(&self, catalog: &mut DatabaseCatalog) {
        let database = &self.plan.name;
        for (
            oid,
            Difference {
                name,
                reason,
                scope,
            },
        ) in self.differences.lock().clone()
        {
            let equal = self.window.parent_table(oid).and_then(|table| table.equal);
            let table = name.escape_debug();
            let period = equal.map_or("the chain's start".to_owned(), |end| end.time.to_string());
            let notes = &self.backup.notes;
            match scope {
                DifferenceScope::Period => notes.warn(format!(
                    "database {database}: table {table} differed from the server: {reason}; this backup has copied it again, but it may be wrong in those since {period}"
                )),
                DifferenceScope::Damage => notes.warn(format!(
                    "database {database}: table {table} is damaged in the chain: {reason}; this backup has copied it again; verify the earlier ones"
                )),
                DifferenceScope::CarriedPoints => notes.add(format!(
                    "database {database}: table {table} may be wrong at the complete points since its DDL: {reason}"
                )),
            }
            let is_of_carried = scope == DifferenceScope::CarriedPoints;
            let mismatch = Mismatch {
                relation: catalog.relation_id(oid),
                name,
                equal: if is_of_carried {
                    self.window.parent.as_ref().map(|parent| parent.end)
                } else {
                    equal
                },
                mended: catalog.layer_end(),
                is_of_carried,
            };
            catalog
                .mismatches
                .extend((scope != DifferenceScope::Damage).then_some(mismatch));
        }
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
