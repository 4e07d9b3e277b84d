//! Work files: what the spans of a backup leave in the collection for its last step.
//!
//! They belong to no layer, and are removed when the job ends. They come in **extents**. An extent
//! covers a range of numbers, such as log positions or pages, and exists once its last file does. It
//! needs no checkpoint, because it is right for its range whoever wrote it. A reader takes any extents
//! that fit together.

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt};
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// The size of each file of an extent but the last, in bytes.
const FILE_BYTES: usize = 8 << 20;

/// The number of files that are fetched at once.
const READ_AHEAD: usize = 3;

/// The work files of one member in one job. Folders and names consist of letters, digits and `-`.
#[async_trait]
pub trait WorkFiles: Debug + Send + Sync {
    /// Stores a file durably. Fails if the task had lost its lease when the call began.
    async fn put(&self, folder: &str, name: &str, bytes: Bytes) -> Result<(), Fault>;

    /// Returns the names in a folder.
    async fn list(&self, folder: &str) -> Result<Vec<String>, Fault>;

    /// Reads a file, and checks its digest.
    async fn get(&self, folder: &str, name: &str) -> Result<Bytes, Fault>;
}

/// A complete extent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// The first number that it covers.
    pub start: u64,
    /// The number after the last one.
    pub end: u64,
    /// A random number that keeps the files of different attempts apart.
    attempt: u64,
    /// The number of files before the last one.
    full_files: u64,
}

impl Extent {
    fn name_full_file(&self, number: u64) -> String {
        format!("{:x}-{number:x}", self.attempt)
    }

    fn name_last_file(&self) -> String {
        let prefix = self.name_full_file(self.full_files);
        format!("{prefix}-{:x}-{:x}", self.start, self.end)
    }

    fn parse_last_file(name: &str) -> Option<Self> {
        let parse = |number| u64::from_str_radix(number, 16).ok();
        let numbers: Vec<u64> = name.split('-').map(parse).collect::<Option<_>>()?;
        let [attempt, full_files, start, end] = numbers.try_into().ok()?;
        Some(Self {
            start,
            end,
            attempt,
            full_files,
        })
    }

    fn list_files(self) -> impl Iterator<Item = String> {
        let full = (0..self.full_files).map(move |number| self.name_full_file(number));
        full.chain([self.name_last_file()])
    }
}

/// A folder of extents.
#[derive(Debug, Clone)]
pub struct WorkFolder {
    files: Arc<dyn WorkFiles>,
    name: String,
}

impl WorkFolder {
    pub fn new(files: &Arc<dyn WorkFiles>, name: String) -> Self {
        Self {
            files: Arc::clone(files),
            name,
        }
    }

    /// Begins an extent. `attempt` must be random.
    pub fn begin_extent(&self, start: u64, attempt: u64) -> ExtentWriter {
        ExtentWriter {
            folder: self.clone(),
            extent: Extent {
                start,
                end: start,
                attempt,
                full_files: 0,
            },
            buffer: BytesMut::new(),
        }
    }

    /// Returns the extents that lead furthest from `start`, without a gap or an overlap.
    pub async fn list_from(&self, start: u64) -> Result<Vec<Extent>, Fault> {
        let names = self.files.list(&self.name).await?;
        let extents = names
            .iter()
            .filter_map(|name| Extent::parse_last_file(name));
        Ok(join_extents(start, extents.collect()))
    }

    /// Streams the bytes of extents, in chunks that may end anywhere.
    pub fn read(&self, extents: Vec<Extent>) -> BoxStream<'static, Result<Bytes, Fault>> {
        let folder = self.clone();
        let names = extents.into_iter().flat_map(Extent::list_files);
        let files = stream::iter(names).map(move |name| {
            let folder = folder.clone();
            async move { folder.files.get(&folder.name, &name).await }
        });
        files.buffered(READ_AHEAD).boxed()
    }
}

/// Two attempts from one start may have different ends, and later extents continue only one of them.
fn join_extents(start: u64, mut extents: Vec<Extent>) -> Vec<Extent> {
    extents.sort_unstable();
    let mut by_end = BTreeMap::new();
    for extent in extents {
        if extent.start == start || by_end.contains_key(&extent.start) {
            by_end.entry(extent.end).or_insert(extent);
        }
    }
    let mut joined = Vec::new();
    let mut next = by_end.pop_last().map(|(_, extent)| extent);
    while let Some(extent) = next {
        joined.push(extent);
        next = by_end.remove(&extent.start);
    }
    joined.reverse();
    joined
}

/// Writes one extent. If it is dropped before its end, no reader sees its files.
#[derive(Debug)]
pub struct ExtentWriter {
    folder: WorkFolder,
    extent: Extent,
    buffer: BytesMut,
}

impl ExtentWriter {
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        for chunk in bytes.chunks(FILE_BYTES) {
            self.buffer.extend_from_slice(chunk);
            if self.buffer.len() >= FILE_BYTES {
                let name = self.extent.name_full_file(self.extent.full_files);
                let file = self.buffer.split_to(FILE_BYTES).freeze();
                self.folder
                    .files
                    .put(&self.folder.name, &name, file)
                    .await?;
                self.extent.full_files += 1;
            }
        }
        Ok(())
    }

    /// Makes the extent durable and visible, unless it covers nothing.
    pub async fn finish(self, end: u64) -> Result<(), Fault> {
        if end == self.extent.start {
            return Ok(());
        }
        let name = Extent { end, ..self.extent }.name_last_file();
        let file = self.buffer.freeze();
        self.folder.files.put(&self.folder.name, &name, file).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent((start, end): (u64, u64)) -> Extent {
        Extent {
            start,
            end,
            attempt: 7,
            full_files: 2,
        }
    }

    #[test]
    fn extents_are_joined_past_abandoned_attempts_and_up_to_a_gap() {
        let stored = [(5, 9), (0, 7), (0, 5), (0, 5), (9, 12), (13, 20)].map(extent);
        let joined = [(0, 5), (5, 9), (9, 12)].map(extent);
        assert_eq!(join_extents(0, stored.to_vec()), joined);
        assert_eq!(join_extents(1, stored.to_vec()), []);
    }

    #[test]
    fn only_its_last_file_makes_an_extent_exist() {
        let whole = extent((3, u64::MAX));
        let names = whole.list_files();
        let parsed: Vec<_> = names.map(|name| Extent::parse_last_file(&name)).collect();
        assert_eq!(parsed, [None, None, Some(whole)]);
    }
}
