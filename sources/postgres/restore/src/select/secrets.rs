//! Removes the secrets that are not in rows from a copy that is made for others: a masked one, or a customer's.

use holdfast_postgres_mask::remove_secrets;
use holdfast_postgres_schema::{Archive, Kind};
use holdfast_source::LoggedRestore;

use super::{SelectedDatabase, TargetDatabase};
use crate::Finding;
use crate::plan::list_in_notes;

/// The heading of what such a copy lacks.
pub(super) const LEFT_OUT: &str = "left out of the copy";

/// Whether a restore or an export is made for others.
pub fn is_for_others(restore: &LoggedRestore) -> bool {
    restore.options.mask.is_some() || !restore.options.customer.is_empty()
}

/// Removes the settings of applications and extensions. Tables that join a database bring no settings.
pub(super) fn remove_settings(database: &mut SelectedDatabase) {
    if matches!(database.into, TargetDatabase::Existing(_)) {
        return;
    }
    let mut names = Vec::new();
    for layer in &mut database.state.layers {
        names = layer.catalog.facts.remove_custom_settings();
    }
    let omitted = names
        .iter()
        .map(|name| format!("setting {}", name.escape_debug()));
    database.findings.extend(list_in_notes(LEFT_OUT, omitted));
}

/// Removes the definitions that would reach other servers, and the passwords and keys in others.
pub(crate) fn remove_definitions(archive: &mut Archive) -> Vec<Finding> {
    let mut omitted = Vec::new();
    let mut removed = Vec::new();
    for entry in &mut archive.entries {
        if entry.kind() == Kind::Subscription || entry.label == "USER MAPPING" {
            omitted.push(entry.display_name());
            removed.push(entry.id);
        } else if entry.label == "DATABASE PROPERTIES" {
            removed.push(entry.id);
        } else if entry.remove_secret_options() {
            omitted.push(format!("the options of {}", entry.display_name()));
        }
        for name in entry.remove_custom_settings() {
            let name = name.escape_debug();
            omitted.push(format!("setting {name} of {}", entry.display_name()));
        }
        if !removed.contains(&entry.id)
            && let Some(definition) = remove_secrets(&entry.definition)
        {
            entry.definition = definition;
            omitted.push(format!("a secret in {}", entry.display_name()));
        }
    }
    let gone = archive.with_dependents(removed.into_iter().collect());
    archive.remove(&gone);
    list_in_notes(LEFT_OUT, omitted.into_iter())
}
