//! Tasks leave a worker that has lost the store.

use holdfast_postgres_testing::Proxy;
use holdfast_store_testing::Seaweed;
use holdfast_tests::assert_ends;
use std::time::Instant;

use super::{start_shop_through, store_commit, wait_for_follower};

#[tokio::test]
#[ignore = "long"]
async fn backups_succeed_while_one_worker_may_write() {
    let (mut fleet, server, shop) = start_shop_through("unshare -m");
    fleet.apply(&shop, "--init --yes").assert_ok();
    wait_for_follower(&fleet).await;
    fleet.add_worker("unshare -m", "eu");

    fleet.make_store_read_only(0);
    store_commit(&server).await;
    let backup = "holdfast backup shop INTO external://main/other";
    for _ in 0..3 {
        fleet.types(backup).assert_ok();
    }
    let log = fleet.coordinators[0].log();
    assert!(log.contains("the store refuses worker worker0"), "{log}");
    let another = format!("{shop}[schedules.more]\nserver = 'shop'\n");
    assert_ends(&fleet.apply(&another, "--yes"), 4, "worker worker0: ");

    fleet.make_store_read_only(1);
    assert_ends(&fleet.types(backup), 1, "the file system is read-only");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_follower_leaves_a_worker_whose_requests_hang() {
    let store = Seaweed::shared();
    let route = Proxy::start(store.port()).await;
    let launcher = format!(
        "-u NO_PROXY -u no_proxy HTTP_PROXY=http://127.0.0.1:{}",
        route.port()
    );
    let (mut fleet, server, shop) = start_shop_through(&launcher);
    fleet.write("secrets/bucket", &store.uri(&store.bucket(), ""));
    let entries = format!(
        "{shop}into = 'external://bucket'\n[stores.bucket]\nuri = {{ file = 'secrets/bucket' }}\n"
    );
    fleet.apply(&entries, "--init --yes").assert_ok();
    wait_for_follower(&fleet).await;
    fleet.add_worker("", "eu");
    store_commit(&server).await;

    route.lead_nowhere();
    let began = Instant::now();
    store_commit(&server).await;
    println!("the log went on after {:.0?}", began.elapsed());
    let log = fleet.coordinators[0].log();
    assert!(
        log.contains("worker worker0 cannot write to the store"),
        "{log}"
    );
}
