use holdfast_env::Env;
use holdfast_format::{DataKey, Envelope, SegmentGaps};
use holdfast_types::{ClusterId, Epoch, ErrorCode, JobId, TaskId};
use object_store::ObjectStoreExt;
use std::sync::Arc;

use super::*;
use crate::{
    ChainCopier, CollectionUri, Depth, ExpiryMark, LogScan, StoreProvider, SystemStores,
    VerifyReport,
};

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
    put_segment(log, &segment).await;
    segment
}

async fn ends(log: &DatabaseLog, start: u64, until: Option<u64>) -> Vec<u64> {
    let run = log.run_from(start, until.map(Timestamp::from_millis)).await;
    run.expect("a listing").iter().map(|id| id.end).collect()
}

async fn put_segment(log: &DatabaseLog, segment: &Segment) {
    let (upload, bytes) = log.prepare_segment(segment).await.expect("a segment");
    upload.put(bytes).await.expect("an upload");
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
    put_segment(&log, &promoted).await;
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
async fn a_prepared_segment_is_encrypted_and_stored_only_by_its_upload() {
    let key = DataKey::from_slice(&[7; 32]).expect("a key");
    let log = open(&store().await.with_envelope(Envelope::Sealed(key))).await;
    let mut next = put(&log, 0, 10, 1).await;
    (next.id.start, next.id.end) = (10, 20);
    let (upload, bytes) = log.prepare_segment(&next).await.expect("an object");
    assert!(Envelope::looks_sealed(&bytes));
    assert!(upload.matches(&bytes) && !upload.matches(&bytes[1..]));
    assert_eq!(ends(&log, 0, None).await, [10]);
    for _ in 0..2 {
        upload.put(bytes.clone()).await.expect("an upload");
    }
    assert_eq!(log.segment(&next.id).await.expect("a segment"), next);
}

/// Returns a segment's stored form.
async fn seal(log: &DatabaseLog, segment: &Segment) -> StoredSegment {
    StoredSegment {
        database: DATABASE,
        id: segment.id,
        bytes: log.prepare_segment(segment).await.expect("an object").1,
    }
}

/// Writes nine segments, and a pack of the first six. Returns them and the pack's key.
async fn put_packed(log: &DatabaseLog) -> (Vec<Segment>, Path) {
    let mut segments = vec![put(log, 0, 10, 1).await];
    let mut stored = Vec::new();
    for number in 2..10 {
        let mut next = segments[segments.len() - 1].clone();
        stored.push(seal(log, &next).await);
        next.id.sequence = number;
        next.id.start += 10;
        next.id.end += 10;
        put_segment(log, &next).await;
        segments.push(next);
    }
    stored.truncate(6);
    let (upload, bytes) = log.prepare_pack(stored).await.expect("a pack");
    upload.put(bytes).await.expect("an upload");
    (segments, upload.at)
}

async fn read_all(log: &DatabaseLog) -> Result<Vec<Segment>, Fault> {
    log.segments(&log.run_from(0, None).await?)
        .try_collect()
        .await
}

async fn spoil(store: &CollectionStore, at: &Path) {
    store
        .objects()
        .put(at, "damage".into())
        .await
        .expect("written");
}

async fn copy(from: &CollectionStore) -> (DatabaseLog, Result<(), Fault>) {
    let to = store().await.with_envelope(from.envelope().clone());
    let copier = ChainCopier::open(from, &to, FULL, false)
        .await
        .expect("a copier");
    let logs = copier.logs().await.expect("the logs");
    assert_eq!(logs.len(), 1);
    let copied = copier.copy_log(&logs[0], LogScan::Whole, &|_| {}).await;
    (open(&to).await, copied)
}

async fn sealed_store() -> CollectionStore {
    let key = DataKey::from_slice(&[7; 32]).expect("a key");
    store().await.with_envelope(Envelope::Sealed(key))
}

#[tokio::test]
async fn a_pack_and_its_segments_stand_in_for_each_other() {
    for spoils_pack in [false, true] {
        let store = sealed_store().await;
        let log = open(&store).await;
        let (segments, pack) = put_packed(&log).await;
        if spoils_pack {
            spoil(&store, &pack).await;
        } else {
            store
                .remove(&log.segment_key(&segments[1].id))
                .await
                .expect("removed");
            spoil(&store, &log.segment_key(&segments[2].id)).await;
        }
        assert_eq!(read_all(&log).await.as_ref(), Ok(&segments));
        assert_eq!(
            log.segment(&segments[2].id).await.as_ref(),
            Ok(&segments[2])
        );
        let (copy, copied) = copy(&store).await;
        assert_eq!(copied, Ok(()));
        assert_eq!(read_all(&copy).await, Ok(segments));
        assert_eq!(count_damage(&log).await, 1);
        assert_eq!(count_damage(&copy).await, 0);
    }
}

/// Verifies all segments but the first, which continues no layer.
async fn count_damage(log: &DatabaseLog) -> usize {
    let check = log.check_hour(FULL, "19700101-00", Depth::Digest).await;
    let mut check = check.expect("a listing");
    let mut report = VerifyReport::default();
    for segment in check.segments().to_vec().split_off(1) {
        check.verify(segment, &mut report).await.expect("a check");
    }
    report.findings().named.len()
}

#[tokio::test]
async fn a_copy_has_only_the_pack_and_does_not_hide_its_damage() {
    // In the second store, the copier cannot read the chain.
    for store in [sealed_store().await, store().await] {
        let (segments, pack) = put_packed(&open(&store).await).await;
        let (log, _) = copy(&store).await;
        let objects = log.list_hour("19700101-00").await.expect("a listing");
        assert_eq!((objects.packs.len(), objects.segments.len()), (1, 3));
        assert_eq!(read_all(&copy(&log.store).await.0).await, Ok(segments));
        let copier = ChainCopier::open(&store, &log.store, FULL, false).await;
        assert_eq!(copier.expect("a copier").lacks_log(false).await, Ok(false));

        spoil(&log.store, &pack).await;
        let fault = read_all(&log).await.expect_err("damaged");
        assert!(fault.message.contains(pack.as_ref()), "{fault}");
        let (second, copied) = copy(&log.store).await;
        assert_eq!(
            copied.map_err(|fault| fault.code),
            Err(ErrorCode::Corrupted)
        );
        let lacking = second.store.find_lacking_segment(FULL).await;
        assert!(lacking.expect("a listing").is_some());
    }
}

#[tokio::test]
async fn the_newest_quiet_segment_continues_a_log_and_the_others_stay_readable() {
    let store = sealed_store().await;
    let log = open(&store).await;
    let mut next = put(&log, 0, 10, 1).await;
    let mut quiet = Vec::new();
    next.id.start = 10;
    for until in [2, HOUR_MILLIS, HOUR_MILLIS + 1] {
        next.id.end += 1;
        next.id.sequence += 2;
        next.id.until = Timestamp::from_millis(until);
        let stored = [seal(&log, &next).await];
        log.quiet_log()
            .put(next.id.sequence + 1, &stored)
            .await
            .expect("a pack");
        quiet.push(next.clone());
    }
    assert_eq!(ends(&log, 0, Some(2)).await, [10, 13]);
    assert_eq!(store.log_until(FULL).await, Ok(Some(next.id.until)));
    for segment in quiet {
        assert_eq!(log.segment(&segment.id).await, Ok(segment));
    }
    assert_eq!(ends(&copy(&store).await.0, 0, None).await, [10, 13]);

    let newest = log.quiet_log().list_newest().await.expect("a listing");
    spoil(&store, &newest[0]).await;
    let mut report = VerifyReport::default();
    log.verify_quiet(FULL, &mut report).await.expect("a check");
    assert_eq!(report.findings().named.len(), 1);
    let own = log.clone().without_quiet();
    assert_eq!(ends(&own, 0, None).await, [10]);
    log.quiet_log().unpack_newest().await.expect("unpacked");
    assert_eq!(ends(&own, 0, None).await, [10, 12]);
    store.shed_chain(FULL).await.expect("shed");
    assert_eq!(
        store
            .list_below(&directory(FULL))
            .await
            .map(|objects| objects.len()),
        Ok(0)
    );
}
