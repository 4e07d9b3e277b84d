//! The ways in which a run can fail.

use std::fmt;
use std::process::ExitCode;

/// The reason that a run failed. Each kind has its own exit code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Something panicked. Exit code 2.
    Crash(String),
    /// An invariant was broken. Exit code 3.
    Safety {
        /// The invariant's id.
        id: &'static str,
        /// The invariant's text.
        holds: &'static str,
        /// The observation that violates it.
        seen: String,
    },
    /// An operation that should have finished did not. Exit code 4.
    Liveness(String),
    /// The simulator itself failed, or received a request that it cannot serve. Exit code 5.
    Harness(String),
}

impl Failure {
    /// Creates a failure for a broken invariant.
    pub(crate) fn safety(id: &'static str, holds: &'static str, seen: impl Into<String>) -> Self {
        Self::Safety {
            id,
            holds,
            seen: seen.into(),
        }
    }

    /// Creates a failure of the simulator itself.
    pub(crate) fn harness(what: impl fmt::Display) -> Self {
        Self::Harness(what.to_string())
    }

    /// Returns the process's exit code.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Crash(_) => 2,
            Self::Safety { .. } => 3,
            Self::Liveness(_) => 4,
            Self::Harness(_) => 5,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash(what) => write!(f, "crash: {what}"),
            Self::Safety { id, holds, seen } => write!(
                f,
                "safety: {id} is violated\n  {id} requires: {holds}\n  observed: {seen}"
            ),
            Self::Liveness(what) => write!(f, "liveness: {what}"),
            Self::Harness(what) => write!(f, "harness: {what}"),
        }
    }
}

impl From<Failure> for ExitCode {
    fn from(failure: Failure) -> Self {
        Self::from(failure.exit_code())
    }
}
