//! Checks whether a relation is fully readable, and how its rows are backed up.

use super::grantee::Grantee;
use super::report::{Finding, RelationReport, Severity};
use holdfast_postgres_schema::system_catalog::{BetterIdentity, RelationFacts};
use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::layout::{DefinitionReason, Handling, WholeReason};
use holdfast_postgres_server::plugin::Plugin;

/// In a remedy, this precedes the statement that mends all tables at once.
pub(crate) const FOR_ALL_TABLES: &str = "-- or, for all tables: ";

/// The schema of pg_cron, whose tables show each role only its own jobs.
pub(crate) const CRON_SCHEMA: &str = "cron";

/// The size in bytes from which a full copy causes a warning. Copying holds the final snapshot for
/// about a minute per few GiB.
const LARGE_BYTES: u64 = 1 << 30;

/// The size of a heap whose scan takes about the default budget of complete points, in bytes.
const SCANNED_BYTES: u64 = 128 << 20;

pub(super) fn check_relation(
    grantee: &Grantee,
    plugin: Plugin,
    facts: RelationFacts,
) -> RelationReport {
    let mut findings = Vec::new();
    let role = &grantee.name;
    findings.extend(rights(&facts, grantee));
    if facts.layout.handling.has_rows() {
        let layout = &facts.layout;
        if facts.access.row_security {
            findings.push(hidden(&layout.schema, &layout.name, role));
        }
        columns(&facts, &mut findings);
    }
    if facts.layout.handling == Handling::Definition(DefinitionReason::UnloggedOnStandby) {
        findings.push(Finding::new(
            Severity::Warning,
            facts.layout.display_name(),
            "it is unlogged, so only the primary has its rows: it is empty when restored from a backup of a standby",
        ));
    }
    if let Handling::Whole(reason) = facts.layout.handling {
        findings.push(whole(&facts, reason, plugin, role));
    }
    if facts.has_children {
        findings.push(note(
            &facts,
            "other tables inherit from it; each is copied separately",
        ));
    }
    RelationReport {
        bytes: facts.total_bytes,
        heap_bytes: facts.heap_bytes,
        partition_of: facts.partition_of,
        layout: facts.layout,
        findings,
    }
}

fn note(facts: &RelationFacts, message: impl Into<String>) -> Finding {
    Finding::new(Severity::Note, facts.layout.display_name(), message)
}

/// Reports the privileges that the role lacks to read a table and dump its definition. pg_dump
/// locks each table that it dumps, including partitioned ones.
fn rights(facts: &RelationFacts, grantee: &Grantee) -> Vec<Finding> {
    let is_locked = match facts.layout.handling {
        Handling::Keyed | Handling::Whole(_) => true,
        Handling::Definition(reason) => matches!(
            reason,
            DefinitionReason::Partitioned | DefinitionReason::UnloggedOnStandby
        ),
    };
    let layout = &facts.layout;
    let access = &facts.access;
    if is_locked {
        missing(
            "TABLE",
            &layout.schema,
            &layout.name,
            access.schema,
            access.select,
            grantee,
        )
    } else {
        Vec::new()
    }
}

/// Reports the privileges that the role lacks to read the named object.
pub(crate) fn missing(
    kind: &str,
    schema: &str,
    name: &str,
    may_use: bool,
    may_read: bool,
    grantee: &Grantee,
) -> Vec<Finding> {
    let about = format!("{schema}.{name}");
    let role = quote(&grantee.name);
    let all = format!("{FOR_ALL_TABLES}{}", grantee.write_grant_of_all());
    let mut findings = Vec::new();
    if !may_use {
        let schema = quote(schema);
        let remedy = format!("GRANT USAGE ON SCHEMA {schema} TO {role}; {all}");
        let what = "the role may not use its schema";
        findings.push(Finding::new(Severity::Blocks, about.clone(), what).with_remedy(remedy));
    }
    if !may_read {
        let name = qualified(schema, name);
        let remedy = format!("GRANT SELECT ON {kind} {name} TO {role}; {all}");
        let what = "the role may not read it";
        findings.push(Finding::new(Severity::Blocks, about, what).with_remedy(remedy));
    }
    findings
}

/// Builds the finding for a table whose rows are hidden by row-level security.
pub(crate) fn hidden(schema: &str, name: &str, role: &str) -> Finding {
    let what = "row-level security hides rows from the role, so that a backup would miss them";
    let mut remedy = format!("ALTER ROLE {} BYPASSRLS;", quote(role));
    if schema == CRON_SCHEMA {
        remedy += " -- or leave the jobs out, with --exclude-table-data 'cron.*'";
    }
    Finding::new(Severity::Blocks, format!("{schema}.{name}"), what).with_remedy(remedy)
}

fn columns(facts: &RelationFacts, findings: &mut Vec<Finding>) {
    let layout = &facts.layout;
    let text: Vec<&str> = layout
        .columns
        .iter()
        .filter(|column| column.as_text)
        .map(|column| column.name.as_str())
        .collect();
    if !text.is_empty() {
        findings.push(note(
            facts,
            format!("stored in text format: {}", text.join(", ")),
        ));
    }
    if !layout.generated.is_empty() {
        let names = layout.generated.join(", ");
        findings.push(note(facts, format!("recomputed on restore: {names}")));
    }
    if !facts.oid_columns.is_empty() {
        findings.push(Finding::new(
            Severity::Warning,
            layout.display_name(),
            format!(
                "columns of type oid keep their values, which may refer to different objects after a restore: {}",
                facts.oid_columns.join(", ")
            ),
        ));
    }
}

fn whole(facts: &RelationFacts, reason: WholeReason, plugin: Plugin, role: &str) -> Finding {
    let price = match facts.total_bytes {
        LARGE_BYTES.. => Severity::Warning,
        _ => Severity::Note,
    };
    let (why, remedy) = explain_whole(facts, reason, role);
    let rarer = match facts.heap_bytes {
        SCANNED_BYTES.. => "; checking it makes complete points rarer",
        _ => "",
    };
    let layout = &facts.layout;
    let size = facts.total_bytes >> 20;
    let message = if plugin.needs_publication() || !layout.is_multiset() {
        format!(
            "{why}: every backup copies it whole ({size} MiB), and history does not include its changes{rarer}"
        )
    } else if layout.logs_old_rows() {
        format!("{why}: a full backup copies it whole ({size} MiB), under one snapshot")
    } else {
        format!(
            "{why}: every backup reads it whole ({size} MiB), unless rows were only inserted{rarer}"
        )
    };
    Finding {
        remedy,
        ..Finding::new(price, facts.layout.display_name(), message)
    }
}

/// Returns why the change log does not cover a table, and the statement that would cure that.
pub(crate) fn explain_whole(
    facts: &RelationFacts,
    reason: WholeReason,
    role: &str,
) -> (String, Option<String>) {
    let table = qualified(&facts.layout.schema, &facts.layout.name);
    let alter = |action: &str| Some(format!("ALTER TABLE {table} {action};"));
    let identity = alter("REPLICA IDENTITY DEFAULT");
    let (why, remedy) = match reason {
        WholeReason::NoKey => ("it has no primary key", alter("ADD PRIMARY KEY (…)")),
        WholeReason::DeferrableKey => (
            "its primary key is deferrable, so keys can be duplicated temporarily",
            alter("DROP CONSTRAINT …, ADD PRIMARY KEY (…) NOT DEFERRABLE"),
        ),
        WholeReason::IdentityFull if facts.layout.generated.is_empty() => (
            "its replica identity is FULL, and it has no primary key",
            alter("ADD PRIMARY KEY (…)"),
        ),
        WholeReason::IdentityFull => (
            "its replica identity is FULL, and it has a generated column",
            identity,
        ),
        WholeReason::IdentityIndex => ("the index of its replica identity was dropped", identity),
        WholeReason::IdentityNothing => ("its replica identity is NOTHING", identity),
        WholeReason::Unlogged => ("it is unlogged", alter("SET LOGGED")),
        WholeReason::ExtensionConfiguration => ("it is an extension's configuration table", None),
        WholeReason::ColumnForm => {
            let columns = if facts.copy_only.is_empty() {
                "in its key".to_owned()
            } else {
                facts.copy_only.join(", ")
            };
            let why = "logical decoding and COPY use different formats for some columns";
            return (format!("{why} ({columns})"), None);
        }
        WholeReason::NotOwner => (
            "the role does not own it and cannot publish it",
            Some(format!("GRANT {} TO {};", quote(&facts.owner), quote(role))),
        ),
        WholeReason::AccessMethod => ("it is not stored in PostgreSQL's heap", None),
        WholeReason::SnapshotMode => ("snapshot mode", None),
    };
    (why.to_owned(), advise_identity(facts).or(remedy))
}

/// Returns the statement that gives a table without a usable key a replica identity, if one would help.
pub(crate) fn advise_identity(facts: &RelationFacts) -> Option<String> {
    let identity = match facts.better_identity.as_ref()? {
        BetterIdentity::Index(name) => format!("USING INDEX {}", quote(name)),
        BetterIdentity::Full => "FULL".to_owned(),
    };
    let table = qualified(&facts.layout.schema, &facts.layout.name);
    Some(format!("ALTER TABLE {table} REPLICA IDENTITY {identity};"))
}
