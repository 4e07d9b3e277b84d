//! The rows of one table, as a restore would load them.

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_source::TupleBlock;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::sync::Arc;

use super::PostgresExporter;
use crate::layer::fingerprint::RowForms;
use crate::layer::lineage::StoredLayout;
use crate::layer::row_balance::check_surplus;
use crate::restore::RowBlock;
use crate::restore::select::relation_changes::{PartSum, RelationChanges, unchanged};
use crate::restore::select::{SelectedDatabase, SelectedRelation};
use crate::server::layout::Oid;

/// The number of blocks that are worked on at once.
const AT_ONCE: usize = 4;

/// Computes a block, and adds it to a sum. Blocking.
type Work = Box<dyn FnOnce(&mut PartSum) -> Result<RowBlock, Fault> + Send>;

/// Streams what `pack` makes of each block of a table's rows, with the fraction that is done. `pack`
/// may block.
pub(super) fn read<'a, T: Send + 'static>(
    exporter: &'a PostgresExporter,
    database: &'a SelectedDatabase,
    table: Oid,
    pack: impl Fn(RowBlock) -> Result<T, Fault> + Send + Sync + 'static,
) -> BoxStream<'a, Result<(T, f64), Fault>> {
    let opening = async move {
        let relation = database
            .relation(table)
            .ok_or_else(|| Fault::not_found(format!("the export has no table {table}")))?;
        let (pack, total) = (Arc::new(pack), Arc::new(Mutex::new(PartSum::default())));
        let (all_work, surplus) = list_work(exporter, database, relation).await?;
        total.lock().surplus = surplus;
        let sum = Arc::clone(&total);
        let packed = all_work.map_ok(move |(work, fraction)| {
            let (pack, sum) = (Arc::clone(&pack), Arc::clone(&sum));
            exporter.env.blocking(move || {
                let mut own = PartSum::default();
                let block = work(&mut own)?;
                sum.lock().merge(&own);
                Ok((pack(block)?, fraction))
            })
        });
        let end = stream::once(async move {
            check(exporter, database, relation, &total.lock()).map(|()| stream::empty())
        });
        Ok::<_, Fault>(
            packed
                .try_buffered(AT_ONCE)
                .chain(end.try_flatten())
                .boxed(),
        )
    };
    stream::once(opening.boxed()).try_flatten().boxed()
}

/// Lists the blocks of the base, and then those of the changed rows. Also returns the surplus of those.
async fn list_work<'a>(
    exporter: &'a PostgresExporter,
    database: &'a SelectedDatabase,
    relation: &'a SelectedRelation,
) -> Result<(BoxStream<'a, Result<(Work, f64), Fault>>, i64), Fault> {
    let (layout, layer_reader) = (&relation.layout, exporter.layer_reader.as_ref());
    let mut changes = None;
    if database.has_changes(relation) {
        let scratch = exporter.scratch_dirs.take().await?;
        changes = Some(Arc::new(
            Box::pin(RelationChanges::read(
                &scratch,
                database,
                relation,
                layer_reader,
            ))
            .await?,
        ));
    }
    let stored = Arc::new(StoredLayout::of_base(
        &database.layers,
        &relation.base,
        layout,
    ));
    let (layer, objects) = database.base_objects(relation, layer_reader).await?;
    let (steps, columns, of_base) = (
        objects.len() as f64 + 1.0,
        layout.columns.len(),
        changes.clone(),
    );
    let base = stream::iter(objects.into_iter().enumerate()).flat_map(move |(number, object)| {
        let (stored, changes) = (Arc::clone(&stored), of_base.clone());
        object
            .blocks(layer_reader, layer, layout.oid)
            .map_ok(move |block| {
                let (stored, changes) = (Arc::clone(&stored), changes.clone());
                let work: Work = Box::new(move |sum| {
                    let TupleBlock { bytes, rows } = &stored.read_block(block)?;
                    match changes {
                        Some(changes) => changes.filter(bytes, rows, &RowForms::counting(), sum),
                        None => {
                            unchanged(bytes, rows, columns, &RowForms::counting(), &mut sum.rows)
                        }
                    }
                });
                (work, number as f64 / steps)
            })
    });
    let Some(changes) = changes else {
        return Ok((base.boxed(), 0));
    };
    let surplus = changes.surplus;
    // The files must outlive their reader.
    let changed = stream::try_unfold(
        (changes.parts(u64::MAX), changes),
        move |(mut parts, changes)| {
            exporter.env.blocking(move || {
                let mut own = PartSum::default();
                let block = parts.next_rows(&RowForms::counting(), &mut own.rows)?;
                let has_rows = block.rows > 0;
                let work: Work = Box::new(move |sum| {
                    sum.merge(&own);
                    Ok(block)
                });
                Ok(has_rows.then_some(((work, 1.0 - 1.0 / steps), (parts, changes))))
            })
        },
    );
    Ok((base.chain(changed).boxed(), surplus))
}

/// Compares the number of rows with what the backup has counted.
fn check(
    exporter: &PostgresExporter,
    database: &SelectedDatabase,
    relation: &SelectedRelation,
    sum: &PartSum,
) -> Result<(), Fault> {
    let (oid, found) = (relation.layout.oid, sum.rows.rows.0);
    let of_point = database
        .point()
        .and_then(|point| point.sums.get(&oid))
        .map(|sum| sum.rows.0);
    let of_layer = database
        .newest()?
        .relation(oid)
        .filter(|_| database.upto.is_none())
        .and_then(|entry| entry.rows);
    if let Some(counted) = of_point.or(of_layer).filter(|counted| *counted != found) {
        let table = relation.layout.display_name();
        let message = format!(
            "table {}: {found} rows were read, but {counted} were backed up",
            table.escape_debug()
        );
        return Err(Fault::corrupted(message)
            .hint("verify the backup, and export an earlier layer if it is damaged"));
    }
    check_surplus(&relation.layout, sum.surplus).or_else(|fault| {
        exporter
            .restore
            .notes
            .problem(fault.message, fault.hint.as_deref())
    })
}
