//! Errors that readers and the writer share.

use holdfast_types::{ErrorCode, Fault, Hlc};

use crate::engine::Engine;

/// Why a step of a transaction stopped.
pub(crate) enum StepError {
    /// The request was rejected.
    Fault(Fault),
    /// The database failed.
    Engine(redb::Error),
}

/// The result of a step of a transaction.
pub(crate) type StepResult<T> = Result<T, StepError>;

impl From<Fault> for StepError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

macro_rules! engine_errors {
    ($($error:ty),*) => {
        $(impl From<$error> for StepError {
            fn from(error: $error) -> Self {
                Self::Engine(error.into())
            }
        })*
    };
}

engine_errors!(redb::TableError, redb::StorageError, redb::TransactionError);

impl StepError {
    /// Converts the error for callers.
    pub(crate) fn into_fault(self, engine: &Engine) -> Fault {
        match self {
            Self::Fault(fault) => fault,
            Self::Engine(error) => engine.fault(error),
        }
    }
}

/// Rejects a read from before the garbage collection threshold.
pub(crate) fn history_gone(from: Hlc, threshold: Hlc) -> Result<(), Fault> {
    if from >= threshold {
        return Ok(());
    }
    Err(Fault::new(
        ErrorCode::HistoryGone,
        format!(
            "history before {} has been discarded; {} cannot be read any more",
            threshold.wall, from.wall
        ),
    )
    .hint(
        "take a full backup, or one that starts later; a hold keeps history from being discarded",
    ))
}
