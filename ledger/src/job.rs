//! A job: what it is to do, where it stands, and what it has done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_types::{
    BackupSpec, ByteCount, Epoch, Fault, Hlc, HoldId, JobId, JobKind, JobSpec, JobState, MemberEnd,
    MemberName, Phase, Relation, RequestKey, RowCount, ScheduledRun, TaskId, Timestamp, added,
};
use serde::{Deserialize, Serialize};

use crate::access::Principal;
use crate::job_body::JobBody;
use crate::job_note::{JobNote, MAX_JOB_NOTES, MAX_JOB_PROBLEMS, Problems, remember};
use crate::member_state::MemberState;
use crate::outage::Outage;
use crate::tasks::{Lease, TaskTable};

/// How many errors a job keeps for show: the newest.
pub(crate) const MAX_JOB_ERRORS: usize = 16;
/// How many state changes a job keeps for show: the newest.
pub(crate) const MAX_TRANSITIONS: usize = 32;

/// Why a job can no longer succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureReason {
    /// A permanent error.
    Failed(Fault),
    /// An operator's request.
    Canceled,
}

/// An error that a job has met, whether or not it went on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobError {
    /// When.
    pub at: Timestamp,
    /// In which task, if in one.
    pub task: Option<TaskId>,
    /// What.
    pub fault: Fault,
}

/// A change of a job's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    /// When.
    pub at: Timestamp,
    /// From which state.
    pub from: JobState,
    /// To which.
    pub to: JobState,
}

/// What a job has done so far. Every count only grows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counters {
    /// Bytes read from the source (backup) or the collection (restore, verify).
    pub bytes_read: ByteCount,
    /// Bytes written to the collection (backup) or the source (restore).
    pub bytes_written: ByteCount,
    /// Upper bound of what was read twice: after a worker was lost or a task failed, all that the task's next checkpoint read.
    pub bytes_redone: ByteCount,
    /// Rows.
    pub rows: RowCount,
    /// Objects accepted.
    pub objects: u64,
    /// Rows (versions) in them.
    pub object_rows: RowCount,
    /// Their stored bytes.
    pub stored: ByteCount,
    /// Bytes of keys and values in them before compression.
    pub logical: ByteCount,
    /// Estimated bytes of all spans; known once every member is planned.
    pub weight_total: u64,
    /// The part of it that is done.
    pub weight_done: u64,
    /// Spans planned.
    pub spans_total: u32,
    /// Spans finished.
    pub spans_done: u32,
    /// Finish tasks.
    pub finishes_total: u32,
    /// Finish tasks that are done.
    pub finishes_done: u32,
}

/// A job: the state that all kinds share, and a body for its own kind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Job {
    pub(crate) id: JobId,
    pub(crate) spec: Arc<JobSpec>,
    pub(crate) request: Option<RequestKey>,
    /// The run of a schedule that it is.
    pub(crate) scheduled: Option<ScheduledRun>,
    pub(crate) hold: Option<HoldId>,
    pub(crate) state: JobState,
    pub(crate) phase: Phase,
    pub(crate) failure_reason: Option<FailureReason>,
    pub(crate) reason: Option<String>,
    pub(crate) created_at: Timestamp,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) finished_at: Option<Timestamp>,
    pub(crate) transitions: Vec<Transition>,
    pub(crate) errors: Vec<JobError>,
    pub(crate) errors_total: u64,
    pub(crate) counters: Counters,
    pub(crate) member_states: Vec<MemberState>,
    pub(crate) tasks: TaskTable,
    /// Leases that were revoked when the job failed, until their workers have let go: by task index and epoch.
    pub(crate) lingering: BTreeMap<(u32, Epoch), Lease>,
    #[serde(with = "crate::version_1::job_body")]
    pub(crate) body: JobBody,
    pub(crate) notes: Vec<JobNote>,
    /// Whether there was more to note than is kept.
    pub(crate) notes_left_out: bool,
    /// What is missing at its end.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) problems: Problems,
    /// For whom it waits.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) outages: Vec<Outage>,
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) owner: Principal,
}

impl Job {
    /// Its id.
    #[must_use]
    pub fn id(&self) -> JobId {
        self.id
    }

    /// What it is to do.
    #[must_use]
    pub fn spec(&self) -> &Arc<JobSpec> {
        &self.spec
    }

    /// Forgets the key of an encrypted chain: nothing is read or written for the job any more.
    pub(crate) fn forget_key(&mut self) {
        if self.spec.encryption().is_some()
            && let Some(key) = Arc::make_mut(&mut self.spec).encryption_mut()
        {
            (key.sealed, key.info) = Default::default();
        }
    }

    /// The kind of job.
    #[must_use]
    pub fn kind(&self) -> JobKind {
        self.spec.kind()
    }

    /// Who submitted it, or owns its schedule.
    #[must_use]
    pub fn owner(&self) -> &Principal {
        &self.owner
    }

    /// The client's idempotency key.
    #[must_use]
    pub fn request(&self) -> Option<&RequestKey> {
        self.request.as_ref()
    }

    /// The run of a schedule that it is, if it is one.
    #[must_use]
    pub fn scheduled(&self) -> Option<ScheduledRun> {
        self.scheduled
    }

    /// Its hold, until every member has let go of it.
    #[must_use]
    pub fn hold(&self) -> Option<HoldId> {
        self.hold
    }

    /// Where it stands.
    #[must_use]
    pub fn state(&self) -> JobState {
        self.state
    }

    /// What it is busy with while it runs, or was when it stopped.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Why it can no longer succeed, if so.
    #[must_use]
    pub fn failure_reason(&self) -> Option<&FailureReason> {
        self.failure_reason.as_ref()
    }

    /// The permanent error that it met, if any.
    #[must_use]
    pub fn fault(&self) -> Option<&Fault> {
        match &self.failure_reason {
            Some(FailureReason::Failed(fault)) => Some(fault),
            Some(FailureReason::Canceled) | None => None,
        }
    }

    /// Why it was paused or cancelled.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// When it was accepted.
    #[must_use]
    pub fn created_at(&self) -> Timestamp {
        self.created_at
    }

    /// When the leader first took it up.
    #[must_use]
    pub fn started_at(&self) -> Option<Timestamp> {
        self.started_at
    }

    /// When it became terminal.
    #[must_use]
    pub fn finished_at(&self) -> Option<Timestamp> {
        self.finished_at
    }

    /// Its newest changes of state, oldest first.
    #[must_use]
    pub fn transitions(&self) -> &[Transition] {
        &self.transitions
    }

    /// The newest errors that it met, oldest first.
    #[must_use]
    pub fn errors(&self) -> &[JobError] {
        &self.errors
    }

    /// How many errors it met in all.
    #[must_use]
    pub fn errors_total(&self) -> u64 {
        self.errors_total
    }

    /// What did not go as usual, though it went on; the oldest first.
    #[must_use]
    pub fn notes(&self) -> &[JobNote] {
        &self.notes
    }

    /// Whether there was more to note than is kept.
    #[must_use]
    pub fn notes_left_out(&self) -> bool {
        self.notes_left_out
    }

    /// What is missing at its end, though it went on.
    #[must_use]
    pub fn problems(&self) -> &Problems {
        &self.problems
    }

    /// What it has done.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// What a member's plan described, in its order; known once every member is planned, dropped when the job is terminal.
    #[must_use]
    pub fn relations(&self, member: u32) -> Arc<Vec<Relation>> {
        self.member_states
            .get(member as usize)
            .map(|member_state| Arc::clone(&member_state.relations))
            .unwrap_or_default()
    }

    /// What the layer of a backup holds of a member: what its settling spans found, or, without such, what its plan described. Known
    /// once all its spans are done, dropped when the job is terminal.
    #[must_use]
    pub fn held_relations(&self, member: u32) -> Arc<Vec<Relation>> {
        match self.member_states.get(member as usize) {
            Some(member_state) if member_state.settled.is_some() => {
                Arc::clone(&member_state.settled_relations)
            }
            Some(member_state) => Arc::clone(&member_state.relations),
            None => Arc::default(),
        }
    }

    /// Whether a task is a settling span.
    pub(crate) fn settles(&self, index: u32) -> bool {
        let place = self.tasks.locate(index);
        place
            .and_then(|place| self.tasks.segment_of(place))
            .is_some_and(|(segment, slot)| segment.settles(slot))
    }

    /// The other relations of the database that a settling span stands for, as planned.
    #[must_use]
    pub fn planned_with(&self, task: TaskId) -> Vec<Relation> {
        let Some(settling) = self.relation_of_task(task) else {
            return Vec::new();
        };
        let member = self.tasks.member(task.index).unwrap_or_default();
        let relations = self.relations(member);
        let others = relations.iter().filter(|relation| {
            relation.name.database == settling.name.database && relation.id != settling.id
        });
        others.cloned().collect()
    }

    /// Where a member ended, if only its settling spans could tell; known once all its spans are done.
    #[must_use]
    pub fn settled(&self, member: u32) -> Option<MemberEnd> {
        self.member_states.get(member as usize)?.settled
    }

    /// Up to where, by the clock, the layer has everything of a member that only its settling spans could tell the end of; known once all
    /// its spans are done.
    #[must_use]
    pub fn complete_until(&self, member: u32) -> Option<Hlc> {
        self.member_states.get(member as usize)?.complete_until
    }

    /// Whether an incremental can follow: every member keeps its history, as far as its settling spans could tell.
    #[must_use]
    pub fn keeps_history(&self) -> bool {
        self.member_states
            .iter()
            .all(|member_state| !member_state.is_loose)
    }

    /// Where the layer of a backup ends: as asked for, or, of a source that only knows when it is there, where its members ended.
    #[must_use]
    pub fn end(&self, spec: &BackupSpec) -> Hlc {
        let settled = self
            .member_states
            .iter()
            .filter_map(|member_state| member_state.settled);
        settled.map(|settled| settled.at).fold(spec.end, Ord::max)
    }

    /// The members whose plan was ever leased, for that is what places a hold.
    pub(crate) fn placed_on(&self) -> BTreeSet<MemberName> {
        let members = self.spec.members();
        let plans = self.tasks.plans.steps.iter();
        plans
            .filter(|step| step.work.epoch != Epoch::ZERO)
            .filter_map(|step| members.get(step.member? as usize))
            .map(|member| member.name.clone())
            .collect()
    }

    /// Leases that were revoked and not yet given back.
    pub fn lingering(&self) -> impl Iterator<Item = (TaskId, Epoch, &Lease)> {
        self.lingering.iter().map(|(&(index, epoch), lease)| {
            let task = TaskId {
                job: self.id,
                index,
            };
            (task, epoch, lease)
        })
    }

    /// Whether the job can only be undone.
    pub(crate) fn cannot_succeed(&self) -> bool {
        self.failure_reason.is_some()
    }

    /// Whether nobody may be reading, writing or removing for the job.
    pub(crate) fn is_quiet(&self) -> bool {
        self.tasks.leased().is_empty() && self.lingering.is_empty() && self.expiring().is_none()
    }

    /// Whether the job may have a pending effect or hold a lease.
    pub(crate) fn needs_attention(&self) -> bool {
        !self.state.is_terminal() || self.needs_sweep() || !self.lingering.is_empty()
    }

    /// The indices of the job's members; a single `None` for a verification, nothing for an expiry.
    pub(crate) fn members(&self) -> Vec<Option<u32>> {
        match self.kind() {
            JobKind::Verify => vec![None],
            JobKind::Expire => Vec::new(),
            JobKind::Backup | JobKind::Restore => {
                let count = u32::try_from(self.spec.members().len()).unwrap_or(u32::MAX);
                (0..count).map(Some).collect()
            }
        }
    }

    /// Remembers an error for show.
    pub(crate) fn note_error(&mut self, error: JobError) {
        if self.errors.len() >= MAX_JOB_ERRORS {
            self.errors.remove(0);
        }
        self.errors.push(error);
        self.errors_total += 1;
    }

    /// Remembers something for show, once: a task that is done again says it again.
    pub(crate) fn note(&mut self, member: Option<u32>, text: &str) {
        let (notes, more) = (&mut self.notes, &mut self.notes_left_out);
        remember(notes, more, MAX_JOB_NOTES, JobNote::new(member, text));
    }

    /// Remembers that something is missing at the end, once.
    pub(crate) fn problem(&mut self, member: Option<u32>, text: &str) {
        let Problems { named, are_more } = &mut self.problems;
        remember(
            named,
            are_more,
            MAX_JOB_PROBLEMS,
            JobNote::new(member, text),
        );
    }

    /// Moves to a state, and remembers that. What it waited for is another matter from then on.
    pub(crate) fn enter(&mut self, to: JobState, at: Timestamp) {
        if self.transitions.len() >= MAX_TRANSITIONS {
            self.transitions.remove(0);
        }
        let from = self.state;
        self.transitions.push(Transition { at, from, to });
        self.state = to;
        self.outages.clear();
    }

    /// A task in words: `member eu-1, relation bank.accounts`.
    pub(crate) fn describe_task(&self, index: u32) -> String {
        let members = self.spec.members();
        let member = self
            .tasks
            .member(index)
            .and_then(|member| members.get(member as usize));
        let place = self.tasks.locate(index);
        let relation = place
            .and_then(|place| self.tasks.segment_of(place))
            .and_then(|(segment, slot)| segment.relation(slot));
        match (member, relation) {
            (Some(member), Some(id)) => {
                let member_state = self.tasks.member(index).unwrap_or_default() as usize;
                let relation = self
                    .member_states
                    .get(member_state)
                    .and_then(|member_state| member_state.relation(id));
                let named = relation.map(|relation| relation.name.to_string());
                let relation = named.unwrap_or_else(|| id.to_string());
                format!("member {}, relation {relation}", member.name)
            }
            (Some(member), None) => format!("member {}", member.name),
            (None, Some(layer)) => format!("layer {layer}"),
            (None, None) => format!("task {index}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::RelationId;
    use holdfast_types::TableName;

    #[test]
    fn a_relation_is_found_in_whatever_order_the_plan_describes_them() {
        let relation = |id: u64| Relation {
            id: RelationId(id),
            name: TableName::of_database("shop"),
            created_at: Hlc::ZERO.into(),
            dropped_at: None,
            definition: Vec::new(),
        };
        for order in [[1, 2, 3, 4], [4, 3, 2, 1], [2, 4, 1, 3]] {
            let member_state = MemberState {
                relations: Arc::new(order.map(relation).to_vec()),
                ..MemberState::default()
            };
            for id in 0..6 {
                let found = member_state
                    .relation(RelationId(id))
                    .map(|found| found.id.0);
                assert_eq!(found, order.contains(&id).then_some(id), "{order:?}");
            }
        }
    }
}
