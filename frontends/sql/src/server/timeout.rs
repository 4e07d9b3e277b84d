//! Statement timeouts.

use std::time::Duration;

use holdfast_types::parse_interval;

use crate::exec;

/// Returns the session's `statement_timeout`, given in milliseconds or with a unit. An invalid
/// value means no timeout.
pub(super) fn statement_timeout(session: &exec::SqlSession) -> Option<Duration> {
    let text = session.get("statement_timeout");
    let millis = match text.parse::<u64>() {
        Ok(millis) => millis,
        Err(_) => u64::try_from(parse_interval(text)? / 1000).ok()?,
    };
    (millis > 0).then(|| Duration::from_millis(millis))
}

pub(super) async fn after(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tokio::time::sleep(timeout).await,
        None => std::future::pending().await,
    }
}
