//! Makes the server end a session soon after its process or machine is gone.
//!
//! A lost machine closes no connection, so its sessions would keep their locks and snapshots for hours.
//!
//! | what is lost | the server notices |
//! |---|---|
//! | the machine or the network | unanswered TCP keepalives, or data that nobody acknowledges |
//! | a frozen process, or a machine behind a proxy | no heartbeat within the idle timeouts |

use holdfast_types::Fault;
use std::time::Duration;

use super::Session;

/// An empty query. It restarts the idle timeouts, takes no snapshot, and works in a failed transaction.
pub(super) const HEARTBEAT: &str = "-- Holdfast still uses this session";

/// The time between two heartbeats. The interval is longer than the idle timeouts that single
/// transactions set, so that those timeouts still apply.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);

/// The idle timeout of every session, as `current_setting` shows it.
pub(crate) const IDLE_TIMEOUT: &str = "1min";

/// The settings that end a silent TCP connection after 45 s. A Unix socket ignores them.
pub const TCP_SETTINGS: [(&str, &str); 4] = [
    ("tcp_keepalives_idle", "15"),
    ("tcp_keepalives_interval", "5"),
    ("tcp_keepalives_count", "6"),
    ("tcp_user_timeout", "45000"),
];

impl Session {
    /// Restarts the idle timeouts, also those that a single transaction has set.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn send_heartbeat(&self) -> Result<(), Fault> {
        self.execute(HEARTBEAT).await
    }

    /// Lets this session outlast a reader that stops the process's output, such as a pager. The session
    /// must hold nothing that an application needs.
    ///
    /// # Errors
    /// Any server error.
    pub async fn wait_for_slow_reader(&self) -> Result<(), Fault> {
        const NO_TIMEOUTS: &str = "SET idle_session_timeout = 0; \
             SET idle_in_transaction_session_timeout = 0; SET tcp_user_timeout = 0";
        self.execute(NO_TIMEOUTS).await
    }
}
