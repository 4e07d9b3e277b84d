//! `holdfast init`, `status`, `member`, `worker` and `setting`.

use holdfast_client::{ControlApi, Health, v1};
use holdfast_node::ClusterKey;
use holdfast_types::{ErrorCode, Fault};
use serde::Serialize;

use crate::args::{InitArgs, MemberCommand, SettingCommand, WorkerCommand};
use crate::collection_uri::typed_collection;
use crate::context::Context;
use crate::exit::Exit;
use crate::name_filter::only;
use crate::typed_line;
use crate::views::{MembersView, SettingsView, StatusView, WorkersView};

#[derive(Serialize)]
struct InitialisedView {
    cluster_id: String,
}

#[derive(Serialize)]
struct KeyFileView {
    key_file: String,
}

/// The result of `init` for a collection, which needs no preparation.
#[derive(Serialize)]
struct CollectionView {
    collection: String,
    backup_command: String,
}

#[derive(Serialize)]
struct RemovedView {
    removed: String,
}

#[derive(Serialize)]
struct SetView {
    setting: String,
    value: u64,
}

pub(super) async fn init(context: &Context, arguments: InitArgs) -> Result<Exit, Fault> {
    let initialises = arguments.secure || !arguments.members.is_empty();
    if let Some(path) = arguments.key_file
        && !initialises
    {
        return make_key(context, path).await;
    }
    if let Some(collection) = arguments.collection {
        let collection = typed_collection(&collection.uri()?);
        let server = "postgres://postgres@localhost/shop";
        let view = CollectionView {
            backup_command: typed_line::command(["backup", server, "INTO", &collection]),
            collection,
        };
        context.output.result(&view, || {
            let CollectionView {
                collection,
                backup_command,
            } = &view;
            format!("no initialisation is needed: the first backup creates {collection}:\n  {backup_command}")
        });
        return Ok(Exit::Ok);
    }
    let request = v1::InitClusterRequest {
        secure: arguments.secure,
        members: arguments
            .members
            .into_iter()
            .map(|member| v1::MemberAddress {
                node: member.node,
                address: member.address,
            })
            .collect(),
    };
    let answer = context.client()?.init_cluster(request).await?;
    let view = InitialisedView {
        cluster_id: answer.cluster_id,
    };
    context
        .output
        .result(&view, || format!("cluster {}", view.cluster_id));
    Ok(Exit::Ok)
}

/// Creates a key file. Refuses to overwrite an existing one, because losing the key makes the span
/// bounds in the ledger unreadable.
async fn make_key(context: &Context, path: String) -> Result<Exit, Fault> {
    let env = context.env.clone();
    let file = path.clone();
    context
        .env
        .blocking(move || {
            let unreadable = |error: std::io::Error| {
                Fault::unavailable(format!("cannot inspect {file}: {error}"))
            };
            if env.disk.exists(&file).map_err(unreadable)? {
                return Err(
                    Fault::new(ErrorCode::AlreadyExists, format!("{file} exists already")).hint(
                        "copy it to the other nodes, or choose another path for another cluster",
                    ),
                );
            }
            ClusterKey::read_or_create(env.disk.as_ref(), env.entropy.as_ref(), &file).map(drop)
        })
        .await?;
    let view = KeyFileView { key_file: path };
    context.output.result(&view, || {
        format!(
            "{} is the cluster key: give a copy to every coordinator and worker, and to nobody else",
            view.key_file
        )
    });
    Ok(Exit::Ok)
}

pub(super) async fn status(context: &Context) -> Result<Exit, Fault> {
    let health = Health::ask(&context.client()?, v1::ListJobsRequest::default()).await?;
    let view = StatusView::new(health, context.env.clock.now(), !context.output.is_json());
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}

pub(super) async fn worker(context: &Context, command: WorkerCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let name = match command {
        WorkerCommand::List => None,
        WorkerCommand::Show { worker } => worker,
        WorkerCommand::Remove { worker } => {
            api.remove_worker(&worker).await?;
            let view = RemovedView { removed: worker };
            context
                .output
                .result(&view, || format!("worker {} is removed", view.removed));
            return Ok(Exit::Ok);
        }
    };
    let all = api.cluster_status().await?.workers;
    let view = WorkersView::from(only(all, "worker", name, |worker| worker.id.clone())?);
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}

pub(super) async fn member(context: &Context, command: MemberCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let coordinators = match command {
        MemberCommand::List => api.cluster_status().await?.coordinators,
        MemberCommand::Show { node } => {
            let all = api.cluster_status().await?.coordinators;
            let node = node.map(|node| node.to_string());
            only(all, "member", node, |member| member.node.to_string())?
        }
        MemberCommand::Add { node, replace } => {
            let request = v1::AddMemberRequest {
                node: node.node,
                address: node.address,
                replace: replace.unwrap_or_default(),
            };
            api.add_member(request).await?.coordinators
        }
        MemberCommand::Remove { node, force } => {
            let request = v1::RemoveMemberRequest { node, force };
            api.remove_member(request).await?.coordinators
        }
    };
    let view = MembersView::from(coordinators);
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}

pub(super) async fn setting(context: &Context, command: SettingCommand) -> Result<Exit, Fault> {
    let api = context.client()?;
    let name = match command {
        SettingCommand::List => None,
        SettingCommand::Show { name } => name,
        SettingCommand::Set { name, value } => {
            api.set_setting(&name, value).await?;
            let view = SetView {
                setting: name,
                value,
            };
            context
                .output
                .result(&view, || format!("{} = {}", view.setting, view.value));
            return Ok(Exit::Ok);
        }
    };
    let all: Vec<(String, u64)> = api.cluster_status().await?.settings.into_iter().collect();
    let view = SettingsView::new(only(all, "setting", name, |(name, _)| name.clone())?);
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}
