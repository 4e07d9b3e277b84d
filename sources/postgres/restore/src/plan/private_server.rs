//! Fits a restore test and its new, private server to each other.
//!
//! The server gets the backup's roles. The test does without a locale or an extension that the machine lacks, and
//! says so, unless a table needs the extension.

use holdfast_postgres_schema::{Archive, Clause, Entry, Kind};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, count_of};
use std::collections::BTreeSet;

use super::definitions::read_definitions;
use super::target_facts::TargetFacts;
use super::trial::refusals;
use crate::RestoreServer;
use crate::load::absent_tables::is_of_extension;
use crate::provider_share::SourceServer;
use crate::resources::Resources;
use crate::select::SelectedDatabase;

/// Does the work of [`crate::Restorer::prepare_private_server`].
pub(crate) async fn prepare(
    resources: &Resources,
    restore: &LoggedRestore,
    layer_reader: &dyn LayerReader,
) -> Result<Option<Fault>, Fault> {
    let server = &resources.server;
    let selecting = resources.selector.select(restore, None, layer_reader);
    let mut selection = Box::pin(selecting).await?;
    let session = server.maintenance().await?;
    create_roles(&session, &selection.source(), layer_reader).await?;
    let mut target = TargetFacts::read(&session).await?;
    drop(session);
    for database in &mut selection.databases {
        let reading = read_definitions(server, restore, database, &target, layer_reader);
        let archive = Box::pin(reading).await?.subset;
        let mut lack = fit_locales(server, restore, database, &archive, &mut target).await?;
        if lack.is_none() {
            lack = fit_extensions(server, restore, database, &archive).await?;
        }
        if let Some(lack) = lack {
            let name = database.name.escape_debug();
            return Ok(Some(lack.context(format_args!("database {name}"))));
        }
    }
    resources.selector.keep(restore.job, selection);
    Ok(None)
}

/// Creates the backup's roles and memberships. None of the roles can log in.
async fn create_roles(
    session: &Session,
    source: &SourceServer,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let share = source.find_share(true, layer_reader).await?;
    let mut statements = Vec::new();
    for role in &source.globals.roles {
        if !share.has_role(&role.name) || share.profile().application_roles.has(&role.name) {
            let superuser = if role.superuser { " SUPERUSER" } else { "" };
            let inherit = if role.inherit { "" } else { " NOINHERIT" };
            let name = quote(&role.name);
            statements.push(format!("CREATE ROLE {name}{superuser}{inherit}"));
        }
    }
    for grant in &source.globals.memberships {
        if grant.gives_access() {
            let (group, member) = (quote(&grant.group), quote(&grant.member));
            statements.push(format!("GRANT {group} TO {member}"));
        }
    }
    for sql in statements {
        match run(session, "cannot create roles", &sql).await {
            // The server has the role already, or a membership names one of the provider's.
            Err(fault) if !fault.is_retryable() => {}
            created => created?,
        }
    }
    Ok(())
}

/// Gives a database the locale C if the machine lacks its own. Returns what the server lacks beyond that.
async fn fit_locales(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &mut SelectedDatabase,
    archive: &Archive,
    target: &mut TargetFacts,
) -> Result<Option<Fault>, Fault> {
    let Some(placement) = database.placement.get_mut() else {
        return Ok(None);
    };
    let locale = &mut placement.facts.locale;
    let is_of_icu = |entry: &Entry| entry.has_clause(Clause::IcuProvider);
    if !target.has_icu && (locale.provider == 'i' || archive.entries.iter().any(is_of_icu)) {
        let lack = Fault::unsupported("this machine's PostgreSQL was built without ICU");
        return Ok(Some(lack.hint("name another build with --pg-tools")));
    }
    let of_collations = || archive.entries.iter().filter_map(Entry::find_libc_locale);
    let mut names = vec![locale.collate.clone(), locale.ctype.clone()];
    names.extend(of_collations());
    target.try_locales(server, names).await?;
    if let Some(name) = of_collations().find(|name| !target.knows_locale(name)) {
        let message = format!("this machine has no locale {}", name.escape_debug());
        return Ok(Some(Fault::unsupported(message).hint("install it")));
    }
    for name in [&mut locale.collate, &mut locale.ctype] {
        if !target.knows_locale(name) {
            restore.notes.add(format!(
                "not tested: locale {}, which the worker's machine lacks; the test uses C",
                name.escape_debug()
            ));
            "C".clone_into(name);
        }
    }
    Ok(None)
}

/// Skips the extensions that the server cannot create, and their dependents. Returns the error for one that rows need.
async fn fit_extensions(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &mut SelectedDatabase,
    archive: &Archive,
) -> Result<Option<Fault>, Fault> {
    let vital = archive.vital();
    let entries = || archive.entries.iter();
    for extension in entries().filter(|entry| entry.kind() == Kind::Extension) {
        let name = quote(&extension.name);
        let trial = format!("CREATE EXTENSION IF NOT EXISTS {name} CASCADE");
        if refusals(server, &[&trial])
            .await?
            .iter()
            .all(Option::is_none)
        {
            continue;
        }
        let installed = &database.newest()?.catalog.facts.extensions;
        let schema = installed.iter().find(|own| own.name == extension.name);
        let schema = schema.map(|own| &own.schema);
        let mut relations = database.state.relations.iter();
        let may_have_rows =
            relations.any(|table| is_of_extension(table) && Some(&table.layout.schema) == schema);
        if vital.contains(&extension.id) || may_have_rows {
            let message = format!("this machine's PostgreSQL cannot create extension {name}");
            return Ok(Some(Fault::unsupported(message).hint("install it")));
        }
        let mut skipped = archive.with_dependents(BTreeSet::from([extension.id]));
        let is_object = |entry: &&Entry| !matches!(entry.kind(), Kind::Rights | Kind::Remark);
        let objects = entries().filter(is_object);
        let dependents = objects.filter(|entry| skipped.contains(&entry.id)).count() - 1;
        // The privileges on an extension's own objects refer to no entry.
        let by_id = archive.by_id();
        let own_rights = entries().filter(|entry| {
            entry.kind() == Kind::Rights
                && entry.schema.as_ref() == schema
                && !entry.needs.iter().any(|need| by_id.contains_key(need))
        });
        skipped.extend(own_rights.map(|entry| entry.id));
        // Nor does a user mapping refer to its server.
        if entries().any(|entry| entry.label == "SERVER" && skipped.contains(&entry.id)) {
            let mappings = entries().filter(|entry| entry.label == "USER MAPPING");
            skipped.extend(mappings.map(|entry| entry.id));
        }
        database.without.entries.extend(skipped);
        restore.notes.add(format!(
            "not tested: extension {name}, which the worker's PostgreSQL cannot create, and {}",
            count_of(dependents, "dependent object")
        ));
    }
    Ok(None)
}
