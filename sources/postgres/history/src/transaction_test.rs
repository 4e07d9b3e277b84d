//! Says which transactions a filter selects.

use holdfast_postgres_log::summary::OtherTransactions;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::changes::{
    ChangeFilter, ChangeKind, RowCounts, SchemaChange, TransactionId, TransactionSummary,
};
use holdfast_types::{Fault, Millis, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use crate::chains::JoinedHistory;
use crate::patterns::TablePatterns;
use crate::walk::{HistoryPart, Visitor};

/// Whether a transaction, or any time of a stand-in, lies in a period.
pub fn is_in_period(transaction: &TransactionSummary, since: Timestamp, until: Timestamp) -> bool {
    since < transaction.time
        && transaction
            .since
            .map_or(transaction.time <= until, |start| start < until)
}

/// A filter, applied to one database. It does not look at rows.
pub struct TransactionTest<'a> {
    pub filter: &'a ChangeFilter,
    pub tables: TablePatterns,
    /// The only transactions that can pass, if there is such a list.
    pub ids: Option<BTreeSet<TransactionId>>,
}

impl<'a> TransactionTest<'a> {
    pub fn new(history: &JoinedHistory<'_>, filter: &'a ChangeFilter) -> Result<Self, Fault> {
        let ids: BTreeSet<_> = filter
            .transactions
            .iter()
            .copied()
            .chain(filter.transaction)
            .collect();
        let mut tables = TablePatterns::new(history, &filter.scope.tables)?;
        tables.follow_renames(history);
        Ok(Self {
            filter,
            tables,
            ids: Some(ids).filter(|ids| !ids.is_empty()),
        })
    }

    /// Lets only the transactions with these commits pass.
    pub fn narrow_to(&mut self, commits: &BTreeSet<u64>) {
        self.ids = Some(commits.iter().copied().map(TransactionId::Commit).collect());
    }

    pub fn counts(&self, kind: ChangeKind) -> bool {
        self.filter.kinds.is_empty() || self.filter.kinds.contains(&kind)
    }

    /// Returns the weight of the changes that count, or `None` if none does.
    pub(crate) fn weigh_rows(&self, tables: &BTreeMap<String, RowCounts>) -> Option<u64> {
        let mask = |kind| if self.counts(kind) { u64::MAX } else { 0 };
        let mask = RowCounts {
            inserted: mask(ChangeKind::Insert),
            updated: mask(ChangeKind::Update),
            deleted: mask(ChangeKind::Delete),
            truncations: mask(ChangeKind::Truncate),
        };
        let weights = tables
            .iter()
            .filter(|(table, _)| self.tables.may_select(table))
            .filter_map(|(_, counts)| {
                let weight = counts.zip(mask, u64::min).weight();
                // A stand-in may count no rows at all. Its kind of change is then unknown, and counts as an
                // update.
                (weight > 0 || counts.weight() == 0 && self.counts(ChangeKind::Update))
                    .then_some(weight)
            });
        weights.reduce(u64::saturating_add)
    }

    fn weigh_schema(&self, schema: &BTreeMap<String, SchemaChange>) -> Option<u64> {
        let changes = schema.iter().filter(|(object, _)| {
            self.counts(ChangeKind::Schema) && self.tables.may_select(object)
        });
        changes
            .map(|(_, change)| {
                if *change == SchemaChange::DroppedTable {
                    u64::MAX
                } else {
                    0
                }
            })
            .max()
    }

    /// Returns a transaction's weight, if the filter selects it.
    pub(crate) fn weigh(&self, summary: &TransactionSummary) -> Option<u64> {
        let is_meant = self
            .ids
            .as_ref()
            .is_none_or(|ids| summary.ids().any(|id| ids.contains(&id)));
        if !is_meant || !is_in_period(summary, self.filter.scope.since, self.filter.scope.until) {
            return None;
        }
        let weight = self
            .weigh_rows(&summary.tables)
            .max(self.weigh_schema(&summary.schema));
        weight.filter(|weight| *weight >= self.filter.min_rows)
    }

    /// Whether a part may have a transaction that passes, given the range of their numbers.
    fn may_have_id(&self, part: &HistoryPart, numbers: (u32, u32)) -> bool {
        let commits =
            TransactionId::Commit(part.commits.start.0)..TransactionId::Commit(part.commits.end.0);
        let numbers =
            TransactionId::Number(numbers.0)..=TransactionId::Number(numbers.1.max(numbers.0));
        self.ids.as_ref().is_none_or(|ids| {
            !part.commits.is_empty() && ids.range(commits).next().is_some()
                || ids.range(numbers).next().is_some()
        })
    }

    pub(crate) fn may_be_in(&self, part: &HistoryPart) -> bool {
        self.may_have_id(part, (0, u32::MAX))
            && part.overlaps(self.filter.scope.since, self.filter.scope.until)
    }

    /// Returns an upper bound for the weight of a summary's unnamed transactions, or `None` if none of them
    /// can pass.
    pub(crate) fn weigh_others(
        &self,
        others: &OtherTransactions,
        part: &HistoryPart,
    ) -> Option<u64> {
        let most = self.weigh_rows(&others.maxima)?.min(others.max_weight);
        (most >= self.filter.min_rows && self.may_have_id(part, others.numbers)).then_some(most)
    }

    /// Passes on every transaction and stand-in that it selects, in any order.
    pub async fn pass_all(
        &self,
        history: &JoinedHistory<'_>,
        take: &mut (dyn FnMut(TransactionSummary) + Send),
    ) -> Result<(), Fault> {
        history
            .walk(&mut EveryMatch { test: self, take })
            .await
            .map(drop)
    }
}

struct EveryMatch<'a> {
    test: &'a TransactionTest<'a>,
    take: &'a mut (dyn FnMut(TransactionSummary) + Send),
}

impl Visitor for EveryMatch<'_> {
    fn needs(&self, part: &HistoryPart) -> bool {
        self.test.may_be_in(part)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        part: &HistoryPart,
    ) -> bool {
        self.test.weigh_others(others, part).is_none()
    }

    fn take(&mut self, transaction: TransactionSummary) {
        if self.test.weigh(&transaction).is_some() {
            (self.take)(transaction);
        }
    }
}

/// The first and last commits that changed each table.
#[derive(Debug, Default)]
pub struct ChangedRanges(pub BTreeMap<String, Range<WalPosition>>);

impl ChangedRanges {
    pub fn add(&mut self, transaction: &TransactionSummary) {
        let Some(commit) = transaction.commit.map(WalPosition) else {
            return;
        };
        for table in transaction.tables.keys() {
            let range = self.0.entry(table.clone()).or_insert(commit..commit);
            *range = range.start.min(commit)..range.end.max(commit.plus(1));
        }
    }
}

/// Counts transactions, and remembers when they were.
#[derive(Debug, Default)]
pub struct TransactionTally {
    pub count: u64,
    /// The earliest time, and the latest.
    times: Option<[Timestamp; 2]>,
}

impl TransactionTally {
    pub fn add(&mut self, transaction: &TransactionSummary) {
        let since = transaction.since.unwrap_or(transaction.time);
        let until = transaction.time;
        let [first, last] = self.times.unwrap_or([since, until]);
        self.times = Some([first.min(since), last.max(until)]);
        self.count += 1;
    }

    /// Returns a time just before the first transaction, and that of the last.
    pub fn period(&self) -> Option<[Timestamp; 2]> {
        self.times
            .map(|[first, last]| [first.minus(Millis(1)), last])
    }
}

impl fmt::Display for TransactionTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.count, self.times.unwrap_or_default()) {
            (1, [_, time]) => write!(f, "1 transaction of {time}"),
            (count, [first, last]) => write!(f, "{count} transactions from {first} to {last}"),
        }
    }
}
