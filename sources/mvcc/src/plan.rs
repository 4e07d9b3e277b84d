//! Splits a relation's data in a window into ranges.
//!
//! A full layer is measured by scanning the table in bounded steps. That is O(table), like the
//! backup itself. An incremental is measured on the change index, so its cost depends on the
//! changes. If the runs show that a relation fits in one range, it is not scanned at all.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_types::{ByteCount, Fault, Hlc, KeyRange, RelationId, Window};
use redb::ReadTransaction;
use std::sync::Arc;

use crate::error::StepResult;
use crate::layout::{CHANGES, ROWS, RUNS};
use crate::merge::{ChangeMerge, overlapping_runs};
use crate::store::{Inner, MvccStore};
use crate::walk::{Sink, View, walk};

/// The number of rows, or changed keys, that one step visits.
const STEP_ROWS: usize = 100_000;

/// Ranges of a relation in order, each with its estimated bytes.
pub type PlanStream = BoxStream<'static, Result<Vec<(KeyRange, ByteCount)>, Fault>>;

/// The state of a plan between steps.
#[derive(Debug, Clone, Default)]
struct PlanCursor {
    /// The start of the current range.
    start: Bytes,
    /// The size of the current range so far.
    bytes: u64,
    /// The key at which the next step resumes.
    next: Bytes,
}

/// Splits a sequence of keys into ranges.
struct Cutter {
    target: u64,
    start: Bytes,
    bytes: u64,
    last_key: Vec<u8>,
    seen: usize,
    ranges: Vec<(KeyRange, ByteCount)>,
}

impl Cutter {
    fn add(&mut self, key: &[u8], bytes: u64) {
        self.seen += 1;
        if self.bytes >= self.target && key != self.last_key {
            let end = Bytes::copy_from_slice(key);
            let range = KeyRange {
                start: std::mem::replace(&mut self.start, end.clone()),
                end,
            };
            self.ranges.push((range, ByteCount(self.bytes)));
            self.bytes = 0;
        }
        self.bytes += bytes;
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
    }
}

impl Sink for Cutter {
    fn take(&mut self, key: &[u8], _position: Hlc, value: Option<&[u8]>) -> StepResult<()> {
        self.add(key, (key.len() + value.map_or(0, <[u8]>::len)) as u64);
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.seen >= STEP_ROWS
    }
}

impl MvccStore {
    /// Splits a relation's data in `window` into a stream of ranges of about `target` bytes that
    /// tile the key space.
    ///
    /// # Errors
    /// There is no such relation, or history is gone.
    pub async fn plan(
        &self,
        relation: RelationId,
        window: Window,
        target: ByteCount,
    ) -> Result<PlanStream, Fault> {
        let view = self.view(relation, window).await?;
        let inner = Arc::clone(&self.inner);
        let target = target.0.max(1);
        let steps = stream::try_unfold(Some(PlanCursor::default()), move |progress| {
            let inner = Arc::clone(&inner);
            async move {
                let Some(progress) = progress else {
                    return Ok(None);
                };
                let env = inner.env.clone();
                let step = env
                    .blocking(move || plan_step(&inner, &view, target, progress))
                    .await?;
                Ok(Some(step))
            }
        });
        let filled = steps.try_filter(|ranges| std::future::ready(!ranges.is_empty()));
        Ok(filled.boxed())
    }
}

type PlanStep = (Vec<(KeyRange, ByteCount)>, Option<PlanCursor>);

fn plan_step(
    inner: &Inner,
    view: &View,
    target: u64,
    progress: PlanCursor,
) -> Result<PlanStep, Fault> {
    inner.read(view.from(), |transaction| {
        let mut cutter = Cutter {
            target,
            start: progress.start,
            bytes: progress.bytes,
            last_key: Vec::new(),
            seen: 0,
            ranges: Vec::new(),
        };
        let rest = KeyRange {
            start: progress.next,
            end: Bytes::new(),
        };
        let next = match view.indexed_after() {
            None => walk(&transaction.open_table(ROWS)?, view, &rest, &mut cutter)?,
            Some(after) => cut_changes(transaction, view, after, &rest, &mut cutter)?,
        };
        let mut ranges = cutter.ranges;
        let progress = match next {
            Some(next) => Some(PlanCursor {
                start: cutter.start,
                bytes: cutter.bytes,
                next,
            }),
            None => {
                let last = KeyRange {
                    start: cutter.start,
                    end: Bytes::new(),
                };
                ranges.push((last, ByteCount(cutter.bytes)));
                None
            }
        };
        Ok((ranges, progress))
    })
}

fn cut_changes(
    transaction: &ReadTransaction,
    view: &View,
    after: Hlc,
    rest: &KeyRange,
    cutter: &mut Cutter,
) -> StepResult<Option<Bytes>> {
    let runs = overlapping_runs(
        &transaction.open_table(RUNS)?,
        view.relation,
        after,
        view.upto,
    )?;
    let total: u64 = runs.iter().map(|run| run.bytes).sum();
    if total <= cutter.target && rest.start.is_empty() {
        cutter.bytes = total;
        return Ok(None);
    }
    let changes = transaction.open_table(CHANGES)?;
    let mut merge = ChangeMerge::new(&changes, view.relation, &runs, rest)?;
    while let Some((key, bytes)) = merge.next()? {
        if cutter.is_full() {
            return Ok(Some(key));
        }
        cutter.add(&key, bytes);
    }
    Ok(None)
}
