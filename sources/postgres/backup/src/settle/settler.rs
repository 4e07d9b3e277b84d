//! Runs the steps of settling in their order, and repeats them until an attempt succeeds.

use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog};
use holdfast_source::{LayerWriter, SettledDatabase};
use holdfast_types::{ByteCount, Fault};
use std::collections::BTreeMap;

use super::SettleContext;
use super::attempt::Attempt;
use super::changes::{self, WindowChanges};
use super::early_tables::{EarlyReads, LateLog, list_usable_comparisons, write_early_copies};
use super::final_snapshot::DatabaseSnapshot;
use crate::notes;
use crate::plan::ReadPurpose;

/// Settles a database. Returns `None` if more relations must be copied, which needs another attempt
/// under a newer snapshot. An error may ask for one too.
pub(super) async fn settle_once(
    settling: &SettleContext<'_>,
    early_reads: &EarlyReads,
    writer: &mut dyn LayerWriter,
) -> Result<Option<SettledDatabase>, Fault> {
    let copied = settling.must_copy.lock().len();
    let mut collector = None;
    let mut late_logs = Vec::new();
    if let Some(log) = &settling.plan.log {
        collector = Some(Box::pin(settling.collect_changes_so_far(log, writer)).await?);
        late_logs = Box::pin(LateLog::begin_all(settling, log, early_reads, writer)).await?;
    }
    let mut attempt = Attempt::begin(settling, writer).await?;
    let (mut view, dump) = Box::pin(attempt.read_snapshot(collector.as_mut(), writer)).await?;
    let schema = attempt.write_schema(dump.archive, writer).await?;
    let changes = Box::pin(attempt.resolve_changes(collector, &mut view, writer)).await?;
    let early_tables = Box::pin(attempt.finish_late_logs(late_logs, &view, writer)).await?;
    attempt.report_omissions(&view).await?;
    if let Some(changes) = &changes {
        view.measure(&settling.session, &changes.replaced).await?;
        request_early_copies(settling, &view, changes, early_reads);
        if settling.must_copy.lock().len() > copied {
            return Ok(None);
        }
        attempt
            .copy_replaced_tables(&mut view, changes, writer)
            .await?;
    }
    let mut catalog = attempt.build_catalog(&mut view, schema, changes.as_ref());
    catalog.schema_digest = dump.digest;
    let mut read = attempt
        .copy_whole_tables(&mut view, &early_tables, &mut catalog, writer)
        .await?;
    read += attempt
        .write_last_objects(&view, &mut catalog, writer)
        .await?;
    let mut net_rows = BTreeMap::new();
    if let Some(mut changes) = changes {
        // These come last, because a table that is copied may be truncated at any time.
        Box::pin(settling.scan_doubted(
            &mut attempt.held,
            &view,
            &early_tables,
            &mut changes,
            &mut catalog,
        ))
        .await?;
        if settling.must_copy.lock().len() > copied {
            return Ok(None);
        }
        let mut compared = list_usable_comparisons(early_reads, &view, &changes, &catalog);
        let gathering = settling.gather_evidence(
            &mut attempt.held,
            &mut view,
            &mut catalog,
            &changes.touched,
            &compared,
        );
        let mut evidence = Box::pin(gathering).await?;
        drop(attempt);
        Box::pin(settling.apply_scans(&view, &mut changes, &mut catalog)).await?;
        evidence.retain(|oid, _| !settling.must_copy.lock().contains(oid));
        Box::pin(settling.compare(&view, evidence, &changes.folded, &mut catalog)).await?;
        compared.retain(|oid, _| !settling.must_copy.lock().contains(oid));
        Box::pin(settling.compare_early(&view, &compared, &changes, &mut catalog)).await?;
        Box::pin(settling.check_balances(&changes, &catalog)).await?;
        Box::pin(settling.compare_with_next_full()).await?;
        if settling.must_copy.lock().len() > copied {
            return Ok(None);
        }
        Box::pin(write_early_copies(
            settling,
            &view,
            &early_tables,
            &mut catalog,
            writer,
        ))
        .await?;
        settling.record_differences(&mut catalog);
        // A table that was scanned has changes that the log did not count.
        let logged = catalog.relations.iter().filter(|entry| entry.is_followed());
        net_rows.extend(logged.map(|entry| {
            (
                entry.layout.oid,
                changes.rest.tally(entry.layout.oid).net_rows,
            )
        }));
        read += write_changed_rows(settling, &view, changes, &mut catalog, writer).await?;
    } else {
        drop(attempt);
    }
    Box::pin(settling.estimate_rows(&mut catalog, &net_rows)).await?;
    catalog.lacks.clone_from(&settling.lacks.lock());
    writer.catalog(catalog.encode()?).await?;
    writer.advance(None, ByteCount(read)).await?;
    Ok(Some(settling.settled(&catalog)))
}

/// Adds the large tables to `must_copy` that need a copy for a reason that only their lines have shown. The
/// next attempt reads them before its snapshot.
fn request_early_copies(
    settling: &SettleContext<'_>,
    view: &DatabaseSnapshot,
    changes: &WindowChanges,
    early_reads: &EarlyReads,
) {
    let limits = &settling.member.limits;
    for layout in &view.relations {
        let purpose = early_reads.get(&layout.oid).map(|read| read.plan.purpose);
        if changes.replaced.contains(&layout.oid)
            && layout.is_tracked()
            && view.total_bytes(layout) > limits.snapshot_bytes
            && purpose != Some(ReadPurpose::Copy)
            && !settling.bad_pages.lock().contains_key(&layout.oid)
        {
            settling.must_copy.lock().insert(layout.oid);
        }
    }
}

/// Writes the changed rows, which needs no snapshot. Returns their bytes.
async fn write_changed_rows(
    settling: &SettleContext<'_>,
    view: &DatabaseSnapshot,
    changes: WindowChanges,
    catalog: &mut DatabaseCatalog,
    writer: &mut dyn LayerWriter,
) -> Result<u64, Fault> {
    let backup = settling.backup;
    notes::replaced(
        backup,
        &settling.plan.name,
        &view.relations,
        &changes.replaced,
    );
    backup.steps.begin("writing the rows that changed", 0, 0);
    let bytes = changes::write(settling, changes, catalog, writer).await?;
    // The page ranges of a table that nobody wrote to are the server's own rows.
    let end = catalog.layer_end();
    for entry in &mut catalog.relations {
        let is_unchanged =
            entry.truncated.is_none() && entry.changes.is_none_or(|changes| changes.rows == 0);
        if entry.content == Content::Base && is_unchanged {
            entry.equal = Some(end);
        }
    }
    Ok(bytes)
}
