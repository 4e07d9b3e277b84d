//! Splits a database's definitions into the early ones, which its standby has, and the late ones.
//!
//! Without the late ones nothing fires, the tables do not depend on each other, and the application's roles
//! have no rights.

use holdfast_postgres_layer::catalog::{DatabaseCatalog, to_json};
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{Entry, Kind, Ownership, Plan, Step, owner_statement, write_owner};
use holdfast_types::Fault;

use super::position::hash;
use super::scheduled_jobs;
use super::source_objects::SourceObjects;
use crate::plan::definitions::DatabaseSchema;

/// The extension that runs jobs in its database, and that its tables cannot do without.
const TIMESCALE: &str = "timescaledb";

pub(super) fn is_early(entry: &Entry) -> bool {
    match entry.kind() {
        Kind::Session | Kind::Database | Kind::Rows => false,
        Kind::ForeignKey | Kind::EventTrigger | Kind::Publication | Kind::Subscription => false,
        Kind::Rights | Kind::Remark => false,
        // From version 18, rows may violate a `NOT NULL`.
        Kind::Constraint => !entry.definition.trim_end().ends_with(" NOT VALID;"),
        _ => match entry.label.as_str() {
            // A check is only apart from its table if rows may violate it, or if it reads that table.
            "CHECK CONSTRAINT" | "POLICY" | "ROW SECURITY" | "TRIGGER" | "USER MAPPING" => false,
            // This one is the query of a view.
            "RULE" => entry.name.ends_with(" _RETURN"),
            _ => true,
        },
    }
}

/// Returns all that a restore takes from an entry, except for its owner.
pub(super) fn describe_entry(entry: &Entry) -> String {
    let storage =
        [&entry.tablespace, &entry.access_method].map(|name| name.as_deref().unwrap_or_default());
    format!("{}\0{}\0", entry.definition, storage.join("\0"))
}

impl DatabaseSchema {
    /// Returns the test for early entries. An index that reads a table would be stale, and might reject rows.
    pub(super) fn choose_early(&self) -> impl Fn(&Entry) -> bool + use<> {
        let reading = self
            .archive
            .with_dependents(self.archive.find_reading_indexes());
        move |entry| is_early(entry) && !reading.contains(&entry.id)
    }

    /// Returns the test for the entries that a standby has. Those of [`scheduled_jobs`] come between the early and the
    /// late ones.
    fn choose_present(&self) -> impl Fn(&Entry) -> bool + use<> {
        let is_early = self.choose_early();
        let of_jobs = scheduled_jobs::find_entries(&self.archive);
        move |entry| is_early(entry) && !of_jobs.contains(&entry.id)
    }

    /// Leaves out the late definitions, and all owners.
    pub(crate) fn keep_early(&mut self) {
        let is_early = self.choose_present();
        self.subset.entries.retain(is_early);
        self.options.owners = false;
    }

    pub(super) fn list_objects(&self, catalog: &DatabaseCatalog) -> SourceObjects {
        SourceObjects::of(&self.archive.entries, catalog)
    }

    /// Returns what is equal for two states if a step between them changes no definition.
    pub(super) fn hash_early(&self, catalog: &DatabaseCatalog) -> Result<String, Fault> {
        let is_early = self.choose_present();
        let early = self.archive.entries.iter().filter(|entry| is_early(entry));
        let mut texts: Vec<_> = early.map(describe_entry).collect();
        texts.sort();
        let public = (catalog.facts.has_public, catalog.facts.has_public_comment);
        Ok(hash(&to_json(&(
            texts,
            public,
            self.list_objects(catalog),
        ))?))
    }

    /// Refuses a database that would change by itself.
    pub(super) fn check_passive(&self) -> Result<(), Fault> {
        let of_jobs = scheduled_jobs::find_entries(&self.archive);
        for entry in &self.archive.entries {
            if entry.kind() == Kind::Extension && entry.name == TIMESCALE {
                let message = format!(
                    "a standby cannot have the extension {TIMESCALE}, whose jobs would run in it"
                );
                return Err(
                    Fault::unsupported(message).hint("restore this database when it is needed")
                );
            }
            if entry.kind() == Kind::Table && of_jobs.contains(&entry.id) {
                let message = format!(
                    "a standby cannot have {}, which depends on pg_cron",
                    entry.display_name()
                );
                let hint = "move it out of the schema cron, and let it use no function or type of that schema";
                return Err(Fault::unsupported(message).hint(hint));
            }
        }
        Ok(())
    }

    /// Returns the steps that a standby lacks. The owners are the first of the rights.
    pub(super) fn plan_late(&self) -> Plan {
        let is_early = self.choose_early();
        let mut late = self.subset.clone();
        let mut early: Vec<_> = late
            .entries
            .extract_if(.., |entry| is_early(entry))
            .collect();
        // A column's sequence can only have the owner of its table.
        early.sort_by_key(|entry| entry.kind() == Kind::Sequence);
        let owned = if self.options.owners {
            early.as_slice()
        } else {
            &[]
        };
        let owners = owned.iter().filter_map(|entry| {
            Some(Step {
                mark: format!("entry/{}/owner", entry.id),
                name: format!("the owner of {}", entry.display_name()),
                sql: text::as_sent(
                    self.options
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
        let mut plan = Plan::of(&late, &self.options);
        // The others are grants that the rights repeat.
        let first = plan
            .before
            .drain(..)
            .filter(|step| !step.mark.ends_with("/ahead"));
        plan.rights.splice(..0, owners.chain(first));
        plan
    }
}
