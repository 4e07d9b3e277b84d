//! Finds the derived values that a restore cannot compute under the source's settings.

use super::trial::refusals;
use super::{Finding, RestoredDatabase, join_names};
use crate::RestoreServer;
use holdfast_postgres_schema::globals::ResultSettings;
use holdfast_postgres_schema::{Entry, Kind};
use holdfast_postgres_server::backslashes::STANDARD_STRINGS;
use holdfast_postgres_server::identifier::literal;
use holdfast_types::Fault;
use std::collections::BTreeSet;

/// The settings whose values not every server has.
const NOT_PORTABLE: [&str; 6] = [
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    STANDARD_STRINGS,
    "timezone",
    "timezone_abbreviations",
];

impl RestoredDatabase<'_> {
    /// Returns the findings for the settings under which derived values are computed.
    pub(super) async fn of_settings(&self, server: &RestoreServer) -> Result<Vec<Finding>, Fault> {
        let may_read =
            |entry: &Entry| entry.kind() == Kind::MaterializedView || entry.label == "FUNCTION";
        if !self.archive.entries.iter().any(may_read) {
            return Ok(Vec::new());
        }
        let settings = self.facts.result_settings();
        let mut findings = unknown_values(server, &settings).await?;
        findings.extend(other_owners(&settings));
        Ok(findings)
    }
}

/// Finds the time zones, locales and other values that the server does not have.
async fn unknown_values(
    server: &RestoreServer,
    settings: &ResultSettings,
) -> Result<Vec<Finding>, Fault> {
    let owners = settings.owners.iter().map(Some);
    let values: BTreeSet<_> = owners
        .chain([settings.owners.first()])
        .flat_map(|owner| settings.values(owner))
        .filter(|(name, _)| NOT_PORTABLE.contains(&name.as_str()))
        .collect();
    let statements: Vec<String> = values
        .iter()
        .map(|(name, value)| format!("SET {name} = {}", literal(value)))
        .collect();
    let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
    let mut findings = Vec::new();
    for ((name, value), refusal) in values.iter().zip(refusals(server, &statements).await?) {
        match refusal {
            None => {}
            Some(fault) if fault.is_retryable() => return Err(fault),
            Some(_) => findings.push(Finding::changed(
                format!("setting {name} = {}", value.escape_debug()),
                "the server does not have this value, so materialized views, generated columns and indexes are computed without it; \
                 if they depend on it, restore into a server that has it",
            )),
        }
    }
    Ok(findings)
}

/// Finds the owners whose tables may depend on settings that differ from the main owner's.
fn other_owners(settings: &ResultSettings) -> Vec<Finding> {
    let Some((main, others)) = settings.owners.split_first() else {
        return Vec::new();
    };
    let used = settings.values(Some(main));
    let mut findings = Vec::new();
    for owner in others.iter().filter(|owner| owner.calls_functions) {
        let own = settings.values(Some(owner));
        let names = own.keys().chain(used.keys()).copied();
        let names: BTreeSet<_> = names
            .filter(|name| own.get(name) != used.get(name))
            .collect();
        if !names.is_empty() {
            findings.push(Finding::changed(
                format!("tables of role {}", owner.role.escape_debug()),
                format!(
                    "their generated columns and indexes are computed with the {} of role {}; \
                     if their functions depend on that, update the rows and rebuild the indexes as their owner",
                    join_names(names),
                    main.role.escape_debug()
                ),
            ));
        }
    }
    findings
}
