//! The live database that answers questions about a history.

use holdfast_types::Fault;

use crate::layer::catalog::DatabaseCatalog;
use crate::server::dsn::Dsn;
use crate::server::layout::Oid;
use crate::server::session::Session;

const IDENTITY: &str = "SELECT s.system_identifier, d.oid FROM pg_catalog.pg_control_system() s, pg_catalog.pg_database d
    WHERE d.datname = pg_catalog.current_database()";

/// A database of a server.
#[derive(Clone, Copy)]
pub(super) struct LiveDatabase<'a> {
    pub(super) server: &'a Dsn,
    pub(super) name: &'a str,
}

/// Returns whether the session is in the database that was backed up, or in a physical copy of it.
/// Returns `None` if the role may not ask.
pub(super) async fn is_same_database(
    session: &Session,
    catalog: &DatabaseCatalog,
) -> Result<Option<bool>, Fault> {
    let row = session.attempt(session.query_one(IDENTITY, &[])).await?;
    Ok(row.ok().map(|row| {
        row.get::<_, i64>(0).cast_unsigned() == catalog.system_id
            && Oid(row.get(1)) == catalog.database
    }))
}
