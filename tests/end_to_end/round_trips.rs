//! Counts what commands ask of a bucket, where each round trip costs time.

use holdfast_store_testing::{Act, Behaviour, Proxy, Seaweed};
use holdfast_tests::ShopServer;
use http::Method;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const LAYERS: usize = 12;

/// Long beside the time that a loaded machine takes to send some requests.
const DELAY: Duration = Duration::from_millis(150);

/// Records the reads of the incrementals' objects, and delays them.
#[derive(Debug, Default)]
struct LayerReads(Mutex<Vec<(Instant, String)>>);

impl Behaviour for LayerReads {
    fn request(&self, request: &mut http::request::Parts) -> Act {
        let path = request.uri.path();
        if request.method != Method::GET || !path.contains("/incrementals/") {
            return Act::Pass;
        }
        self.0.lock().push((Instant::now(), path.to_owned()));
        Act::Delay(DELAY)
    }
}

impl LayerReads {
    /// Returns the numbers of reads, of different objects and of round trips since the last call.
    fn take(&self) -> [usize; 3] {
        let mut reads = std::mem::take(&mut *self.0.lock());
        let different = reads
            .iter()
            .map(|(_, path)| path)
            .collect::<BTreeSet<_>>()
            .len();
        let all = reads.len();
        reads.dedup_by(|(next, _), (first, _)| *next - *first < DELAY);
        [all, different, reads.len()]
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_is_read_side_by_side_and_only_once_but_verified_in_the_store() {
    let shop = ShopServer::new(
        "CREATE TABLE orders (id int PRIMARY KEY, n int); INSERT INTO orders SELECT generate_series(1, 50), 0",
    );
    let weed = Seaweed::shared();
    let reads = Arc::<LayerReads>::default();
    let proxy = Proxy::start(weed.port(), reads.clone()).await;
    let bucket = weed.bucket();
    let near = weed.uri_at(&format!("http://127.0.0.1:{}", weed.port()), &bucket, "");
    let far = weed.uri_at(&proxy.endpoint(), &bucket, "");
    let run = |line: &str| {
        let output = tokio::task::block_in_place(|| shop.types(&format!("holdfast {line}")));
        output.assert_ok();
    };
    run(&format!("backup $SERVER/shop INTO '{near}' --start-chain"));
    for id in 1..=LAYERS {
        shop.sql(&format!("UPDATE orders SET n = 1 WHERE id = {id}"));
        run(&format!(
            "backup $SERVER/shop INTO '{near}' --append --revision-history"
        ));
    }

    for line in [
        format!("restore '{far}' --to $SERVER/copy"),
        format!("changes '{far}' --since 2027-01-01 --table orders --key id=1"),
    ] {
        run(&line);
        let [all, different, trips] = reads.take();
        assert!(different >= 4 * LAYERS, "{line}: {different} objects");
        assert!(
            all <= different + LAYERS / 2,
            "{line}: {all} reads of {different}"
        );
        assert!(trips <= LAYERS + 4, "{line}: {trips} round trips");
    }
    let sum = shop.server.psql("copy", "SELECT sum(n) FROM orders");
    assert_eq!(sum, LAYERS.to_string());

    // The leader and the worker each read the manifests.
    run(&format!("verify '{far}'"));
    let [all, different, _] = reads.take();
    assert!(all >= different + LAYERS, "{all} reads of {different}");
}
