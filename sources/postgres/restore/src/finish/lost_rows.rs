//! Notices that the end of the log follows a loss of most rows, which no backup has seen yet.

use holdfast_postgres_layer::catalog::RelationEntry;
use holdfast_source::{LoggedRestore, ShortfallKind};
use holdfast_types::{Fault, TimeRequest, count_of, has_lost_most_rows};

use crate::select::{SelectedDatabase, SelectionStage};

/// Reports that a whole database has far fewer rows than its last backup. That is a shortfall as of `latest`,
/// and a note for a time that the user has chosen.
pub fn report(
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    rows: u64,
) -> Result<(), Fault> {
    let fallback = restore.job_options.fallback.as_ref();
    let is_latest = fallback.is_some_and(|fallback| fallback.request == TimeRequest::Latest);
    let is_whole = database.chosen().is_none()
        && matches!(database.stage, SelectionStage::Only)
        && database.without.relations.is_empty()
        && database.customer.is_none()
        && restore.options.reads_rows();
    let has_log = database.state.log.is_some() || database.state.point().is_some();
    if !is_whole || !has_log || restore.job_options.purpose().is_test() {
        return Ok(());
    }
    // A complete point is a layer too, but has no estimates.
    let mut catalogs = database
        .state
        .layers
        .iter()
        .rev()
        .map(|layer| &layer.catalog);
    let Some(backup) = catalogs.find(|catalog| {
        catalog
            .relations
            .iter()
            .any(|entry| entry.row_estimate.is_some())
    }) else {
        return Ok(());
    };
    let profile = database.source.provider.profile();
    let is_customers = |entry: &&RelationEntry| {
        !profile.has_table(&backup.facts.name, &entry.layout.schema, &entry.layout.name)
    };
    let before = backup
        .relations
        .iter()
        .filter(is_customers)
        .filter_map(|entry| entry.row_estimate)
        .sum();
    if !has_lost_most_rows(before, rows) {
        return Ok(());
    }
    let loss = format!(
        "database {} had about {} in the backup of {}, and has {}",
        database.name.escape_debug(),
        count_of(before, "row"),
        backup.ended_at,
        count_of(rows, "row")
    );
    if !is_latest {
        restore.notes.add(format!(
            "this state follows a loss: {loss}; `holdfast changes` shows the transaction"
        ));
        return Ok(());
    }
    let what = format!("the newest state follows a loss: {loss} at the end of the log");
    let remedy = "find the transaction with `holdfast changes`, and restore as of before it; if the change was intended, take a backup and confirm it";
    restore
        .notes
        .shortfall(ShortfallKind::Emptied.describe(what, Some(remedy)))
}
