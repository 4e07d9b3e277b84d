//! The outage watch records the outages that no worker reports: stores that the leader cannot write
//! to, and members without a worker. The ledger ends the job when an outage exceeds its limit.
//! The watch also raises the command level, once every coordinator runs this release.

use holdfast_ledger::{Action, COMMAND_LEVEL, Job, Ledger};
use holdfast_types::{Fault, Millis, Party, Timestamp};
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::api::{all_read, starved_text};
use crate::core::Core;
use crate::leader_term::LeaderTerm;

/// The interval between checks.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which an ongoing outage is reported again. The ledger counts at most a few
/// minutes between two reports.
const OUTAGE_REPORT_INTERVAL: Millis = Millis(60_000);
/// The maximum number of outages in one command.
const MAX_BATCH: usize = 1024;

/// Starts the outage watch of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("outage watch", core, term, |core, term| async move {
        loop {
            record_outages(&core, news(&core, &term)).await;
            tokio::time::sleep(OUTAGE_POLL_INTERVAL).await;
        }
    })
}

fn news(core: &Core, term: &LeaderTerm) -> Vec<Action> {
    let replica = &core.replica;
    let now = core.env.clock.now();
    let level = COMMAND_LEVEL;
    if replica.read(Ledger::command_level) < level && all_read(core, level) {
        return vec![Action::RaiseLevel { level }];
    }
    replica.read(|ledger| {
        let jobs = ledger.open_jobs().filter(|job| job.may_wait());
        let news = jobs.flat_map(|job| unrecorded(ledger, job, term, now));
        news.take(MAX_BATCH).collect()
    })
}

async fn record_outages(core: &Core, news: Vec<Action>) {
    if news.is_empty() {
        return;
    }
    if let Err(fault) = core.replica.propose(Action::Batch(news)).await {
        tracing::debug!(%fault, "cannot record outages yet");
    }
}

/// Returns a job's outages that the ledger has not recorded, or not recently.
fn unrecorded(ledger: &Ledger, job: &Job, term: &LeaderTerm, now: Timestamp) -> Vec<Action> {
    let errors = term.notes.errors(job.id()).into_iter();
    let errors = errors.filter_map(|(_, fault)| Some((None, fault.party?, fault)));
    let starved = ledger.starved_members(job.id()).into_iter();
    let starved = starved.map(|starved| {
        let fault = Fault::unavailable(starved_text(&starved));
        (starved.index, Party::Worker, fault)
    });
    let limit = ledger.outage_limit(job);
    let is_due = |member: Option<u32>, party: Party| {
        job.outage(member, party).is_none_or(|known| {
            let silent = now.since(known.failed_at);
            silent >= OUTAGE_REPORT_INTERVAL || known.waited + silent >= limit
        })
    };
    let due = errors
        .chain(starved)
        .filter(|(member, party, _)| is_due(*member, *party));
    due.map(|(member, party, fault)| Action::JobWaits {
        job: job.id(),
        member,
        party,
        fault,
    })
    .collect()
}
