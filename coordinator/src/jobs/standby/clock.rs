//! The standby clock starts the next job of a standby that needs a rebuild or another chain, or has vanished.
//!
//! The earlier job runs until the next has taken over. So a failed rebuild is tried again, and the chain
//! that the standby needs is in use throughout.

use holdfast_ledger::{Action, Ledger};
use holdfast_proto::v1;
use holdfast_types::standby::Standby;
use holdfast_types::{
    ControlVerb, Fault, JobId, JobSpec, JobState, Millis, RestoreSpec, Timestamp,
};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{StandbyJob, resolve_due_state};
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::stored_location::written;
use crate::submit::propose;
use crate::submit::target::wire_target;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a standby is at its chain's end before the first search for another. An idle server has pauses.
const FIRST_SEARCH: Duration = Duration::from_secs(7);
/// The wait between two searches doubles up to this.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The wait after a job that has failed or was cancelled.
const AFTER_FAILURE: Millis = Millis(5 * 60_000);

/// When the next job is looked for, on the monotonic clock.
#[derive(Clone, Copy)]
struct Search {
    at: Duration,
    backoff: Duration,
}

/// A job that cannot move its standby on.
struct StalledJob {
    id: JobId,
    spec: RestoreSpec,
    options: Standby,
    status: v1::StandbyStatus,
}

/// Starts the standby clock of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("standby clock", core, term, |core, term| async move {
        let mut searches = BTreeMap::new();
        loop {
            cancel_overtaken(&core, &term).await;
            searches = continue_stalled(&core, &term, &searches).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

/// Cancels each job whose standby has vanished, and was built again and then dropped or promoted. Such a job
/// has missed the takeover, and would build yet another.
async fn cancel_overtaken(core: &Core, term: &LeaderTerm) {
    let overtaken: Vec<JobId> = core.replica.read(|ledger| {
        let jobs = StandbyJob::list_unfinished(ledger).filter(|own| {
            own.read_status(ledger, term)
                .is_some_and(|status| status.vanished)
                && own
                    .find_successor(ledger)
                    .is_some_and(|next| next.state() == JobState::Succeeded)
        });
        jobs.map(|own| own.job.id()).collect()
    });
    for job in overtaken {
        let cancel = Action::ControlJob {
            job,
            verb: ControlVerb::Cancel,
            reason: Some("a later job has had its standby".to_owned()),
        };
        if let Err(fault) = core.replica.propose(cancel).await {
            tracing::warn!(%job, %fault, "cannot end the job of a vanished standby");
        }
    }
}

async fn continue_stalled(
    core: &Core,
    term: &LeaderTerm,
    before: &BTreeMap<JobId, Search>,
) -> BTreeMap<JobId, Search> {
    let clock = &core.env.clock;
    let mut searches = BTreeMap::new();
    for job in core
        .replica
        .read(|ledger| StalledJob::list(ledger, term, clock.now()))
    {
        let now = clock.monotonic();
        let mut search = before.get(&job.id).copied().unwrap_or(Search {
            at: if job.status.outdated {
                now
            } else {
                now + FIRST_SEARCH
            },
            backoff: POLL_INTERVAL,
        });
        if search.at <= now {
            if let Err(fault) = Box::pin(job.submit_next(core)).await {
                tracing::warn!(job = %job.id, %fault, "cannot start the next job of a standby");
            }
            search.backoff = (search.backoff * 2).min(MAX_BACKOFF);
            search.at = now + search.backoff;
        }
        searches.insert(job.id, search);
    }
    searches
}

impl StalledJob {
    fn list(ledger: &Ledger, term: &LeaderTerm, now: Timestamp) -> Vec<Self> {
        let stalled = StandbyJob::list_unfinished(ledger).filter_map(|own| {
            let status = own
                .read_status(ledger, term)
                .filter(|status| status.outdated || status.at_chain_end)?;
            let is_due = own.find_successor(ledger).is_none_or(|next| {
                next.finished_at()
                    .is_some_and(|end| now.since(end) >= AFTER_FAILURE)
            });
            is_due.then(|| Self {
                id: own.job.id(),
                spec: own.spec.clone(),
                options: own.options.clone(),
                status,
            })
        });
        stalled.collect()
    }

    /// Submits the next job, unless it would get no further.
    async fn submit_next(&self, core: &Core) -> Result<(), Fault> {
        let next = resolve_due_state(core, self.write_request(core)?, self.options.clone()).await?;
        let chain = |spec: &RestoreSpec| spec.layers.first().map(|(path, _)| path.full.clone());
        let is_later = next.as_of.time() > self.status.as_of.parse().ok();
        if is_later && (self.status.outdated || chain(&next) != chain(&self.spec)) {
            propose(core, JobSpec::Restore(next), None, core.env.clock.now()).await?;
        }
        Ok(())
    }

    /// Returns the request that the job came from.
    fn write_request(&self, core: &Core) -> Result<v1::SubmitRestoreRequest, Fault> {
        let spec = &self.spec;
        let cluster_key = &core.config.cluster_key;
        let (from, more_from) = written(cluster_key, &spec.collection, &spec.access)?;
        let open = |sealed| {
            let bytes = cluster_key.open_schedule_keys(sealed)?;
            v1::EncryptionKeys::decode(bytes.as_slice())
                .map_err(|_| Fault::corrupted("the keys of a standby are not readable"))
        };
        Ok(v1::SubmitRestoreRequest {
            from,
            more_from,
            target: Some(wire_target(&spec.target)),
            new_db_name: spec.renamed.values().next().cloned().unwrap_or_default(),
            into_source: spec.source.to_string(),
            members: spec
                .members
                .iter()
                .map(|restored| format!("{}={}", restored.from, restored.member.name))
                .collect(),
            execution_locality: spec.execution_locality.to_string(),
            options: v1::JobOptions::of(&spec.options().rights),
            encryption: self.options.keys.as_ref().map(open).transpose()?,
            ..v1::SubmitRestoreRequest::default()
        })
    }
}
