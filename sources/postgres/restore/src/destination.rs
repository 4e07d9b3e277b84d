//! The target server of a restore.

mod checks;
mod copy_mark;
pub(crate) mod database;
mod empty_databases;
pub mod fallbacks;
pub(crate) mod in_place;
pub(crate) mod marks;
pub(crate) mod name;
mod owners;
pub(crate) mod pool;
pub(crate) mod prepared;
pub(crate) mod progress;
pub(crate) mod provider_tables;
mod replacement;
pub(crate) mod schema_editor;
pub(crate) mod search_paths;
pub(crate) mod staging;
mod standbys;
pub(crate) mod step_batches;
pub(crate) mod test_database;
mod timescale;
pub mod work_database;

use holdfast_env::Env;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::other_database::{IfAlone, connect_instead, connect_outside};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::{ErrorCode, Fault};

/// Additional settings for sessions that create objects. They include those that pg_restore sets.
/// Commits are durable, because the next phase may open its session after a server crash, and would
/// not notice that work was lost. They wait for no [standby](standbys).
const SETTINGS: &str = "SET check_function_bodies = off; SET synchronous_commit = local; \
     SET default_tablespace = ''; RESET max_parallel_workers_per_gather;";

const KEEP_ROLE: &str = "SELECT pg_catalog.set_config('role', 'none', false)
    FROM pg_catalog.pg_db_role_setting s JOIN pg_catalog.pg_database d ON d.oid = s.setdatabase,
        pg_catalog.unnest(s.setconfig) AS setting
    WHERE d.datname = pg_catalog.current_database() AND s.setrole = 0 AND setting LIKE 'role=%'";

/// The target server of a restore.
#[derive(Debug, Clone)]
pub struct RestoreServer {
    env: Env,
    dsn: Dsn,
    /// Whether sessions ignore their database's setting `role`.
    keeps_role: bool,
}

impl RestoreServer {
    /// Creates a target from a connection string, whose database is the maintenance database.
    #[must_use]
    pub fn new(env: Env, dsn: Dsn) -> Self {
        Self {
            env,
            dsn,
            keeps_role: false,
        }
    }

    /// Returns the same server for work that goes on after a database has got the source's settings.
    pub fn keeping_role(&self) -> Self {
        Self {
            keeps_role: true,
            ..self.clone()
        }
    }

    /// Returns the environment.
    #[must_use]
    pub fn env(&self) -> &Env {
        &self.env
    }

    /// Returns the server's connection parameters.
    #[must_use]
    pub fn dsn(&self) -> &Dsn {
        &self.dsn
    }

    /// Opens a session in the maintenance database, for creating, renaming and dropping databases.
    ///
    /// # Errors
    /// If the session cannot be opened.
    pub async fn maintenance(&self) -> Result<Session, Fault> {
        let session = match Box::pin(Session::connect(&self.env, &self.dsn, Purpose::Control)).await
        {
            // The address may name the very database that was dropped.
            Err(fault) if fault.code == ErrorCode::NotFound => {
                let other = Box::pin(connect_instead(&self.env, &self.dsn, fault)).await?;
                if self.keeps_role {
                    run(&other, "cannot set up a session", KEEP_ROLE).await?;
                }
                other
            }
            other => other?,
        };
        run(&session, "cannot set up a session", SETTINGS).await?;
        Ok(session)
    }

    /// Returns the same server, with a maintenance database that is none of `avoided`.
    ///
    /// # Errors
    /// No such database can be entered.
    pub async fn outside_of(&self, avoided: &[&str], if_alone: IfAlone) -> Result<Self, Fault> {
        let session = Box::pin(connect_outside(&self.env, &self.dsn, avoided, if_alone)).await?;
        Ok(Self {
            dsn: self.dsn.with_database(&session.info().database),
            ..self.clone()
        })
    }

    /// Returns `session`, or opens a [maintenance](Self::maintenance) session if there is none.
    pub(crate) async fn or_maintenance(&self, session: Option<Session>) -> Result<Session, Fault> {
        match session {
            Some(session) => Ok(session),
            None => self.maintenance().await,
        }
    }

    /// Opens a session for changing an application's data. Its commits wait for synchronous standbys.
    ///
    /// # Errors
    /// If the session cannot be opened.
    pub async fn session(&self, database: &str) -> Result<Session, Fault> {
        let session = self.local_session(database).await?;
        let sql = "SET synchronous_commit = on";
        run(&session, "cannot set up a session", sql).await?;
        Ok(session)
    }

    /// Opens a session for creating objects and loading rows. It keeps the usual lock timeout,
    /// because an application may be using the database.
    pub async fn local_session(&self, database: &str) -> Result<Session, Fault> {
        let session = self.connect(database, Purpose::Control).await?;
        run(&session, "cannot set up a session", SETTINGS).await?;
        Ok(session)
    }

    /// Opens a session that has only the pinned settings.
    pub async fn connect(&self, database: &str, purpose: Purpose) -> Result<Session, Fault> {
        let session =
            Session::connect(&self.env, &self.dsn.with_database(database), purpose).await?;
        if self.keeps_role {
            run(&session, "cannot set up a session", KEEP_ROLE).await?;
        }
        Ok(session)
    }

    /// Opens a session in a hidden database. It has no lock timeout, because only the restore's own
    /// sessions are there. `search_path` lets functions resolve names as they did at the source.
    ///
    /// # Errors
    /// If the session cannot be opened.
    pub async fn hidden_session(
        &self,
        database: &str,
        search_path: Option<&str>,
    ) -> Result<Session, Fault> {
        let session = self.connect(database, Purpose::Control).await?;
        Self::set_up_hidden(&session, search_path).await?;
        Ok(session)
    }

    /// Gives a session the settings of a [`hidden_session`](Self::hidden_session).
    pub(crate) async fn set_up_hidden(
        session: &Session,
        search_path: Option<&str>,
    ) -> Result<(), Fault> {
        let sql = format!("{SETTINGS} SET lock_timeout = 0");
        run(session, "cannot set up a session", &sql).await?;
        Self::apply_search_path(session, search_path).await
    }

    /// Sets the search path, so that functions resolve names as they did at the source.
    pub(crate) async fn apply_search_path(
        session: &Session,
        search_path: Option<&str>,
    ) -> Result<(), Fault> {
        let Some(path) = search_path else {
            return Ok(());
        };
        // The value is an already quoted list from the catalog. Passed as one string, it is parsed
        // as a list.
        let sql = format!(
            "SELECT pg_catalog.set_config('search_path', {}, false)",
            literal(path)
        );
        run(session, "cannot set up a session", &sql).await
    }

    /// Returns whether a database exists.
    ///
    /// # Errors
    /// Any server error.
    pub async fn has_database(&self, session: &Session, name: &str) -> Result<bool, Fault> {
        let sql = format!(
            "SELECT FROM pg_catalog.pg_database WHERE datname = {}",
            literal(name)
        );
        Ok(!query_rows(session, "cannot list databases", &sql)
            .await?
            .is_empty())
    }
}
