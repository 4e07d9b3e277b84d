//! Plans the outcome for a database and all its objects.

use super::objects::{doubt, finding};
use super::target_facts::TargetFacts;
use super::trial::{TrialOutcome, try_objects, try_properties};
use super::{Finding, MISSING_ROLE, PlanLevel};
use crate::RestoreServer;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_schema::{Archive, Entry, EntryId, PlanOptions};
use holdfast_types::Fault;
use std::collections::BTreeSet;

/// The maximum length of a name that PostgreSQL does not truncate, in bytes.
const LONGEST_NAME: usize = 63;

/// A database that is restored onto a server.
#[derive(Debug, Clone, Copy)]
pub struct RestoredDatabase<'a> {
    /// The database that was backed up.
    pub facts: &'a DatabaseFacts,
    /// The schema objects to create.
    pub archive: &'a Archive,
    /// The database's name on the target.
    pub name: &'a str,
    /// The options for creating the schema.
    pub options: &'a PlanOptions,
    /// The target server's capabilities.
    pub target: &'a TargetFacts,
}

impl RestoredDatabase<'_> {
    /// Returns the findings for a new database and each object in it. Checks that need the server
    /// are tried there and rolled back. `place` describes anything special about the destination.
    ///
    /// # Errors
    /// Any server error other than a rejection.
    pub async fn findings(
        &self,
        server: &RestoreServer,
        place: Option<String>,
    ) -> Result<Vec<Finding>, Fault> {
        let target = &self.read_locales(server).await?;
        let database = RestoredDatabase { target, ..*self };
        let mut findings = database.of_database(place);
        findings.extend(database.of_objects(server, &self.archive.vital()).await?);
        findings.extend(self.of_settings(server).await?);
        // A restore test does not apply the database's properties.
        if !self.options.is_test {
            findings.extend(try_properties(server, self).await?);
        }
        Ok(findings)
    }

    /// Returns the target's facts with the locales that the database needs and the server has.
    pub(super) async fn read_locales(&self, server: &RestoreServer) -> Result<TargetFacts, Fault> {
        let locale = &self.facts.locale;
        let mut names = vec![locale.collate.clone(), locale.ctype.clone()];
        names.extend(
            self.archive
                .entries
                .iter()
                .filter_map(Entry::find_libc_locale),
        );
        let mut target = self.target.clone();
        target.try_locales(server, names).await?;
        Ok(target)
    }

    /// Returns the database's name as it appears in findings.
    fn object(&self) -> String {
        format!("database {}", self.name.escape_debug())
    }

    /// Returns a blocking finding if the server is older than the backup's.
    pub(super) fn of_version(&self) -> Option<Finding> {
        let now = self.target.major;
        let was = self.facts.server_major;
        let why = format!("the server is PostgreSQL {now}, but the backup is from {was}");
        let help = "restore into the same or a newer major version";
        (now < was).then(|| Finding::blocks(self.object(), why, help))
    }

    fn of_database(&self, place: Option<String>) -> Vec<Finding> {
        let object = self.object();
        let mut blocking: Vec<Finding> = self.of_version().into_iter().collect();
        let mut block = |why: String, help: &str| {
            blocking.push(Finding::blocks(object.as_str(), why, help));
        };
        if self.name.is_empty() || self.name.len() > LONGEST_NAME {
            let why = format!("its name must have 1 to {LONGEST_NAME} bytes");
            block(why, "choose another name");
        }
        if self.options.is_test && !self.target.may_create_databases {
            let why = "the role may not create the scratch database".to_owned();
            block(why, "ALTER ROLE … CREATEDB, or use another scratch source");
        }
        // A role that may not create databases restores into an existing one, which already has a
        // locale.
        if self.target.may_create_databases
            && let Some((why, help)) = self.locale_objection()
        {
            block(why, help);
        }
        let owner = self.facts.owner.escape_debug();
        let lacks_owner = self.options.owners && !self.target.roles.contains(&self.facts.owner);
        if lacks_owner && !self.options.skip_missing_roles {
            block(format!("its owner {owner} does not exist"), MISSING_ROLE);
        }
        if !blocking.is_empty() {
            return blocking;
        }
        let mut differences: Vec<String> = place.into_iter().collect();
        if lacks_owner {
            differences.push(format!(
                "its owner {owner} does not exist: the restoring role will own it"
            ));
        }
        differences.extend(self.target.without_tablespace(&self.facts.tablespace));
        vec![if differences.is_empty() {
            Finding::restored(object)
        } else {
            Finding::changed(object, differences.join("; "))
        }]
    }

    fn locale_objection(&self) -> Option<(String, &'static str)> {
        let locale = &self.facts.locale;
        if locale.provider == 'i' && !self.target.has_icu {
            let why = "the server was built without ICU".to_owned();
            return Some((
                why,
                "create the database there with the locale to use, or restore into a server with ICU",
            ));
        }
        let mut names = [&locale.collate, &locale.ctype].into_iter();
        let unknown = names.find(|name| !self.target.knows_locale(name))?;
        (locale.provider == 'c').then(|| {
            (
                format!("the server has no locale {}", unknown.escape_debug()),
                "create the database there with the locale to use, and restore into it; or install the locale on the server and restart it",
            )
        })
    }

    /// Returns the findings for every schema object. The restore is blocked if a `vital` object
    /// cannot be created.
    pub(super) async fn of_objects(
        &self,
        server: &RestoreServer,
        vital: &BTreeSet<EntryId>,
    ) -> Result<Vec<Finding>, Fault> {
        let entries = &self.archive.entries;
        let doubtful = entries.iter();
        let doubtful = doubtful.filter(|entry| doubt(entry, self.target).is_some());
        let doubtful: Vec<&Entry> = if self.options.is_test {
            Vec::new()
        } else {
            doubtful.collect()
        };
        let answers = try_objects(server, self.target, &doubtful).await?;
        let refused = answers
            .iter()
            .filter(|(_, outcome)| matches!(outcome, TrialOutcome::Refused(_)));
        let refused = refused.map(|(id, _)| *id).filter(|id| !vital.contains(id));
        let refused: BTreeSet<EntryId> = refused.collect();
        let missing = if refused.is_empty() {
            BTreeSet::new()
        } else {
            self.archive.with_dependents(refused.clone())
        };
        let findings = entries.iter().filter_map(|entry| {
            let found = finding(self, entry, vital.contains(&entry.id), &answers)?;
            let is_dependent = missing.contains(&entry.id) && !refused.contains(&entry.id);
            Some(match found.level {
                PlanLevel::Blocks => found,
                _ if is_dependent => {
                    Finding::refused(found.object, "it depends on a missing object")
                }
                _ => found,
            })
        });
        Ok(findings.collect())
    }
}
