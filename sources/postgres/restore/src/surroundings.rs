//! Finds what an application notices of a new database, although its definitions and rows are equal.
//!
//! Drivers remember the numbers of types, tables may hold transaction ids, and only an extension's owner can update it.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{TextRow, query_rows};
use holdfast_types::Fault;
use std::collections::BTreeMap;

/// A name may have no form in the session's encoding. That costs only the note.
async fn ask(session: &Session, sql: &str) -> Result<Vec<TextRow>, Fault> {
    let asking = query_rows(session, "cannot inspect the new database", sql);
    Ok(session.attempt(asking).await?.unwrap_or_default())
}

/// Returns the number of each type that a column has, and that is not built in.
pub async fn read_type_numbers(session: &Session) -> Result<BTreeMap<String, Oid>, Fault> {
    let rows = ask(session, include_str!("surroundings/column_types.sql")).await?;
    let numbers = rows
        .iter()
        .map(|row| Ok((row.text("name"), row.oid("oid")?)));
    numbers.collect()
}

pub fn describe_renumbered_types(names: &[&String]) -> String {
    format!(
        "these types get other numbers, which drivers remember until the application restarts: {}",
        list(names)
    )
}

/// Lists the columns that hold transaction ids, by their type or by their default.
pub async fn list_transaction_columns(session: &Session) -> Result<Vec<String>, Fault> {
    let rows = ask(
        session,
        include_str!("surroundings/transaction_columns.sql"),
    )
    .await?;
    Ok(rows.iter().map(|row| row.text("name")).collect())
}

/// Describes the extensions that their owner at the source cannot update or drop here.
pub(crate) async fn describe_extension_owners(
    session: &Session,
    facts: &DatabaseFacts,
) -> Result<Option<String>, Fault> {
    let mut lost = Vec::new();
    for extension in &facts.extensions {
        let Some(owner) = &extension.owner else {
            continue;
        };
        let sql = format!(
            "SELECT FROM pg_catalog.pg_extension, pg_catalog.pg_roles r WHERE extname = {} AND rolname = {} \
             AND NOT pg_catalog.pg_has_role(r.oid, extowner, 'USAGE')",
            literal(&extension.name),
            literal(owner)
        );
        if !ask(session, &sql).await?.is_empty() {
            lost.push(format!("{} (of {owner})", extension.name));
        }
    }
    Ok((!lost.is_empty()).then(|| {
        format!(
            "these extensions have another owner, so a migration cannot update or drop them: {}",
            list(&lost)
        )
    }))
}

/// Returns the notes about a database that an application is going to use.
pub async fn list_notes(
    session: &Session,
    facts: &DatabaseFacts,
    has_owners: bool,
) -> Result<Vec<String>, Fault> {
    let mut notes = Vec::new();
    let types = read_type_numbers(session).await?;
    if !types.is_empty() {
        let names: Vec<&String> = types.keys().collect();
        notes.push(describe_renumbered_types(&names));
    }
    let columns = list_transaction_columns(session).await?;
    if !columns.is_empty() {
        notes.push(format!(
            "these columns hold transaction ids of the server that was backed up; on another server they may lie in the \
             future, so that a reader of an outbox misses rows: {}",
            list(&columns)
        ));
    }
    if has_owners {
        notes.extend(describe_extension_owners(session, facts).await?);
    }
    if is_read_only(facts) {
        notes.push(
            "it is read-only, as its source was; ALTER DATABASE … RESET default_transaction_read_only allows writes"
                .to_owned(),
        );
    }
    Ok(notes)
}

fn is_read_only(facts: &DatabaseFacts) -> bool {
    facts.settings.iter().any(|(role, setting)| {
        role.is_none()
            && setting.name == "default_transaction_read_only"
            && ["on", "true", "yes", "1"].contains(&setting.value.to_lowercase().as_str())
    })
}
