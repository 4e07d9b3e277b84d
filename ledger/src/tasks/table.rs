//! A job's whole task list.

use std::collections::BTreeSet;

use holdfast_types::{Epoch, JobId, Relation, SealedBytes, TaskId, Timestamp};
use serde::{Deserialize, Serialize};

use super::chunk::{ActiveSpan, SlotRef};
use super::draft::PlanDraft;
use super::segment::Segment;
use super::step::{StepRun, StepTask};
use super::view::{TaskKind, TaskView};
use super::work::{Lease, LeaseState};
use holdfast_types::ByteCount;

/// A task's position in the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskIndex {
    Plan(usize),
    Span {
        /// The segment's index.
        segment: usize,
        /// The span's slot in the segment.
        slot: u32,
    },
    Finish(usize),
    Revert(usize),
}

/// All tasks of a job: plans, spans, finishes and reverts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct TaskTable {
    pub(crate) plans: StepRun,
    pub(crate) segments: Vec<Segment>,
    pub(crate) finishes: StepRun,
    pub(crate) reverts: StepRun,
    /// The index of the next task to be created.
    next: u32,
    spans: u32,
    spans_done: u32,
    /// The leased tasks. Derived.
    #[serde(skip)]
    leased: BTreeSet<u32>,
}

/// What is left of a finished task.
pub(crate) struct FinishedTask {
    /// The epoch of its last lease, if that is still known.
    pub(crate) epoch: Option<Epoch>,
}

impl TaskTable {
    /// Creates the plan tasks.
    pub(crate) fn begin_planning(&mut self, members: impl IntoIterator<Item = Option<u32>>) {
        self.plans = StepRun::new(self.next, members);
        self.next += self.plans.len();
    }

    /// Creates the finish tasks.
    pub(crate) fn begin_finishing(&mut self, members: impl IntoIterator<Item = Option<u32>>) {
        self.finishes = StepRun::new(self.next, members);
        self.next += self.finishes.len();
    }

    /// Discards all remaining work, whose leases must have ended, and creates the revert tasks.
    pub(crate) fn begin_reverting(&mut self, members: impl IntoIterator<Item = Option<u32>>) {
        self.segments.clear();
        self.spans = 0;
        self.spans_done = 0;
        self.finishes.steps.clear();
        for step in &mut self.plans.steps {
            step.draft = None;
        }
        self.begin_dropping(members);
    }

    /// Creates the revert tasks, which drop whatever a restore has not published.
    pub(crate) fn begin_dropping(&mut self, members: impl IntoIterator<Item = Option<u32>>) {
        self.reverts = StepRun::new(self.next, members);
        self.next += self.reverts.len();
    }

    /// Returns whether there are revert tasks.
    pub(crate) fn is_dropping(&self) -> bool {
        !self.reverts.steps.is_empty()
    }

    /// Turns the finished plans into spans, member by member. Returns each plan's relations.
    pub(crate) fn adopt_plans(&mut self) -> Vec<Vec<Relation>> {
        let mut relations = Vec::new();
        for step in &mut self.plans.steps {
            let mut draft = step.draft.take().unwrap_or_default();
            draft.segment.first = self.next;
            self.next += draft.segment.len();
            self.spans += draft.segment.len();
            relations.push(std::mem::take(&mut draft.relations));
            self.segments.push(draft.segment);
        }
        self.open_settling();
        relations
    }

    /// Makes the settling spans leasable once the other spans of all members are done, so that the
    /// members end at about the same time.
    fn open_settling(&mut self) {
        let is_read = self.segments.iter().all(Segment::is_read);
        for segment in &mut self.segments {
            segment.set_settles_now(is_read);
        }
    }

    /// Returns the leased tasks, in order.
    pub(crate) fn leased(&self) -> &BTreeSet<u32> {
        &self.leased
    }

    /// Returns the numbers of total and finished spans.
    pub(crate) fn spans(&self) -> (u32, u32) {
        (self.spans, self.spans_done)
    }

    /// Resolves a task index to its position.
    pub(crate) fn locate(&self, index: u32) -> Option<TaskIndex> {
        if let Some(position) = self.plans.position(index) {
            return Some(TaskIndex::Plan(position));
        }
        if let Some(position) = self.finishes.position(index) {
            return Some(TaskIndex::Finish(position));
        }
        if let Some(position) = self.reverts.position(index) {
            return Some(TaskIndex::Revert(position));
        }
        let after = self
            .segments
            .partition_point(|segment| segment.first <= index);
        // An empty segment shares its first index with the next one, so take the last match.
        let position = after.checked_sub(1)?;
        let segment = self.segments.get(position)?;
        let slot = index - segment.first;
        (slot < segment.len()).then_some(TaskIndex::Span {
            segment: position,
            slot,
        })
    }

    fn step(&self, place: TaskIndex) -> Option<&StepTask> {
        match place {
            TaskIndex::Plan(position) => self.plans.steps.get(position),
            TaskIndex::Finish(position) => self.finishes.steps.get(position),
            TaskIndex::Revert(position) => self.reverts.steps.get(position),
            TaskIndex::Span { .. } => None,
        }
    }

    fn step_mut(&mut self, place: TaskIndex) -> Option<&mut StepTask> {
        match place {
            TaskIndex::Plan(position) => self.plans.steps.get_mut(position),
            TaskIndex::Finish(position) => self.finishes.steps.get_mut(position),
            TaskIndex::Revert(position) => self.reverts.steps.get_mut(position),
            TaskIndex::Span { .. } => None,
        }
    }

    /// Returns a span if it was leased and is not finished.
    pub(crate) fn active(&self, index: u32) -> Option<&ActiveSpan> {
        let TaskIndex::Span { segment, slot } = self.locate(index)? else {
            return None;
        };
        match self.segments.get(segment)?.slot(slot)? {
            SlotRef::Open(active) => Some(active),
            SlotRef::Fresh | SlotRef::Done(_) => None,
        }
    }

    /// Returns a span if it was leased and is not finished.
    pub(crate) fn active_mut(&mut self, index: u32) -> Option<&mut ActiveSpan> {
        let TaskIndex::Span { segment, slot } = self.locate(index)? else {
            return None;
        };
        self.segments.get_mut(segment)?.active_mut(slot)
    }

    /// Returns a plan task.
    pub(crate) fn plan_mut(&mut self, index: u32) -> Option<&mut StepTask> {
        let position = self.plans.position(index)?;
        self.plans.steps.get_mut(position)
    }

    /// Returns the lease state of a step, or of an unfinished span that was ever leased.
    pub(crate) fn work(&self, index: u32) -> Option<&LeaseState> {
        let place = self.locate(index)?;
        match self.step(place) {
            Some(step) => Some(&step.work),
            None => self.active(index).map(|active| &active.work),
        }
    }

    /// Returns the lease state of a step, or of an unfinished span that was ever leased.
    pub(crate) fn work_mut(&mut self, index: u32) -> Option<&mut LeaseState> {
        match self.locate(index)? {
            TaskIndex::Span { segment, slot } => {
                let segment = self.segments.get_mut(segment)?;
                segment.active_mut(slot).map(|active| &mut active.work)
            }
            place => self.step_mut(place).map(|step| &mut step.work),
        }
    }

    /// Returns a task's lease.
    pub(crate) fn lease(&self, index: u32) -> Option<&Lease> {
        self.work(index)?.lease.as_ref()
    }

    /// Returns `Some` if a task is finished.
    pub(crate) fn finished(&self, index: u32) -> Option<FinishedTask> {
        let place = self.locate(index)?;
        if let Some(step) = self.step(place) {
            return step.done.then_some(FinishedTask {
                epoch: Some(step.work.epoch),
            });
        }
        let TaskIndex::Span { segment, slot } = place else {
            return None;
        };
        match self.segments.get(segment)?.slot(slot)? {
            SlotRef::Done(epoch) => Some(FinishedTask { epoch }),
            SlotRef::Fresh | SlotRef::Open(_) => None,
        }
    }

    /// Returns whether a span is waiting for other spans.
    pub(crate) fn awaits_others(&self, index: u32) -> bool {
        let place = self.locate(index);
        place
            .and_then(|place| self.segment_of(place))
            .is_some_and(|(segment, slot)| segment.awaits_others(slot))
    }

    /// Returns whether a task is unfinished and has no lease.
    pub(crate) fn is_free(&self, index: u32) -> bool {
        self.locate(index).is_some()
            && self.finished(index).is_none()
            && self.lease(index).is_none()
    }

    /// Grants a lease on a free task. A plan starts over.
    pub(crate) fn grant(&mut self, index: u32, lease: Lease, at: Timestamp) -> Option<Epoch> {
        let epoch = match self.locate(index)? {
            TaskIndex::Span { segment, slot } => {
                self.segments.get_mut(segment)?.grant(slot, lease, at)?
            }
            place => {
                let step = self.step_mut(place).filter(|step| step.is_ready())?;
                if matches!(place, TaskIndex::Plan(_)) {
                    step.draft = Some(Box::new(PlanDraft::new(step.member)));
                }
                step.work.grant(lease, at)
            }
        };
        self.leased.insert(index);
        Some(epoch)
    }

    /// Ends a lease; the task is ready again.
    pub(crate) fn release(&mut self, index: u32) -> Option<Lease> {
        let lease = match self.locate(index)? {
            TaskIndex::Span { segment, slot } => self.segments.get_mut(segment)?.release(slot)?,
            place => {
                let step = self.step_mut(place)?;
                let lease = step.work.lease.take()?;
                step.draft = None;
                lease
            }
        };
        self.leased.remove(&index);
        Some(lease)
    }

    /// Finishes a leased step.
    pub(crate) fn finish_step(&mut self, index: u32) -> Option<Lease> {
        let place = self.locate(index)?;
        let step = self.step_mut(place)?;
        let lease = step.work.lease.take()?;
        step.done = true;
        self.leased.remove(&index);
        Some(lease)
    }

    /// Finishes a leased span.
    pub(crate) fn finish_span(&mut self, index: u32) -> Option<Box<ActiveSpan>> {
        let TaskIndex::Span { segment, slot } = self.locate(index)? else {
            return None;
        };
        let segment = self.segments.get_mut(segment)?;
        let was_read = segment.is_read();
        let active = segment.finish(slot)?;
        if segment.is_read() && !was_read {
            self.open_settling();
        }
        self.spans_done += 1;
        self.leased.remove(&index);
        Some(active)
    }

    /// Returns the index of a task's member.
    pub(crate) fn member(&self, index: u32) -> Option<u32> {
        let place = self.locate(index)?;
        match self.step(place) {
            Some(step) => step.member,
            None => self.segment_of(place)?.0.member,
        }
    }

    /// Returns a span's segment, and its slot there.
    pub(crate) fn segment_of(&self, place: TaskIndex) -> Option<(&Segment, u32)> {
        match place {
            TaskIndex::Span { segment, slot } => Some((self.segments.get(segment)?, slot)),
            TaskIndex::Plan(_) | TaskIndex::Finish(_) | TaskIndex::Revert(_) => None,
        }
    }

    /// Returns an unfinished task with the details needed to run it.
    pub(crate) fn view(&self, job: JobId, index: u32) -> Option<TaskView> {
        let place = self.locate(index)?;
        let id = TaskId { job, index };
        if let Some(step) = self.step(place) {
            let kind = match place {
                TaskIndex::Finish(_) => TaskKind::Finish,
                TaskIndex::Revert(_) => TaskKind::Revert,
                TaskIndex::Plan(_) | TaskIndex::Span { .. } => TaskKind::Plan,
            };
            return (!step.done).then(|| view(id, step.member, kind, &step.work));
        }
        let (segment, slot) = self.segment_of(place)?;
        let start = segment.start(slot)?;
        let fresh = LeaseState::default();
        let (work, frontier): (&LeaseState, SealedBytes) = match segment.slot(slot)? {
            SlotRef::Fresh => (&fresh, start.clone()),
            SlotRef::Open(active) => (&active.work, active.frontier.clone()),
            SlotRef::Done(_) => return None,
        };
        let kind = TaskKind::Span {
            relation: segment.relation(slot)?,
            start,
            end: segment.end(slot)?,
            weight: ByteCount(segment.span_weight(slot)?),
            frontier,
            settles: segment.settles(slot),
        };
        Some(view(id, segment.member, kind, work))
    }

    /// Returns the unfinished tasks that were ever leased, in order.
    pub(crate) fn started(&self) -> Vec<u32> {
        let mut started = Vec::new();
        for run in [&self.plans, &self.finishes, &self.reverts] {
            let steps = (run.first..).zip(&run.steps);
            let steps = steps.filter(|(_, step)| !step.done && step.work.epoch != Epoch::ZERO);
            started.extend(steps.map(|(index, _)| index));
        }
        for segment in &self.segments {
            started.extend(segment.active().map(|(slot, _)| segment.first + slot));
        }
        started
    }

    /// Returns the number of objects in unfinished spans.
    pub(crate) fn open_entries(&self) -> u64 {
        self.segments
            .iter()
            .flat_map(Segment::active)
            .map(|(_, active)| active.entries.len() as u64)
            .sum()
    }

    /// Recomputes the derived state.
    pub(crate) fn rebuild(&mut self) {
        let mut leased = BTreeSet::new();
        for run in [&mut self.plans, &mut self.finishes, &mut self.reverts] {
            for (index, step) in (run.first..).zip(&mut run.steps) {
                if step.work.lease.is_some() {
                    leased.insert(index);
                }
                if let Some(draft) = &mut step.draft {
                    draft.rebuild();
                }
            }
        }
        for segment in &mut self.segments {
            let first = segment.first;
            leased.extend(segment.rebuild().into_iter().map(|slot| first + slot));
        }
        self.open_settling();
        self.leased = leased;
    }
}

fn view(id: TaskId, member: Option<u32>, kind: TaskKind, work: &LeaseState) -> TaskView {
    TaskView {
        id,
        member,
        kind,
        epoch: work.epoch,
        lease: work.lease.clone(),
        attempts: work.attempts,
        moved_at: work.moved_at,
    }
}
