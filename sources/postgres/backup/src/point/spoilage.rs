//! Tells whether a deploy has made a point fail.

use holdfast_postgres_schema::definition_marks;
use holdfast_postgres_server::session::{Session, is_lock_timeout};
use holdfast_types::{ErrorCode, Fault};

use super::definitions::{self, CatalogDigest};

/// Whether DDL has or awaits the lock of a table. Its transaction may not have changed a catalog yet.
const HAS_DDL_LOCK: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_locks l
    JOIN pg_catalog.pg_database d ON d.oid = l.database JOIN pg_catalog.pg_class c ON c.oid = l.relation
    WHERE d.datname = pg_catalog.current_database() AND l.mode = 'AccessExclusiveLock' AND c.relpersistence <> 't')";

/// Whether a point's own error says that DDL was in its way.
pub(super) fn is_of_ddl(fault: &Fault) -> bool {
    fault.code == ErrorCode::HistoryGone || is_lock_timeout(fault)
}

/// Whether DDL is running, or has run since a point saw the catalogs with the digest `seen`. That
/// explains errors of many kinds, such as those of pg_dump. The session must be outside a transaction.
pub(super) async fn has_met_ddl(session: &Session, seen: &CatalogDigest) -> Result<bool, Fault> {
    let has_lock: bool = session.query_one(HAS_DDL_LOCK, &[]).await?.get(0);
    if has_lock {
        return Ok(true);
    }
    let own = definition_marks::digest(session).await?;
    Ok(definitions::digest(session, own).await? != *seen)
}
