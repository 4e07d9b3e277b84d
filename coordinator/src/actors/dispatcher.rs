//! The dispatcher leases ready tasks to workers. It computes a plan ([`crate::plan`]), proposes all
//! its grants as one command, and notifies the workers of the committed leases. A worker whose
//! stream broke in between is notified when it reconnects, or expires.

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, WrapFuture};
use holdfast_ledger::{Action, Grant, Ledger, Outcome, ReadyTask, WorkerRecord};
use holdfast_node::{Backoff, Supervised, supervise};
use holdfast_proto::v1;
use holdfast_types::{JobId, JobKind, JobSpec, MAX_FOLLOWED_MEMBERS, TaskId, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use crate::grant::task_grant;
use crate::leader_term::LeaderTerm;
use crate::plan::{Assignment, JobDemand, TaskDemand, WorkerView, assign, spread};
use crate::worker_backoffs::WorkerBackoffs;

/// The maximum number of leases in one command. The next command grants the rest immediately
/// afterwards.
const MAX_GRANTS: usize = 1024;
/// The interval between rounds when nothing has changed. A task's backoff ends without any command.
const TICK: Duration = Duration::from_millis(250);
/// The pause after a failed proposal.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The maximum backoff of a failed task, regardless of wall clocks. A clock jump must not stall a
/// job.
const LONGEST_BACKOFF: Duration = Duration::from_secs(60);
/// The maximum number of tracked backoffs. Further tasks are retried immediately.
const MAX_BACKOFFS: usize = 10_000;
/// How many ready tasks per member a plan scans beyond those it needs, in order to skip tasks in
/// backoff.
const MAX_BACKOFF_SCAN: usize = 1024;

/// A handle to the dispatcher.
pub(crate) struct Dispatcher(Supervised<DispatcherActor>);

impl Dispatcher {
    /// Starts the dispatcher of a leader term.
    pub(crate) fn start(core: Arc<Core>, term: Arc<LeaderTerm>) -> Self {
        let over = term.over.clone();
        Self(supervise(
            "dispatcher",
            Backoff::default(),
            over,
            move || DispatcherActor {
                core: Arc::clone(&core),
                term: Arc::clone(&term),
                backoffs: TaskBackoffs::default(),
                busy: false,
                again: false,
            },
        ))
    }

    /// Signals that tasks may be ready. This is cheap and spurious calls are harmless. The tick
    /// makes up for lost signals.
    pub(crate) fn wake(&self) {
        let _ = self.0.try_send(Wake);
    }
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Wake;

/// Leases ready tasks to workers.
struct DispatcherActor {
    core: Arc<Core>,
    term: Arc<LeaderTerm>,
    backoffs: TaskBackoffs,
    busy: bool,
    again: bool,
}

impl Actor for DispatcherActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Context<Self>) {
        crate::core::stop_when_over(&self.term, context);
        context.run_interval(TICK, Self::round);
    }
}

impl Handler<Wake> for DispatcherActor {
    type Result = ();

    fn handle(&mut self, _: Wake, context: &mut Context<Self>) {
        self.round(context);
    }
}

impl DispatcherActor {
    /// Computes one plan and proposes its grants. If a round is already running, schedules another
    /// after it.
    fn round(&mut self, context: &mut Context<Self>) {
        if self.busy {
            self.again = true;
            return;
        }
        let assignments = self.plan();
        if assignments.is_empty() {
            return;
        }
        self.busy = true;
        self.again = assignments.len() >= MAX_GRANTS;
        let work = grant(Arc::clone(&self.core), Arc::clone(&self.term), assignments);
        let work = work
            .into_actor(self)
            .map(|(), actor, context: &mut Context<Self>| {
                actor.busy = false;
                if std::mem::take(&mut actor.again) {
                    actor.round(context);
                }
            });
        context.spawn(work);
    }

    fn plan(&mut self) -> Vec<Assignment> {
        let now = Now {
            wall: self.core.env.clock.now(),
            monotonic: self.core.env.clock.monotonic(),
        };
        let connected = self.term.sessions.connected();
        let backoffs = &mut self.backoffs;
        let worker_backoffs = &self.term.worker_backoffs;
        backoffs.forget_over(now);
        self.core.replica.read(|ledger| {
            let mut assignments = Vec::new();
            for class in [TaskClass::Followers, TaskClass::Slots, TaskClass::Copies] {
                let workers: Vec<WorkerView> = ledger
                    .workers()
                    .filter(|worker| connected.get(&worker.id) == Some(&worker.incarnation))
                    .map(|worker| view_of(ledger, worker, class))
                    .collect();
                let free: u32 = workers
                    .iter()
                    .map(|worker| worker.slots - worker.busy)
                    .sum();
                if free > 0 {
                    let free = free as usize;
                    let jobs = demands(ledger, free, class, backoffs, worker_backoffs, now);
                    let limit = MAX_GRANTS - assignments.len();
                    assignments.extend(assign(&jobs, &workers, limit));
                }
            }
            assignments
        })
    }
}

/// The kinds of tasks that each have their own limit on a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TaskClass {
    Followers,
    Copies,
    Slots,
}

impl TaskClass {
    fn of(kind: JobKind) -> Self {
        match kind {
            JobKind::Follow => Self::Followers,
            JobKind::Copy => Self::Copies,
            _ => Self::Slots,
        }
    }
}

/// The number of tasks of copies that one worker runs at once.
const MAX_COPY_TASKS: u32 = 2;

/// Returns a worker's capacity in a class.
fn view_of(ledger: &Ledger, worker: &WorkerRecord, class: TaskClass) -> WorkerView {
    let (slots, free) = match class {
        TaskClass::Followers => (MAX_FOLLOWED_MEMBERS, worker.free_slotless()),
        TaskClass::Copies => {
            let copies = worker.leases().filter(|task| {
                ledger
                    .job(task.job)
                    .is_some_and(|job| job.kind() == JobKind::Copy)
            });
            let busy = u32::try_from(copies.count()).unwrap_or(u32::MAX);
            (
                MAX_COPY_TASKS,
                MAX_COPY_TASKS
                    .saturating_sub(busy)
                    .min(worker.free_slotless()),
            )
        }
        TaskClass::Slots => (worker.slots, worker.free_slots()),
    };
    WorkerView {
        id: worker.id.clone(),
        incarnation: worker.incarnation,
        locality: worker.locality.clone(),
        slots,
        busy: slots.saturating_sub(free),
    }
}

/// Returns each job's ready tasks that are not in backoff, at most as many per member as there are
/// free slots.
fn demands(
    ledger: &Ledger,
    free: usize,
    class: TaskClass,
    backoffs: &mut TaskBackoffs,
    worker_backoffs: &WorkerBackoffs,
    now: Now,
) -> Vec<JobDemand> {
    let limit = free.min(MAX_GRANTS);
    let mut running: BTreeMap<JobId, u32> = BTreeMap::new();
    for task in ledger.workers().flat_map(WorkerRecord::leases) {
        *running.entry(task.job).or_default() += 1;
    }
    ledger
        .open_jobs()
        .filter(|job| job.state().may_dispatch() && TaskClass::of(job.kind()) == class)
        .map(|job| {
            let members = job.spec().members();
            let member_queues: Vec<Option<u32>> = if members.is_empty() {
                vec![None]
            } else {
                (0u32..)
                    .zip(&members)
                    .map(|(index, _)| Some(index))
                    .collect()
            };
            let tasks = member_queues.into_iter().flat_map(|member| {
                let place = member
                    .and_then(|index| members.get(index as usize))
                    .map(|member| member.locality.clone())
                    .unwrap_or_default();
                let ready = ledger
                    .ready_tasks_of(job.id(), member)
                    .take(limit + MAX_BACKOFF_SCAN)
                    .filter(|task| !backoffs.is_backing_off(task, now));
                let ready = if is_load(job.spec()) {
                    let leased = ledger.leased_relations(job.id(), member);
                    spread(ready.collect(), leased, limit)
                } else {
                    ready.take(limit).collect()
                };
                let failing = Arc::new(worker_backoffs.of((job.id(), member), now.monotonic));
                ready
                    .into_iter()
                    .map(|task| TaskDemand {
                        task: task.task,
                        place: place.clone(),
                        failing: Arc::clone(&failing),
                    })
                    .collect::<Vec<_>>()
            });
            JobDemand {
                job: job.id(),
                execution: job.spec().execution_locality().clone(),
                tasks: tasks.collect(),
                running: running.get(&job.id()).copied().unwrap_or_default(),
            }
        })
        .filter(|demand| !demand.tasks.is_empty())
        .collect()
}

/// Returns whether a job loads rows into tables that store them in arrival order.
fn is_load(spec: &JobSpec) -> bool {
    matches!(spec, JobSpec::Restore(restore) if restore.kind.is_logged())
}

/// Proposes leases, and notifies the workers of those that were granted.
async fn grant(core: Arc<Core>, term: Arc<LeaderTerm>, assignments: Vec<Assignment>) {
    let grants = assignments
        .iter()
        .map(|assignment| Grant {
            task: assignment.task,
            worker: assignment.worker.clone(),
            incarnation: assignment.incarnation,
        })
        .collect();
    let leases = match core.replica.propose(Action::GrantLeases { grants }).await {
        Ok(Outcome::Leases(leases)) => leases,
        Ok(other) => {
            tracing::error!(?other, "unexpected outcome for a batch of leases");
            return;
        }
        Err(fault) => {
            // If the proposal took effect anyway, the workers are notified when their leases are
            // reconciled with the ledger.
            tracing::debug!(%fault, "leases not granted yet");
            tokio::time::sleep(RETRY_PAUSE).await;
            return;
        }
    };
    for (assignment, lease) in assignments.into_iter().zip(leases) {
        match lease {
            Ok(_) => send_task_grant(&core, &term, &assignment),
            Err(fault) => {
                tracing::debug!(task = %assignment.task, %fault, "lease refused");
            }
        }
    }
}

fn send_task_grant(core: &Core, term: &LeaderTerm, assignment: &Assignment) {
    let message = core.replica.read(|ledger| {
        let task = ledger.task(assignment.task)?;
        let lease = task.lease.as_ref()?;
        let ours = lease.worker == assignment.worker && lease.incarnation == assignment.incarnation;
        ours.then(|| task_grant(ledger, &term.specs, &core.config, &task))?
    });
    if let Some(message) = message {
        let _ = term.sessions.send(
            &assignment.worker,
            assignment.incarnation,
            v1::leader_message::Body::Grant(message),
        );
    }
}

/// The current time on both clocks.
#[derive(Debug, Clone, Copy)]
struct Now {
    wall: Timestamp,
    monotonic: Duration,
}

/// The end of each failed task's backoff, on this node's monotonic clock. The ledger records it on
/// the wall clock of the node that noted the failure. Only the remaining time is taken from there,
/// once and with an upper limit.
#[derive(Debug, Default)]
struct TaskBackoffs(BTreeMap<(TaskId, Timestamp), Duration>);

impl TaskBackoffs {
    fn is_backing_off(&mut self, task: &ReadyTask, now: Now) -> bool {
        let Some(until) = task.backoff_until else {
            return false;
        };
        if let Some(until) = self.0.get(&(task.task, until)) {
            return *until > now.monotonic;
        }
        if self.0.len() >= MAX_BACKOFFS {
            return false;
        }
        let left = Duration::from(until.since(now.wall)).min(LONGEST_BACKOFF);
        self.0.insert((task.task, until), now.monotonic + left);
        !left.is_zero()
    }

    /// Forgets backoffs that ended so long ago that their tasks must have been leased again, or
    /// never will be.
    fn forget_over(&mut self, now: Now) {
        self.0
            .retain(|_, until| *until + LONGEST_BACKOFF > now.monotonic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(backoff_until: Option<u64>) -> ReadyTask {
        ReadyTask {
            task: TaskId {
                job: JobId(1),
                index: 0,
            },
            member: Some(0),
            relation: None,
            backoff_until: backoff_until.map(Timestamp::from_millis),
        }
    }

    fn at(wall_ms: u64, monotonic_ms: u64) -> Now {
        Now {
            wall: Timestamp::from_millis(wall_ms),
            monotonic: Duration::from_millis(monotonic_ms),
        }
    }

    #[test]
    fn a_rest_is_measured_on_the_monotonic_clock() {
        let mut backoffs = TaskBackoffs::default();
        assert!(!backoffs.is_backing_off(&ready(None), at(1000, 0)));
        assert!(backoffs.is_backing_off(&ready(Some(3000)), at(1000, 0)));
        // The wall clock jumps far back and far ahead; the backoff stays 2 s long.
        assert!(backoffs.is_backing_off(&ready(Some(3000)), at(0, 1999)));
        assert!(!backoffs.is_backing_off(&ready(Some(3000)), at(0, 2000)));
        assert!(backoffs.is_backing_off(&ready(Some(9_000_000)), at(1000, 2000)));
        assert!(!backoffs.is_backing_off(&ready(Some(9_000_000)), at(1000, 62_000)));
    }

    #[test]
    fn old_rests_are_forgotten() {
        let mut backoffs = TaskBackoffs::default();
        assert!(backoffs.is_backing_off(&ready(Some(2000)), at(1000, 0)));
        backoffs.forget_over(at(1000, 30_000));
        assert_eq!(backoffs.0.len(), 1);
        backoffs.forget_over(at(1000, 70_000));
        assert!(backoffs.0.is_empty());
    }
}
