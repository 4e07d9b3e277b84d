//! The dismisser stops the followers of workers that no longer answer.
//!
//! Such a worker may only have lost the coordinators, and its follower then goes on alone. A follower that still
//! writes can read its collection, so the dismissal goes there.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_collection::FollowerDismissal;
use holdfast_ledger::{Action, Job};
use holdfast_types::{Epoch, Fault, JobSpec, TaskId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::pauses::choose_pause;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The wait before a store that has failed is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Starts the dismisser of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("follower dismisser", core, term, |core, _| async move {
        // A store that hangs must not delay the dismissals in other stores.
        let mut running = FuturesUnordered::new();
        let mut begun = BTreeSet::new();
        loop {
            let leases: Vec<_> = core
                .replica
                .read(|ledger| ledger.jobs().flat_map(Job::lone_followers).collect());
            for (task, epoch) in leases {
                if begun.insert((task, epoch)) {
                    running.push(try_to_dismiss(&core, task, epoch));
                }
            }
            tokio::select! {
                biased;
                Some(lease) = running.next() => { begun.remove(&lease); }
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    })
}

async fn try_to_dismiss(core: &Core, task: TaskId, epoch: Epoch) -> (TaskId, Epoch) {
    if let Err(fault) = dismiss(core, task, epoch).await {
        tracing::debug!(%task, %fault, "cannot dismiss a follower yet");
        tokio::time::sleep(choose_pause(RETRY_PAUSE)).await;
    }
    (task, epoch)
}

async fn dismiss(core: &Core, task: TaskId, epoch: Epoch) -> Result<(), Fault> {
    let spec = core
        .replica
        .read(|ledger| Some(Arc::clone(ledger.job(task.job)?.spec())));
    let Some(JobSpec::Follow(spec)) = spec.as_deref() else {
        return Ok(());
    };
    let dismissal = FollowerDismissal {
        full: spec.path.full.clone(),
        task,
        epoch,
    };
    let store = core.open_collection(&spec.collection, &spec.access).await?;
    core.bounded(
        "dismissing a follower".to_owned(),
        store.put_dismissal(&dismissal),
    )
    .await?;
    tokio::time::sleep(FollowerDismissal::NOTICE + core.config.lease_margin).await;
    core.replica
        .make(Action::LoneFollowerStopped { task, epoch })
        .await
}
