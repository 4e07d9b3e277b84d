//! A database that a provider, a tool or a person has made for a restore.
//!
//! It may have an owner, a locale, extensions, empty schemas, and whatever the provider puts into every
//! database. It has no table, function or type of the user's.

use holdfast_postgres_schema::globals::{DatabaseFacts, LocaleFacts};
use holdfast_postgres_schema::{Archive, Entry, EntryId, HIDDEN, Kind};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::provider::{Profile, Provider};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::RestoreServer;
use super::empty_databases::objects;
use crate::Finding;

const CONTEXT: &str = "cannot inspect the existing database of that name";

const SCHEMAS: &str = "SELECT nspname, pg_catalog.pg_get_userbyid(nspowner), pg_catalog.pg_has_role(nspowner, 'USAGE')
    FROM pg_catalog.pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'";

/// Selects the statements that revoke and grant again what the role's new objects would get unasked.
const DEFAULT_PRIVILEGES: &str = include_str!("default_privileges.sql");

/// What a database had before a restore went into it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct PreparedDatabase {
    pub(crate) owner: String,
    pub(crate) locale: LocaleFacts,
    /// The schema of each extension.
    extensions: BTreeMap<String, String>,
    /// The schemas, each with whether the restoring role may alter it.
    schemas: BTreeMap<String, bool>,
    /// The schemas that belong to the provider's services.
    pub(crate) provider_schemas: BTreeSet<String>,
    publications: BTreeSet<String>,
    /// The statements that revoke the restoring role's default privileges. They would open the restored
    /// tables to roles that the source kept out.
    pub(super) revoke_defaults: String,
    /// The statements that grant them again.
    pub(super) grant_defaults: String,
}

impl PreparedDatabase {
    /// Describes the session's database, whatever else it contains.
    pub(crate) async fn read(session: &Session) -> Result<Self, Fault> {
        let facts = DatabaseFacts::capture(session).await?;
        let extensions = facts.extensions.into_iter();
        let publications = query_rows(
            session,
            CONTEXT,
            "SELECT pubname FROM pg_catalog.pg_publication",
        )
        .await?;
        let defaults = query_rows(session, CONTEXT, DEFAULT_PRIVILEGES).await?;
        let mut prepared = Self {
            owner: facts.owner,
            locale: facts.locale,
            extensions: extensions
                .map(|extension| (extension.name, extension.schema))
                .collect(),
            schemas: BTreeMap::new(),
            provider_schemas: BTreeSet::new(),
            publications: publications.iter().map(|row| row.text(0)).collect(),
            revoke_defaults: defaults
                .iter()
                .map(|row| row.text("revoke_statement"))
                .collect(),
            grant_defaults: defaults
                .iter()
                .map(|row| row.text("grant_statement"))
                .collect(),
        };
        let profile = find_profile(session).await?;
        for row in query_rows(session, CONTEXT, SCHEMAS).await? {
            let name = row.text(0);
            if is_staff(profile, &row.text(1)) && name != "public" {
                prepared.provider_schemas.insert(name.clone());
            }
            prepared.schemas.insert(name, row.flag(2));
        }
        Ok(prepared)
    }

    /// Forgets all but the owner and the locale, for a database that was empty when it was claimed.
    pub(super) fn into_empty(mut self) -> Self {
        self.extensions.clear();
        self.schemas.retain(|name, _| name == "public");
        self.publications.clear();
        self.grant_defaults.clear();
        self
    }

    /// Returns whether the database has an object of the user's, or of another restore.
    async fn has_user_objects(&self, session: &Session) -> Result<bool, Fault> {
        if self.schemas.keys().any(|name| name.starts_with(HIDDEN)) {
            return Ok(true);
        }
        // An object without an owner in `pg_shdepend` belongs to the first superuser, whose OID is 10.
        let sql = format!(
            include_str!("object_owners.sql"),
            objects = objects(),
            limit = MAX_PROVIDER_OBJECTS
        );
        let rows = query_rows(session, CONTEXT, &sql).await?;
        let profile = find_profile(session).await?;
        let info = session.info();
        let is_providers = rows.iter().all(|row| {
            let holds_rows = row.flag("holds_rows");
            let schema = row.text("schema");
            let is_of_staff = is_staff(profile, &row.text("owner"));
            if holds_rows {
                let is_listed = profile.has_table(&info.database, &schema, &row.text("name"));
                is_of_staff && (is_listed || self.provider_schemas.contains(&schema))
            } else {
                is_of_staff || row.flag("is_of_superuser") && !info.superuser
            }
        });
        Ok(!is_providers || rows.len() > MAX_PROVIDER_OBJECTS)
    }

    /// Returns whether a restore can remove the schema `public`, or its comment.
    pub(crate) fn may_drop_public(&self) -> bool {
        let has_extension = self.extensions.values().any(|schema| schema == "public");
        self.schemas.get("public") != Some(&false) && !has_extension
    }

    /// Keeps an archive from creating what the database has. Returns what stands in the way.
    pub(crate) fn remove_from_archive(
        &self,
        archive: &mut Archive,
        backup: &DatabaseFacts,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut gone: BTreeSet<EntryId> = BTreeSet::new();
        let mut foreign_schemas: BTreeSet<EntryId> = BTreeSet::new();
        for entry in &archive.entries {
            match entry.kind() {
                // TimescaleDB's entry tells the restore when to enter its special mode.
                Kind::Extension if entry.name != "timescaledb" => {
                    let Some(present) = self.extensions.get(&entry.name) else {
                        continue;
                    };
                    let original = backup
                        .extensions
                        .iter()
                        .find(|extension| extension.name == entry.name);
                    let expected = original.map_or(present, |extension| &extension.schema);
                    findings.push(describe_extension(archive, entry, present, expected));
                    gone.insert(entry.id);
                }
                Kind::Schema if self.schemas.get(&entry.name) == Some(&false) => {
                    foreign_schemas.insert(entry.id);
                }
                _ if entry.label == "PUBLICATION" && self.publications.contains(&entry.name) => {
                    gone.insert(entry.id);
                }
                _ => {}
            }
        }
        archive.remove(&gone);
        archive.entries.retain(|entry| {
            entry.kind() != Kind::Remark
                || !entry
                    .needs
                    .iter()
                    .any(|need| foreign_schemas.contains(need))
        });
        for entry in &mut archive.entries {
            if entry.kind() == Kind::Schema && self.schemas.contains_key(&entry.name) {
                "-- The schema exists.".clone_into(&mut entry.definition);
                if foreign_schemas.contains(&entry.id) {
                    entry.owner = None;
                }
            }
        }
        findings
    }
}

/// No provider puts more objects than this into a database.
const MAX_PROVIDER_OBJECTS: usize = 2000;

/// Returns the profile of the session's server. All of a superuser's server is the user's.
async fn find_profile(session: &Session) -> Result<&'static Profile, Fault> {
    if session.info().superuser {
        return Ok(Provider::Own.profile());
    }
    Ok(Provider::find(session).await?.profile())
}

fn is_staff(profile: &Profile, role: &str) -> bool {
    profile.roles.has(role) && !profile.admin_groups.has(role)
}

/// Describes an extension that the database has in the schema `present`.
fn describe_extension(
    archive: &Archive,
    extension: &Entry,
    present: &str,
    expected: &str,
) -> Finding {
    let object = extension.display_name();
    if present == expected {
        return Finding::remark(object, "the existing one is used");
    }
    let place = format!(
        "the database has it in schema {}, and the backup in {}",
        present.escape_debug(),
        expected.escape_debug()
    );
    let is_needed = archive
        .entries
        .iter()
        .any(|entry| entry.kind() != Kind::Remark && entry.needs.contains(&extension.id));
    if extension.name == "pg_stat_statements" && !is_needed {
        return Finding::changed(object, place);
    }
    if !is_needed {
        // Nothing records that a query or a function's body calls it.
        let schema = quote(present);
        let remedy = format!(
            "add {schema} to the search_path of the application's roles, and grant them USAGE on it"
        );
        return Finding::missing(object, place).help(remedy);
    }
    let name = quote(&extension.name);
    Finding::blocks(
        object,
        place,
        format!("run DROP EXTENSION {name} there, so that the restore can create it"),
    )
}

impl RestoreServer {
    /// Describes an existing database, if it belongs to the role and has no object of the user's.
    ///
    /// # Errors
    /// Transient errors.
    pub(crate) async fn find_prepared(
        &self,
        database: &str,
    ) -> Result<Option<PreparedDatabase>, Fault> {
        let inspecting = async {
            let session = self.local_session(database).await?;
            let sql = "SELECT FROM pg_catalog.pg_database
                WHERE datname = pg_catalog.current_database() AND pg_catalog.pg_has_role(datdba, 'USAGE')";
            if query_rows(&session, CONTEXT, sql).await?.is_empty() {
                return Ok(None);
            }
            let prepared = PreparedDatabase::read(&session).await?;
            let is_used = prepared.has_user_objects(&session).await?;
            Ok::<_, Fault>((!is_used).then_some(prepared))
        };
        match Box::pin(inspecting).await {
            Err(fault) if !fault.is_retryable() => Ok(None),
            inspected => inspected,
        }
    }

    /// Returns whether a restore may go into an existing database, or take its name.
    ///
    /// # Errors
    /// Transient errors.
    pub async fn may_receive(&self, database: &str) -> Result<bool, Fault> {
        Ok(self.find_prepared(database).await?.is_some() || self.is_vacant(database).await?)
    }
}
