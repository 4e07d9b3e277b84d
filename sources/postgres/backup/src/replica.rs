//! A member's replica, which takes reads off the primary.
//!
//! # Invariants
//! * A session is handed out only after the replica has replayed the position that its reads need.
//! * Rows count only if the replica is still a standby of the primary's system and timeline after they
//!   were read. It then has only WAL that the primary has flushed, so no commit after a later end LSN.
//! * No failure of the replica fails a job. The job gets a note, and the primary serves for a while.
//!
//! # Concurrency
//! Only a replication connection tells every role the present timeline. A member opens one at a time,
//! so that its streams do not use up the WAL senders.

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_env::Env;
use holdfast_postgres_log::changes::wait_until_flushed;
use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::replication::{ReplicationSession, SystemIdentity};
use holdfast_postgres_server::session::{Purpose, Session, is_permanent_read_error};
use holdfast_postgres_server::throttle::check_spare_connections;
use holdfast_source::{CheckFinding, CheckLevel, Notes};
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{sleep, timeout};

use crate::PostgresMember;
use crate::preflight::Mode;
use crate::yielding::{Lookout, WorkSessions, YieldingWork};

/// How long the primary serves after a failure, before one reader tries the replica again.
const BACKOFF: Duration = Duration::from_secs(10);

/// The same after an error that would repeat, such as a damaged page. It outlasts the backoff of a task.
const DAMAGE_BACKOFF: Duration = Duration::from_secs(600);

/// How long a reader waits for a replica that is catching up.
const REPLAY_DEADLINE: Duration = Duration::from_secs(60);

/// How long it waits for one whose replay stands still. A check waits no longer in all.
const STALL_DEADLINE: Duration = Duration::from_secs(5);

const REPLAY_POLL: Duration = Duration::from_millis(20);

/// Selects whether the server is a standby, sends feedback, and has the process `$1`.
const STANDBY_STATE: &str = "SELECT pg_catalog.pg_is_in_recovery(),
    pg_catalog.current_setting('hot_standby_feedback')::pg_catalog.bool,
    EXISTS (SELECT FROM pg_catalog.pg_stat_get_activity($1))";

/// What all readers of a member know about its replica.
#[derive(Debug)]
pub(crate) struct ReadReplica {
    /// The member's client, with the replica's address and sessions.
    client: PostgresMember,
    failure: Mutex<Option<ReplicaFailure>>,
    identifying: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct ReplicaFailure {
    note: String,
    retry_at: Duration,
}

impl ReadReplica {
    pub(crate) fn new(client: PostgresMember) -> Self {
        Self {
            client,
            failure: Mutex::default(),
            identifying: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the row of `source check`.
    pub(crate) async fn describe(&self, primary: &Dsn, mode: Mode) -> CheckFinding {
        let checked = match mode {
            Mode::Log => check_replica(&self.client.env, primary, &self.client.dsn).await,
            Mode::Snapshot => Err(Fault::precondition("snapshot mode uses no replica")),
        };
        let object = format!("replica {}", self.client.dsn.address());
        match checked {
            Ok(()) => CheckFinding {
                object,
                level: CheckLevel::Fine,
                what: "it follows the primary, and serves the large tables".to_owned(),
                remedy: None,
            },
            Err(fault) => CheckFinding {
                object,
                level: CheckLevel::Handled,
                what: format!("the primary is read instead: {}", fault.message),
                remedy: fault.hint,
            },
        }
    }

    /// Returns whether the caller may try the replica. After a failure, one caller in each backoff may.
    fn take_turn(&self, notes: &Notes) -> bool {
        let now = self.client.env.clock.monotonic();
        let mut failure = self.failure.lock();
        let Some(failure) = failure.as_mut() else {
            return true;
        };
        if now < failure.retry_at {
            notes.add(&failure.note);
            return false;
        }
        failure.retry_at = now + BACKOFF;
        true
    }

    /// Starts a backoff, and tells the job. Returns a transient error with the same text.
    fn report_failure(&self, fault: &Fault, notes: &Notes) -> Fault {
        let address = self.client.dsn.address();
        let mut note = format!(
            "the primary is read instead of replica {address}: {}",
            fault.message
        );
        if let Some(hint) = &fault.hint {
            note = format!("{note}; {hint}");
        }
        notes.add(&note);
        let backoff = if is_permanent_read_error(fault) {
            DAMAGE_BACKOFF
        } else {
            BACKOFF
        };
        *self.failure.lock() = Some(ReplicaFailure {
            note: note.clone(),
            retry_at: self.client.env.clock.monotonic() + backoff,
        });
        Fault::unavailable(note)
    }
}

/// A data session on a member's replica.
pub(crate) struct ReplicaSession<'a> {
    member: &'a PostgresMember,
    replica: &'a ReadReplica,
    session: Session,
    lookout: Lookout<'a>,
    notes: &'a Notes,
}

impl<'a> ReplicaSession<'a> {
    /// Returns a session in the database of `primary` that sees all commits before `start`. Returns
    /// `None` if the member has no replica that can serve. `primary` must be outside a transaction.
    pub(crate) fn open(
        member: &'a PostgresMember,
        primary: &'a Session,
        start: WalPosition,
        notes: &'a Notes,
    ) -> BoxFuture<'a, Option<Self>> {
        let opening = async move {
            let replica = member.replica.as_deref()?;
            let is_retry = replica.failure.lock().is_some();
            if !replica.take_turn(notes) {
                return None;
            }
            let connecting = async {
                let opened = Self {
                    member,
                    replica,
                    session: replica.client.data(&primary.info().database).await?,
                    lookout: Lookout::new(&replica.client),
                    notes,
                };
                check_spare_connections(&opened.session).await?;
                opened.check_history().await?;
                wait_until_flushed(primary, start).await?;
                wait_for_replay(&opened.session, start, REPLAY_DEADLINE).await?;
                Ok::<_, Fault>(opened)
            };
            match connecting.await {
                Ok(opened) => {
                    if is_retry {
                        *replica.failure.lock() = None;
                    }
                    Some(opened)
                }
                Err(fault) => {
                    drop(replica.report_failure(&fault, notes));
                    None
                }
            }
        };
        opening.boxed()
    }

    /// Returns another handle of the session.
    pub(crate) fn share(&self) -> Session {
        self.session.share()
    }

    /// Checks that all which the session has seen so far is in the primary's history.
    pub(crate) async fn check_history(&self) -> Result<(), Fault> {
        let _turn = self.replica.identifying.lock().await;
        let replica = &self.replica.client;
        let checking = check_history(&replica.env, &self.member.dsn, &replica.dsn, &self.session);
        Box::pin(checking).await
    }

    /// Runs `reading`, and drops it as soon as replay waits for the session. The caller must then drop
    /// the session.
    pub(crate) async fn watch<T>(
        &self,
        reading: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let work = YieldingWork {
            database: &self.session.info().database,
            sessions: WorkSessions::One(self.session.info().pid),
            is_cheap: true,
        };
        let watched = self.lookout.watch(work, reading.map(Ok)).await;
        watched.map_err(|fault| self.report_failure(&fault))?
    }

    /// Lets the primary serve for a while, and tells the job. Returns a transient error.
    pub(crate) fn report_failure(&self, fault: &Fault) -> Fault {
        self.replica.report_failure(fault, self.notes)
    }

    /// Keeps the session for reuse. It must be outside a transaction.
    pub(crate) fn release(self) {
        self.replica.client.idle.give_back(self.session);
    }
}

/// Checks that backups of `primary` could read from `replica` now.
///
/// # Errors
/// The reason that they could not.
pub fn check_replica<'a>(
    env: &'a Env,
    primary: &'a Dsn,
    replica: &'a Dsn,
) -> BoxFuture<'a, Result<(), Fault>> {
    let checking = async move {
        let replica = replica.with_database(&primary.database);
        let session = Session::connect(env, &replica, Purpose::Control).await?;
        check_history(env, primary, &replica, &session).await?;
        let control = Session::connect(env, primary, Purpose::Control).await?;
        let end = log_end(&control).await?;
        wait_until_flushed(&control, end).await?;
        wait_for_replay(&session, end, STALL_DEADLINE).await
    };
    checking.boxed()
}

/// Checks that `session`, which was opened at `replica`, is on a usable standby of `primary`.
async fn check_history(
    env: &Env,
    primary: &Dsn,
    replica: &Dsn,
    session: &Session,
) -> Result<(), Fault> {
    let database = &session.info().database;
    let mut sender = ReplicationSession::connect(env, &replica.with_database(database)).await?;
    let identity = sender.identify().await?;
    // A transaction keeps its first view of the server's processes.
    session
        .execute("SELECT pg_catalog.pg_stat_clear_snapshot()")
        .await?;
    let state = session.query_one(STANDBY_STATE, &[&sender.pid()]).await?;
    let is_standby: bool = state.get(0);
    let has_feedback: bool = state.get(1);
    let has_sender: bool = state.get(2);
    drop(sender);
    if !is_standby {
        return Err(refuse_address("it is not a standby, or was promoted"));
    }
    // A pooler hides the process ids.
    if session.info().is_direct && !has_sender {
        return Err(refuse_address("its address leads to several servers"));
    }
    let mut sender = ReplicationSession::connect(env, &primary.with_database(database)).await?;
    compare_identities(&identity, &sender.identify().await?)?;
    if !has_feedback {
        let message = "hot_standby_feedback is off, so a read could stop its replay";
        return Err(Fault::precondition(message).hint("set hot_standby_feedback = on there"));
    }
    Ok(())
}

/// Checks that a replica's WAL is a prefix of the primary's, whose identity was read later.
fn compare_identities(replica: &SystemIdentity, primary: &SystemIdentity) -> Result<(), Fault> {
    if replica.system_id != primary.system_id {
        return Err(refuse_address("it is a replica of another server"));
    }
    if replica.timeline != primary.timeline {
        return Err(refuse_address(format!(
            "it is on timeline {}, and the primary on timeline {}",
            replica.timeline, primary.timeline
        )));
    }
    if replica.flushed > primary.flushed {
        return Err(refuse_address("it has WAL that the primary lacks"));
    }
    Ok(())
}

fn refuse_address(reason: impl Into<String>) -> Fault {
    Fault::precondition(reason)
        .hint("give --replica the address of one streaming replica of the primary")
}

/// Waits until a standby shows all commits before `position`.
async fn wait_for_replay(
    session: &Session,
    position: WalPosition,
    deadline: Duration,
) -> Result<(), Fault> {
    let lag = || {
        Fault::unavailable("it lags behind the primary")
            .hint("check that it streams, and that its replay is neither paused nor delayed")
    };
    let waiting = async {
        let mut replayed = log_end(session).await?;
        let mut stalled = Duration::ZERO;
        while replayed < position {
            if stalled >= STALL_DEADLINE {
                return Err(lag());
            }
            sleep(REPLAY_POLL).await;
            let before = std::mem::replace(&mut replayed, log_end(session).await?);
            stalled = if replayed == before {
                stalled + REPLAY_POLL
            } else {
                Duration::ZERO
            };
        }
        Ok(())
    };
    timeout(deadline, waiting).await.map_err(|_| lag())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_must_have_a_prefix_of_the_primarys_wal() {
        let identity = |system_id, timeline, flushed| SystemIdentity {
            system_id,
            timeline,
            flushed: WalPosition(flushed),
        };
        let is_usable = |replica| compare_identities(&replica, &identity(7, 2, 100)).is_ok();
        assert!(is_usable(identity(7, 2, 100)));
        assert!(is_usable(identity(7, 2, 50)));
        assert!(!is_usable(identity(7, 2, 101)));
        assert!(!is_usable(identity(7, 1, 50)));
        assert!(!is_usable(identity(7, 3, 50)));
        assert!(!is_usable(identity(8, 2, 50)));
    }
}
