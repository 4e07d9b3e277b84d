//! Read-only queries for the coordinator.

use holdfast_types::{
    ConnectionName, ConnectionRecord, HoldId, JobId, JobSpec, Locality, RelationId, RequestKey,
    ScheduleId, SourceName, SourceRecord, TaskId, Timestamp, UserName, UserRecord, WorkerId,
};
use std::collections::BTreeMap;

use crate::catalogue::Catalogue;
use crate::hold::{FormerHold, HoldRecord};
use crate::job::Job;
use crate::ledger::Ledger;
use crate::pending::LeasableTasks;
use crate::schedule::ScheduleRecord;
use crate::settings::{MAX_FOLLOWER_BACKOFF, Settings};
use crate::tasks::{LeaseState, ReadyTask, Segment, SlotRef, StepRun, TaskIndex, TaskView};
use crate::worker::WorkerRecord;

impl Ledger {
    /// Returns the settings.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns all registered sources, sorted by name.
    pub fn sources(&self) -> impl Iterator<Item = &SourceRecord> {
        self.sources.values()
    }

    /// Looks up a registered source.
    #[must_use]
    pub fn source(&self, name: &SourceName) -> Option<&SourceRecord> {
        self.sources.get(name)
    }

    /// Returns all external connections, sorted by name.
    pub fn connections(&self) -> impl Iterator<Item = &ConnectionRecord> {
        self.connections.values()
    }

    /// Looks up an external connection.
    #[must_use]
    pub fn connection(&self, name: &ConnectionName) -> Option<&ConnectionRecord> {
        self.connections.get(name)
    }

    /// Returns all users of the SQL port, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = &UserRecord> {
        self.users.values()
    }

    /// Looks up a user of the SQL port.
    #[must_use]
    pub fn user(&self, name: &UserName) -> Option<&UserRecord> {
        self.users.get(name)
    }

    /// Returns all registered workers, sorted by id.
    pub fn workers(&self) -> impl Iterator<Item = &WorkerRecord> {
        self.workers.values()
    }

    /// Looks up a registered worker.
    #[must_use]
    pub fn worker(&self, id: &WorkerId) -> Option<&WorkerRecord> {
        self.workers.get(id)
    }

    /// Returns all jobs, sorted by id (oldest first).
    pub fn jobs(&self) -> impl DoubleEndedIterator<Item = &Job> {
        self.jobs.values()
    }

    /// Returns the live jobs, and the terminal jobs with clean-up pending.
    pub fn open_jobs(&self) -> impl Iterator<Item = &Job> {
        self.attention.iter().filter_map(|id| self.jobs.get(id))
    }

    /// Looks up a job.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<&Job> {
        self.jobs.get(&id)
    }

    /// Returns the job that a request key created.
    #[must_use]
    pub fn job_of_request(&self, key: &RequestKey) -> Option<JobId> {
        self.requests.get(key).copied()
    }

    /// Returns all schedules, sorted by id (oldest first).
    pub fn schedules(&self) -> impl Iterator<Item = &ScheduleRecord> {
        self.schedules.values()
    }

    /// Looks up a schedule.
    #[must_use]
    pub fn schedule(&self, id: ScheduleId) -> Option<&ScheduleRecord> {
        self.schedules.get(&id)
    }

    /// Returns a schedule's unfinished runs, oldest first.
    pub fn runs_under_way(&self, id: ScheduleId) -> impl Iterator<Item = &Job> {
        self.open_jobs().filter(move |job| {
            let is_of = job.scheduled().is_some_and(|run| run.schedule == id);
            is_of && !job.state().is_terminal()
        })
    }

    /// Returns whether a run from before `due` is unfinished. That includes a full that was never
    /// recorded as a run, because the schedule's time changed while it was submitted.
    #[must_use]
    pub fn has_earlier_run(&self, id: ScheduleId, due: Timestamp) -> bool {
        let own = RequestKey::of_run(id, due);
        let is_earlier = |key: &RequestKey| key.schedule() == Some(id) && *key != own;
        let is_earlier_full = |job: &Job| {
            matches!(job.spec().as_ref(), JobSpec::Backup(spec) if spec.parent.is_none())
                && job.request().is_some_and(is_earlier)
                && !job.state().is_terminal()
        };
        self.runs_under_way(id).next().is_some() || self.open_jobs().any(is_earlier_full)
    }

    /// Returns all holds, sorted by id.
    pub fn holds(&self) -> impl Iterator<Item = &HoldRecord> {
        self.holds.values()
    }

    /// Returns the holds that may remain on members' former servers.
    pub fn former_holds(&self) -> impl Iterator<Item = &FormerHold> {
        self.former_holds.values()
    }

    /// Looks up a hold.
    #[must_use]
    pub fn hold(&self, id: HoldId) -> Option<&HoldRecord> {
        self.holds.get(&id)
    }

    /// Returns the layers that this cluster has written.
    #[must_use]
    pub fn catalogue(&self) -> &Catalogue {
        &self.catalogue
    }

    /// Returns the tasks that a worker holds, with the details needed to run them.
    pub fn leases_of(&self, worker: &WorkerId) -> impl Iterator<Item = TaskView> + '_ {
        self.workers
            .get(worker)
            .into_iter()
            .flat_map(WorkerRecord::leases)
            .filter_map(|task| self.task(task))
    }

    /// Returns an unfinished task with the details needed to run it, in O(log n).
    #[must_use]
    pub fn task(&self, id: TaskId) -> Option<TaskView> {
        self.jobs.get(&id.job)?.tasks.view(id.job, id.index)
    }

    /// Returns a job's ready tasks, in order by member. The iterator is lazy, so take only as many
    /// as there are free slots. It is empty unless the job's state allows dispatch.
    pub fn ready_tasks(&self, job: JobId) -> Box<dyn Iterator<Item = ReadyTask> + '_> {
        let Some(job) = self.jobs.get(&job) else {
            return Box::new(std::iter::empty());
        };
        let members = job.members();
        Box::new(
            members
                .into_iter()
                .flat_map(move |member| self.ready_of(job, member)),
        )
    }

    /// Returns the ready tasks of one member of a job, in order. Pass `None` for a verification.
    pub fn ready_tasks_of(
        &self,
        job: JobId,
        member: Option<u32>,
    ) -> Box<dyn Iterator<Item = ReadyTask> + '_> {
        match self.jobs.get(&job) {
            Some(job) => self.ready_of(job, member),
            None => Box::new(std::iter::empty()),
        }
    }

    /// Returns the number of leased spans for each of a member's relations.
    #[must_use]
    pub fn leased_relations(&self, job: JobId, member: Option<u32>) -> BTreeMap<RelationId, usize> {
        let mut relations = BTreeMap::new();
        let Some(tasks) = self.jobs.get(&job).map(|job| &job.tasks) else {
            return relations;
        };
        let Some(segment) = segment_of(&tasks.segments, member) else {
            return relations;
        };
        let own = segment.first..segment.first + segment.len();
        for index in tasks.leased().range(own) {
            if let Some(relation) = segment.relation(index - segment.first) {
                *relations.entry(relation).or_default() += 1;
            }
        }
        relations
    }

    fn ready_of<'a>(
        &'a self,
        job: &'a Job,
        member: Option<u32>,
    ) -> Box<dyn Iterator<Item = ReadyTask> + 'a> {
        let tasks = &job.tasks;
        match job.stage() {
            LeasableTasks::Idle => Box::new(std::iter::empty()),
            LeasableTasks::Plans => self.ready_steps(job, &tasks.plans, member),
            LeasableTasks::Finishes => self.ready_steps(job, &tasks.finishes, member),
            LeasableTasks::Reverts => self.ready_steps(job, &tasks.reverts, member),
            LeasableTasks::Spans => Box::new(
                segment_of(&tasks.segments, member)
                    .into_iter()
                    .flat_map(Segment::ready_slots_with_first)
                    .filter_map(move |(segment, slot)| {
                        let work = match segment.slot(slot)? {
                            SlotRef::Open(active) => Some(&active.work),
                            SlotRef::Fresh | SlotRef::Done(_) => None,
                        };
                        let ready = self.ready(job, segment.first + slot, member, work);
                        Some(ReadyTask {
                            relation: segment.relation(slot),
                            ..ready
                        })
                    }),
            ),
        }
    }

    fn ready_steps<'a>(
        &'a self,
        job: &'a Job,
        run: &'a StepRun,
        member: Option<u32>,
    ) -> Box<dyn Iterator<Item = ReadyTask> + 'a> {
        Box::new(
            run.ready()
                .filter(move |(_, step)| step.member == member)
                .map(move |(index, step)| self.ready(job, index, member, Some(&step.work))),
        )
    }

    fn ready(
        &self,
        job: &Job,
        index: u32,
        member: Option<u32>,
        work: Option<&LeaseState>,
    ) -> ReadyTask {
        let backoff_until = work.and_then(|work| {
            let mut backoff = self.settings.backoff(work.attempts);
            if job.follow().is_some() {
                backoff = backoff.min(MAX_FOLLOWER_BACKOFF);
            }
            work.failed_at.map(|at| at.plus(backoff))
        });
        ReadyTask {
            task: TaskId { job: job.id, index },
            member,
            relation: None,
            backoff_until,
        }
    }

    /// Returns the number of a member's ready tasks.
    pub(crate) fn ready_count(&self, job: &Job, member: Option<u32>) -> u32 {
        if job.stage() == LeasableTasks::Spans {
            return segment_of(&job.tasks.segments, member).map_or(0, Segment::ready_count);
        }
        u32::try_from(self.ready_of(job, member).count()).unwrap_or(u32::MAX)
    }
}

impl Segment {
    pub(crate) fn ready_slots_with_first(&self) -> impl Iterator<Item = (&Self, u32)> {
        self.ready_slots().map(move |slot| (self, slot))
    }
}

impl Job {
    /// Returns the member's locality and the job's execution locality. A worker's locality must
    /// contain both. Pass `None` for a verification.
    #[must_use]
    pub(crate) fn needed_localities(&self, member: Option<u32>) -> (Locality, Locality) {
        let own = member
            .and_then(|member| {
                let members = self.spec.members();
                members
                    .get(member as usize)
                    .map(|member| member.locality.clone())
            })
            .unwrap_or_default();
        (own, self.spec.execution_locality().clone())
    }

    /// Returns whether a worker in `locality` may work on a member. Pass `None` for a verification.
    #[must_use]
    pub fn admits(&self, locality: &Locality, member: Option<u32>) -> bool {
        let member = member.and_then(|index| self.spec.member(index));
        let member_locality = member.map(|member| &member.locality);
        locality.contains(self.spec.execution_locality())
            && member_locality.is_none_or(|needed| locality.contains(needed))
    }

    /// Returns the leased tasks, with the details needed to run them.
    pub fn leased_tasks(&self) -> impl Iterator<Item = TaskView> + '_ {
        self.tasks
            .leased()
            .iter()
            .filter_map(|&index| self.tasks.view(self.id, index))
    }

    /// Describes a task: `member eu-1, relation bank.accounts`.
    #[must_use]
    pub fn task_name(&self, task: TaskId) -> String {
        self.describe_task(task.index)
    }

    /// Returns a span task's relation, as described by its member's plan.
    #[must_use]
    pub fn relation_of_task(&self, task: TaskId) -> Option<&holdfast_types::Relation> {
        let place: TaskIndex = self.tasks.locate(task.index)?;
        let (segment, slot) = self.tasks.segment_of(place)?;
        let id = segment.relation(slot)?;
        let member_state = self
            .member_states
            .get(segment.member.unwrap_or_default() as usize)?;
        member_state.relation(id)
    }
}

/// Returns a member's segment. There is one per member, in member order.
pub(crate) fn segment_of(segments: &[Segment], member: Option<u32>) -> Option<&Segment> {
    segments
        .get(member.unwrap_or_default() as usize)
        .filter(|segment| segment.member == member)
}
