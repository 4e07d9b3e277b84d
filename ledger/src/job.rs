//! A job's specification, state and progress.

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

/// The number of most recent errors that a job keeps for display.
pub(crate) const MAX_JOB_ERRORS: usize = 16;
/// The number of most recent state changes that a job keeps for display.
pub(crate) const MAX_TRANSITIONS: usize = 32;

/// Why a job can no longer succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureReason {
    /// A permanent error.
    Failed(Fault),
    /// An operator cancelled it.
    Canceled,
}

/// An error that occurred in a job, fatal or not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobError {
    /// The time of the error.
    pub at: Timestamp,
    /// The task that failed, if any.
    pub task: Option<TaskId>,
    /// The error.
    pub fault: Fault,
}

/// A change of a job's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    /// The time of the change.
    pub at: Timestamp,
    /// The old state.
    pub from: JobState,
    /// The new state.
    pub to: JobState,
}

/// A job's progress counters, which only increase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counters {
    /// Bytes read from the source (backup) or the collection (restore, verify).
    pub bytes_read: ByteCount,
    /// Bytes written to the collection (backup) or the source (restore).
    pub bytes_written: ByteCount,
    /// An upper bound on the bytes read twice. It counts everything read by the first checkpoint
    /// after a lost worker or a failed task.
    pub bytes_redone: ByteCount,
    /// The number of rows.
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
    /// The completed part of `weight_total`.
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
    /// The scheduled run that started the job, if any.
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
    /// The leases that were revoked when the job failed and are not yet returned, by task index and
    /// epoch.
    pub(crate) lingering: BTreeMap<(u32, Epoch), Lease>,
    #[serde(deserialize_with = "crate::version_1::read_job_body")]
    pub(crate) body: JobBody,
    pub(crate) notes: Vec<JobNote>,
    /// Whether notes were dropped because of the limit.
    pub(crate) notes_left_out: bool,
    /// What is missing at its end.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) problems: Problems,
    /// Returns the job's current outages.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) outages: Vec<Outage>,
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub(crate) owner: Principal,
}

impl Job {
    /// Returns the job's id.
    #[must_use]
    pub fn id(&self) -> JobId {
        self.id
    }

    /// Returns the job's specification.
    #[must_use]
    pub fn spec(&self) -> &Arc<JobSpec> {
        &self.spec
    }

    /// Discards the keys of encrypted chains, once the job reads and writes nothing more.
    pub(crate) fn forget_key(&mut self) {
        if self.spec.chain_keys().next().is_none() {
            return;
        }
        for key in Arc::make_mut(&mut self.spec).chain_keys_mut() {
            (key.sealed, key.info) = Default::default();
        }
    }

    /// Returns the kind of job.
    #[must_use]
    pub fn kind(&self) -> JobKind {
        self.spec.kind()
    }

    /// Who submitted it, or owns its schedule.
    #[must_use]
    pub fn owner(&self) -> &Principal {
        &self.owner
    }

    /// Returns the client's idempotency key.
    #[must_use]
    pub fn request(&self) -> Option<&RequestKey> {
        self.request.as_ref()
    }

    /// Returns the scheduled run that started the job, if any.
    #[must_use]
    pub fn scheduled(&self) -> Option<ScheduledRun> {
        self.scheduled
    }

    /// Returns the job's hold, until every member has released it.
    #[must_use]
    pub fn hold(&self) -> Option<HoldId> {
        self.hold
    }

    /// Returns the job's state.
    #[must_use]
    pub fn state(&self) -> JobState {
        self.state
    }

    /// Returns the current phase, or the phase in which the job stopped.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns why the job can no longer succeed, if it cannot.
    #[must_use]
    pub fn failure_reason(&self) -> Option<&FailureReason> {
        self.failure_reason.as_ref()
    }

    /// Returns the permanent error that failed the job, if any.
    #[must_use]
    pub fn fault(&self) -> Option<&Fault> {
        match &self.failure_reason {
            Some(FailureReason::Failed(fault)) => Some(fault),
            Some(FailureReason::Canceled) | None => None,
        }
    }

    /// Returns the reason given for a pause or cancellation.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// Returns when the job was accepted.
    #[must_use]
    pub fn created_at(&self) -> Timestamp {
        self.created_at
    }

    /// Returns when the leader first started the job.
    #[must_use]
    pub fn started_at(&self) -> Option<Timestamp> {
        self.started_at
    }

    /// Returns when the job became terminal.
    #[must_use]
    pub fn finished_at(&self) -> Option<Timestamp> {
        self.finished_at
    }

    /// Returns the most recent state changes, oldest first.
    #[must_use]
    pub fn transitions(&self) -> &[Transition] {
        &self.transitions
    }

    /// Returns the most recent errors, oldest first.
    #[must_use]
    pub fn errors(&self) -> &[JobError] {
        &self.errors
    }

    /// Returns the notes about unusual but non-fatal events, oldest first.
    #[must_use]
    pub fn notes(&self) -> &[JobNote] {
        &self.notes
    }

    /// Returns whether notes were dropped because of the limit.
    #[must_use]
    pub fn notes_left_out(&self) -> bool {
        self.notes_left_out
    }

    /// Returns the items that the job had to skip.
    #[must_use]
    pub fn problems(&self) -> &Problems {
        &self.problems
    }

    /// Returns the progress counters.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns the relations in a member's plan, in plan order. Available from when every member is
    /// planned until the job is terminal.
    #[must_use]
    pub fn relations(&self, member: u32) -> Arc<Vec<Relation>> {
        self.member_states
            .get(member as usize)
            .map(|member_state| Arc::clone(&member_state.relations))
            .unwrap_or_default()
    }

    /// Returns a member's relations in the backup's layer: those from its settling spans, or from
    /// its plan if it has none. Available from when all its spans are done until the job is
    /// terminal.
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

    /// Returns whether a task is a settling span.
    pub(crate) fn settles(&self, index: u32) -> bool {
        let place = self.tasks.locate(index);
        place
            .and_then(|place| self.tasks.segment_of(place))
            .is_some_and(|(segment, slot)| segment.settles(slot))
    }

    /// Returns the other planned relations of a settling span's database.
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

    /// Returns a member's end, if its settling spans determine it. Final once all its spans are
    /// done.
    #[must_use]
    pub fn settled(&self, member: u32) -> Option<MemberEnd> {
        self.member_states.get(member as usize)?.settled
    }

    /// Returns the clock time up to which the layer is complete for a member with settling spans.
    /// Final once all its spans are done.
    #[must_use]
    pub fn complete_until(&self, member: u32) -> Option<Hlc> {
        self.member_states.get(member as usize)?.complete_until
    }

    /// Returns whether an incremental can follow, which requires that no settling span found its
    /// member without retained history.
    #[must_use]
    pub fn keeps_history(&self) -> bool {
        self.member_states
            .iter()
            .all(|member_state| !member_state.is_loose)
    }

    /// Returns the end of a backup's layer: the requested end, or where the members ended if
    /// settling spans determine that.
    #[must_use]
    pub fn end(&self, spec: &BackupSpec) -> Hlc {
        let settled = self
            .member_states
            .iter()
            .filter_map(|member_state| member_state.settled);
        settled.map(|settled| settled.at).fold(spec.end, Ord::max)
    }

    /// Returns the members whose plan task was ever leased, because planning places the hold.
    pub(crate) fn placed_on(&self) -> BTreeSet<MemberName> {
        let members = self.spec.members();
        let plans = self.tasks.plans.steps.iter();
        plans
            .filter(|step| step.work.epoch != Epoch::ZERO)
            .filter_map(|step| members.get(step.member? as usize))
            .map(|member| member.name.clone())
            .collect()
    }

    /// Returns the leases that were revoked and not yet returned.
    pub fn lingering(&self) -> impl Iterator<Item = (TaskId, Epoch, &Lease)> {
        self.lingering.iter().map(|(&(index, epoch), lease)| {
            let task = TaskId {
                job: self.id,
                index,
            };
            (task, epoch, lease)
        })
    }

    /// Returns whether the job can only be reverted.
    pub(crate) fn cannot_succeed(&self) -> bool {
        self.failure_reason.is_some()
    }

    /// Returns whether nothing can be reading, writing or deleting for the job.
    pub(crate) fn is_quiet(&self) -> bool {
        self.tasks.leased().is_empty() && self.lingering.is_empty() && self.expiring().is_none()
    }

    /// Returns whether the job may have a pending effect or hold a lease.
    pub(crate) fn needs_attention(&self) -> bool {
        !self.state.is_terminal() || self.needs_sweep() || !self.lingering.is_empty()
    }

    /// Returns the indices of the job's members: a single `None` for a verification or a copy, and
    /// nothing for an expiry.
    pub(crate) fn members(&self) -> Vec<Option<u32>> {
        match self.kind() {
            JobKind::Verify | JobKind::Copy => vec![None],
            JobKind::Expire => Vec::new(),
            JobKind::Backup | JobKind::Restore | JobKind::Follow => {
                let count = u32::try_from(self.spec.members().len()).unwrap_or(u32::MAX);
                (0..count).map(Some).collect()
            }
        }
    }

    /// Records an error for display.
    pub(crate) fn note_error(&mut self, error: JobError) {
        if self.errors.len() >= MAX_JOB_ERRORS {
            self.errors.remove(0);
        }
        self.errors.push(error);
        self.errors_total += 1;
    }

    /// Records a note for display. Ignores duplicates, because a retried task repeats its notes.
    pub(crate) fn note(&mut self, member: Option<u32>, text: &str) {
        self.add_note(JobNote::new(member, text));
    }

    /// Like [`Self::note`], for a note that may have a kind.
    pub(crate) fn add_note(&mut self, note: JobNote) {
        remember(
            &mut self.notes,
            &mut self.notes_left_out,
            MAX_JOB_NOTES,
            note,
        );
    }

    /// Records a skipped item, ignoring duplicates.
    pub(crate) fn problem(&mut self, member: Option<u32>, text: &str) {
        self.add_problem(JobNote::new(member, text));
    }

    /// Like [`Self::problem`], for a problem that may have a kind.
    pub(crate) fn add_problem(&mut self, problem: JobNote) {
        let Problems { named, are_more } = &mut self.problems;
        remember(named, are_more, MAX_JOB_PROBLEMS, problem);
    }

    /// Moves to a state, records the transition and clears the outages.
    pub(crate) fn enter(&mut self, to: JobState, at: Timestamp) {
        if self.transitions.len() >= MAX_TRANSITIONS {
            self.transitions.remove(0);
        }
        let from = self.state;
        self.transitions.push(Transition { at, from, to });
        self.state = to;
        self.outages.clear();
    }

    /// Describes a task: `member eu-1, relation bank.accounts`.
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
