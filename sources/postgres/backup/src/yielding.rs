//! Gives work up when a statement of the application waits for it: for a table that it reads, for the
//! tables that its pg_dump has locked, for its snapshot to end, or for its database.
//!
//! # Concurrency
//! All watched work on a member shares one session and one look per interval. The session is opened
//! for the first look, and closed with the last [`Lookout`].

use holdfast_env::LeaseScope;
use holdfast_postgres_schema::HIDDEN;
use holdfast_postgres_server::database_lock::SLOT_GRACE;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, printable};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_postgres::Row;

use crate::yielding_dump::dump_prefix;
use crate::{PostgresMember, any_database};

/// The interval between two looks. Short work ends before the first, and needs no session for it.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// The number of looks in a row that may fail. Work that cannot be watched is given up.
const MAX_FAILED_LOOKS: u32 = 8;

/// How long a backup lets a statement wait. It doubles each time that the backup yields.
const FIRST_GRACE: Duration = Duration::from_millis(500);

/// The longest such wait. A migration with a usual `lock_timeout` of 2 s must still get its lock.
const LONGEST_GRACE: Duration = Duration::from_secs(1);

/// Selects each wait for a table or a transaction with the session that causes it, and each statement
/// that needs a database for itself. The latter waits for all sessions, and not for a lock.
///
/// On a standby, the process that replays DDL waits too, and all later commits and readers wait behind it.
/// `pg_blocking_pids` does not know that process.
const WAITS: &str = include_str!("yielding/waits.sql");

/// A statement that waits.
#[derive(Debug, Clone)]
struct Wait {
    database: String,
    pid: i32,
    application_name: String,
    /// The table, unless it waits for a snapshot or for the database.
    table: Option<u32>,
    /// `None` if it waits for every session of the database.
    holder: Option<LockHolder>,
    waited: Duration,
    /// Whether a standby's replay waits, and so all that the primary has committed since.
    is_replay: bool,
}

#[derive(Debug, Clone)]
struct LockHolder {
    pid: i32,
    application_name: String,
}

impl Wait {
    fn from_row(row: &Row) -> Self {
        let holder = row
            .get::<_, Option<i32>>("holder_pid")
            .map(|pid| LockHolder {
                pid,
                application_name: row
                    .get::<_, Option<String>>("holder_application")
                    .unwrap_or_default(),
            });
        Self {
            database: row.get("database"),
            pid: row.get("waiter_pid"),
            application_name: row
                .get::<_, Option<String>>("waiter_application")
                .unwrap_or_default(),
            table: row.get("relation"),
            holder,
            waited: Duration::try_from_secs_f64(row.get("waited_seconds")).unwrap_or_default(),
            is_replay: row.get("is_replay"),
        }
    }
}

/// The sessions of some work.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WorkSessions<'a> {
    /// The one with this process id.
    One(i32),
    /// Those that the server shows with this application name, and their pg_dump.
    Named(&'a str),
    /// Those with this name that restore tables into the application's databases. Only their snapshots count,
    /// because a restore takes its locks on purpose.
    Restoring(&'a str),
}

/// Work that may be in the application's way.
#[derive(Debug, Clone, Copy)]
pub(crate) struct YieldingWork<'a> {
    /// A restore may work in any database, and names none.
    pub(crate) database: &'a str,
    pub(crate) sessions: WorkSessions<'a>,
    /// Whether it is given up at once, because the next attempt costs little.
    pub(crate) is_cheap: bool,
}

impl YieldingWork<'_> {
    fn is_dump(&self, holder: &LockHolder) -> bool {
        match self.sessions {
            WorkSessions::One(_) | WorkSessions::Restoring(_) => false,
            WorkSessions::Named(name) => holder.application_name.starts_with(&dump_prefix(name)),
        }
    }

    /// Whether it has kept a statement waiting for too long, after yielding `yields` times in a row.
    fn hinders(&self, wait: &Wait, yields: u32) -> bool {
        let Some(holder) = &wait.holder else {
            return wait.database == self.database;
        };
        let is_here = wait.database == self.database;
        let is_own = match self.sessions {
            WorkSessions::One(pid) => is_here && holder.pid == pid,
            WorkSessions::Named(name) => {
                is_here && (holder.application_name == name || self.is_dump(holder))
            }
            WorkSessions::Restoring(name) => {
                let is_foreign =
                    !wait.database.starts_with(HIDDEN) && wait.application_name != name;
                is_foreign && wait.table.is_none() && holder.application_name == name
            }
        };
        let is_range = matches!(self.sessions, WorkSessions::One(_));
        let grace = if self.is_cheap || is_range && wait.is_replay {
            Duration::ZERO
        } else {
            (FIRST_GRACE * 2_u32.pow(yields.min(8))).min(LONGEST_GRACE)
        };
        is_own && wait.waited >= grace
    }
}

/// What the lookouts of a member share.
#[derive(Debug, Default)]
pub(crate) struct Lookouts {
    last: Mutex<Weak<tokio::sync::Mutex<LastLook>>>,
    /// How often in a row a backup has yielded in each database.
    yields: Mutex<BTreeMap<String, u32>>,
}

#[derive(Debug, Default)]
struct LastLook {
    session: Option<Session>,
    at: Option<Duration>,
    waits: Vec<Wait>,
}

/// Watches work on a member.
pub(crate) struct Lookout<'a> {
    member: &'a PostgresMember,
    last: Arc<tokio::sync::Mutex<LastLook>>,
}

impl<'a> Lookout<'a> {
    pub(crate) fn new(member: &'a PostgresMember) -> Self {
        let mut shared = member.lookouts.last.lock();
        let last = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&last);
        Self { member, last }
    }

    /// Runs `running`, and drops it once `work` is in the way.
    ///
    /// # Errors
    /// Its own, or `Unavailable` if it was dropped. Its sessions must then be closed.
    pub(crate) async fn watch<T>(
        &self,
        work: YieldingWork<'_>,
        running: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let yields = &self.member.lookouts.yields;
        let earlier = yields.lock().get(work.database).copied().unwrap_or(0);
        let watching = async {
            let wait = self.wait_until_in_the_way(work, earlier).await?;
            if wait.holder.is_none() && matches!(work.sessions, WorkSessions::Named(_)) {
                tokio::time::sleep(SLOT_GRACE).await;
            }
            Ok::<_, Fault>(wait)
        };
        let wait = tokio::select! {
            biased;
            ended = Box::pin(running) => {
                if ended.is_ok() && !work.is_cheap {
                    yields.lock().remove(work.database);
                }
                return ended;
            }
            wait = Box::pin(watching) => wait?,
        };
        if let Some(dump) = wait.holder.as_ref().filter(|holder| work.is_dump(holder)) {
            self.cancel(dump.pid).await;
        }
        if work.is_cheap {
            let message = if wait.is_replay {
                "replay waited for a lock, and the read gave way"
            } else {
                "a statement of the application waited for a lock, and the point yielded"
            };
            return Err(Fault::unavailable(message));
        }
        yields.lock().insert(work.database.to_owned(), earlier + 1);
        let table = Box::pin(self.name_table(&wait)).await;
        Err(explain(work, &wait, table, earlier + 1))
    }

    async fn name_table(&self, wait: &Wait) -> Option<String> {
        let oid = wait.table?;
        let session = self.member.control(&wait.database).await.ok()?;
        let sql = "SELECT $1::pg_catalog.oid::pg_catalog.regclass::text";
        session.query_one(sql, &[&oid]).await.ok()?.try_get(0).ok()
    }

    async fn wait_until_in_the_way(
        &self,
        work: YieldingWork<'_>,
        yields: u32,
    ) -> Result<Wait, Fault> {
        let mut failures = 0;
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let mut last = self.last.lock().await;
            match self.read_waits(&mut last).await {
                Ok(()) => failures = 0,
                Err(fault) if work.is_cheap || failures == MAX_FAILED_LOOKS => {
                    let message = format!(
                        "cannot see whether the application waits: {}",
                        fault.message
                    );
                    return Err(Fault::unavailable(message));
                }
                Err(_) => failures += 1,
            }
            if let Some(wait) = last.waits.iter().find(|wait| work.hinders(wait, yields)) {
                return Ok(wait.clone());
            }
        }
    }

    /// Looks again, unless another lookout just has.
    async fn read_waits(&self, last: &mut LastLook) -> Result<(), Fault> {
        let now = self.member.env.clock.monotonic();
        if last.at.is_some_and(|at| now < at + LOOK_INTERVAL / 2) {
            return Ok(());
        }
        last.waits.clear();
        let session = match last.session.take() {
            Some(session) => session,
            None => LeaseScope::run_outside(Box::pin(any_database(self.member)))
                .await?
                .keeping_plans(),
        };
        let rows = session.query(WAITS, &[]).await?;
        last.waits = rows.iter().map(Wait::from_row).collect();
        last.at = Some(now);
        let wants_own =
            |wait: &Wait| wait.holder.is_none() && wait.database == session.info().database;
        if !last.waits.iter().any(wants_own) {
            last.session = Some(session);
        }
        Ok(())
    }

    /// Ends the query of a pg_dump that was killed. Its server would only notice that afterwards.
    async fn cancel(&self, pid: i32) {
        let last = self.last.lock().await;
        let sql = "SELECT pg_catalog.pg_cancel_backend($1)";
        if let Some(session) = &last.session
            && let Err(fault) = session.query(sql, &[&pid]).await
        {
            tracing::debug!(%fault, "cannot cancel the query of pg_dump");
        }
    }
}

/// Says who keeps work from ending, after it has yielded `yields` times in a row.
fn explain(work: YieldingWork<'_>, wait: &Wait, table: Option<String>, yields: u32) -> Fault {
    let job = match work.sessions {
        WorkSessions::One(_) | WorkSessions::Named(_) => "backup",
        WorkSessions::Restoring(_) => "restore",
    };
    let (wanted, hint) = match (wait.table, &wait.holder) {
        (Some(_), _) => (
            format!(
                "a lock on {}",
                printable(table.as_deref().unwrap_or("a table"))
            ),
            "it is tried again; if that table is truncated or altered all the time, exclude it",
        ),
        (None, Some(_)) => (
            format!("the {job}'s snapshot, as CREATE INDEX CONCURRENTLY does"),
            "it is tried again; if this goes on, choose a time at which no index is built",
        ),
        (None, None) => ("the database itself".to_owned(), "it is tried again"),
    };
    let again = match yields {
        1 => String::new(),
        _ => format!(", {yields} times in a row"),
    };
    let message = format!(
        "the {job} gave way to the application{again}: process {} waited for {wanted}",
        wait.pid
    );
    Fault::unavailable(message).hint(hint)
}
