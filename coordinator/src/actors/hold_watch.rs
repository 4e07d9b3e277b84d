//! The hold watch monitors holds on members while no job reads them.
//!
//! A hold on a log-based source consumes the member's disk for as long as it does not advance, and
//! neither a paused job nor an idle chain checks it. The member itself invalidates a hold that
//! exceeds its budget. A hold can also be dropped on the server, or the server replaced.
//!
//! The watch detects this, or learns of it from an incremental that found no history. It then drops
//! the chain's hold on all members, so that a full starts a new chain. It does the same if a
//! follower finds that its chain is gone from the collection.
//!
//! The cluster's status shows the results. It also shows slots that belong to no hold of this
//! cluster, such as those of a cluster that no longer exists. They retain the log too, and only a
//! person can decide whether they are needed.

mod lost_chains;

use actix::{Actor, ActorFutureExt, AsyncContext, Context, WrapFuture};
use futures::{StreamExt, stream};
use holdfast_ledger::{Action, HoldRecord, Job, Ledger, Outcome};
use holdfast_node::{Backoff, Supervised, supervise};
use holdfast_proto::CheckWhat;
use holdfast_types::{
    ErrorCode, Fault, HoldId, JobState, MemberName, MemberRecord, Phase, SourceKind, SourceName,
    name_server,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use self::lost_chains::end_lost_chains;
use crate::api::is_foreign;
use crate::core::Core;
use crate::jobs::backup::finisher::fail_job;
use crate::leader_term::LeaderTerm;
use crate::schedule::ends_chain;
use crate::worker_requests::ask_member;

/// The maximum number of concurrent checks. It is below one worker's limit, which leaves capacity
/// for users' checks.
const AT_ONCE: usize = 4;
/// The timeout for one check. A worker's own deadline is shorter.
const HOLD_CHECK_TIMEOUT: Duration = Duration::from_secs(45);
/// The interval between polls for incrementals that found no history.
const LOST_HISTORY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of consecutive checks that must find nothing before a chain's hold counts as lost. An
/// address may briefly lead to another server during a restart or a name change. Waiting a few
/// minutes is cheaper than a full of all members, and a dropped hold cannot be recovered.
const MISSES: u32 = 10;
/// The number of rounds between searches for slots that belong to no hold.
const FOREIGN_EVERY: u32 = 30;

/// A handle to the hold watch, which runs until this is dropped.
pub(crate) struct HoldWatch {
    _actor: Supervised<HoldWatchActor>,
}

impl HoldWatch {
    /// Starts the hold watch of a leader term.
    pub(crate) fn start(core: Arc<Core>, term: Arc<LeaderTerm>) -> Self {
        let over = term.over.clone();
        Self {
            _actor: supervise("hold watch", Backoff::default(), over, move || {
                HoldWatchActor {
                    core: Arc::clone(&core),
                    term: Arc::clone(&term),
                    rounds: 0,
                }
            }),
        }
    }
}

/// Asks workers for the status of holds.
struct HoldWatchActor {
    core: Arc<Core>,
    term: Arc<LeaderTerm>,
    /// The number of rounds so far.
    rounds: u32,
}

impl Actor for HoldWatchActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        crate::core::stop_when_over(&self.term, context);
        context.run_later(self.core.config.hold_look_every, Self::round);
        self.drop_useless_holds(context);
    }
}

impl HoldWatchActor {
    /// Drops the holds of chains that cannot continue, and schedules the next poll.
    fn drop_useless_holds(&mut self, context: &mut Context<Self>) {
        let core = Arc::clone(&self.core);
        let work = async move {
            for hold in core.replica.read(useless_holds) {
                give_up(&core, hold).await;
            }
            end_lost_chains(&core).await;
        };
        let work = work
            .into_actor(self)
            .map(|(), _, context: &mut Context<Self>| {
                context.run_later(LOST_HISTORY_POLL_INTERVAL, Self::drop_useless_holds);
            });
        context.spawn(work);
    }

    /// Checks all holds once, and schedules the next round.
    fn round(&mut self, context: &mut Context<Self>) {
        let pause = self.core.config.hold_look_every;
        let core = Arc::clone(&self.core);
        let term = Arc::clone(&self.term);
        let checks_foreign = self.rounds.is_multiple_of(FOREIGN_EVERY);
        self.rounds = self.rounds.wrapping_add(1);
        let work = async move {
            check_all_holds(&core, &term).await;
            if checks_foreign {
                find_foreign_slots(&core, &term).await;
            }
        };
        let work = work
            .into_actor(self)
            .map(move |(), _, context: &mut Context<Self>| {
                context.run_later(pause, Self::round);
            });
        context.spawn(work);
    }
}

/// A hold on one member.
struct WatchedHold {
    hold: HoldId,
    kind: SourceKind,
    member: MemberRecord,
    /// Whether the hold was on the member when the chain's newest layer ended.
    was_there: bool,
}

/// Returns the holds of chains whose last incremental found that the chain cannot continue, and those
/// that a full without a chain has replaced.
fn useless_holds(ledger: &Ledger) -> Vec<HoldId> {
    let has_failed = |job: &Job| {
        let is_end = |fault| ends_chain(Some(job.id()), fault);
        job.state().is_terminal() && job.fault().is_some_and(is_end)
    };
    let held = ledger.holds();
    let held = held.filter(|hold| hold.chain.is_some() && hold.releasing.is_none());
    let unchained = ledger
        .schedules()
        .filter(|schedule| schedule.keeps_no_hold());
    let unchained: BTreeSet<_> = unchained
        .map(|schedule| &schedule.template.collection)
        .collect();
    held.filter(|hold| {
        ledger.job(hold.job).is_some_and(has_failed) || is_replaced(ledger, hold, &unchained)
    })
    .map(|hold| hold.id)
    .collect()
}

/// Returns whether an unused hold's chain is in one of these collections, beside a newer full of the
/// same objects. Its follower does not count, because a schedule's options decide.
fn is_replaced(ledger: &Ledger, hold: &HoldRecord, collections: &BTreeSet<&String>) -> bool {
    let chain = hold.chain.as_ref();
    let Some(chain) = chain.filter(|chain| collections.contains(&chain.collection)) else {
        return false;
    };
    let catalogue = ledger.catalogue();
    let Some(last) = catalogue.layer(&chain.collection, &chain.layer) else {
        return false;
    };
    let mut schedules = ledger.schedules();
    let is_used = ledger
        .job(hold.job)
        .is_some_and(|job| !job.state().is_terminal())
        || schedules.any(|schedule| {
            schedule.template.collection == chain.collection && !schedule.keeps_no_hold()
        });
    let mut layers = catalogue.of_collection(&chain.collection);
    !is_used
        && layers.any(|layer| {
            layer.source == hold.source
                && layer.target == last.target
                && layer.path.full > last.path.full
        })
}

/// Returns the sources that have schedules, none of which keeps a hold.
fn list_unchained_sources(ledger: &Ledger) -> BTreeSet<&SourceName> {
    let unchained = ledger
        .schedules()
        .filter(|schedule| schedule.keeps_no_hold());
    let mut sources: BTreeSet<_> = unchained
        .map(|schedule| &schedule.template.source)
        .collect();
    for chained in ledger
        .schedules()
        .filter(|schedule| !schedule.keeps_no_hold())
    {
        sources.remove(&chained.template.source);
    }
    sources
}

/// Returns whether a chain's hold was on a member when the newest layer ended. A member with none
/// of the backed-up data has no hold.
fn was_there(ledger: &Ledger, hold: &HoldRecord, member: &MemberName) -> bool {
    let chain = hold.chain.as_ref();
    let layer = chain.and_then(|chain| ledger.catalogue().layer(&chain.collection, &chain.layer));
    let Some(job) = layer.and_then(|layer| ledger.job(layer.job)) else {
        return false;
    };
    let members = (0u32..).zip(job.spec().members());
    let mut own = members.filter(|(_, candidate)| candidate.name == *member);
    own.any(|(index, _)| job.settled(index).is_some())
}

async fn check_all_holds(core: &Core, term: &LeaderTerm) {
    let (holds, watched) = core.replica.read(|ledger| {
        let holds: BTreeSet<HoldId> = ledger.holds().map(|hold| hold.id).collect();
        let watched: Vec<WatchedHold> = ledger.holds().flat_map(|hold| of(ledger, hold)).collect();
        (holds, watched)
    });
    term.hold_statuses.retain(&holds);
    stream::iter(watched)
        .for_each_concurrent(AT_ONCE, |watched| check_hold(core, term, watched))
        .await;
}

/// Searches all members for slots that belong to no hold of this cluster. A source whose schedules keep no
/// hold is left to sleep.
async fn find_foreign_slots(core: &Core, term: &LeaderTerm) {
    let members: Vec<(SourceName, SourceKind, MemberRecord)> = core.replica.read(|ledger| {
        let sources = ledger.sources().filter(|source| source.kind.is_logged());
        let unchained = list_unchained_sources(ledger);
        let sources = sources.filter(|source| !unchained.contains(&source.name));
        let members = sources.flat_map(|source| {
            let members = source.members.iter().cloned();
            members.map(move |member| (source.name.clone(), source.kind, member))
        });
        members.collect()
    });
    let names = members.iter();
    let names: BTreeSet<_> = names
        .map(|(source, _, member)| (source.clone(), member.name.clone()))
        .collect();
    term.hold_statuses.retain_foreign(&names);
    stream::iter(members)
        .for_each_concurrent(AT_ONCE, |member| check_member_slots(core, term, member))
        .await;
}

async fn check_member_slots(
    core: &Core,
    term: &LeaderTerm,
    (source, kind, member): (SourceName, SourceKind, MemberRecord),
) {
    let asking = ask_member(core, term, kind, &member, CheckWhat::AllHolds);
    let Ok((_, Ok(report))) = tokio::time::timeout(HOLD_CHECK_TIMEOUT, asking).await else {
        // Keep the last result, which is still the best available.
        return;
    };
    let mut slots = report.holds;
    core.replica
        .read(|ledger| slots.retain(|slot| is_foreign(ledger, &slot.name)));
    term.hold_statuses.note_foreign(source, member.name, slots);
}

/// Returns the members on which to check a hold. Only registered members count, and only while the
/// hold is not being released.
fn of(ledger: &Ledger, hold: &HoldRecord) -> Vec<WatchedHold> {
    let source = ledger.source(&hold.source);
    let source = source.filter(|source| source.kind.is_logged() && hold.releasing.is_none());
    let members: BTreeSet<MemberName> = match &hold.chain {
        Some(chain) => chain.members.clone(),
        None => {
            let job = ledger.job(hold.job);
            let members = job.into_iter().flat_map(|job| {
                let names = job.spec().members().into_iter();
                names.map(|member| member.name.clone()).collect::<Vec<_>>()
            });
            members.collect()
        }
    };
    let Some(source) = source else {
        return Vec::new();
    };
    let placed = source.members.iter();
    placed
        .filter(|member| members.contains(&member.name))
        .map(|member| WatchedHold {
            hold: hold.id,
            kind: source.kind,
            member: member.clone(),
            was_there: was_there(ledger, hold, &member.name),
        })
        .collect()
}

async fn check_hold(core: &Core, term: &LeaderTerm, watched: WatchedHold) {
    let WatchedHold {
        hold,
        kind,
        member,
        was_there,
    } = watched;
    let asking = ask_member(core, term, kind, &member, CheckWhat::Hold(hold));
    let Ok((worker, outcome)) = tokio::time::timeout(HOLD_CHECK_TIMEOUT, asking).await else {
        tracing::debug!(%hold, member = %member.name, "no report on the status of a hold");
        return;
    };
    let fault = match outcome {
        Ok(report) => {
            let misses = term
                .hold_statuses
                .note(hold, &member.name, report.holds, was_there);
            if misses < MISSES {
                return;
            }
            let what = format!(
                "the replication slot was dropped, or the address now leads to a different \
                 server, so {} no longer retains the WAL",
                name_server(member.name.as_str())
            );
            Fault::new(ErrorCode::HistoryGone, what)
        }
        Err(fault) => fault,
    };
    if fault.code != ErrorCode::HistoryGone {
        tracing::debug!(%hold, member = %member.name, %fault, "cannot check the status of a hold");
        // A follower's open connections outlast a changed password, so this check may be the only sign.
        // A member without a worker has a warning of its own.
        if !worker.is_empty() {
            term.hold_statuses.note_failure(hold, member, fault);
        }
        return;
    }
    tracing::warn!(%hold, member = %member.name, %fault, "a hold was lost");
    term.hold_statuses
        .note(hold, &member.name, Vec::new(), was_there);
    if !give_up(core, hold).await {
        fail_waiting(core, hold, fault).await;
    }
}

/// Drops a hold that no longer retains anything. Returns `false` if a job needs it.
async fn give_up(core: &Core, hold: HoldId) -> bool {
    match core.replica.propose(Action::DropHold { hold }).await {
        Ok(Outcome::Refused(_)) => false,
        Ok(_) => true,
        Err(fault) => {
            tracing::debug!(%hold, %fault, "cannot record the loss of a hold yet");
            true
        }
    }
}

/// Fails the job that needs an invalidated hold, if it is waiting out an outage. It would otherwise
/// find out only after the outage. Any other job determines its own outcome.
async fn fail_waiting(core: &Core, hold: HoldId, fault: Fault) {
    let waiting = core.replica.read(|ledger| {
        let job = ledger.job(ledger.hold(hold)?.job)?;
        // A job that is planning places the hold again, and one that is finishing no longer needs
        // it.
        let reads = job.state() == JobState::Running && job.phase() == Phase::Transferring;
        (reads && !job.outages().is_empty()).then(|| job.id())
    });
    if let Some(job) = waiting {
        // If this fails, the job still finds out by itself later.
        let _ = fail_job(core, job, fault).await;
    }
}
