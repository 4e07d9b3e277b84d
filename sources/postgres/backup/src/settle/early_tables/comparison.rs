//! Compares the digests of an early read with the chain's rows. Both sides leave the late keys out.

use futures::TryStreamExt;
use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog};
use holdfast_postgres_log::fold::{
    ChangedKeys, FoldEntry, KeepVersions, NetChanges, Op, RelationRange, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::multiset::content_of;
use holdfast_postgres_log::scratch_dirs::{ScratchDir, ScratchDirs};
use holdfast_postgres_state::{RowBlock, TableItem, TableReader, new_fold};
use holdfast_source::LayerReader;
use holdfast_types::{Fault, LayerEnd};
use std::sync::Arc;

use super::{EarlyRead, EarlyReads};
use crate::early_reads::row_digests::{HashSum, RowDigester, hash_bytes};
use crate::plan::ReadPurpose;
use crate::settle::changes::WindowChanges;
use crate::settle::comparison::{ComparisonOutcome, describe_rows};
use crate::settle::final_snapshot::DatabaseSnapshot;
use crate::settle::scan_merge::SortedEntries;

/// Returns the comparisons whose late keys are all among the layer's changes.
pub(in crate::settle) fn list_usable_comparisons(
    reads: &EarlyReads,
    view: &DatabaseSnapshot,
    changes: &WindowChanges,
    catalog: &DatabaseCatalog,
) -> EarlyReads {
    let continued = catalog
        .relations
        .iter()
        .filter(|entry| entry.content == Content::Continued);
    continued
        .filter_map(|entry| reads.get(&entry.layout.oid))
        .filter(|read| read.plan.purpose.is_comparison())
        .filter(|read| read.is_continued_by(&changes.logged, &changes.rest, view))
        .map(|read| (read.plan.layout.oid, Arc::clone(read)))
        .collect()
}

/// Compares one table. `logged` are the layer's changes, and `range` is the table's part of them.
pub(in crate::settle) async fn compare_early_read(
    scratch_dirs: &Arc<ScratchDirs>,
    view: &DatabaseSnapshot,
    read: &Arc<EarlyRead>,
    logged: &NetChanges,
    range: RelationRange,
    chain: &Arc<TableReader>,
    layer_reader: &dyn LayerReader,
) -> Result<ComparisonOutcome, Fault> {
    let ReadPurpose::Comparison { planned_at, plugin } = read.plan.purpose else {
        return Err(Fault::internal("a compared table has no digests"));
    };
    let layout = &read.plan.layout;
    let oid = layout.oid;
    let scratch = scratch_dirs.take().await?;
    let logged = logged.clone();
    let own = Arc::clone(read);
    let hashing = scratch.blocking(move |scratch| {
        hash_late_keys(&scratch, &own, SortedEntries::open(&logged, range)?)
    });
    let late = Arc::new(hashing.await?);
    let has_late_keys = !late.is_empty();

    let mut on_server = HashSum::default();
    // A missing work file must not give `NotFound`, because the caller takes that code for damage
    // to the chain.
    let mut blocks = read
        .read_blocks()
        .map_err(|fault| Fault::unavailable(fault.message));
    while let Some(block) = blocks.try_next().await? {
        let late = Arc::clone(&late);
        on_server.merge(
            scratch
                .blocking(move |_| HashSum::of_digests(&block, oid, &late))
                .await?,
        );
    }

    let digester = RowDigester::new(layout, plugin, &view.shapes);
    let sum_block =
        move |block: RowBlock| HashSum::of_digests(&digester.digest(&block.bytes)?, oid, &late);
    let mut items = chain.read(view.forms_of(layout), layer_reader, sum_block);
    let mut in_chain = HashSum::default();
    let whole = loop {
        match items.try_next().await? {
            Some(TableItem::Rows(sum, _)) => in_chain.merge(sum),
            Some(TableItem::End(Ok(whole))) => break whole.stored,
            Some(TableItem::End(Err(mismatch))) => {
                return Ok(ComparisonOutcome::Different(mismatch.message));
            }
            None => return Err(Fault::internal("a table ends without its checks")),
        }
    };
    if in_chain != on_server {
        let late_rows = whole.rows.0 - in_chain.rows;
        return Ok(ComparisonOutcome::Different(describe_rows(
            whole.rows.0,
            on_server.rows + late_rows,
        )));
    }
    if has_late_keys {
        return Ok(ComparisonOutcome::EqualBefore(LayerEnd {
            position: read.start.0,
            time: planned_at,
        }));
    }
    Ok(ComparisonOutcome::Equal(whole))
}

/// Blocking.
fn hash_late_keys(
    scratch: &ScratchDir,
    read: &EarlyRead,
    mut logged: SortedEntries,
) -> Result<ChangedKeys, Fault> {
    let mut hashes = new_fold(scratch, KeepVersions::Last, "late")?;
    while let Some(FoldEntry { version, .. }) = logged.advance()? {
        if version.position.commit < read.start {
            continue;
        }
        let hash = if read.plan.layout.is_multiset() {
            hash_bytes(content_of(&version.key)?.bytes())
        } else {
            hash_bytes(version.key.bytes())
        };
        let key = Key::from_own(hash.to_vec().into());
        hashes.put(FoldEntry {
            version: Version { key, ..version },
            op: Op::Delete,
        })?;
    }
    hashes.finish()?.touched()
}
