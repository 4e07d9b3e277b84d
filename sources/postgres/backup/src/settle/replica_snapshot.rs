//! Reads rows of the final snapshot from the member's replica, which cannot import that snapshot.
//!
//! The replica takes its own, as soon as it has replayed the final one. A page range is the same in both if:
//!
//! 1. its table lost no row in between, which the final snapshot's slot shows; and
//! 2. all its rows are older than the transactions that the final snapshot may not see.
//!
//! So the primary serves only the newest pages of a table that grows, and the tables that are updated all the time.

use holdfast_postgres_log::hold::HoldWait;
use holdfast_postgres_log::pages::{PageRange, lock_unchanged};
use holdfast_postgres_log::snapshot::{HeldSnapshot, SnapshotSlot, oldest_running};
use holdfast_postgres_log::visibility::is_recent_condition;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::search_path::AS_PLANNED;
use holdfast_postgres_server::session::{Purpose, Session, SessionLender, sql_state};
use holdfast_types::{ErrorCode, Fault};
use parking_lot::Mutex;
use std::collections::BTreeSet;

use super::source_database::SourceDatabase;
use crate::replica::ReplicaSession;

/// The most sessions that read from the replica, which is as many as copy tables.
const MAX_READERS: usize = 4;

/// The replica's stand-in for a final snapshot. The default serves nothing.
#[derive(Default)]
pub(super) struct ReplicaSnapshot<'a> {
    idle: Mutex<Vec<SnapshotReader<'a>>>,
    /// The tables that lost no row between the final snapshot and the replica's snapshots.
    tables: BTreeSet<Oid>,
    /// The `xmin` of the final snapshot.
    oldest_running: u32,
}

/// A session with a snapshot of its own.
struct SnapshotReader<'a> {
    replica: ReplicaSession<'a>,
    lender: SessionLender,
}

impl<'a> ReplicaSnapshot<'a> {
    /// Takes an exact final snapshot, and becomes its stand-in if the member's replica can serve.
    pub(super) async fn take_final(
        &mut self,
        source: &'a SourceDatabase<'a>,
        show: &(dyn Fn(&HoldWait) + Send + Sync),
    ) -> Result<HeldSnapshot, Fault> {
        let member = source.member;
        let deadline = member.limits.hold_deadline;
        if !member.has_replica() {
            return HeldSnapshot::exact_showing(&member.env, &source.dsn, deadline, show).await;
        }
        let taking = HeldSnapshot::exact_with_slot(
            &member.env,
            &source.dsn,
            Plugin::TestDecoding,
            deadline,
            show,
        );
        let (held, slot) = Box::pin(taking).await?;
        let Some(mut slot) = slot else {
            return Ok(held);
        };
        match Box::pin(Self::open(source, &held, &mut slot)).await {
            Ok(opened) => {
                *self = opened;
                slot.release().await?;
            }
            Err(fault) => source.backup.notes.add(format!(
                "tables without a key are read from the primary: {}",
                fault.message
            )),
        }
        Ok(held)
    }

    async fn open(
        source: &'a SourceDatabase<'a>,
        held: &HeldSnapshot,
        slot: &mut SnapshotSlot,
    ) -> Result<Self, Fault> {
        if !slot.plugin.prints_text() {
            return Err(Fault::unsupported(
                "the server does not allow test_decoding",
            ));
        }
        let member = source.member;
        let mut readers = Vec::new();
        while readers.len() < MAX_READERS.min(member.limits.streams + 1) {
            let opening =
                ReplicaSession::open(member, &source.session, held.lsn(), &source.backup.notes);
            let Some(replica) = opening.await else {
                return Ok(Self::default());
            };
            let session = replica.share();
            session
                .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT")
                .await?;
            replica.check_history().await?;
            let lender = SessionLender::new(session).await?;
            readers.push(SnapshotReader { replica, lender });
        }
        let oldest_running = oldest_running(&held.session().await?).await?;
        let sql = format!(
            include_str!("replica_snapshot/growing_tables.sql"),
            slot = literal(&slot.name),
            oldest_running = oldest_running
        );
        let tables = slot.owner.query_value(&sql).await?.unwrap_or_default();
        Ok(Self {
            idle: Mutex::new(readers),
            tables: tables.split(' ').flat_map(str::parse).map(Oid).collect(),
            oldest_running,
        })
    }

    /// Calls `read` with a session that sees a range exactly as the final snapshot does. Returns `None` if the
    /// primary must serve that range.
    pub(super) async fn read<T, F>(
        &self,
        layout: &Layout,
        range: PageRange,
        read: impl FnOnce(Session) -> F,
    ) -> Result<Option<T>, Fault>
    where
        F: Future<Output = Result<(Session, T), Fault>>,
    {
        // Text may hold the names of objects, and a filter may read other tables.
        if !self.tables.contains(&layout.oid)
            || layout.has_text_columns()
            || layout.filter.is_some()
        {
            return Ok(None);
        }
        let Some(reader) = self.idle.lock().pop() else {
            return Ok(None);
        };
        let replica = &reader.replica;
        let checking = Box::pin(self.is_same(&reader, layout, range));
        let result = match replica.watch(checking).await {
            Ok(true) => {
                let reading = async {
                    let (session, result) = read(reader.lender.lend(Purpose::Data).await?).await?;
                    session.end_read().await?;
                    Ok(result)
                };
                match replica.watch(Box::pin(reading)).await {
                    Err(fault) if sql_state(&fault).is_some() => {
                        return Err(replica.report_failure(&fault));
                    }
                    result => Some(result?),
                }
            }
            Ok(false) => None,
            Err(fault) => {
                drop(replica.report_failure(&fault));
                return Ok(None);
            }
        };
        self.idle.lock().push(reader);
        Ok(result)
    }

    /// Checks that all rows of a range are older than the transactions that the final snapshot may
    /// not see.
    async fn is_same(
        &self,
        reader: &SnapshotReader<'_>,
        layout: &Layout,
        range: PageRange,
    ) -> Result<bool, Fault> {
        let session = reader.lender.lend(Purpose::Data).await?;
        let recent_rows = format!(
            "SELECT FROM ONLY {} WHERE {AS_PLANNED} AND {} AND {} LIMIT 1",
            session.spelling().qualified(&layout.schema, &layout.name),
            range.condition(),
            is_recent_condition(self.oldest_running.into())
        );
        let is_same = match lock_unchanged(&session, layout).await {
            Ok(()) => session.query(&recent_rows, &[]).await?.is_empty(),
            Err(fault) if fault.code == ErrorCode::HistoryGone => false,
            Err(fault) => return Err(fault),
        };
        session.end_read().await?;
        Ok(is_same)
    }
}
