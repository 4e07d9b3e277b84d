//! The leader actor starts a term when Raft elects this node, distributes pending effects during
//! the term, and steps down when another node leads.
//!
//! Pending effects are never stored. They are recomputed from the state
//! ([`holdfast_ledger::Ledger::pending_effects`]) whenever it changes, so none is lost between
//! leaders. The actor runs on every node, but only observes on a follower.

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, StreamHandler, WrapFuture,
};
use holdfast_ledger::{Effect, invariants};
use holdfast_node::{Backoff, Supervised, supervise};
use holdfast_proto::v1;
use holdfast_types::{Epoch, Incarnation, JobId, JobState, TaskId, WorkerId, fail_point};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::wrappers::WatchStream;

use crate::actors::committer;
use crate::actors::dispatcher::Dispatcher;
use crate::actors::effect_runner::{EffectHandler, EffectRunner};
use crate::actors::hold_keeper::{HoldChange, HoldKeeper, MemberHold};
use crate::actors::hold_watch::HoldWatch;
use crate::actors::starter::Starter;
use crate::actors::term_loop::TermLoop;
use crate::actors::{
    chain_closer, follower_dismisser, follower_mover, key_watch, lease_keeper, lease_refresher,
    outage_watch, schedule_clock, trend_clock,
};
use crate::api::ensure_identity;
use crate::core::Core;
use crate::job_log::JobLog;
use crate::jobs::backup::finisher::{Finish, Finisher};
use crate::jobs::backup::sweeper::Sweeper;
use crate::jobs::backup::{compactor, sweeper};
use crate::jobs::expiry::expirer::Expirer;
use crate::jobs::{copy, expiry, restore_test, standby};
use crate::leader_term::{LeaderTerm, TermHandle};
use crate::link::not_leader;
use crate::notes::Sample;
use crate::notify;
use crate::replica::own_term;
use crate::sessions::SessionId;
use holdfast_raft::Leadership;

/// The interval of the leader's periodic work when nothing has changed.
const TICK: Duration = Duration::from_millis(250);
/// The delay from a change until the pending effects are recomputed. Changes in between share that
/// computation.
const HAND_OUT_PAUSE: Duration = Duration::from_millis(1);
/// The delay before a stop request is resent to a worker that still holds the task.
const STOP_AGAIN: Duration = Duration::from_secs(2);
/// The number of ticks between checks of the ledger's invariants. A check's cost is proportional to
/// the size of the state.
const TICKS_PER_CHECK: u32 = 8;
/// The number of ticks between checks for stalled jobs.
const TICKS_PER_STANDSTILL: u32 = 20;

/// A handle to the leader actor, which runs until this is dropped.
pub(crate) struct Leader {
    _actor: Supervised<LeaderActor>,
}

impl Leader {
    /// Starts the leader actor of a node.
    pub(crate) fn start(core: Arc<Core>) -> Self {
        let over = core.closing.clone();
        Self {
            _actor: supervise("leader", Backoff::default(), over, move || LeaderActor {
                core: Arc::clone(&core),
                leader_tasks: None,
                starting_term: None,
                hand_out_due: false,
                ticks: 0,
            }),
        }
    }
}

/// Sends one kind of pending effects to its runner. It resends them only if they changed or the
/// runner was busy.
struct EffectSender<P: EffectHandler> {
    runner: EffectRunner<P>,
    told: Option<BTreeSet<P::Key>>,
}

impl<P: EffectHandler> EffectSender<P> {
    fn new(runner: EffectRunner<P>) -> Self {
        Self { runner, told: None }
    }

    fn hand_over(&mut self, pending: BTreeSet<P::Key>) {
        if self.told.as_ref() != Some(&pending) {
            self.told = self.runner.set_pending(pending.clone()).then_some(pending);
        }
    }
}

/// The time and stream of a stop request to a worker.
struct StopNotice {
    session: SessionId,
    at: Duration,
}

/// The actors that run during a leader term.
struct LeaderTasks {
    term: Arc<LeaderTerm>,
    dispatcher: Dispatcher,
    starts: EffectSender<Starter>,
    finishes: EffectSender<Finisher>,
    holds: EffectSender<HoldKeeper>,
    sweeps: EffectSender<Sweeper>,
    expiries: EffectSender<Expirer>,
    stops: BTreeMap<(TaskId, Epoch), StopNotice>,
    jobs: JobLog,
    _hold_watch: HoldWatch,
    _loops: Vec<TermLoop>,
}

impl LeaderTasks {
    fn start_term(core: &Arc<Core>, number: u64) -> Self {
        let term = Arc::new(LeaderTerm::new(number, core.env.clock.monotonic()));
        let both = || (Arc::clone(core), Arc::clone(&term));
        let reports = {
            let (core, term) = both();
            committer::start(core, term)
        };
        core.current_term.set(TermHandle {
            term: Arc::clone(&term),
            reports,
        });
        let (dispatch_core, dispatch_term) = both();
        let (watch_core, watch_term) = both();
        Self {
            dispatcher: Dispatcher::start(dispatch_core, dispatch_term),
            starts: runner("starter", core, &term, Starter::new),
            finishes: runner("finisher", core, &term, Finisher::new),
            holds: runner("hold keeper", core, &term, HoldKeeper::new),
            sweeps: runner("sweeper", core, &term, Sweeper::new),
            expiries: runner("expirer", core, &term, Expirer::new),
            stops: BTreeMap::new(),
            jobs: JobLog::begin(core),
            _hold_watch: HoldWatch::start(watch_core, watch_term),
            _loops: vec![
                lease_keeper::start(core, &term),
                lease_refresher::start(core, &term),
                chain_closer::start(core, &term),
                follower_dismisser::start(core, &term),
                follower_mover::start(core, &term),
                outage_watch::start(core, &term),
                sweeper::start_retention(core, &term),
                schedule_clock::start(core, &term),
                expiry::clock::start(core, &term),
                copy::clock::start(core, &term),
                trend_clock::start(core, &term),
                crate::damage::start(core, &term),
                crate::losses::watch::start(core, &term),
                crate::protection_records::start(core, &term),
                crate::schedule::upgrade_watch::start(core, &term),
                restore_test::clock::start(core, &term),
                restore_test::recorder::start(core, &term),
                standby::clock::start(core, &term),
                standby::handover_watch::start(core, &term),
                compactor::start(core, &term),
                key_watch::start(core, &term),
                notify::start_watch(core, &term),
                notify::start_delivery(core, &term),
            ],
            term,
        }
    }

    /// Distributes all pending effects.
    fn hand_out_effects(&mut self, core: &Core) {
        self.jobs.log_changes(core);
        let mut pending = PendingEffects::default();
        let effects = core.replica.read(|ledger| ledger.pending_effects());
        for effect in effects {
            pending.add(effect);
        }
        self.starts.hand_over(pending.starts);
        self.finishes.hand_over(pending.finishes);
        self.holds.hand_over(pending.holds);
        self.sweeps.hand_over(pending.sweeps);
        self.expiries.hand_over(pending.expiries);
        self.stop_tasks(core.env.clock.monotonic(), pending.stops);
        if pending.dispatch {
            self.dispatcher.wake();
        }
    }

    fn stop_tasks(
        &mut self,
        now: Duration,
        pending: BTreeMap<(TaskId, Epoch), (WorkerId, Incarnation)>,
    ) {
        self.stops.retain(|key, _| pending.contains_key(key));
        for ((task, epoch), (worker, incarnation)) in pending {
            let present = self.term.sessions.session_of(&worker, incarnation);
            let told = self.stops.get(&(task, epoch)).is_some_and(|told| {
                Some(told.session) == present && now.saturating_sub(told.at) < STOP_AGAIN
            });
            if told || present.is_none() {
                continue;
            }
            let stop = v1::TaskStop {
                job: task.job.0,
                task: task.index,
                epoch: epoch.0,
                reason: "the job is being paused, cancelled or has failed".to_owned(),
            };
            let sent =
                self.term
                    .sessions
                    .send(&worker, incarnation, v1::leader_message::Body::Stop(stop));
            if let Some(session) = sent {
                self.stops
                    .insert((task, epoch), StopNotice { session, at: now });
            }
        }
    }

    /// Samples the progress of the running jobs.
    fn take_samples(&self, core: &Core) {
        let now = core.env.clock.monotonic();
        let samples: Vec<(JobId, Sample)> = core.replica.read(|ledger| {
            ledger
                .open_jobs()
                .filter(|job| job.state() == JobState::Running)
                .map(|job| {
                    let counters = job.counters();
                    let sample = Sample {
                        at: now,
                        bytes: counters.bytes_read.0,
                        weight: counters.weight_done,
                    };
                    (job.id(), sample)
                })
                .collect()
        });
        let unsettled: BTreeSet<JobId> = core
            .replica
            .read(|ledger| ledger.open_jobs().map(|job| job.id()).collect());
        self.term.notes.retain(&unsettled);
        self.term.worker_backoffs.retain(&unsettled);
        for (job, sample) in samples {
            self.term.notes.sample(job, sample);
        }
    }
}

fn runner<P: EffectHandler>(
    name: &'static str,
    core: &Arc<Core>,
    term: &Arc<LeaderTerm>,
    performer: impl FnOnce(Arc<Core>, Arc<LeaderTerm>) -> P,
) -> EffectSender<P> {
    EffectSender::new(EffectRunner::start(
        name,
        Arc::clone(core),
        Arc::clone(term),
        performer(Arc::clone(core), Arc::clone(term)),
    ))
}

/// The pending effects, grouped by the actor that performs them.
#[derive(Debug, Default)]
struct PendingEffects {
    dispatch: bool,
    starts: BTreeSet<JobId>,
    finishes: BTreeSet<Finish>,
    holds: BTreeSet<MemberHold>,
    sweeps: BTreeSet<JobId>,
    expiries: BTreeSet<(JobId, String)>,
    stops: BTreeMap<(TaskId, Epoch), (WorkerId, Incarnation)>,
}

impl PendingEffects {
    fn add(&mut self, effect: Effect) {
        match effect {
            Effect::StartJob { job } => {
                self.starts.insert(job);
            }
            Effect::Dispatch { .. } => self.dispatch = true,
            Effect::StopTask {
                task,
                epoch,
                worker,
                incarnation,
            } => {
                self.stops.insert((task, epoch), (worker, incarnation));
            }
            Effect::WritePart { job, part } => {
                self.finishes.insert(Finish::Part { job, part });
            }
            Effect::CommitLayer { job } => {
                self.finishes.insert(Finish::Layer { job });
            }
            Effect::ReleaseHold {
                hold,
                source,
                member,
            } => {
                self.holds.insert(MemberHold {
                    hold,
                    source,
                    member,
                    change: HoldChange::Release,
                });
            }
            Effect::ReleaseFormerHold {
                hold,
                source,
                member,
                address,
            } => {
                self.holds.insert(MemberHold {
                    hold,
                    source,
                    member,
                    change: HoldChange::ReleaseAt(address),
                });
            }
            Effect::AdvanceHold {
                hold,
                source,
                member,
                layer,
                to,
            } => {
                self.holds.insert(MemberHold {
                    hold,
                    source,
                    member,
                    change: HoldChange::Advance(layer, to),
                });
            }
            Effect::SweepJob { job } => {
                self.sweeps.insert(job);
            }
            Effect::ExpireChain { job, chain } => {
                self.expiries.insert((job, chain));
            }
        }
    }
}

/// Starts and ends leader terms on this node.
struct LeaderActor {
    core: Arc<Core>,
    leader_tasks: Option<LeaderTasks>,
    /// The term that is about to start, once the state has caught up.
    starting_term: Option<u64>,
    hand_out_due: bool,
    ticks: u32,
}

impl Actor for LeaderActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        // An earlier actor may have panicked and left its term behind.
        if let Some(left) = self.core.current_term.handle() {
            end_term(&self.core, &left.term);
        }
        context.add_stream(WatchStream::new(self.core.replica.leadership()));
        context.add_stream(WatchStream::new(self.core.replica.applied()));
        context.run_interval(TICK, Self::tick);
        let closing = self.core.closing.clone();
        let end = actix::fut::wrap_future::<_, Self>(async move { closing.cancelled().await }).map(
            |(), actor: &mut Self, context: &mut Context<Self>| {
                actor.step_down();
                context.stop();
            },
        );
        context.spawn(end);
    }
}

impl StreamHandler<Leadership> for LeaderActor {
    fn handle(&mut self, leadership: Leadership, context: &mut Context<Self>) {
        self.follow(leadership, context);
    }

    /// Raft is being shut down.
    fn finished(&mut self, _: &mut Context<Self>) {
        self.step_down();
    }
}

impl StreamHandler<u64> for LeaderActor {
    fn handle(&mut self, _applied: u64, context: &mut Context<Self>) {
        if self.leader_tasks.is_some() && !self.hand_out_due {
            self.hand_out_due = true;
            context.run_later(HAND_OUT_PAUSE, |actor, _| actor.hand_out_effects());
        }
    }

    fn finished(&mut self, _: &mut Context<Self>) {}
}

impl LeaderActor {
    fn follow(&mut self, leadership: Leadership, context: &mut Context<Self>) {
        let running_term = self
            .leader_tasks
            .as_ref()
            .map(|leader_tasks| leader_tasks.term.number);
        match own_term(&leadership) {
            Some(number) if running_term == Some(number) || self.starting_term == Some(number) => {}
            Some(number) => {
                self.step_down();
                self.starting_term = Some(number);
                let core = Arc::clone(&self.core);
                let caught_up = async move {
                    core.replica.linearizable().await?;
                    ensure_identity(&core).await
                };
                let caught_up = caught_up.into_actor(self).map(
                    move |result, actor, context: &mut Context<Self>| {
                        actor.caught_up(number, result.is_ok(), context);
                    },
                );
                context.spawn(caught_up);
            }
            None => self.step_down(),
        }
    }

    fn caught_up(&mut self, number: u64, caught_up: bool, context: &mut Context<Self>) {
        if self.starting_term != Some(number) {
            return;
        }
        self.starting_term = None;
        let leadership = self.core.replica.leadership().borrow().clone();
        if own_term(&leadership) != Some(number) {
            return;
        }
        if !caught_up {
            // This node still leads, but no quorum has confirmed it. Retry on the next tick.
            return;
        }
        tracing::info!(term = number, node = %self.core.config.raft.node, "leader term started");
        self.leader_tasks = Some(LeaderTasks::start_term(&self.core, number));
        self.hand_out_due = true;
        context.run_later(HAND_OUT_PAUSE, |actor, _| actor.hand_out_effects());
    }

    fn step_down(&mut self) {
        self.starting_term = None;
        if let Some(leader_tasks) = self.leader_tasks.take() {
            tracing::info!(term = leader_tasks.term.number, "leader term ended");
            end_term(&self.core, &leader_tasks.term);
        }
    }

    fn hand_out_effects(&mut self) {
        self.hand_out_due = false;
        if let Some(leader_tasks) = &mut self.leader_tasks {
            if leader_tasks.term.number > 1 && fail_point::is_active("forgotten-effects") {
                return;
            }
            leader_tasks.hand_out_effects(&self.core);
        }
    }

    fn tick(&mut self, context: &mut Context<Self>) {
        self.ticks = self.ticks.wrapping_add(1);
        if self.core.config.check_invariants && self.ticks.is_multiple_of(TICKS_PER_CHECK) {
            self.check_invariants();
        }
        let leadership = self.core.replica.leadership().borrow().clone();
        self.follow(leadership, context);
        if let Some(leader_tasks) = &mut self.leader_tasks {
            leader_tasks.take_samples(&self.core);
            if self.ticks.is_multiple_of(TICKS_PER_STANDSTILL) {
                leader_tasks
                    .jobs
                    .log_stalled_jobs(&self.core, &leader_tasks.term);
            }
        }
        self.hand_out_effects();
    }

    fn check_invariants(&self) {
        let violations: Vec<String> = self.core.replica.read(|ledger| {
            invariants::check(ledger)
                .iter()
                .map(ToString::to_string)
                .collect()
        });
        if !violations.is_empty() {
            tracing::error!(?violations, "ledger invariants are violated");
            self.core.config.on_violation.call(&violations);
        }
    }
}

fn end_term(core: &Core, term: &LeaderTerm) {
    term.over.cancel();
    core.current_term.clear();
    term.sessions.close_all(|| not_leader(core));
}
