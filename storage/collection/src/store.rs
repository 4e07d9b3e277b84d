//! The collection handle: write-once objects, verified reads, retries and deadlines.

mod mount;
mod write;

pub(crate) use write::{OptionalCondition, WAY_WITHOUT_CONDITIONS};

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_env::Env;
use holdfast_format::{Envelope, Manifest};
use holdfast_http::aws::ExpiredToken;
use holdfast_types::{ByteCount, ConnectionName, Digest, ErrorCode, Fault, Hasher};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectMeta, ObjectStore, ObjectStoreExt};
use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::cache::{CacheView, Freshness, MAX_WHOLE};
use crate::cloud::advise_on_fixed_token;
use crate::deadline::{CALL_DEADLINE, within};
use crate::error::{REMOVING, as_damage, is_transient_store_error, of_store};
use crate::open_calls::{OpenCall, OpenCalls};
use crate::placement::Placements;
use crate::provider::StoreProvider;
use crate::response_body::received;
use crate::uri::{CollectionUri, Location};

/// The maximum number of attempts after transient errors. A job also retries the whole task.
pub(crate) const ATTEMPTS: u32 = 6;
/// The number of reads before an object counts as damaged. Bits can also be corrupted in transit.
pub(crate) const READS: u32 = 3;
/// The backoff before the second attempt, which doubles with each further one. It is short because
/// it only covers brief errors. The job handles outages.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// How many small operations run at once.
pub(crate) const CONCURRENCY: usize = 8;
/// How many layers' metadata is read at once. That takes hardly more than one round trip.
pub const LAYERS_AT_ONCE: usize = 32;
/// The size up to which an object's time is that of its round trips.
pub const SMALL_OBJECT: ByteCount = ByteCount(1 << 20);
/// How many such objects are copied or verified at once.
pub(crate) const SMALL_AT_ONCE: usize = 16;

/// A handle to a collection. Cheap to clone, and all clones refer to the same collection.
///
/// All methods are cancel-safe and idempotent: they may be dropped at any await and called again
/// with the same arguments.
///
/// A collection may have several stores. A handle reads and writes data in one of them, initially
/// the default store ([`CollectionStore::for_locality`], [`CollectionStore::of_member`]).
/// Manifests, claims and pointers are always in the default store.
#[derive(Clone)]
pub struct CollectionStore {
    inner: Arc<StoreParts>,
    /// The index of the store that this handle uses for data.
    at: usize,
    /// How the bodies of its objects are framed.
    envelope: Envelope,
    /// The number under which errors name its default store.
    first_number: usize,
    calls: OpenCalls,
    /// Whether its writes fail in a store that refuses conditional writes.
    needs_conditions: bool,
    /// Whether a running job may get new secrets for its URIs.
    can_uris_change: bool,
    cache: Option<CacheView>,
}

impl fmt::Debug for CollectionStore {
    /// Prints only the location, because an in-memory store would print all its rows.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CollectionStore({})", self.uri())
    }
}

/// One store of a collection.
#[derive(Clone)]
struct StoreHandle {
    uri: CollectionUri,
    objects: Arc<dyn ObjectStore>,
}

struct StoreParts {
    default: StoreHandle,
    /// The stores of individual localities, numbered from 1.
    others: Vec<StoreHandle>,
    location: Location,
    placements: Placements,
    provider: Arc<dyn StoreProvider>,
    env: Env,
}

/// The purpose of an object. Only rows may use another storage class. Backups read the others again,
/// and they are too small for a class with a minimum size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObjectPurpose {
    Metadata,
    Data,
}

/// The length and digest of a stored object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredObject {
    pub(crate) length: ByteCount,
    pub(crate) digest: Digest,
}

impl CollectionStore {
    /// Opens a collection with one store, and creates its location if it does not exist.
    ///
    /// # Errors
    /// The provider's error.
    pub async fn open(
        provider: &Arc<dyn StoreProvider>,
        uri: &CollectionUri,
        env: &Env,
    ) -> Result<Self, Fault> {
        Self::open_all(provider, &Location::from(uri.clone()), env).await
    }

    /// Opens a collection with all its stores, and creates their locations if they do not exist.
    ///
    /// # Errors
    /// The provider's error.
    pub async fn open_all(
        provider: &Arc<dyn StoreProvider>,
        location: &Location,
        env: &Env,
    ) -> Result<Self, Fault> {
        let opener = Arc::clone(provider);
        let all = location.clone();
        let opening = move || {
            let open = |(number, uri): (usize, &CollectionUri)| {
                Ok::<_, Fault>(StoreHandle {
                    uri: uri.clone(),
                    objects: opener.open(uri).map_err(|fault| of_store(number, fault))?,
                })
            };
            let default = open((0, all.default_store()))?;
            let others = all.stores().iter().enumerate().skip(1).map(open);
            Ok::<_, Fault>((default, others.collect::<Result<_, _>>()?))
        };
        let (default, others) = env.blocking(opening).await?;
        Ok(Self {
            inner: Arc::new(StoreParts {
                default,
                others,
                location: location.clone(),
                placements: Placements::default(),
                provider: Arc::clone(provider),
                env: env.clone(),
            }),
            at: 0,
            envelope: Envelope::Clear,
            first_number: 0,
            calls: OpenCalls::new(Arc::clone(&env.clock)),
            needs_conditions: false,
            can_uris_change: true,
            cache: None,
        })
    }

    /// Opens an existing collection with all its stores, for reading.
    ///
    /// # Errors
    /// `NotFound` if a store does not exist. Otherwise the provider's error.
    pub async fn open_all_existing(
        provider: &Arc<dyn StoreProvider>,
        location: &Location,
        env: &Env,
    ) -> Result<Self, Fault> {
        let opener = Arc::clone(provider);
        let all = location.clone();
        let looking = move || {
            for (number, uri) in all.stores().iter().enumerate() {
                if !(opener.exists(uri)).map_err(|fault| of_store(number, fault))? {
                    return Ok(Some(uri.clone()));
                }
            }
            Ok::<_, Fault>(None)
        };
        match env.blocking(looking).await? {
            None => Self::open_all(provider, location, env).await,
            Some(uri) => Err(Fault::not_found(format!("collection {uri} does not exist"))
                .hint("check the location and its disk; the first backup into a collection creates it")),
        }
    }

    /// Returns a handle to the same collection that frames objects with `envelope`.
    #[must_use]
    pub fn with_envelope(&self, envelope: Envelope) -> Self {
        Self {
            envelope,
            ..self.clone()
        }
    }

    /// Returns a handle to the same collection that records its calls in `calls`.
    #[must_use]
    pub fn with_open_calls(self, calls: OpenCalls) -> Self {
        Self { calls, ..self }
    }

    /// Returns a handle that knows the external connections behind its URIs. Without any, nothing
    /// can renew a session token in a URI, so its expiry is no reason to wait.
    #[must_use]
    pub fn with_connections(self, connections: &[ConnectionName]) -> Self {
        Self {
            can_uris_change: !connections.is_empty(),
            ..self
        }
    }

    /// Returns a handle that reads a bucket's small objects only once.
    #[must_use]
    pub fn with_cache(self, freshness: Freshness) -> Self {
        let cache = self.inner.provider.cache();
        Self {
            cache: cache.map(|cache| cache.view(freshness)),
            ..self
        }
    }

    pub(crate) fn cache(&self) -> Option<&CacheView> {
        self.cache.as_ref()
    }

    /// Records a call to this handle's store, until the result is dropped.
    #[must_use]
    pub fn begin_call(&self) -> OpenCall {
        let number = u16::try_from(self.first_number + self.at);
        self.calls.begin(number.unwrap_or(u16::MAX))
    }

    /// Returns a handle whose errors number its stores after those of another collection.
    pub(crate) fn numbered_after(&self, other: &Self) -> Self {
        Self {
            first_number: other.stores(),
            ..self.clone()
        }
    }

    /// Returns the URI of the default store.
    #[must_use]
    pub fn uri(&self) -> &CollectionUri {
        &self.inner.default.uri
    }

    /// Returns all stores of the collection.
    #[must_use]
    pub fn location(&self) -> &Location {
        &self.inner.location
    }

    /// Returns the number of stores.
    pub(crate) fn stores(&self) -> usize {
        self.inner.others.len().saturating_add(1)
    }

    /// Returns the number of the store that this handle writes data to.
    pub(crate) fn number(&self) -> usize {
        self.at
    }

    /// Returns a handle for the default store.
    pub(crate) fn default_store(&self) -> Self {
        Self {
            at: 0,
            ..self.clone()
        }
    }

    /// Returns a handle for one of the stores.
    ///
    /// # Errors
    /// `FailedPrecondition` if there is no store with this number.
    pub fn numbered(&self, number: usize) -> Result<Self, Fault> {
        if number < self.stores() {
            Ok(Self {
                at: number,
                ..self.clone()
            })
        } else {
            Err(Fault::precondition(format!(
                "{} was opened with {} stores, but store number {number} is needed",
                self.uri(),
                self.stores()
            ))
            .hint("give the URIs of all its stores"))
        }
    }

    fn handle(&self) -> &StoreHandle {
        let of_locality = self.at.checked_sub(1);
        let found = of_locality.and_then(|at| self.inner.others.get(at));
        found.unwrap_or(&self.inner.default)
    }

    pub(crate) fn placements(&self) -> &Placements {
        &self.inner.placements
    }

    /// Returns the URI of this handle's store.
    #[must_use]
    pub(crate) fn store_uri(&self) -> &CollectionUri {
        &self.handle().uri
    }

    pub(crate) fn env(&self) -> &Env {
        &self.inner.env
    }

    /// Returns the framing of the chain's objects.
    #[must_use]
    pub fn envelope(&self) -> &Envelope {
        &self.envelope
    }

    pub(crate) fn objects(&self) -> &Arc<dyn ObjectStore> {
        &self.handle().objects
    }

    /// Reads an object and verifies its length and digest. Retries a mismatch, which may have
    /// arisen in transit. The object counts as damaged only if the mismatch persists.
    pub(crate) async fn get_exactly(
        &self,
        at: &Path,
        expected: StoredObject,
    ) -> Result<Bytes, Fault> {
        self.retrying(|| async {
            let bytes = self.get_once(at, Some(expected.length.0)).await?;
            let checked = bytes.clone();
            let digest = self.env().blocking(move || Digest::of(&checked)).await;
            if digest == expected.digest {
                Ok(bytes)
            } else {
                Err(damaged(at, "its digest does not match"))
            }
        })
        .await
    }

    /// Reads and parses a small object of unknown length and digest from the default store. Retries
    /// the read if parsing fails.
    pub(crate) async fn get_parsed<T>(
        &self,
        at: &Path,
        parse: impl Fn(Bytes) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        self.default_store().get_small(at, parse).await
    }

    /// Reads the raw bytes of an object of known length.
    pub(crate) async fn get_whole(&self, at: &Path, length: u64) -> Result<Bytes, Fault> {
        self.retrying(|| self.get_once(at, Some(length))).await
    }

    /// Like [`CollectionStore::get_parsed`], but from this handle's store.
    pub(crate) async fn get_small<T>(
        &self,
        at: &Path,
        parse: impl Fn(Bytes) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let parsed = self.retrying(|| async {
            let bytes = self.get_once(at, None).await?;
            parse(bytes).map_err(|fault| fault.context(at))
        });
        parsed.await
    }

    pub(crate) async fn get_once(&self, at: &Path, length: Option<u64>) -> Result<Bytes, Fault> {
        let fetch = Box::pin(self.fetch_whole(at, length));
        let bytes = self.kept_or(at, None, fetch).await?;
        let size = bytes.len() as u64;
        check_length(at, size, length.unwrap_or(size)).map(|()| bytes)
    }

    async fn fetch_whole(&self, at: &Path, length: Option<u64>) -> Result<Bytes, Fault> {
        let get = self.objects().get_opts(at, GetOptions::default());
        let result = within(CALL_DEADLINE, "reading", at, get).await?;
        let size = result.meta.size;
        check_length(at, size, length.unwrap_or(size))?;
        if size > Manifest::MAX_LENGTH.max(length.unwrap_or_default()) {
            return Err(damaged(
                at,
                "it exceeds the size limit for its kind of object",
            ));
        }
        let bytes = received(result, at, size).await?;
        check_length(at, bytes.len() as u64, size)?;
        Ok(bytes)
    }

    /// Verifies an object without holding it in memory. Used to resolve "already exists" errors,
    /// and for verification.
    ///
    /// # Errors
    /// `Corrupted` if it differs on every read.
    pub(crate) async fn compare(&self, at: &Path, expected: StoredObject) -> Result<(), Fault> {
        let compared = self.retrying(|| async {
            let found = self.digest_once(at, expected.length.0).await?;
            if found == expected.digest {
                Ok(())
            } else {
                Err(damaged(at, "its digest does not match"))
            }
        });
        compared.await
    }

    async fn digest_once(&self, at: &Path, length: u64) -> Result<Digest, Fault> {
        let get = self.objects().get_opts(at, GetOptions::default());
        let result = within(CALL_DEADLINE, "reading", at, get).await?;
        check_length(at, result.meta.size, length)?;
        let mut stream = result.into_stream();
        let mut hasher = Hasher::new();
        let mut received_bytes = 0u64;
        while let Some(chunk) = within(CALL_DEADLINE, "reading", at, stream.try_next()).await? {
            received_bytes = received_bytes.saturating_add(chunk.len() as u64);
            let digesting = move || {
                hasher.update(&chunk);
                hasher
            };
            hasher = self.env().blocking(digesting).await;
        }
        check_length(at, received_bytes, length)?;
        Ok(hasher.finish())
    }

    /// Reads a range of an object. Fails if the response or the object has an unexpected length.
    pub(crate) async fn get_range(
        &self,
        at: &Path,
        stored: Option<u64>,
        range: Range<u64>,
    ) -> Result<Bytes, Fault> {
        if let Some(length @ ..=MAX_WHOLE) = stored
            && range.end <= length
            && self.is_cached()
        {
            let whole = Box::pin(self.get_whole(at, length)).await?;
            return Ok(whole.slice(range.start as usize..range.end as usize));
        }
        let fetch = Box::pin(self.get_range_as_asked(at, stored, range.clone()));
        // The runs of a large object's rows are read once, and would only displace its index.
        let read = if range.end.saturating_sub(range.start) <= MAX_WHOLE {
            self.kept_or(at, Some(&range), fetch).await
        } else {
            fetch.await
        };
        // Stores do not agree on the error for a range beyond the object's end.
        if read
            .as_ref()
            .is_err_and(|fault| fault.code == ErrorCode::Unavailable)
            && let Ok(meta) = within(CALL_DEADLINE, "reading", at, self.objects().head(at)).await
            && meta.size <= range.start
        {
            return Err(self.attribute_error(damaged(at, "it is shorter than its manifest says")));
        }
        read
    }

    async fn get_range_as_asked(
        &self,
        at: &Path,
        stored: Option<u64>,
        range: Range<u64>,
    ) -> Result<Bytes, Fault> {
        let expected = range.end.saturating_sub(range.start);
        self.retrying(|| async {
            let options = GetOptions {
                range: Some(GetRange::Bounded(range.clone())),
                ..GetOptions::default()
            };
            let get = self.objects().get_opts(at, options);
            let result = within(CALL_DEADLINE, "reading", at, get).await?;
            check_length(at, result.meta.size, stored.unwrap_or(result.meta.size))?;
            let bytes = received(result, at, expected).await?;
            if bytes.len() as u64 == expected {
                Ok(bytes)
            } else {
                Err(damaged(at, "it is shorter than its manifest says"))
            }
        })
        .await
    }

    /// Returns an object's metadata, or `None` if the object does not exist.
    pub(crate) async fn head(&self, at: &Path) -> Result<Option<ObjectMeta>, Fault> {
        let found = self
            .retrying(|| within(CALL_DEADLINE, "reading", at, self.objects().head(at)))
            .await;
        match found {
            Ok(meta) => Ok(Some(meta)),
            Err(fault) if fault.code == ErrorCode::NotFound => Ok(None),
            Err(fault) => Err(fault),
        }
    }

    /// Removes an object. A missing object is not an error.
    pub(crate) async fn remove(&self, at: &Path) -> Result<(), Fault> {
        let removed = self
            .retrying(|| within(CALL_DEADLINE, REMOVING, at, self.objects().delete(at)))
            .await;
        match removed {
            Err(fault) if fault.code == ErrorCode::NotFound => Ok(()),
            other => other,
        }
    }

    pub(crate) async fn remove_drafts(
        &self,
        directory: &Path,
        prefix: String,
    ) -> Result<u64, Fault> {
        let provider = Arc::clone(&self.inner.provider);
        let uri = self.store_uri().clone();
        let directory = directory.to_string();
        self.env()
            .blocking(move || provider.remove_drafts(&uri, &directory, &prefix))
            .await
    }

    /// Attributes an error to this handle's store.
    pub(crate) fn attribute_error(&self, fault: Fault) -> Fault {
        of_store(self.first_number + self.at, fault)
    }

    /// Makes an expired session token a lasting error, if nothing renews it.
    fn judge_expiry(&self, mut fault: Fault) -> Fault {
        if fault.cause.get::<ExpiredToken>().is_some()
            && let Some(advice) = advise_on_fixed_token(self.store_uri(), self.can_uris_change)
        {
            fault.code = ErrorCode::FailedPrecondition;
            return fault.hint(advice);
        }
        fault
    }

    /// Retries an idempotent operation while its error is transient.
    pub(crate) async fn retrying<T, F>(&self, operation: impl Fn() -> F) -> Result<T, Fault>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let mut pause = FIRST_PAUSE;
        let mut failures = 1;
        let mut damages = 1;
        let call = self.begin_call();
        loop {
            let outcome = call.attempt(Box::pin(operation())).await;
            if let Err(fault) = &outcome
                && matches!(fault.code, ErrorCode::Corrupted | ErrorCode::Unsupported)
            {
                self.distrust_cache();
            }
            let fault = match outcome.map_err(|fault| self.judge_expiry(fault)) {
                Err(fault) if is_transient_store_error(&fault) => self.attribute_error(fault),
                other => return other.map_err(|fault| self.attribute_error(fault)),
            };
            let (count, limit) = match fault.code {
                ErrorCode::Corrupted => (&mut damages, READS),
                _ => (&mut failures, ATTEMPTS),
            };
            if *count >= limit {
                return Err(fault);
            }
            *count += 1;
            call.record_error(fault.message.clone());
            tracing::debug!(collection = %self.uri(), %fault, "retrying a store operation");
            tokio::time::sleep(pause).await;
            pause = pause.saturating_mul(2);
        }
    }
}

/// Builds the error for an object that does not match its manifest.
pub(crate) fn damaged(at: &Path, why: &str) -> Fault {
    as_damage(Fault::corrupted(format!("object {at} is damaged: {why}")))
}

/// Checks that an object has the expected length.
pub(crate) fn check_length(at: &Path, found: u64, expected: u64) -> Result<(), Fault> {
    if found == expected {
        Ok(())
    } else {
        let why = format!("it has {found} bytes and should have {expected}");
        Err(damaged(at, &why))
    }
}

/// The deadline of one step of a listing.
pub(crate) const LIST_DEADLINE: Duration = CALL_DEADLINE;
