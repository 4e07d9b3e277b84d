//! Changes a schedule, for every command that does so.

use holdfast_client::{ControlApi, describe_delay_with_command, v1};
use holdfast_types::{Fault, Shortfall};

use crate::context::Context;

/// Changes a schedule, and says which settings have no effect yet. Asks at a terminal before it removes backups. Returns
/// the pair.
pub(crate) async fn update_schedule(
    context: &Context,
    api: &dyn ControlApi,
    mut update: v1::AlterScheduleRequest,
) -> Result<Vec<v1::Schedule>, Fault> {
    let removes_backups = |fault: &Fault| {
        fault
            .split_shortfalls()
            .is_some_and(|(_, names)| names == [Shortfall::REMOVED_BACKUPS])
    };
    let changed = match api.alter_schedule(update.clone()).await {
        Err(fault)
            if removes_backups(&fault)
                && context.confirm(format!("{}. Go on?", fault.message)).await =>
        {
            update.accept.push(Shortfall::REMOVED_BACKUPS.to_owned());
            api.alter_schedule(update).await?
        }
        other => other?,
    };
    for change in &changed.delayed {
        context.output.warning(&describe_delay_with_command(change));
    }
    Ok(changed.schedules)
}
