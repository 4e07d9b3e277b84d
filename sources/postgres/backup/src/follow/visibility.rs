//! Decides which commits a description has seen.
//!
//! A commit becomes visible some time after its record is written, for example once a synchronous
//! standby has confirmed it. The change log omits transactions without published changes, so an
//! open transaction may be DDL that has already committed. No wait can rule that out.
//!
//! * A restore as of a time needs no more than the [logged commits](wait_for_logged). The others
//!   were invisible at that time, so no client saw them and no restored commit depends on them.
//! * A restore as of an LSN needs every earlier commit. [`OpenWriters`] finds the position up to
//!   which a description has seen them.

use holdfast_postgres_log::hold;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The wait for a logged commit to become visible, after which the round fails.
const VISIBLE_DEADLINE: Duration = Duration::from_secs(60);
const VISIBLE_POLL: Duration = Duration::from_millis(10);

/// The transactions that were open at the end of the last round.
#[derive(Debug, Default)]
pub(super) struct OpenWriters {
    /// For each, a position that its commit record cannot precede.
    earliest: BTreeMap<u32, WalPosition>,
    /// The end of the server's WAL just before they were listed.
    end: WalPosition,
}

impl OpenWriters {
    /// Records the transactions that were open after the server's WAL had reached `end`.
    pub(super) fn update(&mut self, end: WalPosition, open: &BTreeSet<u32>) {
        self.earliest.retain(|xid, _| open.contains(xid));
        for xid in open {
            // A new transaction had no id in the previous round, so its commit follows the end of
            // that round.
            self.earliest.entry(*xid).or_insert(self.end);
        }
        self.end = end;
    }

    /// Returns the position before which all commits are visible, if only `remaining` are open.
    pub(crate) fn visible_before(&self, remaining: &BTreeSet<u32>) -> WalPosition {
        let bounds = remaining.iter().filter_map(|xid| self.earliest.get(xid));
        bounds.copied().min().unwrap_or(self.end)
    }
}

/// Waits until the transactions that the change log showed as `committed` are visible. Returns
/// those of `open` that have not ended by then.
pub(super) async fn wait_for_logged(
    session: &Session,
    mut open: BTreeSet<u32>,
    committed: &BTreeSet<u32>,
) -> Result<BTreeSet<u32>, Fault> {
    let waiting = async move {
        while !open.is_empty() {
            let remaining = hold::remaining(session, &open).await?;
            open = remaining.iter().map(|writer| writer.xid).collect();
            if open.is_disjoint(committed) {
                break;
            }
            tokio::time::sleep(VISIBLE_POLL).await;
        }
        Ok::<_, Fault>(open)
    };
    let waited = tokio::time::timeout(VISIBLE_DEADLINE, waiting).await;
    waited.unwrap_or_else(|_| {
        let message = format!("a commit has not become visible within {VISIBLE_DEADLINE:?}");
        Err(Fault::unavailable(message).hint("check the server's synchronous standbys"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_transaction_may_have_committed_since_the_round_before_it_appeared() {
        let mut writers = OpenWriters::default();
        writers.update(WalPosition(10), &[1].into());
        assert_eq!(writers.visible_before(&[1].into()), WalPosition::ZERO);
        writers.update(WalPosition(20), &[2].into());
        writers.update(WalPosition(30), &[2, 3].into());
        assert_eq!(writers.visible_before(&[2, 3].into()), WalPosition(10));
        assert_eq!(writers.visible_before(&[3].into()), WalPosition(20));
        assert_eq!(writers.visible_before(&BTreeSet::new()), WalPosition(30));
    }
}
