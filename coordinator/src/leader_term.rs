//! The state that belongs to one leader term, and ends with it.
//!
//! All of it is volatile. A new leader rebuilds it from the ledger and from the workers that
//! connect.

use holdfast_ledger::{Ledger, WorkerRecord};
use holdfast_proto::{CheckReport, HoldAnswer, v1};
use holdfast_types::{
    HoldId, Incarnation, JobId, Locality, MemberName, Opaque, Position, WorkerId,
};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::copy_statuses::CopyStatuses;
use crate::hold_statuses::HoldStatuses;
use crate::losses::alarms::LossAlarms;
use crate::notes::Notes;
use crate::open_exports::Exports;
use crate::plan::{Score, may_run};
use crate::report_queue::ReportQueue;
use crate::run_attempts::RunAttempts;
use crate::server_clocks::ServerClocks;
use crate::sessions::Sessions;
use crate::spec_cache::SpecCache;
use crate::worker_backoffs::WorkerBackoffs;
use crate::worker_requests::outstanding::Questions;

/// A worker's response to a request to release a hold.
pub(crate) type HoldOutcome = Result<(), holdfast_types::Fault>;

/// A worker's response to a check of a member or of a hold on it.
pub(crate) type CheckOutcome = Result<CheckReport, holdfast_types::Fault>;

/// A worker's response to a store check.
pub(crate) type StoreCheckOutcome = Result<v1::StoreCheckDone, holdfast_types::Fault>;

/// Identifies a request to a worker: the hold, the member, and the position to advance to.
type HoldRequestKey = (HoldId, MemberName, Option<Position>);

/// The volatile state of one leader term.
#[derive(Debug)]
pub(crate) struct LeaderTerm {
    /// The raft term.
    pub(crate) number: u64,
    /// The start of the term on the monotonic clock. A worker that has been silent since then gets
    /// a full lease duration from this time.
    pub(crate) began: Duration,
    /// The workers' streams.
    pub(crate) sessions: Sessions,
    /// Rates and errors.
    pub(crate) notes: Notes,
    /// Encoded job specifications.
    pub(crate) specs: SpecCache,
    /// Cancelled when the term ends.
    pub(crate) over: CancellationToken,
    /// The outstanding member checks.
    pub(crate) checks: Questions<CheckOutcome>,
    /// The outstanding store checks.
    pub(crate) store_checks: Questions<StoreCheckOutcome>,
    /// The status of holds.
    pub(crate) hold_statuses: HoldStatuses,
    /// How current the schedules' second collections are.
    pub(crate) copies: CopyStatuses,
    pub(crate) losses: LossAlarms,
    pub(crate) run_attempts: RunAttempts,
    pub(crate) server_clocks: ServerClocks,
    pub(crate) exports: Exports,
    /// The workers in backoff, whose tasks should go to others.
    pub(crate) worker_backoffs: WorkerBackoffs,
    cluster_keys: Mutex<Option<v1::ClusterKeys>>,
    holds: Mutex<BTreeMap<HoldRequestKey, oneshot::Sender<HoldOutcome>>>,
    committing: Mutex<BTreeSet<JobId>>,
}

impl LeaderTerm {
    pub(crate) fn new(number: u64, began: Duration) -> Self {
        Self {
            number,
            began,
            sessions: Sessions::default(),
            notes: Notes::default(),
            specs: SpecCache::default(),
            over: CancellationToken::new(),
            checks: Questions::default(),
            store_checks: Questions::default(),
            hold_statuses: HoldStatuses::default(),
            copies: CopyStatuses::default(),
            losses: LossAlarms::default(),
            run_attempts: RunAttempts::default(),
            server_clocks: ServerClocks::default(),
            exports: Exports::default(),
            worker_backoffs: WorkerBackoffs::default(),
            cluster_keys: Mutex::default(),
            holds: Mutex::default(),
            committing: Mutex::default(),
        }
    }

    /// The last report of the key watch.
    pub(crate) fn cluster_keys(&self) -> Option<v1::ClusterKeys> {
        self.cluster_keys.lock().clone()
    }

    pub(crate) fn set_cluster_keys(&self, report: v1::ClusterKeys) {
        *self.cluster_keys.lock() = Some(report);
    }

    /// Returns the best connected worker for a member.
    pub(crate) fn nearest(
        &self,
        ledger: &Ledger,
        place: &Locality,
    ) -> Option<(WorkerId, Incarnation)> {
        self.nearest_by(ledger, place, |worker| {
            worker.slots.saturating_sub(worker.free_slots())
        })
    }

    /// Like [`Self::nearest`], with another count of each worker's busy slots.
    pub(crate) fn nearest_by(
        &self,
        ledger: &Ledger,
        place: &Locality,
        busy: fn(&WorkerRecord) -> u32,
    ) -> Option<(WorkerId, Incarnation)> {
        let connected = self.sessions.connected();
        ledger
            .workers()
            .filter(|worker| connected.get(&worker.id) == Some(&worker.incarnation))
            .filter(|worker| may_run(&worker.locality, place, &Locality::default()))
            .min_by_key(|worker| {
                Score::new(
                    &worker.id,
                    &worker.locality,
                    busy(worker),
                    worker.slots,
                    place,
                )
            })
            .map(|worker| (worker.id.clone(), worker.incarnation))
    }

    /// Registers a wait for a worker's response about a hold. A second wait for the same request
    /// replaces the first.
    pub(crate) fn await_hold(
        &self,
        hold: HoldId,
        member: MemberName,
        advance_to: Option<Position>,
    ) -> oneshot::Receiver<HoldOutcome> {
        let (sender, receiver) = oneshot::channel();
        self.holds.lock().insert((hold, member, advance_to), sender);
        receiver
    }

    /// Delivers a worker's response about a hold.
    pub(crate) fn answer_hold(&self, answer: HoldAnswer) {
        let question = (answer.hold, answer.member, answer.advance_to);
        if let Some(waiting) = self.holds.lock().remove(&question) {
            // If the waiter is gone, the effect is retried. Releasing or advancing a hold is
            // idempotent.
            let _ = waiting.send(answer.outcome);
        }
    }

    /// Marks a layer as being committed by this leader until the guard is dropped. Returns `None`
    /// if it is already marked.
    pub(crate) fn commit_guard(self: &Arc<Self>, job: JobId) -> Option<CommitGuard> {
        self.committing.lock().insert(job).then(|| CommitGuard {
            term: Arc::clone(self),
            job,
        })
    }
}

/// A guard that ensures that a job's layer is not committed and swept at the same time.
#[derive(Debug)]
pub(crate) struct CommitGuard {
    term: Arc<LeaderTerm>,
    job: JobId,
}

impl Drop for CommitGuard {
    fn drop(&mut self) {
        self.term.committing.lock().remove(&self.job);
    }
}

/// A leader term with its queue of reports, as sessions and views need it.
#[derive(Debug, Clone)]
pub(crate) struct TermHandle {
    pub(crate) term: Arc<LeaderTerm>,
    pub(crate) reports: ReportQueue,
}

/// Holds the leader term while this node leads.
#[derive(Debug, Default)]
pub(crate) struct CurrentTerm(Opaque<RwLock<Option<TermHandle>>>);

impl CurrentTerm {
    /// Returns the current term, if this node leads and has started it.
    pub(crate) fn handle(&self) -> Option<TermHandle> {
        self.0
            .read()
            .clone()
            .filter(|present| !present.term.over.is_cancelled())
    }

    pub(crate) fn set(&self, present: TermHandle) {
        *self.0.write() = Some(present);
    }

    pub(crate) fn clear(&self) {
        *self.0.write() = None;
    }
}
