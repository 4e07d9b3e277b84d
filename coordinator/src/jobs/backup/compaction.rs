//! The submission of compactions, which chooses the layers to merge and the members that merge
//! them.

use holdfast_format::{Chain, Compaction, Manifest};
use holdfast_keys::KeyRing;
use holdfast_proto::v1;
use holdfast_types::{
    BackupMember, BackupOptions, BackupSpec, ErrorCode, Fault, HoldUse, JobSpec, LayerPath,
    Locality, RequestKey, incremental_subdir,
};

use super::check_free;
use crate::core::Core;
use crate::encryption::{open_by_any, read_ring};
use crate::location::Collection;
use crate::read_keys::list_chain_rings;
use crate::submit::sources::identify;
use crate::submit::{catch_up, earlier_job, execution_locality, part_size, propose, request_key};

/// A parsed compaction request.
struct CompactionRequest {
    request: Option<RequestKey>,
    collection: Collection,
    /// The directory of the full, or `LATEST`.
    subdir: String,
    keys: KeyRing,
    /// A schedule's former keys, one of which may open the chain instead.
    former: Vec<KeyRing>,
    execution_locality: Locality,
}

impl CompactionRequest {
    fn read(core: &Core, request: v1::SubmitBackupRequest) -> Result<Self, Fault> {
        let subdir = match request.layer {
            Some(v1::submit_backup_request::Layer::Compact(subdir)) if !subdir.is_empty() => subdir,
            _ => "LATEST".to_owned(),
        };
        Ok(Self {
            request: request_key(&request.request_key)?,
            collection: Collection::to_write(core, &request.into, &request.more_into)?,
            subdir,
            keys: read_ring(request.encryption)?,
            former: Vec::new(),
            execution_locality: execution_locality(&request.execution_locality)?,
        })
    }
}

/// Accepts a compaction of all incrementals of a chain.
pub(crate) async fn submit_compaction(
    core: &Core,
    request: v1::SubmitBackupRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    check_fields(&request)?;
    catch_up(core).await?;
    let parsed = CompactionRequest::read(core, request)?;
    if let Some(response) = earlier_job(core, parsed.request.as_ref()) {
        return Ok(response);
    }
    let choose = |chain: &Chain| chain.compact_all().map(Some);
    let submitted = submit(core, parsed, choose).await?;
    // `choose` never returns `None`, so there is either a job or an error.
    submitted.ok_or_else(|| Fault::internal("no layer was chosen"))
}

/// Accepts a compaction of a schedule's chain if one is due, that is, if at least `min_layers` of its
/// newest layers have a similar size.
pub(crate) async fn submit_due_compaction(
    core: &Core,
    request: v1::SubmitBackupRequest,
    former: Vec<KeyRing>,
    min_layers: usize,
) -> Result<Option<v1::SubmitJobResponse>, Fault> {
    catch_up(core).await?;
    let parsed = CompactionRequest {
        former,
        ..CompactionRequest::read(core, request)?
    };
    submit(core, parsed, |chain| Ok(chain.compact_due(min_layers))).await
}

/// Refuses the fields that control how a source is read. They have no meaning for a compaction, and
/// must not be silently ignored.
fn check_fields(request: &v1::SubmitBackupRequest) -> Result<(), Fault> {
    let options: BackupOptions = v1::JobOptions::read(request.options.as_ref())?;
    let given = [
        ("a source", !request.source.is_empty()),
        (
            "a target",
            request.target != Some(v1::Target::default()) && request.target.is_some(),
        ),
        ("AS OF", !request.as_of.is_empty()),
        ("revision_history", request.revision_history),
        ("start_chain", request.start_chain.is_some()),
        ("further options", options != BackupOptions::default()),
    ];
    match given.iter().find(|(_, given)| *given) {
        None => Ok(()),
        Some((what, _)) => Err(Fault::invalid(format!(
            "a compaction merges existing backups, and does not accept {what}"
        ))
        .hint("leave it out: the new backup has the same contents as the merged backups")),
    }
}

async fn submit(
    core: &Core,
    parsed: CompactionRequest,
    choose: impl Fn(&Chain) -> Result<Option<Compaction>, Fault>,
) -> Result<Option<v1::SubmitJobResponse>, Fault> {
    let now = core.env.clock.now();
    let collection = &parsed.collection;
    let store = core.open_existing(collection).await?;
    let what = format!("reading the chain in {collection}");
    let full = core
        .bounded(&what, store.resolve_subdir(&parsed.subdir))
        .await?;
    let mut others = parsed.former;
    if parsed.keys.is_empty() {
        others.extend(list_chain_rings(core, collection, &full)?);
    }
    let (open, _) = open_by_any(core, &store, &full, &parsed.keys, &others).await?;
    let chain = core.bounded(&what, open.store.load_chain(&full)).await?;
    let Some(last) = chain.last().map(|layer| &layer.manifest) else {
        return Ok(None);
    };
    check_chain(last, collection)?;
    let Some(chosen) = choose(&chain)? else {
        return Ok(None);
    };
    let (_, source) = core.replica.read(|ledger| identify(ledger, &last.source))?;
    // Keep the manifests' order, by which file lists number the members. The ledger refuses a
    // member that is no longer registered.
    let members = last.members.iter().filter_map(|held| {
        let member = source
            .members
            .iter()
            .find(|member| member.name == held.name)?;
        Some(BackupMember {
            member: member.clone(),
        })
    });
    let members: Vec<_> = members.collect();
    if members.len() != last.members.len() {
        return Err(Fault::precondition(format!(
            "source {} no longer has a member that the chain {full} contains",
            last.source
        ))
        .hint("take a full backup, which starts a new chain; this one stays restorable as it is"));
    }
    let own = incremental_subdir(chosen.parent.end.wall, chosen.end.wall);
    let path = LayerPath::incremental(full, own);
    check_free(core, collection, &path).await.map_err(|fault| {
        match fault.code {
            ErrorCode::AlreadyExists => fault.hint(
                "these backups were already merged, or an earlier compaction left its claim: compact again after the next incremental",
            ),
            _ => fault,
        }
    })?;
    let spec = BackupSpec {
        source: source.name,
        kind: source.kind,
        members,
        target: chosen.target,
        collection: collection.to_string(),
        access: collection.access(&core.config.cluster_key),
        path,
        parent: Some(chosen.parent),
        end: chosen.end,
        history: false,
        execution_locality: parsed.execution_locality,
        part_size: part_size(core),
        hold: HoldUse::Merge(chosen.layers),
        encryption: open.key,
        options: BackupOptions::default(),
        uses_log: false,
        next_full: None,
    };
    let response = propose(core, JobSpec::Backup(spec), parsed.request, now).await?;
    Ok(Some(response))
}

/// Checks that the given stores have the same localities as the chain.
fn check_chain(last: &Manifest, collection: &Collection) -> Result<(), Fault> {
    if last.tiers != collection.location().tiers() {
        return Err(Fault::new(
            ErrorCode::ChainRule,
            "the localities of the given stores differ from those of the chain's stores",
        )
        .hint("give the URIs of all stores that the chain was written to"));
    }
    Ok(())
}
