use holdfast_env::Env;
use holdfast_format::{DataKey, Envelope, SegmentGaps};
use holdfast_types::{ClusterId, Epoch, ErrorCode, JobId, TaskId};
use object_store::ObjectStoreExt;
use std::sync::Arc;

use super::*;
use crate::{CollectionUri, ExpiryMark, StoreProvider, SystemStores};

const FULL: &str = "2026/11/23-190800.50";
const DATABASE: RelationId = RelationId(5 << 32);
const HOUR_MILLIS: u64 = 3_600_000;

async fn store() -> CollectionStore {
    let env = Env::system();
    let provider: Arc<dyn StoreProvider> = Arc::new(SystemStores::new(Arc::clone(&env.disk)));
    let uri: CollectionUri = "memory://log".parse().expect("a URI");
    let store = CollectionStore::open(&provider, &uri, &env).await;
    store.expect("a store")
}

async fn open(store: &CollectionStore) -> DatabaseLog {
    let log = store.log(&LayerPath::full(FULL), 0, DATABASE).await;
    log.expect("a log")
}

/// Writes a segment whose time is `until` milliseconds.
async fn put(log: &DatabaseLog, start: u64, end: u64, until: u64) -> Segment {
    let job = JobId(7);
    let epoch = Epoch(1);
    let name = DataName::catalog(TaskId { job, index: 0 }, epoch, 0);
    let description = log.put_data(name, Bytes::from_static(b"secret")).await;
    let segment = Segment {
        member: 0,
        database: DATABASE,
        id: SegmentId {
            start,
            end,
            timeline: 1,
            until: Timestamp::from_millis(until),
            job,
            epoch,
            sequence: 1,
        },
        description: description.expect("a description"),
        details: Bytes::new(),
        gaps: SegmentGaps::default(),
        points: None,

        parts: Vec::new(),
        tail: Bytes::from_static(b"changes"),
    };
    log.put_segment(&segment).await.expect("a segment");
    segment
}

async fn ends(log: &DatabaseLog, start: u64, until: Option<u64>) -> Vec<u64> {
    let run = log.run_from(start, until.map(Timestamp::from_millis)).await;
    run.expect("a listing").iter().map(|id| id.end).collect()
}

#[tokio::test]
async fn a_run_crosses_hours_and_ends_at_a_gap() {
    let log = open(&store().await).await;
    assert!(ends(&log, 0, None).await.is_empty());
    for hour in [0, 1, 2, 3, 5] {
        put(&log, hour * 10, hour * 10 + 10, hour * HOUR_MILLIS).await;
    }
    assert_eq!(ends(&log, 15, None).await, [20, 30, 40]);
    assert_eq!(ends(&log, 15, Some(HOUR_MILLIS + 1)).await, [20, 30]);
    assert_eq!(ends(&log, 55, None).await, [60]);
    assert!(ends(&log, 45, None).await.is_empty());
    let all = log.all_segments().await.expect("a listing");
    assert!(all.iter().map(|id| id.end).eq([10, 20, 30, 40, 60]));
}

#[tokio::test]
async fn a_chain_reaches_as_far_as_its_longest_log() {
    let store = store().await;
    assert_eq!(store.log_until(FULL).await, Ok(None));
    let log = open(&store).await;
    for until in [5, 3 * HOUR_MILLIS + 7, 3 * HOUR_MILLIS + 2] {
        put(&log, until, until + 1, until).await;
    }
    let last = Timestamp::from_millis(3 * HOUR_MILLIS + 7);
    assert_eq!(store.log_until(FULL).await, Ok(Some(last)));
}

#[tokio::test]
async fn a_stale_writer_in_the_next_hour_does_not_hide_a_segment() {
    let log = open(&store().await).await;
    put(&log, 10, 30, HOUR_MILLIS - 1).await;
    put(&log, 10, 20, HOUR_MILLIS).await;
    put(&log, 30, 40, HOUR_MILLIS + 1).await;
    assert_eq!(ends(&log, 10, None).await, [20, 30, 40]);
}

#[tokio::test]
async fn a_listing_can_be_limited_to_a_timeline() {
    let log = open(&store().await).await;
    let mut promoted = put(&log, 10, 30, 1).await;
    (promoted.id.timeline, promoted.id.end) = (2, 20);
    log.put_segment(&promoted).await.expect("a segment");
    assert_eq!(ends(&log, 10, None).await, [20]);
    assert_eq!(ends(&log.clone().on_timeline(1), 10, None).await, [30]);
    assert!(ends(&log.on_timeline(3), 10, None).await.is_empty());
}

#[tokio::test]
async fn a_segment_under_another_name_is_rejected() {
    let store = store().await;
    let log = open(&store).await;
    let segment = put(&log, 10, 20, 1).await;
    assert_eq!(log.segment(&segment.id).await.expect("read"), segment);
    let longer = SegmentId {
        end: 30,
        ..segment.id
    };
    let from = log.segment_key(&segment.id);
    let to = log.segment_key(&longer);
    store.objects().copy(&from, &to).await.expect("a copy");
    let fault = log.segment(&longer).await.expect_err("another range");
    assert_eq!(fault.code, ErrorCode::Corrupted);
}

#[tokio::test]
async fn the_log_of_an_encrypted_chain_needs_its_key() {
    let clear = store().await;
    let key = DataKey::from_slice(&[1; 32]).expect("a key");
    let log = open(&clear.with_envelope(Envelope::Sealed(key))).await;
    let segment = put(&log, 10, 20, 1).await;
    assert_eq!(log.segment(&segment.id).await.expect("read"), segment);
    let description = log.data(&segment.description).await.expect("read");
    assert_eq!(description, "secret");
    let without = open(&clear).await;
    assert!(without.segment(&segment.id).await.is_err());
    assert!(without.data(&segment.description).await.is_err());
}

#[tokio::test]
async fn an_expiry_removes_the_log() {
    let store = store().await;
    let log = open(&store).await;
    let segment = put(&log, 10, 20, 1).await;
    let mark = ExpiryMark {
        full: FULL.to_owned(),
        cluster: ClusterId([1; 16]),
        job: JobId(9),
        at: Timestamp::from_millis(5),
        stores: 1,
    };
    let report = store.expire_chain(&mark).await.expect("an expiry");
    assert_eq!(report.objects, 2);
    assert!(ends(&log, 10, None).await.is_empty());
    let fault = log.data(&segment.description).await.expect_err("removed");
    assert_eq!(fault.code, ErrorCode::NotFound);
}

#[tokio::test]
async fn a_packed_segment_is_encrypted_and_stored_only_by_its_upload() {
    let key = DataKey::from_slice(&[7; 32]).expect("a key");
    let log = open(&store().await.with_envelope(Envelope::Sealed(key))).await;
    let mut next = put(&log, 0, 10, 1).await;
    (next.id.start, next.id.end) = (10, 20);
    let (upload, bytes) = log.pack_segment(&next).await.expect("an object");
    assert!(Envelope::looks_sealed(&bytes));
    assert!(upload.matches(&bytes) && !upload.matches(&bytes[1..]));
    assert_eq!(ends(&log, 0, None).await, [10]);
    for _ in 0..2 {
        upload.put(bytes.clone()).await.expect("an upload");
    }
    assert_eq!(log.segment(&next.id).await.expect("a segment"), next);
}
