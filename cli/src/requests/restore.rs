//! Turns the arguments of `restore` and `standby` into a restore request.

mod choice;
pub(crate) mod destination;
mod resumption;
pub(crate) mod standing_cluster;

use holdfast_client::{ControlApi, Zone, v1};
use holdfast_postgres_local::server_address::{ServerAddress, is_server_address};
use holdfast_types::{ALL_DATABASES, ErrorCode, Fault, Options};
use std::collections::BTreeSet;
use tokio::sync::OnceCell;

use super::fields::{print_resolved_time, wire_target, wire_text};
use super::known_backups::{find_collection, list_sources_if_any, resolve_source_name};
use super::table_names::complete_tables;
use crate::args::{
    CollectionArg, RawAddress, RestoreArgs, RestoreOperands, StoreUris, TargetArgs,
    first_and_others, is_directory_of_backups, stores,
};
use crate::collection_uri::place_of;
use crate::context::Context;
use crate::keys;
use crate::one_shot::read_server;
use crate::typed_line::without_secrets;

/// The hint on how to restore without a cluster.
pub(crate) const NO_CLUSTER_HINT: &str =
    "to restore without a cluster, name the server: --to postgres://ROLE@HOST/DATABASE";

/// The default chain.
const LATEST: &str = "LATEST";

/// The number of older chains that are tried with the given keys.
const MAX_OLDER_CHAINS: usize = 32;

/// The arguments of a restore command.
pub(crate) struct RestoreInvocation {
    pub(crate) arguments: RestoreArgs,
    encryption: Option<v1::EncryptionKeys>,
    pub(crate) from: StoreUris,
    /// The user's UTC offset at the restored instant, in seconds ahead of UTC.
    utc_offset: i32,
    /// The collection as typed, if no `FROM` precedes it to select its whole content.
    open: Option<String>,
    /// The chain to restore, once it was needed.
    shown: OnceCell<v1::ShowBackupResponse>,
}

/// Finds a command's collection and keys, and its server if that is given by its address.
pub(crate) async fn read_invocation(
    context: &Context,
    mut arguments: RestoreArgs,
) -> Result<(RestoreInvocation, Option<ServerAddress>), Fault> {
    let mut words = RestoreOperands::read(&arguments.words)?;
    if !arguments.link_files.link_file.is_empty() {
        let typed = &arguments.options.parsed.customer.links;
        let links = arguments
            .link_files
            .read_before(&context.env, typed)
            .await?;
        arguments.options.parsed.set("links", &links)?;
    }
    // Only a cluster can find the collection by a name, so a lone word may be a directory.
    let needs_collection = arguments.local || arguments.to.is_some() || words.to.is_some();
    if needs_collection && words.from.is_none() && arguments.from.is_empty() {
        words.from = words.what.take_if(|word| is_directory_of_backups(word));
    }
    if let Some(name) = &words.what
        && words.from.is_none()
        && arguments.from.is_empty()
        && means_source(
            name,
            &arguments.target,
            &list_sources_if_any(context).await?,
        )
    {
        words.from = words.what.take();
    }
    let missing_collection = match &words.what {
        Some(word) if needs_collection => {
            format!(
                "there is no directory {word} with backups; name the collection: FROM /backups/shop"
            )
        }
        _ => "name the collection: FROM /backups/shop".to_owned(),
    };
    name_target(&mut arguments, words.what, words.subdir)?;
    let server = server_of(&mut arguments, words.to)?;
    let open = if words.says_from {
        None
    } else {
        words.from.clone()
    };
    let is_cluster = server.is_none() && !arguments.local;
    let is_unnamed = words.from.is_none() && arguments.from.is_empty();
    let known = match (is_unnamed && is_named(&arguments.target), is_cluster) {
        (true, true) => Some(find_from(context, &arguments).await?),
        (true, false) if !arguments.local => try_find_from(context, &arguments).await?,
        _ => None,
    };
    let mut is_from_cluster = known.is_some();
    let from = if let Some(known) = known {
        known
    } else {
        let typed = stores(
            std::mem::take(&mut arguments.from),
            words.from,
            &missing_collection,
        )?;
        let resolved = resolve_source_name(context, typed.clone()).await?;
        is_from_cluster = resolved != typed;
        if is_cluster {
            context.cluster_uris(&resolved)?
        } else {
            resolved
                .iter()
                .map(CollectionArg::uri)
                .collect::<Result<_, _>>()?
        }
    };
    if let Some(uri) = from
        .iter()
        .find(|uri| !is_cluster && uri.starts_with("external://"))
    {
        let message = format!(
            "a restore to an address runs in this process, and only the cluster has the credentials of {uri}"
        );
        return Err(Fault::precondition(message).hint(
            "register the server with `holdfast source add NAME ADDRESS`, and restore with --into-source NAME; \
             or give the bucket's whole URI with --from, and its key with --passphrase-file",
        ));
    }
    print_resolved_time(context, "as of", arguments.time());
    let mut encryption =
        keys::read_given_keys(context, &arguments.keys, arguments.schedule_keys).await?;
    if let Ok(api) = context.client()
        && is_cluster
        && let Some(first) = from.first()
    {
        encryption = keys::choose_keys(&api, encryption, first).await;
    }
    if let (None, Some(first)) = (&encryption, from.first())
        && is_from_cluster
        && !is_cluster
    {
        encryption = keys::read_passphrase_of_protect(context, first).await?;
    }
    let now = context.env.clock.now();
    let request = RestoreInvocation {
        shown: OnceCell::new(),
        utc_offset: Zone::of_machine().utc_offset(arguments.time(), now),
        arguments,
        encryption,
        from: first_and_others(from),
        open,
    };
    if let Some(server) = server {
        let password = request.arguments.one_shot.password.as_ref();
        let server = read_server(context, &server, password).await?;
        return Ok((request, Some(server)));
    }
    request.arguments.one_shot.refuse_state()?;
    Ok((request, None))
}

/// Returns whether a lone name stands for a source's collection. A database of that name takes precedence,
/// unless options say what to restore.
fn means_source(name: &str, target: &TargetArgs, listed: &v1::ListSourcesResponse) -> bool {
    let Some(source) = listed.sources.iter().find(|source| source.name == name) else {
        return false;
    };
    let has = |source: &v1::Source, database: &str| {
        let mut databases = source.databases.iter();
        databases.any(|known| known.database == database)
    };
    let may_be_database = source.databases.is_empty()
        || has(source, ALL_DATABASES.1)
        || listed.sources.iter().any(|source| has(source, name));
    is_named(target) || !may_be_database
}

fn is_named(target: &TargetArgs) -> bool {
    !target.database.is_empty() || !target.table.is_empty()
}

/// Asks the cluster for the collection with backups of the target, if the command names none.
async fn find_from(context: &Context, arguments: &RestoreArgs) -> Result<Vec<String>, Fault> {
    let without_cluster = |fault| context.add_cluster_hint(fault, NO_CLUSTER_HINT);
    let api = context.client().map_err(without_cluster)?;
    let target = v1::Target {
        databases: arguments.target.database.clone(),
        tables: arguments.target.table.clone(),
    };
    let finding = find_collection(context, &api, &target, arguments.time(), Some("--from"));
    finding.await.map_err(without_cluster)
}

/// Asks for the collection of a restore that runs in this process, and so may have no cluster to ask.
async fn try_find_from(
    context: &Context,
    arguments: &RestoreArgs,
) -> Result<Option<Vec<String>>, Fault> {
    if context.client().is_err() {
        return Ok(None);
    }
    match find_from(context, arguments).await {
        Err(fault) if [ErrorCode::Unavailable, ErrorCode::NotFound].contains(&fault.code) => {
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// Takes the target and the chain from the positional arguments.
fn name_target(
    arguments: &mut RestoreArgs,
    what: Option<String>,
    subdir: Option<String>,
) -> Result<(), Fault> {
    match what {
        Some(table) if table.contains('.') => arguments.target.table.push(table),
        Some(database) => arguments.target.database.push(database),
        None => {}
    }
    match subdir {
        Some(subdir) if !subdir.eq_ignore_ascii_case(LATEST) => {
            if arguments.subdir != LATEST {
                return Err(Fault::invalid("the chain is given twice"));
            }
            arguments.subdir = subdir;
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Returns the destination server, if it is given by its address.
fn server_of(
    arguments: &mut RestoreArgs,
    word: Option<String>,
) -> Result<Option<RawAddress>, Fault> {
    const FORM: &str =
        "write TO postgres://ROLE@HOST/DATABASE, or name a registered source with --into-source";
    let Some(word) = word else {
        return Ok(arguments.to.take());
    };
    if arguments.to.is_some() {
        return Err(Fault::invalid("the server is given twice"));
    }
    if !is_server_address(&word) {
        let word = without_secrets(&word);
        let what = format!("\"{}\" is not the address of a server", word.escape_debug());
        return Err(Fault::invalid(what).hint(FORM));
    }
    match arguments.option_of_cluster() {
        None => Ok(Some(word.into())),
        Some(option) => Err(Fault::invalid(format!(
            "{option} cannot be used with the address of a server"
        ))
        .hint("leave one of them out")),
    }
}

impl RestoreInvocation {
    pub(crate) async fn complete_tables(
        &mut self,
        context: &Context,
        api: &dyn ControlApi,
    ) -> Result<(), Fault> {
        let mut tables = self.arguments.target.table.clone();
        complete_tables(context, &mut tables, self.show_chain(api)).await?;
        self.arguments.target.table = tables;
        Ok(())
    }

    /// Builds the request that describes a chain before it is restored.
    fn chain(&self, subdir: &str) -> v1::ShowBackupRequest {
        v1::ShowBackupRequest {
            collection: self.from.0.clone(),
            subdir: subdir.to_owned(),
            check_files: false,
            more_collections: self.from.1.clone(),
            encryption: self.encryption.clone(),
            list_files: false,
            as_of: wire_text(self.arguments.time()),
            log_windows: false,
            retention: false,
        }
    }

    /// Describes the chain to restore. If the keys do not open the newest one,
    /// describes the newest that they do open.
    async fn show_chain(&self, api: &dyn ControlApi) -> Result<v1::ShowBackupResponse, Fault> {
        self.shown
            .get_or_try_init(|| self.ask_for_chain(api))
            .await
            .cloned()
    }

    async fn ask_for_chain(&self, api: &dyn ControlApi) -> Result<v1::ShowBackupResponse, Fault> {
        let show = |subdir: &str| {
            api.show_backup(v1::ShowBackupRequest {
                as_of: String::new(),
                log_windows: self.needs_log_end(),
                ..self.chain(subdir)
            })
        };
        let fault = match show(&self.arguments.subdir).await {
            Err(fault) if self.may_read_older(&fault) => fault,
            other => return other,
        };
        let request = v1::ListBackupsRequest {
            collection: self.from.0.clone(),
            ..v1::ListBackupsRequest::default()
        };
        let chains = api.list_backups(request).await.unwrap_or_default().chains;
        for chain in chains.iter().rev().skip(1).take(MAX_OLDER_CHAINS) {
            if let Ok(shown) = show(&chain.subdir).await {
                return Ok(shown);
            }
        }
        Err(fault)
    }

    /// Returns whether an older chain may serve the restore, although the newest gave an error.
    fn may_read_older(&self, fault: &Fault) -> bool {
        self.arguments.subdir == LATEST && !fault.is_retryable()
    }

    /// Returns the member to restore: the chosen one, or the only one in the backup. The
    /// destination is registered under that name.
    pub(crate) async fn member(&self, api: &dyn ControlApi) -> Result<String, Fault> {
        match self.arguments.only.as_slice() {
            [] => {}
            [only] if !only.contains('=') => return Ok(only.clone()),
            _ => {
                return Err(Fault::invalid(
                    "only one member can be restored onto one server: write --only NAME",
                ));
            }
        }
        let shown = self.show_chain(api).await?;
        let from = place_of(&self.from.0);
        let tables = shown.layers.into_iter().flat_map(|layer| layer.tables);
        let mut members: BTreeSet<_> = tables.map(|table| table.member).collect();
        match (members.pop_first(), members.first()) {
            (Some(only), None) => Ok(only),
            (None, _) => Err(Fault::precondition(format!(
                "the backup in {from} is empty"
            ))),
            (Some(first), Some(_)) => Err(Fault::precondition(format!(
                "the backup in {from} contains several servers: {first}, {}",
                members.into_iter().collect::<Vec<_>>().join(", ")
            ))
            .hint("choose one with --only NAME")),
        }
    }

    /// Builds the request with `source` as its destination.
    pub(crate) fn onto(self, source: String) -> Result<v1::SubmitRestoreRequest, Fault> {
        Ok(v1::SubmitRestoreRequest {
            into_source: source,
            ..self.wire()?
        })
    }

    pub(crate) fn wire(self) -> Result<v1::SubmitRestoreRequest, Fault> {
        let arguments = self.arguments;
        Ok(v1::SubmitRestoreRequest {
            request_key: arguments.request_key.unwrap_or_default(),
            from: self.from.0,
            more_from: self.from.1,
            subdir: arguments.subdir,
            target: Some(wire_target(&arguments.target)?),
            as_of: wire_text(arguments.as_of.as_ref()),
            into_source: arguments.into_source.unwrap_or_default(),
            into_db: arguments.into_db.unwrap_or_default(),
            new_db_name: arguments.new_db_name.unwrap_or_default(),
            execution_locality: wire_text(arguments.execution_locality),
            into_schema: arguments.into_schema.unwrap_or_default(),
            new_name_if_exists: !arguments.target.table.is_empty()
                && arguments.new_table_name.is_none()
                && !arguments.fail_if_exists
                && !arguments.options.parsed.strict,
            utc_offset: self.utc_offset,
            new_table_name: arguments.new_table_name.unwrap_or_default(),
            members: arguments.only,
            encryption: self.encryption,
            options: arguments.options.wire(),
            ..v1::SubmitRestoreRequest::default()
        })
    }
}
