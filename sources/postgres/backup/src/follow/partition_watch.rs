//! Notices that a partition came or went, even if it has left no trace in the catalogs or the log.
//!
//! The server analyses a prepared statement again after any DDL on a table whose OID it contains.
//! Only then does it read the literal `'now'`. So the statement's result shows whether it did, and
//! the statement takes no lock.

use holdfast_postgres_layer::description::{PartitionState, SchemaState};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{STATEMENT_DEADLINE, Session};
use holdfast_types::Fault;
use tokio_postgres::Statement;

/// Watches the partitioned tables of one session's database.
#[derive(Default)]
pub(super) struct PartitionWatch(Option<Watch>);

struct Watch {
    tables: Vec<Oid>,
    statement: Statement,
    analysed_at: String,
}

impl PartitionWatch {
    /// Returns what has happened since the last call. `session` must be outside a transaction.
    pub(super) async fn check(
        &mut self,
        session: &Session,
        schema: &SchemaState,
    ) -> Result<PartitionState, Fault> {
        let relations = schema.relations.iter();
        let partitioned = relations.filter(|(_, table)| table.is_table && table.stamp.is_none());
        let tables: Vec<Oid> = partitioned.map(|(oid, _)| *oid).collect();
        if tables.is_empty() {
            self.0 = None;
            return Ok(PartitionState::Unwatched);
        }
        // A new watch starts before the old one ends, so that no moment is left out.
        let new = match &self.0 {
            Some(watch) if watch.tables == tables => None,
            _ => Some(Watch::start(session, tables).await?),
        };
        let state = match &mut self.0 {
            Some(watch) => watch.check(session).await?,
            None => PartitionState::Unwatched,
        };
        self.0 = new.or(self.0.take());
        Ok(state)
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
        watch.check(session).await?;
        Ok(watch)
    }

    async fn check(&mut self, session: &Session) -> Result<PartitionState, Fault> {
        let query = session.client().query_one(&self.statement, &[]);
        let now: String = session.within(STATEMENT_DEADLINE, query).await?.get(0);
        let before = std::mem::replace(&mut self.analysed_at, now);
        Ok(if before == self.analysed_at {
            PartitionState::Steady
        } else {
            PartitionState::Unsteady
        })
    }
}
