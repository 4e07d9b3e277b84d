//! Cancels a statement over a separate connection.

use holdfast_env::Env;
use std::fmt;
use std::time::Duration;
use tokio_postgres::CancelToken;

use super::error::unreachable;
use super::transport::open;
use crate::dsn::Dsn;

/// The deadline for a cancel request. If the request fails, the statement ends when the server next
/// notices the closed connection.
const CANCEL_DEADLINE: Duration = Duration::from_secs(10);

/// Cancels the statement that its session is running.
#[derive(Clone)]
pub struct Canceller {
    pub(super) env: Env,
    pub(super) dsn: Dsn,
    token: CancelToken,
}

impl Canceller {
    pub(super) fn new(env: Env, dsn: Dsn, token: CancelToken) -> Self {
        Self { env, dsn, token }
    }

    /// Asks the server to cancel the running statement, if any. Does not wait for the statement to
    /// end.
    pub async fn cancel(&self) {
        let asked = tokio::time::timeout(CANCEL_DEADLINE, self.send_request()).await;
        if !matches!(asked, Ok(Ok(()))) {
            tracing::debug!(server = %self.dsn, "a statement could not be cancelled; closing its connection");
        }
    }

    async fn send_request(&self) -> Result<(), holdfast_types::Fault> {
        let (socket, channel) = open(&self.env, &self.dsn).await?.into_parts();
        // The token reuses the session's TLS mode, so an encrypted stream stays encrypted.
        self.token
            .cancel_query_raw(socket, channel)
            .await
            .map_err(|error| unreachable(&self.dsn, error.to_string()))
    }

    /// Cancels in a background task, for `Drop`. Does nothing without a runtime, as when the
    /// process is exiting.
    pub(super) fn cancel_in_background(&self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let this = self.clone();
            runtime.spawn(async move { this.cancel().await });
        }
    }
}

impl fmt::Debug for Canceller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Canceller({})", self.dsn)
    }
}
