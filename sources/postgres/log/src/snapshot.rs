//! A snapshot at an exact LSN, used as a backup's final snapshot. It contains exactly the
//! transactions whose commit records precede that LSN.
//!
//! A temporary slot provides it, because the slot's exported snapshot matches its consistent point.
//! Holdfast's own sessions, the *holders*, immediately import the snapshot and export it again. The
//! slot is then dropped.
//!
//! # Standbys
//! A standby exports a snapshot without its open transactions, if any transaction has had more than 64
//! subtransactions. The importer then sees later commits, and marks uncommitted rows as aborted in the
//! standby's pages, which hides those rows there for good. `tests/upstream/standby_snapshot.sql` shows it.
//! SQL cannot tell whether a snapshot is affected. So a standby's snapshot is exported only if it has no open
//! transaction to lose. Otherwise its one holder lends its transaction to each reader in turn.
//! A slot builds its snapshot from the log, so that one is right. On a standby, all readers import it directly.
//!
//! # Crash consistency
//! A snapshot is lost when all its holders are gone. Its work is then repeated under a later
//! snapshot. Transactions that already imported it can finish.

mod slot;

use futures::try_join;
use holdfast_env::Env;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{Purpose, Session, SessionLender, sql_state};
use holdfast_types::{Fault, Opaque, Timestamp};
use std::sync::Arc;
use std::time::Duration;

use crate::hold::HoldWait;
use crate::standby::check_recovered;
pub use slot::SnapshotSlot;

/// The number of sessions that hold a snapshot, so that it survives the loss of one.
const HOLDERS: usize = 2;

/// How often a standby is asked for a snapshot without open transactions, and the pause in between.
const STANDBY_TRIES: u32 = 50;
const STANDBY_PAUSE: Duration = Duration::from_millis(20);

pub(crate) const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
const HAS_NO_OPEN_TRANSACTION: &str =
    "SELECT pg_catalog.pg_snapshot_xmin(s) = pg_catalog.pg_snapshot_xmax(s)
    FROM pg_catalog.pg_current_snapshot() AS s";

/// Selects whether a standby knows of no open transaction, and has received nothing after `$1`.
const IS_AT_REST: &str = "SELECT pg_catalog.age(pg_catalog.pg_snapshot_xmin(pg_catalog.pg_current_snapshot())::pg_catalog.xid) = 0
    AND pg_catalog.pg_last_wal_receive_lsn() <= $1::text::pg_catalog.pg_lsn AND pg_catalog.pg_is_in_recovery()";

/// A snapshot that sessions can enter as long as this value lives.
#[derive(Debug)]
pub struct HeldSnapshot {
    lsn: WalPosition,
    /// The server of an exact snapshot.
    system_id: Option<u64>,
    standby_clock: Option<StandbyClock>,
    holders: Holders,
}

/// A standby's times just before its snapshot.
#[derive(Debug, Clone, Copy)]
pub struct StandbyClock {
    /// The time of the standby's own clock.
    pub now: Timestamp,
    /// The time of the last commit that the standby has replayed since it started, if the standby
    /// reports that time.
    pub last_commit: Option<Timestamp>,
}

impl StandbyClock {
    /// Returns `None` on a primary. The session must be outside a transaction.
    pub(crate) async fn read(session: &Session) -> Result<Option<Self>, Fault> {
        const LAST_COMMIT: &str = "SELECT (extract(epoch FROM pg_catalog.pg_last_xact_replay_timestamp()) * 1000000)::pg_catalog.int8";
        if !session.info().in_recovery {
            return Ok(None);
        }
        let now = clock(session).await?;
        let micros: Option<i64> = match session.query_one(LAST_COMMIT, &[]).await {
            Ok(row) => row.get(0),
            Err(fault) if fault.is_retryable() => return Err(fault),
            Err(_) => None,
        };
        let micros = micros.and_then(|micros| u64::try_from(micros).ok());
        Ok(Some(Self {
            now,
            last_commit: micros.map(Timestamp::from_micros),
        }))
    }
}

#[derive(Debug)]
enum Holders {
    Exporting(Vec<Holder>),
    /// A standby's snapshot that must not be exported.
    Lending(Arc<SessionLender>),
    /// A standby's exact snapshot. A temporary slot exports the snapshot, so the slot must be kept.
    Slot {
        holder: Box<Holder>,
        _exporter: Opaque<tokio::sync::Mutex<SnapshotSlot>>,
    },
}

/// The way into a [`HeldSnapshot`]. It is valid until [`HeldSnapshot::keep`] replaces a holder.
#[derive(Debug, Clone)]
pub enum SnapshotAccess {
    /// Any session can import the snapshot with this id.
    Exported(String),
    /// One session has the snapshot, and its readers take turns.
    Lent(Arc<SessionLender>),
}

impl SnapshotAccess {
    /// Returns a session inside the snapshot. `connect` gives an idle session for `purpose`, if one is needed.
    /// The caller ends with [`Session::end_read`], and must drop the session before it enters again.
    ///
    /// # Errors
    /// `Unavailable` if the snapshot is gone, or any other server error.
    pub async fn enter(
        &self,
        purpose: Purpose,
        connect: impl Future<Output = Result<Session, Fault>>,
    ) -> Result<Session, Fault> {
        match self {
            Self::Exported(id) => {
                let session = connect.await?;
                import(&session, id).await?;
                Ok(session)
            }
            Self::Lent(lender) => lender.lend(purpose).await,
        }
    }
}

#[derive(Debug)]
struct Holder {
    session: Session,
    snapshot: String,
}

impl Holder {
    /// Exports the snapshot of the session's transaction.
    async fn export(session: Session) -> Result<Self, Fault> {
        let sql = "SELECT pg_catalog.pg_export_snapshot()";
        let snapshot = session.query_one(sql, &[]).await?.get(0);
        Ok(Self { session, snapshot })
    }

    /// Imports a snapshot, and exports it again.
    async fn join(session: Session, snapshot: &str) -> Result<Self, Fault> {
        import(&session, snapshot).await?;
        Self::export(session).await
    }
}

impl HeldSnapshot {
    /// Takes a snapshot at an exact position. Waits for all transactions that are currently
    /// writing, anywhere on the server.
    ///
    /// # Errors
    /// `DeadlineExceeded`, naming the transactions, if they do not end in time. `ResourceExhausted`
    /// if no slot is free. Any other server error.
    pub async fn exact(env: &Env, dsn: &Dsn, deadline: Duration) -> Result<Self, Fault> {
        Self::exact_showing(env, dsn, deadline, &|_| {}).await
    }

    /// Like [`HeldSnapshot::exact`], but periodically reports the blocking transactions to `show`.
    ///
    /// # Errors
    /// The same as `exact`.
    pub async fn exact_showing(
        env: &Env,
        dsn: &Dsn,
        deadline: Duration,
        show: &(dyn Fn(&HoldWait) + Send + Sync),
    ) -> Result<Self, Fault> {
        let (held, slot) = Box::pin(Self::exact_with_slot(
            env,
            dsn,
            Plugin::Pgoutput,
            deadline,
            show,
        ))
        .await?;
        if let Some(slot) = slot {
            slot.release().await?;
        }
        Ok(held)
    }

    /// Like [`HeldSnapshot::exact_showing`], but also returns the slot of a primary. The slot has `plugin`
    /// if the server allows that.
    ///
    /// # Errors
    /// The same as `exact`.
    pub async fn exact_with_slot(
        env: &Env,
        dsn: &Dsn,
        plugin: Plugin,
        deadline: Duration,
        show: &(dyn Fn(&HoldWait) + Send + Sync),
    ) -> Result<(Self, Option<SnapshotSlot>), Fault> {
        let holder = || Session::connect(env, dsn, Purpose::Control);
        let connecting = Box::pin(SnapshotSlot::connect(env, dsn, plugin));
        let (first, second, mut slot) = try_join!(holder(), holder(), connecting)?;
        let system_id = slot.owner.identify().await?.system_id;
        check_recovered(&first).await?;
        let standby_clock = StandbyClock::read(&first).await?;
        let hold = |lsn, holders| Self {
            lsn,
            system_id: Some(system_id),
            standby_clock,
            holders,
        };
        if standby_clock.is_none() {
            let created = slot.create(&first, deadline, show).await?;
            let holders = vec![
                Holder::join(first, &created.snapshot).await?,
                Holder::join(second, &created.snapshot).await?,
            ];
            return Ok((
                hold(created.consistent_point, Holders::Exporting(holders)),
                Some(slot),
            ));
        }
        // A standby's slot waits for a record that a primary at rest never writes.
        if let Some(lsn) = begin_at_rest(&first).await? {
            let first = Holder::export(first).await?;
            let second = Holder::join(second, &first.snapshot).await?;
            return Ok((hold(lsn, Holders::Exporting(vec![first, second])), None));
        }
        // Any further statement, even a heartbeat, would end the snapshot's export. So the session
        // must be allowed to stay idle.
        slot.owner
            .query_value("SET idle_in_transaction_session_timeout = 0")
            .await?;
        let created = slot.create(&first, deadline, show).await?;
        import(&first, &created.snapshot).await?;
        let holders = Holders::Slot {
            holder: Box::new(Holder {
                session: first,
                snapshot: created.snapshot,
            }),
            _exporter: Opaque::new(slot.into()),
        };
        Ok((hold(created.consistent_point, holders), None))
    }

    /// Takes a snapshot without a slot, for snapshot mode. Its position is only an upper bound: the
    /// end of the WAL just afterwards. It is zero if the server refuses to tell, as Aurora may.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn plain(env: &Env, dsn: &Dsn) -> Result<Self, Fault> {
        let first = Session::connect(env, dsn, Purpose::Control).await?;
        let second = Session::connect(env, dsn, Purpose::Control).await?;
        let mut tries = 1;
        let (standby_clock, may_export) = loop {
            let standby_clock = StandbyClock::read(&first).await?;
            first.execute(BEGIN).await?;
            let is_quiet: bool = first.query_one(HAS_NO_OPEN_TRANSACTION, &[]).await?.get(0);
            // The state at login counts, because a standby may be promoted just after the snapshot.
            let may_export = is_quiet || !first.info().in_recovery;
            if may_export || tries == STANDBY_TRIES {
                break (standby_clock, may_export);
            }
            first.execute("COMMIT").await?;
            tokio::time::sleep(STANDBY_PAUSE).await;
            tries += 1;
        };
        let lsn = match log_end(&second).await {
            Err(fault) if !fault.is_retryable() => WalPosition::ZERO,
            other => other?,
        };
        let holders = if may_export {
            let first = Holder::export(first).await?;
            let second = Holder::join(second, &first.snapshot).await?;
            Holders::Exporting(vec![first, second])
        } else {
            Holders::Lending(Arc::new(SessionLender::new(first).await?))
        };
        Ok(Self {
            lsn,
            system_id: None,
            standby_clock,
            holders,
        })
    }

    /// Returns the snapshot's LSN, exclusive. For a plain snapshot, this is only an upper bound.
    #[must_use]
    pub fn lsn(&self) -> WalPosition {
        self.lsn
    }

    /// Whether the position is exact.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.system_id.is_some()
    }

    /// Returns the system id of the server, if the snapshot is exact.
    #[must_use]
    pub fn system_id(&self) -> Option<u64> {
        self.system_id
    }

    /// Returns the times of the snapshot, if it is a standby's.
    #[must_use]
    pub fn standby_clock(&self) -> Option<StandbyClock> {
        self.standby_clock
    }

    /// Returns whether several sessions can be in the snapshot at once, pg_dump among them.
    #[must_use]
    pub fn is_exported(&self) -> bool {
        !matches!(self.holders, Holders::Lending(_))
    }

    /// Returns the id that any process can pass to [`import`]. An exact snapshot always has one.
    ///
    /// # Errors
    /// `Unavailable` if no holder is left. `Internal` if the snapshot is not exported.
    pub fn id(&self) -> Result<&str, Fault> {
        match &self.holders {
            Holders::Exporting(holders) => Ok(&holders.first().ok_or_else(lost)?.snapshot),
            Holders::Slot { holder, .. } => Ok(&holder.snapshot),
            Holders::Lending(_) => {
                Err(Fault::internal("a standby's snapshot must not be imported"))
            }
        }
    }

    /// Returns the way into the snapshot.
    ///
    /// # Errors
    /// `Unavailable` if no holder is left.
    pub fn access(&self) -> Result<SnapshotAccess, Fault> {
        match &self.holders {
            Holders::Exporting(_) | Holders::Slot { .. } => {
                Ok(SnapshotAccess::Exported(self.id()?.to_owned()))
            }
            Holders::Lending(lender) => Ok(SnapshotAccess::Lent(Arc::clone(lender))),
        }
    }

    /// Checks the holders of an exported snapshot and replaces those that are dead. Call this periodically.
    ///
    /// # Errors
    /// `Unavailable` if no holder is left, which means that the snapshot is lost.
    pub async fn keep(&mut self, env: &Env, dsn: &Dsn) -> Result<(), Fault> {
        let Holders::Exporting(holders) = &mut self.holders else {
            return Ok(());
        };
        for holder in std::mem::take(holders) {
            if holder.session.execute("SELECT 1").await.is_ok() {
                holders.push(holder);
            }
        }
        let id = holders.first().ok_or_else(lost)?.snapshot.clone();
        while holders.len() < HOLDERS {
            let session = Session::connect(env, dsn, Purpose::Control).await?;
            holders.push(Holder::join(session, &id).await?);
        }
        Ok(())
    }

    /// Returns a holder's own session, for catalog queries. Do not use it for statements that can
    /// fail, and do not end its transaction.
    ///
    /// # Errors
    /// `Unavailable` if no holder is left.
    pub async fn session(&self) -> Result<Session, Fault> {
        match &self.holders {
            Holders::Exporting(holders) => Ok(holders.last().ok_or_else(lost)?.session.share()),
            Holders::Slot { holder, .. } => Ok(holder.session.share()),
            Holders::Lending(lender) => lender.lend(Purpose::Control).await,
        }
    }
}

/// Begins a transaction at a moment when a standby has nothing to replay and no open transaction. Returns the
/// exact position of its snapshot, or `None` outside a transaction if no such moment comes soon.
async fn begin_at_rest(session: &Session) -> Result<Option<WalPosition>, Fault> {
    for _ in 0..STANDBY_TRIES {
        let replayed = log_end(session).await?;
        session.execute(BEGIN).await?;
        if session
            .query_one(IS_AT_REST, &[&replayed.to_string()])
            .await?
            .get(0)
        {
            return Ok(Some(replayed));
        }
        session.execute("COMMIT").await?;
        tokio::time::sleep(STANDBY_PAUSE).await;
    }
    Ok(None)
}

fn lost() -> Fault {
    Fault::unavailable("the snapshot is gone: every session that held it ended")
}

/// The SQLSTATEs of an import whose exporter has ended. The snapshot's file is missing (22023, or
/// 42704 in newer servers), or its process is gone (55000).
const EXPORTER_ENDED: [&str; 3] = ["22023", "42704", "55000"];

/// Begins a transaction in `session` under an exported snapshot.
///
/// # Errors
/// `Unavailable` if the snapshot is gone, or any other server error.
pub async fn import(session: &Session, snapshot: &str) -> Result<(), Fault> {
    let sql = format!(
        "{BEGIN}; SET TRANSACTION SNAPSHOT {}",
        holdfast_postgres_server::identifier::literal(snapshot)
    );
    match session.execute(&sql).await {
        Ok(()) => Ok(()),
        Err(fault) if sql_state(&fault).is_some_and(|state| EXPORTER_ENDED.contains(&state)) => {
            session.execute("ROLLBACK").await?;
            Err(Fault::unavailable(
                "the snapshot cannot be imported: the session that exported it ended",
            ))
        }
        Err(fault) => Err(fault),
    }
}

/// Returns the end of the server's WAL, including unwritten records. This is an upper bound for the
/// visible commits. On a standby, returns the end of the replayed WAL.
///
/// # Errors
/// The query fails.
pub async fn log_end(session: &Session) -> Result<WalPosition, Fault> {
    let row = session
        .query_one(
            "SELECT (CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn()
                          ELSE pg_catalog.pg_current_wal_insert_lsn() END)::text",
            &[],
        )
        .await?;
    parse_lsn(row.get(0))
}

/// Returns the low 32 bits of the oldest transaction id that the snapshot may not show.
pub async fn oldest_running(session: &Session) -> Result<u32, Fault> {
    const OLDEST: &str = "SELECT pg_catalog.pg_snapshot_xmin(pg_catalog.pg_current_snapshot())::pg_catalog.text::pg_catalog.int8 & 4294967295";
    let row = session.query_one(OLDEST, &[]).await?;
    u32::try_from(row.get::<_, i64>(0))
        .map_err(|_| Fault::internal("a transaction id has more than 32 bits"))
}

/// Reads the server's clock. An exact snapshot waits for all current writers, so one that is
/// requested afterwards sees everything committed until this time.
pub async fn clock(session: &Session) -> Result<Timestamp, Fault> {
    const CLOCK: &str =
        "SELECT (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000000)::pg_catalog.int8";
    let row = session.query_one(CLOCK, &[]).await?;
    u64::try_from(row.get::<_, i64>(0))
        .map(Timestamp::from_micros)
        .map_err(|_| Fault::precondition("the server's clock is before 1970").hint("set it"))
}

/// Parses an LSN that the server returned.
pub(crate) fn parse_lsn(text: Option<&str>) -> Result<WalPosition, Fault> {
    text.and_then(|text| text.parse().ok())
        .ok_or_else(|| Fault::internal("the server returned no WAL position"))
}

/// A relation that was truncated, rewritten or dropped after the session's snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MovedRelation {
    /// The relation.
    pub oid: Oid,
    /// Whether the relation was dropped. Otherwise it has a new file.
    pub dropped: bool,
}

/// Returns the relations that were truncated, rewritten or dropped since the session's snapshot.
/// The snapshot sees them as empty, or cannot read them. Rows read before this call are only valid
/// if their relation is not in the result.
///
/// # Errors
/// The query fails.
pub async fn moved_since(session: &Session) -> Result<Vec<MovedRelation>, Fault> {
    let rows = session
        .query(include_str!("snapshot/moved_relations.sql"), &[])
        .await?;
    Ok(rows
        .iter()
        .map(|row| MovedRelation {
            oid: Oid(row.get("oid")),
            dropped: row.get("is_dropped"),
        })
        .collect())
}
