//! The lease keeper ends the leases of silent workers.
//!
//! A worker stops by itself when no heartbeat has been acknowledged for one lease duration. The
//! keeper expires it only after an additional margin. Both sides use monotonic clocks, so a wall
//! clock jump ends no lease. A closed stream alone does not expire a worker, because it may be
//! reconnecting.

use holdfast_types::{Incarnation, WorkerId, fail_point};
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::missing_worker::note_missing;

/// The number of silence checks per lease duration. The bounds below limit the resulting interval.
const CHECKS_PER_LEASE: u32 = 10;
const MIN_SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const MAX_SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the lease keeper of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("lease keeper", core, term, |core, term| async move {
        loop {
            // The lease's time is a setting, and may change.
            let pause = (core.lease_ttl() / CHECKS_PER_LEASE)
                .clamp(MIN_SILENCE_CHECK_INTERVAL, MAX_SILENCE_CHECK_INTERVAL);
            expire(&core, &term, silent(&core, &term)).await;
            tokio::time::sleep(pause).await;
        }
    })
}

fn silent(core: &Core, term: &LeaderTerm) -> Vec<(WorkerId, Incarnation)> {
    let now = core.env.clock.monotonic();
    let max_silence = core.lease_ttl() + core.config.lease_margin;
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
            now.saturating_sub(since) > max_silence
        })
        .collect()
}

async fn expire(core: &Core, term: &LeaderTerm, silent: Vec<(WorkerId, Incarnation)>) {
    for (worker, incarnation) in silent {
        match note_missing(core, &worker, incarnation, false).await {
            Ok(true) => tracing::warn!("worker {worker} stopped responding, revoking its leases"),
            Ok(false) => {}
            // There is no quorum, or this node no longer leads. The next check, on any leader,
            // finds the worker again.
            Err(fault) => {
                tracing::debug!(%worker, %fault, "cannot mark the worker as missing yet");
                continue;
            }
        }
        if !fail_point::is_active("accepts-stale") {
            term.sessions.cut(&worker, incarnation);
            term.sessions.forget(&worker, incarnation);
        }
    }
}
