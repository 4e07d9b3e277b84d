//! Makes the `add` commands idempotent, so that a deployment script can repeat them.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{ErrorCode, Fault};

use crate::collection_uri::place_of;
use crate::context::Context;
use crate::views::describe_difference;

/// Accepts the refusal of an `add`, if the cluster has exactly what the command asks for.
pub(crate) async fn accept_if_same(
    context: &Context,
    api: &dyn ControlApi,
    refusal: Fault,
    request: v1::CompareRequest,
) -> Result<(), Fault> {
    if refusal.code != ErrorCode::AlreadyExists {
        return Err(refusal);
    }
    let refusal = match &request.source {
        Some(source) => refusal.hint(format!(
            "run `holdfast source update {}`, or choose another name",
            source.name
        )),
        None => refusal,
    };
    let comparison = match api.compare(request).await {
        Ok(comparison) if comparison.exists => comparison,
        // The comparison fails for a caller who is not an admin. The original error then stands.
        _ => return Err(refusal),
    };
    if comparison.differences.is_empty() {
        context.output.note(format!(
            "{}, with these settings: nothing was changed",
            refusal.message
        ));
        return Ok(());
    }
    let differences: Vec<String> = comparison
        .differences
        .iter()
        .map(describe_difference)
        .collect();
    Err(Fault {
        message: format!(
            "{}, with other settings ({})",
            refusal.message,
            differences.join("; ")
        ),
        ..refusal
    })
}

/// Returns the pair that an earlier run of `schedule add` has made. Fails if that pair has other settings.
pub(crate) async fn find_same_schedule(
    api: &dyn ControlApi,
    request: &v1::CreateScheduleRequest,
) -> Result<Vec<v1::Schedule>, Fault> {
    let mut pair = api.list_schedules().await?.schedules;
    pair.retain(|own| {
        own.source == request.source && (request.label.is_empty() || own.label == request.label)
    });
    if pair.is_empty() || request.if_not_exists {
        return Ok(Vec::new());
    }
    let comparing = api.compare(v1::CompareRequest {
        schedule: Some(request.clone()),
        ..v1::CompareRequest::default()
    });
    let differences = match comparing.await {
        Ok(comparison) if comparison.differences.is_empty() => {
            pair.retain(|own| [own.id, own.partner].contains(&comparison.schedule));
            return Ok(pair);
        }
        Ok(comparison) => comparison.differences,
        Err(_) if pair.iter().any(|own| own.into == place_of(&request.into)) => Vec::new(),
        Err(_) => return Ok(Vec::new()),
    };
    let is_of_other_backups =
        |own: &v1::Difference| matches!(own.setting.as_str(), "into" | "databases" | "tables");
    if request.label.is_empty() || differences.iter().any(is_of_other_backups) {
        return Ok(Vec::new());
    }
    let mut parts = vec![format!(
        "schedule {} already writes to this collection",
        request.label
    )];
    parts.extend(differences.iter().map(describe_difference));
    Err(Fault::new(ErrorCode::AlreadyExists, parts.join("; ")).hint(
        "change it with `holdfast schedule update`, add --if-not-exists, or choose another label",
    ))
}
