//! Copies the large tables without a key that only grow, such as logs of events, before a full's final snapshot.
//!
//! Such a table needs one snapshot for all its pages. Under the final snapshot, the slot would stand still for that
//! long. Under an earlier one, the log is drained meanwhile, and then adds the newer rows.

use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_source::LayerWriter;
use holdfast_types::{ErrorCode, Fault};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::gathering::{RETRY_PAUSE, make_planner};
use super::{EarlyRead, EarlyReads, EarlyRows};
use crate::early_reads::find_snapshot_limit;
use crate::log_drain::is_drained;
use crate::plan::{ReadPurpose, RelationPlan};
use crate::settle::final_snapshot::take_snapshot;
use crate::settle::replica_snapshot::ReplicaSnapshot;
use crate::settle::whole_tables::{CopiedPart, TableCopier};
use crate::settle::window::WindowStart;
use crate::spans::RelationSize;
use crate::yielding::{Lookout, YieldingWork};

/// How often copies may give way to the application, before the rest is left to the final snapshot.
const MAX_INTERRUPTIONS: u32 = 10;

/// Gives each large table a snapshot of its own, so that an interruption costs only that table.
pub(in crate::settle) async fn copy_growing_tables(
    copier: &TableCopier<'_>,
    window: &WindowStart,
    lookout: &Lookout<'_>,
    work: YieldingWork<'_>,
    writer: &mut dyn LayerWriter,
) -> Result<EarlyReads, Fault> {
    let source = copier.source;
    let mut reads = EarlyReads::new();
    // A standby has no statistics of writes.
    if !is_drained(source.backup) || source.session.info().in_recovery {
        return Ok(reads);
    }
    let Some(planner) = make_planner(source, window) else {
        return Ok(reads);
    };
    let (mut tables, mut stamps): (Vec<_>, Vec<_>) =
        planner.list_growing().await?.into_iter().unzip();
    let mut first_snapshot = None;
    let mut interruptions = 0;
    while !tables.is_empty() && interruptions < MAX_INTERRUPTIONS && !copier.guard.is_given_up() {
        let count = count_batch(&tables, find_snapshot_limit(source.member));
        let copying = Box::pin(lookout.watch(work, copy_batch(copier, &tables[..count], writer)));
        let outcome = source.drain().run_beside(copying).await;
        if let Err(fault) = &outcome
            && fault.code == ErrorCode::Unavailable
        {
            interruptions += 1;
            let name = tables[0].layout.display_name();
            source.backup.notes.add(format!(
                "the copy of {name} starts again: {}",
                fault.message
            ));
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        }
        let batch = tables.drain(..count).zip(stamps.drain(..count));
        let (snapshot, mut copies) = match outcome {
            Ok(copied) => copied,
            // A table was altered, and the final snapshot reads it as it is then.
            Err(fault) if matches!(fault.code, ErrorCode::HistoryGone | ErrorCode::NotFound) => {
                continue;
            }
            Err(fault) => return Err(fault),
        };
        // With one start, one pass over the log serves all tables.
        let start = *first_snapshot.get_or_insert(snapshot);
        for (table, stamp) in batch {
            let oid = table.layout.oid;
            if let Some(copy) = copies.remove(&oid) {
                let plan = plan_copy(table, stamp);
                let rows = EarlyRows::Layer { copy, snapshot };
                reads.insert(oid, Arc::new(EarlyRead { plan, start, rows }));
            }
        }
    }
    Ok(reads)
}

/// Counts the first tables that fit under one snapshot. That is at least one.
fn count_batch(tables: &[RelationSize], max_bytes: u64) -> usize {
    let mut bytes = 0;
    for (count, table) in tables.iter().enumerate() {
        bytes += table.total_bytes;
        if bytes > max_bytes {
            return count.max(1);
        }
    }
    tables.len()
}

/// Returns the position of the snapshot, and the copies of the tables that could be read.
async fn copy_batch(
    copier: &TableCopier<'_>,
    tables: &[RelationSize],
    writer: &mut dyn LayerWriter,
) -> Result<(WalPosition, BTreeMap<Oid, CopiedPart>), Fault> {
    let mut replica = ReplicaSnapshot::default();
    let mut held = Box::pin(take_snapshot(copier.source, &mut replica)).await?;
    let mut copies = Box::pin(copier.copy_tables(tables, &mut held, replica, writer)).await?;
    copies.retain(|table, _| !copier.unreadable.contains(*table));
    Ok((held.lsn(), copies))
}

fn plan_copy(table: RelationSize, standing: RelationStamp) -> RelationPlan {
    RelationPlan {
        layout: table.layout,
        standing,
        part_pages: 0,
        last_page: 0,
        purpose: ReadPurpose::Copy,
        keeps_cache: false,
    }
}
