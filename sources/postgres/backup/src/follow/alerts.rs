//! Finds the changes that an alert rule does not allow: single transactions, and bursts of deletions.

use holdfast_postgres_server::session::Session;
use holdfast_types::changes::{SchemaChange, TransactionSummary};
use holdfast_types::{AlertRule, DeletionBurst, Fault, LargeChange, Millis, Timestamp};
use std::collections::BTreeMap;

use super::deletion_window::{DeletionWindow, RowFlow, TableStatistics};

/// A rule in percent ignores changes of fewer rows than this. Otherwise each update of a small
/// table would raise an alert.
const MIN_SHARE_ROWS: u64 = 100;

/// Like [`MIN_SHARE_ROWS`], for the sum of a burst.
const MIN_SHARE_BURST_ROWS: u64 = 1000;

/// Reads the [`TableStatistics`] of some tables. They may already lack the deleted rows.
const STATISTICS: &str = "SELECT n.nspname || '.' || c.relname AS name,
    greatest(c.reltuples::int8, pg_catalog.pg_stat_get_live_tuples(c.oid)) AS estimate,
    pg_catalog.pg_stat_get_live_tuples(c.oid) AS live,
    pg_catalog.pg_stat_get_tuples_deleted(c.oid) AS deleted
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname || '.' || c.relname = ANY ($1)";

/// The changes that may be too large.
#[derive(Debug, Default)]
pub(super) struct AlertCandidates {
    pub(super) rule: Option<AlertRule>,
    /// The largest change of each table in this round.
    largest: BTreeMap<String, TableChange>,
    windows: BTreeMap<String, DeletionWindow>,
    /// The time of the previous round. It precedes the replicated transactions of this one.
    previous_time: Timestamp,
}

/// What one transaction did to one table.
#[derive(Debug)]
struct TableChange {
    /// The updated and deleted rows. A truncation or a drop has none.
    rows: Option<u64>,
    deleted: u64,
    change: LargeChange,
}

impl TableChange {
    fn is_deletion(&self) -> bool {
        self.rows == Some(self.deleted)
    }
}

impl AlertCandidates {
    /// `start` precedes all changes that will be added.
    pub(super) fn new(start: Timestamp) -> Self {
        Self {
            previous_time: start,
            ..Self::default()
        }
    }

    /// Adds a transaction of the log, or a stand-in.
    pub(super) fn add(&mut self, transaction: &TransactionSummary) {
        let Some(rule) = self.rule else { return };
        self.add_single(transaction);
        let time = if transaction.time == Timestamp::default() {
            self.previous_time
        } else {
            transaction.time
        };
        for (table, counts) in &transaction.tables {
            if counts.inserted + counts.deleted == 0 {
                continue;
            }
            let flow = RowFlow {
                since: transaction.since.unwrap_or(time.minus(Millis(1))),
                inserted: counts.inserted,
                deleted: counts.deleted,
            };
            let window = self.windows.entry(table.clone()).or_default();
            window.add(time, flow, count_harmless_fall(rule));
        }
    }

    /// Like [`Self::add`], but its rows are not summed. A migration's rows were added with its lines.
    pub(super) fn add_single(&mut self, transaction: &TransactionSummary) {
        let allowed = match self.rule {
            None => return,
            Some(AlertRule::Rows(rows)) => rows,
            Some(AlertRule::Percent(_)) => MIN_SHARE_ROWS - 1,
        };
        let mut note = |table: &String, rows: Option<u64>, deleted: u64, verb: &str| {
            let weight = |rows: Option<u64>| rows.unwrap_or(u64::MAX);
            if self
                .largest
                .get(table)
                .is_some_and(|known| weight(known.rows) >= weight(rows))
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
                burst: None,
            };
            let own = TableChange {
                rows,
                deleted,
                change,
            };
            self.largest.insert(table.clone(), own);
        };
        for (table, counts) in &transaction.tables {
            let deleted = counts.deleted;
            let rows = counts.updated + deleted;
            match (counts.updated, deleted) {
                _ if counts.truncations > 0 => note(table, None, deleted, "truncated"),
                _ if rows <= allowed => {}
                (0, _) => note(table, Some(rows), deleted, "deleted"),
                (_, 0) => note(table, Some(rows), deleted, "updated"),
                _ => note(table, Some(rows), deleted, "updated or deleted"),
            }
        }
        for (table, change) in &transaction.schema {
            if *change == SchemaChange::DroppedTable {
                note(table, None, 0, "dropped");
            }
        }
    }

    /// Ends a round. Returns the changes that are too large, one for each transaction or burst. `now`
    /// dates replicated ones.
    pub(super) async fn judge(
        &mut self,
        session: &Session,
        now: Timestamp,
    ) -> Result<Vec<LargeChange>, Fault> {
        self.previous_time = now;
        let mut largest = std::mem::take(&mut self.largest);
        let Some(rule) = self.rule else {
            self.windows.clear();
            return Ok(Vec::new());
        };
        let harmless = count_harmless_fall(rule);
        let windows = self.windows.iter();
        let fallen = windows.filter(|(_, window)| window.needs_judgement(harmless));
        let tables = fallen.map(|(table, _)| table).chain(largest.keys());
        let statistics = read_statistics(session, tables.cloned().collect()).await?;
        let find_statistics = |table: &String| statistics.get(table).copied().unwrap_or_default();

        largest.retain(|table, own| {
            is_too_large(rule, own, self.windows.get(table), find_statistics(table))
        });
        let mut bursts = Vec::new();
        for (table, window) in &mut self.windows {
            if window.needs_judgement(harmless) {
                window.explain(largest.get(table).map_or(0, |own| own.deleted));
                let statistics = find_statistics(table);
                let before = statistics.live + window.find_fall().count_lost();
                let allowed = count_allowed(rule, before.max(statistics.estimate));
                if let Some(fall) = window.judge(allowed, statistics, now) {
                    bursts.push(describe_burst(table, fall, now));
                    largest.retain(|other, own| other != table || !own.is_deletion());
                }
            }
            window.advance(now, harmless);
        }
        self.windows.retain(|_, window| !window.is_empty());

        let mut found: Vec<_> = largest.into_values().collect();
        found.sort_by_key(|own| (own.change.time, own.rows.map(std::cmp::Reverse)));
        found.dedup_by_key(|own| (own.change.time, own.change.transaction));
        let date = |mut change: LargeChange| {
            if change.time == Timestamp::default() {
                change.time = now;
            }
            change
        };
        let singles = found.into_iter().map(|own| date(own.change));
        Ok(singles.chain(bursts).collect())
    }
}

/// Returns the fall that a rule allows in a table of any size.
fn count_harmless_fall(rule: AlertRule) -> u64 {
    match rule {
        AlertRule::Rows(rows) => rows,
        AlertRule::Percent(_) => MIN_SHARE_BURST_ROWS - 1,
    }
}

fn count_allowed(rule: AlertRule, table_rows: u64) -> u64 {
    match rule {
        AlertRule::Rows(rows) => rows,
        AlertRule::Percent(share) => table_rows * u64::from(share) / 100,
    }
}

/// Whether a single transaction raises an alert.
fn is_too_large(
    rule: AlertRule,
    change: &TableChange,
    window: Option<&DeletionWindow>,
    statistics: TableStatistics,
) -> bool {
    let Some(rows) = change.rows else { return true };
    // A queue is nearly empty, so each of its batches is a large share.
    let is_share = matches!(rule, AlertRule::Percent(_));
    let is_excused = |window: &DeletionWindow| {
        window.has_reported(rows) || is_share && window.is_queue_batch(rows, statistics)
    };
    rows > count_allowed(rule, statistics.estimate)
        && !(change.is_deletion() && window.is_some_and(is_excused))
}

fn describe_burst(table: &str, fall: RowFlow, now: Timestamp) -> LargeChange {
    LargeChange {
        time: now,
        transaction: None,
        what: format!("deleted at least {} rows of {table}", fall.deleted),
        burst: Some(DeletionBurst {
            table: table.to_owned(),
            since: fall.since,
        }),
    }
}

async fn read_statistics(
    session: &Session,
    tables: Vec<String>,
) -> Result<BTreeMap<String, TableStatistics>, Fault> {
    let mut found = BTreeMap::new();
    if tables.is_empty() {
        return Ok(found);
    }
    for row in session.query(STATISTICS, &[&tables]).await? {
        let read_count =
            |column: &str| u64::try_from(row.get::<_, i64>(column)).unwrap_or_default();
        let statistics = TableStatistics {
            estimate: read_count("estimate"),
            live: read_count("live"),
            deleted: read_count("deleted"),
        };
        found.insert(row.get("name"), statistics);
    }
    Ok(found)
}
