//! `holdfast protect`. Each step finds what an earlier run has done, so the command can be repeated.

mod agreement;
mod earlier_run;
mod first_runs;
mod limits;
mod passphrase;
mod plan;
mod registration;
mod replica;
mod report;
mod standby;

use holdfast_client::setup::{keep_store, test_store};
use holdfast_client::{ControlApi, SourceState, v1};
use holdfast_types::Fault;

use self::plan::ProtectPlan;
use self::registration::register;
use crate::args::{ONLY_MEMBER, ProtectArgs};
use crate::collection_uri::place_of;
use crate::context::Context;
use crate::exit::Exit;
use crate::one_shot::{LOCAL_SOURCE, OneShot};
use crate::own_cluster::{OwnCluster, Service, Variables};

pub(super) async fn run(context: &Context, arguments: ProtectArgs) -> Result<Exit, Fault> {
    if arguments.words.is_empty() {
        return Box::pin(restart(context, &arguments)).await;
    }
    // The own cluster is the one that this command starts on this machine. `None` means that another cluster is used.
    let own = OwnCluster::choose(context, &arguments).await?;
    match &own {
        None => OwnCluster::refuse_options(&arguments)?,
        Some(own) if own.exists() => {
            // A later refusal must not leave the cluster stopped.
            if own.apply_options(context, &arguments).await? {
                Box::pin(own.start(context)).await?;
            }
        }
        Some(_) => {}
    }
    let mut plan = Box::pin(ProtectPlan::read(context, &arguments, own.as_ref())).await?;
    Box::pin(replica::check(context, &plan)).await?;
    let new = own.as_ref().filter(|own| !own.exists());
    let is_service = match &own {
        Some(own) => own.needs_service(context, &arguments).await,
        None => false,
    };
    if let Some(new) = new {
        new.check_place(context).await?;
        let cluster = new.describe_plan(is_service);
        if !Box::pin(agree_without_cluster(context, &mut plan, cluster)).await? {
            return Ok(Exit::Ok);
        }
    }
    if is_service && !arguments.dry_run {
        Service::prepare().await?;
    }
    if let Some(new) = new {
        let pg_tools = arguments.pg_tools.as_deref();
        let servers: Vec<_> = [&plan.server]
            .into_iter()
            .chain(plan.standby.as_ref().map(|standby| &standby.server))
            .collect();
        new.create(context, &servers, &plan.into, pg_tools).await?;
    }
    let context = match &own {
        Some(own) => Box::pin(start_own(context, &plan, own, is_service)).await?,
        None => context.clone(),
    };
    let api = context.client()?;
    let setting_up = Box::pin(set_up(&context, &api, &mut plan, new.is_some()));
    let is_set_up = setting_up.await.map_err(|fault| match &own {
        Some(own) => own.explain_refused_path(fault),
        None => fault,
    })?;
    if !is_set_up {
        return Ok(Exit::Ok);
    }
    let name = &plan.protection.source;
    let is_waiting = !arguments.detach && !arguments.dry_run;
    let mut exit = Ok(Exit::Ok);
    if is_waiting {
        exit = first_runs::follow(&context, &api, name).await;
    }
    let mut state = "is scheduled";
    let has_backup = is_waiting && exit == Ok(Exit::Ok);
    if has_backup {
        state = match first_runs::check_health(&context, &api, name).await? {
            SourceState::Protected => "is protected",
            // A first run counts as a success despite warnings: the backup has just finished, and
            // `check_health` has printed the warnings.
            SourceState::NeedsAttention | SourceState::Unscheduled if !plan.is_repeated => {
                "is protected"
            }
            SourceState::NeedsAttention => "needs attention",
            _ => {
                exit = Ok(Exit::Problems);
                "is not wholly protected"
            }
        };
    }
    if has_backup && let Some(standby) = &plan.standby {
        match Box::pin(standby.set_up(&context, &api, name)).await {
            Ok(Exit::Ok) => {}
            other => exit = other.map_err(|fault| fault.context("cannot set up the standby")),
        }
    }
    let document = serde_json::json!({ "source": name, "collection": place_of(&plan.into), "passphrase_file": plan.key.file() });
    context.output.result(&document, || {
        format!("{name} {state}; `holdfast health` shows how it is doing")
    });
    if let Some(own) = own {
        context.output.note(own.describe_use());
    }
    exit
}

/// Starts the cluster of an earlier run.
async fn restart(context: &Context, arguments: &ProtectArgs) -> Result<Exit, Fault> {
    let Some(own) = OwnCluster::find(context, arguments.data_dir.as_deref())? else {
        return Err(Fault::invalid(
            "no server is named, and no earlier run has left a cluster here",
        )
        .hint(
            "write postgres://ROLE@HOST/DATABASE INTO COLLECTION, or name the cluster's --data-dir",
        ));
    };
    if arguments.dry_run || earlier_run::names_changes(arguments) {
        return Err(
            Fault::invalid("without a server, this command only starts the cluster")
                .hint("to change a protection, repeat its server and collection"),
        );
    }
    own.apply_options(context, arguments).await?;
    if own.needs_service(context, arguments).await {
        Service::prepare().await?;
        own.install_service(context).await?;
    }
    own.start(context).await?;
    let document = serde_json::json!({ "directory": own.directory() });
    context.output.result(&document, || {
        format!(
            "the cluster in {} runs; `holdfast health` shows how it is doing",
            own.directory()
        )
    });
    context.output.note(own.describe_use());
    Ok(Exit::Ok)
}

/// Checks and asks through a cluster in this process, so that a refusal leaves nothing behind.
async fn agree_without_cluster(
    context: &Context,
    plan: &mut ProtectPlan<'_>,
    cluster: String,
) -> Result<bool, Fault> {
    let pg_tools = plan.arguments.pg_tools.clone();
    let checker =
        OneShot::start_with(context, ONLY_MEMBER.parse()?, plan.server.clone(), pg_tools).await?;
    let api = checker.cluster().api();
    let agreed = plan.agree(context, api, LOCAL_SOURCE, cluster).await;
    checker.abandon(context).await;
    agreed
}

/// Starts the cluster's process with the environment variables that the plan needs.
async fn start_own(
    context: &Context,
    plan: &ProtectPlan<'_>,
    own: &OwnCluster,
    is_service: bool,
) -> Result<Context, Fault> {
    if !plan.arguments.dry_run {
        let mut uris = plan.key.list_kms_keys();
        uris.push(&plan.into);
        own.add_variables(context, Variables::needed_for(&uris))
            .await?;
        if is_service {
            own.install_service(context).await?;
        }
    }
    own.start(context).await
}

/// Creates the source, its schedule and its channels, or changes those of an earlier run. Returns
/// whether there is a schedule.
async fn set_up(
    context: &Context,
    api: &dyn ControlApi,
    plan: &mut ProtectPlan<'_>,
    is_agreed: bool,
) -> Result<bool, Fault> {
    let is_new = register(api, &plan.protection.source, &plan.server).await?;
    let scheduling = async {
        let known = earlier_run::find_schedule(api, plan).await?;
        plan.is_repeated = known.is_some();
        replica::register(context, api, plan, is_new).await?;
        match known {
            Some(schedule) => earlier_run::change(context, api, plan, &schedule)
                .await
                .map(|()| true),
            None => schedule(context, api, plan, is_agreed).await,
        }
    };
    let scheduled = Box::pin(scheduling).await;
    if is_new && scheduled != Ok(true) {
        let dropped = api.drop_source(&plan.protection.source).await;
        // The first error names the cause.
        scheduled?;
        dropped?;
        return Ok(false);
    }
    if scheduled == Ok(true) && !plan.arguments.dry_run {
        let warning = plan
            .alarms
            .put(api, &plan.protection.source, context.env.entropy.as_ref())
            .await?;
        if let Some(warning) = warning {
            context.output.warning(&warning);
        }
    }
    scheduled
}

/// Creates the schedule, if the user agrees.
async fn schedule(
    context: &Context,
    api: &dyn ControlApi,
    plan: &mut ProtectPlan<'_>,
    is_agreed: bool,
) -> Result<bool, Fault> {
    let name = plan.protection.source.clone();
    if is_agreed {
        // The checks have passed in this process. They run again in the cluster's process, which
        // has fewer environment variables and rights.
        let checking = async {
            plan.protection.review(api).await?;
            test_store(api, &plan.into).await
        };
        let checked = checking.await;
        checked.map_err(|fault| fault.context("the cluster's process fails a check"))?;
    } else {
        let cluster = context.coordinators.join(", ");
        if !plan.agree(context, api, &name, cluster).await? {
            return Ok(false);
        }
    }
    plan.limits.apply(api, &name).await?;
    let into = keep_store(api, &name, &plan.into).await?;
    let request = v1::CreateScheduleRequest {
        encryption: plan.key.keys(context).await?,
        ignore_existing_backups: plan.arguments.ignore_existing_backups,
        ..plan.protection.request(&into)
    };
    api.create_schedule(request).await.map(|_| true)
}
