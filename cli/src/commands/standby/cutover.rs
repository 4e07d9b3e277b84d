//! `holdfast standby cutover`. This process stops the old databases' writes and carries the traffic over. A job
//! promotes each standby.

mod plan;
mod promotions;
mod run;
mod trials;

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::cutover::{Cutover, CutoverOptions, MovedNames, Recovery};
use holdfast_postgres_local::server_address::ServerAddress;
use holdfast_postgres_local::traffic::{Route, Traffic, TrafficOptions};
use holdfast_postgres_local::{Dsn, OpenServer};
use holdfast_types::{ByteCount, Fault, Options};

use self::promotions::{Promotions, WITHOUT_CLUSTER};
use self::run::CutoverRun;
use super::address::split_address;
use crate::args::{CutoverArgs, RestoreArgs, RestoreTime, StandbyArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::one_shot::{OneShot, open_server, read_server};
use crate::requests::restore::{RestoreInvocation, read_invocation};

/// Returns the address of another database on the same server.
fn step_outside(server: ServerAddress, database: &str, is_dry_run: bool) -> ServerAddress {
    match server.database.as_deref() {
        Some(other) if other != database => server,
        _ => server.outside_of(database, is_dry_run),
    }
}

pub(super) async fn run(
    context: &Context,
    arguments: CutoverArgs,
    standby: StandbyArgs,
) -> Result<Exit, Fault> {
    let mut typed = standby.clone().into_restore(None);
    typed.dry_run = arguments.dry_run;
    let to = typed
        .to
        .as_ref()
        .ok_or_else(|| Fault::invalid("name the standby's server with --to"))?;
    let new = read_server(context, to, typed.one_shot.password.as_ref()).await?;
    let new = open_server(context, &mut split_address(&mut typed, new)).await?;
    let database = typed.target.database.concat();
    let old = read_server(context, &arguments.old, None).await?;
    let old = open_server(
        context,
        &mut step_outside(old, &database, arguments.dry_run),
    )
    .await?
    .dsn;

    let names = MovedNames {
        new: typed
            .new_db_name
            .clone()
            .unwrap_or_else(|| database.clone()),
        old: database,
    };
    let one = (!arguments.all).then_some(&names);
    let options = read_options(context, &arguments, &typed).await?;
    let traffic_options = read_traffic(context, &arguments, options.logins.clone()).await?;
    let mut cutover =
        Cutover::open(&context.env, [old.clone(), new.dsn.clone()], one, options).await?;
    let recovery = cutover.find_recovery().await?;
    let route = Route {
        old,
        new: new.dsn.clone(),
        databases: cutover.list_names(),
    };
    let traffic = Traffic::plan(&context.env, traffic_options, route.clone()).await?;

    let unfinished = cutover.list_unfinished().await?;
    let mut invocations = Vec::new();
    for names in &route.databases {
        let own = if arguments.all {
            standby.for_database(&names.old, &names.new)
        } else {
            standby.clone()
        };
        // The time lets a cluster find the collection, although later backups lack the closed database.
        let as_of = match (recovery, unfinished.get(&names.new)) {
            (Recovery::Complete, None) => continue,
            (Recovery::Complete, Some(time)) => Some(RestoreTime::At(time.to_string().parse()?)),
            _ => None,
        };
        let mut restore = own.into_restore(as_of);
        if restore.target.database != [names.new.as_str()] {
            restore.new_db_name = Some(names.new.clone());
        }
        if restore.into_source.is_some() {
            restore.to = None;
        }
        if !arguments.accept.is_empty() {
            restore.options.parsed.set("accept", &arguments.accept)?;
        }
        let reading = Box::pin(read_invocation(context, restore)).await;
        let (invocation, _) = reading.map_err(|fault| explain_no_collection(fault, recovery))?;
        invocations.push(invocation);
    }
    let mut run = CutoverRun {
        context,
        arguments: &arguments,
        cutover,
        traffic,
        route,
    };
    let Some(source) = typed.into_source.clone() else {
        return Box::pin(run_here(&mut run, recovery, typed, invocations, new)).await;
    };
    let requests = invocations.into_iter().map(RestoreInvocation::wire);
    let api = context.client()?;
    let requests = requests.collect::<Result<_, _>>()?;
    let promotions = Promotions::new(context, &api, requests, Some(source));
    Box::pin(run.perform(recovery, promotions)).await
}

fn explain_no_collection(fault: Fault, recovery: Recovery) -> Fault {
    if recovery == Recovery::Start {
        return fault;
    }
    fault.hint(format!(
        "an earlier cutover has not ended, and the application may wait. {WITHOUT_CLUSTER}"
    ))
}

/// Runs the promotions in this process. All of them are prepared at once, so each needs a slot.
async fn run_here(
    run: &mut CutoverRun<'_>,
    recovery: Recovery,
    typed: RestoreArgs,
    invocations: Vec<RestoreInvocation>,
    new: OpenServer,
) -> Result<Exit, Fault> {
    let context = run.context;
    let mut arguments = typed.one_shot;
    arguments.streams = arguments
        .streams
        .max(u32::try_from(invocations.len()).unwrap_or(u32::MAX));
    let one_shot = OneShot::start_anew(context, &arguments).await?;
    let performing = async {
        let api: &dyn ControlApi = one_shot.cluster().api();
        let mut requests: Vec<v1::SubmitRestoreRequest> = Vec::new();
        if let Some(first) = invocations.first() {
            let source = one_shot
                .resume(context, first.member(api).await?.parse()?, new)
                .await?;
            for invocation in invocations {
                requests.push(invocation.onto(source.clone())?);
            }
        }
        run.perform(recovery, Promotions::new(context, api, requests, None))
            .await
    };
    let done = Box::pin(performing).await;
    one_shot.abandon(context).await;
    done
}

async fn read_options(
    context: &Context,
    arguments: &CutoverArgs,
    typed: &RestoreArgs,
) -> Result<CutoverOptions, Fault> {
    let mut logins = Vec::new();
    for login in &arguments.login {
        let mut server = read_server(context, login, None).await?;
        // Try the login now, so that a wrong password is not blamed on the new server later. A
        // closed database refuses the session only after the password was accepted.
        match open_server(context, &mut server).await {
            Ok(opened) => logins.push(opened.dsn),
            Err(fault) if holdfast_postgres_local::is_past_login(&fault) => {
                logins.push(server.dsn()?)
            }
            Err(fault) => return Err(fault.context("--login")),
        }
    }
    let rights = typed.options.parsed.rights;
    Ok(CutoverOptions {
        pause: arguments.max_pause,
        compared: ByteCount(u64::from(arguments.compare_mib) << 20),
        owners: rights.owners,
        grants: rights.grants,
        creates_roles: rights.owners && !rights.skip_missing_roles,
        logins,
        keeps_clients: !arguments.pgbouncer.is_empty() || arguments.switch_command.is_some(),
        accepted: arguments.accept.clone(),
    })
}

async fn read_traffic(
    context: &Context,
    arguments: &CutoverArgs,
    logins: Vec<Dsn>,
) -> Result<TrafficOptions, Fault> {
    let mut poolers = Vec::new();
    for address in &arguments.pgbouncer {
        let pooler = read_server(context, address, None).await?;
        poolers.push(pooler.with_database("pgbouncer").dsn()?);
    }
    Ok(TrafficOptions {
        poolers,
        pooler_file: arguments.pgbouncer_file.clone(),
        pause_command: arguments.pause_command.clone(),
        switch_command: arguments.switch_command.clone(),
        resume_command: arguments.resume_command.clone(),
        check_command: arguments.check_command.clone(),
        logins,
    })
}
