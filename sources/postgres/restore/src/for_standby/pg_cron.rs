//! Leaves pg_cron out of a standby's restore, and checks that the promotion can add it.

use holdfast_postgres_schema::{Archive, EntryId, Kind};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::layout::{Handling, Layout, WholeReason};
use holdfast_postgres_server::session::sql_state;
use holdfast_postgres_server::text_row::run;
use holdfast_source::LoggedRestore;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use tokio_postgres::error::SqlState;

use crate::destination::fallbacks::reason;
use crate::select::SelectedDatabase;
use crate::select::skipped_objects::{CRON_SCHEMA, PG_CRON, find_cron_entries};
use crate::{Finding, RestoreServer, try_in_savepoint};

const CONTEXT: &str = "cannot move the jobs of pg_cron";

/// Returns the entries that a standby lacks because they need pg_cron.
pub fn find_job_entries(archive: &Archive) -> BTreeSet<EntryId> {
    let mut entries = archive.entries.iter();
    if entries.any(|entry| entry.kind() == Kind::Extension && entry.name == PG_CRON) {
        find_cron_entries(archive)
    } else {
        BTreeSet::new()
    }
}

/// Whether a database has pg_cron.
pub fn has_extension(database: &SelectedDatabase) -> Result<bool, Fault> {
    let mut extensions = database.newest()?.catalog.facts.extensions.iter();
    Ok(extensions.any(|extension| extension.name == PG_CRON))
}

fn is_table_of_extension(layout: &Layout) -> bool {
    layout.schema == CRON_SCHEMA
        && layout.handling == Handling::Whole(WholeReason::ExtensionConfiguration)
}

/// Takes the extension's tables out of those that a standby has.
pub(crate) fn set_job_tables_apart(database: &mut SelectedDatabase) -> Result<(), Fault> {
    if has_extension(database)? {
        let relations = &mut database.state.relations;
        let apart = relations.extract_if(.., |relation| is_table_of_extension(&relation.layout));
        database.job_tables = apart.collect();
    }
    Ok(())
}

/// Returns a finding if the server cannot give the database its jobs. That blocks a new standby, but no promotion.
pub(crate) async fn check_job_scheduler(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
) -> Result<Option<Finding>, Fault> {
    if !restore.purpose.is_of_standby() || !has_extension(database)? {
        return Ok(None);
    }
    let Some((why, help)) = find_obstacle(server, &database.name).await? else {
        return Ok(None);
    };
    let object = format!("extension {PG_CRON}");
    Ok(Some(if restore.purpose.promotion().is_some() {
        Finding::refused(object, why).help(help)
    } else {
        Finding::blocks(object, why, help)
    }))
}

/// Tries the extension in another database, and returns the obstacle with the way out. The server checks the role
/// first, and then names the only database that can have it. Not every role may read that setting.
async fn find_obstacle(
    server: &RestoreServer,
    name: &str,
) -> Result<Option<(String, String)>, Fault> {
    let session = server.maintenance().await?;
    run(
        &session,
        CONTEXT,
        "BEGIN; SET LOCAL search_path = pg_catalog",
    )
    .await?;
    let tried =
        try_in_savepoint(&session, CONTEXT, "CREATE EXTENSION IF NOT EXISTS pg_cron").await?;
    run(&session, CONTEXT, "ROLLBACK").await?;
    let set_up = format!(
        "on the standby's server, install pg_cron, add it to shared_preload_libraries, set cron.database_name = {}, and restart",
        literal(name)
    );
    let home = match &tried {
        None => session.info().database.as_str(),
        Some(fault) if sql_state(fault) == Some(SqlState::INSUFFICIENT_PRIVILEGE.code()) => {
            let help = "keep the standby as a role that may create pg_cron: a superuser, or the provider's admin";
            return Ok(Some((reason(CONTEXT, fault), help.to_owned())));
        }
        Some(fault) => match find_home(&fault.message, name) {
            Some(home) => home,
            None => return Ok(Some((reason(CONTEXT, fault), set_up))),
        },
    };
    let why = format!(
        "the server can only have it in database {}",
        home.escape_debug()
    );
    Ok((home != name).then_some((why, set_up)))
}

/// Returns the database that the extension's refusal names. The extension does not translate that text.
fn find_home<'a>(message: &'a str, expected: &'a str) -> Option<&'a str> {
    let (_, rest) = message.split_once("can only create extension in database ")?;
    match rest.strip_prefix(expected) {
        Some(end) if end.is_empty() || end.starts_with([' ', '\n', ':', ';']) => Some(expected),
        _ => rest.split([' ', '\n', ':', ';']).next(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_the_extension_names_its_database() {
        let refusal = |end: &str| format!("cannot: can only create extension in database {end}");
        for (message, expected, home) in [
            (refusal("shop"), "shop", Some("shop")),
            (
                refusal("shop (Jobs must be scheduled)"),
                "shop",
                Some("shop"),
            ),
            (refusal("my shop"), "my shop", Some("my shop")),
            (refusal("shop2"), "shop", Some("shop2")),
            (refusal("postgres: Jobs"), "shop", Some("postgres")),
            (
                "unrecognized configuration parameter".to_owned(),
                "shop",
                None,
            ),
        ] {
            assert_eq!(find_home(&message, expected), home, "{message}");
        }
    }
}
