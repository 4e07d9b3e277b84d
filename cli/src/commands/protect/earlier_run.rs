//! Finds what an earlier run has set up, and changes it as the options say.

use holdfast_client::schedule_settings::plan_update;
use holdfast_client::setup::ExistingBackups;
use holdfast_client::{ControlApi, find_schedules, has_recovery_point, v1};
use holdfast_postgres_local::server_address::is_same_login;
use holdfast_types::{Fault, Shortfall};

use super::limits::{ServerLimits, find_source};
use super::plan::ProtectPlan;
use crate::args::{MemberAddress, ONLY_MEMBER, ProtectArgs};
use crate::collection_uri::place_of;
use crate::context::Context;
use crate::requests::schedule_update::update_schedule;

/// The settings that `--keep forever` clears.
const RETENTION: [&str; 7] = [
    "keep",
    "keep_fulls",
    "keep_daily",
    "keep_weekly",
    "keep_monthly",
    "keep_yearly",
    "shed",
];

/// Returns the full schedule, if it exists. Fails if it is for something else.
pub(super) async fn find_schedule(
    api: &dyn ControlApi,
    plan: &ProtectPlan<'_>,
) -> Result<Option<v1::Schedule>, Fault> {
    let name = &plan.protection.source;
    let mut schedules = api.list_schedules().await?.schedules;
    schedules.retain(|schedule| schedule.label == *name);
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
                .map(|connection| connection.uri),
        );
    }
    let is_same = stores
        .iter()
        .any(|store| place_of(store) == place_of(&plan.into));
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
        "change it with `holdfast schedule update {name}`, or choose another --name"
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
    settings.iter().any(|setting| setting.is_some())
        || arguments.prove_limit_mib.is_some()
        || ServerLimits::of_arguments(arguments) != ServerLimits::default()
        || arguments.standby.is_some()
        || arguments.replica.is_some()
        || arguments.heartbeat.is_some()
        || arguments.notify.is_some()
}

/// Replaces the source's stored address and password with those of this command, if the stored
/// login fails. Returns whether the login was replaced.
async fn renew_login(
    context: &Context,
    api: &dyn ControlApi,
    plan: &ProtectPlan<'_>,
) -> Result<bool, Fault> {
    let name = &plan.protection.source;
    let Err(fault) = plan.protection.review(api).await else {
        return Ok(false);
    };
    let sources = api.list_sources().await?.sources;
    let source = sources.into_iter().find(|source| source.name == *name);
    if plan.arguments.dry_run {
        return Err(fault);
    }
    let Some(mut source) = source else {
        return Err(fault);
    };
    let typed = MemberAddress::nowhere(ONLY_MEMBER.parse()?, plan.server.clone()).wire();
    for member in &mut source.members {
        if is_same_login(&member.address, &typed.address) {
            member.address.clone_from(&typed.address);
            member.password.clone_from(&typed.password);
        }
    }
    let request = v1::RegisterSourceRequest {
        name: source.name,
        kind: source.kind,
        members: source.members,
    };
    api.update_source(request).await?;
    plan.protection.review(api).await?;
    context.output.note(format!(
        "the cluster could not log in to {name}, and has got this command's address and password"
    ));
    Ok(true)
}

/// Fails if the command names other keys than the backups have. The user might otherwise keep a key
/// that opens no backup.
async fn check_keys(
    context: &Context,
    api: &dyn ControlApi,
    plan: &ProtectPlan<'_>,
    schedule: &v1::Schedule,
) -> Result<(), Fault> {
    let is_named = plan.key.file().is_none() || plan.arguments.keys.passphrase_file.is_some();
    if !is_named {
        return Ok(());
    }
    let keys = plan.key.read_existing(context).await?;
    let mut is_other = keys.is_some() != schedule.keys.is_some();
    if !is_other && !schedule.newest_backup.is_empty() {
        let existing = plan
            .protection
            .find_existing(api, &schedule.into, keys.as_ref())
            .await?;
        is_other = existing == ExistingBackups::OtherKeys;
    }
    if !is_other {
        return Ok(());
    }
    let name = &plan.protection.source;
    Err(Fault::precondition(format!(
        "{name} is protected already, and its backups have other keys"
    ))
    .hint(format!(
        "leave the key out, or change the keys with `holdfast schedule update {name}`"
    )))
}

/// Returns the options that differ from the schedule, as they were typed, and the update for them.
async fn plan_changes(
    api: &dyn ControlApi,
    plan: &ProtectPlan<'_>,
) -> Result<(Vec<String>, v1::AlterScheduleRequest), Fault> {
    let arguments = plan.arguments;
    let limit = arguments.prove_limit_mib.map(|limit| limit.to_string());
    let is_forever = plan.protection.retention.keep.is_empty();
    let retention = if is_forever {
        &RETENTION[..]
    } else {
        &["keep"]
    };
    let options: [(&str, &Option<String>, &[&str]); 5] = [
        ("--keep", &arguments.keep, retention),
        ("--prove", &arguments.prove, &["prove"]),
        ("--prove-into", &arguments.prove_into, &["prove_into"]),
        (
            "--recovery-point",
            &arguments.recovery_point,
            &["options.recovery_point"],
        ),
        ("--prove-limit-mib", &limit, &["options.prove_limit_mib"]),
    ];
    if options.iter().all(|(_, value, _)| value.is_none()) {
        return Ok(Default::default());
    }
    let wanted = plan.protection.request(&plan.into);
    let request = v1::CompareRequest {
        schedule: Some(wanted.clone()),
        ..v1::CompareRequest::default()
    };
    let mut comparison = api.compare(request).await?;
    let all = std::mem::take(&mut comparison.differences);
    let mut changes = Vec::new();
    for (flag, value, settings) in options {
        let is_named =
            |difference: &&v1::Difference| settings.contains(&difference.setting.as_str());
        let named: Vec<_> = all.iter().filter(is_named).cloned().collect();
        if let Some(value) = value
            && !named.is_empty()
        {
            changes.push(format!("{flag} {value}"));
            comparison.differences.extend(named);
        }
    }
    let update = plan_update(&wanted, &comparison)
        .map_err(|setting| Fault::internal(format!("{setting} cannot be changed")))?;
    Ok((changes, update))
}

/// Changes the settings of a schedule that the options name, if the user agrees.
pub(super) async fn change(
    context: &Context,
    api: &dyn ControlApi,
    plan: &ProtectPlan<'_>,
    schedule: &v1::Schedule,
) -> Result<(), Fault> {
    let name = &plan.protection.source;
    let arguments = plan.arguments;
    let is_renewed = renew_login(context, api, plan).await?;
    check_keys(context, api, plan, schedule).await?;
    if let Some(time) = &arguments.recovery_point
        && has_recovery_point(schedule) != plan.protection.recovery_point.is_some()
    {
        let message = format!(
            "{name} is protected already, and --recovery-point {time} needs other schedules"
        );
        return Err(Fault::precondition(message).hint(format!(
            "run `holdfast unprotect {name}`, and then this command again"
        )));
    }
    let (mut changes, mut update) = plan_changes(api, plan).await?;
    if arguments.yes {
        update.accept.push(Shortfall::REMOVED_BACKUPS.to_owned());
    }
    let changes_schedule = !changes.is_empty();
    changes.extend(plan.limits.list_changes(&find_source(api, name).await?));
    if changes.is_empty() {
        let has_alarms = plan.alarms.heartbeat.is_some() || plan.alarms.notification.is_some();
        let outcome = if has_alarms {
            "only its alarms change"
        } else if is_renewed || arguments.replica.is_some() {
            "nothing else was changed"
        } else {
            "nothing was changed"
        };
        context
            .output
            .note(format!("{name} is protected already: {outcome}"));
        return Ok(());
    }
    let changes = changes.join(" ");
    if arguments.dry_run {
        let note = format!(
            "{name} is protected already, and would change to {changes}: nothing was changed"
        );
        context.output.note(note);
        return Ok(());
    }
    let note = format!("{name} is protected already, and changes to {changes}");
    context.output.note(note);
    if !arguments.yes {
        context.require_confirmation("Change it?").await?;
    }
    plan.limits.apply(api, name).await?;
    if changes_schedule {
        update_schedule(context, api, update).await?;
    }
    Ok(())
}
