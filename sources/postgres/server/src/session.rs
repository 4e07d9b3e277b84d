//! Sessions. Each is one connection over a stream from `env.net`. Every setting that affects the
//! server's output or time limits is pinned.
//!
//! Dropping a session stops its running statement: it sends a cancel request and closes the
//! connection.
//!
//! # Invariants
//! * A session changes nothing on its backend before it knows that no `pooler` shares that backend.
//! * A query leaves no snapshot behind, unless the transaction's isolation level keeps one.
//! * The server ends a session whose process is gone (`liveness`), and so does the next lease of its
//!   task (`lease_mark`).

mod block_queue;
mod cancel;
mod connection;
mod copy_out;
mod enclosure;
mod error;
mod lease_mark;
mod liveness;
mod loan;
mod locks;
mod login_guard;
mod pinned_settings;
mod pooler;
mod pooler_connection;
mod prepared_queries;
mod row_values;
mod server_info;
mod tls;
mod transport;

pub use cancel::Canceller;
pub use copy_out::CopyOut;
pub use enclosure::UnitStatements;
pub(crate) use error::{ServerError, server_fault};
pub use error::{
    describe, fault, is_out_of_connections, is_password_missing, is_past_login,
    is_permanent_read_error, is_temp_file_limit, is_undefined_function, sql_state,
};
pub(crate) use lease_mark::LeaseMark;
pub(crate) use liveness::IDLE_TIMEOUT;
pub use liveness::TCP_SETTINGS;
pub use loan::SessionLender;
pub use locks::{LockBackoff, is_lock_timeout, name_holders};
pub use login_guard::enforce_login_methods;
pub(crate) use login_guard::find_refusal;
pub(crate) use pinned_settings::write_settings;
pub use pinned_settings::{Purpose, data_settings};
pub use pooler_connection::{ConsoleRow, PoolerConnection};
pub use row_values::hide_row_values;
pub use server_info::{NEWEST, ServerInfo};
pub use transport::is_listening;
pub(crate) use transport::{Channel, Stream, open};

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault, Opaque};
use tokio::sync::OwnedMutexGuard;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row};

use crate::dsn::Dsn;
use crate::identifier::Spelling;
use crate::replication::ReplicationSession;
use block_queue::BlockReader;
use connection::Connection;

/// How long a catalog query or a small statement may take before it is cancelled.
pub const STATEMENT_DEADLINE: Duration = Duration::from_secs(60);

/// How long the server may stay silent while data is read. A part takes at most a few minutes even
/// on a slow disk, and a filter may skip many rows.
pub const STALL_DEADLINE: Duration = Duration::from_secs(600);

/// How long a session that holds no lock waits for one, before it gives up.
pub const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// An expression for the number of client connections. Without `pg_read_all_stats`, the backend
/// type of other roles is hidden. A client is then recognised by having a role and a database. The
/// view `pg_stat_activity` has the same rows, but takes much longer to plan.
pub const CLIENTS: &str = "(SELECT count(*) FROM pg_catalog.pg_stat_get_activity(NULL) AS c WHERE c.backend_type = 'client backend' \
     OR c.backend_type IS NULL AND c.usesysid IS NOT NULL AND c.datid IS NOT NULL)";

/// The portal of a query with typed results keeps its snapshot until the transaction's next statement. An
/// idle transaction would so hold back vacuum, and `CREATE INDEX CONCURRENTLY` would wait for it.
const CLOSE_PORTAL: &str = "SELECT /* releases the previous query's snapshot */";

/// A connection to one database.
#[derive(Debug)]
pub struct Session {
    connection: Opaque<Connection>,
    info: ServerInfo,
    lease_mark: Option<LeaseMark>,
    /// The turn of a session that a [`SessionLender`] has lent.
    loan: Option<Opaque<OwnedMutexGuard<()>>>,
    /// Whether `standard_conforming_strings` may be off. [`crate::text_row`] then escapes literals.
    pub escapes_literals: bool,
    /// See [`Self::enclose`].
    is_enclosed: bool,
    /// See [`Self::keeping_plans`].
    keeps_plans: bool,
}

impl Session {
    /// Opens a session and pins its settings.
    ///
    /// # Errors
    /// `Unavailable` if the server is unreachable or has no free connection. `FailedPrecondition`
    /// if it rejects the role, or if a pooler shares the connection. `NotFound` if the database does
    /// not exist. `Unsupported` for a version below 14.
    pub fn connect<'a>(
        env: &'a Env,
        dsn: &'a Dsn,
        purpose: Purpose,
    ) -> BoxFuture<'a, Result<Self, Fault>> {
        let connecting = async move {
            let dsn = &dsn.with_fresh_password(env).await?;
            let opened = tokio::time::timeout(dsn.connect_timeout, Self::start(env, dsn, purpose));
            match opened.await {
                Ok(Err(fault)) if fault.code == ErrorCode::NotFound && dsn.is_database_implied => {
                    Err(fault.hint("the address names no database, so the server has looked for one with the role's name; for a whole server, end the address with /postgres"))
                }
                Ok(session) => session,
                Err(_) => Err(Fault::unavailable(format!(
                    "{dsn} did not respond within {:?}",
                    dsn.connect_timeout
                ))
                .hint("check the server and the network; behind a pooler, the pool may have no free connection")),
            }
        };
        connecting.boxed()
    }

    async fn start(env: &Env, dsn: &Dsn, purpose: Purpose) -> Result<Self, Fault> {
        let mut session = Self::open_unpinned(env, dsn).await?;
        let preparing = async {
            pooler::check_exclusive(env, dsn, &session).await?;
            pinned_settings::pin(&mut session, purpose).await?;
            session.join_current_lease().await
        };
        preparing.await.map_err(|fault| fault.context(dsn))?;
        Ok(session)
    }

    /// Logs in and reads the server's properties, which changes nothing on the backend.
    async fn open_unpinned(env: &Env, dsn: &Dsn) -> Result<Self, Fault> {
        let mut session = Self {
            connection: Connection::open(env, dsn).await?.into(),
            info: ServerInfo::default(),
            lease_mark: None,
            loan: None,
            escapes_literals: false,
            is_enclosed: false,
            keeps_plans: false,
        };
        session.info = server_info::read_server_info(&session)
            .await
            .map_err(|fault| fault.context(dsn))?;
        Ok(session)
    }

    /// Returns a second handle of this session. The connection stays open until both are dropped.
    #[must_use]
    pub fn share(&self) -> Self {
        Self {
            connection: self.connection.clone(),
            info: self.info.clone(),
            lease_mark: self.lease_mark,
            loan: None,
            escapes_literals: self.escapes_literals,
            is_enclosed: self.is_enclosed,
            keeps_plans: self.keeps_plans,
        }
    }

    /// Makes the session prepare the queries that it repeats. Use this for one that polls.
    #[must_use]
    pub fn keeping_plans(mut self) -> Self {
        self.keeps_plans = true;
        self
    }

    /// Opens a replication connection to this session's database.
    ///
    /// # Errors
    /// As [`ReplicationSession::connect`].
    pub async fn connect_sender(&self) -> Result<ReplicationSession, Fault> {
        let Canceller { env, dsn, .. } = &self.connection.canceller;
        Box::pin(ReplicationSession::connect(env, dsn)).await
    }

    /// Undoes the changes to this session's role, settings, temporary tables and advisory locks,
    /// and pins it for `purpose`. It must be outside a transaction. Its plans are discarded, because
    /// they may hold what an immutable function read from a table that was still empty.
    pub async fn reset(&mut self, purpose: Purpose) -> Result<(), Fault> {
        const RESET: &str = "RESET SESSION AUTHORIZATION; RESET ROLE; RESET ALL; DISCARD TEMP; \
             DISCARD PLANS; SELECT pg_catalog.pg_advisory_unlock_all()";
        self.execute(RESET).await?;
        self.lease_mark = None;
        pinned_settings::pin(self, purpose).await?;
        self.join_current_lease().await
    }

    /// Returns the properties of the server and the session.
    #[must_use]
    pub fn info(&self) -> &ServerInfo {
        &self.info
    }

    /// Returns whether a new session would start with the same settings and rights. The server gives
    /// a session those of its database and role only at login.
    ///
    /// # Errors
    /// Any server error.
    pub async fn is_up_to_date(&self) -> Result<bool, Fault> {
        let sql = format!("SELECT {}", server_info::LOGIN_DIGEST);
        let digest: i64 = self.query_one(&sql, &[]).await?.get(0);
        Ok(digest == self.info.login_digest)
    }

    /// How names are spelt in this session's statements.
    #[must_use]
    pub fn spelling(&self) -> Spelling {
        Spelling::of(&self.info.client_encoding)
    }

    /// Returns the underlying client, for operations that this type does not wrap. Statements sent
    /// through it are not cancelled when the session is dropped.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.connection.client
    }

    /// Returns a handle that cancels this session's running statement.
    #[must_use]
    pub(crate) fn canceller(&self) -> Canceller {
        self.connection.canceller.clone()
    }

    /// Runs a query within [`STATEMENT_DEADLINE`]. Without parameters, it takes one round trip
    /// instead of two. Its columns must have built-in types, because the lookup of another type
    /// would wait behind the unread rows.
    ///
    /// # Errors
    /// Any server error, or `DeadlineExceeded`.
    pub async fn query(
        &self,
        sql: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Fault> {
        let query = async {
            match parameters {
                _ if self.keeps_plans => {
                    let prepared = &self.connection.prepared;
                    prepared.run(self.client(), sql, parameters).await
                }
                [] => self.client().query_typed(sql, &[]).await,
                _ => self.client().query(sql, parameters).await,
            }
        };
        let query = Box::pin(query);
        let result = self.within(STATEMENT_DEADLINE, query).await?;
        self.release_snapshot().await;
        Ok(result)
    }

    /// Like [`Session::query`], for a query that returns exactly one row.
    ///
    /// # Errors
    /// Any server error, `DeadlineExceeded`, or `Internal` if there is not exactly one row.
    pub async fn query_one(
        &self,
        sql: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Row, Fault> {
        let rows = self.query(sql, parameters).await?;
        let [row] = rows.try_into().map_err(|rows: Vec<Row>| {
            Fault::internal(format!("a query returned {} rows, and not one", rows.len()))
        })?;
        Ok(row)
    }

    /// Releases the snapshot that a query has left in an open transaction.
    async fn release_snapshot(&self) {
        if self.connection.block_queue.is_in_transaction() {
            // If the transaction has failed meanwhile, its next statement says so.
            let _ = self.execute(CLOSE_PORTAL).await;
        }
    }

    /// Runs statements without parameters, within [`STATEMENT_DEADLINE`].
    ///
    /// # Errors
    /// Any server error, or `DeadlineExceeded`.
    pub async fn execute(&self, sql: &str) -> Result<(), Fault> {
        self.execute_within(STATEMENT_DEADLINE, sql).await
    }

    /// Runs statements without parameters, within `deadline`.
    ///
    /// # Errors
    /// Any server error, or `DeadlineExceeded`.
    pub async fn execute_within(&self, deadline: Duration, sql: &str) -> Result<(), Fault> {
        self.within(deadline, self.client().batch_execute(sql))
            .await
    }

    /// Starts a `COPY … TO STDOUT`. Data is streamed with backpressure: a slow reader slows the
    /// server, and nothing accumulates here.
    ///
    /// # Errors
    /// Any server error. `DeadlineExceeded` if the server sends nothing for [`STALL_DEADLINE`].
    pub async fn copy_out(&self, sql: &str) -> Result<CopyOut, Fault> {
        self.copy_out_within(STALL_DEADLINE, sql).await
    }

    /// Like [`Session::copy_out`], for a statement that may stay silent for longer because it
    /// computes its whole result first.
    ///
    /// # Errors
    /// Any server error. `DeadlineExceeded` if the server sends nothing for `stall`.
    pub async fn copy_out_within(&self, stall: Duration, sql: &str) -> Result<CopyOut, Fault> {
        self.start_copy(stall, sql, None).await
    }

    /// Like [`Session::copy_out`], but returns blocks of many rows, for data that is read from
    /// start to end. Retaining a row keeps its whole block in memory.
    ///
    /// # Errors
    /// As [`Session::copy_out`].
    pub async fn copy_out_blocks(&self, sql: &str) -> Result<CopyOut, Fault> {
        let block_queue = self.connection.block_queue.open();
        self.start_copy(STALL_DEADLINE, sql, Some(block_queue))
            .await
    }

    async fn start_copy(
        &self,
        stall: Duration,
        sql: &str,
        block_queue: Option<BlockReader>,
    ) -> Result<CopyOut, Fault> {
        let running = StatementGuard::new(&self.connection.running);
        // The server announces the start of the copy only with the first data.
        match tokio::time::timeout(stall, self.client().copy_out(sql)).await {
            Ok(Ok(stream)) => {
                let canceller = self.canceller();
                Ok(CopyOut::new(stream, block_queue, running, canceller, stall))
            }
            Ok(Err(error)) => {
                running.ended();
                Err(fault(&error))
            }
            Err(_) => Err(self.overdue(stall).await),
        }
    }

    /// Runs a tokio-postgres statement under this session's control: it has a deadline, and is
    /// cancelled if the session is dropped.
    ///
    /// # Errors
    /// Any server error, or `DeadlineExceeded`.
    pub async fn within<T>(
        &self,
        deadline: Duration,
        statement: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Fault> {
        let running = StatementGuard::new(&self.connection.running);
        match tokio::time::timeout(deadline, statement).await {
            Ok(result) => {
                running.ended();
                result.map_err(|error| fault(&error))
            }
            Err(_) => Err(self.overdue(deadline).await),
        }
    }

    /// Runs `work`, and returns a permanent server error as the inner result. An open transaction
    /// remains usable.
    ///
    /// # Errors
    /// Transient errors, and errors that do not come from the server.
    pub async fn attempt<T>(
        &self,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<Result<T, Fault>, Fault> {
        let is_inside = self.may_be_in_transaction()
            && match self.execute("SAVEPOINT attempt").await {
                // An earlier statement had only not ended yet.
                Err(fault) if sql_state(&fault) == Some(NO_ACTIVE_TRANSACTION) => false,
                saved => saved.map(|()| true)?,
            };
        let done = match work.await {
            Err(fault) if !is_permanent_read_error(&fault) => return Err(fault),
            done => done,
        };
        if is_inside {
            let end = if done.is_ok() {
                "RELEASE SAVEPOINT attempt"
            } else {
                "ROLLBACK TO SAVEPOINT attempt; RELEASE SAVEPOINT attempt"
            };
            self.execute(end).await?;
        }
        Ok(done)
    }

    async fn overdue(&self, deadline: Duration) -> Fault {
        self.connection.canceller.cancel().await;
        Fault::new(
            ErrorCode::DeadlineExceeded,
            format!("a statement did not end within {deadline:?} and was cancelled"),
        )
    }

    /// Returns whether a transaction may be open: the server last reported one, or a statement was
    /// abandoned before its end.
    pub fn may_be_in_transaction(&self) -> bool {
        !self.connection.block_queue.is_idle() || self.connection.is_running()
    }

    /// Returns whether a statement was abandoned before its end. The session must not be reused in
    /// that case.
    #[must_use]
    pub fn is_spoilt(&self) -> bool {
        self.client().is_closed() || self.connection.is_running()
    }
}

const NO_ACTIVE_TRANSACTION: &str = "25P01";

/// Counts as a running statement until [`StatementGuard::ended`]. If dropped earlier, it counts for
/// ever, because the server's state is then unknown.
#[derive(Debug)]
struct StatementGuard(Arc<AtomicUsize>);

impl StatementGuard {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::AcqRel);
        Self(count.clone())
    }

    fn ended(self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}
