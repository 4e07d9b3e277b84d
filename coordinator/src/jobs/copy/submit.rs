//! Submission of copies.

use holdfast_collection::{ChainCopier, CollectionStore};
use holdfast_proto::v1;
use holdfast_types::{CopySpec, CopyTarget, Fault, JobSpec, count_of};

use crate::core::{Core, MANY_CALLS_TIMEOUT, bounded_by};
use crate::location::Collection;
use crate::submit::{catch_up, earlier_job, execution_locality, own_key, propose};

/// The maximum number of chains per job, which must fit into one Raft log entry.
const MOST_CHAINS: usize = 20_000;

/// Resolves the stores that a copy of the collection at the address `from` writes.
pub(crate) fn read_copy_target(
    core: &Core,
    from: &str,
    (first, more): (&str, &[String]),
    merges_localities: bool,
) -> Result<CopyTarget, Fault> {
    let to = Collection::to_write(core, first, more)?;
    if to
        .location()
        .stores()
        .iter()
        .any(|store| store.to_string() == from)
    {
        return Err(Fault::invalid(format!("{from} cannot be copied to itself"))
            .hint("name another collection"));
    }
    Ok(CopyTarget {
        collection: to.to_string(),
        access: to.access(&core.config.cluster_key),
        merges_localities,
    })
}

/// Finds what the target lacks, and submits the job that copies it.
pub(crate) async fn submit_copy(
    core: &Core,
    request: v1::SubmitCopyRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    let key = own_key(&request.request_key)?;
    catch_up(core).await?;
    if let Some(earlier) = earlier_job(core, key.as_ref()) {
        return Ok(earlier);
    }
    let collection = Collection::to_restore(core, &request.from, &request.more_from)?;
    let mut spec = CopySpec {
        to: read_copy_target(
            core,
            &collection.to_string(),
            (&request.to, &request.more_to),
            request.merge_localities,
        )?,
        collection: collection.to_string(),
        access: collection.access(&core.config.cluster_key),
        chains: Vec::new(),
        layers: Vec::new(),
        copies_logs: true,
        execution_locality: execution_locality(&request.execution_locality)?,
        encryption: None,
    };
    let from = core.open_existing(&collection).await?;
    let chains = core
        .bounded(
            format!("listing {collection}"),
            choose_chains(&from, &request.chains),
        )
        .await?;
    let to = core.open_copy_target(&from, &spec.to).await?;
    core.bounded("checking the target", from.check_distinct_from(&to))
        .await?;
    let mut notes = Vec::new();
    let mut removed = 0;
    let mut unchecked = 0;
    for full in chains {
        let comparing = async {
            let copier = ChainCopier::open(&from, &to, &full, spec.to.merges_localities).await?;
            if request.chains.is_empty() && copier.was_removed().await? {
                return Ok(None);
            }
            to.check_not_expired(&full).await?;
            let layers = copier.find_incomplete_layers().await?;
            if let Some(first) = layers.first() {
                unchecked += usize::from(!copier.checks_digests(first).await?);
            }
            Ok(Some(layers))
        };
        let what = format!("comparing the chain {full}");
        match bounded_by(MANY_CALLS_TIMEOUT, what, Box::pin(comparing)).await? {
            Some(layers) => {
                spec.chains.push(full);
                spec.layers.extend(layers);
            }
            None => removed += 1,
        }
    }
    // The job's last task copies the layers beyond this limit, in sequence.
    spec.layers.truncate(CopySpec::MOST_LAYERS);
    if removed > 0 {
        notes.push(format!(
            "the copy leaves out {} that the target has removed: name a chain to copy it again",
            count_of(removed, "chain")
        ));
    }
    if unchecked > 0 {
        notes.push(format!("the digests of {} are hidden, so the objects cannot be compared with their manifests: verify the copy with a key", count_of(unchecked, "chain")));
    }
    let submitted = propose(core, JobSpec::Copy(spec), key, core.env.clock.now()).await?;
    Ok(v1::SubmitJobResponse { notes, ..submitted })
}

/// Returns the named chains, or else all. The newest comes first. A request for the newest chain
/// includes newer ones that the collection has lost, so that the job reports them.
async fn choose_chains(store: &CollectionStore, names: &[String]) -> Result<Vec<String>, Fault> {
    let mut chains = Vec::new();
    for name in names {
        chains.push(store.resolve_subdir(name).await?);
    }
    if names.is_empty() {
        chains.extend(
            store
                .list_chains()
                .await?
                .into_iter()
                .map(|chain| chain.full),
        );
    }
    let wants_newest =
        names.is_empty() || names.iter().any(|name| name.eq_ignore_ascii_case("LATEST"));
    if wants_newest && let Some(newest) = chains.iter().max() {
        let lost = store.lost_chains_after(newest).await?;
        chains.extend(lost.into_iter().map(|layer| layer.path.full));
    }
    chains.sort_by(|one, other| other.cmp(one));
    chains.dedup();
    if chains.is_empty() {
        return Err(
            Fault::not_found(format!("{} has no backup", store.uri())).hint("check the location")
        );
    }
    if chains.len() > MOST_CHAINS {
        let message = format!("one job copies at most {MOST_CHAINS} chains");
        return Err(Fault::invalid(message).hint("choose some of them with --subdir"));
    }
    Ok(chains)
}
