//! The mover takes a follower away from a worker that cannot write to the store, if another worker can.
//!
//! Any other task fails in that case, and then goes to the next worker. A follower outlasts an outage,
//! to keep its spool. So the follower moves only once another worker has reached both the store and the member.

use futures::future::join_all;
use holdfast_ledger::{Job, Ledger, TaskView};
use holdfast_proto::{CheckWhat, to_json, v1};
use holdfast_types::{BackupSpec, HoldUse, Incarnation, JobSpec, MemberRecord, TaskId, WorkerId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::plan::may_run;
use crate::stored_location::for_worker;
use crate::worker_requests::{ask_member_through, order_store_check};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a follower has an error before the first trial. Each further trial waits twice as long.
const FIRST_WAIT: Duration = Duration::from_secs(5);
const MAX_WAIT: Duration = Duration::from_secs(60);

/// How long a worker may take to write a probe.
const PROBE_DEADLINE: Duration = Duration::from_secs(5);
const PROBE_BYTES: u64 = 1024;

type WorkerProcess = (WorkerId, Incarnation);

/// A follower that reports an error, and the workers that could take it.
struct FailingFollower {
    task: TaskView,
    /// The job's specification, in the form that is sent to a worker.
    spec: BackupSpec,
    member: MemberRecord,
    holder: WorkerProcess,
    others: Vec<WorkerProcess>,
}

/// When the workers of a failing follower are tried next.
struct NextTrial {
    at: Duration,
    wait: Duration,
}

/// Starts the mover of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("follower mover", core, term, |core, term| async move {
        let mut trials: BTreeMap<TaskId, NextTrial> = BTreeMap::new();
        loop {
            let now = core.env.clock.monotonic();
            let failing = core
                .replica
                .read(|ledger| list_failing(&core, &term, ledger));
            trials.retain(|task, _| failing.iter().any(|follower| follower.task.id == *task));
            let mut moves = Vec::new();
            for follower in &failing {
                let trial = trials.entry(follower.task.id).or_insert(NextTrial {
                    at: now + FIRST_WAIT,
                    wait: FIRST_WAIT,
                });
                if trial.at <= now {
                    trial.wait = MAX_WAIT.min(trial.wait * 2);
                    trial.at = now + trial.wait;
                    moves.push(follower.move_if_cut_off(&core, &term));
                }
            }
            join_all(moves).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    })
}

fn list_failing(core: &Core, term: &LeaderTerm, ledger: &Ledger) -> Vec<FailingFollower> {
    let mut failing = Vec::new();
    for job in ledger.open_jobs() {
        let errors = job
            .followed()
            .filter(|(_, _, database)| database.error.is_some());
        let members: Vec<u32> = errors.map(|(member, ..)| member).collect();
        if members.is_empty() {
            continue;
        }
        for task in job.leased_tasks() {
            if members.contains(&task.member.unwrap_or_default()) {
                failing.extend(FailingFollower::find(core, term, ledger, job, task));
            }
        }
    }
    failing
}

impl FailingFollower {
    /// Returns `None` if no other worker may take the task.
    fn find(
        core: &Core,
        term: &LeaderTerm,
        ledger: &Ledger,
        job: &Job,
        task: TaskView,
    ) -> Option<Self> {
        let Ok(JobSpec::Follow(spec)) = for_worker(ledger, &core.config.cluster_key, job.spec())
        else {
            return None;
        };
        let lease = task.lease.clone()?;
        let member = spec.members.get(task.member? as usize)?.member.clone();
        let mut others = term.sessions.connected();
        others.remove(&lease.worker);
        others.retain(|id, _| {
            let worker = ledger.worker(id);
            worker.is_some_and(|worker| {
                may_run(
                    &worker.locality,
                    &member.locality,
                    job.spec().execution_locality(),
                )
            })
        });
        if others.is_empty() {
            return None;
        }
        Some(Self {
            task,
            spec,
            member,
            holder: (lease.worker, lease.incarnation),
            others: others.into_iter().collect(),
        })
    }

    async fn move_if_cut_off(&self, core: &Core, term: &LeaderTerm) {
        if self.can_write(core, term, &self.holder).await {
            return;
        }
        let trials = self.others.iter().map(|worker| async move {
            self.can_write(core, term, worker).await && self.can_read(term, worker).await
        });
        let are_fit = join_all(trials).await;
        if !are_fit.contains(&true) {
            return;
        }
        // The dispatcher prefers the workers with the fewest failures.
        let task = self.task.id;
        let part = (task.job, self.task.member);
        let now = core.env.clock.monotonic();
        let settings = core.replica.read(|ledger| ledger.settings().clone());
        for ((worker, _), is_fit) in self
            .others
            .iter()
            .zip(are_fit)
            .chain([(&self.holder, false)])
        {
            if is_fit {
                term.worker_backoffs.went_on(part, worker);
            } else {
                term.worker_backoffs.failed(part, worker, now, &settings);
            }
        }
        let (worker, incarnation) = &self.holder;
        tracing::warn!(job = %task.job, "worker {worker} cannot write to the store, moving its follower");
        let stop = v1::TaskStop {
            job: task.job.0,
            task: task.index,
            epoch: self.task.epoch.0,
            reason: "another worker can write to the store".to_owned(),
        };
        // If the message is lost, the next trial sends it again.
        let _ = term
            .sessions
            .send(worker, *incarnation, v1::leader_message::Body::Stop(stop));
    }

    /// Lets a worker write a probe into the store, and remove it.
    async fn can_write(
        &self,
        core: &Core,
        term: &LeaderTerm,
        (worker, incarnation): &WorkerProcess,
    ) -> bool {
        let removal = v1::StoreCheckOrder {
            collection: self.spec.collection.clone(),
            access: to_json(&self.spec.access),
            locality: self.member.locality.to_string(),
            probe: format!("{:016x}", core.env.entropy.next_u64()),
            ..v1::StoreCheckOrder::default()
        };
        let writing = v1::StoreCheckOrder {
            transfer: PROBE_BYTES,
            ..removal.clone()
        };
        let ask = async |order| {
            let asking = order_store_check(term, worker, *incarnation, order);
            matches!(
                tokio::time::timeout(PROBE_DEADLINE, asking).await,
                Ok(Ok(_))
            )
        };
        let has_written = ask(writing).await;
        if has_written {
            ask(removal).await;
        }
        has_written
    }

    /// Lets a worker look at the chain's hold on the member.
    async fn can_read(&self, term: &LeaderTerm, worker: &WorkerProcess) -> bool {
        let HoldUse::Chain(hold) = &self.spec.hold else {
            return false;
        };
        let what = if self.spec.kind.is_logged() {
            CheckWhat::Hold(*hold)
        } else {
            CheckWhat::Backup
        };
        let asking = ask_member_through(term, worker, self.spec.kind, &self.member, what);
        matches!(
            tokio::time::timeout(PROBE_DEADLINE, asking).await,
            Ok(Ok(_))
        )
    }
}
