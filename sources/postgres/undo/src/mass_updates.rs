//! Finds the later transactions that updated most of a table while the rows of an undo were missing or wrong.
//!
//! For example, somebody runs `UPDATE payments SET amount = amount * 100` by hand. In a table without a key, or without
//! other rows, no sample shows what became of the values (`later_conversions`). Only the size is left to go by.

use holdfast_postgres_log::summary::has_orm_record;
use holdfast_types::{Fault, Shortfall, count_of};

use super::UndoTable;
use super::comparison::UndoComparison;
use super::later_conversions::CONVERSION_REMEDY;
use super::later_writes::{LaterWrite, WriteFilter};
use super::report::ask;
use super::shortfalls::ShortfallKind;

/// An ordinary request may update all rows of a smaller table.
pub(crate) const MIN_ROWS: u64 = 10;

/// The rows of a larger table are estimated, and not counted.
const MAX_COUNTED_BYTES: u64 = 8 << 20;

/// Returns how many rows are most of a table's.
pub(crate) fn count_most(rows: u64) -> u64 {
    MIN_ROWS.max(rows.div_ceil(2))
}

impl UndoComparison<'_> {
    /// Describes such transactions, unless an undo has taken them back. A recorded migration has its own shortfall.
    pub(crate) async fn describe_mass_update(
        &self,
        table: &UndoTable,
    ) -> Result<Option<Shortfall>, Fault> {
        let most = count_most(self.estimate_rows(table).await?);
        let mut filter = WriteFilter {
            table: table.live.name.to_string(),
            count: |counts| counts.updated,
            min_rows: MIN_ROWS,
            since: self.period.since,
            until: self.history.last().kept_until(),
        };
        let mut writes = self.list_later_writes(&filter).await?;
        if let Some(record) = self.find_last_record(table) {
            // A migration may have gone row by row.
            filter.min_rows = 1;
            filter.until = record.time;
            let small = self.list_later_writes(&filter).await?.into_iter();
            writes.extend(
                small.filter(|write| write.rows < MIN_ROWS && Some(write.commit) < record.commit),
            );
        }
        let mut lasting = Vec::new();
        for write in writes {
            let mut migrations = self.later_migrations.iter();
            if write.number.is_some_and(|xid| self.earlier_undos.has(xid)) {
                lasting.pop();
            } else if !migrations.any(|own| own.commit == Some(write.commit) && has_orm_record(own))
            {
                lasting.push(write);
            }
        }
        // Each new column that was filled explains one of the transactions.
        let mut backfills = 0;
        for column in table.newer_columns() {
            let counts = table.count_filled(self.session, column).await?;
            backfills +=
                usize::from(counts.is_some_and(|(filled, seen)| filled >= count_most(seen)));
        }
        if lasting.len() <= backfills {
            return Ok(None);
        }
        let updated: u64 = lasting.iter().map(|write| write.rows).sum();
        let writers = match lasting.as_slice() {
            [
                LaterWrite {
                    number: Some(number),
                    ..
                },
            ] => format!("transaction {number}"),
            _ => count_of(lasting.len() as u64, "later transaction"),
        };
        Ok((updated >= most).then(|| {
            let what = format!(
                "{writers} updated {} of {} while the undone rows were missing or wrong",
                count_of(updated, "row"),
                table.live.name
            );
            ShortfallKind::Unconverted.of(&table.live.name, what, CONVERSION_REMEDY)
        }))
    }

    /// Whether a deploy or a large transaction has updated a table with new columns since the changes.
    pub(crate) async fn has_bulk_update(&self, table: &UndoTable) -> Result<bool, Fault> {
        if table.newer_columns().next().is_none() {
            return Ok(false);
        }
        let filter = WriteFilter {
            table: table.live.name.to_string(),
            count: |counts| counts.updated,
            min_rows: MIN_ROWS,
            since: self.period.since,
            until: self.history.last().kept_until(),
        };
        let is_deployed = self
            .list_lasting(table)
            .any(|step| table.count_updates(step) > 0);
        Ok(is_deployed || !self.is_same || !self.list_later_writes(&filter).await?.is_empty())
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
