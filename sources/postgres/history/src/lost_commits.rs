//! Finds the times of the commits that a chain has beyond the point at which its server left it.

use futures::future::BoxFuture;
use holdfast_postgres_log::summary::OtherTransactions;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_state::moment::ChainReader;
use holdfast_types::changes::{ChangeScope, TransactionSummary};
use holdfast_types::{Fault, LostCommits, RelationId, Timestamp};
use std::collections::BTreeMap;

use crate::walk::{HistoryPart, Visitor};
use crate::windows::DatabaseHistory;

/// The point at which a server's history leaves that of a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryFork {
    /// The exclusive end of the WAL that both have.
    pub position: WalPosition,
    /// The time of the first commit that the server lacks, if the server has recorded it.
    pub first_lost_at: Option<Timestamp>,
}

/// Returns the commits of a chain from the fork of each database on. `None` if there are none.
pub fn find_lost_commits<'a>(
    chain: ChainReader<'a>,
    forks: &'a BTreeMap<RelationId, HistoryFork>,
) -> BoxFuture<'a, Result<Option<LostCommits>, Fault>> {
    Box::pin(async move {
        let scope = ChangeScope {
            database: None,
            tables: Vec::new(),
            since: Timestamp::default(),
            until: Timestamp::MAX,
        };
        let mut found = Vec::new();
        for history in DatabaseHistory::open_all(chain, &scope).await? {
            if let Some(fork) = forks.get(&history.id) {
                found.extend(search_database(&history, *fork).await?);
            }
        }
        Ok(found.into_iter().reduce(LostCommits::join))
    })
}

async fn search_database(
    history: &DatabaseHistory<'_>,
    fork: HistoryFork,
) -> Result<Option<LostCommits>, Fault> {
    let mut search = LostCommitSearch {
        fork: fork.position,
        found: None,
    };
    history.walk(&mut search).await?;
    let oldest = history.catalog(0);
    // A database that a later layer added has no commits in older chains.
    if oldest.end <= fork.position || history.layers[0].layer > 0 {
        return Ok(search.found);
    }
    let Some(first) = fork.first_lost_at else {
        return Ok(search.found.map(|commits| LostCommits {
            precedes_chain: true,
            ..commits
        }));
    };
    if first < oldest.ended_at {
        search.add_times(first, oldest.ended_at);
    }
    Ok(search.found)
}

struct LostCommitSearch {
    fork: WalPosition,
    found: Option<LostCommits>,
}

impl LostCommitSearch {
    fn add_times(&mut self, first: Timestamp, last: Timestamp) {
        let commits = LostCommits {
            first,
            last,
            precedes_chain: false,
        };
        self.found = Some(self.found.map_or(commits, |known| known.join(commits)));
    }
}

impl Visitor for LostCommitSearch {
    fn needs(&self, part: &HistoryPart) -> bool {
        part.commits.end > self.fork
    }

    /// Reads single transactions only at both ends, because hours of log may lie between.
    fn take_others(
        &mut self,
        _: &OtherTransactions,
        _: &[TransactionSummary],
        part: &HistoryPart,
    ) -> bool {
        let is_between = part.is_rollup && part.commits.start >= self.fork && self.found.is_some();
        if is_between {
            self.add_times(part.since, part.until);
        }
        is_between
    }

    fn take(&mut self, transaction: TransactionSummary) {
        if transaction.commit >= Some(self.fork.0) {
            let first = transaction.since.unwrap_or(transaction.time);
            self.add_times(first, transaction.time);
        }
    }
}
