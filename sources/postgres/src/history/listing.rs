//! Lists the transactions that a filter selects, and counts all changes over time.

use holdfast_types::changes::{
    ChangeBucket, ChangeFilter, ChangeKind, ChangeList, ChangeScope, ListedTransaction, RowCounts,
    SchemaChange, TransactionId, TransactionSummary,
};
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeMap;

use super::patterns::TablePatterns;
use super::walk::{Part, Visitor};
use super::windows::{CLOCK_SLACK, DatabaseHistory};
use crate::log::summary::OtherTransactions;
use crate::server::layout::WalPosition;

/// See [`holdfast_source::ChangeHistory::list`]. It returns up to the limit for each database.
pub(super) async fn list(
    databases: &[DatabaseHistory<'_>],
    filter: &ChangeFilter,
) -> Result<ChangeList, Fault> {
    let scope = &filter.scope;
    let mut timeline = Timeline {
        scope,
        buckets: vec![ChangeBucket::default(); filter.buckets as usize],
    };
    let mut list = ChangeList::default();
    for history in databases {
        let mut selection = TransactionSelection {
            filter,
            database: &history.name,
            tables: TablePatterns::new(history, &scope.tables)?,
            kept: Vec::new(),
        };
        list.notes.extend(history.walk(&mut selection).await?);
        list.transactions.append(&mut selection.kept);
        if filter.buckets > 0 {
            history.walk(&mut timeline).await?;
        }
        list.notes
            .extend(history.describe_holes(scope.since, scope.until));
        let kept = history
            .windows
            .iter()
            .filter(|it| it.since < it.until && it.overlaps(scope.since, scope.until));
        list.kept_until = list.kept_until.max(kept.map(|it| it.until).max());
    }
    list.buckets = timeline.buckets;
    Ok(list)
}

/// Whether a transaction, or any time of a stand-in, lies in a period.
pub(super) fn is_in_period(
    transaction: &TransactionSummary,
    since: Timestamp,
    until: Timestamp,
) -> bool {
    since < transaction.time
        && transaction
            .since
            .map_or(transaction.time <= until, |start| start < until)
}

/// The best transactions so far.
struct TransactionSelection<'a> {
    filter: &'a ChangeFilter,
    database: &'a str,
    tables: TablePatterns,
    /// The highest rank first.
    kept: Vec<ListedTransaction>,
}

impl TransactionSelection<'_> {
    fn counts(&self, kind: ChangeKind) -> bool {
        self.filter.kinds.is_empty() || self.filter.kinds.contains(&kind)
    }

    /// Returns the weight of the changes that count, or `None` if none does.
    fn weigh_rows(&self, tables: &BTreeMap<String, RowCounts>) -> Option<u64> {
        let mask = |kind| if self.counts(kind) { u64::MAX } else { 0 };
        let mask = RowCounts {
            inserted: mask(ChangeKind::Insert),
            updated: mask(ChangeKind::Update),
            deleted: mask(ChangeKind::Delete),
            truncations: mask(ChangeKind::Truncate),
        };
        let weights = tables
            .iter()
            .filter(|(table, _)| self.tables.selects(table))
            .filter_map(|(_, counts)| {
                let weight = counts.zip(mask, u64::min).weight();
                // A stand-in without a net change was an update, as far as anybody knows.
                (weight > 0 || counts.weight() == 0 && self.counts(ChangeKind::Update))
                    .then_some(weight)
            });
        weights.reduce(u64::saturating_add)
    }

    fn weigh_schema(&self, schema: &BTreeMap<String, SchemaChange>) -> Option<u64> {
        let changes = schema
            .iter()
            .filter(|(object, _)| self.counts(ChangeKind::Schema) && self.tables.selects(object));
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
    fn weigh(&self, summary: &TransactionSummary) -> Option<u64> {
        let is_meant = self.filter.transaction.is_none_or(|id| match id {
            TransactionId::Number(number) => summary.number == Some(number),
            TransactionId::Commit(commit) => summary.commit == Some(commit),
        });
        if !is_meant || !is_in_period(summary, self.filter.scope.since, self.filter.scope.until) {
            return None;
        }
        let weight = self
            .weigh_rows(&summary.tables)
            .max(self.weigh_schema(&summary.schema));
        weight.filter(|it| *it >= self.filter.min_rows)
    }

    /// Returns the transaction that any further one must outrank.
    fn lowest(&self) -> Option<&ListedTransaction> {
        self.kept
            .get((self.filter.limit as usize).saturating_sub(1))
    }
}

impl Visitor for TransactionSelection<'_> {
    fn needs(&self, part: &Part) -> bool {
        let is_too_old = |lowest: &ListedTransaction| {
            !self.filter.is_by_size && part.until.plus(CLOCK_SLACK) < lowest.summary.time
        };
        let may_have_it = match self.filter.transaction {
            None => true,
            Some(TransactionId::Commit(commit)) => part.commits.contains(&WalPosition(commit)),
            Some(TransactionId::Number(_)) => self.kept.is_empty(),
        };
        may_have_it
            && part.overlaps(self.filter.scope.since, self.filter.scope.until)
            && !self.lowest().is_some_and(is_too_old)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        named: &[TransactionSummary],
        _: &Part,
    ) -> bool {
        if let Some(TransactionId::Number(number)) = self.filter.transaction {
            return !(others.numbers.0..=others.numbers.1).contains(&number);
        }
        let most = self
            .weigh_rows(&others.maxima)
            .map(|weight| weight.min(others.max_weight));
        // Among transactions of one size, any will do.
        let weights = named
            .iter()
            .filter_map(|it| self.weigh(it))
            .chain(self.kept.iter().map(|it| it.weight));
        let is_outweighed = |most| {
            self.filter.is_by_size
                && weights.filter(|it| *it >= most).count() >= self.filter.limit as usize
        };
        most.is_none_or(|most| most < self.filter.min_rows || is_outweighed(most))
    }

    fn take(&mut self, summary: TransactionSummary) {
        let Some(weight) = self.weigh(&summary) else {
            return;
        };
        let listed = ListedTransaction {
            database: self.database.to_owned(),
            summary,
            weight: if self.filter.is_by_size { weight } else { 0 },
        };
        let place = self.kept.partition_point(|it| it.rank() > listed.rank());
        self.kept.insert(place, listed);
        self.kept.truncate(self.filter.limit as usize);
    }
}

/// The changes in equal parts of a period.
struct Timeline<'a> {
    scope: &'a ChangeScope,
    buckets: Vec<ChangeBucket>,
}

impl Timeline<'_> {
    fn place_of(&self, time: Timestamp) -> Option<usize> {
        let (since, until) = (self.scope.since.as_micros(), self.scope.until.as_micros());
        let offset = time
            .as_micros()
            .checked_sub(since + 1)
            .filter(|_| time <= self.scope.until)?;
        usize::try_from(u128::from(offset) * self.buckets.len() as u128 / u128::from(until - since))
            .ok()
    }
}

impl Visitor for Timeline<'_> {
    fn needs(&self, part: &Part) -> bool {
        part.overlaps(self.scope.since, self.scope.until)
    }

    /// They count for the middle of their part, if that is no longer than a bucket or a segment.
    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        part: &Part,
    ) -> bool {
        let (length, period) = (
            part.until.since(part.since),
            self.scope.until.since(self.scope.since),
        );
        let is_short = length.0
            <= (period.0 / self.buckets.len() as u64).max(if part.is_rollup { 0 } else { 60_000 });
        let middle =
            Timestamp::from_micros(part.since.as_micros().midpoint(part.until.as_micros()));
        if let Some(place) = self.place_of(middle).filter(|_| is_short) {
            self.buckets[place].rows.add(others.total);
        }
        is_short
    }

    fn take(&mut self, transaction: TransactionSummary) {
        if let Some(place) = self.place_of(transaction.time) {
            self.buckets[place].rows.add(transaction.total());
            self.buckets[place].schema_changes += transaction.schema.len() as u64;
        }
    }
}
