//! The agent's state and its timer-driven work.

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, WrapFuture};
use bytes::Bytes;
use holdfast_proto::v1::worker_message::Body;
use holdfast_proto::{Lease, LeaseReport, LeaseReportBody, to_json, v1};
use holdfast_types::{ClusterId, ErrorCode, Fault};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{info, warn};

use super::fence::LeaseClock;
use super::link::LeaderLink;
use super::messages::{Ack, Dismissal, GetHello, SessionEnded, SubmitReport, TaskGone};
use crate::bounds::{
    ACTIVITIES, CHECKS, FOLLOWERS, GOODBYE_LINGER, HOLD_ORDERS, SHUTDOWN_GRACE, SILENT_HEARTBEATS,
    TASKS_PER_SLOT, TICK,
};
use crate::core::Core;
use crate::task::TaskHandle;

/// The sequence number of a report about a lease that this worker does not hold.
const UNHELD: u64 = u64::MAX;

/// A stream to a leader that has accepted this worker.
pub(super) struct LeaderSession {
    pub(super) id: u64,
    pub(super) outbox: mpsc::Sender<v1::WorkerMessage>,
    pub(super) cut: CancellationToken,
    pub(super) heartbeat: Duration,
    pub(super) last_sent: Option<Duration>,
    pub(super) last_heard: Duration,
    /// Whether the leader can commit nothing, because its disk is full.
    pub(super) is_full: bool,
}

/// A report that the leader has not acknowledged.
pub(super) struct PendingReport {
    pub(super) report: LeaseReport,
    pub(super) ack: oneshot::Sender<Ack>,
}

/// A lease this worker holds.
pub(super) struct HeldLease {
    pub(super) task: TaskHandle,
    pub(super) pending: Option<PendingReport>,
    /// A final report that arrived while another was unacknowledged, because the task's reporter
    /// had died.
    pub(super) queued: Option<PendingReport>,
    /// Whether the leader lets this follower go on while no coordinator answers.
    pub(super) may_go_on_alone: bool,
    /// The digest of the addresses, secrets and limits that the task has.
    pub(super) access_digest: Bytes,
}

impl HeldLease {
    fn outlasts_coordinators(&self) -> bool {
        self.may_go_on_alone && !self.task.is_stopping()
    }

    /// Lets a follower go on without the commit of its report. Its next report covers the same log.
    fn waive_report(&mut self) {
        let is_of_log = |pending: &mut PendingReport| {
            matches!(pending.report.body, LeaseReportBody::Collected(_))
        };
        if let Some(pending) = self.pending.take_if(is_of_log) {
            // If the receiver is gone, the result is not needed.
            let _ = pending.ack.send(Ack::Accepted { newest_layer: None });
            self.pending = self.queued.take();
        }
    }
}

/// The actor that holds a worker's leases and its session with the leader.
pub(crate) struct Agent {
    pub(super) shared: Arc<Core>,
    pub(super) leases: LeaseClock,
    pub(super) cluster: Option<ClusterId>,
    pub(super) session: Option<LeaderSession>,
    pub(super) held: BTreeMap<Lease, HeldLease>,
    /// Tasks that have lost their lease but still exist, each with the report to send once it is
    /// gone.
    dying: BTreeMap<Lease, Option<LeaseReportBody>>,
    /// Leases named in the last Hello.
    pub(super) introduced: BTreeSet<Lease>,
    /// One permit per task that may exist, with or without a lease. A task returns its permit when
    /// it ends.
    pub(super) tasks: Arc<Semaphore>,
    pub(super) hold_orders: Arc<Semaphore>,
    pub(super) checks: Arc<Semaphore>,
    most_tasks: usize,
    last_tick: Duration,
    leaving_until: Option<Duration>,
    has_left: bool,
    /// Ends the link when the agent is dropped.
    _link: Option<DropGuard>,
}

impl Agent {
    pub(crate) fn new(shared: Arc<Core>) -> Self {
        let most_tasks = shared.config.slots as usize * TASKS_PER_SLOT + FOLLOWERS;
        Self {
            cluster: shared.config.cluster,
            shared,
            leases: LeaseClock::default(),
            session: None,
            held: BTreeMap::new(),
            dying: BTreeMap::new(),
            introduced: BTreeSet::new(),
            tasks: Arc::new(Semaphore::new(most_tasks)),
            hold_orders: Arc::new(Semaphore::new(HOLD_ORDERS)),
            checks: Arc::new(Semaphore::new(CHECKS)),
            most_tasks,
            last_tick: Duration::ZERO,
            leaving_until: None,
            has_left: false,
            _link: None,
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.shared.env.clock.monotonic()
    }

    /// Sends a message to the leader. It is lost if there is no stream or the stream is backed up.
    /// Everything important is resent after the next Welcome.
    pub(super) fn send(&mut self, body: Body) {
        let Some(session) = &self.session else { return };
        let message = v1::WorkerMessage { body: Some(body) };
        if session.outbox.try_send(message).is_err() {
            warn!("the leader is not reading this worker's messages, closing the stream");
            self.cut_session();
        }
    }

    /// Encodes the logins that the leader has not been told. If the message is lost, the next login repeats it.
    pub(super) fn take_logins(&self) -> Bytes {
        let logins = self.shared.sources.take_logins();
        if logins.is_empty() {
            return Bytes::new();
        }
        to_json(&logins)
    }

    pub(super) fn cut_session(&mut self) {
        if let Some(session) = self.session.take() {
            session.cut.cancel();
        }
        self.shared.stats.update().leader = None;
    }

    /// Drops a lease and stops its task immediately. `final_report`, if any, is sent to the leader
    /// once the task is completely gone.
    pub(super) fn drop_lease(&mut self, lease: Lease, final_report: Option<LeaseReportBody>) {
        if self.held.remove(&lease).is_some() {
            self.dying.insert(lease, final_report);
            let mut stats = self.shared.stats.update();
            stats.lost += 1;
            stats.leases = self.held.len();
        }
    }

    /// Drops the leases whose tasks cannot go on without coordinators.
    fn drop_dependent_leases(&mut self) {
        let dependent = self
            .held
            .iter()
            .filter(|(_, held)| !held.outlasts_coordinators());
        let leases: Vec<Lease> = dependent.map(|(lease, _)| *lease).collect();
        for lease in leases {
            self.drop_lease(lease, None);
        }
    }

    fn drop_all(&mut self) {
        while let Some((lease, _)) = self.held.first_key_value() {
            let lease = *lease;
            self.drop_lease(lease, None);
        }
    }

    /// Reports to the leader that this worker does not hold a lease. If its task still exists, the
    /// report waits until it is gone.
    pub(super) fn release_unheld(&mut self, lease: Lease) {
        match self.dying.get_mut(&lease) {
            Some(final_report) => {
                final_report.get_or_insert(LeaseReportBody::Released);
            }
            None => self.report_unheld(lease, LeaseReportBody::Released),
        }
    }

    /// Reports on a lease that this worker does not hold, without awaiting an acknowledgement. The
    /// leader asks again if necessary.
    pub(super) fn report_unheld(&mut self, lease: Lease, body: LeaseReportBody) {
        let report = LeaseReport {
            lease,
            sequence: UNHELD,
            body,
        };
        self.send(Body::Report(v1::TaskReport::from(&report)));
    }

    /// Cleans up tasks that ended without a final report, so that their leases do not appear alive.
    fn reap_ended_tasks(&mut self) {
        let dead: Vec<Lease> = self
            .held
            .iter()
            .filter(|(_, held)| !held.task.is_alive())
            .map(|(lease, _)| *lease)
            .collect();
        for lease in dead {
            self.reap_task(lease);
        }
    }

    /// Cleans up after a task that is completely gone.
    fn reap_task(&mut self, lease: Lease) {
        if self.held.contains_key(&lease) {
            warn!(%lease, "task ended without a report");
            self.drop_lease(lease, Some(LeaseReportBody::Released));
        }
        if let Some(final_report) = self.dying.remove(&lease).flatten() {
            self.report_unheld(lease, final_report);
        }
    }

    pub(super) fn refresh_gate(&self) {
        self.shared.gate.set(self.leases.deadline());
    }

    fn tick(&mut self, context: &mut Context<Self>) {
        let now = self.now();
        if self.leases.is_past(now) {
            self.fence();
        }
        if self.shared.lifecycle.leaving.is_cancelled() && !self.has_left {
            self.leave(now, context);
        }
        self.reap_ended_tasks();
        self.keep_session(now);
        self.attend_lone_followers();
    }

    /// Returns whether no leader would commit a report.
    fn lacks_ledger(&self) -> bool {
        self.session.as_ref().is_none_or(|session| session.is_full)
    }

    fn attend_lone_followers(&mut self) {
        let lacks_ledger = self.lacks_ledger();
        for held in self.held.values_mut() {
            let is_alone = lacks_ledger && held.outlasts_coordinators();
            held.task.set_alone(is_alone);
            if is_alone {
                held.waive_report();
            }
        }
    }

    /// Stops all tasks but the followers, because no leader has responded for a whole lease period.
    fn fence(&mut self) {
        if !self.held.is_empty() {
            warn!(
                leases = self.held.len(),
                "no message from a leader for a full lease period, stopping all tasks but the followers"
            );
            self.shared.stats.update().fenced += 1;
        }
        self.leases.fenced();
        self.refresh_gate();
        self.drop_dependent_leases();
        self.cut_session();
    }

    fn keep_session(&mut self, now: Duration) {
        let since_tick = now.saturating_sub(std::mem::replace(&mut self.last_tick, now));
        let Some(session) = &mut self.session else {
            return;
        };
        if since_tick > session.heartbeat {
            // This process was stalled, so the leader's messages from that time are still unread.
            session.last_heard = now;
        }
        if now.saturating_sub(session.last_heard) > session.heartbeat * SILENT_HEARTBEATS {
            warn!("the leader is silent, looking for another one");
            self.cut_session();
            return;
        }
        let due = session
            .last_sent
            .is_none_or(|sent| now.saturating_sub(sent) >= session.heartbeat);
        if due {
            session.last_sent = Some(now);
            let key_file = self.key_file();
            let task_keys = self.held.iter().filter_map(|(lease, held)| {
                Some(v1::TaskKey {
                    job: lease.task.job.0,
                    key: held.task.key.clone()?,
                })
            });
            let is_former = |task: &v1::TaskKey| Some(&task.key) != key_file.keys.first();
            let heartbeat = v1::Heartbeat {
                task_keys: task_keys.filter(is_former).collect(),
                key_file: Some(key_file),
                logins: self.take_logins(),
                sequence: self.leases.sending(now),
                activities: self
                    .held
                    .iter()
                    .take(ACTIVITIES)
                    .map(|(lease, held)| held.task.activity().to_wire(*lease))
                    .collect(),
            };
            self.send(Body::Heartbeat(heartbeat));
        }
    }

    fn key_file(&self) -> v1::KeyFile {
        let file = self.shared.config.cluster_key.file();
        v1::KeyFile {
            revision: file.revision(),
            keys: file.trusted_ids(),
        }
    }

    /// Releases all leases, then sends Goodbye.
    fn leave(&mut self, now: Duration, context: &mut Context<Self>) {
        let until = match self.leaving_until {
            Some(until) => until,
            None => {
                info!(leases = self.held.len(), "shutting down");
                for held in self.held.values() {
                    held.task.stop();
                }
                if self.leases.deadline().is_none() {
                    // No leader would take the leases of the lone followers back.
                    self.drop_all();
                }
                let until = now.saturating_add(SHUTDOWN_GRACE);
                self.leaving_until = Some(until);
                until
            }
        };
        let quiet = self.held.is_empty() && self.tasks.available_permits() == self.most_tasks;
        if !quiet && now < until {
            return;
        }
        if quiet {
            // Dropping the outbox afterwards closes the stream cleanly.
            self.send(Body::Goodbye(v1::Goodbye {}));
        } else {
            warn!(
                leases = self.held.len(),
                "shutting down with leases that were not returned"
            );
        }
        self.shared.gate.set(None);
        self.drop_all();
        let session = self.session.take();
        let wait = match &session {
            Some(_) if quiet => GOODBYE_LINGER,
            _ => Duration::ZERO,
        };
        let cut = session.map(|session| session.cut);
        self.has_left = true;
        context.run_later(wait, move |agent, _| {
            if let Some(cut) = cut {
                cut.cancel();
            }
            agent.finish_leaving();
        });
    }

    fn finish_leaving(&self) {
        self.shared.lifecycle.end(Ok(()));
        self.shared.lifecycle.over.cancel();
    }

    /// Ends the worker permanently with an error.
    pub(super) fn end(&mut self, fault: Fault) {
        self.shared.gate.set(None);
        self.drop_all();
        self.cut_session();
        self.shared.lifecycle.end(Err(fault));
        self.shared.lifecycle.over.cancel();
    }
}

impl Actor for Agent {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        if self.shared.lifecycle.over.is_cancelled() {
            return;
        }
        self.shared.gate.set(None);
        let over = self.shared.lifecycle.over.child_token();
        let link = LeaderLink::new(Arc::clone(&self.shared), context.address()).run();
        self._link = Some(over.clone().drop_guard());
        tokio::task::spawn_local(async move {
            tokio::select! {
                biased;
                () = over.cancelled() => {}
                () = link => {}
            }
        });
        context.run_interval(TICK, |agent, context| {
            if !agent.shared.lifecycle.over.is_cancelled() {
                agent.tick(context);
            }
        });
        // Start to leave at once, because a command without a cluster waits for this. Without a
        // session, wait for the next tick: a Welcome may be in flight, and needs a Goodbye.
        let leaving = self.shared.lifecycle.leaving.clone().cancelled_owned();
        let leaving = leaving.into_actor(self);
        context.spawn(leaving.map(|(), agent, context: &mut Context<Self>| {
            if !agent.shared.lifecycle.over.is_cancelled() && agent.session.is_some() {
                agent.leave(agent.now(), context);
            }
        }));
    }
}

impl Handler<GetHello> for Agent {
    type Result = actix::MessageResult<GetHello>;

    fn handle(&mut self, _: GetHello, _: &mut Self::Context) -> Self::Result {
        if self.has_left {
            // If a leader accepted this worker again, it would lease it tasks and count them as
            // lost when the process exits.
            return actix::MessageResult(None);
        }
        self.introduced = self.held.keys().copied().collect();
        let config = &self.shared.config;
        actix::MessageResult(Some(v1::Hello {
            worker: config.id.to_string(),
            incarnation: self.shared.incarnation.0,
            locality: config.locality.to_string(),
            slots: config.slots,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: self
                .cluster
                .map(|cluster| cluster.0.to_vec().into())
                .unwrap_or_default(),
            held: self
                .introduced
                .iter()
                .map(|lease| v1::HeldLease::from(*lease))
                .collect(),
            key_check: config.cluster_key.check_value().into(),
            key_file: Some(self.key_file()),
        }))
    }
}

impl Handler<SessionEnded> for Agent {
    type Result = ();

    fn handle(&mut self, ended: SessionEnded, _: &mut Self::Context) {
        if self.has_left {
            // The leader has read the Goodbye.
            return self.finish_leaving();
        }
        if self
            .session
            .as_ref()
            .is_some_and(|session| session.id == ended.session)
        {
            self.cut_session();
        }
    }
}

impl Handler<Dismissal> for Agent {
    type Result = ();

    fn handle(&mut self, Dismissal(fault): Dismissal, _: &mut Self::Context) {
        if !fault.is_retryable() {
            self.end(fault);
        }
    }
}

impl Handler<SubmitReport> for Agent {
    type Result = ();

    fn handle(&mut self, submitted: SubmitReport, _: &mut Self::Context) {
        let SubmitReport { report, ack } = submitted;
        // A report without a lease is void. Dropping `ack` signals that.
        let Some(held) = self.held.get_mut(&report.lease) else {
            return;
        };
        let pending = PendingReport { report, ack };
        if held.pending.is_some() {
            held.queued = Some(pending);
            return;
        }
        let lease = pending.report.lease;
        held.pending = Some(pending);
        if self.lacks_ledger() {
            self.attend_lone_followers();
        }
        // A waived report is not sent, because it would only fill the leader's queue.
        if let Some(pending) = self.held.get(&lease).and_then(|held| held.pending.as_ref()) {
            let wire = v1::TaskReport::from(&pending.report);
            self.send(Body::Report(wire));
        }
    }
}

impl Handler<TaskGone> for Agent {
    type Result = ();

    fn handle(&mut self, TaskGone(lease): TaskGone, _: &mut Self::Context) {
        self.reap_task(lease);
    }
}

/// Returns the error for a leader from another cluster.
pub(super) fn wrong_cluster(mine: ClusterId, theirs: ClusterId) -> Fault {
    Fault::new(
        ErrorCode::WrongCluster,
        format!(
            "this worker belongs to cluster {mine}, but the leader belongs to cluster {theirs}"
        ),
    )
    .hint("check the coordinator addresses that the worker was started with")
}
