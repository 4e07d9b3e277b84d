//! Submission of verification jobs.

use holdfast_format::{Chain, Layer};
use holdfast_proto::v1;
use holdfast_types::{AsOf, Fault, JobSpec, VerifySpec};

use crate::core::Core;
use crate::location::Collection;
use crate::read_keys::ReadKeys;
use crate::submit::{catch_up, earlier_job, execution_locality, own_key, propose};

/// Validates and submits a verification.
pub(crate) async fn submit_verify(
    core: &Core,
    request: v1::SubmitVerifyRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    let key = own_key(&request.request_key)?;
    let execution_locality = execution_locality(&request.execution_locality)?;
    let keys = ReadKeys::parse(request.encryption)?;
    let layer_end: Option<AsOf> = match request.layer_end.as_str() {
        "" => None,
        text => Some(text.parse()?),
    };
    catch_up(core).await?;
    if let Some(earlier) = earlier_job(core, key.as_ref()) {
        return Ok(earlier);
    }
    let now = core.env.clock.now();
    let from = Collection::to_read(core, &request.from, &request.more_from)?;
    let store = core.open_existing(&from).await?;
    let subdir = match request.subdir.as_str() {
        "" => "LATEST",
        text => text,
    };
    let what = format!("reading the chain in {from}");
    if request.subdir.is_empty() && layer_end.is_none() {
        let chains = core.bounded(&what, store.summaries()).await?.len();
        if chains > 1 {
            let message = format!("{from} has {chains} chains, and a job verifies one");
            return Err(Fault::invalid(message).hint("submit a job for each chain, or name LATEST"));
        }
    }
    let is_newest = subdir.eq_ignore_ascii_case("LATEST");
    let subdir = core.bounded(&what, store.resolve_subdir(subdir)).await?;
    let open = keys.open(core, &from, &store, &subdir).await?;
    let chain = core.bounded(&what, open.store.load_chain(&subdir)).await?;
    let layers = match layer_end {
        None => {
            // A layer without a base is damage, which a verification must report.
            chain.check_contiguous()?;
            let mut lost = core.bounded(&what, store.lost_layers(&chain)).await?;
            if is_newest {
                lost.extend(
                    core.bounded(&what, store.lost_chains_after(&subdir))
                        .await?,
                );
            }
            if let Some(lost) = lost.into_iter().next() {
                return Err(lost.fault);
            }
            chain.all_layers().collect()
        }
        Some(end) => layers_that_end(&chain, end, now)?,
    };
    let spec = VerifySpec {
        collection: from.to_string(),
        access: from.access(&core.config.cluster_key),
        layers: layers
            .into_iter()
            .map(|layer| (layer.manifest.path.clone(), layer.digest))
            .collect(),
        execution_locality,
        encryption: open.key,
    };
    let spec = if request.check_files {
        JobSpec::CheckFiles(spec)
    } else {
        JobSpec::Verify(spec)
    };
    propose(core, spec, key, now).await
}

/// Returns the layers, original and compacted, that end at the given time or at the position that
/// it denotes.
fn layers_that_end(
    chain: &Chain,
    end: AsOf,
    now: holdfast_types::Timestamp,
) -> Result<Vec<&Layer>, Fault> {
    let asked = end.instant(now)?;
    let ends = || chain.all_layers().map(|layer| layer.manifest.end);
    let exact = ends().find(|end| *end == asked);
    let within = || ends().find(|end| asked.logical == 0 && end.wall == asked.wall);
    let Some(found) = exact.or_else(within) else {
        let ends: Vec<String> = ends().map(|end| end.wall.to_string()).collect();
        return Err(
            Fault::not_found(format!("no backup of the chain ends at {end}"))
                .hint(format!("the chain's backups end at {}", ends.join(", "))),
        );
    };
    let layers = chain.all_layers();
    Ok(layers.filter(|layer| layer.manifest.end == found).collect())
}
