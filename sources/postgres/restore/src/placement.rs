//! Decides where a whole database is built, and which owner and locale it gets.
//!
//! | the target's database of that name | the restore |
//! |---|---|
//! | is missing, or is empty and has nothing that somebody chose | builds a hidden one, and renames it |
//! | was prepared: by a provider, or with an owner, a locale or extensions | goes into it |
//! | has the user's objects | is refused, unless it is told to replace that database |
//!
//! Once a restore has begun, its hidden database or its claim settles the decision for every worker.

use holdfast_postgres_schema::globals::{DatabaseFacts, GrantedPrivilege, LocaleFacts};
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::Session;
use holdfast_source::RestorePurpose;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::destination::in_place::read_claim;
use crate::destination::prepared::PreparedDatabase;
use crate::plan::OWN_DATABASES;
use crate::plan::needed_roles::is_original;
use crate::provider_share::{ProviderShare, change_owner};
use crate::select::{SelectedDatabase, SelectionStage, TargetDatabase};
use crate::{RestoreName, RestoreServer, TargetFacts};

/// How one database of a backup arrives on the target.
#[derive(Debug)]
pub struct Placement {
    pub(crate) site: BuildPlace,
    /// The properties that the database gets.
    pub facts: DatabaseFacts,
    pub(crate) share: ProviderShare,
    /// The schemas that the source's provider has filled in the target database too.
    pub(crate) provided_schemas: BTreeSet<String>,
}

/// The database in which a restore creates its objects.
#[derive(Debug, Clone)]
pub(crate) enum BuildPlace {
    /// A hidden one, or the live one that receives tables.
    Beside,
    /// The existing one with the final name. `None` if that cannot receive a restore, and the role may
    /// create no other.
    InPlace(Option<Arc<PreparedDatabase>>),
}

impl Placement {
    pub(crate) fn prepared(&self) -> Option<&PreparedDatabase> {
        match &self.site {
            BuildPlace::InPlace(prepared) => prepared.as_deref(),
            BuildPlace::Beside => None,
        }
    }

    /// Describes how the database's owner and locale differ from the backup's.
    pub(crate) fn describe_differences(&self, backup: &DatabaseFacts) -> Vec<String> {
        let mut differences = Vec::new();
        if !sorts_alike(&self.facts.locale, &backup.locale) {
            differences.push(format!(
                "its collation is {}, but the source's is {}: text may sort differently, and the indexes are built for the new order",
                name_collation(&self.facts.locale),
                name_collation(&backup.locale)
            ));
        }
        if self.facts.owner != backup.owner {
            differences.push(format!(
                "its owner is {}, but the source's is {}",
                self.facts.owner.escape_debug(),
                backup.owner.escape_debug()
            ));
        }
        differences
    }
}

fn name_collation(locale: &LocaleFacts) -> &str {
    locale.locale.as_ref().unwrap_or(&locale.collate)
}

/// Compares two locales, in any spelling of their encoding: `en_US.UTF-8`, `en_US.utf8`.
fn sorts_alike(one: &LocaleFacts, other: &LocaleFacts) -> bool {
    let normalise = |locale: &LocaleFacts| {
        [name_collation(locale), &locale.ctype].map(|name| name.replace('-', "").to_lowercase())
    };
    one.provider == other.provider && normalise(one) == normalise(other)
}

/// Returns a database's placement, which is decided once. Without a `maintenance` session, it opens
/// one if it must ask the server.
pub(crate) async fn place_database<'a>(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &'a SelectedDatabase,
    maintenance: Option<&Session>,
    layer_reader: &dyn LayerReader,
) -> Result<&'a Placement, Fault> {
    let deciding = || {
        Box::pin(async move {
            match maintenance {
                Some(session) => {
                    decide_placement(server, restore, database, session, layer_reader).await
                }
                None => {
                    let session = server.maintenance().await?;
                    decide_placement(server, restore, database, &session, layer_reader).await
                }
            }
        })
    };
    database.placement.get_or_try_init(deciding).await
}

async fn decide_placement(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    session: &Session,
    layer_reader: &dyn LayerReader,
) -> Result<Placement, Fault> {
    let target = TargetFacts::read_rights(session).await?;
    let share = database
        .source
        .find_share(target.is_superuser, layer_reader)
        .await?;
    let mut facts = database.newest()?.catalog.facts.clone();
    share.remove_from_database(&mut facts, &target);
    let is_new = matches!(database.into, TargetDatabase::New(_))
        && restore.purpose == RestorePurpose::Restore;
    if database.mask.is_some() && (restore.options.replace || !is_new) {
        refuse_original(session, database).await?;
    }
    let mut site = BuildPlace::Beside;
    if is_new {
        site = choose_site(server, restore, database, &facts, &target, session).await?;
    }
    let mut provided_schemas = BTreeSet::new();
    match &site {
        BuildPlace::InPlace(Some(prepared)) => {
            adopt_properties(&mut facts, prepared, &database.name, &target);
            if share.provider == target.provider {
                provided_schemas.clone_from(&prepared.provider_schemas);
            }
        }
        BuildPlace::Beside if is_new && restore.options.replace => {
            if !restore.options.rights.owners {
                facts
                    .settings
                    .retain(|(role, _)| role.as_ref().is_none_or(|role| *role == target.role));
            }
            if !restore.options.rights.grants {
                facts.grants = None;
            }
            if let Some(replaced) = read_facts(server, &database.name).await? {
                check_owner_stays(restore, &replaced, &target)?;
                if !restore.options.rights.grants || database.mask.is_some() {
                    facts.grants = replaced.grants;
                }
                if replaced.locale.encoding == facts.locale.encoding {
                    facts.locale = replaced.locale;
                }
                if database.mask.is_some() {
                    facts.owner = replaced.owner;
                    facts.settings = replaced.settings;
                    facts.connection_limit = replaced.connection_limit;
                }
            }
        }
        BuildPlace::Beside | BuildPlace::InPlace(None) => {}
    }
    Ok(Placement {
        site,
        facts,
        share,
        provided_schemas,
    })
}

async fn choose_site(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    facts: &DatabaseFacts,
    target: &TargetFacts,
    session: &Session,
) -> Result<BuildPlace, Fault> {
    let name = database.name.as_str();
    let hidden = RestoreName::new(restore.job, database.number);
    let elsewhere = if target.may_create_databases {
        BuildPlace::Beside
    } else {
        BuildPlace::InPlace(None)
    };
    if server.has_database(session, hidden.database()).await? {
        return Ok(BuildPlace::Beside);
    }
    if !server.has_database(session, name).await?
        || matches!(database.stage, SelectionStage::First(_))
    {
        return Ok(elsewhere);
    }
    if let Some(claimed) = read_claim(server, name, &hidden).await? {
        return Ok(BuildPlace::InPlace(Some(Arc::new(claimed))));
    }
    let is_vacant = server.is_vacant(name).await?;
    let prepared = match server.find_prepared(name).await? {
        Some(prepared) => prepared,
        // The database has only the objects of the server's template.
        None if is_vacant && !target.may_create_databases => {
            PreparedDatabase::read(&server.local_session(name).await?).await?
        }
        None => return Ok(elsewhere),
    };
    // A provider keeps records of its databases, and may stay connected to one.
    let is_managed = target.provider != Provider::Own;
    let has_own_owner = prepared.owner != target.role && prepared.owner != facts.owner;
    let is_chosen = !OWN_DATABASES.contains(&name)
        && (has_own_owner || !sorts_alike(&prepared.locale, &facts.locale));
    let takes_rows = prepared.locale.encoding == facts.locale.encoding;
    if is_vacant && target.may_create_databases && !(takes_rows && (is_managed || is_chosen)) {
        return Ok(BuildPlace::Beside);
    }
    Ok(BuildPlace::InPlace(Some(Arc::new(prepared))))
}

/// Keeps masked rows out of the database that was backed up.
async fn refuse_original(session: &Session, database: &SelectedDatabase) -> Result<(), Fault> {
    if !is_original(session, &database.newest()?.catalog, &database.name).await? {
        return Ok(());
    }
    let name = database.name.escape_debug();
    let message =
        format!("database {name} is the one that was backed up, so masked rows must not go there");
    Err(Fault::precondition(message).hint("restore to another server, or under another name"))
}

/// Reads the properties of a database, if the role can enter it.
async fn read_facts(
    server: &RestoreServer,
    database: &str,
) -> Result<Option<DatabaseFacts>, Fault> {
    match server.local_session(database).await {
        Ok(session) => Ok(Some(DatabaseFacts::capture(&session).await?)),
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(_) => Ok(None),
    }
}

/// Refuses a replacement without owners that would take a database from the role that uses it.
fn check_owner_stays(
    restore: &LoggedRestore,
    replaced: &DatabaseFacts,
    target: &TargetFacts,
) -> Result<(), Fault> {
    let owner = &replaced.owner;
    if restore.options.rights.owners
        || *owner == target.role
        || target.provider.profile().roles.has(owner)
    {
        return Ok(());
    }
    let owner = owner.escape_debug();
    let message = format!(
        "database {} belongs to role {owner}, but without owners everything in the new one would belong to {}",
        replaced.name.escape_debug(),
        target.role.escape_debug()
    );
    Err(Fault::precondition(message).hint(format!(
        "restore as role {owner}, which then needs CREATEDB"
    )))
}

/// Gives `facts` the properties that a prepared database keeps. Its owner stays, unless that is only
/// the restoring role that happened to create it.
fn adopt_properties(
    facts: &mut DatabaseFacts,
    prepared: &PreparedDatabase,
    name: &str,
    target: &TargetFacts,
) {
    if prepared.owner != target.role || OWN_DATABASES.contains(&name) {
        change_owner(facts, &prepared.owner);
    }
    let profile = target.provider.profile();
    if profile.service_database == Some(name)
        && let Some(grants) = &mut facts.grants
    {
        // The provider's services connect as `PUBLIC`, which the source may have shut out.
        let services = target
            .roles
            .iter()
            .filter(|role| profile.roles.has(role) && !profile.application_roles.has(role));
        for service in services {
            grants.extend(["CONNECT", "TEMPORARY"].map(|right| GrantedPrivilege {
                grantee: Some(service.clone()),
                right: right.to_owned(),
                grantable: false,
            }));
        }
    }
    // Another encoding is refused later, by name.
    if prepared.locale.encoding == facts.locale.encoding {
        facts.locale.clone_from(&prepared.locale);
    }
    if !prepared.may_drop_public() {
        facts.has_public = true;
        facts.has_public_comment = true;
    }
}
