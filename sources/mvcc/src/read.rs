//! Reads, as streams of batches. Each batch has its own short transaction.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use holdfast_source::{Row, RowStream, successor};
use holdfast_types::{Fault, Hlc, KeyRange, Position, RelationId, TableName, Window};
use redb::{ReadTransaction, ReadableTable};
use std::sync::Arc;
use tokio::sync::oneshot;

use crate::catalogue::Visibility;
use crate::engine::corrupted;
use crate::error::{StepError, StepResult, history_gone};
use crate::layout::{self, CHANGES, META, META_THRESHOLD, ROWS, RUNS};
use crate::merge::{ChangeMerge, overlapping_runs};
use crate::store::{Inner, MvccStore};
use crate::walk::{BatchSink, Sink, View, walk};

/// The size in bytes after which a batch ends at the next key. A stream holds two batches: the
/// consumer's and one read ahead.
pub(crate) const BATCH_LENGTH: usize = 1024 * 1024;

/// The maximum number of changed keys to look up for one batch, whether or not they yield rows.
const MAX_KEYS_LOOKED_UP: usize = 50_000;

/// Converts a [`Position`] to the member's clock value.
pub(crate) fn hlc(position: Position) -> Result<Hlc, Fault> {
    match position {
        Position::Hlc(hlc) => Ok(hlc),
        other => Err(Fault::invalid(format!(
            "{other} is not a position of an mvcc source"
        ))),
    }
}

impl MvccStore {
    /// Streams the rows of a table as of a position or now, in key order.
    ///
    /// # Errors
    /// There is no such table, or history is gone.
    pub async fn scan(
        &self,
        table: &TableName,
        range: KeyRange,
        at: Option<Hlc>,
    ) -> Result<RowStream, Fault> {
        let at = self.wait_until_repeatable(at).await?;
        history_gone(at, self.inner.shared.directory().threshold)?;
        let (relation, created_at) = self.table_at(table, at)?;
        let view = View {
            relation,
            created_at,
            after: None,
            upto: at,
            history: false,
        };
        Ok(stream_rows(Arc::clone(&self.inner), view, range))
    }

    /// Streams a relation's data in `window`, sorted by key ascending, then position descending.
    ///
    /// # Errors
    /// There is no such relation, or history is gone.
    pub async fn read(
        &self,
        relation: RelationId,
        range: KeyRange,
        window: Window,
    ) -> Result<RowStream, Fault> {
        let view = self.view(relation, window).await?;
        Ok(stream_rows(Arc::clone(&self.inner), view, range))
    }

    /// Validates `window` and resolves it to a view of the relation.
    pub(crate) async fn view(&self, relation: RelationId, window: Window) -> Result<View, Fault> {
        let upto = hlc(window.upto)?;
        let after = window.after.map(hlc).transpose()?;
        if after.is_some_and(|after| after > upto) {
            return Err(Fault::invalid(format!(
                "the window ends at {}, before it starts",
                upto.wall
            )));
        }
        self.wait_until_repeatable(Some(upto)).await?;
        let directory = self.inner.shared.directory();
        history_gone(after.unwrap_or(upto), directory.threshold)?;
        let record = directory
            .catalogue
            .relations
            .get(&relation)
            .filter(|record| match after {
                // A relation that was dropped in the window is still part of the window's history.
                Some(_) => record.visibility == Visibility::Online && record.created_at <= upto,
                None => record.is_visible(upto),
            })
            .ok_or_else(|| {
                Fault::not_found(format!(
                    "relation {relation} does not exist at {}",
                    upto.wall
                ))
            })?;
        Ok(View {
            relation,
            created_at: record.created_at,
            after,
            upto,
            history: window.history,
        })
    }
}

impl View {
    /// The first position that the view depends on.
    pub(crate) fn from(&self) -> Hlc {
        self.after.unwrap_or(self.upto)
    }

    /// Returns the start of the window if its changes can be found through the change index. They
    /// cannot for a table that was created in the window, because all its rows are new.
    pub(crate) fn indexed_after(&self) -> Option<Hlc> {
        self.after.filter(|after| *after >= self.created_at)
    }
}

impl Inner {
    /// Runs a read in its own transaction, after checking that the history from `from` still
    /// exists.
    pub(crate) fn read<T>(
        &self,
        from: Hlc,
        work: impl FnOnce(&ReadTransaction) -> StepResult<T>,
    ) -> Result<T, Fault> {
        let transaction = self.engine.read()?;
        check_threshold(&transaction, from)
            .and_then(|()| work(&transaction))
            .map_err(|error| error.into_fault(&self.engine))
    }

    /// Reads one batch. Also returns the key to resume from, if more rows remain.
    fn read_batch(
        &self,
        view: &View,
        range: &KeyRange,
    ) -> Result<(Vec<Row>, Option<Bytes>), Fault> {
        self.read(view.from(), |transaction| {
            let mut sink = BatchSink::new(BATCH_LENGTH);
            let next = match view.indexed_after() {
                None => walk(&transaction.open_table(ROWS)?, view, range, &mut sink)?,
                Some(after) => walk_changes(transaction, view, after, range, &mut sink)?,
            };
            Ok((sink.into_rows(), next))
        })
    }
}

fn check_threshold(transaction: &ReadTransaction, from: Hlc) -> StepResult<()> {
    let meta = transaction.open_table(META)?;
    let Some(value) = meta.get(META_THRESHOLD)? else {
        return Ok(());
    };
    let threshold =
        layout::decode_position(value.value()).ok_or_else(|| corrupted("GC threshold"))?;
    history_gone(from, threshold).map_err(StepError::from)
}

/// Passes a window's versions to `sink`, visiting only the changed keys.
fn walk_changes(
    transaction: &ReadTransaction,
    view: &View,
    after: Hlc,
    range: &KeyRange,
    sink: &mut impl Sink,
) -> StepResult<Option<Bytes>> {
    let runs = overlapping_runs(
        &transaction.open_table(RUNS)?,
        view.relation,
        after,
        view.upto,
    )?;
    if runs.is_empty() {
        return Ok(None);
    }
    let rows = transaction.open_table(ROWS)?;
    let changes = transaction.open_table(CHANGES)?;
    let mut merge = ChangeMerge::new(&changes, view.relation, &runs, range)?;
    let mut looked_up = 0;
    while let Some((key, _)) = merge.next()? {
        if sink.is_full() || looked_up >= MAX_KEYS_LOOKED_UP {
            return Ok(Some(key));
        }
        looked_up += 1;
        let one = KeyRange {
            end: successor(&key),
            start: key,
        };
        walk(&rows, view, &one, sink)?;
    }
    Ok(None)
}

type Batch = Result<(Vec<Row>, Option<Bytes>), Fault>;

/// Starts reading a batch in the background.
fn start_batch(inner: &Arc<Inner>, view: View, range: KeyRange) -> oneshot::Receiver<Batch> {
    let (sender, receiver) = oneshot::channel();
    let reader = Arc::clone(inner);
    inner.env.compute.run(Box::new(move || {
        if !sender.is_closed() {
            // This fails only if the stream was dropped.
            let _ = sender.send(reader.read_batch(&view, &range));
        }
    }));
    receiver
}

/// Streams a view's rows in a range. The next batch is read while the consumer processes the
/// current one.
fn stream_rows(inner: Arc<Inner>, view: View, range: KeyRange) -> RowStream {
    let first = start_batch(&inner, view, range.clone());
    stream::unfold(Some(first), move |pending| {
        let inner = Arc::clone(&inner);
        let end = range.end.clone();
        async move {
            let mut pending = pending?;
            loop {
                let (rows, next) = match pending.await {
                    Ok(Ok(batch)) => batch,
                    Ok(Err(fault)) => return Some((Err(fault), None)),
                    Err(_) => {
                        let fault = Fault::internal("reading a batch panicked");
                        return Some((Err(fault), None));
                    }
                };
                let following = next.map(|start| {
                    let rest = KeyRange {
                        start,
                        end: end.clone(),
                    };
                    start_batch(&inner, view, rest)
                });
                if rows.is_empty() {
                    pending = following?;
                    continue;
                }
                let bytes: usize = rows.iter().map(Row::logical_len).sum();
                let counters = &inner.shared.counters;
                counters.read(view.relation, rows.len() as u64, bytes as u64);
                return Some((Ok(rows), following));
            }
        }
    })
    .boxed()
}
