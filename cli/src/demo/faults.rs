//! The errors with which the demo fails.

use holdfast_types::Fault;

/// Builds the error for a failed operation on this machine.
pub(super) fn local_error(what: &str, error: &dyn std::fmt::Display) -> Fault {
    Fault::unavailable(format!("cannot {what}: {error}"))
}

/// Builds the error for a violated expectation.
pub(super) fn wrong(what: impl Into<String>) -> Fault {
    Fault::internal(what)
}
