//! Finds out whether the state of a dropped table is really its last one.
//!
//! The log cannot restore a table without a key, or one that was altered just before its drop. Such a table gets an
//! earlier state. That is as good as its last moment only if nobody has written or converted its rows since.

use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_layer::description::Details;
use holdfast_postgres_log::changes::CollectedMessages;
use holdfast_postgres_log::summary::TransactionCounter;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_state::segment::SegmentState;
use holdfast_types::changes::TransactionSummary;
use holdfast_types::{Fault, SegmentId, Timestamp};
use std::collections::BTreeSet;

use super::SelectedDatabase;
use super::log::LogRestore;

/// How many segments' details are held at once.
const BATCH: usize = 256;

/// What the log says about the requested tables that are gone at its end.
#[derive(Debug, Default)]
pub(super) struct DroppedTables {
    /// Whether the request has no other table.
    pub(super) are_all: bool,
    /// The name of one that was written after the restored state, and the time of that commit.
    pub(super) later_write: Option<(String, Timestamp)>,
}

impl LogRestore<'_> {
    /// Looks for writes to dropped tables after `time`. A newer table of the same name counts too.
    pub(super) async fn check_dropped(
        &self,
        selected: &SelectedDatabase,
        time: Timestamp,
    ) -> Result<DroppedTables, Fault> {
        let base = &selected.newest()?.catalog;
        let database = base.relation_id(Oid(0));
        let (Some(chosen), Some(last)) = (selected.chosen(), self.log.last_segment(database))
        else {
            return Ok(DroppedTables::default());
        };
        let end = SegmentState::read(self.log, database, last).await?;
        let is_gone = |oid: &Oid| !end.description.schema.relations.contains_key(oid);
        let layouts = base.relations.iter().map(|entry| &entry.layout);
        let names: BTreeSet<String> = layouts
            .filter(|layout| chosen.contains(&layout.oid) && is_gone(&layout.oid))
            .map(|layout| layout.display_name())
            .collect();
        if names.is_empty() {
            return Ok(DroppedTables::default());
        }
        let listing = self.log.segments(database, base.timeline, base.end.0);
        let mut segments = listing.await?;
        if self.is_upper_bound() {
            segments.extend(self.log.segments_after(database, last).await?);
        }
        segments.retain(|segment| time < segment.until);
        Ok(DroppedTables {
            are_all: chosen.iter().all(is_gone),
            later_write: self.find_write(selected, &segments, &names, time).await?,
        })
    }

    async fn find_write(
        &self,
        selected: &SelectedDatabase,
        segments: &[SegmentId],
        names: &BTreeSet<String>,
        time: Timestamp,
    ) -> Result<Option<(String, Timestamp)>, Fault> {
        let base = &selected.newest()?.catalog;
        let database = base.relation_id(Oid(0));
        let find_in = |transaction: &TransactionSummary| {
            let name = names.iter().find(|name| {
                transaction.tables.contains_key(*name) || transaction.has_converted(name)
            });
            name.filter(|_| time < transaction.time)
                .map(|name| (name.clone(), transaction.time))
        };
        for batch in segments.chunks(BATCH) {
            let stored = self.log.details(database, batch).await?;
            for (segment, details) in batch.iter().zip(stored) {
                let summary = from_json::<Details>(&details)?.summary.unwrap_or_default();
                let migrations = summary.migrations.iter().map(|own| &own.transaction);
                let ddl = migrations.chain(&summary.stand_ins);
                let conversions = ddl.filter(|step| !step.alterations.is_empty());
                if let Some(write) = summary.largest.iter().chain(conversions).find_map(find_in) {
                    return Ok(Some(write));
                }
                // A summary has no times for its smaller transactions.
                let mut others = summary.others.iter().flat_map(|all| all.maxima.keys());
                if !others.any(|name| names.contains(name)) {
                    continue;
                }
                let layouts = base.relations.iter().map(|entry| &entry.layout);
                let mut counter = TransactionCounter::knowing(layouts);
                let changes = self.log.changes(database, vec![*segment]);
                let window = WalPosition(segment.start)..WalPosition(segment.end);
                let mut messages = CollectedMessages::new(changes, window, Timestamp::MAX);
                while let Some(message) = messages.next().await? {
                    if let Some(write) = counter.count(&message)?.as_ref().and_then(find_in) {
                        return Ok(Some(write));
                    }
                }
            }
        }
        Ok(None)
    }
}
