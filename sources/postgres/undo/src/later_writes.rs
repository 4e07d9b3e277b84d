//! Counts what later transactions have written in one table.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::walk::{HistoryPart, Visitor};
use holdfast_postgres_log::summary::OtherTransactions;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::changes::{RowCounts, TransactionSummary};
use holdfast_types::{Fault, Timestamp};

use super::comparison::UndoComparison;

/// Selects transactions by the rows that they have written in a table.
pub(crate) struct WriteFilter {
    /// As `schema.table`.
    pub(crate) table: String,
    pub(crate) count: fn(&RowCounts) -> u64,
    pub(crate) min_rows: u64,
    pub(crate) since: Timestamp,
    pub(crate) until: Timestamp,
}

/// A transaction that has passed the filter.
pub(crate) struct LaterWrite {
    pub(crate) commit: u64,
    pub(crate) number: Option<u32>,
    pub(crate) time: Timestamp,
    pub(crate) rows: u64,
}

struct WriteCollector<'a> {
    filter: &'a WriteFilter,
    found: Vec<LaterWrite>,
}

impl Visitor for WriteCollector<'_> {
    fn needs(&self, part: &HistoryPart) -> bool {
        part.overlaps(self.filter.since, self.filter.until)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        _: &HistoryPart,
    ) -> bool {
        let largest = others.maxima.get(&self.filter.table);
        largest.map_or(0, self.filter.count) < self.filter.min_rows
    }

    fn take(&mut self, transaction: TransactionSummary) {
        let counts = transaction.tables.get(&self.filter.table);
        let rows = counts.map_or(0, self.filter.count);
        if let Some(commit) = transaction.commit
            && rows >= self.filter.min_rows
        {
            let number = transaction.number;
            self.found.push(LaterWrite {
                commit,
                number,
                time: transaction.time,
                rows,
            });
        }
    }
}

impl WriteFilter {
    /// Lists the transactions that pass, in no order. Some may lie a little outside the period.
    pub(crate) async fn list_writes(
        &self,
        history: &JoinedHistory<'_>,
    ) -> Result<Vec<LaterWrite>, Fault> {
        let mut collector = WriteCollector {
            filter: self,
            found: Vec::new(),
        };
        history.walk(&mut collector).await?;
        Ok(collector.found)
    }
}

impl UndoComparison<'_> {
    /// Lists the other transactions after the first undone one that pass a filter, oldest first.
    pub(crate) async fn list_later_writes(
        &self,
        filter: &WriteFilter,
    ) -> Result<Vec<LaterWrite>, Fault> {
        let mut later = filter.list_writes(self.history).await?;
        let is_later = |commit| self.commits.range.start < commit && !self.commits.has(commit);
        later.retain(|write| is_later(WalPosition(write.commit)));
        later.sort_by_key(|write| write.commit);
        Ok(later)
    }
}
