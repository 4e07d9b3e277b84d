//! The external actions that the leader must perform. Effects are idempotent, and all pending ones
//! can be computed from the state ([`crate::Ledger::pending_effects`]), so a change of leader loses
//! nothing.

use holdfast_types::{
    Epoch, HoldId, Incarnation, JobId, LayerPath, MemberName, Position, SourceName, TaskId,
    WorkerId,
};

/// An idempotent action that the leader must perform after a state change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// Propose `StartJob` for a pending job.
    StartJob {
        /// The job to start.
        job: JobId,
    },
    /// Lease the job's ready tasks to workers with free slots. A failed task should back off first
    /// ([`crate::ReadyTask::backoff_until`]). The leader times that, because the ledger has no
    /// clock.
    Dispatch {
        /// The job with ready tasks.
        job: JobId,
    },
    /// Ask a worker to stop a task and return its lease with `Released`. A worker that never
    /// received the grant must also reply `Released`.
    ///
    /// This is also pending for leases that were revoked because their job failed, although their
    /// epoch is no longer current. Reverting, the sweep and the release of holds wait until the
    /// worker reports `Released` or expires, so that no write can race with them.
    StopTask {
        task: TaskId,
        /// The lease's epoch.
        epoch: Epoch,
        /// The worker that holds the lease.
        worker: WorkerId,
        /// The worker's incarnation.
        incarnation: Incarnation,
    },
    /// Write a sealed part of the file list, then propose `PartWritten`.
    WritePart {
        /// The backup job.
        job: JobId,
        /// The part's number.
        part: u32,
    },
    /// Write the manifest (and, for a full, the LATEST pointer), then propose `LayerCommitted`.
    CommitLayer {
        /// The backup job.
        job: JobId,
    },
    /// Have a worker near the member release a hold, then propose `HoldReleased`.
    ReleaseHold {
        /// The hold.
        hold: HoldId,
        source: SourceName,
        member: MemberName,
    },
    /// Release a hold on a member's former server, unless the new address leads to the same server.
    /// Then propose `FormerHoldReleased`.
    ReleaseFormerHold {
        hold: HoldId,
        source: SourceName,
        member: MemberName,
        /// The member's former address.
        address: String,
    },
    /// Have a worker near the member advance the hold to a durable layer of its chain, then propose
    /// `HoldAdvanced`.
    AdvanceHold {
        /// The chain's hold.
        hold: HoldId,
        /// The source.
        source: SourceName,
        member: MemberName,
        /// The chain's newest layer.
        layer: LayerPath,
        /// The layer's end on the member. History up to here may be discarded.
        to: Position,
    },
    /// Propose `BeginExpiry`, and stop if that is refused. Otherwise remove the chain, then propose
    /// `ChainExpired`.
    ExpireChain {
        /// The expiry job.
        job: JobId,
        /// The chain, by the directory of its full.
        chain: String,
    },
    /// Remove a terminal job's objects that no manifest refers to, then propose `JobSwept`. Wait
    /// until this leader's own `CommitLayer` for the job has ended.
    ///
    /// The manifest may exist, if the job was cancelled while it was being written. In that case
    /// propose `LayerCommitted` first, which adds the layer to the catalogue and keeps its objects.
    SweepJob {
        /// The job to sweep.
        job: JobId,
    },
}
