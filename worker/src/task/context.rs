//! The state that all stages of one task share.

use actix::Addr;
use holdfast_collection::{CollectionStore, Stall, unless_stalled};
use holdfast_format::{DataKey, Envelope};
use holdfast_node::ClusterKey;
use holdfast_proto::{Grant, Lease, LeaseReportBody, Work};
use holdfast_source::{LoggedSource, Source};
use holdfast_types::{
    ChainKey, ErrorCode, Fault, KeyRange, MemberRecord, Party, RowSum, SealedBytes, SourceKind,
    fail_point,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::activity::Activity;
use super::halt::Halt;
use super::reporter::Reporter;
use super::stage::{Stage, StageHandle};
use crate::agent::{Ack, Agent, Gate};
use crate::bounds::{
    Deadline, LOGGED_DEADLINE, MAX_WORKER_PART_BYTES, MIN_WORKER_PART_BYTES, STOP_DRAIN,
    STORE_DEADLINE,
};
use crate::core::Core;

/// The state that all stages of one task share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct TaskContext {
    pub(crate) shared: Arc<Core>,
    pub(crate) grant: Arc<Grant>,
    pub(crate) agent: Addr<Agent>,
    /// Cancelled to stop the task gracefully.
    pub(crate) stop: CancellationToken,
    /// Cancelled when the task loses its lease.
    pub(crate) abort: CancellationToken,
    /// The worker's gate, which a lone follower keeps open for itself.
    pub(crate) gate: Gate,
    /// Whether the task is a follower that goes on while no coordinator answers.
    pub(crate) is_alone: Arc<AtomicBool>,
    pub(crate) activity: Activity,
    /// Seals this task's span bounds. The ledger compares them, so the key must not change.
    pub(crate) bound_key: ClusterKey,
    /// The sequence number of the last report.
    pub(crate) sequence: Arc<AtomicU64>,
    /// Tracks the task's remaining stages and futures.
    pub(crate) alive: TaskTracker,
    /// Held shared during each write of [`Self::drive`], and exclusively to wait for all of them.
    pub(crate) writing: Arc<tokio::sync::RwLock<()>>,
}

impl TaskContext {
    pub(crate) fn new(shared: Arc<Core>, grant: Grant, agent: Addr<Agent>) -> Self {
        let activity = Activity::new(Arc::clone(&shared.env.clock));
        Self {
            bound_key: shared.config.cluster_key.pinned(),
            gate: shared.gate.derive(),
            is_alone: Arc::default(),
            shared,
            grant: Arc::new(grant),
            agent,
            stop: CancellationToken::new(),
            abort: CancellationToken::new(),
            activity,
            sequence: Arc::default(),
            alive: TaskTracker::new(),
            writing: Arc::default(),
        }
    }

    pub(crate) fn lease(&self) -> Lease {
        self.grant.lease
    }

    /// Starts a stage of this task.
    pub(crate) fn stage<S: Stage>(&self, stage: S) -> StageHandle<S> {
        StageHandle::start(stage, &self.alive)
    }

    pub(crate) fn reporter(&self) -> StageHandle<Reporter> {
        self.stage(Reporter::new(self))
    }

    /// Awaits an operation without side effects. It is abandoned as soon as the task is stopped.
    pub(crate) async fn read<T>(
        &self,
        doing: &str,
        deadline: impl Into<Deadline>,
        reading: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Halt> {
        self.begin(doing)?;
        let deadline = deadline.into();
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(Halt::Stopped),
            outcome = unless_stalled(deadline.limit, reading) => self.in_time(doing, deadline, outcome),
        }
    }

    /// Awaits a write. If the task is stopped, the write gets [`STOP_DRAIN`] to finish before it is
    /// abandoned, because a store may complete an abandoned write.
    pub(crate) async fn write<T>(
        &self,
        doing: &str,
        deadline: impl Into<Deadline>,
        writing: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Halt> {
        self.begin(doing)?;
        let deadline = deadline.into();
        let drained = async {
            self.stop.cancelled().await;
            if !fail_point::is_active("stops-undrained") {
                tokio::time::sleep(STOP_DRAIN).await;
            }
        };
        tokio::select! {
            biased;
            outcome = unless_stalled(deadline.limit, writing) => self.in_time(doing, deadline, outcome),
            () = drained => Err(Halt::Stopped),
        }
    }

    /// Awaits a long operation that writes occasionally and holds `writing` shared during each
    /// write. If the task is stopped, no new writes start. The operation is abandoned when those in
    /// flight end, or after [`STOP_DRAIN`].
    pub(crate) async fn drive<T>(
        &self,
        doing: &str,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Halt> {
        self.begin(doing)?;
        let stopped = async {
            self.stop.cancelled().await;
            if !fail_point::is_active("stops-undrained") {
                let _ = tokio::time::timeout(STOP_DRAIN, self.writing.write()).await;
            }
        };
        tokio::select! {
            biased;
            outcome = unless_stalled(LOGGED_DEADLINE, work) => self.in_time(doing, LOGGED_DEADLINE.into(), outcome),
            () = stopped => Err(Halt::Stopped),
        }
    }

    /// Converts the outcome of an operation with a deadline.
    fn in_time<T>(
        &self,
        doing: &str,
        deadline: Deadline,
        outcome: Result<Result<T, Fault>, Stall>,
    ) -> Result<T, Halt> {
        match outcome {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(fault)) => Err(Halt::from(fault.context(doing))),
            Err(Stall) => {
                let late = Fault::new(
                    ErrorCode::DeadlineExceeded,
                    format!("{doing} took longer than {} s", deadline.limit.as_secs()),
                );
                Err(Halt::Failed(if deadline.is_of_store {
                    late.blame(Party::Store(self.store()))
                } else {
                    late
                }))
            }
        }
    }

    /// Returns the number of the store that receives the task's data.
    fn store(&self) -> u16 {
        let member = match &self.grant.work {
            Work::Plan { member, .. } | Work::Finish { member, .. } | Work::Revert { member } => {
                *member
            }
            Work::Span(span) => span.member,
        };
        self.grant.spec.store_of(member)
    }

    fn begin(&self, doing: &str) -> Result<(), Halt> {
        if self.stop.is_cancelled() {
            return Err(Halt::Stopped);
        }
        self.gate.check()?;
        self.activity.doing(doing);
        Ok(())
    }

    /// Sends a report and waits for its acknowledgement. The fence is the only deadline, because
    /// nothing may continue without a response.
    pub(crate) async fn report(
        &self,
        reporter: &StageHandle<Reporter>,
        body: LeaseReportBody,
    ) -> Result<(), Halt> {
        match self.submit(reporter, body).await? {
            Ack::Accepted { .. } => Ok(()),
            Ack::Refused(_) => Err(Halt::Dropped),
        }
    }

    /// Like [`Self::report`], and returns the acknowledgement.
    pub(crate) async fn submit(
        &self,
        reporter: &StageHandle<Reporter>,
        body: LeaseReportBody,
    ) -> Result<Ack, Halt> {
        self.activity
            .doing("waiting for a checkpoint to be committed");
        Ok(reporter.process(body).await?)
    }

    /// Reports the end of a restore on a member: with the sum of the restored rows, or with `None`
    /// if the restore was reverted.
    pub(crate) async fn report_done(&self, sum: Option<RowSum>) -> Result<(), Halt> {
        let body = LeaseReportBody::Done {
            rows: sum.unwrap_or_default().rows,
            fingerprint: sum.map(|sum| sum.digest),
        };
        self.report(&self.reporter(), body).await
    }

    /// Returns the job's member at `index`.
    pub(crate) fn member(&self, index: u32) -> Result<&MemberRecord, Fault> {
        let members = self.grant.spec.members();
        members.get(index as usize).copied().ok_or_else(|| {
            Fault::internal(format!(
                "task {} refers to member {index}, which is not in its job",
                self.lease()
            ))
        })
    }

    /// Returns a client for the member at `index`.
    pub(crate) fn source(&self, kind: SourceKind, index: u32) -> Result<Arc<dyn Source>, Fault> {
        self.activity.use_member();
        let member = self.member(index)?;
        self.shared
            .sources
            .member(kind, member)
            .map_err(|fault| fault.context(format_args!("member {}", member.name)))
    }

    /// Returns a client for the log-based member at `index`.
    pub(crate) fn logged(
        &self,
        kind: SourceKind,
        index: u32,
    ) -> Result<Arc<dyn LoggedSource>, Fault> {
        self.activity.use_member();
        let member = self.member(index)?;
        self.shared
            .sources
            .logged(kind, member)
            .map_err(|fault| fault.context(format_args!("member {}", member.name)))
    }

    /// Opens the job's collection.
    pub(crate) async fn collection(&self) -> Result<CollectionStore, Fault> {
        self.framed(self.shared.open_mounted(&self.grant.spec).await?)
    }

    /// Opens the job's collection for writing, at the store that takes a member's data.
    pub(crate) async fn collection_for(&self, member: u32) -> Result<CollectionStore, Halt> {
        let opening = self.open_for(member);
        self.write("opening the collection", STORE_DEADLINE, opening)
            .await
    }

    pub(crate) async fn open_for(&self, member: u32) -> Result<CollectionStore, Fault> {
        let place = &self.member(member)?.locality;
        let store = self.shared.open_mounted(&self.grant.spec).await?;
        self.framed(store.for_locality(place)?)
    }

    /// Adds the chain's key to the store, if the chain is encrypted.
    fn framed(&self, store: CollectionStore) -> Result<CollectionStore, Fault> {
        let key = self.grant.spec.encryption();
        let store = store.with_open_calls(self.activity.store_calls());
        Ok(store.with_envelope(envelope(&self.shared, key)?))
    }

    pub(crate) fn seal(&self, key: &[u8]) -> SealedBytes {
        self.bound_key.seal_bound(key)
    }

    /// Decrypts a key range from its sealed bounds.
    pub(crate) fn open_range(
        &self,
        start: &SealedBytes,
        end: &SealedBytes,
    ) -> Result<KeyRange, Fault> {
        let key = &self.shared.config.cluster_key;
        let open = |bound| {
            key.open_bound(bound)
                .map_err(|fault| fault.blame(Party::Worker))
        };
        Ok(KeyRange {
            start: open(start)?.into(),
            end: open(end)?.into(),
        })
    }
}

/// Returns the envelope for the objects of a job's chain. It uses only the key from the lease,
/// which is sealed with the cluster key.
pub(crate) fn envelope(shared: &Core, key: Option<&ChainKey>) -> Result<Envelope, Fault> {
    let Some(key) = key else {
        return Ok(Envelope::Clear);
    };
    let cluster_key = &shared.config.cluster_key;
    let secret = cluster_key.open_data_key(key.id, &key.sealed);
    let secret = secret.map_err(|fault| fault.blame(Party::Worker))?;
    DataKey::from_slice(&secret).map(Envelope::Sealed)
}

/// Clamps a part size to the range that this worker supports.
pub(crate) fn part_limit(asked: u64) -> u64 {
    asked.clamp(MIN_WORKER_PART_BYTES, MAX_WORKER_PART_BYTES)
}
