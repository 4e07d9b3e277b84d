//! Changes a schedule, for every command that does so.

use holdfast_client::{ControlApi, describe_delay_with_command, v1};
use holdfast_types::Fault;

use crate::context::Context;

/// Changes a schedule, and says which settings have no effect yet. Returns the pair.
pub(crate) async fn update_schedule(
    context: &Context,
    api: &dyn ControlApi,
    update: v1::AlterScheduleRequest,
) -> Result<Vec<v1::Schedule>, Fault> {
    let changed = api.alter_schedule(update).await?;
    for change in &changed.delayed {
        context.output.warning(&describe_delay_with_command(change));
    }
    Ok(changed.schedules)
}
