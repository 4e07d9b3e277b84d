//! The requests that a long log takes. With `--nocapture`, the tests print the figures of the manual.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_collection::{
    ChainCopier, CollectionStore, DataName, DatabaseLog, ExpiryMark, Freshness, LogScan,
};
use holdfast_env::Env;
use holdfast_format::{Segment, SegmentGaps, StoredSegment};
use holdfast_store_testing::{Act, Behaviour, Proxy, Seaweed};
use holdfast_types::{
    ClusterId, Epoch, JobId, LayerPath, ObjectRef, RelationId, SegmentId, TaskId, Timestamp,
};
use http::{Method, StatusCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::answers::open;

const FULL: &str = "2026/11/23-190800.50";
const DATABASE: RelationId = RelationId(5 << 32);
const JOB: JobId = JobId(7);

/// The cadence of a busy database with a recovery point of ten seconds.
const SEGMENT_MILLIS: u64 = 5000;
const SEGMENTS_PER_PACK: u32 = 30;
const PACKS_PER_HOUR: u32 = 24;

/// A distant store that counts its requests.
#[derive(Debug, Default)]
struct DistantStore {
    requests: AtomicU32,
    lacks_bulk_deletes: bool,
}

impl Behaviour for DistantStore {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if self.lacks_bulk_deletes && request.method == Method::POST {
            return Act::Refuse(StatusCode::NOT_IMPLEMENTED, "NotImplemented");
        }
        Act::Delay(Duration::from_millis(30))
    }
}

impl DistantStore {
    async fn measure<T>(&self, what: &str, max_requests: u32, work: impl Future<Output = T>) -> T {
        self.requests.store(0, Ordering::Relaxed);
        let clock = Env::system().clock;
        let start = clock.monotonic();
        let result = work.await;
        let requests = self.requests.load(Ordering::Relaxed);
        let time = clock.monotonic().saturating_sub(start);
        println!("{what}: {requests} requests, {time:.1?}");
        assert!(requests <= max_requests, "{what}: {requests} requests");
        result
    }
}

async fn open_log(store: &CollectionStore) -> DatabaseLog {
    let log = store.log(&LayerPath::full(FULL), 0, DATABASE).await;
    log.expect("a log")
}

/// Writes the segments of one pack, and then that.
async fn write_pack(log: &DatabaseLog, description: &ObjectRef, pack: u32) {
    let mut stored = Vec::new();
    for sequence in pack * SEGMENTS_PER_PACK..(pack + 1) * SEGMENTS_PER_PACK {
        let start = u64::from(sequence);
        let id = SegmentId {
            start,
            end: start + 1,
            timeline: 1,
            until: Timestamp::from_millis(start * SEGMENT_MILLIS),
            job: JOB,
            epoch: Epoch(1),
            sequence,
        };
        let segment = Segment {
            member: 0,
            database: DATABASE,
            id,
            description: description.clone(),
            details: Bytes::new(),
            gaps: SegmentGaps::default(),
            points: None,
            parts: Vec::new(),
            tail: Bytes::from_static(b"changes"),
        };
        let (upload, bytes) = log.prepare_segment(&segment).await.expect("a segment");
        upload.put(bytes.clone()).await.expect("an upload");
        stored.push(StoredSegment {
            database: DATABASE,
            id,
            bytes,
        });
    }
    let (upload, bytes) = log.prepare_pack(stored).await.expect("a pack");
    upload.put(bytes).await.expect("an upload");
}

async fn check_requests(packs: u32, distant: DistantStore) {
    let weed = Seaweed::shared();
    let bucket = weed.bucket();
    let near = open_log(&open(&weed.uri_at(&weed.endpoint(), &bucket, "")).await).await;
    let name = DataName::catalog(TaskId { job: JOB, index: 0 }, Epoch(1), 0);
    let description = near
        .put_data(name, Bytes::new())
        .await
        .expect("a description");
    let write = |pack| write_pack(&near, &description, pack);
    stream::iter(0..packs).for_each_concurrent(8, write).await;

    let distant = Arc::new(distant);
    let proxy = Proxy::start(weed.port(), distant.clone()).await;
    let store = open(&weed.uri_at(&proxy.endpoint(), &bucket, "")).await;
    let log = open_log(&store).await;
    let hours = packs.div_ceil(PACKS_PER_HOUR);
    let segments = packs * SEGMENTS_PER_PACK;

    let listing = distant.measure("listing", hours + 5, log.run_from(0, None));
    let ids = listing.await.expect("a listing");
    let reading = log.segments(&ids).try_collect::<Vec<_>>();
    let read = distant.measure("reading", hours + packs, reading).await;
    assert_eq!(read.expect("the segments").len(), segments as usize);

    // A list of changes reads a few at a time, and a page asks for several lists.
    let cached = open_log(&store.clone().with_cache(Freshness::Recent)).await;
    let in_steps = stream::iter(ids.chunks(10)).flat_map(|ids| cached.segments(ids));
    let read = distant.measure("reading in steps", hours + packs, in_steps.count());
    assert_eq!(read.await, segments as usize);

    let copy = open(&weed.uri_at(&proxy.endpoint(), &weed.bucket(), "")).await;
    let copier = ChainCopier::open(&store, &copy, FULL, false)
        .await
        .expect("a copier");
    let logs = copier.logs().await.expect("the logs");
    let copying = copier.copy_log(&logs[0], LogScan::Whole, &|_| {});
    let copied = distant.measure("copying", 4 * packs + 30, copying).await;
    assert_eq!(copied, Ok(()));
    assert_eq!(open_log(&copy).await.all_segments().await, Ok(ids));

    let mark = ExpiryMark {
        full: FULL.to_owned(),
        cluster: ClusterId([7; 16]),
        job: JOB,
        at: Timestamp::default(),
        stores: 1,
    };
    let objects = segments + packs + 1;
    let deletes = if distant.lacks_bulk_deletes {
        objects
    } else {
        hours
    };
    let expiring = distant.measure("expiry", hours + deletes + 40, store.expire_chain(&mark));
    assert_eq!(
        expiring.await.expect("an expiry").objects,
        u64::from(objects)
    );
    assert_eq!(near.all_segments().await, Ok(Vec::new()));
}

#[tokio::test]
async fn a_log_costs_by_its_packs() {
    Box::pin(check_requests(4, DistantStore::default())).await;
}

#[tokio::test]
#[ignore = "long"]
async fn a_log_expires_without_bulk_deletes() {
    let distant = DistantStore {
        lacks_bulk_deletes: true,
        ..DistantStore::default()
    };
    Box::pin(check_requests(4, distant)).await;
}

#[tokio::test]
#[ignore = "long"]
async fn a_day_of_log_costs_by_the_hour() {
    Box::pin(check_requests(24 * PACKS_PER_HOUR, DistantStore::default())).await;
}
