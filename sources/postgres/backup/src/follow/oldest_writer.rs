//! Finds the open transaction that keeps a new database from its first backup.

use holdfast_postgres_log::hold::Blocker;
use holdfast_types::OpenTransaction;
use std::time::Duration;

/// How long a transaction must stay open before it is named. Short ones are normal on a busy server.
const LONG_OPEN: Duration = Duration::from_secs(5);

/// The server's oldest write transaction, from round to round.
#[derive(Debug, Default)]
pub(super) struct OldestWriter {
    /// The transaction, and the monotonic time at which it became the oldest.
    known: Option<(Blocker, Duration)>,
}

impl OldestWriter {
    /// Records the transactions that are open now, which are in the order of their ids.
    pub(super) fn update(&mut self, open: &[Blocker], now: Duration) {
        let earlier = self.known.take();
        self.known = open.first().map(|oldest| {
            let same = earlier.filter(|(writer, _)| writer.xid == oldest.xid);
            (oldest.clone(), same.map_or(now, |(_, since)| since))
        });
    }

    /// Returns the transaction, if it has been open for long.
    pub(super) fn find_long(&self, now: Duration) -> Option<OpenTransaction> {
        let (writer, since) = self.known.as_ref()?;
        (now >= *since + LONG_OPEN).then(|| OpenTransaction {
            pid: writer.pid,
            description: writer.to_string(),
        })
    }
}
