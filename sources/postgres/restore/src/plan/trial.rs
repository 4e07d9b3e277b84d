//! Tests whether the server rejects statements from the restoring role, by running them in a
//! transaction that is rolled back.

use super::Finding;
use super::database::RestoredDatabase;
use super::target_facts::TargetFacts;
use crate::RestoreServer;
use crate::destination::fallbacks::reason;
use crate::finish::publish::without_secrets;
use holdfast_postgres_schema::{Entry, EntryId, Kind};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::text_row::run;
use holdfast_types::{ErrorCode, Fault};
use std::collections::BTreeMap;
use tokio_postgres::error::SqlState;

const CONTEXT: &str = "cannot test which objects the server accepts";

/// Tries each statement separately, and returns the server's error for each.
pub(super) async fn refusals(
    server: &RestoreServer,
    statements: &[&str],
) -> Result<Vec<Option<Fault>>, Fault> {
    let mut refusals = Vec::with_capacity(statements.len());
    let mut open: Option<Session> = None;
    for statement in statements {
        let session = match open.take() {
            Some(session) => session,
            None => begin(server).await?,
        };
        refusals.push(run(&session, CONTEXT, statement).await.err());
        // A statement may end its session, for example by creating an extension whose library must
        // be preloaded. The next statement then gets a new session.
        let undone = run(&session, CONTEXT, "ROLLBACK TO SAVEPOINT trial").await;
        open = undone.is_ok().then_some(session);
    }
    if let Some(session) = open {
        run(&session, CONTEXT, "ROLLBACK").await?;
    }
    Ok(refusals)
}

/// Opens a session with a transaction and the savepoint that each trial rolls back to.
async fn begin(server: &RestoreServer) -> Result<Session, Fault> {
    let session = server.maintenance().await?;
    let sql = "BEGIN; SET LOCAL search_path = public; SAVEPOINT trial";
    run(&session, CONTEXT, sql).await?;
    Ok(session)
}

/// Returns a statement that shows, in any database, whether the role may create an object. Returns
/// `None` if the server checks something else before the role's privileges.
fn trial(entry: &Entry) -> Option<String> {
    match (entry.kind(), entry.label.as_str()) {
        (Kind::Extension, _) => Some(format!("CREATE EXTENSION {}", quote(&entry.name))),
        (Kind::EventTrigger, _)
        | (
            _,
            "TYPE"
            | "ACCESS METHOD"
            | "FOREIGN DATA WRAPPER"
            | "PROCEDURAL LANGUAGE"
            | "TEXT SEARCH PARSER"
            | "TEXT SEARCH TEMPLATE",
        ) => Some(entry.definition.clone()),
        _ => None,
    }
}

/// What the server has answered to the trial of an object.
pub(super) enum TrialOutcome {
    /// The role has the privileges to create the object.
    Allowed,
    /// The server refuses the object for this reason.
    Refused(String),
}

/// The outcome of each conclusive trial.
pub(super) type TrialOutcomes = BTreeMap<EntryId, TrialOutcome>;

/// Tries objects that the server may reject. The result omits those whose trial is inconclusive.
///
/// # Errors
/// The session cannot be opened.
pub(super) async fn try_objects(
    server: &RestoreServer,
    target: &TargetFacts,
    entries: &[&Entry],
) -> Result<TrialOutcomes, Fault> {
    let tried = entries.iter();
    let tried: Vec<(&Entry, String)> = tried
        .filter_map(|entry| Some((*entry, trial(entry)?)))
        .collect();
    let statements: Vec<&str> = tried.iter().map(|(_, sql)| sql.as_str()).collect();
    let refusals = refusals(server, &statements).await?;
    let answers = tried
        .iter()
        .zip(refusals)
        .filter_map(|((entry, _), refusal)| {
            let is_extension = entry.kind() == Kind::Extension;
            let is_unknown = is_extension && !target.extensions.contains_key(&entry.name);
            let answer = match refusal {
                Some(fault) if is_unknown || is_privilege_error(&fault) => {
                    TrialOutcome::Refused(reason(CONTEXT, &fault))
                }
                // Inconclusive: this database already has the extension or lacks one that it needs,
                // a lock is held, or the session ended.
                Some(fault) if is_extension || fault.is_retryable() => return None,
                _ => TrialOutcome::Allowed,
            };
            Some((entry.id, answer))
        });
    Ok(answers.collect())
}

fn is_privilege_error(fault: &Fault) -> bool {
    sql_state(fault) == Some(SqlState::INSUFFICIENT_PRIVILEGE.code())
}

/// Rewrites a database setting as a role setting, which needs the same privileges. Returns `None`
/// for other statements.
fn for_role(statement: &str, database: &str) -> Option<String> {
    let of_all = format!("ALTER DATABASE {database} SET ");
    if let Some(setting) = statement.strip_prefix(&of_all) {
        return Some(format!("ALTER ROLE CURRENT_USER SET {setting}"));
    }
    let (role, setting) = statement.split_once(&format!(" IN DATABASE {database} SET "))?;
    let is_of_role = role.starts_with("ALTER ROLE ");
    is_of_role.then(|| format!("{role} SET {setting}"))
}

/// Finds the properties of a new database that the server will reject.
///
/// # Errors
/// Any server error other than a rejection.
pub(super) async fn try_properties(
    server: &RestoreServer,
    database: &RestoredDatabase<'_>,
) -> Result<Vec<Finding>, Fault> {
    let facts = database.facts;
    let options = database.options;
    let target = database.target;
    let refused = |why: &str, statement: &str| {
        let found = Finding::refused("a property of the database", why);
        found.help(without_secrets(statement))
    };
    let mut findings = Vec::new();
    let name = quote(database.name);
    let owner = &facts.owner;
    let is_stranger = !target.is_superuser && !target.member_of.contains(owner);
    if options.owners && target.roles.contains(owner) && is_stranger {
        let why = format!(
            "the restoring role is not a member of its owner {}",
            owner.escape_debug()
        );
        let statement = format!("ALTER DATABASE {name} OWNER TO {}", quote(owner));
        findings.push(refused(&why, &statement));
    }
    let roles = &target.roles;
    let statements =
        facts.settings_statements(database.name, roles, options.rights, options.owners);
    let settings = statements.iter();
    let settings =
        settings.filter_map(|setting| Some((setting.sql.as_str(), for_role(&setting.sql, &name)?)));
    let settings: Vec<(&str, String)> = settings.collect();
    let tried: Vec<&str> = settings.iter().map(|(_, sql)| sql.as_str()).collect();
    let refusals = refusals(server, &tried).await?;
    for ((statement, _), refusal) in settings.iter().zip(refusals) {
        // Roles that the restore creates do not exist yet.
        let is_of_role = statement.starts_with("ALTER ROLE ");
        let is_reported = |fault: &Fault| {
            !(fault.is_retryable() || is_of_role && fault.code == ErrorCode::NotFound)
        };
        if let Some(fault) = refusal.filter(is_reported) {
            findings.push(refused(&reason(CONTEXT, &fault), statement));
        }
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::for_role;

    #[test]
    fn settings_are_tried_on_roles() {
        let of = |statement: &str| for_role(statement, "\"d\"").unwrap_or_default();
        assert_eq!(
            of("ALTER DATABASE \"d\" SET \"work_mem\" TO '8MB'"),
            "ALTER ROLE CURRENT_USER SET \"work_mem\" TO '8MB'"
        );
        assert_eq!(
            of("ALTER ROLE \"r\" IN DATABASE \"d\" SET \"work_mem\" TO '8MB'"),
            "ALTER ROLE \"r\" SET \"work_mem\" TO '8MB'"
        );
        for other in [
            "ALTER DATABASE \"d\" OWNER TO \"r\"",
            "COMMENT ON DATABASE \"d\" IS 'x IN DATABASE \"d\" SET '",
        ] {
            assert_eq!(for_role(other, "\"d\""), None);
        }
    }
}
