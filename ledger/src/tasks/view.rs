//! The public view of tasks.

use holdfast_types::{ByteCount, Epoch, RelationId, SealedBytes, TaskId, Timestamp};

use super::work::Lease;

/// The kind of a task, with its parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskKind {
    /// Describe a member, place the hold, and split the member into spans.
    Plan,
    /// Transfer a span.
    Span {
        /// The relation's id on the member.
        relation: RelationId,
        /// First key, sealed.
        start: SealedBytes,
        /// First key after the span, sealed.
        end: SealedBytes,
        /// Estimated bytes.
        weight: ByteCount,
        /// Everything before this is done; equal to `start` for a fresh span.
        frontier: SealedBytes,
        /// Whether this is a settling span, which runs after all other spans of the job and reports
        /// its member's end.
        settles: bool,
    },
    /// Check and publish a restored member.
    Finish,
    /// Undo a restore on a member.
    Revert,
}

/// A task with the details needed to run it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskView {
    /// The task's id.
    pub id: TaskId,
    /// Index of the member in the job's specification; `None` in a verification.
    pub member: Option<u32>,
    /// The task's kind and parameters.
    pub kind: TaskKind,
    /// The current epoch; zero if it was never leased.
    pub epoch: Epoch,
    /// The lease, while there is one.
    pub lease: Option<Lease>,
    /// Failures since it last made progress.
    pub attempts: u32,
    /// The time of its last progress, or else of its first lease.
    pub moved_at: Timestamp,
}

/// A task that waits for a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadyTask {
    /// The task's id.
    pub task: TaskId,
    /// Index of the member in the job's specification; `None` in a verification.
    pub member: Option<u32>,
    /// The relation, if the task is a span.
    pub relation: Option<RelationId>,
    /// The earliest time for a retry, if the task has failed since its last progress.
    pub backoff_until: Option<Timestamp>,
}
