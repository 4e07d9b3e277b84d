//! `holdfast schedule`.

use holdfast_client::{ControlApi, find_schedules, has_recovery_point, schedule_to_run, v1};
use holdfast_postgres_local::server_address::is_server_address;
use holdfast_source::MemberCheck;
use holdfast_types::{Fault, name_server};
use std::time::Duration;

use crate::args::{
    AlterScheduleArgs, CollectionArg, CreateScheduleArgs, ScheduleCommand, ScheduleCopyArgs,
    first_and_others, read_backup, stores,
};
use crate::context::Context;
use crate::exit::Exit;
use crate::keys;
use crate::requests::fields::{print_resolved_time, wire_target, wire_text};
use crate::requests::repeated_add::find_same_schedule;
use crate::requests::schedule_update::update_schedule;
use crate::typed_line;
use crate::views::{ControlledScheduleView, ScheduleView, SchedulesView};

/// How long the command waits for the members, after it has created a schedule.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(context: &Context, command: ScheduleCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let (name, verb) = match command {
        ScheduleCommand::Add(arguments) => {
            let first_run = arguments.first_run.as_deref();
            let first_run = first_run.and_then(|time| time.parse().ok());
            print_resolved_time(context, "first run at", first_run);
            let label = arguments.label.clone();
            let keys = arguments.keys.clone();
            let kdf = arguments.kdf.clone();
            let encryption = keys::read_keys(context, &keys, kdf.as_deref(), true).await?;
            let request = v1::CreateScheduleRequest {
                encryption,
                ..create(context, *arguments)?
            };
            let schedules = find_same_schedule(&api, &request).await?;
            let label = label.or_else(|| Some(schedules.first()?.label.clone()));
            let made = if schedules.is_empty() {
                api.create_schedule(request).await?
            } else {
                v1::CreateScheduleResponse {
                    schedules,
                    existed: true,
                }
            };
            if made.existed {
                let label = label.unwrap_or_default();
                context.output.note(format!(
                    "a schedule labelled \"{}\" already exists: nothing was created",
                    label.escape_debug()
                ));
            }
            warn_of_broken_promise(context, &api, &made.schedules).await;
            let view = SchedulesView::from(made.schedules);
            context.output.result(&view, || view.text());
            return Ok(Exit::Ok);
        }
        ScheduleCommand::List | ScheduleCommand::Show { schedule: None } => {
            let view = SchedulesView::from(api.list_schedules().await?.schedules);
            context.output.result(&view, || view.text());
            return Ok(Exit::Ok);
        }
        ScheduleCommand::Show {
            schedule: Some(schedule),
        } => {
            let mut found = fetch_schedules(&api, &schedule).await?;
            match (found.pop(), found.is_empty()) {
                (Some(only), true) => {
                    let view = ScheduleView(only);
                    context.output.result(&view, || view.text());
                }
                (last, _) => {
                    found.extend(last);
                    let view = SchedulesView::from(found);
                    context.output.result(&view, || view.sheets());
                }
            }
            return Ok(Exit::Ok);
        }
        ScheduleCommand::Update(arguments) => {
            let encryption = keys::further(context, &arguments.keys).await?;
            let found = fetch_schedules(&api, &arguments.schedule).await?;
            let update = v1::AlterScheduleRequest {
                // Either schedule of a pair identifies both.
                schedule: found.first().map_or(0, |schedule| schedule.id),
                encryption,
                ..alter(context, *arguments)?
            };
            let changed = update_schedule(context, &api, update).await?;
            let view = SchedulesView::from(changed);
            context.output.result(&view, || view.text());
            return Ok(Exit::Ok);
        }
        ScheduleCommand::Pause { schedule } => (schedule, "pause"),
        ScheduleCommand::Resume { schedule } => (schedule, "resume"),
        ScheduleCommand::Run { schedule } => (schedule, "run"),
        ScheduleCommand::Prove { schedule } => (schedule, "test"),
        ScheduleCommand::Remove { schedule } => (schedule, "drop"),
    };
    let found = fetch_schedules(&api, &name).await?;
    let chosen: Vec<&v1::Schedule> = match verb {
        "run" => schedule_to_run(&found).into_iter().collect(),
        // The full schedule has the restore test. Dropping it also drops the incremental one.
        "drop" | "test" => found.last().into_iter().collect(),
        _ => found.iter().collect(),
    };
    let mut views = Vec::new();
    for schedule in chosen {
        let request = v1::ControlScheduleRequest {
            schedule: schedule.id,
            verb: verb.to_owned(),
        };
        let answer = api.control_schedule(request).await?;
        views.push(ControlledScheduleView::new(schedule.id, verb, answer));
    }
    match views.as_slice() {
        [only] => context.output.result(only, || only.text()),
        several => context.output.result(&several, || {
            let texts: Vec<String> = several.iter().map(|view| view.text()).collect();
            texts.join("\n")
        }),
    }
    if let [only] = found.as_slice()
        && only.partner != 0
        && ["pause", "resume"].contains(&verb)
    {
        let both = typed_line::command(["schedule", verb, &only.label]);
        context.output.note(format!(
            "that is only its {} backups; for all, run: {both}",
            only.backup_type.to_lowercase()
        ));
    }
    Ok(Exit::Ok)
}

/// Warns if new schedules have a recovery point that a member cannot keep.
async fn warn_of_broken_promise(
    context: &Context,
    api: &dyn ControlApi,
    schedules: &[v1::Schedule],
) {
    let Some(schedule) = schedules
        .iter()
        .find(|schedule| has_recovery_point(schedule))
    else {
        return;
    };
    let checking = api.check_source(v1::CheckSourceRequest {
        name: schedule.source.clone(),
        ..v1::CheckSourceRequest::default()
    });
    // A failed check is ignored, because the first backup also reports a recovery point that cannot
    // be kept.
    let Ok(Ok(checked)) = tokio::time::timeout(CHECK_TIMEOUT, checking).await else {
        return;
    };
    for member in checked.members {
        let report: MemberCheck = serde_json::from_str(&member.report).unwrap_or_default();
        if let Some(why) = report.why_no_log {
            context.output.warning(&format!(
                "warning: a backup of {} needs snapshot mode, which keeps no recovery point: {why}",
                name_server(member.name.as_str())
            ));
        }
    }
}

/// Returns the schedule with this number, or those with this label: one, or a pair with the
/// incremental schedule first.
async fn fetch_schedules(api: &dyn ControlApi, name: &str) -> Result<Vec<v1::Schedule>, Fault> {
    find_schedules(api.list_schedules().await?.schedules, name)
}

fn create(
    context: &Context,
    mut arguments: CreateScheduleArgs,
) -> Result<v1::CreateScheduleRequest, Fault> {
    let (source, into) = read_backup(&arguments.words)?;
    let into = stores(
        std::mem::take(&mut arguments.into),
        into,
        "name the collection: INTO s3://BUCKET/PATH",
    )?;
    let source = match source {
        Some(address) if is_server_address(&address) => {
            return Err(Fault::invalid(
                "a schedule needs a registered source, not the address of a server",
            )
            .hint("register it first, `holdfast source add NAME ADDRESS`, and give its name"));
        }
        Some(name) => name,
        None => {
            return Err(Fault::invalid("the source is missing").hint("name a registered source"));
        }
    };
    let (into, more_into) = first_and_others(context.cluster_uris(&into)?);
    Ok(v1::CreateScheduleRequest {
        label: arguments.label.unwrap_or_default(),
        if_not_exists: arguments.if_not_exists,
        source,
        target: Some(wire_target(&arguments.target)?),
        into,
        more_into,
        revision_history: arguments.revision_history,
        execution_locality: wire_text(arguments.execution_locality),
        recurring: arguments.recurring,
        full_backup: arguments.full_backup.unwrap_or_default(),
        first_run: arguments.first_run.unwrap_or_default(),
        on_execution_failure: arguments.on_execution_failure.to_string(),
        on_previous_running: arguments.on_previous_running.to_string(),
        ignore_existing_backups: arguments.ignore_existing_backups,
        take_up_backups: false,
        accept: arguments.accept,
        encryption: None,
        keep: arguments.keep.unwrap_or_default(),
        keep_fulls: arguments.keep_fulls,
        default_retention: None,
        dry_run: false,
        restore_test: arguments.prove.unwrap_or_default(),
        restore_test_into: arguments.prove_into.unwrap_or_default(),
        options: arguments.options.wire(),
        keep_calendar: arguments.calendar.wire(),
        time_zone: arguments.calendar.time_zone.unwrap_or_default(),
        copy: wire_copy(context, &arguments.copy)?,
    })
}

fn wire_copy(
    context: &Context,
    arguments: &ScheduleCopyArgs,
) -> Result<Option<v1::CopyOptions>, Fault> {
    let stores = match arguments.copy_to.as_slice() {
        [none] if none.is_empty() => vec![String::new()],
        stores => context.cluster_uris(
            &stores
                .iter()
                .cloned()
                .map(CollectionArg::from)
                .collect::<Vec<_>>(),
        )?,
    };
    Ok(arguments.wire(stores))
}

fn alter(
    context: &Context,
    arguments: AlterScheduleArgs,
) -> Result<v1::AlterScheduleRequest, Fault> {
    let into: Vec<CollectionArg> = arguments
        .into
        .into_iter()
        .map(CollectionArg::from)
        .collect();
    let mut into = context.cluster_uris(&into)?.into_iter();
    Ok(v1::AlterScheduleRequest {
        schedule: 0,
        accept: arguments.accept,
        label: arguments.label,
        recurring: arguments.recurring,
        full_backup: arguments.full_backup,
        into: into.next(),
        more_into: into.collect(),
        revision_history: arguments.revision_history,
        on_execution_failure: arguments
            .on_execution_failure
            .map(|policy| policy.to_string()),
        on_previous_running: arguments
            .on_previous_running
            .map(|policy| policy.to_string()),
        encryption: None,
        keep: arguments.keep,
        keep_fulls: arguments.keep_fulls,
        restore_test: arguments.prove,
        restore_test_into: arguments.prove_into,
        execution_locality: arguments
            .execution_locality
            .map(|locality| locality.to_string()),
        keep_calendar: arguments.calendar.wire(),
        time_zone: arguments.calendar.time_zone,
        copy: wire_copy(context, &arguments.copy)?,
        options: arguments.options.wire(),
    })
}
