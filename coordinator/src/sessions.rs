//! The workers' streams on the current leader.
//!
//! # Concurrency
//! One lock, held only for map look-ups. Messages to a worker go through a bounded outbox. A worker
//! that does not drain it is disconnected and may reconnect, because waiting for it would block all
//! others.

use holdfast_proto::v1;
use holdfast_types::{Epoch, Incarnation, TaskId, WorkerId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// The capacity of one worker's outbox. A leader sends at most a grant, a stop and an
/// acknowledgement per slot at once, so a worker with this many unread messages has stopped
/// reading.
pub(crate) const OUTBOX_CAPACITY: usize = 4096;

/// The maximum number of activities that are kept from one heartbeat. No worker has more slots.
const MAX_ACTIVITIES: usize = 1024;

/// The sending end of a worker's stream.
pub(crate) type Outbox = mpsc::Sender<Result<v1::LeaderMessage, Status>>;

/// Identifies one stream of a worker. A worker that reconnects gets a new id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionId(u64);

/// A task's activity, as its worker last reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Activity {
    /// A human-readable description, such as "uploading".
    pub(crate) doing: String,
    /// The milliseconds since the task last made progress.
    pub(crate) idle_ms: u64,
    /// The progress through a phase of many steps.
    pub(crate) step: Option<v1::TaskStep>,
    pub(crate) standby: Option<v1::StandbyStatus>,
    /// The open call that has waited longest for a store.
    pub(crate) store_wait: Option<v1::StoreWait>,
    /// Whether the task works on its member.
    pub(crate) uses_member: bool,
}

/// One worker's open stream.
#[derive(Debug)]
struct WorkerSession {
    id: SessionId,
    incarnation: Incarnation,
    outbox: Outbox,
    closed: CancellationToken,
    /// The worker's key file and its tasks that seal with a former key, as of its last heartbeat.
    keys: (Option<v1::KeyFile>, Vec<v1::TaskKey>),
}

#[derive(Debug, Default)]
struct Workers {
    opened: u64,
    open: BTreeMap<WorkerId, WorkerSession>,
    /// The time of each process's last message, on this node's monotonic clock. It outlives the
    /// stream, because a worker may reconnect.
    heard: BTreeMap<(WorkerId, Incarnation), Duration>,
    activities: BTreeMap<WorkerId, BTreeMap<(TaskId, Epoch), Activity>>,
}

/// The streams of all workers.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<Workers>);

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, Workers> {
        self.0.lock()
    }

    /// Registers a worker's stream, and closes any older one of the same worker. The token is
    /// cancelled when this side closes the session.
    pub(crate) fn open(
        &self,
        worker: &WorkerId,
        incarnation: Incarnation,
        outbox: Outbox,
        now: Duration,
    ) -> (SessionId, CancellationToken) {
        let mut workers = self.lock();
        workers.opened += 1;
        let id = SessionId(workers.opened);
        let closed = CancellationToken::new();
        let session = WorkerSession {
            id,
            incarnation,
            outbox,
            closed: closed.clone(),
            keys: (None, Vec::new()),
        };
        if let Some(older) = workers.open.insert(worker.clone(), session) {
            older.closed.cancel();
        }
        workers.heard.insert((worker.clone(), incarnation), now);
        (id, closed)
    }

    /// Removes a stream that has ended.
    pub(crate) fn close(&self, worker: &WorkerId, id: SessionId) {
        let mut workers = self.lock();
        if workers.open.get(worker).is_some_and(|open| open.id == id) {
            workers.open.remove(worker);
            workers.activities.remove(worker);
        }
    }

    /// Ends every stream with a final message.
    pub(crate) fn close_all(&self, last: impl Fn() -> v1::leader_message::Body) {
        let open = std::mem::take(&mut self.lock().open);
        for session in open.into_values() {
            // A full outbox loses nothing, because the end of the stream has the same meaning.
            let _ = session.outbox.try_send(Ok(v1::LeaderMessage {
                body: Some(last()),
                ..Default::default()
            }));
            session.closed.cancel();
        }
    }

    /// Ends every stream without a message. The workers reconnect and resend their unacknowledged
    /// reports.
    pub(crate) fn cut_all(&self) {
        for session in std::mem::take(&mut self.lock().open).into_values() {
            session.closed.cancel();
        }
    }

    /// Ends a process's stream without a message.
    pub(crate) fn cut(&self, worker: &WorkerId, incarnation: Incarnation) {
        let mut workers = self.lock();
        let open = workers.open.get(worker);
        if open.is_none_or(|open| open.incarnation != incarnation) {
            return;
        }
        if let Some(session) = workers.open.remove(worker) {
            session.closed.cancel();
        }
    }

    /// Puts a message into a worker's outbox. Returns the stream's id, or `None` if the worker has
    /// no stream. A worker whose outbox is full is disconnected.
    pub(crate) fn send(
        &self,
        worker: &WorkerId,
        incarnation: Incarnation,
        body: v1::leader_message::Body,
    ) -> Option<SessionId> {
        let mut workers = self.lock();
        let session = workers
            .open
            .get(worker)
            .filter(|open| open.incarnation == incarnation)?;
        let id = session.id;
        let message = v1::LeaderMessage {
            body: Some(body),
            ..Default::default()
        };
        match session.outbox.try_send(Ok(message)) {
            Ok(()) => Some(id),
            Err(error) => {
                let full = matches!(error, mpsc::error::TrySendError::Full(_));
                if full {
                    tracing::warn!(%worker, "worker is not reading its messages, closing its stream");
                }
                session.closed.cancel();
                workers.open.remove(worker);
                None
            }
        }
    }

    /// Records that a message from the worker has arrived.
    pub(crate) fn heard(&self, worker: &WorkerId, incarnation: Incarnation, now: Duration) {
        let mut workers = self.lock();
        workers.heard.insert((worker.clone(), incarnation), now);
    }

    /// Returns the time of a process's last message in this term.
    pub(crate) fn last_heard(
        &self,
        worker: &WorkerId,
        incarnation: Incarnation,
    ) -> Option<Duration> {
        let workers = self.lock();
        workers.heard.get(&(worker.clone(), incarnation)).copied()
    }

    /// Returns whether a process currently has a stream.
    pub(crate) fn is_open(&self, worker: &WorkerId, incarnation: Incarnation) -> bool {
        self.session_of(worker, incarnation).is_some()
    }

    /// Returns the current stream of a process.
    pub(crate) fn session_of(
        &self,
        worker: &WorkerId,
        incarnation: Incarnation,
    ) -> Option<SessionId> {
        self.lock()
            .open
            .get(worker)
            .filter(|open| open.incarnation == incarnation)
            .map(|open| open.id)
    }

    /// Returns every process that has a stream.
    pub(crate) fn connected(&self) -> BTreeMap<WorkerId, Incarnation> {
        let workers = self.lock();
        workers
            .open
            .iter()
            .map(|(worker, open)| (worker.clone(), open.incarnation))
            .collect()
    }

    /// Forgets the last message time of an expired process.
    pub(crate) fn forget(&self, worker: &WorkerId, incarnation: Incarnation) {
        let mut workers = self.lock();
        workers.heard.remove(&(worker.clone(), incarnation));
    }

    /// Notes the cluster keys that a worker has and uses.
    pub(crate) fn note_keys(
        &self,
        worker: &WorkerId,
        file: Option<v1::KeyFile>,
        tasks: Vec<v1::TaskKey>,
    ) {
        if let Some(session) = self.lock().open.get_mut(worker) {
            session.keys = (file, tasks);
        }
    }

    /// Returns what [`Sessions::note_keys`] noted, if the worker is still connected.
    pub(crate) fn keys_of(&self, worker: &WorkerId) -> (Option<v1::KeyFile>, Vec<v1::TaskKey>) {
        let keys = self.lock().open.get(worker).map(|open| open.keys.clone());
        keys.unwrap_or_default()
    }

    /// Records the activities of a worker's tasks.
    pub(crate) fn note_activities(&self, worker: &WorkerId, reported: Vec<v1::TaskActivity>) {
        let activities = reported
            .into_iter()
            .take(MAX_ACTIVITIES)
            .map(|reported| {
                let task = TaskId {
                    job: holdfast_types::JobId(reported.job),
                    index: reported.task,
                };
                let activity = Activity {
                    doing: reported.doing,
                    idle_ms: reported.idle_ms,
                    step: reported.step,
                    standby: reported.standby,
                    store_wait: reported.store_wait,
                    uses_member: reported.uses_member,
                };
                ((task, Epoch(reported.epoch)), activity)
            })
            .collect();
        self.lock().activities.insert(worker.clone(), activities);
    }

    /// Returns a task's activity at its worker's last heartbeat.
    pub(crate) fn activity(
        &self,
        worker: &WorkerId,
        task: TaskId,
        epoch: Epoch,
    ) -> Option<Activity> {
        let workers = self.lock();
        workers.activities.get(worker)?.get(&(task, epoch)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ack(sequence: u64) -> v1::leader_message::Body {
        v1::leader_message::Body::HeartbeatAck(v1::HeartbeatAck {
            sequence,
            disk_is_full: false,
        })
    }

    fn id(text: &str) -> WorkerId {
        WorkerId::new(text).expect("a legal id")
    }

    #[test]
    fn a_reconnected_worker_replaces_its_older_stream() {
        let sessions = Sessions::default();
        let worker = id("w");
        let life = Incarnation(7);
        let (first, mut first_in) = mpsc::channel(4);
        let (second, mut second_in) = mpsc::channel(4);
        let (old, old_closed) = sessions.open(&worker, life, first, Duration::ZERO);
        let (new, new_closed) = sessions.open(&worker, life, second, Duration::from_secs(1));
        assert!(old_closed.is_cancelled() && !new_closed.is_cancelled());
        // The old stream ends late, and must not close the new one.
        sessions.close(&worker, old);
        assert_eq!(sessions.send(&worker, life, ack(1)), Some(new));
        assert!(first_in.try_recv().is_err() && second_in.try_recv().is_ok());
        assert_eq!(
            sessions.last_heard(&worker, life),
            Some(Duration::from_secs(1))
        );
        assert_eq!(sessions.send(&worker, Incarnation(8), ack(2)), None);
    }

    #[test]
    fn a_worker_that_does_not_read_is_cut_off_but_not_forgotten() {
        let sessions = Sessions::default();
        let worker = id("w");
        let life = Incarnation(7);
        let (outbox, _inbox) = mpsc::channel(2);
        let (_, closed) = sessions.open(&worker, life, outbox, Duration::ZERO);
        assert!(sessions.send(&worker, life, ack(1)).is_some());
        assert!(sessions.send(&worker, life, ack(2)).is_some());
        assert_eq!(sessions.send(&worker, life, ack(3)), None);
        assert!(closed.is_cancelled());
        assert!(!sessions.is_open(&worker, life));
        assert!(sessions.last_heard(&worker, life).is_some());
    }
}
