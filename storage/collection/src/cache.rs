//! Keeps the small objects that a process has read from buckets, where each request costs a round trip.
//!
//! An object never changes, so a kept one is right. But it may have been lost since, so a handle only uses the cache if
//! it [asks for it](CollectionStore::with_cache). A listing is kept only where it merely saves requests.
//!
//! Two readers that miss at the same time both fetch. If one waited for the other, it could wait for a stream that nobody
//! polls.

use bytes::Bytes;
use holdfast_env::Clock;
use holdfast_types::{Digest, Fault};
use object_store::path::Path;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::layout::MANIFEST;
use crate::store::CollectionStore;

/// The bytes that a process keeps. A week of hourly incrementals has about half as many in its small objects.
const CAPACITY: u64 = 64 << 20;

/// The largest response that is kept.
pub(crate) const MAX_ENTRY: u64 = 2 << 20;

/// A part of an object up to this size is read with the rest, which takes no longer than a second request would.
pub(crate) const MAX_WHOLE: u64 = 128 << 10;

/// The bytes of an entry beside its content.
const OVERHEAD: u64 = 128;

/// How old a kept object may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Read within the last minute, as by the command before. For a reader that wants the rows.
    Recent,
    /// Read from now on. For a reader that also shows that the objects are there.
    FromNow,
}

impl Freshness {
    fn max_age(self) -> Duration {
        match self {
            Self::Recent => Duration::from_secs(60),
            Self::FromNow => Duration::ZERO,
        }
    }
}

#[derive(Clone)]
struct KeptBytes {
    /// When the request began.
    asked_at: Duration,
    bytes: Bytes,
}

#[derive(Clone)]
struct ByLength;

impl Weighter<Digest, KeptBytes> for ByLength {
    fn weight(&self, _: &Digest, kept: &KeptBytes) -> u64 {
        OVERHEAD + kept.bytes.len() as u64
    }
}

/// The cache of a process. Cheap to clone.
#[derive(Clone)]
pub struct ObjectCache {
    entries: Arc<Cache<Digest, KeptBytes, ByLength>>,
    clock: Arc<dyn Clock>,
}

impl std::fmt::Debug for ObjectCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ObjectCache").finish_non_exhaustive()
    }
}

impl ObjectCache {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        // Each shard gets its share of the capacity, and would refuse a large entry.
        let options = quick_cache::OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(4096)
            .weight_capacity(CAPACITY)
            .build()
            .expect("the options are constants");
        let lifecycle = DefaultLifecycle::default();
        let entries = Cache::with_options(options, ByLength, Default::default(), lifecycle);
        Self {
            entries: Arc::new(entries),
            clock,
        }
    }

    pub(crate) fn view(self, freshness: Freshness) -> CacheView {
        CacheView {
            since: self.clock.monotonic().saturating_sub(freshness.max_age()),
            cache: self,
        }
    }
}

/// The entries that one handle may use.
#[derive(Clone)]
pub(crate) struct CacheView {
    cache: ObjectCache,
    since: Duration,
}

/// Whether a key is that of a layer's or a log's content. Marks and records come and go.
fn is_content(at: &Path) -> bool {
    let mut parts = at.as_ref().rsplit('/');
    parts.next() == Some(MANIFEST)
        || matches!(parts.next(), Some("data" | "parts"))
        || matches!(at.extension(), Some("hfl" | "pack"))
}

impl CollectionStore {
    /// Whether this handle keeps what it reads, so that reading ahead saves time.
    #[must_use]
    pub fn is_cached(&self) -> bool {
        self.cache().is_some() && self.store_uri().scheme().is_cloud()
    }

    /// Returns an object, or one range of it, from the cache, or else from `fetch`.
    pub(crate) async fn kept_or(
        &self,
        at: &Path,
        range: Option<&Range<u64>>,
        fetch: impl Future<Output = Result<Bytes, Fault>>,
    ) -> Result<Bytes, Fault> {
        if !is_content(at) {
            return fetch.await;
        }
        self.recall(format!("{at}\n{range:?}"), fetch).await
    }

    /// Returns a directory's listing from the cache, or else from `list`.
    pub(crate) async fn kept_listing_or(
        &self,
        directory: &Path,
        list: impl Future<Output = Result<Bytes, Fault>>,
    ) -> Result<Bytes, Fault> {
        self.recall(directory.to_string(), list).await
    }

    async fn recall(
        &self,
        name: String,
        fetch: impl Future<Output = Result<Bytes, Fault>>,
    ) -> Result<Bytes, Fault> {
        let Some(view) = self.cache().filter(|_| self.is_cached()) else {
            return fetch.await;
        };
        // The URI has the credentials, so nobody gets what only others could read.
        let uri = self.store_uri().expose();
        let key = Digest::of(format!("{uri}\n{name}").as_bytes());
        let entries = &view.cache.entries;
        if let Some(kept) = entries.get(&key).filter(|kept| kept.asked_at >= view.since) {
            return Ok(kept.bytes);
        }
        let asked_at = view.cache.clock.monotonic();
        let bytes = fetch.await?;
        if bytes.len() as u64 <= MAX_ENTRY {
            // A response may be a part of a larger buffer.
            let bytes = Bytes::copy_from_slice(&bytes);
            entries.insert(key, KeptBytes { asked_at, bytes });
        }
        Ok(bytes)
    }

    /// Empties the cache after bad bytes, which may have been damaged on their way into it.
    pub(crate) fn distrust_cache(&self) {
        if let Some(view) = self.cache() {
            view.cache.entries.clear();
        }
    }
}
