//! Checks that the server, the database and the hold are still those that were planned.

use holdfast_postgres_log::hold;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::replication::{ReplicationSession, SystemIdentity};
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_types::{ErrorCode, Fault};
use tokio_postgres::error::SqlState;

use super::SettleContext;
use crate::PostgresMember;
use crate::begin::system;
use crate::holds::needed_from;
use crate::plan::DatabasePlan;

/// Reads the server's system id in the same way as planning did. A managed service may deny access
/// to the SQL function.
pub(super) async fn system_id(
    member: &PostgresMember,
    dsn: &Dsn,
    session: &Session,
    plan: &DatabasePlan,
) -> Result<u64, Fault> {
    if plan.log.is_some() || plan.is_exact {
        let mut asked = ReplicationSession::connect(&member.env, dsn).await?;
        Ok(asked.identify().await?.system_id)
    } else {
        Ok(system(session).await?.0)
    }
}

impl SettleContext<'_> {
    /// Reads the server's identity over the replication protocol.
    async fn identity(&self) -> Result<SystemIdentity, Fault> {
        ReplicationSession::connect(&self.member.env, &self.dsn)
            .await?
            .identify()
            .await
    }

    /// Checks that the name still refers to the planned database.
    async fn check_database(&self) -> Result<(), Fault> {
        let sql =
            "SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()";
        let row = self.session.query_one(sql, &[]).await?;
        if Oid(row.get(0)) == self.plan.database {
            Ok(())
        } else {
            Err(Fault::not_found(
                "the database was dropped, and another one now has its name",
            ))
        }
    }

    /// Checks that the member's address was not changed after the backup began.
    pub(super) fn check_server(&self, system_id: u64) -> Result<(), Fault> {
        if system_id == self.plan.system_id {
            return Ok(());
        }
        Err(
            Fault::precondition("the member is not the same server as when the backup started")
                .hint("take the backup again"),
        )
    }

    /// Checks that every change since the start is still available.
    pub(super) async fn check(&self) -> Result<(), Fault> {
        self.check_database().await?;
        let Some(log) = &self.plan.log else {
            return if self.plan.is_exact {
                // The snapshot will show its server.
                Ok(())
            } else {
                self.check_server(system(&self.session).await?.0)
            };
        };
        let now = self.identity().await?;
        let then = SystemIdentity {
            system_id: self.plan.system_id,
            timeline: self.plan.timeline,
            flushed: log.start,
        };
        let slot = &log.names.slot;
        let database = &self.plan.name;
        let from = needed_from(self.backup, log.start);
        hold::verify_present(&self.session, slot, database, from, &then, &now).await?;
        self.check_wal_budget().await
    }

    /// Ends the chain if an error shows that the log passes a time without the publication. The
    /// server can never decode that part, even if the publication is created again.
    pub(super) fn check_publication(&self, fault: &Fault) -> Result<(), Fault> {
        let publication = self.hold_names().0.unwrap_or_default();
        let is_undefined = sql_state(fault) == Some(SqlState::UNDEFINED_OBJECT.code());
        if publication.is_empty() || !is_undefined || !fault.message.contains(publication) {
            return Ok(());
        }
        let message = format!("the chain's publication {publication} was dropped");
        Err(Fault::new(ErrorCode::HistoryGone, message)
            .hint("take a full backup: it starts a new chain"))
    }
}
