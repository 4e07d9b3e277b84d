//! A minimal client of the replication protocol. It exists because SQL can neither export the
//! snapshot of a slot's consistent point, nor keep decoding without starting over for each read.

mod login;
mod stream;
mod wire;

use crate::plugin::Plugin;
use holdfast_env::{Env, LeaseScope};
use holdfast_types::{ErrorCode, Fault};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

use crate::dsn::Dsn;
use crate::identifier::quote;
use crate::layout::WalPosition;
use crate::session::{IDLE_TIMEOUT, LeaseMark, TCP_SETTINGS, write_settings};
pub use stream::{LogStream, StreamEvent};
use wire::{BackendKey, Wire};

/// The deadline for every command except creating a slot.
const COMMAND_DEADLINE: Duration = Duration::from_secs(30);

/// Lifts the role's timeouts, which must not abort a slot that waits for old transactions. This is
/// a statement because poolers reject unknown startup parameters.
const NO_LIMITS: &str = "SET statement_timeout = 0; SET lock_timeout = 0; \
     SET idle_session_timeout = 0; \
     SELECT pg_catalog.set_config('transaction_timeout', '0', false) \
     WHERE pg_catalog.current_setting('transaction_timeout', true) IS NOT NULL";

/// The identity of a server and its timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SystemIdentity {
    /// The identifier that `initdb` assigned to the cluster. Copies and standbys share it.
    pub system_id: u64,
    /// The timeline, which changes with every promotion.
    pub timeline: u32,
    /// The end of the flushed WAL.
    pub flushed: WalPosition,
}

/// A newly created slot, with the snapshot of its consistent point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedSlot {
    /// The slot yields the transactions that commit at or after this LSN. The snapshot contains all
    /// others.
    pub consistent_point: WalPosition,
    /// The exported snapshot. It can be imported until the connection runs another command or
    /// closes.
    pub snapshot: String,
}

/// A replication protocol connection to one database.
///
/// Dropping it cancels a running command. Otherwise a slot that is being created would keep waiting
/// and retaining WAL unnoticed.
pub struct ReplicationSession {
    wire: Wire,
    env: Env,
    dsn: Dsn,
    key: BackendKey,
    busy: bool,
}

impl ReplicationSession {
    /// Connects with `replication=database`.
    ///
    /// # Errors
    /// `Unavailable` if the server is unreachable or has no free WAL sender. `FailedPrecondition`
    /// if it rejects the role.
    pub async fn connect(env: &Env, dsn: &Dsn) -> Result<Self, Fault> {
        let dsn = &dsn.with_fresh_password(env).await?;
        let opened = tokio::time::timeout(dsn.connect_timeout, async {
            let mut wire = Wire::open(env, dsn).await?;
            let mut startup = vec![
                ("user", dsn.user.as_str()),
                ("database", dsn.database.as_str()),
                ("replication", "database"),
                ("application_name", dsn.application_name.as_str()),
                ("client_encoding", "UTF8"),
            ];
            startup.extend(dsn.options.as_deref().map(|options| ("options", options)));
            let key = login::log_in(&mut wire, dsn, &startup).await?;
            prepare(&mut wire).await?;
            Ok(Self {
                wire,
                env: env.clone(),
                dsn: dsn.clone(),
                key,
                busy: false,
            })
        });
        match opened.await {
            Ok(Ok(session)) => Ok(session),
            Ok(Err(fault)) => Err(Fault::context(fault, dsn)),
            Err(_) => Err(Fault::unavailable(format!(
                "{dsn} did not respond within {:?}",
                dsn.connect_timeout
            ))),
        }
    }

    /// Returns the backend's pid, as the server reported it.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.key.pid
    }

    /// Reads the server's identity. This invalidates an exported snapshot.
    ///
    /// # Errors
    /// A server error, or `DeadlineExceeded`.
    pub async fn identify(&mut self) -> Result<SystemIdentity, Fault> {
        let row = self.command(COMMAND_DEADLINE, "IDENTIFY_SYSTEM").await?;
        let field = |index: usize| {
            row.get(index)
                .and_then(Option::as_deref)
                .unwrap_or_default()
        };
        let malformed = |_| Fault::internal("IDENTIFY_SYSTEM returned an unexpected result");
        Ok(SystemIdentity {
            system_id: field(0).parse().map_err(|_| malformed(()))?,
            timeline: field(1).parse().map_err(|_| malformed(()))?,
            flushed: field(2).parse().map_err(|_| malformed(()))?,
        })
    }

    /// Creates a logical slot and exports the snapshot of its consistent point.
    /// Waits for all transactions that are currently writing, in any database of the server.
    ///
    /// # Errors
    /// A server error, such as `AlreadyExists`, no free slot or a missing privilege. After
    /// `DeadlineExceeded`, the server's wait ends with the connection, and no slot remains.
    pub async fn create_slot(
        &mut self,
        name: &str,
        plugin: Plugin,
        temporary: bool,
        deadline: Duration,
    ) -> Result<CreatedSlot, Fault> {
        let kind = if temporary { "TEMPORARY " } else { "" };
        // Use the old syntax, which every version accepts.
        let sql = format!(
            "CREATE_REPLICATION_SLOT {} {kind}LOGICAL {} EXPORT_SNAPSHOT",
            quote(name),
            plugin.name()
        );
        let row = self.command(deadline, &sql).await?;
        let field = |index: usize| row.get(index).and_then(Option::clone).unwrap_or_default();
        let consistent_point = field(1).parse().map_err(|_| {
            Fault::internal("CREATE_REPLICATION_SLOT returned an unexpected result")
        })?;
        Ok(CreatedSlot {
            consistent_point,
            snapshot: field(2),
        })
    }

    /// Returns the history file of a timeline after the first.
    ///
    /// # Errors
    /// A server error, or `DeadlineExceeded`.
    pub async fn timeline_history(&mut self, timeline: u32) -> Result<String, Fault> {
        let sql = format!("TIMELINE_HISTORY {timeline}");
        let row = self.command(COMMAND_DEADLINE, &sql).await?;
        Ok(row.into_iter().nth(1).flatten().unwrap_or_default())
    }

    /// Lets standbys synchronise an inactive slot. This needs version 17 or later.
    ///
    /// # Errors
    /// A server error, or `DeadlineExceeded` while the slot is in use.
    pub async fn enable_failover(&mut self, name: &str) -> Result<(), Fault> {
        let sql = format!("ALTER_REPLICATION_SLOT {} (FAILOVER true)", quote(name));
        self.command(COMMAND_DEADLINE, &sql).await.map(drop)
    }

    /// Drops an inactive slot.
    ///
    /// # Errors
    /// A server error, such as `NotFound`, or `Unavailable` while the slot is in use.
    /// `DeadlineExceeded` on a timeout.
    pub async fn drop_slot(&mut self, name: &str) -> Result<(), Fault> {
        let sql = format!("DROP_REPLICATION_SLOT {}", quote(name));
        self.command(COMMAND_DEADLINE, &sql).await.map(drop)
    }

    /// Runs SQL that returns at most one value. This invalidates an exported snapshot.
    ///
    /// # Errors
    /// A server error, or `DeadlineExceeded`.
    pub async fn query_value(&mut self, sql: &str) -> Result<Option<String>, Fault> {
        let row = self.command(COMMAND_DEADLINE, sql).await?;
        Ok(row.into_iter().next().flatten())
    }

    /// Runs a command that returns at most one row.
    async fn command(
        &mut self,
        deadline: Duration,
        sql: &str,
    ) -> Result<Vec<Option<String>>, Fault> {
        self.busy = true;
        match tokio::time::timeout(deadline, self.wire.command(sql)).await {
            Ok(row) => {
                self.busy = false;
                row.map_err(|fault| fault.context(&self.dsn))
            }
            Err(_) => Err(Fault::new(
                ErrorCode::DeadlineExceeded,
                format!("{} did not respond within {deadline:?}", self.dsn),
            )),
        }
    }
}

/// Sets the limits of a new connection, and marks it with the current lease.
async fn prepare(wire: &mut Wire) -> Result<(), Fault> {
    // A pooler may ignore the request for replication, and lend a backend that it shares with the
    // application. Only a WAL sender knows this command.
    wire.command("IDENTIFY_SYSTEM").await?;
    let exported_snapshot = [("idle_in_transaction_session_timeout", IDLE_TIMEOUT)];
    let limits = write_settings(&exported_snapshot) + NO_LIMITS;
    wire.command(&limits).await?;
    let mut optional = write_settings(&TCP_SETTINGS);
    optional.extend(LeaseScope::current().map(|lease| LeaseMark::of(&lease).write_lock()));
    match wire.command(&optional).await {
        Err(fault) if fault.is_retryable() => Err(fault),
        Ok(_) | Err(_) => Ok(()),
    }
}

impl Drop for ReplicationSession {
    fn drop(&mut self) {
        if !self.busy {
            return;
        }
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let env = self.env.clone();
            let dsn = self.dsn.clone();
            let key = self.key;
            runtime.spawn(async move {
                let asked = tokio::time::timeout(COMMAND_DEADLINE, wire::cancel(&env, &dsn, key));
                if !matches!(asked.await, Ok(Ok(()))) {
                    tracing::warn!(server = %dsn, "a replication command could not be cancelled");
                }
            });
        }
    }
}

impl fmt::Debug for ReplicationSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReplicationSession({})", self.dsn)
    }
}
