//! Deadlines for calls to a store.

use holdfast_types::{ErrorCode, Fault};
use object_store::path::Path;
use std::future::Future;
use std::time::Duration;

use crate::error::fault;

/// The deadline for a small operation, and for a stalled stream.
pub(crate) const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// Runs one call of a store under a deadline.
pub(crate) async fn within<T>(
    deadline: Duration,
    action: &str,
    at: &Path,
    call: impl Future<Output = object_store::Result<T>>,
) -> Result<T, Fault> {
    match tokio::time::timeout(deadline, call).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(fault(action, at.as_ref(), &error)),
        Err(_) => Err(Fault::new(
            ErrorCode::DeadlineExceeded,
            format!("{action} {at}: no response within {} s", deadline.as_secs()),
        )),
    }
}
