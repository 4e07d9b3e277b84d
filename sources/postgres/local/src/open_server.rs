//! A command's own session on a server, and what the command asks before it starts a job.

use holdfast_env::Env;
use holdfast_postgres::restore::RestoreServer;
use holdfast_postgres::schema::system_catalog::databases;
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::other_database::{connect_instead, connect_outside, is_shut_out};
use holdfast_postgres::server::provider::Provider;
use holdfast_postgres::server::session::{Purpose, Session, is_password_missing};
use holdfast_types::{Digest, ErrorCode, Fault, Secret};
use std::sync::Arc;

use crate::server_address::ServerAddress;

/// The file with this machine's host name on Linux.
const HOST_NAME: &str = "/proc/sys/kernel/hostname";

/// Asks the user for the password of a login, and blocks until it is typed.
pub type PasswordPrompt = fn(&str) -> Result<Secret, Fault>;

/// A server with an open session.
#[derive(Debug)]
pub struct OpenServer {
    pub server: ServerAddress,
    pub dsn: Dsn,
    session: Session,
}

impl OpenServer {
    /// Opens a session, so that the user learns at once whether the server is usable. A job would
    /// retry for a long time. If no database is named and none has the role's name, connects to
    /// another.
    pub async fn open(
        env: &Env,
        server: &mut ServerAddress,
        prompt: Option<PasswordPrompt>,
    ) -> Result<Self, Fault> {
        let is_anywhere = server.database.is_none() && server.origin("dbname").is_none();
        let opened = Self::connect(env, server, prompt).await;
        let dsn = server.dsn()?;
        let other = match (opened, &server.avoided) {
            (Ok(opened), Some((avoided, _))) if dsn.database != *avoided => return Ok(opened),
            (Err(fault), Some(_)) if !is_shut_out(&fault) => return Err(fault),
            (_, Some((avoided, if_alone))) => {
                Box::pin(connect_outside(env, &dsn, &[avoided], *if_alone)).await?
            }
            (Err(fault), None) if is_anywhere && fault.code == ErrorCode::NotFound => {
                Box::pin(connect_instead(env, &dsn, fault)).await?
            }
            (opened, None) => return opened,
        };
        *server = server.with_database(&other.info().database);
        Self::connect(env, server, prompt).await
    }

    /// Connects to the server. Like `psql`, prompts for a missing password, and stores it with the
    /// address.
    async fn connect(
        env: &Env,
        server: &mut ServerAddress,
        prompt: Option<PasswordPrompt>,
    ) -> Result<Self, Fault> {
        let mut dsn = server.dsn()?;
        let mut opened = Box::pin(Session::connect(env, &dsn, Purpose::Control)).await;
        if opened.as_ref().is_err_and(is_password_missing)
            && let Some(prompt) = prompt
        {
            let whose = dsn.to_string();
            let typed = env.blocking(move || prompt(&whose)).await?;
            dsn.password = Some(typed.clone());
            server.password = Some(typed);
            opened = Box::pin(Session::connect(env, &dsn, Purpose::Control)).await;
        }
        Ok(Self {
            session: opened.map_err(|fault| server.explain(fault))?,
            server: server.clone(),
            dsn,
        })
    }

    /// Returns the databases that a backup of the whole server contains.
    pub async fn databases(&self) -> Result<Vec<String>, Fault> {
        let all = databases(&self.session).await?.into_iter();
        let held = all.filter(|database| database.is_ordinary() && !database.is_providers);
        Ok(held.map(|database| database.name).collect())
    }

    /// Returns whether the provider puts the application into the maintenance database.
    pub async fn uses_maintenance_database(&self) -> Result<bool, Fault> {
        Ok(Provider::find(&self.session)
            .await?
            .profile()
            .uses_maintenance_database)
    }

    /// Returns whether the session's database has a table that no extension has created.
    pub async fn has_tables(&self) -> Result<bool, Fault> {
        let sql = "SELECT EXISTS (
            SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
            WHERE c.relkind IN ('r', 'p') AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'
              AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d
                WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = c.oid AND d.deptype = 'e'))";
        let row = self.session.query_one(sql, &[]).await?;
        Ok(row.try_get(0).unwrap_or(true))
    }

    /// Returns whether a restore may go into a database, or take its name.
    pub async fn may_receive(&self, env: &Env, database: &str) -> Result<bool, Fault> {
        let target = RestoreServer::new(env.clone(), self.dsn.clone());
        target.may_receive(database).await
    }

    /// Returns a digest of the server's system identifier and location. Neither is unique alone: a
    /// copy of a server has the same identifier, and every machine has a localhost. Returns `None`
    /// if a part is unavailable, and then no backups count as being of the same server.
    pub async fn identity(&self, env: &Env) -> Option<Digest> {
        let sql = "SELECT system_identifier FROM pg_catalog.pg_control_system()";
        let row = self.session.query_one(sql, &[]).await.ok()?;
        let system: i64 = row.try_get(0).ok()?;
        let text = if self.server.is_here() {
            // A local server has several addresses, so the machine's name identifies the server
            // instead.
            format!(
                "{system}\n{}\n{}",
                self.dsn.port,
                read_host_name(env).await?
            )
        } else {
            format!("{system}\n{}\n", self.dsn.address())
        };
        Some(Digest::of(text.as_bytes()))
    }
}

async fn read_host_name(env: &Env) -> Option<String> {
    let disk = Arc::clone(&env.disk);
    let name = env.blocking(move || disk.read(HOST_NAME)).await.ok()?;
    let name = String::from_utf8(name).ok()?.trim().to_owned();
    (!name.is_empty()).then_some(name)
}
