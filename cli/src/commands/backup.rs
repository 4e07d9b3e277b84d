//! `holdfast backup`.

mod following;
mod mount_point;
mod restore_line;
mod scope;

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::{MAINTENANCE, ServerAddress, is_server_address};
use holdfast_postgres_local::{HOLD_PREFIX, OpenServer};
use holdfast_types::check::MemberCheck;
use holdfast_types::{ErrorCode, Fault, JobState, Options};

use self::following::FollowEnd;
use self::restore_line::RestoreLine;
use crate::args::{
    AppendTo, BackupArgs, CollectionArg, ONLY_MEMBER, RawAddress, ReplicaChoice, StoreUris,
    first_and_others, read_backup, stores,
};
use crate::collection_uri::{place_of, typed_collection};
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{announce, follow_to_end, report_stored};
use crate::local_cluster::LocalCluster;
use crate::one_shot::{OneShot, TypedRequest, open_server, read_server};
use crate::requests::fields::{print_resolved_time, wire_target, wire_text};
use crate::views::StoredView;
use crate::{keys, loss_alarms, typed_line};

/// The source of a backup: a registered one, or a server by its address.
#[derive(Debug)]
enum BackupSource {
    /// A registered source, which the cluster backs up.
    Registered(String),
    /// A server that this process backs up: the database that its address names, or all databases.
    Server { address: RawAddress, is_whole: bool },
}

impl BackupSource {
    fn read(option: Option<RawAddress>, word: Option<String>) -> Result<Self, Fault> {
        match (option, word) {
            (Some(address), None) => Ok(Self::Server {
                address,
                is_whole: true,
            }),
            (None, Some(word)) if is_server_address(&word) => Ok(Self::Server {
                address: word.into(),
                is_whole: false,
            }),
            (Some(_), Some(_)) => Err(Fault::invalid("the source is given twice")),
            (None, Some(name)) if !name.is_empty() => Ok(Self::Registered(name)),
            // A shell expands an unset variable to an empty word.
            (None, _) => Err(Fault::invalid("the source is missing")
                .hint("name a server, postgres://ROLE@HOST/DATABASE, or a registered source")),
        }
    }
}

pub(super) async fn run(context: &Context, mut arguments: BackupArgs) -> Result<Exit, Fault> {
    reject_backups_subcommand(&arguments.words)?;
    let (source, into) = read_backup(&arguments.words)?;
    let into = stores(
        std::mem::take(&mut arguments.into),
        into,
        "name the collection: INTO /backups/shop",
    )?;
    let source = BackupSource::read(arguments.server.take(), source)?;
    print_resolved_time(context, "as of", arguments.as_of);
    following::resolve_options(&mut arguments);
    let is_new = arguments.append.is_none();
    let encryption =
        keys::read_keys(context, &arguments.keys, arguments.kdf.as_deref(), is_new).await?;
    match source {
        BackupSource::Registered(source) => {
            Box::pin(run_by_cluster(context, arguments, encryption, source, into)).await
        }
        BackupSource::Server { address, is_whole } => {
            if let Some(option) = arguments.option_of_cluster() {
                return Err(Fault::invalid(format!("{option} requires a registered source"))
                    .hint("leave it out: with a server's address, this process runs the backup itself"));
            }
            let password = arguments.one_shot.password.as_ref();
            let server = read_server(context, &address, password).await?;
            loop {
                let keys = encryption.clone();
                let running = run_here(context, arguments.clone(), keys, &server, is_whole, &into);
                match Box::pin(running).await? {
                    FollowEnd::Exit(exit) => return Ok(exit),
                    FollowEnd::ChainGone(fault) if arguments.append.is_some() => return Err(fault),
                    FollowEnd::ChainGone(fault) => {
                        following::report_new_start(context, &fault.message)
                    }
                }
            }
        }
    }
}

/// Rejects lines such as `backup list /backups/shop`, which mean `backups list` and not a backup of
/// a source called `list`.
fn reject_backups_subcommand(words: &[String]) -> Result<(), Fault> {
    let [command, collection] = words else {
        return Ok(());
    };
    match command.as_str() {
        "list" | "ls" | "show" | "expire" => {
            let line =
                typed_line::command(["backups", command, &typed_line::without_secrets(collection)]);
            let what = format!("`{command}` is a command of `holdfast backups`");
            Err(Fault::invalid(what).hint(format!("type {line}")))
        }
        _ => Ok(()),
    }
}

async fn run_by_cluster(
    context: &Context,
    arguments: BackupArgs,
    encryption: Option<v1::EncryptionKeys>,
    source: String,
    into: Vec<CollectionArg>,
) -> Result<Exit, Fault> {
    arguments.one_shot.refuse_state()?;
    if arguments.replica.is_some() {
        return Err(Fault::invalid(
            "--replica requires the address of a server, not a registered source",
        )
        .hint("give the source its replica with `holdfast source update`"));
    }
    let into = first_and_others(context.cluster_uris(&into)?);
    let without_cluster = |fault| {
        let remedy = "to back up a server without a cluster, give its address: postgres://ROLE@HOST/DATABASE";
        context.add_cluster_hint(fault, remedy)
    };
    let api = context.client().map_err(without_cluster)?;
    let detach = arguments.detach;
    let start_chain = arguments.start_chain.then_some(true);
    let request = v1::SubmitBackupRequest {
        encryption,
        ..request(arguments, source, into, start_chain)?
    };
    let submitted = api.submit_backup(request).await.map_err(without_cluster)?;
    let job = submitted.job;
    announce(context, submitted, detach);
    if detach {
        return Ok(Exit::Ok);
    }
    follow_to_end(context, &api, job).await
}

/// Runs the backup in this process.
async fn run_here(
    context: &Context,
    mut arguments: BackupArgs,
    encryption: Option<v1::EncryptionKeys>,
    server: &ServerAddress,
    is_whole: bool,
    into: &[CollectionArg],
) -> Result<FollowEnd, Fault> {
    let into: Vec<String> = into
        .iter()
        .map(CollectionArg::uri)
        .collect::<Result<_, _>>()?;
    let into = first_and_others(into);
    mount_point::refuse_bare(context, &into.0).await?;
    let place = place_of(&into.0);
    let mut job = vec!["backup", server.job_key.as_str(), place.as_str()];
    let named = server.database.as_deref().filter(|_| !is_whole);
    // Keep this job distinct from an interrupted backup of the whole server.
    job.extend(named);
    let password = arguments.one_shot.password.as_ref();
    let replica = ReplicaChoice::read(arguments.replica.as_ref(), password)?;
    let opening = Box::pin(async { open_server(context, &mut server.clone()).await });
    let (mut one_shot, opened) =
        OneShot::start(context, &arguments.one_shot, &job, opening).await?;
    one_shot.set_replica(replica);
    let follows = arguments.follow;
    arguments.start_chain |= follows && arguments.append.is_none();
    let start_chain = arguments.start_chain;
    let is_alone = !start_chain && arguments.append.is_none();
    let backing_up = async {
        let opened = opened?;
        let mut may_resume = follows;
        if let Some(named) = named {
            let cluster = one_shot.cluster();
            may_resume &= scope::narrow(cluster, &opened, &mut arguments, named, &into.0).await?;
        }
        if may_resume
            && arguments.append.is_none()
            && let Some(job) =
                following::find_job_to_resume(context, one_shot.cluster(), &into.0).await?
        {
            context
                .output
                .note("continuing the chain that was followed before");
            one_shot
                .resume(context, ONLY_MEMBER.parse()?, opened)
                .await?;
            return following::watch(context, one_shot.cluster(), Some(job)).await;
        }
        let exit = back_up(context, &mut one_shot, arguments, encryption, opened, into).await?;
        if follows && matches!(exit, Exit::Ok | Exit::Problems) {
            let job = following::job(one_shot.cluster()).await?;
            return following::watch(context, one_shot.cluster(), job).await;
        }
        Ok(FollowEnd::Exit(exit))
    };
    let done = Box::pin(backing_up).await;
    if is_alone && done.is_ok() {
        report_earlier_chains(context, one_shot.cluster()).await;
    }
    let is_kept = one_shot.end(context).await;
    if start_chain && !is_kept && matches!(done, Ok(FollowEnd::Exit(Exit::Ok | Exit::Problems))) {
        context.output.note(
            "no chain was started: the server was backed up in snapshot mode, for the reason above, so \
             every backup of it must be a full backup",
        );
    }
    done
}

/// Explains how to continue or end a chain that was started earlier. The server retains its log
/// until that chain ends.
async fn report_earlier_chains(context: &Context, cluster: &LocalCluster) {
    let status = cluster.api().cluster_status().await;
    let tag = cluster.tag(&context.env).await;
    let (Ok(status), Ok(tag)) = (status, tag) else {
        return;
    };
    for hold in status.holds.iter().filter(|hold| !hold.chain.is_empty()) {
        let name = format!("{HOLD_PREFIX}{tag}_{}", hold.id);
        context.output.note(format!(
            "replication slot {name}_… retains the server's WAL for the earlier chain {}: \
             --append continues that chain, and a full backup with --start-chain replaces it; to \
             end it: SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE \
             slot_name LIKE '{name}_%'; DROP PUBLICATION IF EXISTS {name};",
            hold.chain
        ));
    }
}

async fn back_up(
    context: &Context,
    one_shot: &mut OneShot,
    arguments: BackupArgs,
    encryption: Option<v1::EncryptionKeys>,
    opened: OpenServer,
    into: StoreUris,
) -> Result<Exit, Fault> {
    report_databases(context, &opened, &arguments).await;
    let restore = RestoreLine::new(&arguments, &opened.server, &into);
    let location = typed_collection(&into.0);
    let collection = into.0.clone();
    let typed = TypedRequest::of(&(
        &arguments.target,
        &arguments.append,
        arguments.options.parsed.given(),
    ))
    .with_keys(encryption.is_some());
    let appends = arguments.append.is_some();
    let submit = async |cluster: &LocalCluster, source: String| {
        let start_chain = arguments.start_chain;
        let request = v1::SubmitBackupRequest {
            encryption,
            ..request(arguments, source.clone(), into, Some(start_chain))?
        };
        let submitted = match cluster.api().submit_backup(request).await {
            Err(fault) if appends && fault.code == ErrorCode::ChainRule => {
                return Err(without_chain(cluster, source, fault).await);
            }
            other => other?,
        };
        let job = submitted.job;
        announce(context, submitted, false);
        Ok(job)
    };
    let name = ONLY_MEMBER.parse()?;
    let performing = one_shot.perform(context, name, opened, Some(&typed), submit);
    let job = Box::pin(performing).await?;
    let Some(mut job) = job else {
        return Ok(Exit::Interrupted);
    };
    if let Some(error) = &mut job.error
        && appends
        && ErrorCode::from_wire(&error.code) == ErrorCode::HistoryGone
    {
        error.hint = add_start_command(&error.hint);
    }
    let stored = match job.state() {
        Some(JobState::Succeeded) => {
            let line = restore.of(one_shot.cluster().api(), &job).await;
            Some(StoredView::new(&job, location, line))
        }
        _ => None,
    };
    let exit = report_stored(context, job, stored);
    if exit != Exit::Ok {
        return Ok(exit);
    }
    let has_losses = loss_alarms::report(context, one_shot.cluster().api(), &collection).await;
    if has_losses {
        return Ok(Exit::Problems);
    }
    Ok(exit)
}

/// Explains why no incremental can follow, and adds the command that starts a chain. Only this
/// command's state directory records the chains that it has started.
async fn without_chain(cluster: &LocalCluster, source: String, fault: Fault) -> Fault {
    if let Some(reason) = find_why_no_log(cluster, source).await {
        let message =
            format!("no incremental can follow, because the server keeps no chain: {reason}");
        return Fault::new(ErrorCode::ChainRule, message).hint(
            "mend that, or take full backups; for a standby, name its primary and add --replica",
        );
    }
    let request = v1::ListJobsRequest {
        all: true,
        ..v1::ListJobsRequest::default()
    };
    let jobs = cluster.api().list_jobs(request).await;
    let is_new = jobs.is_ok_and(|list| list.jobs.is_empty());
    let fault = if is_new {
        Fault::new(
            ErrorCode::ChainRule,
            "no incremental can follow: the full backup was taken without --start-chain, or on another machine, or with another --state-dir, or with another spelling of the address",
        )
    } else {
        fault
    };
    let hint = add_start_command(fault.hint.as_deref().unwrap_or_default());
    fault.hint(hint)
}

/// Adds the command that starts a chain to a hint. A plain full starts none.
fn add_start_command(hint: &str) -> String {
    let start = format!("start a chain: {}", typed_line::again_as_start());
    if hint.is_empty() {
        start
    } else {
        format!("{hint}; to {start}")
    }
}

/// Returns why the server can only be backed up in snapshot mode, if a check says so.
async fn find_why_no_log(cluster: &LocalCluster, source: String) -> Option<String> {
    let request = v1::CheckSourceRequest {
        name: source,
        ..v1::CheckSourceRequest::default()
    };
    let member = cluster
        .api()
        .check_source(request)
        .await
        .ok()?
        .members
        .pop()?;
    let check: MemberCheck = serde_json::from_str(&member.report).ok()?;
    check.why_no_log
}

/// Reports which databases are backed up, in cases where the user may have meant something else by
/// the address.
async fn report_databases(context: &Context, opened: &OpenServer, arguments: &BackupArgs) {
    let target = &arguments.target;
    let excluded = &arguments.options.parsed.exclude.databases;
    let named = opened.server.database.as_deref();
    let is_whole = target.database.is_empty() && target.table.is_empty() && excluded.is_empty();
    if !is_whole {
        return;
    }
    // Ignore errors here. The backup itself reports problems with the server.
    let databases = opened.databases().await.unwrap_or_default();
    let count = databases.len();
    let list = databases.join(", ");
    if count < 2 {
        return;
    }
    let is_there = |name: &&str| databases.iter().any(|database| database == name);
    let others = databases.iter().map(String::as_str);
    let example = named
        .filter(is_there)
        .into_iter()
        .chain(others)
        .find(|name| *name != MAINTENANCE)
        .unwrap_or(MAINTENANCE);
    let option = typed_line::quoted(["--database", example]);
    let note = format!("{count} databases: {list}; to back up only one: {option}");
    context.output.note(note);
}

fn request(
    arguments: BackupArgs,
    source: String,
    (into, more_into): StoreUris,
    start_chain: Option<bool>,
) -> Result<v1::SubmitBackupRequest, Fault> {
    use v1::submit_backup_request::Layer;
    let layer = match arguments.append {
        None => Layer::Full(true),
        Some(AppendTo::Latest) => Layer::AppendToLatest(true),
        Some(AppendTo::Subdir(subdir)) => Layer::AppendTo(subdir),
    };
    Ok(v1::SubmitBackupRequest {
        request_key: arguments.request_key.unwrap_or_default(),
        source,
        target: Some(wire_target(&arguments.target)?),
        into,
        layer: Some(layer),
        as_of: wire_text(arguments.as_of),
        revision_history: arguments.revision_history,
        execution_locality: wire_text(arguments.execution_locality),
        start_chain,
        more_into,
        encryption: None,
        options: arguments.options.wire(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_means_its_database_and_the_option_the_whole_server() {
        let address = || "postgres://u:s3cret@h/shop".to_owned();
        let read = |option: Option<String>, word: Option<String>| {
            BackupSource::read(option.map(RawAddress::from), word)
        };
        assert!(matches!(
            read(None, Some(address())),
            Ok(BackupSource::Server {
                is_whole: false,
                ..
            })
        ));
        assert!(matches!(
            read(Some(address()), None),
            Ok(BackupSource::Server { is_whole: true, .. })
        ));
        assert!(matches!(
            read(None, Some("shop".to_owned())),
            Ok(BackupSource::Registered(name)) if name == "shop"
        ));
        for wrong in [
            read(None, None),
            read(None, Some(String::new())),
            read(Some(address()), Some(address())),
        ] {
            let fault = wrong.expect_err("no source, or two");
            assert!(!fault.to_string().contains("s3cret"), "{fault}");
        }
    }

    #[test]
    fn a_question_is_no_source() {
        let refused = |line: &str| {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            reject_backups_subcommand(&words)
        };
        let fault = refused("list /backups/shop").expect_err("a question");
        let hint = fault.hint.expect("a hint");
        assert!(
            hint.ends_with("holdfast backups list /backups/shop"),
            "{hint}"
        );
        for line in ["list INTO /backups/shop", "list", "shop /backups/shop"] {
            assert_eq!(refused(line), Ok(()), "{line}");
        }
    }
}
