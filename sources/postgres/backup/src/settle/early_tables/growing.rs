//! Copies the large tables without a key that only grow, such as logs of events, before a full's final snapshot.
//!
//! Such a table needs one snapshot for all its pages. Under the final snapshot, the slot would stand still for that
//! long. Under an earlier one, the log is drained meanwhile, and then adds the newer rows.

use holdfast_source::LayerWriter;
use holdfast_types::Fault;
use std::sync::Arc;

use super::gathering::make_planner;
use super::{EarlyRead, EarlyReads, EarlyRows};
use crate::log_drain::is_drained;
use crate::plan::{ReadPurpose, RelationPlan};
use crate::settle::SettleContext;
use crate::settle::attempt::take_snapshot;
use crate::settle::replica_snapshot::ReplicaSnapshot;
use crate::settle::whole_tables::copy_tables;

pub(in crate::settle) async fn copy_growing_tables(
    settling: &SettleContext<'_>,
    writer: &mut dyn LayerWriter,
) -> Result<EarlyReads, Fault> {
    let mut reads = EarlyReads::new();
    // A standby has no statistics of writes.
    if !is_drained(settling.backup) || settling.session.info().in_recovery {
        return Ok(reads);
    }
    let Some(planner) = make_planner(settling) else {
        return Ok(reads);
    };
    let (tables, stamps): (Vec<_>, Vec<_>) = planner.list_growing().await?.into_iter().unzip();
    if tables.is_empty() {
        return Ok(reads);
    }
    let mut replica = ReplicaSnapshot::default();
    let mut held = Box::pin(take_snapshot(settling, &mut replica)).await?;
    let copying = Box::pin(copy_tables(settling, &tables, &mut held, replica, writer));
    let mut copies = settling.drain().run_beside(copying).await?;
    copies.retain(|table, _| !settling.unread().contains_key(table));
    for (table, standing) in tables.into_iter().zip(stamps) {
        let oid = table.layout.oid;
        let Some(copy) = copies.remove(&oid) else {
            continue;
        };
        let read = EarlyRead {
            plan: RelationPlan {
                layout: table.layout,
                standing,
                part_pages: 0,
                last_page: 0,
                purpose: ReadPurpose::Copy,
                keeps_cache: false,
            },
            start: held.lsn(),
            rows: EarlyRows::Layer(copy),
        };
        reads.insert(oid, Arc::new(read));
    }
    Ok(reads)
}
