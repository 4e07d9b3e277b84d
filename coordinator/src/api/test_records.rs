//! Lists the records that restore tests have left in a collection, with the summary of its protection.

use futures::{StreamExt, stream};
use holdfast_collection::{Census, CollectionStore, TestRecord, TestRecordName};
use holdfast_proto::v1;
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeMap;

use super::protection_summary::summarise;
use crate::core::Core;
use crate::encryption::read_ring;
use crate::jobs::restore_test::recorder::complete_records;
use crate::location::Collection;

/// The number of records that are read at once.
const AT_ONCE: usize = 32;

pub(super) async fn list(
    core: &Core,
    request: v1::ListTestRecordsRequest,
) -> Result<v1::ListTestRecordsResponse, Fault> {
    let since = read_time("since", &request.since)?.unwrap_or_default();
    let until = read_time("until", &request.until)?.unwrap_or(Timestamp::MAX);
    let collection = Collection::to_restore(core, &request.collection, &[])?;
    let store = core.open_existing(&collection).await?;
    if core.has_backups_in(&collection.to_string()) {
        core.bounded(format!("listing {collection}"), store.check_mounted())
            .await?;
    }
    // A test may have ended a moment ago. The report must work on a store that takes no writes.
    if let Err(fault) = complete_records(core, &collection.to_string()).await {
        tracing::debug!(%collection, %fault, "a report may lack the last restore tests");
    }
    let what = format!("listing {collection}");
    let names = core.bounded(what, store.list_test_records()).await?;
    let mut first_tests = BTreeMap::new();
    let mut reads = Vec::new();
    for name in names {
        first_tests
            .entry(name.source_tag.clone())
            .or_insert(name.started);
        if (since..until).contains(&name.started) {
            reads.push(read_record(core, &store, name));
        }
    }
    let mut response = v1::ListTestRecordsResponse::default();
    for (tag, first) in first_tests {
        let first_test = first.to_string();
        response.sources.push(v1::TestedSource { tag, first_test });
    }
    let mut reads = stream::iter(reads).buffered(AT_ONCE);
    while let Some((name, outcome)) = reads.next().await {
        match outcome {
            Ok(record) => response.records.push(view(record)),
            // An outage says nothing about the record.
            Err(fault) if fault.is_retryable() => return Err(fault),
            Err(fault) => response.unreadable.push(v1::UnreadableRecord {
                object: name.to_string(),
                started: name.started.to_string(),
                reason: fault.message,
            }),
        }
    }
    let keys = read_ring(request.encryption)?;
    let summarising = summarise(core, &store, &keys, since..until, &mut response.unreadable);
    let protection = core
        .bounded(format!("reading {collection}"), Box::pin(summarising))
        .await?;
    for record in &mut response.records {
        if !protection.source.is_empty() && record.source_tag == Census::tag(&protection.source) {
            record.source.clone_from(&protection.source);
        }
    }
    response.protection = Some(protection);
    Ok(response)
}

async fn read_record(
    core: &Core,
    store: &CollectionStore,
    name: TestRecordName,
) -> (TestRecordName, Result<TestRecord, Fault>) {
    let what = format!("reading {name}");
    let outcome = core.bounded(what, store.read_test_record(&name)).await;
    (name, outcome)
}

fn read_time(field: &str, text: &str) -> Result<Option<Timestamp>, Fault> {
    if text.is_empty() {
        return Ok(None);
    }
    let time = text
        .parse()
        .map_err(|error| Fault::invalid(format!("{field}: {error}")))?;
    Ok(Some(time))
}

fn view(record: TestRecord) -> v1::TestRecord {
    let view = v1::TestRecord {
        started: record.started.to_string(),
        outcome: record.outcome.as_str().to_owned(),
        source_tag: record.source_tag,
        source: record.source.unwrap_or_default(),
        schedule: record.schedule.0,
        error_code: record.error_code.unwrap_or_default(),
        error: record.error.unwrap_or_default(),
        ..v1::TestRecord::default()
    };
    let Some(restore) = record.restore else {
        return view;
    };
    v1::TestRecord {
        job: restore.job.0,
        duration_seconds: restore.duration.0 as f64 / 1000.0,
        chain: restore.chain,
        backup_end: restore.backup_end.to_string(),
        with_log: restore.with_log,
        of_copy: restore.of_copy,
        rows: restore.rows.0,
        bytes: restore.bytes.0,
        is_sample: restore.is_sample,
        sample: restore.sample.unwrap_or_default(),
        checks: restore.checks,
        ..view
    }
}
