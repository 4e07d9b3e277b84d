//! The lease refresher gives followers and standbys a changed password, address, limit or setting.
//!
//! Other tasks end soon, and their next lease has the change. These tasks never end. So the refresher sends their
//! grants again, and a worker that finds a difference gives the lease back for a new one.

use holdfast_ledger::{Job, Ledger};
use holdfast_proto::v1::leader_message::Body;
use holdfast_types::{Digest, Epoch, JobKind, TaskId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::core::Core;
use crate::grant::{digest_access, task_grant};
use crate::jobs::standby::StandbyJob;
use crate::leader_term::LeaderTerm;
use crate::sessions::SessionId;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The inputs of a lease's last grant, and the stream that carried the grant.
#[derive(PartialEq, Eq)]
struct SentGrant {
    epoch: Epoch,
    access: Digest,
    session: SessionId,
}

/// Starts the lease refresher of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("lease refresher", core, term, |core, term| async move {
        let mut sent = BTreeMap::new();
        loop {
            sent = core
                .replica
                .read(|ledger| send_changed_grants(&core, &term, ledger, &sent));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

fn is_endless(job: &Job) -> bool {
    job.kind() == JobKind::Follow || StandbyJob::of(job).is_some()
}

fn send_changed_grants(
    core: &Core,
    term: &LeaderTerm,
    ledger: &Ledger,
    earlier: &BTreeMap<TaskId, SentGrant>,
) -> BTreeMap<TaskId, SentGrant> {
    let mut sent = BTreeMap::new();
    for job in ledger.open_jobs().filter(|job| is_endless(job)) {
        let access = digest_access(ledger, job);
        for task in job.leased_tasks() {
            let Some(lease) = &task.lease else { continue };
            let Some(session) = term.sessions.session_of(&lease.worker, lease.incarnation) else {
                continue;
            };
            let current = SentGrant {
                epoch: task.epoch,
                access,
                session,
            };
            if earlier.get(&task.id) != Some(&current)
                && let Some(grant) = task_grant(ledger, &term.specs, &core.config, &task)
            {
                // A failed send is harmless. The next stream has another id, so the grant is sent
                // again.
                let _ = term
                    .sessions
                    .send(&lease.worker, lease.incarnation, Body::Grant(grant));
            }
            sent.insert(task.id, current);
        }
    }
    sent
}
