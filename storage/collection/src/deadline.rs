//! Deadlines for calls to a store.

use holdfast_http::{SLOWEST_RATE, Stall, TransferProgress, unless_stalled};
use holdfast_types::{ErrorCode, Fault};
use object_store::path::Path;
use std::future::Future;
use std::time::Duration;

use crate::error::fault;

/// The deadline for a small operation, and for a stalled stream.
pub(crate) const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// Gives the current call enough time for a slow line, if it moves `bytes` without showing progress. A
/// directory on a network file system does that.
pub(crate) fn allow_unseen_transfer(deadline: Duration, bytes: u64) {
    let needed = Duration::from_secs(bytes / SLOWEST_RATE);
    if needed > deadline {
        TransferProgress::current().expect_silence(needed);
    }
}

/// Runs one call of a store. The deadline starts again whenever its bytes move.
pub(crate) async fn within<T>(
    deadline: Duration,
    action: &str,
    at: &Path,
    call: impl Future<Output = object_store::Result<T>>,
) -> Result<T, Fault> {
    match unless_stalled(deadline, call).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(fault(action, at.as_ref(), &error)),
        Err(Stall) => Err(Fault::new(
            ErrorCode::DeadlineExceeded,
            format!("{action} {at}: no response within {} s", deadline.as_secs()),
        )),
    }
}
