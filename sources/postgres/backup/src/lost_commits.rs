//! Finds the commits that a chain has, and that a promoted or restored server lacks.

use holdfast_postgres_history::{HistoryFork, find_lost_commits};
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::replication::ReplicationSession;
use holdfast_postgres_state::moment::ChainReader;
use holdfast_source::{LayerReader, LoggedBackup};
use holdfast_types::{Fault, RelationId};
use std::collections::BTreeMap;

use crate::PostgresMember;
use crate::failover::find_last_shared;
use crate::rollback::find_rollback;

/// Tells an incremental's job of the lost commits, if there are any.
///
/// # Errors
/// Only those that another attempt may not have. The backup does not depend on the result.
pub(crate) async fn record(member: &PostgresMember, backup: &LoggedBackup) -> Result<(), Fault> {
    let Some(parent) = backup.parent_layer.as_deref() else {
        return Ok(());
    };
    match Box::pin(search_chain(member, backup, parent)).await {
        Err(fault) if !fault.is_retryable() => {
            tracing::warn!(%fault, "cannot tell whether the server has lost commits");
            Ok(())
        }
        searched => searched,
    }
}

async fn search_chain(
    member: &PostgresMember,
    backup: &LoggedBackup,
    parent: &dyn LayerReader,
) -> Result<(), Fault> {
    let forks = find_forks(member, backup).await?;
    if forks.is_empty() {
        return Ok(());
    }
    let layers = parent.whole_chain().await?;
    let Some(log) = layers.whole_log() else {
        return Ok(());
    };
    let chain = ChainReader {
        layer_reader: layers.as_ref(),
        log: log.as_ref(),
        scratch_dirs: &member.scratch_dirs,
    };
    if let Some(commits) = find_lost_commits(chain, &forks).await? {
        backup.lost_commits.add(commits);
    }
    Ok(())
}

/// Returns where the server's history leaves that of each database in the parent layer.
async fn find_forks(
    member: &PostgresMember,
    backup: &LoggedBackup,
) -> Result<BTreeMap<RelationId, HistoryFork>, Fault> {
    let mut sender = ReplicationSession::connect(&member.env, &member.dsn).await?;
    let now = sender.identify().await?;
    let mut history = String::new();
    if now.timeline > 1 {
        history = sender.timeline_history(now.timeline).await?;
    }
    drop(sender);

    let mut forks = BTreeMap::new();
    for bytes in &backup.parent {
        let parent = DatabaseCatalog::decode(bytes)?;
        let fork = if parent.system_id != now.system_id {
            None
        } else if parent.timeline == now.timeline {
            find_fork_of_rollback(member, backup, &parent).await?
        } else {
            find_last_shared(&history, parent.timeline)
        };
        forks.extend(fork.map(|fork| (parent.relation_id(Oid(0)), fork)));
    }
    Ok(forks)
}

async fn find_fork_of_rollback(
    member: &PostgresMember,
    backup: &LoggedBackup,
    parent: &DatabaseCatalog,
) -> Result<Option<HistoryFork>, Fault> {
    let session = match member.control(&parent.facts.name).await {
        Ok(session) => session,
        Err(fault) if fault.is_retryable() => return Err(fault),
        // The other databases may still exist.
        Err(_) => return Ok(None),
    };
    let position = find_rollback(member, &session, parent, backup.log.as_deref()).await?;
    Ok(position.map(|position| HistoryFork {
        position,
        first_lost_at: None,
    }))
}
