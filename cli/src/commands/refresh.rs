//! `holdfast refresh`: sets up or changes a schedule's masked copy, and refreshes it now.

use holdfast_client::{ControlApi, find_schedules, v1};
use holdfast_proto::wire_to_fault;
use holdfast_types::{
    BackupOptions, Fault, JobOption, Options, Refresh, ScheduledLayer, SourceKind, ValueKind,
};
use std::time::Duration;

use crate::args::{RawAddress, RefreshArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::follow_to_end;
use crate::requests::members::read_members;
use crate::requests::restore::destination::TO_CONNECT;
use crate::views::DryRunView;
use crate::{keys, mask_draft};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run(context: &Context, arguments: RefreshArgs) -> Result<Exit, Fault> {
    let api = context.client()?;
    let full = fetch_full(&api, &arguments.schedule).await?;
    let before = v1::JobOptions::read::<BackupOptions>(full.options.as_ref())?.refresh;
    let own_source = format!("{}-staging", full.source);
    if arguments.remove {
        save(&api, &full, Refresh::default()).await?;
        if before.into == own_source {
            api.drop_source(&own_source).await?;
        }
        context.output.note(format!(
            "schedule {} refreshes nothing; no database was dropped",
            full.label
        ));
        return Ok(Exit::Ok);
    }
    let mut refresh = apply_arguments(&arguments, before.clone());
    let mut server = None;
    if let Some(address) = &arguments.to {
        let (database, member) = read_destination(context, address)?;
        refresh.database = database;
        refresh.into.clone_from(&own_source);
        server = Some(member);
    }
    if refresh.database.is_empty() || before.mask.is_empty() && arguments.mask.is_none() {
        return Err(
            Fault::invalid("a new refresh needs a database and a mask").hint(
                "add --to postgres://ROLE@HOST/DATABASE --mask FILE; an empty file gives a draft",
            ),
        );
    }
    let keys = keys::choose_keys(&api, None, &full.into).await;
    let restore = v1::SubmitRestoreRequest {
        from: full.into.clone(),
        target: full.target.clone(),
        encryption: keys,
        options: v1::JobOptions::of(&refresh.make_options()),
        ..v1::SubmitRestoreRequest::default()
    };
    let drafted = Box::pin(mask_draft::check_restore(context, &api, &restore)).await;
    drafted.map_err(|fault| match arguments.mask {
        Some(_) => fault,
        // The cluster has its own copy of the file.
        None => fault.hint("add the printed lines to the mask, and hand it over with --mask FILE"),
    })?;
    if let Some(member) = server {
        let trial = v1::SubmitRestoreRequest {
            into_source: own_source.clone(),
            new_db_name: refresh.database.clone(),
            ..restore
        };
        let trial = (!full.newest_backup.is_empty()).then_some(trial);
        Box::pin(register(&api, own_source, member, trial)).await?;
    }
    let is_moved = !before.database.is_empty() && before.database != refresh.database;
    let moved = is_moved.then(|| {
        format!(
            "the refresh now goes to database {}, and no longer to {}",
            refresh.database, before.database
        )
    });
    if refresh == before {
        let request = v1::ControlScheduleRequest {
            schedule: full.id,
            verb: "refresh".to_owned(),
        };
        api.control_schedule(request).await?;
    } else {
        save(&api, &full, refresh).await?;
    }
    let exit = follow_next(context, &api, &full).await;
    if let Some(note) = moved {
        context.output.warning(&note);
    }
    exit
}

async fn fetch_full(api: &dyn ControlApi, name: &str) -> Result<v1::Schedule, Fault> {
    let all = api.list_schedules().await?.schedules;
    let named = find_schedules(all.clone(), name)?.pop().unwrap_or_default();
    let is_full =
        |own: &v1::Schedule| own.id == named.partner && own.layer() == ScheduledLayer::Full;
    Ok(all.into_iter().find(is_full).unwrap_or(named))
}

fn apply_arguments(arguments: &RefreshArgs, mut refresh: Refresh) -> Refresh {
    for (text, given) in [
        (&mut refresh.mask, &arguments.mask),
        (&mut refresh.recurring, &arguments.recurring),
        (&mut refresh.sql, &arguments.run_sql),
    ] {
        if let Some(given) = given {
            text.clone_from(given);
        }
    }
    for (list, given) in [
        (&mut refresh.customer, &arguments.customer),
        (&mut refresh.links, &arguments.links),
        (&mut refresh.accept, &arguments.accept),
        (&mut refresh.table_data, &arguments.exclude_table_data),
    ] {
        if !given.is_empty() {
            *list = given
                .iter()
                .filter(|text| !text.is_empty())
                .cloned()
                .collect();
        }
    }
    refresh.same_masks = arguments.same_masks.unwrap_or(refresh.same_masks);
    refresh
}

/// Returns the database of an address, and its server. That is reached through another database, which is not replaced.
fn read_destination(
    context: &Context,
    address: &RawAddress,
) -> Result<(String, v1::Member), Fault> {
    let mut member = read_members(context, &[], Some(address), None)?.remove(0);
    let database = member
        .server
        .database
        .clone()
        .filter(|name| !TO_CONNECT.contains(&name.as_str()));
    let database = database.ok_or_else(|| {
        Fault::invalid("the address names no database to replace")
            .hint("write postgres://ROLE@HOST/DATABASE")
    })?;
    member.server = member.server.outside_of(&database, false);
    Ok((database, member.wire()))
}

/// Makes a server that of the refresh, unless it refuses the `trial`. The last one then stays.
async fn register(
    api: &dyn ControlApi,
    name: String,
    mut member: v1::Member,
    trial: Option<v1::SubmitRestoreRequest>,
) -> Result<(), Fault> {
    let sources = api.list_sources().await?.sources;
    let known = sources.iter().find(|source| source.name == name);
    let is_same =
        known.is_some_and(|own| own.members.iter().any(|own| own.address == member.address));
    member.clear_password = !is_same && member.password.is_empty();
    let members = vec![member];
    if let Some(mut trial) = trial {
        trial.proposed_members.clone_from(&members);
        let (view, fault) = DryRunView::new(api.check_restore(trial).await?);
        if let Some(fault) = fault.or_else(|| view.find_refusal()) {
            return Err(fault);
        }
    }
    let request = v1::RegisterSourceRequest {
        name,
        kind: SourceKind::Postgres.to_string(),
        members,
    };
    match known {
        Some(_) => api.update_source(request).await.map(drop),
        None => api.register_source(request).await.map(drop),
    }
}

async fn save(api: &dyn ControlApi, full: &v1::Schedule, refresh: Refresh) -> Result<(), Fault> {
    let given = refresh.values();
    let make_option = |option: JobOption| {
        let values = given
            .iter()
            .find(|(own, _)| own.name == option.name)
            .map(|(_, values)| values.clone());
        let usual = matches!(option.kind, ValueKind::Bool { .. }).then(|| false.to_string());
        v1::JobOption {
            name: option.name.to_owned(),
            values: values.unwrap_or_else(|| usual.into_iter().collect()),
        }
    };
    let request = v1::AlterScheduleRequest {
        schedule: full.id,
        options: Some(v1::JobOptions {
            given: Refresh::list().into_iter().map(make_option).collect(),
        }),
        ..v1::AlterScheduleRequest::default()
    };
    api.alter_schedule(request).await.map(drop)
}

/// Follows the first refresh that begins after the state `earlier`.
async fn follow_next(
    context: &Context,
    api: &dyn ControlApi,
    earlier: &v1::Schedule,
) -> Result<Exit, Fault> {
    let before = earlier.refresh.clone().unwrap_or_default();
    loop {
        let full = fetch_full(api, &earlier.id.to_string()).await?;
        if full.newest_backup.is_empty() || !full.is_active() {
            context
                .output
                .note("the refresh begins when the schedule is active and has a backup");
            return Ok(Exit::Ok);
        }
        let refresh = full
            .refresh
            .ok_or_else(|| Fault::not_found("the refresh has been removed"))?;
        let ended = refresh
            .last
            .filter(|last| Some(last) != before.last.as_ref());
        let mut jobs = [refresh.running]
            .into_iter()
            .chain(ended.as_ref().map(|last| last.job));
        if let Some(job) = jobs.find(|job| ![0, before.running].contains(job)) {
            let exit = follow_to_end(context, api, job).await?;
            context
                .output
                .note(format!("the cluster repeats this: {}", refresh.recurrence));
            return Ok(exit);
        }
        if let Some(error) = ended
            .filter(|last| last.job == 0)
            .and_then(|last| last.error)
        {
            return Err(wire_to_fault(error));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
