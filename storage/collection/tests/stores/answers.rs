//! Checks that the responses of stores and proxies are interpreted as documented.

use bytes::Bytes;
use holdfast_collection::{
    Claim, CollectionStore, CollectionUri, DataName, StoreOptions, StoreProvider, SystemStores,
};
use holdfast_env::Env;
use holdfast_format::{SpanFileOptions, SpanFileSummary, SpanFileWriter};
use holdfast_store_testing::{
    Act, Azurite, Behaviour, Faults, NoConditions, Proxy, Seaweed, SeaweedOptions,
};
use holdfast_types::{
    ClusterId, Epoch, ErrorCode, Hlc, JobId, LayerPath, TaskId, Timestamp, full_subdir,
    incremental_subdir,
};
use http::{Method, StatusCode};
use std::sync::Arc;

/// Rejects bulk deletes, and answers single deletes with this error, if there is one.
#[derive(Debug, Clone, Copy)]
struct Deletes(Option<(StatusCode, &'static str)>);

impl Behaviour for Deletes {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        match (&request.method, self.0) {
            (&Method::POST, _) => Act::Refuse(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
            (&Method::DELETE, Some((status, code))) => Act::Refuse(status, code),
            _ => Act::Pass,
        }
    }
}

/// A service that knows only these checksums.
#[derive(Debug)]
struct KnownChecksums(&'static [&'static str]);

impl Behaviour for KnownChecksums {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        let names = request.headers.keys();
        let mut checksums = names.filter_map(|name| name.as_str().strip_prefix("x-amz-checksum-"));
        if checksums.all(|checksum| self.0.contains(&checksum)) {
            Act::Pass
        } else {
            Act::Refuse(StatusCode::BAD_REQUEST, "InvalidRequest")
        }
    }
}

pub(crate) async fn open(uri: &str) -> CollectionStore {
    let env = Env::system();
    let provider: Arc<dyn StoreProvider> =
        Arc::new(SystemStores::with_options(&env, StoreOptions::default()));
    let uri: CollectionUri = uri.parse().expect("a legal URI");
    CollectionStore::open(&provider, &uri, &env)
        .await
        .expect("opens")
}

const CLAIM: Claim = Claim {
    cluster: ClusterId([7; 16]),
    job: JobId(5),
};

fn path() -> LayerPath {
    LayerPath::full(full_subdir(Timestamp::from_millis(1_790_000_000_000)))
}

fn file() -> (Vec<Bytes>, SpanFileSummary) {
    let mut writer = SpanFileWriter::new(SpanFileOptions::default()).expect("a level");
    let position = Hlc::at(Timestamp::from_millis(1)).into();
    writer
        .push_row(b"key", position, Some(b"value"))
        .expect("in order");
    let (bytes, summary) = writer.finish().expect("closes");
    (vec![bytes], summary)
}

/// Leaves the claim and one object of an unfinished job.
async fn leave_something(store: &CollectionStore) {
    store.claim(&path(), CLAIM).await.expect("claimed");
    let (chunks, summary) = file();
    let task = TaskId {
        job: CLAIM.job,
        index: 0,
    };
    let name = DataName::new(task, Epoch(1), 0);
    let path = path();
    let put = store.put_data(&path, name, chunks, &summary);
    put.await.expect("written");
}

async fn by_way_of(deletes: Deletes) -> [(Proxy, CollectionStore); 2] {
    let weed = Seaweed::shared();
    let azurite = Azurite::shared();
    let proxy = Proxy::start(weed.port(), Arc::new(deletes)).await;
    let uri = weed.uri_at(&proxy.endpoint(), &weed.bucket(), "");
    let s3 = (proxy, open(&uri).await);
    let proxy = Proxy::start(azurite.port(), Arc::new(deletes)).await;
    let uri = Azurite::uri_through(&proxy, &azurite.container());
    let azure = (proxy, open(&uri).await);
    [s3, azure]
}

#[tokio::test]
#[ignore = "long"]
async fn a_store_that_allows_no_deletes_keeps_its_objects_and_says_so() {
    let cases = [
        (StatusCode::FORBIDDEN, "AccessDenied"),
        (StatusCode::FORBIDDEN, "AuthorizationPermissionMismatch"),
        (StatusCode::CONFLICT, "BlobImmutableDueToPolicy"),
        (StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"),
    ];
    for case in cases {
        for (_proxy, store) in by_way_of(Deletes(Some(case))).await {
            leave_something(&store).await;
            let report = store.sweep_layer(&path(), CLAIM).await.expect("ends");
            assert_eq!((report.objects, report.refused), (0, 2), "{case:?}");
            let found = store.read_claim(&path()).await.expect("read");
            assert_eq!(found, Some(CLAIM));
            store.write_probe("w1", 1).await.expect("a good store");
            assert!(!store.remove_probe("w1").await.expect("asked"), "{case:?}");
        }
    }
}

#[tokio::test]
#[ignore = "long"]
async fn deletes_work_where_bulk_deletes_are_not_known() {
    for (_proxy, store) in by_way_of(Deletes(None)).await {
        leave_something(&store).await;
        let report = store.sweep_layer(&path(), CLAIM).await.expect("swept");
        assert_eq!((report.objects, report.refused), (2, 0));
        assert_eq!(store.read_claim(&path()).await.expect("read"), None);
        let again = store.sweep_layer(&path(), CLAIM).await.expect("swept");
        assert_eq!((again.objects, again.refused), (0, 0));
    }
}

#[tokio::test]
async fn a_conflict_stored_nothing_and_is_tried_again() {
    let weed = Seaweed::shared();
    let faults = Arc::new(Faults::default());
    let proxy = Proxy::start(weed.port(), Arc::<Faults>::clone(&faults) as _).await;
    let store = open(&weed.uri_at(&proxy.endpoint(), &weed.bucket(), "")).await;
    let conflict = Act::Refuse(StatusCode::CONFLICT, "ConditionalRequestConflict");
    faults.expect(Method::PUT, [conflict, conflict]);
    store.claim(&path(), CLAIM).await.expect("claimed at last");
    assert_eq!(faults.left(), 0);
    assert_eq!(store.read_claim(&path()).await.expect("read"), Some(CLAIM));
}

#[tokio::test]
async fn a_store_without_conditions_takes_no_backup() {
    let weed = Seaweed::start(SeaweedOptions { anonymous: true });
    for service in [NoConditions::Refuses, NoConditions::Ignores] {
        let proxy = Proxy::start(weed.port(), Arc::new(service)).await;
        let store = open(&weed.uri_at(&proxy.endpoint(), &weed.bucket(), "")).await;
        let full = path().full;
        let now = Timestamp::from_millis(1_790_000_060_000);
        // A copy's writes must not open the way for those of a backup.
        store
            .set_pin(&full, Some("audit"), now)
            .await
            .expect("pinned");
        let incremental = LayerPath {
            incremental: Some(incremental_subdir(now, now)),
            ..path()
        };
        for outcome in [
            store.write_probe("w1", 1000).await.map(drop),
            store.claim(&path(), CLAIM).await,
            store.claim(&incremental, CLAIM).await,
        ] {
            let fault = outcome.expect_err("refused");
            assert_eq!(fault.code, ErrorCode::Unsupported, "{fault}");
            assert!(fault.hint.is_some_and(|hint| hint.contains("--copy-to")));
        }
        assert!(!store.sees_probe("w1").await.expect("asked"), "removed");
        assert_eq!(store.read_claim(&path()).await.expect("read"), None);
    }
}

#[tokio::test]
async fn a_store_that_refuses_conditions_keeps_the_first_object_of_a_name() {
    let weed = Seaweed::shared();
    let proxy = Proxy::start(weed.port(), Arc::new(NoConditions::Refuses)).await;
    let store = open(&weed.uri_at(&proxy.endpoint(), &weed.bucket(), "")).await;
    let full = path().full;
    let put = |bytes| store.put_key_info(&full, 1, Bytes::from_static(bytes));
    put(b"first").await.expect("written");
    let fault = put(b"other").await.expect_err("the name is in use");
    assert_eq!(fault.code, ErrorCode::AlreadyExists, "{fault}");
    put(b"first").await.expect("the same bytes");
}

#[tokio::test]
async fn a_rejected_checksum_is_replaced_unless_the_uri_names_it() {
    let weed = Seaweed::shared();
    for known in [&["sha256"][..], &[]] {
        let proxy = Proxy::start(weed.port(), Arc::new(KnownChecksums(known))).await;
        let uri = weed.uri_at(&proxy.endpoint(), &weed.bucket(), "");
        let named = open(&format!("{uri}&HOLDFAST_CHECKSUM=crc64nvme")).await;
        let fault = named.claim(&path(), CLAIM).await.expect_err("rejected");
        assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
        assert!(
            fault
                .hint
                .is_some_and(|hint| hint.contains("HOLDFAST_CHECKSUM"))
        );
        let store = open(&uri).await;
        leave_something(&store).await;
        assert_eq!(store.read_claim(&path()).await.expect("read"), Some(CLAIM));
    }
}

#[tokio::test]
async fn a_session_that_expires_during_a_head_request_is_no_rejection() {
    let weed = Seaweed::shared();
    let faults = Arc::new(Faults::default());
    let proxy = Proxy::start(weed.port(), Arc::<Faults>::clone(&faults) as _).await;
    let store = open(&weed.uri_at(&proxy.endpoint(), &weed.bucket(), "")).await;
    faults.expect(Method::HEAD, [Act::Expired]);
    faults.expect(Method::GET, [Act::Expired]);
    assert!(!store.sees_probe("w1").await.expect("asked again"));
    assert_eq!(faults.left(), 0);
}

#[tokio::test]
async fn what_a_store_says_reaches_the_user() {
    let weed = Seaweed::shared();
    let cases = [
        (
            StatusCode::FORBIDDEN,
            "InvalidObjectState",
            "archive storage class",
        ),
        (
            StatusCode::BAD_REQUEST,
            "AuthorizationHeaderMalformed",
            "AWS_REGION",
        ),
        (StatusCode::FORBIDDEN, "AccessDenied", "permission denied"),
        (
            StatusCode::BAD_REQUEST,
            "KMS.DisabledException",
            "encryption key",
        ),
    ];
    for (status, code, expected) in cases {
        let faults = Arc::new(Faults::default());
        let proxy = Proxy::start(weed.port(), Arc::<Faults>::clone(&faults) as _).await;
        let store = open(&weed.uri_at(&proxy.endpoint(), &weed.bucket(), "")).await;
        faults.expect(Method::GET, [Act::Refuse(status, code)]);
        let fault = store.read_claim(&path()).await.expect_err(code);
        assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
        let text = fault.to_string();
        assert!(text.contains(code) && text.contains(expected), "{text}");
    }
}
