//! A backup's notes for the user. A repeated step produces identical texts, so each note is kept
//! only once.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_source::LoggedBackup;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::preflight::{Finding, Mode, PreflightReport, Severity};

/// Notes the use of snapshot mode, and the preflight warnings. Objects with the same warning share
/// one note.
pub(crate) fn preflight(backup: &LoggedBackup, report: &PreflightReport) {
    let notes = &backup.notes;
    if report.mode == Mode::Snapshot && backup.parent.is_empty() {
        for reason in &report.reasons {
            notes.add(format!(
                "backed up in snapshot mode, so no incremental can follow: {reason}"
            ));
        }
    }
    for finding in warnings(&report.findings) {
        notes.add(format!("{}: {}", finding.about, finding.message));
    }
    for database in &report.databases {
        for (message, objects) in by_message(warnings(&database.findings)) {
            let objects = list(&objects);
            notes.add(format!("database {}: {objects}: {message}", database.name));
        }
        let covered = database.covered(&backup.target);
        let findings = covered.flat_map(|relation| warnings(&relation.findings));
        for (message, objects) in by_message(findings) {
            let objects = list(&objects);
            notes.add(format!("database {}: {objects}: {message}", database.name));
        }
    }
}

fn warnings(findings: &[Finding]) -> impl Iterator<Item = &Finding> {
    let is_warning = |finding: &&Finding| finding.severity == Severity::Warning;
    findings.iter().filter(is_warning)
}

fn by_message<'a>(findings: impl Iterator<Item = &'a Finding>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut objects: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for finding in findings {
        let of = objects.entry(finding.message.as_str()).or_default();
        of.push(&finding.about);
    }
    objects
}

/// Notes the relations that were copied in full although their page ranges were read or the chain
/// had their changes. Only relations with a key that exist at the end are listed.
pub(crate) fn replaced(
    backup: &LoggedBackup,
    database: &str,
    there: &[Arc<Layout>],
    replaced: &BTreeSet<Oid>,
) {
    let is_replaced = |layout: &&Arc<Layout>| {
        replaced.contains(&layout.oid) && layout.handling.has_rows() && !layout.is_multiset()
    };
    let copied = there.iter().filter(is_replaced);
    let mut names: Vec<String> = copied.map(|layout| layout.display_name()).collect();
    if names.is_empty() {
        return;
    }
    names.sort();
    backup.notes.add(format!(
        "database {database}: copied whole, because they were rewritten, altered or republished after planning: {}",
        list(&names)
    ));
}

/// Notes the tables that were partitions in the chain or the plan, and have been detached.
pub(crate) fn detached(backup: &LoggedBackup, database: &str, names: &[String]) {
    if !names.is_empty() {
        backup.notes.add(format!(
            "database {database}: detached from their parent tables, and no longer in the backup: {}",
            list(names)
        ));
    }
}
