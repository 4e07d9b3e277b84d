//! Submission of copies.

use holdfast_collection::{ChainCopier, CollectionStore};
use holdfast_proto::v1;
use holdfast_types::{CopySpec, CopyTarget, ErrorCode, ExpireSpec, Fault, JobSpec};

use super::{catch_up, earlier_job, execution_locality, own_key, propose};
use crate::core::Core;
use crate::location::Collection;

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
    let to = core
        .open_collection(&spec.to.collection, &spec.to.access)
        .await?;
    let (mut notes, mut removed, mut unchecked) = (Vec::new(), 0, 0);
    for full in chains {
        let comparing = async {
            let copier = ChainCopier::open(&from, &to, &full, spec.to.merges_localities).await?;
            if request.chains.is_empty() && copier.was_removed().await? {
                return Ok(None);
            }
            to.check_not_expired(&full).await?;
            Ok(Some((
                copier.missing_layers().await?,
                copier.checks_digests(),
            )))
        };
        let (mut layers, checks_digests) = match core
            .bounded(format!("comparing the chain {full}"), comparing)
            .await
        {
            Ok(Some(found)) => found,
            Ok(None) => {
                removed += 1;
                continue;
            }
            // The job reports that as its problem.
            Err(fault) if fault.code == ErrorCode::Corrupted => (Vec::new(), true),
            Err(fault) => return Err(fault),
        };
        let room = CopySpec::MOST_LAYERS - spec.layers.len();
        let is_cut = layers.len() > room
            || !layers.is_empty() && spec.chains.len() + 1 >= ExpireSpec::MOST_CHAINS;
        layers.truncate(room);
        unchecked += usize::from(!checks_digests && !layers.is_empty());
        if !layers.is_empty() || spec.chains.len() + 1 < ExpireSpec::MOST_CHAINS {
            spec.chains.push(full);
        }
        spec.layers.extend(layers);
        if is_cut {
            notes.push("one job cannot copy everything, so it takes the newest chains: run the copy again for the others".to_owned());
            break;
        }
    }
    if removed > 0 {
        notes.push(format!("{removed} chain(s) are left out, because the target has removed them: name a chain to copy it again"));
    }
    if unchecked > 0 {
        notes.push(format!("{unchecked} chain(s) are encrypted, so their objects are read back but not compared with their manifests: verify the copy with a key"));
    }
    let submitted = propose(core, JobSpec::Copy(spec), key, core.env.clock.now()).await?;
    Ok(v1::SubmitJobResponse { notes, ..submitted })
}

/// Returns the named chains, or else all. The newest comes first.
async fn choose_chains(store: &CollectionStore, names: &[String]) -> Result<Vec<String>, Fault> {
    let mut chains = Vec::new();
    for name in names {
        chains.push(store.resolve_subdir(name).await?);
    }
    if names.is_empty() {
        chains.extend(store.list_chains().await?.into_iter().map(|it| it.full));
    }
    chains.sort_by(|one, other| other.cmp(one));
    chains.dedup();
    if chains.is_empty() {
        return Err(
            Fault::not_found(format!("{} has no backup", store.uri())).hint("check the location")
        );
    }
    Ok(chains)
}
