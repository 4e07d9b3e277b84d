//! Compares the early definitions of two states, and plans the late ones.

use holdfast_postgres_layer::catalog::{DatabaseCatalog, to_json};
use holdfast_postgres_restore::for_standby::pg_cron::find_job_entries;
use holdfast_postgres_restore::plan::definitions::DatabaseSchema;
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{Entry, Kind, Ownership, Plan, Step, owner_statement, write_owner};
use holdfast_types::Fault;

use super::position::hash;
use super::source_objects::SourceObjects;

/// The extension that runs jobs in its database, and that its tables cannot do without.
const TIMESCALE: &str = "timescaledb";

/// Returns all that a restore takes from an entry, except for its owner.
pub(crate) fn describe_entry(entry: &Entry) -> String {
    let storage =
        [&entry.tablespace, &entry.access_method].map(|name| name.as_deref().unwrap_or_default());
    format!("{}\0{}\0", entry.definition, storage.join("\0"))
}

pub(crate) fn list_objects(
    definitions: &DatabaseSchema,
    catalog: &DatabaseCatalog,
) -> SourceObjects {
    SourceObjects::of(&definitions.archive.entries, catalog)
}

/// Returns what is equal for two states if a step between them changes no definition.
pub(crate) fn hash_early(
    definitions: &DatabaseSchema,
    catalog: &DatabaseCatalog,
) -> Result<String, Fault> {
    let is_early = definitions.choose_present();
    let early = definitions
        .archive
        .entries
        .iter()
        .filter(|entry| is_early(entry));
    let mut texts: Vec<_> = early.map(describe_entry).collect();
    texts.sort();
    let public = (catalog.facts.has_public, catalog.facts.has_public_comment);
    Ok(hash(&to_json(&(
        texts,
        public,
        list_objects(definitions, catalog),
    ))?))
}

/// Refuses a database that would change by itself.
pub(crate) fn check_passive(definitions: &DatabaseSchema) -> Result<(), Fault> {
    let of_jobs = find_job_entries(&definitions.archive);
    for entry in &definitions.archive.entries {
        if entry.kind() == Kind::Extension && entry.name == TIMESCALE {
            let message = format!(
                "a standby cannot have the extension {TIMESCALE}, whose jobs would run in it"
            );
            return Err(Fault::unsupported(message).hint("restore this database when it is needed"));
        }
        if entry.kind() == Kind::Table && of_jobs.contains(&entry.id) {
            let message = format!(
                "a standby cannot have {}, which depends on pg_cron",
                entry.display_name()
            );
            let hint =
                "move it out of the schema cron, and let it use no function or type of that schema";
            return Err(Fault::unsupported(message).hint(hint));
        }
    }
    Ok(())
}

/// Returns the steps that a standby lacks. The owners are the first of the rights.
pub(crate) fn plan_late(definitions: &DatabaseSchema) -> Plan {
    let is_early = definitions.choose_early();
    let mut late = definitions.subset.clone();
    let mut early: Vec<_> = late
        .entries
        .extract_if(.., |entry| is_early(entry))
        .collect();
    // A column's sequence can only have the owner of its table.
    early.sort_by_key(|entry| entry.kind() == Kind::Sequence);
    let owned = if definitions.options.owners {
        early.as_slice()
    } else {
        &[]
    };
    let owners = owned.iter().filter_map(|entry| {
        Some(Step {
            mark: format!("entry/{}/owner", entry.id),
            name: format!("the owner of {}", entry.display_name()),
            sql: text::as_sent(
                definitions
                    .options
                    .wrap_owner_statement(entry, owner_statement(entry)?)
                    + ";",
            ),
            remedy: Some(text::as_sent(owner_statement(entry)? + ";")),
            ownership: write_owner(entry).map(|give| Ownership {
                make: String::new(),
                give,
            }),
            ..Step::default()
        })
    });
    let mut plan = Plan::of(&late, &definitions.options);
    // The others are grants that the rights repeat.
    let first = plan
        .before
        .drain(..)
        .filter(|step| !step.mark.ends_with("/ahead"));
    plan.rights.splice(..0, owners.chain(first));
    plan
}
