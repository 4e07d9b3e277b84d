//! Reduces a preflight report to the few statements and settings that are missing.

use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Handling, WholeReason};
use holdfast_types::check::{CheckFinding, CheckLevel, Lack, Need};
use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::preflight::{CRON_SCHEMA, FOR_ALL_TABLES, Finding, PreflightReport, Severity};

/// The number of lacks that are listed for a member.
const MAX_LACKS: usize = 100;

/// Lists each remedy once. `tool` is the finding about pg_dump.
pub(crate) fn list(
    report: &PreflightReport,
    tool: CheckFinding,
    may_create_databases: bool,
) -> Vec<Lack> {
    let mut lacks: Vec<_> = report
        .findings
        .iter()
        .filter_map(|finding| read(finding, None))
        .collect();
    if tool.level == CheckLevel::Blocks {
        lacks.push(Lack {
            need: Need::Backup,
            database: None,
            what: tool.what,
            remedy: tool.remedy,
        });
    }
    if !may_create_databases {
        lacks.push(Lack {
            need: Need::RestoreTest,
            database: None,
            what: format!(
                "role {}: it may not create databases, as restores and their tests do",
                report.role
            ),
            remedy: Some(format!("ALTER ROLE {} CREATEDB;", quote(&report.role))),
        });
    }
    let mut scanned = Vec::new();
    for database in &report.databases {
        let findings = database.findings.iter().chain(
            database
                .relations
                .iter()
                .flat_map(|relation| &relation.findings),
        );
        lacks.extend(findings.filter_map(|finding| read(finding, Some(&database.name))));
        let is_scanned = |handling| matches!(handling, Handling::Whole(reason) if ![WholeReason::SnapshotMode, WholeReason::ExtensionConfiguration].contains(&reason));
        scanned.extend(
            database
                .relations
                .iter()
                .filter(|relation| is_scanned(relation.layout.handling))
                .map(|relation| (&database.name, relation)),
        );
    }
    scanned.sort_by_key(|(_, relation)| Reverse(relation.bytes));
    lacks.extend(scanned.into_iter().map(|(database, relation)| {
        Lack {
            need: Need::FollowedTable,
            database: Some(database.clone()),
            what: format!(
                "{}: {}, {} MiB",
                relation.layout.display_name(),
                relation.layout.handling,
                relation.bytes >> 20
            ),
            remedy: relation
                .findings
                .iter()
                .rev()
                .find_map(|finding| finding.remedy.clone()),
        }
    }));
    let mut lacks = remove_repeated_remedies(lacks);
    lacks.sort_by_key(|lack| lack.need);
    lacks.truncate(MAX_LACKS);
    lacks
}

/// Keeps the first lack of each remedy in each database, and every lack of a scanned table.
fn remove_repeated_remedies(lacks: Vec<Lack>) -> Vec<Lack> {
    let mut seen = BTreeSet::new();
    let mut distinct = Vec::new();
    for lack in lacks {
        if lack.need != Need::FollowedTable {
            let remedy = lack.remedy.as_ref().unwrap_or(&lack.what);
            let is_new = seen.insert((lack.database.clone(), remedy.clone()));
            if !is_new {
                continue;
            }
        }
        distinct.push(lack);
    }
    distinct
}

fn read(finding: &Finding, database: Option<&str>) -> Option<Lack> {
    let is_of_cron = finding
        .about
        .split_once('.')
        .is_some_and(|(schema, _)| schema == CRON_SCHEMA);
    let need = match finding.severity {
        Severity::Blocks if is_of_cron => Need::CronJobs,
        Severity::Blocks => Need::Backup,
        Severity::NoLog => Need::Log,
        Severity::Note | Severity::Warning => return None,
    };
    let for_all = |remedy: &String| {
        remedy
            .rsplit(FOR_ALL_TABLES)
            .next()
            .unwrap_or(remedy)
            .to_owned()
    };
    Some(Lack {
        need,
        database: database.map(str::to_owned),
        what: format!("{}: {}", finding.about, finding.message),
        remedy: finding.remedy.as_ref().map(for_all),
    })
}
