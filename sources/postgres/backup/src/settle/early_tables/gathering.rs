//! Finds the early reads that the spans have completed, and makes those that are still missing.
//!
//! Both precede the final snapshot. A worker that has lost its lease may store an extent later, and
//! that extent could have rows from after the layer's end.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::catalog::split_relation_id;
use holdfast_postgres_server::layout::Oid;
use holdfast_source::LoggedBackup;
use holdfast_types::{Fault, Relation};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{EarlyRead, EarlyReads, EarlyRows};
use crate::early_reads::planner::EarlyReadPlanner;
use crate::early_reads::{TABLE_END, rows_folder};
use crate::plan::{ReadPurpose, read_start, relation_plan};
use crate::read::SpanReader;
use crate::settle::source_database::SourceDatabase;
use crate::settle::window::WindowStart;

/// The number of spans that the last step reads at once.
const AT_ONCE: usize = 4;

/// The time that a statement gets after a read has yielded to it.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Returns the complete early reads among planned relations.
pub(in crate::settle) async fn list_early_reads(
    backup: &LoggedBackup,
    own_database: Oid,
    planned: &[Relation],
) -> Result<EarlyReads, Fault> {
    let mut reads = EarlyReads::new();
    for relation in planned {
        let (database, table) = split_relation_id(relation.id);
        if database != own_database || relation.definition.is_empty() {
            continue;
        }
        let plan = relation_plan(relation)?;
        if plan.purpose == ReadPurpose::Base {
            continue;
        }
        let folder = rows_folder(backup, relation);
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
    source: &SourceDatabase<'_>,
    window: &WindowStart,
    done: &EarlyReads,
    must_copy: &BTreeSet<Oid>,
) -> Result<EarlyReads, Fault> {
    let Some(planner) = make_planner(source, window) else {
        return Ok(EarlyReads::new());
    };
    let done: Vec<_> = done.values().map(|read| &read.plan).collect();
    let missing = planner.plan_missing(&done, must_copy).await?;
    if missing.is_empty() {
        return Ok(EarlyReads::new());
    }
    let mut spans = Vec::new();
    for planned in &missing {
        for (span, _) in &planned.spans {
            let reader = SpanReader::new(source.member, source.backup, &planned.relation, span)?;
            spans.push(Box::pin(read_span(reader)));
        }
    }
    source.begin_step("reading the large tables that have changed");
    let reading = stream::iter(spans)
        .buffer_unordered(AT_ONCE)
        .try_collect::<()>();
    source.drain().run_beside(reading).await?;
    let relations: Vec<_> = missing
        .into_iter()
        .map(|planned| planned.relation)
        .collect();
    list_early_reads(source.backup, source.plan.database, &relations).await
}

/// Returns `None` if the backup has no log that could correct an early read.
pub(super) fn make_planner<'a>(
    source: &'a SourceDatabase<'_>,
    window: &'a WindowStart,
) -> Option<EarlyReadPlanner<'a>> {
    Some(EarlyReadPlanner {
        member: source.member,
        backup: source.backup,
        session: &source.session,
        plan: source.plan,
        log: source.plan.log.as_ref()?,
        window,
    })
}

/// Reads a span, and retries after a transient error if the failed try has stored some pages. If
/// the task failed instead, the next task would start at the first page.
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
