//! Closes the old database of a plain promotion, with the means of a cutover.

use async_trait::async_trait;
use holdfast_env::Env;
use holdfast_postgres_layer::catalog::split_relation_id;
use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_restore::for_standby::is_standby;
use holdfast_postgres_schema::system_catalog::databases;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::hurry::ask_to_hurry;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::other_database::IfAlone;
use holdfast_postgres_server::session::{Purpose, Session, sql_state};
use holdfast_source::{OldDatabaseState, ReplacedDatabase};
use holdfast_types::standby::DatabaseIdentity;
use holdfast_types::{Fault, Shortfall, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

use super::dependents;
use super::fence::{Fence, FencePosts};
use super::old_database::{OldDatabase, OldSession};
use super::pairing::read_system_id;

/// A server that lets nobody in for so long counts as lost.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// The longest time for which the writes wait.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// See [`holdfast_source::LoggedSource::find_old_database`].
///
/// # Errors
/// The server answers with an error, or has another open database of that name.
pub async fn find_old_database(
    env: &Env,
    dsn: &Dsn,
    name: &str,
    identity: DatabaseIdentity,
) -> Result<OldDatabaseState, Fault> {
    let connecting = Box::pin(connect_outside(env, dsn, name));
    let (server, session) = match tokio::time::timeout(CONNECT_DEADLINE, connecting).await {
        Ok(Ok(connected)) => connected,
        Ok(Err(fault)) if !is_down(&fault) => return Err(fault),
        _ => return Ok(OldDatabaseState::Lost),
    };
    let is_same_server = read_system_id(&session).await? == identity.system_id;
    let (oid, _) = split_relation_id(identity.relation);
    let all = databases(&session).await?;
    let Some(found) = all.iter().find(|own| is_same_server && own.oid == oid) else {
        let has_namesake = all
            .iter()
            .any(|own| own.name == name && own.allows_connections);
        if has_namesake && !is_standby(&session, name).await? {
            // It may have rows that no backup has, so its fate is not Holdfast's to decide.
            let message = format!("its server has another database named {name} in its place");
            return Err(Fault::precondition(message).hint(format!(
                "drop that one, or close it with ALTER DATABASE {} ALLOW_CONNECTIONS false, and end its sessions",
                quote(name)
            )));
        }
        return Ok(OldDatabaseState::Gone);
    };
    let replaced = Box::new(Replacement {
        database: OldDatabase::open(&server, oid, &found.name).await?,
        was_open: found.allows_connections,
        clock: None,
        fence: None,
    });
    Ok(if found.allows_connections {
        OldDatabaseState::Open(replaced)
    } else {
        OldDatabaseState::Closed(replaced)
    })
}

/// Connects to any database but `name`, because no session can close its own.
async fn connect_outside(
    env: &Env,
    dsn: &Dsn,
    name: &str,
) -> Result<(RestoreServer, Session), Fault> {
    let server = RestoreServer::new(env.clone(), dsn.clone()).keeping_role();
    let server = server.outside_of(&[name], IfAlone::CreateLobby).await?;
    let session = server.maintenance().await?;
    Ok((server, session))
}

/// Returns whether an error shows that the server serves nobody. One that rejects this session still serves others.
fn is_down(fault: &Fault) -> bool {
    match sql_state(fault) {
        // A proxy cannot reach it, or it is starting or stopping.
        Some(state) => state.starts_with("08") || state.starts_with("57P"),
        None => fault.is_retryable(),
    }
}

struct Replacement {
    database: OldDatabase,
    was_open: bool,
    /// A session in the database, which keeps the follower hurrying.
    clock: Option<Session>,
    fence: Option<Fence>,
}

impl Replacement {
    async fn list_application_sessions(&self) -> Result<Vec<OldSession>, Fault> {
        let mut sessions = self.database.list_sessions().await?;
        sessions.retain(|session| !session.is_holdfast);
        Ok(sessions)
    }
}

#[async_trait]
impl ReplacedDatabase for Replacement {
    async fn check(&self) -> Result<Vec<Shortfall>, Fault> {
        let own = self.database.outside.info();
        if own.in_recovery {
            return Err(Fault::precondition("its address is that of a replica"));
        }
        self.database.check_owner().await?;
        let sessions = self.list_application_sessions().await?;
        if let Some(staying) = dependents::find_staying_sessions(&sessions, &own.user).pop() {
            return Err(Fault::precondition(staying.what).hint(staying.remedy));
        }
        dependents::find(&self.database).await
    }

    async fn mark_present(&mut self) -> Result<Timestamp, Fault> {
        let clock = match self.clock.take() {
            Some(clock) => clock,
            None => self.database.enter(Purpose::Control).await?,
        };
        ask_to_hurry(&clock).await?;
        OldDatabase::mark_present(self.clock.insert(clock)).await
    }

    async fn stop_writes(&mut self) -> Result<(), Fault> {
        let posts = FencePosts::open(&self.database, MAX_PAUSE).await?;
        self.fence = Some(posts.raise(&self.database).await?);
        Ok(())
    }

    async fn close(&mut self, new_place: &str) -> Result<(), Fault> {
        // Whoever has closed it before may have left its sessions.
        if !self.was_open && self.list_application_sessions().await?.is_empty() {
            return Ok(());
        }
        let fence = self.fence.take();
        let pid = fence.as_ref().map_or(0, |fence| fence.session.info().pid);
        self.database
            .close(new_place, pid, &BTreeSet::new())
            .await?;
        match fence {
            Some(fence) => fence.check_held().await,
            None => Ok(()),
        }
    }

    async fn reopen(&self) -> Result<(), Fault> {
        self.database.reopen().await
    }

    fn write_reopening(&self) -> String {
        self.database.write_access(true)
    }

    async fn mark_moved(&self, new_place: &str) -> Result<(), Fault> {
        self.database.mark_moved(new_place).await
    }
}
