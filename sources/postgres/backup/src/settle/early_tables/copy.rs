//! Writes an early copy into the layer, as if the final snapshot had read the table.

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use holdfast_env::Env;
use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog};
use holdfast_postgres_log::fold::Op;
use holdfast_postgres_log::row_identity::{KeyBuffers, RowIdentity};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_source::LayerWriter;
use holdfast_types::{Fault, RowSum};
use std::sync::Arc;

use super::{EarlyTable, EarlyTables};
use crate::plan::ReadPurpose;
use crate::read::RowWriter;
use crate::settle::final_snapshot::DatabaseSnapshot;
use crate::settle::scan_merge::SortedEntries;
use crate::settle::source_database::SourceDatabase;
use crate::settle::whole_tables::sum_of;

/// The size of a block of late rows, in bytes.
const BLOCK_BYTES: usize = 256 << 10;

/// Writes the early copies that the catalog needs, and records their objects in it.
pub(in crate::settle) async fn write_early_copies(
    source: &SourceDatabase<'_>,
    view: &DatabaseSnapshot,
    tables: &EarlyTables,
    catalog: &mut DatabaseCatalog,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(), Fault> {
    let env = source.env();
    for entry in &mut catalog.relations {
        let layout = &entry.layout;
        let table = tables
            .get(&layout.oid)
            .filter(|table| table.purpose() == ReadPurpose::Copy);
        let (Some(table), Content::Whole { objects }, None) =
            (table, &mut entry.content, entry.sum)
        else {
            continue;
        };
        let step = format!("storing {}", layout.display_name().escape_debug());
        source.begin_step(step);
        let identity = RowIdentity::new(layout, source.plugin(), Some(&view.shapes));
        let own = table.clone();
        let late = env.blocking(move || own.open_late_rows()).await?;
        let mut blocks = stream_standing_rows(env, table, identity)
            .chain(stream_late_rows(env, late, table.find_first_late_commit()))
            .boxed();

        let forms = Arc::new(view.forms_of(layout));
        let columns = layout.columns.len();
        let mut sum = RowSum::default();
        if let Some(copy) = table.layer_copy() {
            objects.extend_from_slice(&copy.objects);
            sum = copy.sum;
        }
        let mut writer = RowWriter::begin(layer_writer, layout).await?;
        while let Some(rows) = blocks.try_next().await? {
            let forms = Arc::clone(&forms);
            let summed = rows.clone();
            let summing = env.blocking(move || sum_of(&forms, &summed, columns));
            let (own, ()) = futures::try_join!(summing, writer.push(rows))?;
            sum.merge(&own);
            if writer.bytes() >= source.backup.part_size.0 {
                writer = writer.next(layout, objects, &mut 0).await?;
            }
        }
        objects.extend(writer.end_named().await?.0);
        entry.rows = Some(sum.rows.0);
        entry.sum = Some(sum);
        if table.late.ranges.contains_key(&layout.oid) {
            // Some rows of this copy come from the log, so the copy does not count as a comparison
            // with the server.
            entry.equal = None;
        }
    }
    Ok(())
}

/// Streams the rows of the ranges whose keys are not late.
fn stream_standing_rows(
    env: &Env,
    table: &EarlyTable,
    identity: RowIdentity,
) -> impl Stream<Item = Result<Bytes, Fault>> {
    table.read.read_blocks().and_then(move |block| {
        let table = table.clone();
        let identity = identity.clone();
        env.blocking(move || {
            let layout = table.layout();
            let mut late = table.late.keys.cursor();
            let mut key = KeyBuffers::default();
            let mut standing = BytesMut::with_capacity(block.len());
            for row in rows_of(&block, layout.columns.len()) {
                let row = row?;
                if !late.contains(layout.oid, identity.find_key(row, &mut key)?)? {
                    standing.extend_from_slice(row);
                }
            }
            Ok(standing.freeze())
        })
    })
}

fn stream_late_rows(
    env: &Env,
    entries: SortedEntries,
    first_commit: WalPosition,
) -> impl Stream<Item = Result<Bytes, Fault>> {
    stream::try_unfold(entries, move |mut entries| {
        env.blocking(move || {
            let mut rows = BytesMut::new();
            while rows.len() < BLOCK_BYTES
                && let Some(entry) = entries.advance()?
            {
                if let Op::Put { row, .. } = entry.op
                    && first_commit <= entry.version.position.commit
                {
                    rows.extend_from_slice(row.bytes());
                }
            }
            Ok((!rows.is_empty()).then(|| (rows.freeze(), entries)))
        })
    })
}
