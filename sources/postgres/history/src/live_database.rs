//! Identifies the live database, and gives a session the settings of the database that was backed up.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

const IDENTITY: &str = "SELECT s.system_identifier, d.oid FROM pg_catalog.pg_control_system() s, pg_catalog.pg_database d
    WHERE d.datname = pg_catalog.current_database()";

/// The settings that decide what a user's literals mean.
const OF_LITERALS: [&str; 6] = [
    "datestyle",
    "default_text_search_config",
    "intervalstyle",
    "lc_monetary",
    "timezone",
    "timezone_abbreviations",
];

/// A database of a server.
#[derive(Clone, Copy)]
pub struct LiveDatabase<'a> {
    pub server: &'a Dsn,
    pub name: &'a str,
}

/// Returns whether the session is in the database that was backed up, or in a physical copy of it.
/// Returns `None` if the role may not ask.
pub async fn is_same_database(
    session: &Session,
    catalog: &DatabaseCatalog,
) -> Result<Option<bool>, Fault> {
    let row = session.attempt(session.query_one(IDENTITY, &[])).await?;
    Ok(row.ok().map(|row| {
        row.get::<_, i64>(0).cast_unsigned() == catalog.system_id
            && Oid(row.get(1)) == catalog.database
    }))
}

/// Makes a session read literals as the sessions of the database did, such as a time without a zone. A
/// value that the server lacks is left out.
pub(crate) async fn adopt_settings(session: &Session, facts: &DatabaseFacts) -> Result<(), Fault> {
    let settings = facts.result_settings();
    for setting in settings.for_tables() {
        if !OF_LITERALS.contains(&setting.name.as_str()) {
            continue;
        }
        let outcome = session
            .execute(&format!("SET {}", setting.assignment()))
            .await;
        if let Err(fault) = outcome
            && fault.is_retryable()
        {
            return Err(fault);
        }
    }
    Ok(())
}
