//! The copy clock keeps the second collection of each schedule current, independently of the others.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::CopiedSchedule;
use crate::actors::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;

/// The interval between checks for new copies.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the copy clock of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("copy clock", core, term, |core, term| async move {
        let core = &*core;
        let term = &*term;
        let mut running = FuturesUnordered::new();
        let mut known = BTreeSet::new();
        loop {
            let new = core.replica.read(|ledger| {
                ledger
                    .schedules()
                    .filter(|schedule| !known.contains(&schedule.id))
                    .filter_map(CopiedSchedule::of)
                    .collect::<Vec<_>>()
            });
            for schedule in new {
                known.insert(schedule.record.id);
                running.push(Box::pin(async move {
                    schedule.keep_current(core, term).await;
                    schedule.record.id
                }));
            }
            tokio::select! {
                biased;
                Some(changed) = running.next() => {
                    known.remove(&changed);
                }
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    })
}
