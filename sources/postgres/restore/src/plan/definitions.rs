//! Derives the schema to restore from the backup's, given the options and the target's version and
//! roles.

use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_schema::{
    Archive, Clause, Entry, EntryId, Kind, Lookups, MaterializedView, Plan, PlanOptions,
};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::provider::Provider;
use holdfast_source::RestorePurpose;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, RestoreOptions};
use std::collections::{BTreeMap, BTreeSet};

use super::list_in_notes;
use super::objects::doubt;
use crate::placement::place_database;
use crate::select::secrets;
use crate::select::{SelectedDatabase, TargetDatabase};
use crate::{
    Finding, RestoreServer, TargetFacts, join_names, keep_rights, limit_rights, spare_missing_roles,
};

/// A database's definitions.
pub struct DatabaseSchema {
    /// All definitions, as in the backup.
    pub archive: Archive,
    /// The definitions to create, after adjustments.
    pub subset: Archive,
    pub options: PlanOptions,
    /// The differences that the options cause.
    pub(super) differences: Vec<Finding>,
}

impl DatabaseSchema {
    /// Returns the steps that create the definitions.
    pub fn steps(&self) -> Plan {
        Plan::of(&self.subset, &self.options)
    }

    /// Keeps the materialised views that are among the definitions.
    pub(crate) fn keep_created(&self, views: &mut Vec<MaterializedView>) {
        let made = self.subset.entries.iter();
        let made = made.filter(|entry| entry.kind() == Kind::MaterializedView);
        let made: BTreeSet<_> = made
            .map(|entry| (entry.schema.as_deref(), &entry.name))
            .collect();
        views.retain(|view| made.contains(&(Some(view.schema.as_str()), &view.name)));
    }
}

/// Reads a database's definitions and applies the options. The same backup, options and roles
/// yield the same steps on any worker.
pub async fn read_definitions(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    target: &TargetFacts,
    layer_reader: &dyn LayerReader,
) -> Result<DatabaseSchema, Fault> {
    let newest = database.newest()?;
    let options = &restore.options;
    let is_test = restore.purpose.is_test();
    let bytes = layer_reader
        .blob(newest.layer, &newest.catalog.schema)
        .await?;
    let archive = Archive::parse(&bytes)?;
    let placement = place_database(server, restore, database, None, layer_reader).await?;
    let chosen = database.chosen();
    let (mut made, mut differences) = select_definitions(archive.clone(), database, options)?;
    // The end of the restore gives the slots back, unless the original still uses them.
    if restore.purpose == RestorePurpose::Restore {
        made.entries.iter_mut().for_each(Entry::remove_slot);
    }
    if let (Some(chosen), TargetDatabase::Existing(_)) = (&chosen, &database.into) {
        // Tables that exist only temporarily need no owner.
        let own = made.own(chosen);
        let others = made
            .entries
            .iter_mut()
            .filter(|entry| !own.contains(&entry.id));
        for entry in others {
            entry.owner = None;
        }
    }
    differences.extend(placement.share.remove_from_archive(
        &mut made,
        &placement.provided_schemas,
        target,
    ));
    differences.extend(placement.share.describe_former_admins(&made, target));
    differences.extend(remove_forbidden(&mut made, options, target));
    if is_test {
        differences.extend(remove_foreign_servers(&mut made, target));
    }
    if database.mask.is_some() {
        differences.extend(remove_unneeded(&mut made, target));
    }
    if let Some(prepared) = placement.prepared() {
        differences.extend(prepared.remove_from_archive(&mut made, &newest.catalog.facts));
    }
    if restore.options.replace && !options.rights.owners && !target.is_superuser {
        differences.extend(find_closed_tables(&made, target));
    }
    let exists = |role: &str| target.roles.contains(role);
    keep_rights(&mut made, newest.catalog.facts.server_major, target.major);
    let missing_roles = limit_rights(&mut made, options.rights.grants, exists);
    if !missing_roles.is_empty() {
        let roles = join_names(&missing_roles);
        let how = format!("left out for roles that do not exist: {roles}");
        differences.push(Finding::changed("rights", how));
    }
    if options.rights.skip_missing_roles {
        let spared = spare_missing_roles(&mut made, options.rights.owners, exists);
        differences.extend(spared);
    }
    let catalog = &newest.catalog;
    let lookups = Lookups::of(&made, &catalog.facts, catalog.expressions.as_deref());
    let usable = target.tablespaces.iter();
    let usable = usable
        .filter(|(_, is_usable)| **is_usable)
        .map(|(name, _)| name.clone());
    Ok(DatabaseSchema {
        archive,
        subset: made,
        options: PlanOptions {
            lookups,
            owners: options.rights.owners,
            lends_schemas: !target.is_superuser,
            extension_owners: if options.rights.owners && chosen.is_none() && !is_test {
                list_extension_owners(&catalog.facts)
            } else {
                BTreeMap::new()
            },
            skip_missing_roles: options.rights.skip_missing_roles,
            tablespaces: usable.collect(),
            publications: chosen.is_none(),
            subscriptions: chosen.is_none() && !is_test,
            is_test,
            ..PlanOptions::default()
        },
        differences,
    })
}

/// TimescaleDB is left to the restoring role, because it is created in a mode of its own.
fn list_extension_owners(facts: &DatabaseFacts) -> BTreeMap<String, String> {
    let extensions = facts.extensions.iter();
    let ordinary = extensions.filter(|extension| extension.name != "timescaledb");
    ordinary
        .filter_map(|extension| Some((extension.name.clone(), extension.owner.clone()?)))
        .collect()
}

/// Finds the tables that show their new owner no row, because every policy is for other roles.
fn find_closed_tables(archive: &Archive, target: &TargetFacts) -> Vec<Finding> {
    let is_for_restoring_role = |policy: &Entry| {
        let roles = policy.list_roles();
        roles.is_empty() || roles.iter().any(|role| target.member_of.contains(role))
    };
    let mut findings = Vec::new();
    for table in &archive.entries {
        if table.kind() != Kind::Table || !table.has_clause(Clause::ForcedRowSecurity) {
            continue;
        }
        let mut policies = archive
            .entries
            .iter()
            .filter(|entry| entry.label == "POLICY" && entry.needs.contains(&table.id))
            .peekable();
        if policies.peek().is_some() && !policies.any(is_for_restoring_role) {
            let object = format!("the restoring role's access to {}", table.display_name());
            let finding = Finding::missing(
                object,
                "row security is forced, and each policy is for other roles",
            );
            findings.push(
                finding.help("make the restoring role a member of a role that the policies name"),
            );
        }
    }
    findings
}

/// Removes a restore test's foreign servers and their dependents, if its role can create no wrapper for them. A
/// provider may allow that.
fn remove_foreign_servers(archive: &mut Archive, target: &TargetFacts) -> Option<Finding> {
    if target.is_superuser || target.provider != Provider::Own {
        return None;
    }
    let vital = archive.vital();
    let servers: BTreeSet<EntryId> = (archive.entries.iter())
        .filter(|entry| entry.label == "SERVER" && !vital.contains(&entry.id))
        .map(|entry| entry.id)
        .collect();
    if servers.is_empty() {
        return None;
    }
    archive.remove(&archive.with_dependents(servers));
    // A user mapping does not name its server among its needs.
    archive
        .entries
        .retain(|entry| entry.label != "USER MAPPING");
    let how = "not tested, nor what depends on them: only a superuser may create their wrappers";
    Some(Finding::changed("foreign servers", how))
}

/// Removes from a masked copy what its server or role cannot create, and no table needs.
fn remove_unneeded(archive: &mut Archive, target: &TargetFacts) -> Vec<Finding> {
    let vital = archive.vital();
    let is_unneeded = |entry: &&Entry| {
        let is_optional = match entry.kind() {
            // A provider lets its customers create extensions.
            Kind::Extension => {
                target.provider == Provider::Own
                    || !target.extensions.contains_key(&entry.name)
                    || entry.name.starts_with("pg_stat")
            }
            Kind::Publication | Kind::EventTrigger => true,
            _ => entry.label == "FOREIGN DATA WRAPPER",
        };
        is_optional && !vital.contains(&entry.id) && doubt(entry, target).is_some()
    };
    let unneeded: Vec<&Entry> = archive.entries.iter().filter(is_unneeded).collect();
    let names = unneeded.iter().map(|entry| entry.display_name());
    let findings = list_in_notes(
        "left out with what depends on it, because this role or server cannot create it",
        names,
    );
    let gone = archive.with_dependents(unneeded.iter().map(|entry| entry.id).collect());
    archive.remove(&gone);
    findings
}

/// Removes what only another role may do, and no application misses.
fn remove_forbidden(
    archive: &mut Archive,
    options: &RestoreOptions,
    target: &TargetFacts,
) -> Option<Finding> {
    if target.is_superuser {
        return None;
    }
    // A provider creates such an extension for its customer, and keeps it. It comes with its comment.
    let needs_superuser = |name: &String| {
        target
            .extensions
            .get(name)
            .is_some_and(|extension| extension.needs_superuser)
    };
    let extensions = archive
        .entries
        .iter()
        .filter(|entry| entry.kind() == Kind::Extension && needs_superuser(&entry.name));
    let extensions: BTreeSet<EntryId> = extensions.map(|entry| entry.id).collect();
    let is_forbidden = |entry: &mut Entry| match (entry.label.as_str(), &entry.owner) {
        ("COMMENT", _) => {
            let is_on_extension = entry.needs.iter().any(|need| extensions.contains(need));
            is_on_extension || entry.is_default_comment()
        }
        ("DEFAULT ACL", Some(role)) => {
            !options.rights.owners
                && target.roles.contains(role)
                && !target.member_of.contains(role)
        }
        _ => false,
    };
    let mut strangers = BTreeSet::new();
    for removed in archive.entries.extract_if(.., is_forbidden) {
        if removed.label == "DEFAULT ACL" {
            strangers.extend(removed.owner);
        }
    }
    let how = format!(
        "left out for roles that the restoring role is not a member of: {}",
        join_names(&strangers)
    );
    (!strangers.is_empty() && options.rights.grants)
        .then(|| Finding::changed("default privileges", how))
}

/// Keeps the definitions of what a restore selects. Also returns the differences that this causes.
pub fn select_definitions(
    mut made: Archive,
    database: &SelectedDatabase,
    options: &RestoreOptions,
) -> Result<(Archive, Vec<Finding>), Fault> {
    made.remove(&database.without.entries);
    let mut differences = Vec::new();
    if database.mask.is_some() || database.customer.is_some() {
        differences.extend(secrets::remove_definitions(&mut made));
    }
    if options.skip_missing_foreign_keys
        && let TargetDatabase::New(Some(chosen)) = &database.into
    {
        differences.extend(skip_foreign_keys(&mut made, chosen));
    }
    if let Some(chosen) = &database.chosen() {
        made.detach_partitions(chosen);
        made = made.subset(chosen)?;
        if options.skip_missing_sequence_owners {
            differences.extend(free_sequences(&mut made, chosen));
            made = made.subset(chosen)?;
        }
    }
    Ok((made, differences))
}

/// Leaves out foreign keys to tables that are not restored.
fn skip_foreign_keys(archive: &mut Archive, chosen: &BTreeSet<Oid>) -> Vec<Finding> {
    let others = archive.entries.iter();
    let others: BTreeSet<EntryId> = others
        .filter(|entry| entry.label == "TABLE" && !chosen.contains(&entry.oid))
        .map(|entry| entry.id)
        .collect();
    let tables = archive.entries.iter();
    let tables = tables.filter(|entry| entry.label == "TABLE" && chosen.contains(&entry.oid));
    let tables: BTreeSet<EntryId> = tables.map(|entry| entry.id).collect();
    let skipped = archive.entries.iter();
    let skipped: Vec<&Entry> = skipped
        .filter(|entry| entry.kind() == Kind::ForeignKey)
        .filter(|entry| entry.needs.iter().any(|id| others.contains(id)))
        .collect();
    let reported = skipped
        .iter()
        .filter(|entry| entry.needs.iter().any(|id| tables.contains(id)));
    let how = "left out: it references a table that is not restored";
    let found = reported.map(|entry| Finding::changed(entry.display_name(), how));
    let found = found.collect();
    let ids = skipped.iter().map(|entry| entry.id).collect();
    archive.remove(&ids);
    found
}

/// Detaches sequences from owner tables that are not restored.
fn free_sequences(archive: &mut Archive, chosen: &BTreeSet<Oid>) -> Vec<Finding> {
    let mut cuts: BTreeMap<EntryId, EntryId> = BTreeMap::new();
    let mut found = Vec::new();
    let owners = archive.foreign_owners(chosen);
    for entry in &archive.entries {
        if let Some(owner) = owners.get(&entry.id) {
            let how = format!(
                "it is not owned by any column, because {} is not restored",
                owner.display_name()
            );
            found.push(Finding::changed(entry.display_name(), how));
            cuts.insert(entry.id, owner.id);
        }
    }
    for entry in &mut archive.entries {
        if let Some(owner) = cuts.get(&entry.id) {
            entry.needs.retain(|need| need != owner);
        }
    }
    archive.entries.retain(|entry| {
        let is_cut = entry.needs.iter().any(|need| cuts.contains_key(need));
        !(entry.label == "SEQUENCE OWNED BY" && is_cut)
    });
    found
}
