//! Notices that a partition came or went, even if it has left no trace in the catalogs or the log.
//!
//! The server analyses a prepared statement again after any DDL on a table whose OID it contains.
//! Only then does it read the literal `'now'`. So the statement's result shows whether it did, and
//! the statement takes no lock.
//!
//! The server also does that for all statements at once: when a temporary table gets a new schema, or when a burst of
//! DDL overflows its queue of invalidations. Nothing tells the two apart. But a partition can only be missing from a
//! state if it went *after* that state's time. So a round also records whether its end is beyond doubt.

use holdfast_postgres_layer::description::{PartitionState, SchemaState};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{STATEMENT_DEADLINE, Session};
use holdfast_types::Fault;
use tokio_postgres::Statement;

/// Selects the locks that a change of partitions holds. Its commit is visible before the server announces the change,
/// and it keeps the lock until then.
const CHANGING: &str = "SELECT FROM pg_catalog.pg_locks WHERE relation = ANY ($1) AND granted
    AND mode IN ('ShareUpdateExclusiveLock', 'AccessExclusiveLock')";

/// Watches the partitioned tables of one session's database.
#[derive(Default)]
pub(super) struct PartitionWatch {
    watch: Option<Watch>,
    /// Whether the statement was analysed again since the previous round's end.
    is_round_unsteady: bool,
    /// Whether the statement was analysed again since the last read of the log began.
    is_read_unsteady: bool,
}

/// What has happened to the partitions during a round.
pub(super) struct PartitionReport {
    pub(super) state: PartitionState,
    /// Whether no partition came or went since the round's last read of the log began, although one
    /// may have before.
    pub(super) has_steady_end: bool,
}

struct Watch {
    tables: Vec<Oid>,
    statement: Statement,
    analysed_at: String,
}

impl PartitionWatch {
    /// Call this before the time of a read is taken. In all methods, `session` must be outside a transaction.
    pub(super) async fn begin_read(&mut self, session: &Session) -> Result<(), Fault> {
        self.poll(session).await?;
        self.is_read_unsteady = false;
        Ok(())
    }

    /// Returns whether a partition may have come or gone since the read began.
    pub(super) async fn poll(&mut self, session: &Session) -> Result<bool, Fault> {
        if let Some(watch) = &mut self.watch {
            let is_analysed_again = watch.is_analysed_again(session).await?;
            self.is_round_unsteady |= is_analysed_again;
            self.is_read_unsteady |= is_analysed_again;
        }
        Ok(self.is_read_unsteady)
    }

    /// Returns what has happened since the last call.
    pub(super) async fn end_round(
        &mut self,
        session: &Session,
        schema: &SchemaState,
    ) -> Result<PartitionReport, Fault> {
        let relations = schema.relations.iter();
        let partitioned = relations.filter(|(_, table)| table.is_table && table.stamp.is_none());
        let tables: Vec<Oid> = partitioned.map(|(oid, _)| *oid).collect();
        if tables.is_empty() {
            self.watch = None;
        }
        // A new watch starts before the old one ends, so that no moment is left out.
        let new = match &self.watch {
            Some(watch) if watch.tables == tables => None,
            _ if tables.is_empty() => None,
            _ => Some(Watch::start(session, tables).await?),
        };
        let has_no_changer = match &self.watch {
            Some(watch) if self.is_round_unsteady => !watch.is_locked(session).await?,
            _ => false,
        };
        let is_read_unsteady = self.poll(session).await?;
        let state = match (&self.watch, self.is_round_unsteady) {
            (None, _) => PartitionState::Unwatched,
            (Some(_), false) => PartitionState::Steady,
            (Some(_), true) => PartitionState::Unsteady,
        };
        self.is_round_unsteady = false;
        self.watch = new.or(self.watch.take());
        Ok(PartitionReport {
            state,
            has_steady_end: has_no_changer && !is_read_unsteady,
        })
    }
}

impl Watch {
    async fn start(session: &Session, tables: Vec<Oid>) -> Result<Self, Fault> {
        let oids: Vec<String> = tables
            .iter()
            .map(|oid| format!("'{oid}'::pg_catalog.oid"))
            .collect();
        let sql = format!(
            "SELECT 'now'::pg_catalog.timestamptz::pg_catalog.text WHERE ARRAY[{}] IS NOT NULL",
            oids.join(", ")
        );
        let statement = session.within(STATEMENT_DEADLINE, session.client().prepare(&sql));
        let mut watch = Self {
            tables,
            statement: statement.await?,
            analysed_at: String::new(),
        };
        watch.is_analysed_again(session).await?;
        Ok(watch)
    }

    /// Whether the server has analysed the statement again since the last call.
    async fn is_analysed_again(&mut self, session: &Session) -> Result<bool, Fault> {
        let query = session.client().query_one(&self.statement, &[]);
        let now: String = session.within(STATEMENT_DEADLINE, query).await?.get(0);
        let before = std::mem::replace(&mut self.analysed_at, now);
        Ok(before != self.analysed_at)
    }

    async fn is_locked(&self, session: &Session) -> Result<bool, Fault> {
        let tables: Vec<u32> = self.tables.iter().map(|table| table.0).collect();
        Ok(!session.query(CHANGING, &[&tables]).await?.is_empty())
    }
}
