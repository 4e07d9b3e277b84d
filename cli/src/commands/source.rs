//! `holdfast source`.

mod upgrade;

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::{SettingOrigin, connection_string, is_same_login};
use holdfast_types::{ErrorCode, Fault, SourceKind, name_server};
use serde::Serialize;

use crate::args::{LimitArgs, MemberAddress, RawAddress, ReplicaChoice, SourceArgs, SourceCommand};
use crate::context::Context;
use crate::exit::Exit;
use crate::name_filter::only;
use crate::requests::members::{kind_of, read_members};
use crate::requests::repeated_add::accept_if_same;
use crate::views::{CheckView, SourceView, SourcesView};

#[derive(Serialize)]
struct DroppedView {
    dropped: String,
}

pub(super) async fn run(context: &Context, command: SourceCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    match command {
        SourceCommand::Add(arguments) => {
            let members = read_source_members(context, &arguments)?;
            let request = request(arguments, &members)?;
            let source = match api.register_source(request.clone()).await {
                Ok(source) => source,
                Err(refusal) => {
                    let compared = v1::CompareRequest {
                        source: Some(request.clone()),
                        ..v1::CompareRequest::default()
                    };
                    accept_if_same(context, &api, refusal, compared).await?;
                    let mut sources = api.list_sources().await?.sources.into_iter();
                    sources
                        .find(|source| source.name == request.name)
                        .unwrap_or_default()
                }
            };
            report_setting_origins(context, &members);
            show(context, source);
        }
        SourceCommand::Update {
            source,
            clear_passwords,
        } => {
            let mut members = read_source_members(context, &source)?;
            if clear_passwords {
                // PGPASSWORD may be set for another purpose.
                for member in &mut members {
                    member.server.password = None;
                }
            } else {
                keep_passwords(context, &api, &source.name, &mut members).await?
            }
            keep_databases(&api, &source.name, &mut members).await?;
            let mut request = request(source, &members)?;
            for member in &mut request.members {
                member.clear_password = clear_passwords;
                if clear_passwords {
                    member.replica_password.clear();
                }
            }
            let source = api.update_source(request).await?;
            report_setting_origins(context, &members);
            show(context, source);
        }
        SourceCommand::Check { name, member } => {
            return check(context, &api, name, member).await;
        }
        SourceCommand::PrepareUpgrade { name } => {
            return upgrade::prepare(context, &api, name).await;
        }
        SourceCommand::List => list(context, &api, None).await?,
        SourceCommand::Show { name } => list(context, &api, name).await?,
        SourceCommand::Remove { name } => {
            api.drop_source(&name)
                .await
                .map_err(|refusal| suggest_unprotect(refusal, &name))?;
            let view = DroppedView { dropped: name };
            context
                .output
                .result(&view, || format!("source {} is dropped", view.dropped));
        }
    }
    Ok(Exit::Ok)
}

/// Adds `unprotect` to the hint if a job, a schedule or a chain still uses the source.
fn suggest_unprotect(mut refusal: Fault, source: &str) -> Fault {
    if refusal.code == ErrorCode::FailedPrecondition
        && let Some(hint) = &mut refusal.hint
    {
        *hint = format!(
            "{hint}; or, to stop backing up the source and keep its backups: \
             holdfast unprotect {source}"
        );
    }
    refusal
}

async fn list(context: &Context, api: &dyn ControlApi, name: Option<String>) -> Result<(), Fault> {
    let mut found = api.list_sources().await?;
    found.sources = only(found.sources, "source", name, |source| source.name.clone())?;
    let holds = api.cluster_status().await?.holds;
    let view = SourcesView::new(found, holds);
    context.output.result(&view, || view.text());
    Ok(())
}

/// Shows the findings for the members. Exits with an error if a finding blocks backups or a member
/// cannot be checked, so that scripts notice.
async fn check(
    context: &Context,
    api: &dyn ControlApi,
    name: String,
    members: Vec<String>,
) -> Result<Exit, Fault> {
    let request = v1::CheckSourceRequest {
        proposed: None,
        schedule: None,
        name: name.clone(),
        members,
        target: None,
    };
    let answer = api.check_source(request).await?;
    let (view, fault) = CheckView::new(name, answer);
    context.output.result(&view, || view.text());
    match fault {
        Some(fault) => Err(fault),
        None if view.blocking() > 0 => Ok(Exit::Precondition),
        None => Ok(Exit::Ok),
    }
}

/// Keeps the password that the cluster has stored for a member's server and role. A password that
/// only comes from a file on this machine does not replace it.
async fn keep_passwords(
    context: &Context,
    api: &dyn ControlApi,
    source: &str,
    members: &mut [MemberAddress],
) -> Result<(), Fault> {
    let is_from_file = |member: &MemberAddress| {
        let origin = member.server.origin("password");
        matches!(
            origin,
            Some(SettingOrigin::Service(_) | SettingOrigin::File(_))
        )
    };
    if !members.iter().any(is_from_file) {
        return Ok(());
    }
    let known = list_registered_members(api, source).await?;
    for member in members {
        let has_one = known.iter().any(|registered| {
            registered.name == member.name.as_str()
                && registered.has_password
                && is_same_login(&registered.address, &member.server.address)
        });
        if has_one && is_from_file(member) {
            member.server.password = None;
            context.output.note(format!(
                "{}: the cluster keeps the stored password; to change it, set PGPASSWORD",
                name_server(member.name.as_str())
            ));
        }
    }
    Ok(())
}

/// Keeps the database of a member's stored address, if the new address has none. The server would
/// otherwise look for a database that is named after the role.
async fn keep_databases(
    api: &dyn ControlApi,
    source: &str,
    members: &mut [MemberAddress],
) -> Result<(), Fault> {
    for registered in list_registered_members(api, source).await? {
        let mut named = members.iter_mut();
        if let Some(member) = named.find(|member| member.name.as_str() == registered.name)
            && member.server.kind == SourceKind::Postgres
            && find_database(&member.server.address).is_none()
            && let Some(database) = find_database(&registered.address)
        {
            member.server = member.server.with_database(&database);
        }
    }
    Ok(())
}

fn find_database(address: &str) -> Option<String> {
    connection_string::parse(address).ok()?.remove("dbname")
}

async fn list_registered_members(
    api: &dyn ControlApi,
    source: &str,
) -> Result<Vec<v1::Member>, Fault> {
    let mut sources = api.list_sources().await?.sources.into_iter();
    let found = sources.find(|registered| registered.name == source);
    Ok(found.map(|found| found.members).unwrap_or_default())
}

/// Reports the settings of registered members that came from this machine but matter elsewhere.
fn report_setting_origins(context: &Context, members: &[MemberAddress]) {
    for member in members {
        let name = name_server(member.name.as_str());
        let server = &member.server;
        if let Some(origin) = server.origin("password")
            && server.password.is_some()
        {
            context.output.note(format!(
                "{name}: the password is {origin}, and the cluster stores it encrypted"
            ));
        }
        let is_here = server.is_here();
        if is_here && server.origin("host").is_some() {
            context.output.note(format!(
                "{name}: each worker will connect to the server on its own machine; name the host if that is wrong"
            ));
        }
    }
}

fn read_source_members(
    context: &Context,
    source: &SourceArgs,
) -> Result<Vec<MemberAddress>, Fault> {
    let address = source.address.as_ref();
    let password = source.password.as_ref();
    read_members(context, &source.member, address, password)
}

fn request(
    arguments: SourceArgs,
    members: &[MemberAddress],
) -> Result<v1::RegisterSourceRequest, Fault> {
    let mut request = v1::RegisterSourceRequest {
        kind: kind_of(arguments.kind.as_deref(), members)?.to_string(),
        members: members
            .iter()
            .map(MemberAddress::wire)
            .map(|member| limited(member, &arguments.limits))
            .collect(),
        name: arguments.name,
    };
    for replica in &arguments.replica {
        set_replica(&mut request.members, replica, arguments.password.as_ref())?;
    }
    Ok(request)
}

/// Gives a replica to the member that it names, or to the only one.
fn set_replica(
    members: &mut [v1::Member],
    replica: &RawAddress,
    password: Option<&RawAddress>,
) -> Result<(), Fault> {
    let is_alone = members.len() == 1;
    for member in members {
        let address = match replica.expose().split_once('=') {
            Some((name, address)) if name == member.name => RawAddress::from(address.to_owned()),
            _ if is_alone => replica.clone(),
            _ => continue,
        };
        if member.replica.is_some() {
            let message = format!("member {} can have only one replica", member.name);
            return Err(Fault::invalid(message));
        }
        ReplicaChoice::read(Some(&address), password)?.apply_to(member);
        return Ok(());
    }
    Err(
        Fault::invalid("--replica names none of the source's members")
            .hint("write --replica NAME=ADDRESS"),
    )
}

fn limited(member: v1::Member, limits: &LimitArgs) -> v1::Member {
    v1::Member {
        streams: limits.streams,
        bytes_per_second: limits.bytes_per_second,
        wal_budget: limits.wal_budget_gib.map(|gib| gib << 30),
        ..member
    }
}

fn show(context: &Context, source: v1::Source) {
    let view = SourceView::from(source);
    context.output.result(&view, || view.text());
}
