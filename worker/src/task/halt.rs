//! The reasons why a task ends early.

use holdfast_types::{ErrorCode, Fault};

/// The reason why a task ends early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Halt {
    /// The task was stopped or the fence closed. The lease is released.
    Stopped,
    /// The lease is gone, so nothing is reported.
    Dropped,
    /// An error, which is reported to the leader.
    Failed(Fault),
}

impl From<Fault> for Halt {
    fn from(fault: Fault) -> Self {
        // Within a worker, only the fence produces this code.
        if fault.code == ErrorCode::StaleEpoch {
            Self::Stopped
        } else {
            Self::Failed(fault)
        }
    }
}
