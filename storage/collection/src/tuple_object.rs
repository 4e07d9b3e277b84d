//! Reads tuple files block by block, without holding them in memory.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_format::{Frame, TupleBlock, TupleDecoder, TupleIndex, TupleRows, TupleTail};
use holdfast_types::{Fault, LayerPath, ObjectRef};
use object_store::path::Path;
use std::ops::Range;
use std::sync::Arc;

use crate::layout;
use crate::store::{CollectionStore, damaged};

/// The number of bytes that usually include the footer.
const TAIL_GUESS: u64 = 8 << 10;
/// The bytes of rows that one request fetches, unless a single block has more.
const RUN_BYTES: u64 = 8 << 20;

/// An open tuple file in a collection. Every block is checked against the index, the index against
/// its digest, and its totals against the manifest.
#[derive(Debug, Clone)]
pub struct TupleObject {
    store: CollectionStore,
    at: Path,
    frame: Frame,
    index: Arc<TupleIndex>,
}

impl CollectionStore {
    /// Opens a tuple file. This takes two requests, three if the index is long, or one if the file
    /// is encrypted and small.
    ///
    /// # Errors
    /// `NotFound` or `Corrupted`, naming the object. Otherwise the store's error.
    pub async fn open_tuples(
        &self,
        path: &LayerPath,
        object: &ObjectRef,
    ) -> Result<TupleObject, Fault> {
        let at = layout::data(path).join(object.name.as_str());
        // Retry a corrupted response, as all reads do.
        let (index, frame) = self
            .retrying(|| self.read_tuple_index(&at, object.length.0))
            .await
            .map_err(|fault| fault.context(&at))?;
        if index.rows() != object.rows || index.logical() != object.logical {
            return Err(damaged(&at, "its content does not match its manifest"));
        }
        Ok(TupleObject {
            store: self.clone(),
            at,
            frame,
            index: Arc::new(index),
        })
    }

    async fn read_tuple_index(&self, at: &Path, stored: u64) -> Result<(TupleIndex, Frame), Fault> {
        let end = self.get_tail(at, stored, TAIL_GUESS).await?;
        let tail = TupleTail::parse(&end.bytes, end.length)?;
        let (header, footer) = self.get_ends(at, &end, tail.footer.clone()).await?;
        let index = TupleIndex::parse(&header, &footer, &tail)?;
        Ok((index, end.opened.frame))
    }
}

impl TupleObject {
    /// Streams the rows of each block. Only one run of neighbouring blocks is in memory. The
    /// stream ends after its first error.
    pub fn read(&self) -> BoxStream<'static, Result<TupleRows, Fault>> {
        self.read_runs(group_blocks(self.index.blocks()))
    }

    /// Like [`Self::read`], for the blocks with these numbers.
    ///
    /// # Errors
    /// `Corrupted` if the file has no such block.
    pub fn read_blocks(
        &self,
        numbers: &[usize],
    ) -> Result<BoxStream<'static, Result<TupleRows, Fault>>, Fault> {
        let blocks = numbers
            .iter()
            .map(|number| self.index.blocks().get(*number).cloned());
        let blocks: Option<Vec<TupleBlock>> = blocks.collect();
        let blocks =
            blocks.ok_or_else(|| damaged(&self.at, "it lacks a block of its key index"))?;
        Ok(self.read_runs(group_blocks(&blocks)))
    }

    fn read_runs(&self, runs: Vec<BlockRun>) -> BoxStream<'static, Result<TupleRows, Fault>> {
        let state = (self.clone(), runs.into_iter(), TupleDecoder::default());
        stream::try_unfold(state, |(object, mut runs, decoder)| async move {
            let Some(run) = runs.next() else {
                return Ok(None);
            };
            let (rows, decoder) = object.read_run(run, decoder).await?;
            let blocks = stream::iter(rows).map(Ok);
            Ok::<_, Fault>(Some((blocks, (object, runs, decoder))))
        })
        .try_flatten()
        .boxed()
    }

    async fn read_run(
        &self,
        run: BlockRun,
        decoder: TupleDecoder,
    ) -> Result<(Vec<TupleRows>, TupleDecoder), Fault> {
        // A failed attempt drops the decoder's buffers, and the next one allocates new ones.
        let buffers = parking_lot::Mutex::new(Some(decoder));
        self.store
            .retrying(|| async {
                let held = buffers.lock().take();
                let mut decoder = held.unwrap_or_default();
                let stored = self
                    .store
                    .get_clear(&self.at, &self.frame, run.bytes.clone())
                    .await?;
                let index = Arc::clone(&self.index);
                let run = run.clone();
                let decode = move || Ok((run.decode(&index, stored, &mut decoder)?, decoder));
                self.store.env().blocking(decode).await
            })
            .await
            .map_err(|fault: Fault| fault.context(&self.at))
    }
}

/// Neighbouring blocks that one request fetches.
#[derive(Clone)]
struct BlockRun {
    blocks: Vec<TupleBlock>,
    /// Their bytes in the file.
    bytes: Range<u64>,
    /// The length of their rows.
    logical: u64,
}

impl BlockRun {
    fn decode(
        &self,
        index: &TupleIndex,
        mut stored: Bytes,
        decoder: &mut TupleDecoder,
    ) -> Result<Vec<TupleRows>, Fault> {
        let blocks = self.blocks.iter().map(|block| {
            let length = (block.bytes.end - block.bytes.start) as usize;
            index.decode(block, &stored.split_to(length.min(stored.len())), decoder)
        });
        blocks.collect()
    }
}

fn group_blocks(blocks: &[TupleBlock]) -> Vec<BlockRun> {
    let mut runs: Vec<BlockRun> = Vec::new();
    for block in blocks {
        match runs.last_mut() {
            Some(run)
                if run.bytes.end == block.bytes.start
                    && run.logical + block.logical.0 <= RUN_BYTES =>
            {
                run.blocks.push(block.clone());
                run.bytes.end = block.bytes.end;
                run.logical += block.logical.0;
            }
            _ => runs.push(BlockRun {
                blocks: vec![block.clone()],
                bytes: block.bytes.clone(),
                logical: block.logical.0,
            }),
        }
    }
    runs
}
