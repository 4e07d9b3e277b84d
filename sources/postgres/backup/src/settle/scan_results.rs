//! Replaces the logged changes of each scanned table by the changes that its scan has found.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::fold::{KeepVersions, NetChanges, RelationRange, Sorter};
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::changes::WindowChanges;
use super::continuation::Trust;
use super::early_tables::merge_early_scan;
use super::final_snapshot::DatabaseSnapshot;
use super::hold_guard::HoldGuard;
use super::multiset_scan::merge_multiset;
use super::parent_chain::{Draft, ParentChain};
use super::repairs::{DifferenceScope, TableRepairs};
use super::scan::{ServerRows, TableScan};
use super::scan_merge::{KeyChoice, LogAgreement, ScanMerge, ScannedChanges};
use super::source_database::SourceDatabase;
use super::window::WindowStart;
use crate::early_reads::scan_rows::narrow_to_key;

/// Merges scans with the rows of the chain, after the final snapshot is released.
pub(super) struct ScanResults<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) window: &'a WindowStart,
    pub(super) guard: &'a HoldGuard<'a>,
    pub(super) chain: &'a ParentChain<'a>,
    pub(super) scratch: &'a ScratchDir,
}

impl ScanResults<'_> {
    /// Gives the scanned tables their changes. Requests a copy of each table whose scan is not
    /// enough.
    pub(super) async fn apply_scans(
        &self,
        view: &DatabaseSnapshot,
        changes: &mut WindowChanges,
        catalog: &mut DatabaseCatalog,
        repairs: &mut TableRepairs<'_>,
    ) -> Result<(), Fault> {
        let scans = std::mem::take(&mut changes.scans);
        if scans.is_empty() {
            return Ok(());
        }
        self.source.begin_step("finding the rows that are gone");
        let tables: BTreeSet<_> = scans.iter().map(|scan| scan.table.now.oid).collect();
        // Without this window's changes, the draft has the parent's rows in the present columns.
        let older = self
            .join_changes(&changes.folded, tables.clone(), Vec::new(), "older")
            .await?;
        let draft = self.chain.open_draft(catalog, &older, &tables).await;
        let logged = changes.logged.clone();
        let ranges = self
            .source
            .env()
            .blocking(move || logged.relations())
            .await?;
        let mut found = Vec::new();
        let mut superseded = BTreeSet::new();
        for scan in scans.into_iter().map(Arc::new) {
            let layout = &scan.table.now;
            let range = ranges.get(&layout.oid).copied().unwrap_or_default();
            let merged = match &draft {
                Ok(draft) => self.merge_scan(draft, view, &scan, changes, range).await,
                Err(fault) => Err(fault.clone()),
            };
            let merged = match merged {
                Ok(Some(merged)) => merged,
                Ok(None) => {
                    repairs.request_copy(layout.oid);
                    continue;
                }
                Err(fault) => {
                    repairs.note_unread(self.guard, layout, fault)?;
                    if scan.table.trust != Trust::Whole {
                        repairs.request_copy(layout.oid);
                    }
                    continue;
                }
            };
            let agreement = merged.counts.judge(
                scan.table.trust,
                scan.table.may_hide_keys,
                changes.rest.tally(layout.oid),
            );
            let may_be_carried =
                self.source.backup.log.is_some() && scan.table.trust != Trust::Nothing;
            if let Some((reason, scope)) =
                find_scan_difference(merged.counts.lacking, agreement, may_be_carried)
            {
                repairs.add_difference(layout, reason, scope);
            }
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
        changes: &WindowChanges,
        range: RelationRange,
    ) -> Result<Option<ScannedChanges>, Fault> {
        let layout = &scan.table.now;
        let merge = ScanMerge {
            scan,
            chain: self.chain.open_table(draft, layout.oid).await?,
            layer_reader: draft.layer_reader,
            forms: view.forms_of(layout),
            logged: &changes.logged,
            logged_range: range,
            tally: changes.rest.tally(layout.oid),
            end: draft.state.newest()?.catalog.end,
        };
        match &scan.rows {
            ServerRows::Multiset(rows) => {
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
                merge.find_changes(rows.clone(), chain).await
            }
            ServerRows::Early(table) => {
                let identity = RowIdentity::new(
                    &narrow_to_key(layout),
                    self.source.plugin(),
                    Some(&view.shapes),
                );
                let rows = self
                    .window
                    .parent_table(layout.oid)
                    .and_then(|known| known.row_estimate);
                Box::pin(merge_early_scan(&merge, table, identity, rows)).await
            }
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
        let memory = self.source.member.limits.fold_memory;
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
}

/// Returns the difference that a scan has shown, if any. `lacking` counts the old rows that the chain
/// lacks. `may_be_carried` says whether complete points may have taken the table from the log.
fn find_scan_difference(
    lacking: u64,
    agreement: LogAgreement,
    may_be_carried: bool,
) -> Option<(String, DifferenceScope)> {
    if lacking > 0 {
        let reason = format!("the chain lacks {lacking} of its rows");
        return Some((reason, DifferenceScope::Period));
    }
    match agreement {
        LogAgreement::Wrong => {
            let reason = "the log gives other rows than it has".to_owned();
            Some((reason, DifferenceScope::Period))
        }
        LogAgreement::Explained if may_be_carried => {
            let reason = "DDL has changed what its lines in the log mean".to_owned();
            Some((reason, DifferenceScope::CarriedPoints))
        }
        LogAgreement::Explained | LogAgreement::Confirmed => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explained_difference_concerns_only_the_points_that_carried_the_table() {
        use DifferenceScope::{CarriedPoints, Period};
        use LogAgreement::{Confirmed, Explained, Wrong};
        for (lacking, agreement, may_be_carried, expected) in [
            (0, Confirmed, true, None),
            (0, Explained, false, None),
            (0, Explained, true, Some(CarriedPoints)),
            (1, Explained, true, Some(Period)),
            (1, Confirmed, false, Some(Period)),
            (0, Wrong, false, Some(Period)),
        ] {
            let scope =
                find_scan_difference(lacking, agreement, may_be_carried).map(|(_, scope)| scope);
            assert_eq!(scope, expected, "{lacking} {agreement:?}");
        }
    }
}
