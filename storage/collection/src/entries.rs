//! Streaming a layer's file list.

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use holdfast_format::{Chain, Frame, Layer, ManifestEntry, PartReader, PartRef};
use holdfast_types::{ErrorCode, Fault, LayerPath};
use object_store::path::Path;

use crate::layout;
use crate::store::{CollectionStore, LAYERS_AT_ONCE, READS, damaged};

/// The number of bytes of a file list that are held in memory at once.
const WINDOW: u64 = 1 << 20;

/// The position of a stream of entries.
struct EntryCursor {
    store: CollectionStore,
    path: LayerPath,
    directory: Path,
    parts: std::vec::IntoIter<PartRef>,
    current: Option<OpenPart>,
}

/// The part that is being read.
struct OpenPart {
    /// The store that contains the part.
    store: CollectionStore,
    part: PartRef,
    at: Path,
    reader: PartReader,
    /// The framing needed to read the part, or `None` before the first read.
    frame: Option<Frame>,
    /// The number of content bytes read so far.
    offset: u64,
    /// The number of the current attempt to read these bytes.
    attempt: u32,
}

impl CollectionStore {
    /// Streams all entries of a layer's file list in order, in batches of bounded size. The stream
    /// ends after its first error. The list is complete if the stream ends without one.
    pub fn entries(&self, layer: &Layer) -> BoxStream<'static, Result<Vec<ManifestEntry>, Fault>> {
        self.placements().note(&layer.manifest);
        let progress = EntryCursor {
            store: self.clone(),
            path: layer.manifest.path.clone(),
            directory: layout::parts(&layer.manifest.path),
            parts: layer.manifest.parts.clone().into_iter(),
            current: None,
        };
        let entries = stream::unfold(Some(progress), |progress| async move {
            let mut progress = progress?;
            match progress.next().await {
                Ok(Some(entries)) => Some((Ok(entries), Some(progress))),
                Ok(None) => None,
                Err(fault) => Some((Err(fault), None)),
            }
        });
        entries.boxed()
    }

    /// Puts the beginning of each layer's file list into the cache, which is all of most. It leaves errors to the reader.
    pub async fn read_file_lists_ahead(&self, chain: &Chain) {
        let layers = chain.all_layers().filter(|_| self.is_cached());
        let reads: Vec<_> = layers
            .map(|layer| self.entries(layer).into_future())
            .collect();
        stream::iter(reads)
            .buffer_unordered(LAYERS_AT_ONCE)
            .count()
            .await;
    }
}

impl EntryCursor {
    async fn next(&mut self) -> Result<Option<Vec<ManifestEntry>>, Fault> {
        loop {
            let Some(open) = &mut self.current else {
                let Some(part) = self.parts.next() else {
                    return Ok(None);
                };
                self.current = Some(OpenPart {
                    store: self.store.of_store(&self.path, part.store).await?,
                    at: self.directory.clone().join(part.name.as_str()),
                    part,
                    reader: PartReader::new(),
                    frame: None,
                    offset: 0,
                    attempt: 1,
                });
                continue;
            };
            match open.reader.next_block() {
                Ok(Some(entries)) => {
                    open.attempt = 1;
                    return Ok(Some(entries));
                }
                Ok(None) => {
                    if !open.feed().await? {
                        self.close()?;
                    }
                }
                // The bytes, including the format version, may have been corrupted in transit while
                // the stored copy is intact.
                Err(fault)
                    if matches!(fault.code, ErrorCode::Corrupted | ErrorCode::Unsupported)
                        && open.attempt < READS =>
                {
                    open.store.distrust_cache();
                    open.attempt += 1;
                    open.offset = open.reader.rewind();
                }
                Err(fault) => return Err(fault.context(&open.at)),
            }
        }
    }

    /// Checks a completely read part against the manifest.
    fn close(&mut self) -> Result<(), Fault> {
        let Some(open) = self.current.take() else {
            return Ok(());
        };
        let found = open
            .reader
            .finish()
            .map_err(|fault| fault.context(&open.at))?;
        // An encrypted part's length and digest refer to the stored bytes, which the tags of the
        // chunks already authenticate.
        let is_named = if open.store.envelope().is_sealed() {
            found.entries == open.part.entries
        } else {
            let found = PartRef {
                store: open.part.store,
                ..found.part_ref(open.part.name.clone())
            };
            found == open.part
        };
        if is_named {
            Ok(())
        } else {
            Err(damaged(
                &open.at,
                "it does not match the part listed in the manifest",
            ))
        }
    }
}

impl OpenPart {
    /// Reads more bytes, and returns whether any were left.
    async fn feed(&mut self) -> Result<bool, Fault> {
        let store = &self.store;
        let frame = match &self.frame {
            Some(frame) => frame,
            None => {
                let opened = store
                    .retrying(|| store.open_object(&self.at, self.part.length.0))
                    .await?;
                self.frame.insert(opened.frame)
            }
        };
        let end = frame.length().min(self.offset.saturating_add(WINDOW));
        if self.offset >= end {
            // A length that was corrupted in transit can point past the end.
            let sound = self.reader.rewind();
            let is_short = sound < frame.length() && self.attempt < READS;
            if is_short {
                store.distrust_cache();
                self.attempt += 1;
                self.offset = sound;
            }
            return Ok(is_short);
        }
        let range = self.offset..end;
        let bytes = store
            .retrying(|| store.get_clear(&self.at, frame, range.clone()))
            .await?;
        self.reader.feed(&bytes);
        self.offset = end;
        Ok(true)
    }
}
