//! The expirer removes expired chains, one at a time for each job.
//!
//! The ledger records when the removal of a chain begins and when it is complete. In between, the
//! job can neither pause nor end, so nothing starts to read a chain that is being removed. The next
//! leader repeats the removal, which is idempotent.

use futures::future::LocalBoxFuture;
use holdfast_collection::{CollectionStore, ExpiryMark, ExpiryReport};
use holdfast_ledger::{Action, ExpiredChain};
use holdfast_types::{CollectionAccess, Fault, JobId, JobSpec, count_of};
use std::sync::Arc;

use super::find_followers;
use crate::actors::effect_runner::{EffectError, EffectHandler};
use crate::core::Core;
use crate::jobs::backup::finisher::fail_job;
use crate::leader_term::LeaderTerm;

/// Removes expired chains.
pub(crate) struct Expirer {
    core: Arc<Core>,
}

impl Expirer {
    pub(crate) fn new(core: Arc<Core>, _: Arc<LeaderTerm>) -> Self {
        Self { core }
    }
}

impl EffectHandler for Expirer {
    /// A job, and the chain that it removes.
    type Key = (JobId, String);

    const AT_ONCE: usize = 4;

    fn describe(_: &Self::Key) -> &'static str {
        "removing an expired chain"
    }

    fn job(key: &Self::Key) -> Option<JobId> {
        Some(key.0)
    }

    fn perform(&self, (job, chain): Self::Key) -> LocalBoxFuture<'static, Result<(), EffectError>> {
        let core = Arc::clone(&self.core);
        Box::pin(async move { remove(&core, job, chain).await })
    }
}

/// A chain to remove, and its collection.
struct ChainToRemove {
    collection: String,
    access: CollectionAccess,
    mark: ExpiryMark,
    /// Whether its full stays.
    is_shed: bool,
}

async fn remove(core: &Core, job: JobId, chain: String) -> Result<(), EffectError> {
    let Some(to_remove) = find(core, job, &chain) else {
        return Ok(());
    };
    let begin = Action::BeginExpiry {
        job,
        chain: chain.clone(),
    };
    match core.replica.make(begin).await {
        Ok(()) => {}
        Err(fault) if fault.is_retryable() => return Err(fault.into()),
        // The job was paused or cancelled in the meantime. The ledger determines what is pending
        // now.
        Err(fault) => {
            tracing::debug!(%job, %fault, "cannot start removing a chain");
            return Err(EffectError::Later);
        }
    }
    let report = match removed(core, &to_remove).await {
        Ok(report) => report,
        Err(fault) if fault.is_retryable() => return Err(fault.into()),
        Err(fault) => return fail_job(core, job, fault).await,
    };
    tracing::info!(
        %job, %chain, objects = report.objects, bytes = report.bytes.0, refused = report.refused,
        "removed an expired chain"
    );
    let expired = Action::ChainExpired {
        job,
        note: note(&chain, &report),
        chain,
        removed: ExpiredChain {
            objects: report.objects,
            bytes: report.bytes,
            refused: report.refused,
        },
    };
    Ok(core.replica.make(expired).await?)
}

fn find(core: &Core, job: JobId, chain: &str) -> Option<ChainToRemove> {
    core.replica.read(|ledger| {
        let cluster = ledger.cluster()?;
        let found = ledger.job(job)?;
        let JobSpec::Expire(spec) = found.spec().as_ref() else {
            return None;
        };
        (found.next_to_expire() == Some(chain) && !found.state().is_terminal()).then(|| {
            ChainToRemove {
                collection: spec.collection.clone(),
                access: spec.access.clone(),
                is_shed: spec.shed.iter().any(|shed| shed == chain),
                mark: ExpiryMark {
                    full: chain.to_owned(),
                    cluster,
                    job,
                    // Use the job's creation time, so that every leader writes the same mark.
                    at: found.created_at(),
                    // Filled in when the stores are opened.
                    stores: 0,
                },
            }
        })
    })
}

async fn removed(core: &Core, to_remove: &ChainToRemove) -> Result<ExpiryReport, Fault> {
    let store = core
        .open_collection(&to_remove.collection, &to_remove.access)
        .await?;
    let mark = ExpiryMark {
        stores: store.location().stores().len(),
        ..to_remove.mark.clone()
    };
    // Each store call has its own deadline. The number of calls depends on the chain.
    if !store.is_expired(&mark.full).await? {
        check_still_free(core, &store, &mark.full).await?;
    }
    if to_remove.is_shed {
        store.shed_chain(&mark.full).await
    } else {
        store.expire_chain(&mark).await
    }
}

/// Checks that a chain was neither pinned nor followed since it was chosen.
async fn check_still_free(core: &Core, store: &CollectionStore, full: &str) -> Result<(), Fault> {
    let change = if store.pins().await?.contains_key(full) {
        "was pinned"
    } else if find_followers(core, store).await?.contains_key(full) {
        "got a follower"
    } else {
        return Ok(());
    };
    let message = format!("the chain {full} {change} after it had been chosen to expire");
    Err(Fault::precondition(message).hint("run the expiry again"))
}

/// Returns the job note for objects that could not be removed.
fn note(chain: &str, report: &ExpiryReport) -> Option<String> {
    let why = report.refusal.as_ref()?;
    Some(format!(
        "chain {chain} has expired, but the store refused to delete {}; the next expiry tries again: {why}",
        count_of(report.refused, "object")
    ))
}
