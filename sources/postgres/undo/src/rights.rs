//! Finds the rights that the session's role lacks for an undo.

use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

use super::UndoWork;
use super::triggers::may_silence;
use super::writes::UndoAction;

/// Describes each missing right, with its remedy.
pub(crate) async fn list_missing(session: &Session, work: &UndoWork) -> Result<Vec<String>, Fault> {
    let role = &session.info().user;
    let mut all = Vec::new();
    for table in &work.tables {
        // Locking a row needs the right to update it.
        let is_needed = |name: &&String| {
            let mut actions = [UndoAction::Insert, UndoAction::Delete].into_iter();
            *name == UndoAction::Update.privilege()
                || actions.any(|action| *name == action.privilege() && table.may(action, work))
        };
        let missing = table.live.missing_privileges.iter().filter(is_needed);
        let missing = missing.map(String::as_str).collect::<Vec<_>>().join(", ");
        if !missing.is_empty() {
            all.push(format!(
                "role {role} lacks {missing} on {}: grant that, or use other credentials",
                table.live.name
            ));
        }
    }
    if work.silences_triggers() && !may_silence(session).await? {
        all.push(format!(
            "role {role} may not keep triggers from firing: let them fire, use the credentials of the tables' owner, or GRANT SET ON PARAMETER session_replication_role TO {}",
            quote(role)
        ));
    }
    Ok(all)
}
