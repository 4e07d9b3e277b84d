//! Finds the changes of a round that an alert rule does not allow.

use holdfast_postgres_server::session::Session;
use holdfast_types::changes::{SchemaChange, TransactionSummary};
use holdfast_types::{AlertRule, Fault, LargeChange, Timestamp};
use std::collections::BTreeMap;

/// A rule in percent ignores changes of fewer rows than this. Otherwise each update of a small
/// table would raise an alert.
const MIN_SHARE_ROWS: u64 = 100;

/// Estimates the rows that some tables had. The statistics may already lack the deleted ones.
const ESTIMATES: &str = "SELECT n.nspname || '.' || c.relname,
    greatest(c.reltuples::int8, pg_catalog.pg_stat_get_live_tuples(c.oid))
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname || '.' || c.relname = ANY ($1)";

/// The changes of a round that may be too large.
#[derive(Debug, Default)]
pub(super) struct AlertCandidates {
    pub(super) rule: Option<AlertRule>,
    /// The largest change of each table, with its number of rows. A truncation or a drop has none.
    largest: BTreeMap<String, (Option<u64>, LargeChange)>,
}

impl AlertCandidates {
    pub(super) fn add(&mut self, transaction: &TransactionSummary) {
        let allowed = match self.rule {
            None => return,
            Some(AlertRule::Rows(rows)) => rows,
            Some(AlertRule::Percent(_)) => MIN_SHARE_ROWS - 1,
        };
        let mut note = |table: &String, rows: Option<u64>, verb: &str| {
            let weight = |rows: Option<u64>| rows.unwrap_or(u64::MAX);
            if self
                .largest
                .get(table)
                .is_some_and(|(known, _)| weight(*known) >= weight(rows))
            {
                return;
            }
            let what = match rows {
                Some(rows) => format!("{verb} {rows} rows of {table}"),
                None => format!("{verb} {table}"),
            };
            let change = LargeChange {
                time: transaction.time,
                transaction: transaction.id(),
                what,
            };
            self.largest.insert(table.clone(), (rows, change));
        };
        for (table, counts) in &transaction.tables {
            let rows = counts.updated + counts.deleted;
            match (counts.updated, counts.deleted) {
                _ if counts.truncations > 0 => note(table, None, "truncated"),
                _ if rows <= allowed => {}
                (0, _) => note(table, Some(rows), "deleted"),
                (_, 0) => note(table, Some(rows), "updated"),
                _ => note(table, Some(rows), "updated or deleted"),
            }
        }
        for (table, change) in &transaction.schema {
            if *change == SchemaChange::DroppedTable {
                note(table, None, "dropped");
            }
        }
    }

    /// Returns the changes that are too large, one for each transaction. `now` dates replicated ones.
    pub(super) async fn judge(
        mut self,
        session: &Session,
        now: Timestamp,
    ) -> Result<Vec<LargeChange>, Fault> {
        if let Some(AlertRule::Percent(share)) = self.rule
            && !self.largest.is_empty()
        {
            let tables: Vec<_> = self.largest.keys().cloned().collect();
            for row in session.query(ESTIMATES, &[&tables]).await? {
                let table: &str = row.get(0);
                let total: i64 = row.get(1);
                let allowed = u64::try_from(total).unwrap_or_default() * u64::from(share) / 100;
                if self
                    .largest
                    .get(table)
                    .and_then(|(rows, _)| *rows)
                    .is_some_and(|rows| rows <= allowed)
                {
                    self.largest.remove(table);
                }
            }
        }
        let mut found: Vec<_> = self.largest.into_values().collect();
        found.sort_by_key(|(rows, change)| (change.time, rows.map(std::cmp::Reverse)));
        found.dedup_by_key(|(_, change)| (change.time, change.transaction));
        let date = |mut change: LargeChange| {
            if change.time == Timestamp::default() {
                change.time = now;
            }
            change
        };
        Ok(found.into_iter().map(|(_, change)| date(change)).collect())
    }
}
