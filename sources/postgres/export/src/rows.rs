//! The rows of one table, as a restore would load them.

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, future, stream};
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_restore::RowFilter;
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::{KeySet, RowBlock, RowLookup, StateTable, TableItem};
use holdfast_source::ShortfallKind;
use holdfast_types::Fault;

use crate::PostgresExporter;

/// Streams what `pack` makes of each block of a table's rows, with the fraction that is done. `pack`
/// may block. If the rows differ from what the backup knows of them, that is a shortfall.
/// With `keys`, the rows with other keys may be left out.
pub(crate) fn read<'a, T: Send + 'static>(
    exporter: &'a PostgresExporter,
    database: &'a SelectedDatabase,
    table: Oid,
    keys: Option<KeySet>,
    pack: impl Fn(RowBlock) -> Result<T, Fault> + Send + Sync + 'static,
) -> BoxStream<'a, Result<(T, f64), Fault>> {
    let opening = async move {
        let state = &database.state;
        let layer_reader = exporter.layer_reader.as_ref();
        let relation = state
            .relation(table)
            .ok_or_else(|| Fault::not_found(format!("the export has no table {table}")))?;
        let lookup = RowLookup {
            scratch_dirs: &exporter.scratch_dirs,
            layer_reader,
        };
        // The caller knows only the masked keys.
        let keys = keys.filter(|_| database.mask.is_none());
        let reader = lookup
            .open_keys(StateTable { state, relation }, keys)
            .await?;
        let filter = RowFilter::of(database, &relation.layout)?;
        let pack = move |block| match &filter {
            Some(filter) => pack(filter.apply(block)?),
            None => pack(block),
        };
        Ok::<_, Fault>(reader.read(RowForms::counting(), layer_reader, pack))
    };
    let notes = &exporter.restore.notes;
    let items = stream::once(opening.boxed()).try_flatten();
    let rows = items.try_filter_map(move |item| {
        future::ready(match item {
            TableItem::Rows(packed, fraction) => Ok(Some((packed, fraction))),
            TableItem::End(Ok(_)) => Ok(None),
            TableItem::End(Err(mismatch)) => {
                let name = database
                    .state
                    .relation(table)
                    .map(|relation| relation.layout.display_name());
                let kind = name.map_or(ShortfallKind::Rows, ShortfallKind::Table);
                notes
                    .shortfall(kind.describe(mismatch.message, mismatch.hint.as_deref()))
                    .and_then(|()| notes.check_shortfalls())
                    .map(|()| None)
            }
        })
    });
    rows.boxed()
}
