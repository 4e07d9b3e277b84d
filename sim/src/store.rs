//! The object store that all hosts share. It never loses an acknowledged write. It may reject a
//! request, delay it, or execute it and lose the response. It remembers the content of every key
//! ever written, and detects a second write with different content.

mod bucket;
mod host_stores;

use futures::FutureExt;
use futures::stream::StreamExt;
use holdfast_store_testing::faulty::{Injection, StoreFault, StoreOp};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutOptions, PutPayload, PutResult, Result};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::oneshot;

use self::bucket::{Bucket, refused};
use crate::mutant::Mutant;
use crate::trace;
pub(crate) use host_stores::HostStores;

/// The time that a stopping worker waits for a write in flight, as in `worker/src/bounds.rs`. A
/// write that it abandons may still arrive.
const STOP_DRAIN: Duration = Duration::from_secs(10);

/// The delay of a held request. It exceeds the request's deadline.
const HOLD: Duration = Duration::from_secs(13);

/// The maximum number of damaged reads of one object in a run. Readers make three attempts.
const MAX_DAMAGED_READS: u32 = 2;

/// How the store misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct StoreFaults {
    /// The fraction of requests that are rejected without effect.
    pub(crate) reject: f64,
    /// The fraction of changes that take effect but lose their response.
    pub(crate) lose_answer: f64,
    /// The fraction of response chunks at which the response is truncated or interrupted.
    pub(crate) cut_read: f64,
    /// The fraction of response chunks that have a flipped bit.
    pub(crate) flip: f64,
    /// The fraction of requests that are served only after [`HOLD`].
    pub(crate) hold: f64,
    /// The rate limit, in requests per second. Excess requests are rejected.
    pub(crate) throttle: Option<u32>,
    /// The maximum latency of a request.
    pub(crate) delay: Duration,
}

/// The state behind [`SimStore`].
#[derive(Debug)]
struct StoreState {
    buckets: BTreeMap<String, Arc<InMemory>>,
    /// The fingerprint of every key that was ever written.
    history: BTreeMap<String, u64>,
    faults: StoreFaults,
    rng: StdRng,
    /// The violations of C2.
    overwrites: Vec<String>,
    /// The localities that have their own store.
    tiers: Vec<&'static str>,
    /// The number of data objects written to those stores.
    local_puts: u64,
    /// Data objects written to another locality's store.
    strays: Vec<String>,
    /// The data directories of paused jobs.
    resting: BTreeSet<String>,
    /// Objects that were written for a paused job.
    late: Vec<String>,
    /// When the coordinators applied their last command.
    last_command: Duration,
    /// The number of segments that were written long after that.
    lone_segments: u64,
    /// The time at which each data object was first stored, by name.
    put_at: BTreeMap<String, Duration>,
    /// The time at which each data object was first sent.
    begun: BTreeMap<String, Duration>,
    /// The manifests that exist.
    manifests: BTreeSet<String>,
    /// The end of every segment that was ever written, each with `<full>/<member>`.
    segments: BTreeSet<(String, u64)>,
    /// The bucket and key of the last object with a follower's commits, and the full of its chain.
    last_segment: Option<(String, Path, String)>,
    /// The fulls of the chains that have lost such an object, each with its bucket.
    damaged_chains: BTreeMap<String, String>,
    /// When each bucket last got a manifest, or an object of a follower.
    last_progress: BTreeMap<String, Duration>,
    /// The puts in flight.
    sent: Vec<PendingPut>,
    sent_ever: u64,
    puts: u64,
    deletions: u64,
    /// The current second and its request count.
    second: (u64, u32),
    injected: BTreeMap<&'static str, u64>,
    /// The number of damaged reads of each object.
    damages: BTreeMap<String, u32>,
    mutant: Option<Mutant>,
}

/// The store, as the driver sees it. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct SimStore(Arc<Mutex<StoreState>>);

impl SimStore {
    /// Creates an empty store without faults.
    pub(crate) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        Self(Arc::new(Mutex::new(StoreState {
            buckets: BTreeMap::new(),
            history: BTreeMap::new(),
            faults: StoreFaults::default(),
            rng: StdRng::seed_from_u64(seed),
            overwrites: Vec::new(),
            tiers: Vec::new(),
            local_puts: 0,
            strays: Vec::new(),
            resting: BTreeSet::new(),
            late: Vec::new(),
            last_command: Duration::ZERO,
            lone_segments: 0,
            put_at: BTreeMap::new(),
            begun: BTreeMap::new(),
            manifests: BTreeSet::new(),
            segments: BTreeSet::new(),
            last_segment: None,
            damaged_chains: BTreeMap::new(),
            last_progress: BTreeMap::new(),
            sent: Vec::new(),
            sent_ever: 0,
            puts: 0,
            deletions: 0,
            second: (0, 0),
            injected: BTreeMap::new(),
            damages: BTreeMap::new(),
            mutant,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, StoreState> {
        self.0.lock()
    }

    /// Sets the store's faults.
    pub(crate) fn set_faults(&self, faults: StoreFaults) {
        self.lock().faults = faults;
    }

    /// Returns the keys that were written twice with different bytes, or with a request that
    /// allowed overwriting.
    pub(crate) fn overwrites(&self) -> Vec<String> {
        self.lock().overwrites.clone()
    }

    /// Sets the localities whose data belongs in their own store.
    pub(crate) fn set_tiers(&self, tiers: &[&'static str]) {
        self.lock().tiers = tiers.to_vec();
    }

    /// Returns the number of data objects written to the stores of localities.
    pub(crate) fn local_puts(&self) -> u64 {
        self.lock().local_puts
    }

    /// Returns the data objects written to another locality's store.
    pub(crate) fn strays(&self) -> Vec<String> {
        self.lock().strays.clone()
    }

    /// Sets the directories of all paused jobs, as `place/path/data/`. Nothing may be written there
    /// until the job resumes.
    pub(crate) fn rest(&self, resting: BTreeSet<String>) {
        self.lock().resting = resting;
    }

    /// Records that the coordinators have applied a command.
    pub(crate) fn note_command(&self) {
        self.lock().last_command = trace::now();
    }

    /// Returns the number of segments that followers wrote while no coordinator worked.
    pub(crate) fn lone_segments(&self) -> u64 {
        self.lock().lone_segments
    }

    /// Returns the objects that were written for a paused job.
    pub(crate) fn late(&self) -> Vec<String> {
        self.lock().late.clone()
    }

    /// Queues a put. From now on it takes effect even if the sender crashes.
    fn send(
        &self,
        bucket: &Bucket,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> oneshot::Receiver<Result<PutResult>> {
        let (answer, receiver) = oneshot::channel();
        let mut shared = self.lock();
        let due = trace::now() + shared.delay();
        shared.sent_ever += 1;
        let sent = PendingPut {
            due,
            number: shared.sent_ever,
            bucket: bucket.clone(),
            location: location.clone(),
            payload,
            options,
            answer,
        };
        shared.sent.push(sent);
        receiver
    }

    /// Applies the puts that are due, in order of arrival.
    pub(crate) fn arrive(&self, now: Duration) {
        let mut arrived: Vec<PendingPut> = {
            let mut shared = self.lock();
            if shared.sent.is_empty() {
                return;
            }
            shared.sent.extract_if(.., |sent| sent.due <= now).collect()
        };
        arrived.sort_by_key(|sent| (sent.due, sent.number));
        for sent in arrived {
            let bucket = &sent.bucket;
            let put = bucket.put_now(&sent.location, sent.payload, sent.options);
            // An in-memory store completes every request immediately.
            let result = put.now_or_never().unwrap_or_else(|| Err(refused("put")));
            if sent.answer.send(result).is_err() {
                let class = "took effect after the caller gave up";
                *self.lock().injected.entry(class).or_default() += 1;
            }
        }
    }

    /// Returns the time at which the data object `name` was stored.
    pub(crate) fn put_at(&self, name: &str) -> Option<Duration> {
        self.lock().put_at.get(name).copied()
    }

    /// Returns the existing manifests, as `place/path/MANIFEST`.
    pub(crate) fn manifests(&self) -> BTreeSet<String> {
        self.lock().manifests.clone()
    }

    /// Returns whether a segment with this end was written for `<full>/<member>`.
    pub(crate) fn has_segment(&self, owner: &str, end: u64) -> bool {
        self.lock().segments.contains(&(owner.to_owned(), end))
    }

    /// Returns the greatest end of the segments that were written for `<full>/<member>`.
    pub(crate) fn find_end_of_log(&self, owner: &str) -> u64 {
        let own = (owner.to_owned(), 0)..=(owner.to_owned(), u64::MAX);
        let shared = self.lock();
        let last = shared.segments.range(own).next_back();
        last.map_or(0, |(_, end)| *end)
    }

    /// Loses the last object with a follower's commits. Returns whether there was one.
    pub(crate) fn lose_last_segment(&self) -> bool {
        let mut shared = self.lock();
        let Some((place, key, full)) = shared.last_segment.take() else {
            return false;
        };
        shared.damaged_chains.insert(full, place.clone());
        // An in-memory store completes every request immediately.
        shared.buckets[&place].delete(&key).now_or_never().is_some()
    }

    /// Returns the fulls of the chains that have lost a segment, each with its bucket.
    pub(crate) fn damaged_chains(&self) -> BTreeMap<String, String> {
        self.lock().damaged_chains.clone()
    }

    /// Returns when a store of these collections last got an object that can make a later time
    /// restorable. The stores of their localities count too.
    pub(crate) fn find_last_progress(&self, collections: &[&str]) -> Option<Duration> {
        let is_own = |place: &str| {
            let (name, _locality) = place.split_once('-').unwrap_or((place, ""));
            collections.contains(&format!("memory://{name}").as_str())
        };
        let shared = self.lock();
        let buckets = shared.last_progress.iter();
        let times = buckets.filter_map(|(place, time)| is_own(place).then_some(*time));
        times.max()
    }

    /// Returns the numbers of applied puts and deletions.
    pub(crate) fn counts(&self) -> (u64, u64) {
        let shared = self.lock();
        (shared.puts, shared.deletions)
    }

    /// Returns the number of injected faults of each class.
    pub(crate) fn injected(&self) -> BTreeMap<&'static str, u64> {
        self.lock().injected.clone()
    }

    /// Returns a bucket's keys, sorted.
    pub(crate) async fn keys(&self, place: &str) -> Vec<String> {
        let objects = self.lock().buckets.get(place).cloned();
        let mut keys = Vec::new();
        if let Some(objects) = objects {
            let mut list = objects.list(None);
            while let Some(Ok(meta)) = list.next().await {
                keys.push(meta.location.to_string());
            }
        }
        keys.sort();
        keys
    }

    /// Moves objects of a bucket out of sight, or back. This counts as no write and no deletion.
    pub(crate) async fn hide(&self, place: &str, keys: &[String], is_hidden: bool) {
        let objects = self.lock().buckets.get(place).cloned();
        let Some(objects) = objects else { return };
        for key in keys {
            let mut from = Path::from(key.as_str());
            let mut to = Path::from(format!("hidden/{key}"));
            if !is_hidden {
                std::mem::swap(&mut from, &mut to);
            }
            let moved = objects.rename(&from, &to).await;
            assert!(moved.is_ok(), "{place} has no object {from}");
        }
    }

    /// Creates the store access for one incarnation of a host.
    pub(crate) fn provider(&self, host: &str) -> Arc<HostStores> {
        Arc::new(HostStores {
            sim_store: self.clone(),
            host: host.to_owned(),
            alive: Arc::new(AtomicBool::new(true)),
        })
    }
}

impl StoreState {
    /// Draws a request's latency.
    fn delay(&mut self) -> Duration {
        let longest = u64::try_from(self.faults.delay.as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(self.rng.random_range(0..=longest))
    }

    /// Whether another read of this object may be damaged. If every read were, the object itself
    /// would appear corrupt.
    fn may_damage(&mut self, path: &str) -> bool {
        let count = self.damages.entry(path.to_owned()).or_default();
        *count += 1;
        *count <= MAX_DAMAGED_READS
    }

    /// Draws the fault for a request or a response chunk. Returns it with the name of its class.
    fn draw(&mut self, operation: StoreOp, path: &str) -> (Injection, Option<&'static str>) {
        let faults = self.faults;
        let at_once = |fault, class| {
            let injection = Injection {
                delay: Duration::ZERO,
                fault: Some(fault),
            };
            (injection, Some(class))
        };
        match operation {
            StoreOp::Chunk if self.rng.random_bool(faults.cut_read) => {
                return if self.rng.random_bool(0.5) && self.may_damage(path) {
                    at_once(StoreFault::Truncate, "truncated read")
                } else {
                    at_once(StoreFault::Reject, "broken read")
                };
            }
            StoreOp::Chunk if self.rng.random_bool(faults.flip) && self.may_damage(path) => {
                return at_once(StoreFault::Flip(self.rng.random()), "flipped bit");
            }
            StoreOp::Chunk | StoreOp::Listed => return (Injection::NONE, None),
            _ => {}
        }
        if let Some(most) = faults.throttle {
            let now = trace::now().as_secs();
            self.second = match self.second {
                (second, count) if second == now => (now, count + 1),
                _ => (now, 1),
            };
            if self.second.1 > most {
                return at_once(StoreFault::Reject, "throttled");
            }
        }
        let mut delay = match operation {
            // A put is delayed on the store's side: see [`SimStore::send`].
            StoreOp::Put => Duration::ZERO,
            _ => self.delay(),
        };
        let changes = matches!(operation, StoreOp::Put | StoreOp::Delete);
        let (fault, mut class) = if self.rng.random_bool(faults.reject) {
            (Some(StoreFault::Reject), Some("rejected"))
        } else if changes && self.rng.random_bool(faults.lose_answer) {
            (Some(StoreFault::LoseAnswer), Some("answer lost"))
        } else {
            (None, None)
        };
        if faults.hold > 0.0 && self.rng.random_bool(faults.hold) {
            delay += HOLD;
            class = class.or(Some("held"));
        }
        (Injection { delay, fault }, class)
    }
}

/// A put in flight.
struct PendingPut {
    due: Duration,
    number: u64,
    bucket: Bucket,
    location: Path,
    payload: PutPayload,
    options: PutOptions,
    answer: oneshot::Sender<Result<PutResult>>,
}

impl fmt::Debug for PendingPut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sent")
            .field("due", &self.due)
            .field("location", &self.location)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::libc_override;
    use holdfast_collection::StoreProvider;
    use object_store::{ObjectStoreExt, PutMode};

    fn open(provider: &HostStores) -> Arc<dyn ObjectStore> {
        provider
            .open(&"memory://vault".parse().expect("a URI"))
            .expect("a store")
    }

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime")
            .block_on(future)
    }

    /// Puts an object and applies the put immediately.
    async fn create(
        sim_store: &SimStore,
        store: &dyn ObjectStore,
        key: &str,
        bytes: &'static [u8],
    ) -> Result<PutResult> {
        let options = PutOptions {
            mode: PutMode::Create,
            ..PutOptions::default()
        };
        let location = Path::from(key);
        let put = store.put_opts(&location, bytes.into(), options);
        let (result, ()) = futures::join!(put, async { sim_store.arrive(Duration::MAX) });
        result
    }

    #[test]
    fn a_lost_answer_leaves_the_object() {
        block_on(async {
            let sim_store = SimStore::new(1, None);
            let store = open(&sim_store.provider("a"));
            sim_store.set_faults(StoreFaults {
                lose_answer: 1.0,
                ..StoreFaults::default()
            });
            assert!(create(&sim_store, &*store, "k", b"x").await.is_err());
            sim_store.set_faults(StoreFaults::default());
            assert!(store.get(&Path::from("k")).await.is_ok());
            assert!(sim_store.overwrites().is_empty());
        });
    }

    #[test]
    fn a_crashed_host_reaches_nothing_and_others_do() {
        block_on(async {
            let sim_store = SimStore::new(1, None);
            let provider = sim_store.provider("a");
            let store = open(&provider);
            create(&sim_store, &*store, "k", b"x").await.expect("a put");
            provider.crash();
            assert!(create(&sim_store, &*store, "l", b"x").await.is_err());
            let other = open(&sim_store.provider("b"));
            assert!(other.get(&Path::from("k")).await.is_ok());
            assert!(other.get(&Path::from("l")).await.is_err());
        });
    }

    #[test]
    fn what_is_written_for_a_job_that_rests_is_noticed() {
        block_on(async {
            let sim_store = SimStore::new(1, None);
            let store = open(&sim_store.provider("a"));
            sim_store.rest(BTreeSet::from(["vault/2026/layer/data/".to_owned()]));
            create(&sim_store, &*store, "2026/other/data/k", b"x")
                .await
                .expect("another's");
            assert!(sim_store.late().is_empty());
            create(&sim_store, &*store, "2026/layer/data/k", b"x")
                .await
                .expect("a put");
            assert_eq!(sim_store.late(), ["vault/2026/layer/data/k"]);
            let old = "2026/layer/data/old".to_owned();
            sim_store.lock().begun.insert(old.clone(), Duration::ZERO);
            libc_override::set_elapsed(trace::now() + STOP_DRAIN);
            create(&sim_store, &*store, &old, b"x")
                .await
                .expect("a put");
            assert_eq!(sim_store.late().len(), 1, "nobody waits for it any more");
            sim_store.rest(BTreeSet::new());
            create(&sim_store, &*store, "2026/layer/data/l", b"x")
                .await
                .expect("a put");
            assert_eq!(sim_store.late().len(), 1, "it goes on");
        });
    }

    #[test]
    fn another_content_under_one_key_is_noticed_even_after_a_deletion() {
        block_on(async {
            let sim_store = SimStore::new(1, None);
            let store = open(&sim_store.provider("a"));
            create(&sim_store, &*store, "k", b"x").await.expect("a put");
            store.delete(&Path::from("k")).await.expect("a deletion");
            create(&sim_store, &*store, "k", b"x")
                .await
                .expect("the same again");
            assert!(sim_store.overwrites().is_empty());
            store.delete(&Path::from("k")).await.expect("a deletion");
            create(&sim_store, &*store, "k", b"y")
                .await
                .expect("another");
            assert_eq!(sim_store.overwrites(), ["vault/k"]);
        });
    }

    #[test]
    fn what_was_sent_arrives_although_its_sender_is_gone() {
        block_on(async {
            let sim_store = SimStore::new(1, None);
            let provider = sim_store.provider("a");
            let store = open(&provider);
            let location = Path::from("k");
            {
                let put = store.put_opts(&location, b"x".as_slice().into(), PutMode::Create.into());
                assert!(put.now_or_never().is_none(), "it is on its way");
            }
            provider.crash();
            let other = open(&sim_store.provider("b"));
            assert!(other.get(&location).await.is_err());
            sim_store.arrive(Duration::MAX);
            assert!(other.get(&location).await.is_ok());
            assert_eq!(sim_store.counts(), (1, 0));
        });
    }
}
