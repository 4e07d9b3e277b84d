//! Counts the sessions of one kind of work, so that more of that work can wait for a connection.

use std::time::Duration;
use tokio::sync::watch;

/// The time that the server needs to free the connection of a closed session.
const CLOSING_TIME: Duration = Duration::from_millis(100);

/// The number of open sessions.
#[derive(Debug, Default)]
pub struct OpenSessions(watch::Sender<usize>);

/// Counts as an open session until it is dropped.
#[derive(Debug)]
pub struct OpenSession<'a>(&'a OpenSessions);

impl OpenSessions {
    pub fn add(&self) -> OpenSession<'_> {
        self.0.send_modify(|count| *count += 1);
        OpenSession(self)
    }

    pub fn is_empty(&self) -> bool {
        *self.0.borrow() == 0
    }

    /// Waits until one session has ended, if any is open.
    pub async fn wait_for_end(&self) {
        let mut count = self.0.subscribe();
        let open = *count.borrow();
        // The sender outlives this call.
        let has_ended = count.wait_for(|now| *now < open.max(1)).await.is_ok();
        if has_ended {
            tokio::time::sleep(CLOSING_TIME).await;
        }
    }
}

impl Drop for OpenSession<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}
