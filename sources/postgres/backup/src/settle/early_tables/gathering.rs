//! Finds the early reads that the spans have completed, and makes those that are still missing.
//!
//! Both precede the final snapshot. A worker that has lost its lease may store an extent later, and
//! that extent could have rows from after the layer's end.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::catalog::split_relation_id;
use holdfast_types::{Fault, Relation};
use std::sync::Arc;
use std::time::Duration;

use super::{EarlyRead, EarlyReads, EarlyRows};
use crate::early_reads::planner::EarlyReadPlanner;
use crate::early_reads::{TABLE_END, rows_folder};
use crate::plan::{ReadPurpose, read_start, relation_plan};
use crate::read::SpanReader;
use crate::settle::SettleContext;

/// The number of spans that the last step reads at once.
const AT_ONCE: usize = 4;

/// The time that a statement gets after a read has yielded to it.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Returns the complete early reads among planned relations.
pub(in crate::settle) async fn list_early_reads(
    settling: &SettleContext<'_>,
    planned: &[Relation],
) -> Result<EarlyReads, Fault> {
    let mut reads = EarlyReads::new();
    for relation in planned {
        let (database, table) = split_relation_id(relation.id);
        if database != settling.plan.database || relation.definition.is_empty() {
            continue;
        }
        let plan = relation_plan(relation)?;
        if plan.purpose == ReadPurpose::Base {
            continue;
        }
        let folder = rows_folder(settling.backup, relation);
        let extents = folder.list_from(0).await?;
        if extents.last().is_some_and(|last| last.end == TABLE_END) {
            let read = EarlyRead {
                plan,
                start: read_start(relation),
                rows: EarlyRows::WorkFiles { folder, extents },
            };
            reads.insert(table, Arc::new(read));
        }
    }
    Ok(reads)
}

/// Reads the large tables that were created or altered during the backup, or that a comparison has found
/// different. No span could be planned for those.
pub(in crate::settle) async fn make_missing_reads(
    settling: &SettleContext<'_>,
    done: &EarlyReads,
) -> Result<EarlyReads, Fault> {
    let Some(planner) = make_planner(settling) else {
        return Ok(EarlyReads::new());
    };
    let done: Vec<_> = done.values().map(|read| &read.plan).collect();
    let must_copy = settling.must_copy.lock().clone();
    let missing = planner.plan_missing(&done, &must_copy).await?;
    if missing.is_empty() {
        return Ok(EarlyReads::new());
    }
    let mut spans = Vec::new();
    for planned in &missing {
        for (span, _) in &planned.spans {
            let reader =
                SpanReader::new(settling.member, settling.backup, &planned.relation, span)?;
            spans.push(Box::pin(read_span(reader)));
        }
    }
    settling
        .backup
        .steps
        .begin("reading the large tables that have changed", 0, 0);
    let reading = stream::iter(spans)
        .buffer_unordered(AT_ONCE)
        .try_collect::<()>();
    settling.drain().run_beside(reading).await?;
    let relations: Vec<_> = missing
        .into_iter()
        .map(|planned| planned.relation)
        .collect();
    list_early_reads(settling, &relations).await
}

/// Returns `None` if the backup has no log that could correct an early read.
pub(super) fn make_planner<'a>(settling: &'a SettleContext<'_>) -> Option<EarlyReadPlanner<'a>> {
    Some(EarlyReadPlanner {
        member: settling.member,
        backup: settling.backup,
        session: &settling.session,
        plan: settling.plan,
        log: settling.plan.log.as_ref()?,
        window: &settling.window,
    })
}

/// Reads on after transient errors while that gets somewhere. A new lease would start at the first page.
async fn read_span(mut reader: SpanReader<'_>) -> Result<(), Fault> {
    loop {
        let page = reader.next_page();
        match reader.read(None).await {
            Ok(_) => return Ok(()),
            Err(fault) if fault.is_retryable() && reader.next_page() > page => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(fault) => return Err(fault),
        }
    }
}
