//! Job states and their single transition function.
//!
//! The names and the PAUSE / RESUME / CANCEL matrix are those of CockroachDB's jobs.

use serde::{Deserialize, Serialize};
use std::fmt;

/// What a job does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum JobKind {
    /// Writes a layer.
    Backup,
    /// Writes a layer's rows back into a source.
    Restore,
    /// Reads every object of a layer or chain and compares digests.
    Verify,
    /// Removes chains that are past their retention.
    Expire,
    /// Collects the log of a chain's source between its layers.
    Follow,
    /// Copies chains into another collection.
    Copy,
}

impl JobKind {
    /// Every kind, for tables and tests.
    pub const ALL: [Self; 6] = [
        Self::Backup,
        Self::Restore,
        Self::Verify,
        Self::Expire,
        Self::Follow,
        Self::Copy,
    ];

    /// Whether its tasks use the workers' slots. A follower never ends, and a copy may wait long for
    /// a store that no other job needs.
    #[must_use]
    pub fn uses_slots(self) -> bool {
        !matches!(self, Self::Follow | Self::Copy)
    }
}

impl fmt::Display for JobKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Backup => "BACKUP",
            Self::Restore => "RESTORE",
            Self::Verify => "VERIFY",
            Self::Expire => "EXPIRE",
            Self::Follow => "FOLLOW",
            Self::Copy => "COPY",
        })
    }
}

/// The state of a job. All states are durable, and only replicated commands set them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum JobState {
    /// Set at submission. No worker has been given a task yet.
    Pending,
    /// Set when the leader starts the job.
    Running,
    /// Set by an operator. Workers still hold leases and are being stopped.
    PauseRequested,
    /// Set when the last lease is gone. No worker reads or writes for the job. It keeps its holds.
    Paused,
    /// Set by an operator. Workers still hold leases and are being stopped.
    CancelRequested,
    /// Set when a failed or cancelled job's last lease is gone. Its effects are being undone.
    Reverting,
    /// Terminal: the work is done and durable.
    Succeeded,
    /// Terminal: the job hit a permanent error, and its effects are undone.
    Failed,
    /// Terminal: an operator cancelled the job, and its effects are undone.
    Canceled,
    /// Terminal: undoing hit a permanent error. The job needs manual attention.
    RevertFailed,
}

/// The phase of a running job, shown as its running status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// Members place holds, describe their contents, and split them into spans.
    Planning,
    /// Spans are read and written.
    Transferring,
    /// A backup writes its manifest. A restore checks and publishes its tables.
    Finishing,
}

/// An operator's command for a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ControlVerb {
    /// Stop and keep the progress.
    Pause,
    /// Continue from where the job stopped.
    Resume,
    /// Stop, and undo.
    Cancel,
}

/// An event that can change a job's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum JobEvent {
    /// The leader starts the job.
    Start,
    /// An operator's request.
    Control(ControlVerb),
    /// The last lease of the job is gone.
    Quiesced,
    /// All work is done and durable.
    Complete,
    /// A permanent error.
    Fail,
    /// Everything is undone, after a failure or a cancellation (`canceled`).
    Reverted {
        /// Whether an operator had cancelled the job.
        canceled: bool,
    },
    /// Undoing hit a permanent error.
    RevertFail,
}

/// The result of a legal event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventOutcome {
    /// The job moves to this state.
    Move(JobState),
    /// The job is already in the requested state. The event succeeds without a change.
    NoOp,
}

/// An event that a state does not allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.text())]
pub struct IllegalTransition {
    /// The state.
    pub state: JobState,
    /// The event.
    pub event: JobEvent,
}

impl IllegalTransition {
    fn text(&self) -> String {
        let state = self.state;
        match self.event {
            JobEvent::Control(ControlVerb::Pause) => {
                format!("cannot pause a job in state {state}")
            }
            JobEvent::Control(ControlVerb::Resume) => {
                format!("cannot resume a job in state {state}")
            }
            JobEvent::Control(ControlVerb::Cancel) => {
                format!("cannot cancel a job in state {state}")
            }
            event => format!("a job in state {state} does not allow {event:?}"),
        }
    }
}

impl JobState {
    /// Every state, for tables and tests.
    pub const ALL: [Self; 10] = [
        Self::Pending,
        Self::Running,
        Self::PauseRequested,
        Self::Paused,
        Self::CancelRequested,
        Self::Reverting,
        Self::Succeeded,
        Self::Failed,
        Self::Canceled,
        Self::RevertFailed,
    ];

    /// Returns whether the state is final.
    #[must_use]
    pub fn is_terminal(self) -> bool {
        matches!(
            self,
            Self::Succeeded | Self::Failed | Self::Canceled | Self::RevertFailed
        )
    }

    /// Returns whether workers may hold or be given leases for the job's forward work.
    #[must_use]
    pub fn may_dispatch(self) -> bool {
        matches!(self, Self::Running | Self::Reverting)
    }

    /// Applies an event. This is the only transition function.
    ///
    /// `cannot_succeed` means that the job already has a final error or was cancelled. Pausing such
    /// a job suspends its revert, and resuming it continues the revert.
    ///
    /// # Errors
    /// [`IllegalTransition`] if the state does not allow the event.
    pub fn next(
        self,
        event: JobEvent,
        cannot_succeed: bool,
    ) -> Result<EventOutcome, IllegalTransition> {
        use ControlVerb::{Cancel, Pause, Resume};
        use JobEvent::{Complete, Control, Fail, Quiesced, RevertFail, Reverted, Start};
        let event_outcome = match (self, event) {
            (Self::Pending, Start) => EventOutcome::Move(Self::Running),

            (Self::Pending | Self::Running | Self::Reverting, Control(Pause)) => {
                EventOutcome::Move(Self::PauseRequested)
            }
            (Self::Paused | Self::PauseRequested, Control(Pause)) => EventOutcome::NoOp,

            (Self::Paused, Control(Resume)) if cannot_succeed => {
                EventOutcome::Move(Self::Reverting)
            }
            (Self::Paused, Control(Resume)) => EventOutcome::Move(Self::Running),
            (Self::Running | Self::Reverting, Control(Resume)) => EventOutcome::NoOp,

            (Self::Pending | Self::Running, Control(Cancel)) => {
                EventOutcome::Move(Self::CancelRequested)
            }
            (Self::Paused, Control(Cancel)) if !cannot_succeed => {
                EventOutcome::Move(Self::CancelRequested)
            }
            (Self::Canceled | Self::CancelRequested, Control(Cancel)) => EventOutcome::NoOp,

            (Self::PauseRequested, Quiesced) => EventOutcome::Move(Self::Paused),
            (Self::CancelRequested, Quiesced) => EventOutcome::Move(Self::Reverting),

            (Self::Running, Complete) => EventOutcome::Move(Self::Succeeded),
            // The manifest write was in flight when the pause was requested.
            (Self::PauseRequested | Self::Paused, Complete) if !cannot_succeed => {
                EventOutcome::Move(Self::Succeeded)
            }
            // The same command revokes a failing job's leases, so it reverts immediately.
            (Self::Pending | Self::Running | Self::PauseRequested, Fail) if !cannot_succeed => {
                EventOutcome::Move(Self::Reverting)
            }
            (Self::Reverting, Reverted { canceled: false }) => EventOutcome::Move(Self::Failed),
            (Self::Reverting, Reverted { canceled: true }) => EventOutcome::Move(Self::Canceled),
            (Self::Reverting, RevertFail) => EventOutcome::Move(Self::RevertFailed),
            (state, event) => return Err(IllegalTransition { state, event }),
        };
        Ok(event_outcome)
    }

    /// Returns the name in CockroachDB's spelling, such as `pause-requested`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Running => "running",
            Self::PauseRequested => "pause-requested",
            Self::Paused => "paused",
            Self::CancelRequested => "cancel-requested",
            Self::Reverting => "reverting",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Canceled => "canceled",
            Self::RevertFailed => "revert-failed",
        }
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Planning => "planning",
            Self::Transferring => "transferring",
            Self::Finishing => "finishing",
        })
    }
}
