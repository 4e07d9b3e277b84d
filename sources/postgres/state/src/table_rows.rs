//! Passes the rows of a state's table to whoever compares them.

use futures::TryStreamExt;
use futures::stream::BoxStream;
use holdfast_env::Env;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::tuple::Tuple;
use holdfast_types::Fault;
use std::sync::Arc;

use crate::moment::ChainReader;
use crate::{RowBlock, TableItem, TableReader};

/// Takes rows, off the event loop.
pub trait RowSink: Send + 'static {
    fn take(&mut self, row: Tuple) -> Result<(), Fault>;
}

/// A sink after it has taken all rows of a table.
pub enum FilledSink<S> {
    Exact(S),
    /// The rows differ from what the chain knows of them, in this way.
    Inexact(Fault),
}

/// Passes on every row of a table.
pub async fn read_all<S: RowSink>(
    chain: ChainReader<'_>,
    table: &Arc<TableReader>,
    sink: S,
) -> Result<FilledSink<S>, Fault> {
    let columns = table.layout.columns.len();
    let split = move |block: RowBlock| {
        let rows = rows_of(&block.bytes, columns);
        let tuples = rows.map(|row| Tuple::parse(block.bytes.slice_ref(row?), columns));
        tuples.collect::<Result<Vec<_>, _>>()
    };
    let items = table.read(RowForms::counting(), chain.layer_reader, split);
    let take = |sink: &mut S, rows: Vec<Tuple>| {
        for row in rows {
            sink.take(row)?;
        }
        Ok(())
    };
    fill(chain.scratch_dirs.env(), items, sink, take).await
}

/// Passes the items of a table to a sink, while the next ones are read.
pub async fn fill<S: Send + 'static, T: Send + 'static>(
    env: &Env,
    mut items: BoxStream<'_, Result<TableItem<T>, Fault>>,
    mut sink: S,
    take: fn(&mut S, T) -> Result<(), Fault>,
) -> Result<FilledSink<S>, Fault> {
    let mut next = items.try_next().await?;
    loop {
        let rows = match next {
            Some(TableItem::Rows(rows, _)) => rows,
            Some(TableItem::End(Ok(_))) => return Ok(FilledSink::Exact(sink)),
            Some(TableItem::End(Err(mismatch))) => return Ok(FilledSink::Inexact(mismatch)),
            None => return Err(Fault::internal("a table ends without its checks")),
        };
        let taking = env.blocking(move || take(&mut sink, rows).map(|()| sink));
        (sink, next) = futures::try_join!(taking, items.try_next())?;
    }
}
