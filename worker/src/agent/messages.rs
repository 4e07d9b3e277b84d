//! The messages that the agent receives.

use actix::Message;
use holdfast_proto::{CheckAnswer, HoldAnswer, Lease, LeaseReport, v1};
use holdfast_types::{Fault, Timestamp};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Requests the Hello for a new stream. `None` means that this worker wants no more streams.
#[derive(Message)]
#[rtype(result = "Option<v1::Hello>")]
pub(crate) struct GetHello;

/// A leader has accepted this worker.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SessionStart {
    /// The stream's number, which increases with each stream.
    pub(crate) session: u64,
    /// The leader's address.
    pub(crate) leader: String,
    /// The earliest monotonic time at which the Hello was sent.
    pub(crate) hello_sent: Duration,
    pub(crate) welcome: v1::Welcome,
    /// The queue of messages to the leader. Dropping it closes the stream cleanly.
    pub(crate) outbox: mpsc::Sender<v1::WorkerMessage>,
    /// Cuts the stream.
    pub(crate) cut: CancellationToken,
}

/// A message from the leader.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Inbound {
    pub(crate) session: u64,
    pub(crate) body: v1::leader_message::Body,
}

/// A stream has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SessionEnded {
    pub(crate) session: u64,
}

/// The leader has rejected this worker.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Dismissal(pub(crate) Fault);

/// A task's report. It is sent now, or as soon as there is a leader. Dropping `ack` unanswered
/// signals that the task has lost its lease.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SubmitReport {
    pub(crate) report: LeaseReport,
    pub(crate) ack: oneshot::Sender<Ack>,
}

/// The leader's response to a report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Ack {
    /// The report was accepted.
    Accepted {
        /// For a follower, the end of its chain's newest layer.
        newest_layer: Option<Timestamp>,
    },
    /// The report was refused, and the task has lost its lease.
    Refused(Fault),
}

/// A task and all its resources are gone.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TaskGone(pub(crate) Lease);

/// The outcome of an order for a hold.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct HoldDone(pub(crate) HoldAnswer);

/// The outcome of a member check.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CheckDone(pub(crate) CheckAnswer);

/// The outcome of a store check.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct StoreCheckDone(pub(crate) v1::StoreCheckDone);
