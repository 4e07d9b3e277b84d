//! Stores key indexes, and finds blocks through them.
//!
//! An index covers tuple files of one lease, and is [named](DataName::key_index) after the last of
//! them. No file list has it, so a layer is whole without it.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_format::{KeyIndex, KeyIndexSections, KeyIndexWriter, KeyProbes};
use holdfast_types::{Digest, Fault, LayerPath, ObjectRef};
use object_store::path::Path;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::layout;
use crate::names::DataName;
use crate::store::{CONCURRENCY, CollectionStore, ObjectPurpose};

/// The number of bytes fetched from an index's end, in the hope that they include the directory.
const TAIL_GUESS: u64 = 2 << 10;

/// The number of pages of one index that are fetched one by one. More are fetched as one range.
const MAX_SINGLE_PAGES: usize = 32;

/// The number of requests for one index's pages that run at once.
const PAGES_AT_ONCE: usize = 4;

/// The numbers of some blocks of each tuple file, by the file's digest.
pub type BlocksByFile = BTreeMap<Digest, Vec<usize>>;

impl CollectionStore {
    /// Builds and writes a key index. `last` is the tuple file that was added last.
    ///
    /// # Errors
    /// As [`CollectionStore::put_data`].
    pub async fn put_key_index(
        &self,
        path: &LayerPath,
        last: &ObjectRef,
        writer: KeyIndexWriter,
    ) -> Result<(), Fault> {
        let (at, sections) = self.locate_key_index(path, last)?;
        let building = self.env().blocking(move || writer.finish(&sections));
        let chunks = vec![building.await?];
        let stored = self.digested(&chunks).await;
        self.put_known(&at, chunks, stored, ObjectPurpose::Data)
            .await
            .map(drop)
    }

    /// Returns the blocks of a table's tuple files that may have one of the keys. The result lacks
    /// the files without a readable index, in which any block may have them.
    ///
    /// # Errors
    /// The store cannot list the layer.
    pub async fn find_key_blocks(
        &self,
        path: &LayerPath,
        files: &[ObjectRef],
        probes: &Arc<KeyProbes>,
    ) -> Result<BlocksByFile, Fault> {
        let listed = self.list_objects::<DataName>(&layout::data(path)).await?;
        let lengths: BTreeMap<DataName, u64> = listed.into_iter().collect();
        let mut searches = Vec::new();
        for file in files {
            if let Ok(name) = file.name.parse::<DataName>()
                && let Some(length) = lengths.get(&name.key_index())
            {
                searches.push(Box::pin(self.search_index(path, file, *length, probes)));
            }
        }
        let mut searches = stream::iter(searches).buffer_unordered(CONCURRENCY);
        let mut found = BlocksByFile::new();
        while let Some(outcome) = searches.next().await {
            match outcome {
                Ok(blocks) => found.extend(blocks),
                Err(fault) => tracing::warn!(%path, %fault, "reading rows without their key index"),
            }
        }
        Ok(found)
    }

    /// Searches the index of `length` bytes that is named after a tuple file.
    async fn search_index(
        &self,
        path: &LayerPath,
        last: &ObjectRef,
        length: u64,
        probes: &Arc<KeyProbes>,
    ) -> Result<BlocksByFile, Fault> {
        let (at, sections) = self.locate_key_index(path, last)?;
        let mut object = IndexObject {
            store: self,
            at,
            length,
            cached_start: 0,
            cached: Bytes::new(),
        };
        let index = object.read_directory(sections).await?;
        if !index.can_find(probes) {
            return Ok(BlocksByFile::new());
        }
        let pages = object.read_pages(index.select_pages(probes)).await?;
        let probes = Arc::clone(probes);
        let searching = move || {
            let blocks = index.find_blocks(&probes, pages)?;
            let files = index.files().iter().map(|file| {
                let own = blocks.range(file.blocks.clone());
                let numbers = own.map(|block| block - file.blocks.start);
                (file.digest, numbers.collect())
            });
            Ok(files.collect())
        };
        self.env().blocking(searching).await
    }

    fn locate_key_index(
        &self,
        path: &LayerPath,
        last: &ObjectRef,
    ) -> Result<(Path, KeyIndexSections), Fault> {
        let name = last.name.parse::<DataName>()?.key_index();
        let at = layout::data(path).join(name.to_string());
        let sections = KeyIndexSections {
            envelope: self.envelope().clone(),
            path: at.to_string(),
            last_file: last.digest,
        };
        Ok((at, sections))
    }
}

/// A stored index, with one of its ranges in memory.
struct IndexObject<'a> {
    store: &'a CollectionStore,
    at: Path,
    length: u64,
    cached_start: u64,
    cached: Bytes,
}

impl IndexObject<'_> {
    async fn read_directory(&mut self, sections: KeyIndexSections) -> Result<KeyIndex, Fault> {
        let tail = self.length.saturating_sub(TAIL_GUESS)..self.length;
        self.cache_range(tail).await?;
        let directory = KeyIndex::locate_directory(&self.cached, self.length)?;
        KeyIndex::parse(sections, directory.start, self.read_range(directory).await?)
    }

    async fn read_pages(&mut self, pages: Vec<Range<u64>>) -> Result<Vec<Bytes>, Fault> {
        if let [first, .., last] = pages.as_slice()
            && pages.len() > MAX_SINGLE_PAGES
        {
            self.cache_range(first.start..last.end).await?;
        }
        let reads = stream::iter(pages).map(|page| self.read_range(page));
        reads.buffered(PAGES_AT_ONCE).try_collect().await
    }

    async fn cache_range(&mut self, range: Range<u64>) -> Result<(), Fault> {
        self.cached = self.read_range(range.clone()).await?;
        self.cached_start = range.start;
        Ok(())
    }

    async fn read_range(&self, range: Range<u64>) -> Result<Bytes, Fault> {
        let place = |offset: u64| usize::try_from(offset.checked_sub(self.cached_start)?).ok();
        match (place(range.start), place(range.end)) {
            (Some(start), Some(end)) if end <= self.cached.len() => {
                Ok(self.cached.slice(start..end))
            }
            _ => (self.store.get_range(&self.at, Some(self.length), range)).await,
        }
    }
}
