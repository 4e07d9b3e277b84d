//! A snapshot at an exact LSN, used as a backup's final snapshot. It contains exactly the
//! transactions whose commit records precede that LSN.
//!
//! A temporary slot provides it, because the slot's exported snapshot matches its consistent point.
//! Holdfast's own sessions, the *holders*, immediately import the snapshot and export it again. The
//! slot is then dropped.
//!
//! # Crash consistency
//! A snapshot is lost when all its holders are gone. Its work is then repeated under a later
//! snapshot. Transactions that already imported it can finish.

use futures::try_join;
use holdfast_env::Env;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::replication::ReplicationSession;
use holdfast_postgres_server::session::{Purpose, Session, sql_state};
use holdfast_types::{Fault, Timestamp};
use std::time::Duration;

use crate::hold::{HoldWait, create_slot};

/// The number of sessions that hold a snapshot, so that it survives the loss of one.
const HOLDERS: usize = 2;

/// A snapshot that can be imported as long as this value lives.
#[derive(Debug)]
pub struct HeldSnapshot {
    lsn: WalPosition,
    /// The server of an exact snapshot.
    system_id: Option<u64>,
    holders: Vec<Holder>,
}

#[derive(Debug)]
struct Holder {
    session: Session,
    snapshot: String,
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
        let holder = || Box::pin(Session::connect(env, dsn, Purpose::Control));
        let creating = async {
            let slots = Box::pin(ReplicationSession::connect(env, dsn));
            let (first, mut slots) = try_join!(holder(), slots)?;
            let system_id = slots.identify().await?.system_id;
            // A temporary slot belongs to its session, so the backend's pid makes the name unique.
            let name = format!("holdfast_exact_{}", slots.pid());
            let usual = (name.as_str(), Plugin::Pgoutput);
            let slot = match create_slot(&first, &mut slots, usual, true, deadline, show).await {
                Err(fault) if Plugin::refused_by(&fault).is_some() => {
                    let other = (name.as_str(), Plugin::TestDecoding);
                    create_slot(&first, &mut slots, other, true, deadline, show).await?
                }
                created => created?,
            };
            Ok((first, slots, system_id, name, slot))
        };
        let ((first, mut slots, system_id, name, slot), second) = try_join!(creating, holder())?;
        let mut held = Self {
            lsn: slot.consistent_point,
            system_id: Some(system_id),
            holders: Vec::with_capacity(HOLDERS),
        };
        for session in [first, second] {
            import(&session, &slot.snapshot).await?;
            held.add(session).await?;
        }
        // The slot would be dropped with its session, but release its WAL and catalog rows now.
        slots.drop_slot(&name).await?;
        Ok(held)
    }

    /// Takes a snapshot without a slot, for snapshot mode. Its position is only an upper bound: the
    /// end of the WAL just afterwards. It is zero if the server refuses to tell, as Aurora may.
    ///
    /// # Errors
    /// The server returns an error.
    pub async fn plain(env: &Env, dsn: &Dsn) -> Result<Self, Fault> {
        let first = Session::connect(env, dsn, Purpose::Control).await?;
        let second = Session::connect(env, dsn, Purpose::Control).await?;
        first
            .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .await?;
        let mut held = Self {
            lsn: WalPosition::ZERO,
            system_id: None,
            holders: Vec::with_capacity(HOLDERS),
        };
        held.add(first).await?;
        held.lsn = match log_end(&second).await {
            Err(fault) if !fault.is_retryable() => WalPosition::ZERO,
            other => other?,
        };
        import(&second, held.id()?).await?;
        held.add(second).await?;
        Ok(held)
    }

    async fn add(&mut self, session: Session) -> Result<(), Fault> {
        let row = session
            .query_one("SELECT pg_catalog.pg_export_snapshot()", &[])
            .await?;
        self.holders.push(Holder {
            snapshot: row.get(0),
            session,
        });
        Ok(())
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

    /// Returns the id that any process can pass to [`import`].
    ///
    /// # Errors
    /// `Unavailable` if no holder is left.
    pub fn id(&self) -> Result<&str, Fault> {
        let holder = self.holders.first();
        holder
            .map(|holder| holder.snapshot.as_str())
            .ok_or_else(lost)
    }

    /// Checks the holders and replaces those that are dead. Call this periodically.
    ///
    /// # Errors
    /// `Unavailable` if no holder is left, which means that the snapshot is lost.
    pub async fn keep(&mut self, env: &Env, dsn: &Dsn) -> Result<(), Fault> {
        let mut alive = Vec::with_capacity(HOLDERS);
        for holder in std::mem::take(&mut self.holders) {
            if holder.session.query_one("SELECT 1", &[]).await.is_ok() {
                alive.push(holder);
            }
        }
        self.holders = alive;
        let id = self.id()?.to_owned();
        while self.holders.len() < HOLDERS {
            let session = Session::connect(env, dsn, Purpose::Control).await?;
            import(&session, &id).await?;
            self.add(session).await?;
        }
        Ok(())
    }

    /// Returns a session inside the snapshot, for catalog queries. Do not use it for statements
    /// that can fail.
    ///
    /// # Errors
    /// `Unavailable` if no holder is left.
    pub fn session(&self) -> Result<&Session, Fault> {
        self.holders
            .last()
            .map(|holder| &holder.session)
            .ok_or_else(lost)
    }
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
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT {}",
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
        .query(
            "SELECT c.oid, pg_catalog.pg_relation_filenode(c.oid) IS NULL FROM pg_catalog.pg_class c
             JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
             WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'
               AND pg_catalog.pg_relation_filenode(c.oid) IS DISTINCT FROM c.relfilenode
             ORDER BY c.oid",
            &[],
        )
        .await?;
    Ok(rows
        .iter()
        .map(|row| MovedRelation {
            oid: Oid(row.get(0)),
            dropped: row.get(1),
        })
        .collect())
}
