//! The assignment of ready tasks to workers.
//!
//! It is fair across jobs: the job with the fewest running tasks is served first, so that a small
//! backup does not wait behind a large one. It is also fair across the members of a job, so that
//! none starves while another has enough work for all workers.
//!
//! A worker whose tasks for a member failed gets no tasks of that member during its backoff.
//! Afterwards it gets only those for which no better worker has a free slot.

use holdfast_types::{Incarnation, JobId, Locality, TaskId, WorkerId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::locality::may_run;
use super::score::Score;

/// A worker as the planner sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerView {
    /// The worker's id.
    pub id: WorkerId,
    /// The worker's incarnation.
    pub incarnation: Incarnation,
    /// The worker's locality.
    pub locality: Locality,
    /// The number of tasks that it runs at once.
    pub slots: u32,
    /// The number of leases that it holds.
    pub busy: u32,
}

/// A worker's failures with the tasks of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkerFailures {
    /// Whether the worker is in backoff, and gets none of these tasks.
    pub backs_off: bool,
    /// The number of consecutive failures.
    pub in_a_row: u32,
}

/// A task that waits for a worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskDemand {
    /// The task's id.
    pub task: TaskId,
    /// The locality of the task's member. Empty if it does not matter.
    pub place: Locality,
    /// The workers whose last tasks for this member failed.
    pub failing: Arc<BTreeMap<WorkerId, WorkerFailures>>,
}

/// A job with ready tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobDemand {
    /// The job's id.
    pub job: JobId,
    /// The locality that a worker's locality must contain.
    pub execution: Locality,
    /// The number of leases that the job already has.
    pub running: u32,
    /// The job's ready tasks, the most urgent first.
    pub tasks: Vec<TaskDemand>,
}

/// A lease to grant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Assignment {
    pub task: TaskId,
    /// The worker that receives the lease.
    pub worker: WorkerId,
    /// The worker's incarnation.
    pub incarnation: Incarnation,
}

/// The ready tasks of one job that the same workers may run.
struct TaskQueue<'a> {
    place: &'a Locality,
    failing: &'a BTreeMap<WorkerId, WorkerFailures>,
    given: u32,
    tasks: VecDeque<TaskId>,
}

impl TaskQueue<'_> {
    /// Returns whether a worker may take a task now.
    fn admits(&self, worker: &WorkerView, execution: &Locality) -> bool {
        let backs_off = self
            .failing
            .get(&worker.id)
            .is_some_and(|failing| failing.backs_off);
        worker.busy < worker.slots && !backs_off && may_run(&worker.locality, self.place, execution)
    }

    /// Returns a worker's rank. The smallest is the best.
    fn merit<'w>(&self, worker: &'w WorkerView) -> (u32, Score<'w>) {
        let failures = self.failing.get(&worker.id);
        let score = Score::new(
            &worker.id,
            &worker.locality,
            worker.busy,
            worker.slots,
            self.place,
        );
        (failures.map_or(0, |failing| failing.in_a_row), score)
    }
}

/// One job's ready tasks, in one queue for each member.
struct JobQueue<'a> {
    demand: &'a JobDemand,
    member_queues: Vec<TaskQueue<'a>>,
}

impl<'a> JobQueue<'a> {
    fn new(demand: &'a JobDemand) -> Self {
        let mut member_queues: BTreeMap<_, VecDeque<TaskId>> = BTreeMap::new();
        for task in &demand.tasks {
            let member_queue = member_queues
                .entry((&task.place, &*task.failing))
                .or_default();
            member_queue.push_back(task.task);
        }
        let member_queues = member_queues
            .into_iter()
            .map(|((place, failing), tasks)| TaskQueue {
                place,
                failing,
                given: 0,
                tasks,
            })
            .collect();
        Self {
            demand,
            member_queues,
        }
    }

    /// Assigns one task of the least served member to the best worker. Drops members that no worker
    /// can serve.
    fn serve(&mut self, workers: &mut [WorkerView]) -> Option<Assignment> {
        loop {
            let (index, member_queue) = self
                .member_queues
                .iter_mut()
                .enumerate()
                .min_by_key(|(index, member_queue)| (member_queue.given, *index))?;
            let best = workers
                .iter_mut()
                .filter(|worker| member_queue.admits(worker, &self.demand.execution))
                .min_by(|a, b| member_queue.merit(a).cmp(&member_queue.merit(b)));
            let (Some(worker), Some(task)) = (best, member_queue.tasks.pop_front()) else {
                self.member_queues.remove(index);
                continue;
            };
            worker.busy += 1;
            member_queue.given += 1;
            return Some(Assignment {
                task,
                worker: worker.id.clone(),
                incarnation: worker.incarnation,
            });
        }
    }
}

/// Assigns at most `limit` ready tasks to workers with free slots. The result is deterministic, and
/// independent of the order of `jobs` and `workers`.
#[must_use]
pub fn assign(jobs: &[JobDemand], workers: &[WorkerView], limit: usize) -> Vec<Assignment> {
    let mut workers = workers.to_vec();
    let mut queues: BTreeMap<JobId, JobQueue<'_>> = jobs
        .iter()
        .map(|demand| (demand.job, JobQueue::new(demand)))
        .collect();
    let mut turns: BTreeSet<(u32, JobId)> = jobs.iter().map(|job| (job.running, job.job)).collect();
    let mut assignments = Vec::new();
    while assignments.len() < limit {
        let Some((running, job)) = turns.pop_first() else {
            break;
        };
        let served = queues
            .get_mut(&job)
            .and_then(|queue| queue.serve(&mut workers));
        if let Some(assignment) = served {
            assignments.push(assignment);
            turns.insert((running.saturating_add(1), job));
        }
    }
    assignments
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn at(text: &str) -> Locality {
        text.parse().expect("a legal locality")
    }

    fn worker(id: &str, locality: &str, slots: u32, busy: u32) -> WorkerView {
        WorkerView {
            id: WorkerId::new(id).expect("a legal id"),
            incarnation: Incarnation(1),
            locality: at(locality),
            slots,
            busy,
        }
    }

    fn demand(job: u64, running: u32, tasks: &[(u32, &str)]) -> JobDemand {
        JobDemand {
            job: JobId(job),
            execution: Locality::default(),
            running,
            tasks: tasks
                .iter()
                .map(|(index, place)| TaskDemand {
                    task: TaskId {
                        job: JobId(job),
                        index: *index,
                    },
                    place: at(place),
                    failing: Arc::default(),
                })
                .collect(),
        }
    }

    const ALL: usize = 100;

    fn pairs(assignments: &[Assignment]) -> Vec<String> {
        assignments
            .iter()
            .map(|assignment| format!("{}→{}", assignment.task, assignment.worker))
            .collect()
    }

    #[test]
    fn tasks_go_to_their_locality_and_wait_if_nobody_is_there() {
        let workers = [
            worker("e", "region=eu", 2, 0),
            worker("u", "region=us", 2, 0),
        ];
        let jobs = [demand(
            1,
            0,
            &[(0, "region=eu"), (1, "region=us"), (2, "region=ap")],
        )];
        assert_eq!(pairs(&assign(&jobs, &workers, ALL)), ["1/0→e", "1/1→u"]);
    }

    #[test]
    fn the_job_with_the_fewest_running_tasks_comes_first() {
        let workers = [worker("w", "", 3, 0)];
        let many: Vec<(u32, &str)> = (0..10).map(|index| (index, "")).collect();
        let jobs = [demand(1, 5, &many), demand(2, 3, &many)];
        assert_eq!(
            pairs(&assign(&jobs, &workers, ALL)),
            ["2/0→w", "2/1→w", "1/0→w"]
        );
    }

    #[test]
    fn a_full_member_does_not_hold_up_another() {
        let workers = [
            worker("e", "region=eu", 1, 1),
            worker("u", "region=us", 1, 0),
        ];
        let jobs = [demand(
            1,
            1,
            &[(0, "region=eu"), (1, "region=eu"), (2, "region=us")],
        )];
        assert_eq!(pairs(&assign(&jobs, &workers, ALL)), ["1/2→u"]);
    }

    #[test]
    fn members_take_turns() {
        let workers = [worker("w", "region=eu,zone=a", 4, 0)];
        let jobs = [demand(
            1,
            0,
            &[
                (0, "region=eu"),
                (1, "region=eu"),
                (2, "region=eu"),
                (3, "zone=a"),
                (4, "zone=a"),
            ],
        )];
        assert_eq!(
            pairs(&assign(&jobs, &workers, ALL)),
            ["1/0→w", "1/3→w", "1/1→w", "1/4→w"]
        );
    }

    #[test]
    fn others_stand_in_for_a_worker_that_fails() {
        let workers = [worker("a", "", 4, 0), worker("b", "", 1, 0)];
        let failing = |backs_off| {
            let mut job = demand(1, 0, &[(0, ""), (1, "")]);
            let failing = WorkerFailures {
                backs_off,
                in_a_row: 1,
            };
            let failing = BTreeMap::from([(workers[0].id.clone(), failing)]);
            let failing = Arc::new(failing);
            for task in &mut job.tasks {
                task.failing = Arc::clone(&failing);
            }
            pairs(&assign(&[job, demand(2, 1, &[(0, "")])], &workers, ALL))
        };
        assert_eq!(failing(true), ["1/0→b", "2/0→a"]);
        assert_eq!(failing(false), ["1/0→b", "1/1→a", "2/0→a"]);
    }

    fn any_locality() -> impl Strategy<Value = Locality> {
        prop_oneof![
            Just(""),
            Just("region=eu"),
            Just("region=us"),
            Just("region=eu,zone=a"),
            Just("region=eu,zone=b"),
        ]
        .prop_map(at)
    }

    fn any_workers() -> impl Strategy<Value = Vec<WorkerView>> {
        prop::collection::vec((any_locality(), 0u32..5, 0u32..5), 0..6).prop_map(|list| {
            list.into_iter()
                .enumerate()
                .map(|(index, (locality, slots, busy))| WorkerView {
                    locality,
                    ..worker(&format!("w{index}"), "", slots, busy)
                })
                .collect()
        })
    }

    fn any_jobs() -> impl Strategy<Value = Vec<JobDemand>> {
        let job = (
            any_locality(),
            0u32..4,
            prop::collection::vec(any_locality(), 0..12),
        );
        prop::collection::vec(job, 0..4).prop_map(|list| {
            list.into_iter()
                .enumerate()
                .map(|(job, (execution, running, places))| {
                    let job = JobId(job as u64 + 1);
                    let tasks = (0u32..)
                        .zip(places)
                        .map(|(index, place)| TaskDemand {
                            task: TaskId { job, index },
                            place,
                            failing: Arc::default(),
                        })
                        .collect();
                    JobDemand {
                        job,
                        execution,
                        running,
                        tasks,
                    }
                })
                .collect()
        })
    }

    proptest! {
        #[test]
        fn every_assignment_is_legal_and_none_is_missed(
            jobs in any_jobs(),
            workers in any_workers(),
            limit in 0usize..30,
        ) {
            let given = assign(&jobs, &workers, limit);
            prop_assert!(given.len() <= limit);
            let tasks: BTreeSet<TaskId> = given.iter().map(|given| given.task).collect();
            prop_assert_eq!(tasks.len(), given.len(), "a task was given twice");
            let mut busy: BTreeMap<&WorkerId, u32> =
                workers.iter().map(|worker| (&worker.id, worker.busy)).collect();
            for assignment in &given {
                *busy.get_mut(&assignment.worker).expect("a known worker") += 1;
            }
            let fits = |worker: &WorkerView, job: &JobDemand, task: &TaskDemand| {
                may_run(&worker.locality, &task.place, &job.execution)
            };
            for worker in &workers {
                prop_assert!(busy[&worker.id] <= worker.slots.max(worker.busy));
            }
            for job in &jobs {
                for task in &job.tasks {
                    let to = given.iter().find(|given| given.task == task.task);
                    match to {
                        Some(to) => prop_assert!(workers
                            .iter()
                            .any(|worker| worker.id == to.worker && fits(worker, job, task))),
                        // No ready task is left unassigned while a suitable slot is free.
                        None if given.len() < limit => prop_assert!(!workers
                            .iter()
                            .any(|w| busy[&w.id] < w.slots && fits(w, job, task))),
                        None => {}
                    }
                }
            }
        }

        #[test]
        fn the_order_of_the_input_does_not_matter(jobs in any_jobs(), workers in any_workers()) {
            let given = assign(&jobs, &workers, 20);
            let mut jobs = jobs;
            let mut workers = workers;
            jobs.reverse();
            workers.reverse();
            prop_assert_eq!(given, assign(&jobs, &workers, 20));
        }
    }
}
