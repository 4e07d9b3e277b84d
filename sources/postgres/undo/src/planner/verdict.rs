//! Decides whether stored rows still fit a table, after all that has happened to it since.
//!
//! For example, 100 orders are deleted, and a deploy then turns euros into cents. Those orders would come back in
//! euros. An undo cannot repeat a migration, so each sign of one is a shortfall.

use holdfast_postgres_log::summary::is_orm_record;
use holdfast_types::changes::{RowCounts, TransactionSummary};
use holdfast_types::{Shortfall, count_of};

use super::conversions::Conversion;
use super::deploys::MigrationKind;
use super::evidence::{Evidence, LaterUpdate, NewColumn, OldRows, RewrittenValues, Sample};
use super::thresholds::{
    BULK_ROWS, CONVERTED_SHARE, ENOUGH_ROWS, MIN_VALUES, bound_copy, count_most,
};
use super::timeline::{Touch, describe_step};
use crate::shortfalls::{Remarks, ShortfallKind};
use crate::undone_changes::list;

/// What the user can do about rows that may have missed a conversion.
pub(crate) const CONVERSION_REMEDY: &str = "if that concerns the undone rows, restore the table beside the live one, and convert them as you copy them";

const COPY_REMEDY: &str =
    "restore the table beside the live one, and convert the rows as you copy them";

/// What later changes mean for the undo of one table.
#[derive(Debug, Default)]
pub(crate) struct LaterRisks {
    /// These hold even if no row is written, because a conversion may have given wrong values their old look.
    pub(crate) always: Vec<Shortfall>,
    pub(crate) if_written: Remarks,
    /// Whether the next complete point would show what a rewrite has done.
    pub(crate) awaits_point: bool,
    /// Whether a deploy or a large transaction has updated the table, or may have.
    has_bulk_update: bool,
}

impl LaterRisks {
    /// Whether a migration may have given `filled` of some `rows` their values in a new column. Otherwise the
    /// application has written those few rows one by one.
    pub(crate) fn may_be_backfilled(&self, filled: u64, rows: u64) -> bool {
        filled > 0 && (self.has_bulk_update || filled * CONVERTED_SHARE >= rows)
    }
}

impl Evidence<'_> {
    pub(crate) fn judge(&self) -> LaterRisks {
        let mut verdict = self.judge_causes();
        if let Some(old) = &self.old_rows {
            self.judge_sample(old, &mut verdict.if_written);
            self.judge_records(old, &mut verdict.if_written);
        }
        verdict
    }

    /// Whether only a sample of the other rows could show a conversion.
    pub(crate) fn needs_sample(&self) -> bool {
        let verdict = self.judge_causes();
        self.is_logged && verdict.always.is_empty() && verdict.if_written.shortfalls.is_empty()
    }

    /// Judges the migrations that are known to have touched the table's values.
    fn judge_causes(&self) -> LaterRisks {
        let mut verdict = LaterRisks::default();
        verdict.always.extend(self.judge_rewrite());
        verdict.awaits_point = self.rewrite.as_ref().is_some_and(|own| !own.is_stored);
        verdict.always.extend(self.judge_replacement());
        verdict.always.extend(self.judge_moves());
        let Some(old) = &self.old_rows else {
            return verdict;
        };
        let mut lasting = self.timeline.lasting.iter();
        verdict.has_bulk_update = !self.is_logged
            || lasting.any(|step| self.timeline.count_updates(step) > 0)
            || old.updates.iter().any(|update| {
                update.rows >= BULK_ROWS || self.timeline.is_within_migration(update.commit)
            });
        let new_columns = old.new_columns.iter();
        let mut missed: Vec<_> = new_columns
            .filter_map(|column| self.judge_new_column(old, column, &verdict))
            .collect();
        missed.extend(self.judge_updating_migrations());
        missed.extend(self.judge_filled_tables(old));
        verdict.if_written.shortfalls = missed;
        verdict
    }

    fn unconverted(&self, what: String, remedy: impl Into<String>) -> Shortfall {
        ShortfallKind::Unconverted.of(&self.timeline.table, what, remedy)
    }

    /// `ALTER COLUMN amount TYPE bigint USING amount * 100` leaves no trace of its expression. If every row has kept its
    /// value, it was a plain cast.
    fn judge_rewrite(&self) -> Option<Shortfall> {
        let table = &self.timeline.table;
        let rewrite = self.rewrite.as_ref()?;
        match &rewrite.values {
            RewrittenValues::Unchanged => None,
            // A key gets a wider type when its numbers run out. Other values would cut its rows off from their children.
            RewrittenValues::Unknown if rewrite.is_stored && rewrite.has_only_keys => None,
            RewrittenValues::Unknown => Some(self.unconverted(
                format!(
                    "a later migration may have rewritten {} of {table}, and no stored row shows how",
                    list(rewrite.columns.iter())
                ),
                "read the migration: without a USING expression, the rows are right",
            )),
            RewrittenValues::Changed(columns) => Some(self.unconverted(
                format!(
                    "a later migration rewrote {table}, and the values of {} changed at that time",
                    list(columns.iter())
                ),
                COPY_REMEDY,
            )),
        }
    }

    /// `INSERT INTO new SELECT id, amount * 100 FROM orders`, followed by a swap of the names, converts rows without a
    /// trace in the old table.
    fn judge_replacement(&self) -> Option<Shortfall> {
        let replacement = self.replacement.as_ref()?;
        let name = &replacement.name;
        let what = if replacement.is_kept {
            let table = &self.timeline.table;
            format!(
                "another table has taken the name {name}, so the undo would only change {table}"
            )
        } else {
            format!(
                "{name} was replaced by another table of that name, whose rows may be converted"
            )
        };
        Some(self.unconverted(what, COPY_REMEDY))
    }

    fn judge_moves(&self) -> impl Iterator<Item = Shortfall> {
        self.moves.iter().map(|moved| {
            self.unconverted(
                format!(
                    "a later migration dropped column {} of {}, and wrote {}",
                    moved.column,
                    self.timeline.table,
                    list(moved.written.iter())
                ),
                "if it moved the values there, correct them from a restore beside the live table",
            )
        })
    }

    /// A migration that fills a new column does not fill it in deleted rows.
    fn judge_new_column(
        &self,
        old: &OldRows,
        column: &NewColumn,
        verdict: &LaterRisks,
    ) -> Option<Shortfall> {
        let table = &self.timeline.table;
        let name = &column.name;
        if old.deleted == 0 || column.is_returned {
            return None;
        }
        if verdict.may_be_backfilled(column.filled, column.seen) {
            let of_dropped = if column.follows_dropped {
                "; if it was dropped and added again, undo the drop afterwards, even if you have done so before"
            } else {
                ""
            };
            let what = format!(
                "other rows of {table} have values in the new column {name}, and the rows that come back do not"
            );
            return Some(self.unconverted(what, format!("{CONVERSION_REMEDY}{of_dropped}")));
        }
        (column.seen < old.deleted.min(ENOUGH_ROWS)).then(|| {
            let what = format!(
                "too few rows of {table} are left to show whether a migration filled the new column {name}"
            );
            self.unconverted(what, CONVERSION_REMEDY)
        })
    }

    fn judge_updating_migrations(&self) -> impl Iterator<Item = Shortfall> {
        self.timeline.list_updating().filter_map(|migration| {
            let id = migration.id()?;
            let what = format!(
                "the migration in transaction {id} updated {} of {} while the undone rows were missing or wrong",
                count_of(self.timeline.count_updates(migration), "row"),
                self.timeline.table
            );
            Some(ShortfallKind::Migration.of(id, what, CONVERSION_REMEDY))
        })
    }

    /// One migration creates `addresses`, and the next copies them from `users`. Or one adds `posts.comments_count`, and
    /// counts the comments. Such a table has a foreign key to or from this one, or else none at all and about its size.
    fn judge_filled_tables(&self, old: &OldRows) -> impl Iterator<Item = Shortfall> {
        old.filled_tables.iter().filter_map(|filled| {
            let is_linked = old.links.get(&filled.name).copied();
            let sizes = match is_linked {
                Some(_) => 1..=u64::MAX,
                None => bound_copy(old.live_rows),
            };
            let new = match filled.touch {
                Touch::Created => "the new table ",
                Touch::AddedColumn => "",
            };
            (filled.touch.may_derive(is_linked) && sizes.contains(&filled.rows)).then(|| {
                let what = format!(
                    "a later deploy wrote {} of {new}{}, perhaps from the rows of {}",
                    count_of(filled.rows, "row"),
                    filled.name,
                    self.timeline.table
                );
                self.unconverted(what, CONVERSION_REMEDY)
            })
        })
    }

    /// A script turns euros into cents in batches. No ORM records that, and no definition changes.
    fn judge_sample(&self, old: &OldRows, remarks: &mut Remarks) {
        let Sample::Taken { rows, columns } = &old.sample else {
            return;
        };
        let table = &self.timeline.table;
        let mut doubtful = Vec::new();
        for column in columns {
            let how = match column.conversion {
                Conversion::Scaled => "changed by the same factor",
                Conversion::Computed => "were computed anew",
                Conversion::Replaced | Conversion::Doubtful if column.is_row_stamp => continue,
                Conversion::Replaced => {
                    "were replaced, and the undo writes some that hardly any other row still has"
                }
                Conversion::Doubtful => {
                    doubtful.push(&column.name);
                    continue;
                }
            };
            let what = format!(
                "in other rows of {table}, the values of {} {how}",
                column.name
            );
            remarks
                .shortfalls
                .push(self.unconverted(what, CONVERSION_REMEDY));
        }
        if !doubtful.is_empty() {
            let change = format!(
                "many other rows of {table} have new values of {}",
                list(doubtful.into_iter())
            );
            if self.timeline.find_last_record().is_some() {
                let what = format!("a deploy has run migrations since, and {change}");
                remarks
                    .shortfalls
                    .push(self.unconverted(what, CONVERSION_REMEDY));
            } else {
                remarks.notes.push(format!(
                    "{change}; the undone rows get the values that they had"
                ));
            }
        }
        if *rows < MIN_VALUES {
            remarks.shortfalls.extend(self.judge_update_sizes(old));
        }
    }

    /// Where too few rows show what became of the values, only the size of the updates is left to go by.
    fn judge_update_sizes(&self, old: &OldRows) -> Option<Shortfall> {
        let mut lasting = Vec::new();
        for update in &old.updates {
            if update.is_undo {
                lasting.pop();
            } else if !self.timeline.has_record_at(update.commit) {
                lasting.push(*update);
            }
        }
        // Each new column that was filled explains one of the transactions.
        let columns = old.new_columns.iter();
        let backfills = columns.filter(|column| column.filled >= count_most(column.seen));
        let updated: u64 = lasting.iter().map(|update| update.rows).sum();
        if lasting.len() <= backfills.count() || updated < count_most(old.live_rows) {
            return None;
        }
        let writers = match lasting.as_slice() {
            [
                LaterUpdate {
                    number: Some(number),
                    ..
                },
            ] => format!("transaction {number}"),
            _ => count_of(lasting.len() as u64, "later transaction"),
        };
        let what = format!(
            "{writers} updated {} of {} while the undone rows were missing or wrong",
            count_of(updated, "row"),
            self.timeline.table
        );
        Some(self.unconverted(what, CONVERSION_REMEDY))
    }

    /// Judges the recorded migrations that left no trace in the table. The same words serve every table, so that a plan
    /// has them once.
    fn judge_records(&self, old: &OldRows, remarks: &mut Remarks) {
        let table = &self.timeline.table;
        if is_orm_record(table) {
            return;
        }
        // A statement for this table would have met some of its other rows, if as many were left as were damaged.
        let has_other_rows = old.live_rows >= old.deleted + 2 * old.updated;
        let is_of_others = |record: &TransactionSummary| {
            // A table without any foreign key may depend on this one too, if the migration wrote about as many rows.
            let is_near = |(name, counts): (&String, &RowCounts)| match old.links.get(name) {
                _ if name == table => true,
                Some(is_linked) => *is_linked,
                None => bound_copy(old.live_rows).contains(&(counts.inserted + counts.updated)),
            };
            has_other_rows && describe_step(record).has_rows && !record.tables.iter().any(is_near)
        };
        let mut harmless = Vec::new();
        for (record, kind) in &self.timeline.recorded {
            let Some(id) = record.id() else { continue };
            if *kind != MigrationKind::Data || is_of_others(record) {
                harmless.push(id);
            } else if self.timeline.count_updates(record) == 0 {
                let what = format!(
                    "a deploy has run a data migration while the undone rows were missing or wrong, and recorded it in transaction {id}"
                );
                let shortfall = ShortfallKind::Migration.of(id, what, CONVERSION_REMEDY);
                remarks.shortfalls.push(shortfall);
            }
        }
        if !harmless.is_empty() {
            remarks.notes.push(format!(
                "a deploy has changed definitions or other tables since, in transaction {}: if it also had a statement for only the undone rows, repeat that",
                list(harmless.into_iter())
            ));
        }
    }
}

#[cfg(test)]
mod tests;
