//! Merges row-version objects, returning every version in key order, newest first.

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use holdfast_collection::CollectionStore;
use holdfast_format::Entry;
use holdfast_source::RowBatch;
use holdfast_types::{Fault, KeyRange, LayerPath, ObjectRef};
use std::cmp::Ordering;
use std::collections::VecDeque;

use super::listing::LayerMember;
use crate::agent::Gate;
use crate::bounds::{KEYS_AHEAD, MERGE_BATCH, MERGED_RUNS};
use crate::task::layers::JobLayers;
use crate::task::merge_reader::into_row;

/// Non-overlapping objects in key order. One is open at a time.
struct ObjectRun {
    objects: VecDeque<ObjectRef>,
    open: Option<BoxStream<'static, Result<Vec<Entry>, Fault>>>,
    entries: VecDeque<Entry>,
}

/// Merges runs of objects in key order.
pub(crate) struct ObjectMerge {
    store: CollectionStore,
    path: LayerPath,
    range: KeyRange,
    runs: Vec<ObjectRun>,
    gate: Gate,
}

impl ObjectMerge {
    /// Reads every object's first and last key, and arranges the objects into runs.
    pub(crate) async fn open(
        layers: &JobLayers,
        place: LayerMember,
        path: LayerPath,
        objects: Vec<ObjectRef>,
        range: KeyRange,
        gate: Gate,
    ) -> Result<Self, Fault> {
        let key_lookups = stream::iter(objects).map(|object| {
            let path = &path;
            let gate = &gate;
            async move {
                gate.check()?;
                let keys = layers.keys_of(place, path, &object).await?;
                Ok::<_, Fault>((keys, object))
            }
        });
        let mut key_lookups = key_lookups.buffered(KEYS_AHEAD);
        let mut keyed = Vec::new();
        while let Some((keys, object)) = key_lookups.next().await.transpose()? {
            if let Some((first, last)) = keys {
                let before = !range.end.is_empty() && first >= range.end;
                if !before && last >= range.start {
                    keyed.push((first, last, object));
                }
            }
        }
        drop(key_lookups);
        keyed.sort_by(|left, right| left.0.cmp(&right.0));
        let mut runs: Vec<(bytes::Bytes, ObjectRun)> = Vec::new();
        for (first, last, object) in keyed {
            match runs.iter_mut().find(|(end, _)| *end < first) {
                Some((end, run)) => {
                    *end = last;
                    run.objects.push_back(object);
                }
                None => runs.push((
                    last,
                    ObjectRun {
                        objects: VecDeque::from([object]),
                        open: None,
                        entries: VecDeque::new(),
                    },
                )),
            }
        }
        if runs.len() > MERGED_RUNS {
            return Err(Fault::unsupported(format!(
                "{} objects of layer {path} overlap, and at most {MERGED_RUNS} can be merged",
                runs.len()
            )));
        }
        Ok(Self {
            store: layers.store.of_member(&path, place.member).await?,
            path,
            range,
            runs: runs.into_iter().map(|(_, run)| run).collect(),
            gate,
        })
    }

    /// Streams all rows. A key can have any number of versions, so they may span several batches.
    pub(crate) fn into_stream(self) -> BoxStream<'static, Result<RowBatch, Fault>> {
        stream::try_unfold(self, |mut merge| async move {
            let batch = merge.batch().await?;
            Ok((!batch.is_empty()).then_some((batch, merge)))
        })
        .boxed()
    }

    async fn batch(&mut self) -> Result<RowBatch, Fault> {
        let mut rows = RowBatch::new();
        let mut length = 0;
        while length < MERGE_BATCH {
            let Some(entry) = self.next().await? else {
                break;
            };
            let known = rows.len();
            rows.push(into_row(entry));
            // A single run is already in order.
            if let [run] = self.runs.as_mut_slice() {
                rows.extend(run.entries.drain(..).map(into_row));
            }
            let added = rows.iter().skip(known);
            length += added.map(|row| row.logical_len() as u64).sum::<u64>();
        }
        Ok(rows)
    }

    /// Returns the smallest entry across all runs.
    async fn next(&mut self) -> Result<Option<Entry>, Fault> {
        let mut first: Option<(usize, &Entry)> = None;
        for at in 0..self.runs.len() {
            let store = &self.store;
            let path = &self.path;
            let range = &self.range;
            if let Some(run) = self.runs.get_mut(at) {
                run.fill(store, path, range, &self.gate).await?;
            }
        }
        for (at, run) in self.runs.iter().enumerate() {
            if let Some(entry) = run.entries.front()
                && first.is_none_or(|(_, least)| entry.file_order(least) == Ordering::Less)
            {
                first = Some((at, entry));
            }
        }
        let at = first.map(|(at, _)| at);
        let run = at.and_then(|at| self.runs.get_mut(at));
        Ok(run.and_then(|run| run.entries.pop_front()))
    }
}

impl ObjectRun {
    /// Reads more entries if none are buffered.
    async fn fill(
        &mut self,
        store: &CollectionStore,
        path: &LayerPath,
        range: &KeyRange,
        gate: &Gate,
    ) -> Result<(), Fault> {
        while self.entries.is_empty() {
            gate.check()?;
            if let Some(open) = &mut self.open {
                match open.next().await.transpose()? {
                    Some(entries) => self.entries = entries.into(),
                    None => self.open = None,
                }
                continue;
            }
            let Some(object) = self.objects.pop_front() else {
                return Ok(());
            };
            let opened = store.open_span(path, &object).await?;
            self.open = Some(opened.read(range.clone()));
        }
        Ok(())
    }
}
