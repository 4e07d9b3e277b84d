//! The server that a follower and its maker of points connect to.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::hold::is_standbys_own;
use holdfast_postgres_server::database_lock::{CHECK_INTERVAL, yield_database};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{Purpose, Session, sql_state};
use holdfast_types::Fault;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio_postgres::error::SqlState;

use super::idle::ServerActivity;
use super::lock_signs::{self, LockSigns};
use crate::PostgresMember;
use crate::catalog_memory::LastDigest;
use crate::late_ddl::check_names;

/// Selects what tells a server from any other behind the same address, and a database from an earlier
/// one of its name.
const IDENTITY: &str = "SELECT extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text, oid
    FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()";

/// A new session also waits behind a statement that needs the database, and that waits for the follower.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// One database of a server, from its start until it stops.
#[derive(Debug, Clone)]
pub(crate) struct FollowedServer {
    pub(crate) member: PostgresMember,
    /// The address of the database.
    pub(crate) dsn: Dsn,
    pub(crate) timeline: u32,
    pub(super) database: Oid,
    pub(crate) last_digest: Arc<LastDigest>,
    started_at: String,
    is_seated: Arc<AtomicBool>,
}

impl FollowedServer {
    /// Takes the server of a session, which must keep the log, in the chain's database.
    pub(super) async fn of(
        member: &PostgresMember,
        session: &Session,
        base: &DatabaseCatalog,
    ) -> Result<Self, Fault> {
        let slot = base
            .hold
            .as_ref()
            .map_or("", |hold| hold.names.slot.as_str());
        if session.info().in_recovery && !is_standbys_own(session, slot).await? {
            let message =
                "the address leads to a standby, which lacks the chain's replication slot";
            return Err(Fault::unavailable(message));
        }
        Ok(Self {
            member: member.clone(),
            dsn: member.dsn.with_database(&base.facts.name),
            timeline: base.timeline,
            database: base.database,
            last_digest: Arc::default(),
            started_at: read_start_time(session, base.database).await?,
            is_seated: Arc::default(),
        })
    }

    /// Whether the follower may keep its connections.
    pub(crate) fn is_seated(&self) -> bool {
        self.is_seated.load(Ordering::Relaxed)
    }

    pub(super) fn set_seated(&self, is_seated: bool) {
        self.is_seated.store(is_seated, Ordering::Relaxed);
    }

    pub(crate) async fn connect(&self, purpose: Purpose) -> Result<Session, Fault> {
        let session = Session::connect(&self.member.env, &self.dsn, purpose).await?;
        if read_start_time(&session, self.database).await? == self.started_at {
            return Ok(session.keeping_plans());
        }
        Err(Fault::unavailable(
            "the address leads to another server than the one that is followed",
        ))
    }

    /// Fails if the server shuts down. A smart shutdown waits for all sessions to end, and tells
    /// only new ones. One follower in each `interval` looks for all.
    pub(super) async fn check_running(&self, interval: Duration) -> Result<(), Fault> {
        let now = self.member.env.clock.monotonic();
        {
            let mut next = self.member.next_probe.lock();
            if now < *next {
                return Ok(());
            }
            *next = now + interval;
        }
        let connecting = Session::connect(&self.member.env, &self.dsn, Purpose::Control);
        match tokio::time::timeout(PROBE_TIMEOUT, connecting).await {
            Ok(Err(fault)) if sql_state(&fault) == Some(SqlState::CANNOT_CONNECT_NOW.code()) => {
                // The other followers must notice the shutdown too, so they may probe at once.
                *self.member.next_probe.lock() = now;
                Err(fault)
            }
            _ => Ok(()),
        }
    }

    /// Returns a look at the server that is at most `max_age` old. Fails if a statement wants the database.
    pub(super) async fn read_activity(
        &self,
        session: &Session,
        max_age: Duration,
    ) -> Result<ServerActivity, Fault> {
        let member = &self.member;
        let asking = ServerActivity::read(session);
        let activity = member.activity.read(&member.env, max_age, asking).await?;
        if activity.wanted.contains(&self.database) {
            return Err(yield_database());
        }
        Ok(activity)
    }

    /// Returns a recent look at the server's locks.
    pub(super) async fn read_locks(&self, session: &Session) -> Result<Arc<LockSigns>, Fault> {
        let member = &self.member;
        let asking = async { LockSigns::read(session).await.map(Arc::new) };
        member
            .lock_signs
            .read(&member.env, lock_signs::MAX_AGE, asking)
            .await
    }

    /// Waits for `work`, unless a statement wants the database meanwhile. The caller must then close `session`.
    pub(super) async fn unless_wanted<T>(
        &self,
        session: &Session,
        work: impl Future<Output = T>,
    ) -> Result<T, Fault> {
        let mut work = Box::pin(work);
        loop {
            if self
                .read_locks(session)
                .await?
                .wanted
                .contains(&self.database)
            {
                return Err(yield_database());
            }
            if let Ok(done) = tokio::time::timeout(CHECK_INTERVAL, &mut work).await {
                return Ok(done);
            }
        }
    }

    /// Checks that no object was renamed since the snapshot of `then`.
    pub(crate) async fn check_names(&self, then: &Session) -> Result<(), Fault> {
        let now = self
            .member
            .pooled(&self.dsn.database, Purpose::Control)
            .await?;
        check_names(then, &now).await?;
        self.member.idle.give_back(now);
        Ok(())
    }
}

/// Returns the time at which the session's server was started, if the session is in `database`.
async fn read_start_time(session: &Session, database: Oid) -> Result<String, Fault> {
    let row = session.query_one(IDENTITY, &[]).await?;
    if Oid(row.get(1)) != database {
        return Err(Fault::not_found(
            "the database was dropped, and another one has its name",
        ));
    }
    Ok(row.get(0))
}
