//! The lease keeper: ends the leases of workers that fell silent.
//!
//! A worker stops by itself when it has had no acknowledged heartbeat for a lease's time; it is expired here only later than that, by
//! the margin. Both sides measure with their monotonic clocks, so that a jump of the wall clock ends nothing. A closed stream alone
//! expires nobody: the worker may be on its way back.

use holdfast_types::{Incarnation, WorkerId, fail_point};
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::missing_worker::note_missing;

/// How often silence is measured, as a part of the lease's time, within the bounds below.
const LOOKS_PER_LEASE: u32 = 10;
const SHORTEST_LOOK: Duration = Duration::from_millis(50);
const LONGEST_LOOK: Duration = Duration::from_secs(1);

/// Starts the lease keeper of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("lease keeper", core, term, |core, term| async move {
        loop {
            // The lease's time is a setting, and may change.
            let pause = (core.lease_ttl() / LOOKS_PER_LEASE).clamp(SHORTEST_LOOK, LONGEST_LOOK);
            expire(&core, &term, silent(&core, &term)).await;
            tokio::time::sleep(pause).await;
        }
    })
}

fn silent(core: &Core, term: &LeaderTerm) -> Vec<(WorkerId, Incarnation)> {
    let now = core.env.clock.monotonic();
    let patience = core.lease_ttl() + core.config.lease_margin;
    let registered: Vec<(WorkerId, Incarnation)> = core.replica.read(|ledger| {
        ledger
            .workers()
            .filter(|worker| worker.missing_since().is_none())
            .map(|worker| (worker.id.clone(), worker.incarnation))
            .collect()
    });
    registered
        .into_iter()
        .filter(|(worker, incarnation)| {
            let heard = term.sessions.last_heard(worker, *incarnation);
            let since = heard.unwrap_or(term.began);
            now.saturating_sub(since) > patience
        })
        .collect()
}

async fn expire(core: &Core, term: &LeaderTerm, silent: Vec<(WorkerId, Incarnation)>) {
    for (worker, incarnation) in silent {
        match note_missing(core, &worker, incarnation, false).await {
            Ok(true) => tracing::warn!("worker {worker} fell silent, its leases end"),
            Ok(false) => {}
            // No quorum, or no longer the leader: the next look, here or elsewhere, finds it again.
            Err(fault) => {
                tracing::debug!(%worker, %fault, "worker not expired yet");
                continue;
            }
        }
        if !fail_point::is_active("accepts-stale") {
            term.sessions.cut(&worker, incarnation);
            term.sessions.forget(&worker, incarnation);
        }
    }
}
