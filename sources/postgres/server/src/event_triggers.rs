//! Keeps a database's event triggers from firing on Holdfast's own DDL. They may reject it, copy it
//! to other servers, or write to the tables that are being backed up or restored.

use holdfast_types::Fault;

use crate::session::Session;

/// The first major version with the setting `event_triggers`, which also stops `ENABLE ALWAYS`
/// triggers.
const SETTING_SINCE: u32 = 17;

/// Whether the session's database has an enabled event trigger.
///
/// # Errors
/// The query fails.
pub async fn exist(session: &Session) -> Result<bool, Fault> {
    let sql = "SELECT FROM pg_catalog.pg_event_trigger WHERE evtenabled <> 'D' LIMIT 1";
    Ok(!session.query(sql, &[]).await?.is_empty())
}

/// Returns the `name = value` that stops event triggers. Returns `None` if there are none, or if
/// the role may not set it.
///
/// # Errors
/// A query fails.
pub async fn off_setting(session: &Session) -> Result<Option<&'static str>, Fault> {
    if !exist(session).await? {
        return Ok(None);
    }
    if session.info().superuser && session.info().major() >= SETTING_SINCE {
        return Ok(Some("event_triggers = off"));
    }
    // Managed services allow this to their administrators, and no catalog shows that.
    let trial = "SELECT pg_catalog.set_config('session_replication_role', 'origin', true)";
    let is_allowed = session.attempt(session.execute(trial)).await?.is_ok();
    Ok(is_allowed.then_some("session_replication_role = replica"))
}

/// Keeps event triggers from firing in a session, as far as its role may prevent that.
///
/// # Errors
/// Any server error.
pub async fn turn_off(session: &Session) -> Result<(), Fault> {
    match off_setting(session).await? {
        Some(setting) => session.execute(&format!("SET {setting}")).await,
        None => Ok(()),
    }
}

/// Runs DDL without firing event triggers, as far as the role may prevent that.
///
/// # Errors
/// Any server error.
pub async fn execute_ddl(session: &Session, sql: &str) -> Result<(), Fault> {
    match off_setting(session).await? {
        Some(setting) => {
            session
                .execute(&format!("SET LOCAL {setting}; {sql}"))
                .await
        }
        None => session.execute(sql).await,
    }
}
