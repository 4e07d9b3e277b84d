//! Reads span files in chunks, without holding them in memory.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_format::{Entry, Frame, GroupValues, SpanBlock, SpanIndex, SpanTail};
use holdfast_types::{Fault, KeyRange, LayerPath, ObjectRef};
use object_store::path::Path;
use std::ops::Range;
use std::sync::Arc;

use crate::layout;
use crate::store::{CollectionStore, damaged};

/// The number of bytes that usually include the footer.
const TAIL_GUESS: u64 = 64 << 10;
/// The stored bytes that one request fetches, unless a single block is larger.
const READ_SIZE: u64 = 1 << 20;
/// The number of requests that run ahead of the reader.
const READ_AHEAD: usize = 2;

/// Decodes the part of a stored block that lies within a key range.
type Decode<T> = fn(&SpanIndex, &SpanBlock, Bytes, &KeyRange) -> Result<Vec<T>, Fault>;

/// An open span file in a collection. Every block is checked against the index, the index against
/// its digest, and its totals against the manifest. (The digest of the whole object is compared by
/// [`CollectionStore::get_verified`] and by verification.)
#[derive(Debug, Clone)]
pub struct SpanObject {
    store: CollectionStore,
    at: Path,
    frame: Frame,
    index: Arc<SpanIndex>,
}

impl CollectionStore {
    /// Opens a span file. This takes two requests, three if the index is long, or one if the file
    /// is encrypted and small.
    ///
    /// # Errors
    /// `NotFound` or `Corrupted`, naming the object. Otherwise the store's error.
    pub async fn open_span(
        &self,
        path: &LayerPath,
        object: &ObjectRef,
    ) -> Result<SpanObject, Fault> {
        let at = layout::data(path).join(object.name.as_str());
        // Retry a corrupted response, as all reads do.
        let (index, frame) = self
            .retrying(|| self.read_index(&at, object.length.0))
            .await
            .map_err(|fault| fault.context(&at))?;
        if index.rows() != object.rows || index.logical() != object.logical {
            return Err(damaged(&at, "its content does not match its manifest"));
        }
        Ok(SpanObject {
            store: self.clone(),
            at,
            frame,
            index: Arc::new(index),
        })
    }

    async fn read_index(&self, at: &Path, stored: u64) -> Result<(SpanIndex, Frame), Fault> {
        let end = self.get_tail(at, stored, TAIL_GUESS).await?;
        let tail = SpanTail::parse(&end.bytes, end.length)?;
        let (header, footer) = self.get_ends(at, &end, tail.footer.clone()).await?;
        let index = SpanIndex::parse(&header, &footer, &tail)?;
        Ok((index, end.opened.frame))
    }
}

impl SpanObject {
    /// Returns the index.
    #[must_use]
    pub fn index(&self) -> &SpanIndex {
        &self.index
    }

    /// Streams the row versions of a key range in order, in non-empty batches of about one block
    /// each. The stream ends after its first error.
    pub fn read(&self, range: KeyRange) -> BoxStream<'static, Result<Vec<Entry>, Fault>> {
        self.read_as(range, |index, block, stored, range| {
            let mut entries = index.decode(block, stored)?;
            entries.retain(|entry| range.contains(&entry.key));
            Ok(entries)
        })
    }

    /// Like [`SpanObject::read`], but streams only the values. See [`SpanIndex::decode_values`].
    pub fn read_values(
        &self,
        range: KeyRange,
    ) -> BoxStream<'static, Result<Vec<GroupValues>, Fault>> {
        self.read_as(range, SpanIndex::decode_values)
    }

    fn read_as<T: Send + 'static>(
        &self,
        range: KeyRange,
        decode: Decode<T>,
    ) -> BoxStream<'static, Result<Vec<T>, Fault>> {
        let runs = self.runs(&range);
        let object = self.clone();
        let range = Arc::new(range);
        stream::iter(runs)
            .map(move |run| {
                let object = object.clone();
                let range = Arc::clone(&range);
                async move { object.read_run(run, range, decode).await }
            })
            .buffered(READ_AHEAD)
            .map_ok(|batches| stream::iter(batches.into_iter().map(Ok)))
            .try_flatten()
            .boxed()
    }

    /// Groups the blocks of a range into requests.
    fn runs(&self, range: &KeyRange) -> Vec<Range<usize>> {
        let blocks = self.index.blocks();
        let mut runs: Vec<Range<usize>> = Vec::new();
        let mut size = 0u64;
        for at in self.index.blocks_for(range) {
            let length = blocks.get(at).map_or(0, |block| length(&block.bytes));
            match runs.last_mut() {
                Some(run) if size.saturating_add(length) <= READ_SIZE => {
                    run.end = at + 1;
                    size = size.saturating_add(length);
                }
                _ => {
                    runs.push(at..at + 1);
                    size = length;
                }
            }
        }
        runs
    }

    async fn read_run<T: Send + 'static>(
        self,
        run: Range<usize>,
        range: Arc<KeyRange>,
        decode: Decode<T>,
    ) -> Result<Vec<Vec<T>>, Fault> {
        let store = self.store.clone();
        let at = self.at.clone();
        store
            .retrying(|| self.read_run_once(run.clone(), Arc::clone(&range), decode))
            .await
            .map_err(|fault| fault.context(at))
    }

    async fn read_run_once<T: Send + 'static>(
        &self,
        run: Range<usize>,
        range: Arc<KeyRange>,
        decode: Decode<T>,
    ) -> Result<Vec<Vec<T>>, Fault> {
        let blocks = self.index.blocks().get(run.clone()).unwrap_or_default();
        let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else {
            return Ok(Vec::new());
        };
        let start = first.bytes.start;
        let bytes = self
            .store
            .get_clear(&self.at, &self.frame, start..last.bytes.end)
            .await?;
        let index = Arc::clone(&self.index);
        let decode_all = move || {
            let blocks = index.blocks().get(run).unwrap_or_default();
            blocks
                .iter()
                .map(|block| decode(&index, block, slice(&bytes, start, block)?, &range))
                .filter(|batch| batch.as_ref().map_or(true, |batch| !batch.is_empty()))
                .collect()
        };
        self.store.env().blocking(decode_all).await
    }
}

fn length(range: &Range<u64>) -> u64 {
    range.end.saturating_sub(range.start)
}

/// Returns a block's bytes from the bytes of its run.
fn slice(bytes: &Bytes, start: u64, block: &SpanBlock) -> Result<Bytes, Fault> {
    let offset = |at: u64| usize::try_from(at.saturating_sub(start)).unwrap_or(usize::MAX);
    let range = offset(block.bytes.start)..offset(block.bytes.end);
    if range.end <= bytes.len() {
        Ok(bytes.slice(range))
    } else {
        Err(Fault::corrupted("a block extends past the end of its file"))
    }
}
