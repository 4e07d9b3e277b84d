//! Nothing happens for a while, so the follower closes its streams and stores next to nothing.

use holdfast_tests::{Process, ShopServer, assert_ends, eventually, holdfast_binary};
use std::path::Path;

const TABLES: &str =
    "ALTER SYSTEM SET autovacuum = off; SELECT pg_reload_conf(); CREATE DATABASE other;
    CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE visits (n int)";

/// `postgres`, `shop` and `other`.
const DATABASES: usize = 3;

/// Follows the whole server, which counts as idle after a second.
async fn follow_hastily(shop: &ShopServer) -> Process {
    let line = format!(
        "HOLDFAST_FOLLOWER_DELAY_SECONDS=1 {} backup postgres://postgres@127.0.0.1:{} INTO {} --recovery-point 2s --point-budget 100% --state-dir {}",
        holdfast_binary().display(),
        shop.server.port(),
        shop.directory.path("c"),
        shop.directory.path("follower")
    );
    let words = line.split(' ').map(String::from).collect();
    let follower =
        Process::start_binary(Path::new("env"), "follower", shop.directory.root(), words);
    shop.wait_for_logs(DATABASES).await;
    follower
}

/// Waits until each database has one connection, and its log advances without an object of its own.
async fn wait_until_idle(shop: &ShopServer) {
    let connections =
        "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'holdfast%'";
    eventually("the follower is idle", || async {
        let own = shop.segments();
        shop.wait_for_logs(DATABASES).await;
        (shop.segments() == own && shop.sql(connections) == DATABASES.to_string()).then_some(())
    })
    .await;
}

/// Restores `shop`, and returns its rows and its sequence.
fn read_restored(shop: &ShopServer, collection: &str, options: &str) -> String {
    shop.sql("DROP DATABASE IF EXISTS copy");
    let line = format!("holdfast restore {collection} --database shop --to $SERVER/copy {options}");
    shop.types(&line).assert_ok();
    let sql = "SELECT (SELECT count(*) FROM orders), (SELECT sum(n) FROM visits), last_value FROM orders_id_seq";
    shop.server.psql("copy", sql)
}

#[tokio::test]
#[ignore = "long"]
async fn every_quiet_time_restores_and_the_next_change_is_not_missed() {
    let shop = ShopServer::new(TABLES);
    let mut follower = follow_hastily(&shop).await;
    shop.sql(
        "INSERT INTO orders DEFAULT VALUES; INSERT INTO visits VALUES (1); UPDATE visits SET n = 2",
    );
    wait_until_idle(&shop).await;
    // The last point that stays is now further back than the recovery point.
    for _ in 0..3 {
        shop.wait_for_logs(DATABASES).await;
    }
    let quiet = shop.now();
    wait_until_idle(&shop).await;

    // Only the shared pack reaches that time, and the next follower must keep its proof.
    follower.kill();
    shop.types("holdfast copy ./c ./early").assert_ok();
    shop.sql("UPDATE visits SET n = 3; INSERT INTO orders DEFAULT VALUES");
    follower.restart();
    wait_until_idle(&shop).await;

    // This writes no WAL.
    shop.sql("SELECT nextval('orders_id_seq')");
    wait_until_idle(&shop).await;
    follower.kill();
    shop.types("holdfast verify ./c && holdfast verify ./early")
        .assert_ok();
    for collection in ["./c", "./early"] {
        assert_eq!(
            read_restored(&shop, collection, &format!("--as-of '{quiet}'")),
            "1|2|1"
        );
    }
    assert_eq!(read_restored(&shop, "./c", "--as-of latest"), "2|3|3");
}

#[tokio::test]
#[ignore = "long"]
async fn an_idle_follower_yields_and_its_quiet_time_does_not_widen_an_undo() {
    let shop = ShopServer::new(TABLES);
    let _follower = follow_hastily(&shop).await;
    shop.sql("INSERT INTO visits VALUES (1), (2); DELETE FROM visits WHERE n = 2");
    wait_until_idle(&shop).await;
    let since = shop.now();
    wait_until_idle(&shop).await;
    shop.sql("UPDATE visits SET n = 0");
    wait_until_idle(&shop).await;
    let until = shop.now();
    wait_until_idle(&shop).await;
    let undo = format!(
        "holdfast undo ./c --database shop --table visits --since '{since}' --until '{until}' --to $SERVER/shop --yes"
    );
    assert_ends(&shop.types(&undo), 0, "2 rows written");
    assert_eq!(shop.sql("TABLE visits"), "1");
    wait_until_idle(&shop).await;
    shop.types("holdfast point add calm ./c").assert_ok();
    wait_until_idle(&shop).await;
    let plan = shop
        .types("unset HOLDFAST_COORDINATOR; holdfast protect $SERVER/shop INTO ./other --dry-run");
    assert_ends(&plan, 0, "requests in a month");
    assert!(
        !plan.stderr.contains("pg_drop_replication_slot"),
        "{plan:?}"
    );
    shop.sql("DROP DATABASE other");
}
