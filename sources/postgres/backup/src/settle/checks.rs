//! Checks that the server, the database and the hold are still those that were planned.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::hold;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::replication::{ReplicationSession, SystemIdentity};
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_types::{ErrorCode, Fault, Target};
use tokio_postgres::error::SqlState;

use super::hold_guard::HoldGuard;
use super::source_database::SourceDatabase;
use crate::PostgresMember;
use crate::begin::system;
use crate::holds::needed_from;
use crate::plan::DatabasePlan;
use crate::rollback::{check_history, check_read_marks, leave_read_mark};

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

/// Checks that the name still refers to the planned database.
async fn check_database(session: &Session, planned: Oid) -> Result<(), Fault> {
    let sql =
        "SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()";
    let row = session.query_one(sql, &[]).await?;
    if Oid(row.get(0)) == planned {
        Ok(())
    } else {
        Err(Fault::not_found(
            "the database was dropped, and another one now has its name",
        ))
    }
}

/// Checks that the member's address was not changed after the backup began.
pub(super) fn check_server(plan: &DatabasePlan, system_id: u64) -> Result<(), Fault> {
    if system_id == plan.system_id {
        return Ok(());
    }
    Err(Fault::precondition(
        "the server at this address is not the same server as when the backup started",
    )
    .hint("take the backup again"))
}

/// Checks that every change since the start is still available.
pub(super) async fn check_source(
    source: &SourceDatabase<'_>,
    guard: &HoldGuard<'_>,
) -> Result<(), Fault> {
    check_database(&source.session, source.plan.database).await?;
    let Some(log) = &source.plan.log else {
        return if source.plan.is_exact {
            // An exact snapshot reports the system id, so the server is checked when the snapshot
            // is taken.
            Ok(())
        } else {
            check_server(source.plan, system(&source.session).await?.0)
        };
    };
    let now = ReplicationSession::connect(source.env(), &source.dsn)
        .await?
        .identify()
        .await?;
    let then = SystemIdentity {
        system_id: source.plan.system_id,
        timeline: source.plan.timeline,
        flushed: log.start,
    };
    let slot = &log.names.slot;
    let database = &source.plan.name;
    let from = needed_from(source.backup, log.start);
    hold::verify_present(&source.session, slot, database, from, &then, &now).await?;
    if log.continues
        && let Some(parent) = DatabaseCatalog::find(&source.backup.parent, source.plan.database)?
    {
        let collected = source.backup.log.as_deref();
        check_history(source.member, &source.session, &parent, collected).await?;
    }
    // After a promotion, the page ranges are not used.
    if log.fork.is_none() {
        check_read_marks(source.backup, &source.session).await?;
    }
    guard.check_wal_budget().await
}

/// Lets the backup's other databases notice if the server loses commits that this finished one has.
pub(super) async fn mark_for_others(
    source: &SourceDatabase<'_>,
    catalog: &DatabaseCatalog,
) -> Result<(), Fault> {
    let is_alone = matches!(&source.backup.target, Target::Databases(names) if names.len() == 1);
    if is_alone || source.plan.log.is_none() {
        return Ok(());
    }
    let has_commit = catalog
        .last_commit
        .is_some_and(|last| last.commit >= catalog.start);
    // A publication does not show every commit.
    if !has_commit && !catalog.plugin().needs_publication() {
        return Ok(());
    }
    leave_read_mark(source.member, source.backup, &source.session, catalog.end).await
}

/// Ends the chain if an error shows that the log passes a time without the publication. The
/// server can never decode that part, even if the publication is created again.
pub(super) fn check_publication(publication: Option<&str>, fault: &Fault) -> Result<(), Fault> {
    let publication = publication.unwrap_or_default();
    let is_undefined = sql_state(fault) == Some(SqlState::UNDEFINED_OBJECT.code());
    if publication.is_empty() || !is_undefined || !fault.message.contains(publication) {
        return Ok(());
    }
    let message = format!("the chain's publication {publication} was dropped");
    Err(Fault::new(ErrorCode::HistoryGone, message)
        .hint("take a full backup: it starts a new chain"))
}
