//! Notices that a state in the log follows a loss of most rows, which no backup has seen yet.
//!
//! The numbers are estimates: those of the last backup, and what the log has added or removed since.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_server::layout::Layout;
use holdfast_source::RestorePurpose;
use holdfast_source::{LoggedRestore, ShortfallKind};
use holdfast_types::{TimeRequest, count_of, has_lost_most_rows};

use super::SelectedDatabase;
use crate::Finding;

const OBJECT: &str = "the state";

impl SelectedDatabase {
    /// Finds out whether the database has far fewer rows than its last backup, and so have the tables to restore.
    /// That is a shortfall of the newest state, and a note for a time that the user has chosen.
    pub(super) fn find_loss(&self, restore: &LoggedRestore) -> Option<Finding> {
        let is_for_use = matches!(
            restore.purpose,
            RestorePurpose::Restore | RestorePurpose::Promotion(_)
        );
        if !is_for_use || !restore.options.reads_rows() || self.state.log.is_none() {
            return None;
        }
        // The last layer is made of the log.
        let [.., backup, now] = self.state.layers.as_slice() else {
            return None;
        };
        let count = |is_counted: &dyn Fn(&Layout) -> bool| {
            let estimate_now = |table: &Layout| self.estimate_rows(table, backup);
            let before = sum_rows(&backup.catalog, is_counted, |table| {
                backup.relation(table.oid)?.row_estimate
            });
            (before, sum_rows(&now.catalog, is_counted, estimate_now))
        };
        let profile = self.source.provider.profile();
        let database = &backup.catalog.facts.name;
        let (before, after) =
            count(&|table| !profile.has_table(database, &table.schema, &table.name));
        if !has_lost_most_rows(before, after) {
            return None;
        }
        if let Some(chosen) = self.chosen() {
            let (before, after) = count(&|table| chosen.contains(&table.oid));
            if before <= 2 * after {
                return None;
            }
        }
        let what = format!(
            "it follows a loss: database {} had about {} in the backup of {}, and has about {}",
            database.escape_debug(),
            count_of(before, "row"),
            backup.catalog.ended_at,
            count_of(after, "row")
        );
        let fallback = restore.resolved.fallback.as_ref();
        if fallback.is_none_or(|fallback| fallback.request != TimeRequest::Latest) {
            return Some(Finding::changed(OBJECT, what));
        }
        let help = "find the transaction with `holdfast changes`, and restore as of before it; if the change was intended, take a backup and confirm it";
        Some(Finding::flawed(ShortfallKind::Emptied, OBJECT, what).help(help))
    }

    fn estimate_rows(&self, table: &Layout, backup: &LayerCatalog) -> Option<u64> {
        let point = self.state.point();
        if let Some(scanned) = point.and_then(|point| point.contents.tables.get(&table.oid)) {
            return Some(scanned.rows);
        }
        let tally = self.state.log.as_ref()?.changes.find_tally(table);
        let earlier = backup.relation(table.oid).filter(|_| !tally.is_truncated);
        let rows = earlier.and_then(|entry| entry.row_estimate).unwrap_or(0);
        Some(rows.saturating_add_signed(tally.net_rows))
    }
}

fn sum_rows(
    catalog: &DatabaseCatalog,
    is_counted: impl Fn(&Layout) -> bool,
    find_rows: impl Fn(&Layout) -> Option<u64>,
) -> u64 {
    let tables = catalog.relations.iter().map(|entry| &entry.layout);
    tables
        .filter(|table| is_counted(table))
        .filter_map(find_rows)
        .sum()
}
