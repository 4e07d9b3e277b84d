//! Holds the [lock on the database](holdfast_postgres_server::database_lock) for a stream.
//!
//! A WAL sender keeps its slot in use, and cannot hold a lock. So another session does. It ends the
//! stream as soon as a statement wants the database, whatever the follower is doing.
//!
//! `CREATE INDEX CONCURRENTLY` waits for the end of every transaction that it has once seen with a snapshot.
//! That can be the guard's own, during one of its queries, or the WAL sender's, while that sends a large
//! transaction. The guard ends those too.

use holdfast_postgres_log::changes::wait_until_free;
use holdfast_postgres_server::database_lock::yield_database;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::followed_server::FollowedServer;

/// Ends the WAL sender of a follower. It spares a backup that reads the slot, because backups use
/// SQL.
const END_STREAM: &str = "SELECT pg_catalog.pg_terminate_backend(r.pid)
FROM pg_catalog.pg_replication_slots s JOIN pg_catalog.pg_stat_replication r ON r.pid = s.active_pid
WHERE s.slot_name::pg_catalog.text = $1";

/// The interval at which the guard reads the last look at the locks, which another follower may have made.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// The number of those intervals after which the guard shows that it is alive. The server ends a transaction with the
/// lock that has been silent for ten seconds.
const WATCHES_PER_HEARTBEAT: u32 = 8;

/// Tells the slot's WAL sender to end, if it has one.
pub(super) async fn end_stream(session: &Session, slot: &str) -> Result<(), Fault> {
    session.query(END_STREAM, &[&slot]).await.map(drop)
}

/// Holds the lock until it is dropped, or a statement wants the database.
pub(super) struct StreamGuard {
    session: Arc<Mutex<Session>>,
    slot: String,
    watcher: JoinHandle<Result<Infallible, Fault>>,
}

impl StreamGuard {
    /// Takes the lock in a session that does nothing else. `sender` is the process that will stream from the slot.
    pub(super) async fn start(
        server: &FollowedServer,
        session: Session,
        slot: &str,
        sender: i32,
    ) -> Result<Self, Fault> {
        if !session.try_lock_database().await? {
            return Err(yield_database());
        }
        let session = Arc::new(Mutex::new(session));
        Ok(Self {
            watcher: tokio::spawn(watch(
                server.clone(),
                Arc::clone(&session),
                slot.to_owned(),
                sender,
            )),
            session,
            slot: slot.to_owned(),
        })
    }

    /// Fails if the lock is no longer held. The guard is unusable afterwards.
    pub(super) async fn check(&mut self) -> Result<(), Fault> {
        if !self.watcher.is_finished() {
            return Ok(());
        }
        match (&mut self.watcher).await {
            Ok(Err(fault)) => Err(fault),
            Err(error) => Err(Fault::internal(format!("watching the database: {error}"))),
        }
    }

    /// Moves the lock to a new transaction, because monitoring takes an old one for a fault. `control`
    /// holds it in between.
    pub(super) async fn renew(&self, control: &Session) -> Result<(), Fault> {
        let session = self.session.lock().await;
        if control.try_lock_database().await? {
            session.execute("ROLLBACK").await?;
            if session.try_lock_database().await? {
                return control.execute("ROLLBACK").await;
            }
        }
        free_slot(control, &self.slot).await?;
        Err(yield_database())
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}

/// Lets waiting statements pass. Returns the reason once the stream had to end for one.
async fn watch(
    server: FollowedServer,
    session: Arc<Mutex<Session>>,
    slot: String,
    sender: i32,
) -> Result<Infallible, Fault> {
    let mut watches = 0;
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        let session = session.lock().await;
        watches = (watches + 1) % WATCHES_PER_HEARTBEAT;
        if watches == 0 {
            session.send_heartbeat().await?;
        }
        if let Some(reason) = find_reason_to_yield(&server, &session, sender).await? {
            free_slot(&session, &slot).await?;
            session.execute("ROLLBACK").await?;
            return Err(reason);
        }
    }
}

/// Also moves the lock to a new transaction, if a statement waits for the old one.
async fn find_reason_to_yield(
    server: &FollowedServer,
    session: &Session,
    sender: i32,
) -> Result<Option<Fault>, Fault> {
    let signs = server.read_locks(session).await?;
    if signs.wanted.contains(&server.database) {
        return Ok(Some(yield_database()));
    }
    if signs.long_awaited.contains(&sender) {
        let message = "a statement waited for the WAL sender's snapshot, and Holdfast yields";
        return Ok(Some(Fault::unavailable(message)));
    }
    if signs.awaited.contains(&session.info().pid) {
        session.execute("ROLLBACK").await?;
        if !session.try_lock_database().await? {
            return Ok(Some(yield_database()));
        }
    }
    Ok(None)
}

async fn free_slot(session: &Session, slot: &str) -> Result<(), Fault> {
    end_stream(session, slot).await?;
    wait_until_free(session, slot).await
}
