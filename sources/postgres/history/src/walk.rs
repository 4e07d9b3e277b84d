//! Passes a database's transactions to a visitor, newest first. The walk reads summaries, and only reads the
//! changes themselves where a summary is not enough for the visitor.

use futures::TryStreamExt;
use holdfast_postgres_layer::catalog::{CommitTimes, from_json};
use holdfast_postgres_layer::description::Details;
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_layer::rows::relation_range;
use holdfast_postgres_layer::schema_changes::NamedMarks;
use holdfast_postgres_log::changes::CollectedMessages;
use holdfast_postgres_log::summary::{
    Migration, OtherTransactions, Rollup, Summary, TransactionCounter,
};
use holdfast_postgres_schema::HIDDEN;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_source::Change;
use holdfast_types::changes::{RowCounts, TransactionSummary};
use holdfast_types::{Fault, Position, SegmentId, Timestamp};
use std::collections::BTreeMap;
use std::ops::Range;

use crate::windows::{CLOCK_SLACK, DatabaseHistory, HistoryWindow};

/// The number of segments that are read at once.
const AT_ONCE: usize = 32;

/// A part of the history.
#[derive(Debug, Clone)]
pub struct HistoryPart {
    pub commits: Range<WalPosition>,
    pub since: Timestamp,
    pub until: Timestamp,
    /// Whether it consists of several segments, which have summaries too.
    pub(crate) is_rollup: bool,
}

/// Receives transactions and stand-ins, each once. Those of one part come in any order.
pub trait Visitor: Send {
    /// Whether anything in a part can still matter.
    fn needs(&self, part: &HistoryPart) -> bool;

    /// Takes the totals of the transactions that a summary does not name. The `named` ones follow through
    /// [`Self::take`]. Returns `false` to get every transaction of the part instead.
    fn take_others(
        &mut self,
        others: &OtherTransactions,
        named: &[TransactionSummary],
        part: &HistoryPart,
    ) -> bool;

    fn take(&mut self, transaction: TransactionSummary);
}

impl HistoryPart {
    /// Whether it may have a change in a period.
    pub fn overlaps(&self, since: Timestamp, until: Timestamp) -> bool {
        since <= self.until.plus(CLOCK_SLACK) && self.since <= until.plus(CLOCK_SLACK)
    }

    /// Passes a transaction on if it is in this part. A replicated transaction has no time, and gets the
    /// times of the part.
    fn pass(&self, mut transaction: TransactionSummary, visitor: &mut dyn Visitor) {
        if !remove_own_work(&mut transaction) {
            return;
        }
        if transaction.time == Timestamp::default() {
            transaction.since = Some(self.since);
            transaction.time = self.until;
        }
        if transaction
            .commit
            .is_none_or(|commit| self.commits.contains(&WalPosition(commit)))
        {
            visitor.take(transaction);
        }
    }

    /// Passes on the summary of exactly this part. Returns `false` instead if it does not suffice.
    fn pass_summary(&self, summary: &Summary, visitor: &mut dyn Visitor) -> bool {
        let is_named = |migration: &Migration| {
            let commit = migration.transaction.commit;
            !migration.has_rows || summary.largest.iter().any(|own| own.commit == commit)
        };
        if !summary.migrations.iter().all(is_named) {
            return false;
        }
        if let Some(others) = &summary.others {
            let is_enough = visitor.take_others(others, &summary.largest, self);
            if !is_enough {
                return false;
            }
        }
        for transaction in &summary.largest {
            self.pass(summary.add_definitions(transaction.clone()), visitor);
        }
        self.pass_unlogged(summary, visitor);
        true
    }

    /// Passes on the stand-ins, and the migrations without rows. Only the summary has those.
    fn pass_unlogged(&self, summary: &Summary, visitor: &mut dyn Visitor) {
        let migrations = summary.migrations.iter().filter(|own| !own.has_rows);
        let migrations = migrations.map(|own| &own.transaction);
        for transaction in summary.stand_ins.iter().chain(migrations) {
            self.pass(transaction.clone(), visitor);
        }
    }
}

/// Takes the work tables of Holdfast's restores out of a transaction. Returns `false` if it had nothing else.
fn remove_own_work(transaction: &mut TransactionSummary) -> bool {
    let count = |own: &TransactionSummary| own.tables.len() + own.schema.len();
    let before = count(transaction);
    transaction
        .tables
        .retain(|name, _| !name.starts_with(HIDDEN));
    transaction.schema.retain(|name, _| !name.contains(HIDDEN));
    before == 0 || count(transaction) > 0
}

/// A segment, and the part that it adds to those before it.
type SegmentPart = (SegmentId, HistoryPart);

impl DatabaseHistory<'_> {
    /// Visits the windows. Returns notes on what their counts lack.
    pub async fn walk(&self, visitor: &mut dyn Visitor) -> Result<Vec<String>, Fault> {
        let mut notes = Vec::new();
        for window in self.join_windows().iter().rev() {
            let part = HistoryPart {
                commits: window.commits.clone(),
                since: window.since,
                until: window.until,
                is_rollup: false,
            };
            match &window.segments {
                Some(segments) => self.walk_log(&split(window, segments), visitor).await?,
                None if visitor.needs(&part) => {
                    notes.extend(self.walk_layer(window.place + 1, &part, visitor).await?)
                }
                None => {}
            }
        }
        Ok(notes)
    }

    /// Visits the logs of former primaries. They may repeat transactions of a layer's history.
    pub(crate) async fn walk_former_logs(&self, visitor: &mut dyn Visitor) -> Result<(), Fault> {
        for window in self.former_logs.iter().rev() {
            let segments = window.segments.as_deref().unwrap_or_default();
            self.walk_log(&split(window, segments), visitor).await?;
        }
        Ok(())
    }

    /// Joins the windows that share a run of segments, because layers end inside segments and rollups.
    fn join_windows(&self) -> Vec<HistoryWindow> {
        let mut joined: Vec<HistoryWindow> = Vec::new();
        for window in &self.windows {
            let last = joined
                .last_mut()
                .filter(|last| last.commits.end == window.commits.start);
            match (last, &window.segments) {
                (
                    Some(HistoryWindow {
                        commits,
                        until,
                        segments: Some(run),
                        ..
                    }),
                    Some(next),
                ) => {
                    let reached = run.last().copied();
                    run.extend(next.iter().filter(|id| Some(**id) > reached));
                    commits.end = window.commits.end;
                    *until = window.until;
                }
                _ => joined.push(window.clone()),
            }
        }
        joined
    }

    async fn walk_log(
        &self,
        segments: &[SegmentPart],
        visitor: &mut dyn Visitor,
    ) -> Result<(), Fault> {
        let mut blocks = split_at_rollups(segments);
        while !blocks.is_empty() {
            blocks.retain(|(_, part)| visitor.needs(part));
            let batch = blocks.split_off(blocks.len().saturating_sub(AT_ONCE));
            let ends = batch
                .iter()
                .filter_map(|(block, _)| block.last())
                .map(|(id, _)| *id);
            let details = self.read_details(ends.collect()).await?;
            for ((block, part), details) in batch.iter().zip(details).rev() {
                // A rollup only serves if it covers exactly this part. Its writer may have started later or
                // earlier than the window.
                let rollup = details
                    .rollup
                    .filter(|rollup| rollup.window == part.commits && rollup.since == part.since);
                let is_passed = match rollup {
                    Some(rollup) => part.pass_summary(&rollup.summary, visitor),
                    None => false,
                };
                if !is_passed {
                    self.walk_segments(block, visitor).await?;
                }
            }
        }
        Ok(())
    }

    async fn walk_segments(
        &self,
        segments: &[SegmentPart],
        visitor: &mut dyn Visitor,
    ) -> Result<(), Fault> {
        for batch in segments.rchunks(AT_ONCE) {
            let batch: Vec<_> = batch
                .iter()
                .filter(|(_, part)| visitor.needs(part))
                .collect();
            let details = self
                .read_details(batch.iter().map(|(id, _)| *id).collect())
                .await?;
            for ((id, part), details) in batch.into_iter().zip(details).rev() {
                let is_whole = part.commits == (WalPosition(id.start)..WalPosition(id.end));
                let summary = details.summary;
                if !visitor.needs(part) {
                    continue;
                }
                let is_passed = match &summary {
                    Some(summary) if is_whole => part.pass_summary(summary, visitor),
                    _ => false,
                };
                if is_passed {
                    continue;
                }
                let summary = summary.unwrap_or_default();
                part.pass_unlogged(&summary, visitor);
                self.count_segment(*id, part, &summary, visitor).await?;
            }
        }
        Ok(())
    }

    async fn read_details(&self, segments: Vec<SegmentId>) -> Result<Vec<Details>, Fault> {
        let stored = self.chain.log.details(self.id, &segments).await?;
        stored.iter().map(|details| from_json(details)).collect()
    }

    async fn count_segment(
        &self,
        id: SegmentId,
        part: &HistoryPart,
        summary: &Summary,
        visitor: &mut dyn Visitor,
    ) -> Result<(), Fault> {
        let layer = self
            .layers
            .iter()
            .rfind(|layer| layer.catalog.end <= part.commits.start);
        let layouts = layer
            .into_iter()
            .flat_map(|layer| &layer.catalog.relations)
            .map(|entry| &entry.layout);
        let mut counter = TransactionCounter::knowing(layouts);
        let stored = self.chain.log.changes(self.id, vec![id]);
        let mut messages = CollectedMessages::new(stored, part.commits.clone(), Timestamp::MAX);
        while let Some(message) = messages.next().await? {
            if let Some(transaction) = counter.count(&message)? {
                part.pass(summary.add_definitions(transaction), visitor);
            }
        }
        Ok(())
    }

    async fn walk_layer(
        &self,
        place: usize,
        whole: &HistoryPart,
        visitor: &mut dyn Visitor,
    ) -> Result<Option<String>, Fault> {
        let layer = &self.layers[place];
        if let Some(mut stand_in) = self.find_layer_changes(place)
            && remove_own_work(&mut stand_in)
        {
            visitor.take(stand_in);
        }
        for stored in layer.catalog.transactions.iter().rev() {
            let part = HistoryPart {
                commits: stored.window.clone(),
                ..whole.clone()
            };
            if !visitor.needs(&part) {
                continue;
            }
            let is_passed = part.pass_summary(&stored.summary, visitor);
            if !is_passed {
                let transactions = stored.read(layer.layer, self.chain.layer_reader).await?;
                for transaction in transactions {
                    part.pass(transaction, visitor);
                }
            }
        }
        if !layer.catalog.transactions.is_empty() || layer.catalog.commit_times.is_empty() {
            return Ok(None);
        }
        for times in layer.catalog.commit_times.iter().rev() {
            let counted = self.count_versions(layer, times).await?.into_values();
            for transaction in counted {
                if !transaction.tables.is_empty() {
                    whole.pass(transaction, visitor);
                }
            }
        }
        Ok(Some(format!(
            "an earlier release wrote the backup of database {} that ends at {}: its insertions are counted as updates",
            self.name, whole.until
        )))
    }

    /// Returns a stand-in for the definitions that differ between a layer and the one before.
    fn find_layer_changes(&self, place: usize) -> Option<TransactionSummary> {
        let then = self.catalog(place - 1);
        let now = self.catalog(place);
        let schema = NamedMarks::of_layer(now)?.changes_since(&NamedMarks::of_layer(then)?);
        (!schema.is_empty()).then(|| TransactionSummary {
            time: now.ended_at,
            since: Some(then.ended_at),
            schema,
            ..TransactionSummary::default()
        })
    }

    /// Counts the changes of some commits in a layer that has no list of its transactions.
    async fn count_versions(
        &self,
        layer: &LayerCatalog,
        times: &CommitTimes,
    ) -> Result<BTreeMap<u64, TransactionSummary>, Fault> {
        let layer_reader = self.chain.layer_reader;
        let catalog = &layer.catalog;
        let entries = layer_reader.blob(layer.layer, &times.object).await?;
        let begin = |(commit, time): (WalPosition, Option<Timestamp>)| {
            (
                commit.0,
                TransactionSummary {
                    commit: Some(commit.0),
                    time: time.unwrap_or_default(),
                    ..TransactionSummary::default()
                },
            )
        };
        let mut transactions: BTreeMap<_, _> = CommitTimes::decode(&entries).map(begin).collect();
        for layout in catalog.relations.iter().map(|entry| &entry.layout) {
            let name = layout.display_name();
            let mut count = |commit: u64, counts: RowCounts| {
                if let Some(transaction) = transactions.get_mut(&commit) {
                    transaction
                        .tables
                        .entry(name.clone())
                        .or_default()
                        .add(counts);
                }
            };
            let none = RowCounts::default();
            for (_, position) in catalog
                .truncations
                .iter()
                .filter(|(oid, _)| *oid == layout.oid)
            {
                count(
                    position.commit.0,
                    RowCounts {
                        truncations: 1,
                        ..none
                    },
                );
            }
            let mut batches =
                layer_reader.rows(layer.layer, &catalog.versions, relation_range(layout.oid));
            while let Some(batch) = batches.try_next().await? {
                for row in &batch {
                    match (row.position, &row.change) {
                        (Position::Lsn(at), Change::Delete) => {
                            count(at.lsn, RowCounts { deleted: 1, ..none })
                        }
                        (Position::Lsn(at), Change::Put(_)) => {
                            count(at.lsn, RowCounts { updated: 1, ..none })
                        }
                        _ => {}
                    }
                }
            }
        }
        Ok(transactions)
    }
}

/// Gives each segment the part of a window that no earlier one has.
fn split(window: &HistoryWindow, segments: &[SegmentId]) -> Vec<SegmentPart> {
    let mut start = window.commits.start;
    let mut since = window.since;
    let mut parts = Vec::with_capacity(segments.len());
    for id in segments {
        let end = WalPosition(id.end).clamp(start, window.commits.end);
        let part = HistoryPart {
            commits: start..end,
            since: since.min(id.until),
            until: id.until,
            is_rollup: false,
        };
        parts.push((*id, part));
        start = end;
        since = id.until;
    }
    parts
}

/// Splits segments after each one that may have a rollup.
fn split_at_rollups(segments: &[SegmentPart]) -> Vec<(&[SegmentPart], HistoryPart)> {
    let blocks = segments
        .split_inclusive(|(_, part)| Rollup::period_of(part.until) > Rollup::period_of(part.since));
    let join = |block: &[SegmentPart]| {
        let ((_, first), (_, last)) = block.first().zip(block.last())?;
        Some(HistoryPart {
            commits: first.commits.start..last.commits.end,
            since: first.since,
            until: last.until,
            is_rollup: true,
        })
    };
    blocks
        .filter_map(|block| Some((block, join(block)?)))
        .collect()
}
