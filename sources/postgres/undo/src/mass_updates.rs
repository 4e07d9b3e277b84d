//! Finds the later transactions that updated most of a table while the rows of an undo were missing or wrong.
//!
//! For example, somebody runs `UPDATE payments SET amount = amount * 100` by hand. No ORM records that, and no
//! definition changes. Its size tells it from the application's writes, even where no other row can show what became
//! of the values (`later_conversions`).

use holdfast_postgres_history::walk::{HistoryPart, Visitor};
use holdfast_postgres_log::summary::{OtherTransactions, has_orm_record};
use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::changes::TransactionSummary;
use holdfast_types::{Fault, Timestamp, count_of};

use super::UndoTable;
use super::comparison::UndoComparison;
use super::report::ask;

/// An ordinary request may update all rows of a smaller table.
const MIN_ROWS: u64 = 10;

/// The rows of a larger table are estimated, and not counted.
const MAX_COUNTED_BYTES: u64 = 8 << 20;

/// Returns how many rows are most of a table's.
pub(crate) fn count_most(rows: u64) -> u64 {
    MIN_ROWS.max(rows.div_ceil(2))
}

/// Collects the transactions that updated many rows of one table.
struct LargeUpdates {
    table: String,
    min_rows: u64,
    since: Timestamp,
    until: Timestamp,
    found: Vec<TransactionSummary>,
}

impl Visitor for LargeUpdates {
    fn needs(&self, part: &HistoryPart) -> bool {
        part.overlaps(self.since, self.until)
    }

    fn take_others(
        &mut self,
        others: &OtherTransactions,
        _: &[TransactionSummary],
        _: &HistoryPart,
    ) -> bool {
        let largest = others.maxima.get(&self.table);
        largest.is_none_or(|counts| counts.updated < self.min_rows)
    }

    fn take(&mut self, transaction: TransactionSummary) {
        let counts = transaction.tables.get(&self.table);
        if counts.is_some_and(|counts| counts.updated >= self.min_rows) {
            self.found.push(transaction);
        }
    }
}

impl UndoComparison<'_> {
    /// Describes such transactions, unless an undo has taken them back. A recorded migration has its own problem.
    pub(crate) async fn describe_mass_update(
        &self,
        table: &UndoTable,
        rows: u64,
    ) -> Result<Option<String>, Fault> {
        let most = count_most(rows);
        // Batches are only added up if no sample can judge them.
        let has_other_rows = table.columns.has_key() && table.difference.counts.updated < most;
        let mut updates = LargeUpdates {
            table: table.live.name.to_string(),
            min_rows: if has_other_rows { most } else { MIN_ROWS },
            since: self.period.since,
            until: self.history.last().kept_until(),
            found: Vec::new(),
        };
        self.history.walk(&mut updates).await?;
        let is_later = |commit| self.commits.range.start < commit && !self.commits.has(commit);
        let mut later = updates.found;
        later.retain(|update| update.commit.map(WalPosition).is_some_and(is_later));
        later.sort_by_key(|update| update.commit);
        let mut lasting = Vec::new();
        for update in later.into_iter().filter(|update| !has_orm_record(update)) {
            if update.number.is_some_and(|xid| self.earlier_undos.has(xid)) {
                lasting.pop();
            } else {
                lasting.push(update);
            }
        }
        let updated: u64 = lasting
            .iter()
            .map(|update| table.count_updates(update))
            .sum();
        let first = lasting.first().filter(|_| updated >= most);
        Ok(first.and_then(|update| {
            let others = if lasting.len() > 1 { " and later ones" } else { "" };
            Some(format!(
                "transaction {}{others} updated {} of {} while the undone rows were missing or wrong: if that converted values, repeat it for those rows",
                update.id()?,
                count_of(updated, "row"),
                table.live.name
            ))
        }))
    }

    pub(crate) async fn estimate_rows(&self, table: &UndoTable) -> Result<u64, Fault> {
        let sql = format!(
            include_str!("mass_updates/estimate_rows.sql"),
            MAX_COUNTED_BYTES = MAX_COUNTED_BYTES,
            table = table.live.quoted,
            regclass = table.live.regclass()
        );
        let rows = ask(self.session, &sql).await?;
        rows.first().map_or(Ok(0), |row| row.number(0))
    }
}
