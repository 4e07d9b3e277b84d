//! Gathers what has happened to a table since the undone changes. The planner's `verdict` judges it.

mod new_columns;
mod rewrites;
pub(crate) mod sample;

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::changes::TransactionSummary;
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeMap;

use super::UndoTable;
use super::comparison::{Obstacle, UndoComparison, may_concern_dropped};
use super::later_writes::WriteFilter;
use super::live_tables::LiveTable;
use super::migrations::list_steps;
use super::moves::Commits;
use super::report::ask;
use super::undone_changes::TableChanges;
use crate::planner::evidence::{Evidence, FilledTable, LaterUpdate, OldRows, Replacement, Sample};
use crate::planner::thresholds::{BULK_ROWS, MIN_VALUES};
use crate::planner::timeline::{Timeline, Touch};

/// The rows of a larger table are estimated, and not counted.
const MAX_COUNTED_BYTES: u64 = 8 << 20;

/// Selects the table named `$1`.`$2`, unless it is among `$3`.
const NAMESAKE: &str = "SELECT FROM pg_catalog.pg_class AS c
    JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p') AND n.nspname = $1 AND c.relname = $2 AND c.oid <> ALL ($3)";

/// Lists the other transactions after the first of `commits` that changed definitions or an ORM's record, oldest first.
pub(crate) async fn list_later_migrations(
    history: &JoinedHistory<'_>,
    commits: &Commits,
    since: Timestamp,
) -> Result<Vec<TransactionSummary>, Fault> {
    let mut steps = list_steps(history, since, history.last().kept_until()).await?;
    steps.retain(|step| {
        let commit = step.commit.map(WalPosition);
        commit.is_some_and(|commit| commits.range.start < commit && !commits.has(commit))
    });
    Ok(steps)
}

impl UndoTable {
    /// Whether the undo puts or sets rows back, which a later migration may have missed.
    pub(crate) fn writes_old_rows(&self) -> bool {
        let counts = self.difference.counts;
        self.has_whole_rows && counts.deleted + counts.updated > 0
    }
}

impl UndoComparison<'_> {
    /// Gives `table` its verdict.
    pub(crate) async fn judge_later_changes(
        &self,
        changes: &TableChanges<'_>,
        history: &DatabaseHistory<'_>,
        mut table: UndoTable,
    ) -> Result<UndoTable, Obstacle> {
        let timeline = Timeline::new(table.live.name.to_string(), &self.later_migrations);
        let mut evidence = Evidence {
            is_logged: self.is_same,
            old_rows: None,
            rewrite: None,
            replacement: None,
            moves: timeline.list_moves(&table.columns.dropped),
            timeline: timeline.clone(),
        };
        if !evidence.moves.is_empty() && !Box::pin(may_concern_dropped(changes, &table)).await? {
            evidence.moves.clear();
        }
        let last = changes.find_last_layout()?;
        if let Some(last) = last {
            let counts = changes.expected();
            let truncated = counts.is_some_and(|counts| counts.truncations > 0);
            evidence.rewrite =
                Box::pin(self.find_rewrite(last, truncated, &table, &timeline)).await?;
            evidence.replacement = self.find_replacement(last, &table.live).await?;
        }
        if table.writes_old_rows() {
            let mut old = Box::pin(self.read_old_rows(&table, &timeline)).await?;
            evidence.old_rows = Some(old.clone());
            if last.is_some() && evidence.needs_sample() {
                (table, old.sample) = Box::pin(self.take_sample(history, table)).await?;
                if matches!(
                    old.sample,
                    Sample::Taken {
                        rows: ..MIN_VALUES,
                        ..
                    }
                ) {
                    old.updates = self.list_updates(&timeline).await?;
                }
                evidence.old_rows = Some(old);
            }
        }
        table.verdict = evidence.judge();
        Ok(table)
    }

    /// `stored` is the table after the changes.
    async fn find_replacement(
        &self,
        stored: &Layout,
        live: &LiveTable,
    ) -> Result<Option<Replacement>, Fault> {
        let name = QualifiedName::new(&stored.schema, &stored.name);
        // In another database, every table is another one.
        if !self.is_same || live.is_original && live.name == name {
            return Ok(None);
        }
        let is_replaced = !live.is_original
            || !self
                .session
                .query(NAMESAKE, &[&stored.schema, &stored.name, &live.ancestors])
                .await?
                .is_empty();
        Ok(is_replaced.then(|| Replacement {
            name: name.to_string(),
            is_kept: live.is_original,
        }))
    }

    async fn read_old_rows(
        &self,
        table: &UndoTable,
        timeline: &Timeline<'_>,
    ) -> Result<OldRows, Fault> {
        let mut old = OldRows {
            deleted: table.difference.counts.deleted,
            updated: table.difference.counts.updated,
            live_rows: self.estimate_rows(&table.live).await?,
            new_columns: table.sample_new_columns(self.session).await?,
            ..OldRows::default()
        };
        if table.newer_columns().next().is_some() && self.is_same {
            old.updates = self.list_updates(timeline).await?;
        }
        if !timeline.lasting.is_empty() {
            old.links = self.read_links(&table.live).await?;
            old.filled_tables = self.list_filled_tables(timeline, &old.links).await?;
        }
        Ok(old)
    }

    async fn estimate_rows(&self, live: &LiveTable) -> Result<u64, Fault> {
        let sql = format!(
            include_str!("later_changes/estimate_rows.sql"),
            MAX_COUNTED_BYTES = MAX_COUNTED_BYTES,
            table = live.quoted,
            regclass = live.regclass()
        );
        let rows = ask(self.session, &sql).await?;
        rows.first().map_or(Ok(0), |row| row.number(0))
    }

    async fn read_links(&self, live: &LiveTable) -> Result<BTreeMap<String, bool>, Fault> {
        let sql = include_str!("later_changes/links.sql");
        let links = self.session.query(sql, &[&live.ancestors]).await?;
        let links = links.iter();
        Ok(links
            .map(|row| (row.get("name"), row.get("is_linked")))
            .collect())
    }

    async fn list_updates(&self, timeline: &Timeline<'_>) -> Result<Vec<LaterUpdate>, Fault> {
        let mut filter = WriteFilter {
            table: timeline.table.clone(),
            count: |counts| counts.updated,
            min_rows: BULK_ROWS,
            since: self.period.since,
            until: self.history.last().kept_until(),
        };
        let mut writes = self.list_later_writes(&filter).await?;
        if let Some(record) = timeline.find_last_record() {
            // A migration may have gone row by row.
            filter.min_rows = 1;
            filter.until = record.time;
            let small = self.list_later_writes(&filter).await?.into_iter();
            writes.extend(
                small.filter(|write| write.rows < BULK_ROWS && Some(write.commit) < record.commit),
            );
        }
        let updates = writes.into_iter().map(|write| LaterUpdate {
            commit: write.commit,
            number: write.number,
            rows: write.rows,
            is_undo: write.number.is_some_and(|xid| self.earlier_undos.has(xid)),
        });
        Ok(updates.collect())
    }

    /// Counts the rows that migrations may have written in each touched table, from the first that touched it on.
    async fn list_filled_tables(
        &self,
        timeline: &Timeline<'_>,
        links: &BTreeMap<String, bool>,
    ) -> Result<Vec<FilledTable>, Fault> {
        let mut filled = Vec::new();
        for (name, (touch, first)) in timeline.list_touched() {
            if !touch.may_derive(links.get(name).copied()) {
                continue;
            }
            let record = timeline.find_last_record();
            let last = record.filter(|record| record.commit > first.commit);
            let last = last.unwrap_or(first);
            let filter = WriteFilter {
                table: name.clone(),
                count: match touch {
                    Touch::Created => |counts| counts.inserted,
                    Touch::AddedColumn => |counts| counts.updated,
                },
                min_rows: 1,
                since: first.time,
                until: last.time,
            };
            let writes = self.list_later_writes(&filter).await?.into_iter();
            let deployed = writes.filter(|write| {
                (first.commit..=last.commit).contains(&Some(write.commit))
                    && (write.rows >= BULK_ROWS || timeline.may_have_made(write.commit))
            });
            filled.push(FilledTable {
                name: name.clone(),
                touch,
                rows: deployed.map(|write| write.rows).sum(),
            });
        }
        Ok(filled)
    }
}
