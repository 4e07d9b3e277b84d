//! Finds what an earlier run has set up, and changes it as the options say.

use holdfast_client::{ControlApi, find_schedules, has_recovery_point, v1};
use holdfast_types::{Age, Fault, MemberName};

use super::plan::Plan;
use crate::args::{MemberAddress, ONLY_MEMBER, ProtectArgs};
use crate::commands::place_of;
use crate::commands::source::is_same_login;
use crate::context::Context;

/// Registers the source, unless the cluster has it. Returns whether it is new.
pub(super) async fn register(api: &dyn ControlApi, plan: &Plan<'_>) -> Result<bool, Fault> {
    let name = &plan.protection.source;
    if let Some(known) = api
        .list_sources()
        .await?
        .sources
        .iter()
        .find(|it| it.name == *name)
    {
        let is_same = known
            .members
            .iter()
            .any(|it| is_same_login(&it.address, &plan.server.address));
        return is_same.then_some(false).ok_or_else(|| {
                Fault::precondition(format!("source {name} already is another server or role"))
                    .hint(format!(
                        "if this server replaces it, run `holdfast unprotect {name} --server-is-lost` first; or choose another --name"
                    ))
            });
    }
    let member = MemberAddress::nowhere(ONLY_MEMBER.parse::<MemberName>()?, plan.server.clone());
    let request = v1::RegisterSourceRequest {
        name: name.clone(),
        kind: plan.server.kind.to_string(),
        members: vec![member.wire()],
    };
    api.register_source(request).await.map(|_| true)
}

/// Returns the full schedule, if it exists. Fails if it is for something else.
pub(super) async fn find_schedule(
    api: &dyn ControlApi,
    plan: &Plan<'_>,
) -> Result<Option<v1::Schedule>, Fault> {
    let name = &plan.protection.source;
    let mut schedules = api.list_schedules().await?.schedules;
    schedules.retain(|it| it.label == *name);
    if schedules.is_empty() {
        return Ok(None);
    }
    // The full schedule comes last.
    let known = find_schedules(schedules, name)?.pop().unwrap_or_default();
    let mut stores = vec![known.into.clone()];
    if known.into == format!("external://{name}") {
        stores.extend(
            api.list_connections(name)
                .await?
                .connections
                .into_iter()
                .map(|it| it.uri),
        );
    }
    let is_same = stores.iter().any(|it| place_of(it) == place_of(&plan.into));
    if is_same
        && known.source == *name
        && known.target.clone().unwrap_or_default().databases == plan.protection.databases
    {
        return Ok(Some(known));
    }
    let message = format!(
        "schedule {name} already exists, with other databases or another collection: {}",
        known.into
    );
    Err(Fault::precondition(message).hint(format!(
        "change it with `holdfast schedule alter {name}`, or choose another --name"
    )))
}

/// Returns whether an option names a setting of the schedule or a channel.
pub(super) fn names_changes(arguments: &ProtectArgs) -> bool {
    let settings = [
        &arguments.keep,
        &arguments.prove,
        &arguments.prove_into,
        &arguments.recovery_point,
    ];
    settings.iter().any(|it| it.is_some())
        || arguments.heartbeat.is_some()
        || arguments.notify.is_some()
}

/// Changes the settings of a schedule that the options name, if the user agrees.
pub(super) async fn change(
    context: &Context,
    api: &dyn ControlApi,
    plan: &Plan<'_>,
    schedule: &v1::Schedule,
) -> Result<(), Fault> {
    let name = &plan.protection.source;
    let arguments = plan.arguments;
    if plan.key.file().is_none() && plan.key.is_none() == schedule.keys.is_some() {
        return Err(Fault::precondition(format!(
            "{name} is protected already, with other encryption"
        ))
        .hint(format!(
            "change its keys with `holdfast schedule alter {name}`"
        )));
    }
    let wanted = plan.protection.request(&plan.into);
    let mut request = v1::AlterScheduleRequest {
        schedule: schedule.id,
        ..v1::AlterScheduleRequest::default()
    };
    let mut changes = Vec::new();
    if let Some(age) = &arguments.keep
        && Age::read(age)? != Age::read(&schedule.keep)?
    {
        changes.push(format!("--keep {age}"));
        request.keep = Some(age.clone());
    }
    let test = schedule.restore_test.as_ref();
    if let Some(cadence) = &arguments.prove
        && plan
            .protection
            .restore_test
            .as_ref()
            .map(|it| it.trim_start_matches('@'))
            != test.map(|it| it.recurrence.trim_start_matches('@'))
    {
        changes.push(format!("--prove {cadence}"));
        request.restore_test = Some(wanted.restore_test);
    }
    if let Some(source) = &arguments.prove_into
        && test.map(|it| &it.into_source) != Some(source)
    {
        changes.push(format!("--prove-into {source}"));
        request.restore_test_into = Some(source.clone());
    }
    if let Some(time) = &arguments.recovery_point {
        if has_recovery_point(schedule) != plan.protection.recovery_point.is_some() {
            let message = format!(
                "{name} is protected already, and --recovery-point {time} needs other schedules"
            );
            return Err(Fault::precondition(message).hint(format!(
                "run `holdfast unprotect {name}`, and then this command again"
            )));
        }
        let read = |options: &Option<v1::JobOptions>| options.clone().unwrap_or_default().read();
        if read(&wanted.options)?.recovery_point != read(&schedule.options)?.recovery_point {
            changes.push(format!("--recovery-point {time}"));
            request.options = wanted.options;
        }
    }
    if changes.is_empty() {
        let has_alarms = plan.alarms.heartbeat.is_some() || plan.alarms.notification.is_some();
        let outcome = if has_alarms {
            "only its alarms change"
        } else {
            "nothing was changed"
        };
        context
            .output
            .note(format!("{name} is protected already: {outcome}"));
        return Ok(());
    }
    context.output.note(format!(
        "{name} is protected already, and changes to {}",
        changes.join(" ")
    ));
    if arguments.dry_run {
        return Ok(());
    }
    if !arguments.yes && !context.confirm("Change it?".to_owned()).await {
        return Err(
            Fault::precondition("nothing was changed").hint("confirm at a terminal, or add --yes")
        );
    }
    api.alter_schedule(request).await.map(drop)
}
