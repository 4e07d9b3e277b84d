//! The replica from which a protected server is read.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::check_replica;
use holdfast_postgres_local::server_address::{MAINTENANCE, is_same_login};
use holdfast_types::Fault;

use super::plan::ProtectPlan;
use crate::args::ReplicaChoice;
use crate::context::Context;

/// Reads `--replica`. The server's role has the same password there.
fn read_choice(plan: &ProtectPlan<'_>) -> Result<ReplicaChoice, Fault> {
    let mut choice = ReplicaChoice::read(plan.arguments.replica.as_ref(), None)?;
    if let ReplicaChoice::Use(replica) = &mut choice
        && replica.password.is_none()
        && replica.dsn()?.user == plan.server.dsn()?.user
    {
        replica.password.clone_from(&plan.server.password);
    }
    Ok(choice)
}

/// Refuses a replica that backups could not read, because the primary would get their load.
pub(super) async fn check(context: &Context, plan: &ProtectPlan<'_>) -> Result<(), Fault> {
    let ReplicaChoice::Use(replica) = read_choice(plan)? else {
        return Ok(());
    };
    let database = plan.server.database.as_deref().unwrap_or(MAINTENANCE);
    let primary = plan.server.dsn()?.with_database(database);
    let replica = replica.dsn()?;
    let address = replica.address();
    check_replica(&context.env, &primary, &replica)
        .await
        .map_err(|fault| fault.context(format_args!("replica {address} cannot be used")))?;
    context
        .output
        .note(format!("replica {address} can serve the large tables"));
    Ok(())
}

/// Gives the registered source the replica of this command. A dry run changes only a new source,
/// which it removes again.
pub(super) async fn register(
    context: &Context,
    api: &dyn ControlApi,
    plan: &ProtectPlan<'_>,
    is_new: bool,
) -> Result<(), Fault> {
    let choice = read_choice(plan)?;
    if choice == ReplicaChoice::Keep || plan.arguments.dry_run && !is_new {
        return Ok(());
    }
    let name = &plan.protection.source;
    let sources = api.list_sources().await?.sources;
    let Some(mut source) = sources.into_iter().find(|source| source.name == *name) else {
        return Ok(());
    };
    for member in &mut source.members {
        if is_same_login(&member.address, &plan.server.address) {
            choice.apply_to(member);
        }
    }
    let request = v1::RegisterSourceRequest {
        name: source.name,
        kind: source.kind,
        members: source.members,
    };
    api.update_source(request).await?;
    if !is_new {
        context
            .output
            .note(format!("{name} has got this command's --replica"));
    }
    Ok(())
}
