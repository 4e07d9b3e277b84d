//! Publishes a restored database with its owner, settings, privileges and name, or discards it.

use crate::destination::database::DatabaseRestore;
use crate::destination::fallbacks::reason;
use crate::destination::progress::RestoreProgress;
use crate::for_standby::is_standby;
use crate::plan::roles;
use holdfast_postgres_schema::globals::GlobalStatement;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::other_database::IfAlone;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run, run_alone};
use holdfast_types::{ErrorCode, Fault};
use std::convert::Infallible;
use std::time::Duration;

/// The maximum number of rename attempts while a Holdfast session or autovacuum is still in the
/// database.
const RENAME_TRIES: u32 = 20;

/// The pause between two attempts.
const RENAME_PAUSE: Duration = Duration::from_millis(500);

/// The maximum number of polls for a database to have no sessions. The rename is then tried anyway.
const MAX_SESSION_POLLS: u32 = 100;

/// How often a rename pauses for a session that it cannot end: for half a minute.
const MAX_FOREIGN_SESSION_POLLS: u32 = 60;

/// The same before anything is loaded, so that a pool's lasting session fails the restore early.
const EARLY_FOREIGN_SESSION_POLLS: u32 = 6;

/// The pause between two polls.
const SESSION_POLL_PAUSE: Duration = Duration::from_millis(5);

/// How long a rename may take before it is taken to wait for a session.
const LATE_SESSION_PAUSE: Duration = Duration::from_millis(200);

/// The suffix that is added to a hidden database's name to rename the empty database that it
/// replaces.
pub(crate) const REPLACED: &str = "_replaced";

impl DatabaseRestore {
    /// Returns the name that the database gets: its own, or the fallback name if that is taken. An
    /// empty database does not count as taking the name.
    ///
    /// # Errors
    /// `AlreadyExists` if no name is free, or a server error.
    pub async fn free_name(&self, session: &Session) -> Result<&str, Fault> {
        let target = &self.work_db.target;
        if !target.has_database(session, &self.name).await?
            || self.replaces_standby && is_standby(session, &self.name).await?
            || target.is_vacant(&self.name).await?
        {
            return Ok(&self.name);
        }
        if self.replaces_any {
            self.check_replaceable(session).await?;
            return Ok(&self.name);
        }
        if let Some(spare) = &self.spare {
            return Ok(spare);
        }
        Err(self.taken_error())
    }

    /// Describes anything special about the database's destination. Returns `None` if its name is
    /// free.
    ///
    /// # Errors
    /// The reason that there is no destination, or a server error.
    pub(crate) async fn check_destination(
        &self,
        session: &Session,
    ) -> Result<Option<String>, Fault> {
        if self.is_test() {
            return Ok(None);
        }
        if self.is_in_place() {
            self.check_in_place(session).await?;
            return Ok(Some(
                "everything is restored into the existing empty database".to_owned(),
            ));
        }
        if !self
            .work_db
            .target
            .has_database(session, &self.name)
            .await?
        {
            return Ok(None);
        }
        let name = self.free_name(session).await?;
        if self.replaces_standby {
            return Ok(None);
        }
        Ok(Some(if self.replaces_any {
            wait_for_other_sessions(session, name, EARLY_FOREIGN_SESSION_POLLS).await?;
            "replaces the database of that name once it is complete, and ends its sessions"
                .to_owned()
        } else if name == self.name {
            "replaces the empty database of that name".to_owned()
        } else {
            self.explain_name(name)
        }))
    }

    /// Explains why the database gets the fallback name.
    fn explain_name(&self, name: &str) -> String {
        format!(
            "every server has a database of that name, and this server's is not empty, so the backup's is restored as {}",
            name.escape_debug()
        )
    }

    pub fn taken_error(&self) -> Fault {
        let hint = if self.replaces_standby {
            "give the standby another name with --new-db-name, or drop or rename that database"
        } else {
            "restore under another name with new_db_name, replace the existing database with \
             --replace, or drop or rename the existing database"
        };
        Fault::new(
            ErrorCode::AlreadyExists,
            format!(
                "database {} already exists, and is either not empty or not owned by the role",
                self.name.escape_debug()
            ),
        )
        .hint(hint)
    }

    /// Builds the error for a restored database that was dropped externally.
    pub(crate) fn gone(&self) -> Fault {
        Fault::not_found(format!(
            "the partly restored database {} is gone",
            self.name.escape_debug()
        ))
    }

    /// Returns the name under which the database was published, if it was.
    ///
    /// # Errors
    /// A query fails.
    pub(crate) async fn published_name(&self, session: &Session) -> Result<Option<&str>, Fault> {
        let target = &self.work_db.target;
        if target.has_database(session, self.hidden()).await? {
            return Ok(None);
        }
        for name in self.spare.iter().chain([&self.name]) {
            if target.has_database(session, name).await? {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Gives the database its owner, settings, privileges and name. Succeeds if it is already
    /// published. An empty database with that name is dropped.
    ///
    /// # Errors
    /// `AlreadyExists` if the name was taken meanwhile, `Unavailable` if a session stays connected,
    /// or any other server error.
    pub async fn publish(
        &self,
        rights: bool,
        owners: bool,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let target = &self.work_db.target;
        let session = target.maintenance().await?;
        if self.is_in_place() {
            // The properties may close the database.
            let inside = self.work_db.open().await?;
            Box::pin(self.set_properties(&session, &self.name, rights, owners, progress)).await?;
            Box::pin(self.mark_copy(&session, progress)).await?;
            return self.release_claim(&inside).await;
        }
        let session = self.leave_database(session).await?;
        if self.published_name(&session).await?.is_some() {
            return self.drop_replaced(&session, progress).await;
        }
        if !target.has_database(&session, self.hidden()).await? {
            return Err(self.gone());
        }
        let name = self.free_name(&session).await?;
        Box::pin(self.set_properties(&session, self.hidden(), rights, owners, progress)).await?;
        Box::pin(self.mark_copy(&session, progress)).await?;
        if name != self.name {
            let remedy = format!("ALTER DATABASE {} RENAME TO …", quote(name));
            progress.problem(&self.explain_name(name), Some(&remedy))?;
        }
        self.rename(&session, name).await?;
        if let Err(fault) = self.start_timescale_jobs(name).await {
            progress.warning(&format!(
                "{fault}: its jobs start with the server's next start"
            ));
        }
        self.drop_replaced(&session, progress).await
    }

    /// Returns a session that is not in the database with the final name.
    pub(crate) async fn leave_database(&self, session: Session) -> Result<Session, Fault> {
        if session.info().database != self.name {
            return Ok(session);
        }
        self.connect_outside(&self.name).await
    }

    async fn connect_outside(&self, name: &str) -> Result<Session, Fault> {
        let avoided = [name];
        let outside = self
            .work_db
            .target
            .outside_of(&avoided, IfAlone::CreateLobby)
            .await?;
        outside.maintenance().await
    }

    /// Gives the database that has this name at present its owner, settings and privileges.
    pub async fn set_properties(
        &self,
        session: &Session,
        name: &str,
        rights: bool,
        owners: bool,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let roles = roles(session).await?;
        let statements = self.facts.settings_statements(name, &roles, rights, owners);
        // An enclosed session is inside a longer transaction, which a second session could not take part in.
        if session.is_enclosed() {
            return self.set_all(session, &statements, progress).await;
        }
        // The server stores settings and comments in the encoding of the session's database, and never converts
        // them. So text that is not ASCII is set from inside the restored database.
        let texts = self.facts.inside_statements(name, &roles);
        let (inside, outside): (Vec<_>, Vec<_>) = statements
            .into_iter()
            .partition(|statement| name.is_ascii() && texts.contains(&statement.sql));
        if !inside.is_empty() {
            match self.work_db.target.local_session(name).await {
                Ok(own) => self.set_all(&own, &inside, progress).await?,
                Err(fault) => {
                    // If the database is closed, an earlier attempt has already set everything.
                    let was_set = is_closed(session, name).await?;
                    if !was_set {
                        return Err(fault);
                    }
                }
            }
        }
        self.set_all(session, &outside, progress).await
    }

    /// Runs the database's statements in one transaction. If the server permanently rejects one,
    /// runs each separately and reports the failures as problems.
    async fn set_all(
        &self,
        session: &Session,
        statements: &[GlobalStatement],
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let name = self.name.escape_debug();
        let context = format!("cannot publish database {name}");
        let sql: Vec<&str> = statements
            .iter()
            .map(|statement| statement.sql.as_str())
            .collect();
        let unit = session.unit();
        run(session, &context, unit.begin).await?;
        let sql = format!("{}; {}", sql.join("; "), unit.commit);
        match run(session, &context, &sql).await {
            Err(fault) if !fault.is_retryable() => {}
            other => return other,
        }
        run(session, &context, unit.rollback).await?;
        for GlobalStatement { sql, .. } in statements {
            let Err(fault) = run_alone(session, "", sql).await else {
                continue;
            };
            if fault.is_retryable() {
                return Err(fault.context(&context));
            }
            let remedy = sql.replace(&quote(self.hidden()), &quote(&self.name));
            let what = format!(
                "a property of the database is missing: {}",
                reason("", &fault)
            );
            let statement = without_secrets(&remedy);
            if progress.is_masked() {
                let remedy = "give the restoring role the right to set it, or set it for a role in all databases";
                progress.problem(&format!("{what}: {statement}"), Some(remedy))?;
            } else {
                progress.problem(&what, Some(&statement))?;
            }
        }
        Ok(())
    }

    /// Renames the hidden database. In the same transaction, an empty database with that name is
    /// renamed out of the way.
    pub async fn rename(&self, session: &Session, name: &str) -> Result<(), Fault> {
        let context = format!("cannot publish database {}", self.name.escape_debug());
        let rename = |from: &str, to: &str| {
            format!("ALTER DATABASE {} RENAME TO {};", quote(from), quote(to))
        };
        for tries in 1.. {
            let mut sql = rename(self.hidden(), name);
            end_sessions(session, self.hidden()).await?;
            if self.work_db.target.has_database(session, name).await? {
                wait_for_other_sessions(session, name, MAX_FOREIGN_SESSION_POLLS).await?;
                end_sessions(session, name).await?;
                sql = rename(name, &self.replaced()) + &sql;
            }
            let renamed = tokio::select! {
                biased;
                renamed = run(session, &context, &sql) => renamed,
                never = Box::pin(self.end_late_sessions(name)) => match never {},
            };
            match renamed {
                Err(fault) if fault.is_retryable() && tries < RENAME_TRIES => {
                    tokio::time::sleep(RENAME_PAUSE).await;
                }
                other => return other,
            }
        }
        Ok(())
    }

    /// Ends the sessions that an application has opened again just before a rename locked it out.
    async fn end_late_sessions(&self, name: &str) -> Infallible {
        tokio::time::sleep(LATE_SESSION_PAUSE).await;
        let ending = async {
            let session = self.connect_outside(name).await?;
            end_sessions(&session, name).await
        };
        if let Err(fault) = ending.await {
            tracing::debug!(%fault, "cannot end the sessions that a rename waits for");
        }
        std::future::pending().await
    }

    pub(crate) fn replaced(&self) -> String {
        format!("{}{REPLACED}", self.hidden())
    }

    /// Drops the empty database that was replaced. If objects were created in it at the last moment, it is
    /// kept under another name. A database that was in use waits for the end of the restore.
    pub async fn drop_replaced(
        &self,
        session: &Session,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        if self.replaces_any {
            return Ok(());
        }
        self.dispose_of_replaced(session, progress).await
    }
}

impl crate::RestoreServer {
    /// Drops a hidden database with all its contents. Subscriptions would prevent that, so they are
    /// dropped first, without contacting their publishers.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn drop_hidden(&self, session: &Session, name: &str) -> Result<(), Fault> {
        let context = "cannot drop the hidden database";
        let open = format!(
            "ALTER DATABASE {} WITH IS_TEMPLATE false ALLOW_CONNECTIONS true",
            quote(name)
        );
        // A half-dropped database cannot be altered.
        if !self.is_half_dropped(session, name).await? {
            run(session, context, &open).await?;
        }
        let subscriptions = format!(
            "SELECT s.subname FROM pg_catalog.pg_subscription AS s JOIN pg_catalog.pg_database AS d ON d.oid = s.subdbid WHERE d.datname = {}",
            literal(name)
        );
        let subscriptions = query_rows(session, context, &subscriptions).await?;
        if !subscriptions.is_empty() {
            let inside = self.local_session(name).await?;
            for row in subscriptions {
                let subscription = quote(&row.text(0));
                for sql in [
                    format!("ALTER SUBSCRIPTION {subscription} DISABLE"),
                    format!("ALTER SUBSCRIPTION {subscription} SET (slot_name = NONE)"),
                    format!("DROP SUBSCRIPTION {subscription}"),
                ] {
                    run(&inside, context, &sql).await?;
                }
            }
        }
        let drop = format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", quote(name));
        run(session, context, &drop).await
    }
}

/// Returns whether a database accepts no connections.
async fn is_closed(session: &Session, name: &str) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT 1 FROM pg_catalog.pg_database WHERE datname = {} AND (NOT datallowconn OR datconnlimit = 0)",
        literal(name)
    );
    let rows = query_rows(session, "cannot read the database's settings", &sql).await?;
    Ok(!rows.is_empty())
}

/// Holds for the rows of `pg_stat_activity` that the role may terminate.
const MAY_TERMINATE: &str = "(usesysid IS NULL AND pg_catalog.current_setting('is_superuser') = 'on'
    OR pg_catalog.pg_has_role(usesysid, 'USAGE')
    OR pg_catalog.pg_has_role('pg_signal_backend', 'USAGE') AND usesysid IN (SELECT oid FROM pg_catalog.pg_roles WHERE NOT rolsuper))";

/// Waits for the sessions in a database that the role may not terminate. A rename that waited for them
/// would keep the application from connecting.
async fn wait_for_other_sessions(
    session: &Session,
    database: &str,
    polls: u32,
) -> Result<(), Fault> {
    let sql = format!(
        "SELECT usename FROM pg_catalog.pg_stat_activity WHERE datname = {} AND usesysid IS NOT NULL AND NOT {MAY_TERMINATE}",
        literal(database)
    );
    let mut role = String::new();
    for _ in 0..polls {
        match query_rows(session, "cannot list a database's sessions", &sql)
            .await?
            .first()
        {
            Some(row) => role = row.text(0),
            None => return Ok(()),
        }
        tokio::time::sleep(RENAME_PAUSE).await;
    }
    let message = format!(
        "cannot replace database {}: role {} is connected to it, and the restoring role may not end that session",
        database.escape_debug(),
        role.escape_debug()
    );
    let hint = format!(
        "end that session, or GRANT pg_signal_backend TO {}",
        quote(&session.info().user)
    );
    Err(Fault::precondition(message).hint(hint))
}

/// Terminates the sessions in a database that the role may terminate. This saves time, because a
/// rename waits a tenth of a second between its checks for sessions.
pub async fn end_sessions(session: &Session, database: &str) -> Result<(), Fault> {
    let sql = format!(
        "SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity \
         WHERE datname = {} AND pid <> pg_backend_pid() AND backend_type IS DISTINCT FROM 'autovacuum worker' AND {MAY_TERMINATE}",
        literal(database)
    );
    let context = "cannot terminate sessions in a database of the restore";
    for _ in 0..MAX_SESSION_POLLS {
        if query_rows(session, context, &sql).await?.is_empty() {
            break;
        }
        tokio::time::sleep(SESSION_POLL_PAUSE).await;
    }
    Ok(())
}

/// Hides the value in a statement that sets a custom parameter, because applications store keys
/// in those.
pub(crate) fn without_secrets(sql: &str) -> String {
    let secret = sql.match_indices(" SET ").find_map(|(at, word)| {
        let (name, value) = sql[at + word.len()..].split_once(" TO ")?;
        (name.contains('.') && !name.contains(char::is_whitespace)).then_some(value)
    });
    match secret.and_then(|value| sql.strip_suffix(value)) {
        Some(start) => format!("{start}<its value, which may be secret>"),
        None => sql.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::without_secrets;

    #[test]
    fn values_of_own_settings_are_not_shown() {
        let own = "ALTER DATABASE \"d\" SET \"app\".\"key\" TO 's3cret TO x'";
        assert_eq!(
            without_secrets(own),
            "ALTER DATABASE \"d\" SET \"app\".\"key\" TO <its value, which may be secret>"
        );
        let common = "ALTER DATABASE \"d\" SET \"work_mem\" TO '8MB'";
        assert_eq!(without_secrets(common), common);
        let function = "CREATE FUNCTION f()\n    SET \"work_mem\" TO '1MB'\n    SET \"app.key\" TO 's3cret'\n    AS $$ $$";
        let shown = without_secrets(function);
        assert!(
            shown.contains("1MB") && !shown.contains("s3cret"),
            "{shown}"
        );
    }
}
