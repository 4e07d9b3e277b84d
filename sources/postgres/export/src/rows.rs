//! The rows of one table, as a restore would load them.

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, future, stream};
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::{RowBlock, TableItem, TableReader};
use holdfast_types::Fault;

use crate::PostgresExporter;

/// Streams what `pack` makes of each block of a table's rows, with the fraction that is done. `pack`
/// may block. If the rows differ from what the backup knows of them, the export has a problem.
pub(crate) fn read<'a, T: Send + 'static>(
    exporter: &'a PostgresExporter,
    database: &'a SelectedDatabase,
    table: Oid,
    pack: impl Fn(RowBlock) -> Result<T, Fault> + Send + Sync + 'static,
) -> BoxStream<'a, Result<(T, f64), Fault>> {
    let opening = async move {
        let state = &database.state;
        let layer_reader = exporter.layer_reader.as_ref();
        let relation = state
            .relation(table)
            .ok_or_else(|| Fault::not_found(format!("the export has no table {table}")))?;
        let reader =
            TableReader::open(state, relation, None, &exporter.scratch_dirs, layer_reader).await?;
        Ok::<_, Fault>(reader.read(RowForms::counting(), layer_reader, pack))
    };
    let notes = &exporter.restore.notes;
    let items = stream::once(opening.boxed()).try_flatten();
    let rows = items.try_filter_map(move |item| {
        future::ready(match item {
            TableItem::Rows(packed, fraction) => Ok(Some((packed, fraction))),
            TableItem::End(Ok(_)) => Ok(None),
            TableItem::End(Err(mismatch)) => notes
                .problem(mismatch.message, mismatch.hint.as_deref())
                .map(|()| None),
        })
    });
    rows.boxed()
}
