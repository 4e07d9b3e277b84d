//! Routine events beside a follower: a full, an incremental while it is away, and a new database.

use holdfast_postgres_testing::{Options, Server, connect};
use holdfast_tests::{ShopServer, TestDirectory, clock, eventually};

use super::{ORDERS, wait_for_point, wait_for_text};
use crate::exactness::follow::segments_in;
use crate::protect::Machine;

fn protect_server(machine: &Machine<'_>, shop: &ShopServer, options: &str) {
    let server = format!("postgres://postgres@127.0.0.1:{}", shop.server.port());
    let options = format!("--name all --recovery-point 1s --no-encryption --prove never {options}");
    machine.expect(&machine.protect_at(&server, &options), 0, "is protected");
}

fn control_follower(machine: &Machine<'_>, verb: &str) {
    let job = "holdfast job list | awk '$2 == \"FOLLOW\" { print $1 }'";
    let line = format!("holdfast job {verb} $({job})");
    machine.types(&line).assert_ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn each_database_is_followed_from_its_own_end_of_a_full() {
    // The last step of the full copies a table without a key, and meanwhile moves that database's slot.
    let shop = ShopServer::new(
        "CREATE TABLE visits AS SELECT n, repeat(md5(n::text), 8) FROM generate_series(1, 80000) n",
    );
    let writer = connect(&shop.server, "shop").await;
    let writing = tokio::spawn(async move {
        let write = "INSERT INTO visits VALUES (0, ''); SELECT pg_switch_wal(), pg_sleep(2)";
        while writer.batch_execute(write).await.is_ok() {}
    });
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_server(&machine, &shop, "--max-rate-mib 1");
    wait_for_point(&machine).await;
    writing.abort();

    let shown = machine.types("holdfast backups show $C").stdout;
    assert!(!shown.contains("incremental"), "{shown}");
    assert!(!shown.contains("no collected log"), "{shown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_follower_that_returns_after_an_incremental_collects_the_commits_before_it() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_server(&machine, &shop, "");
    wait_for_point(&machine).await;
    let slot = shop.sql("SELECT slot_name FROM pg_replication_slots WHERE database = 'shop'");
    let copy_slot = |from: &str, to: &str| {
        shop.sql(&format!(
            "SELECT pg_copy_logical_replication_slot('{from}', '{to}')"
        ))
    };

    // A slot waits only for a running follower. So the test moves it back, as if it had waited.
    control_follower(&machine, "pause --wait");
    copy_slot(&slot, "kept");
    let deletion = shop.sql("WITH gone AS (DELETE FROM orders WHERE id = 1) SELECT txid_current()");
    let deleted = shop.sql("SELECT pg_current_wal_insert_lsn()");
    machine.expect("holdfast backup all INTO $C --append", 0, "succeeded");
    let moved = format!(
        "SELECT confirmed_flush_lsn >= '{deleted}' AND NOT active FROM pg_replication_slots WHERE slot_name = '{slot}'"
    );
    eventually("the slot has moved", || async {
        (shop.sql(&moved) == "t").then_some(())
    })
    .await;
    shop.sql(&format!("SELECT pg_drop_replication_slot('{slot}')"));
    copy_slot("kept", &slot);
    control_follower(&machine, "resume");
    wait_for_point(&machine).await;
    let listing = format!("holdfast changes all --transaction {deletion}");
    machine.expect(&listing, 0, "public.orders");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn latest_has_a_complete_point_that_follows_the_end_of_another_log() {
    let shop = ShopServer::new("CREATE TABLE visits (n int)");
    shop.server.psql("postgres", ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_server(&machine, &shop, "");
    shop.sql("INSERT INTO visits VALUES (1)");
    shop.server
        .psql("postgres", "DELETE FROM orders WHERE id = 1");
    wait_for_point(&machine).await;
    let between = clock(&shop.server);
    shop.sql("INSERT INTO visits VALUES (2)");
    wait_for_point(&machine).await;
    control_follower(&machine, "pause --wait");

    // The uploads of the other database lag behind, as they may after an outage of the store.
    let id = "SELECT oid::int8 << 32 FROM pg_database WHERE datname = 'postgres'";
    let directory = format!("/0-{}/", shop.sql(id));
    let mut late = segments_in(&format!("file://{collection}"));
    late.retain(|(id, path)| id.until > between && path.to_string_lossy().contains(&directory));
    assert!(!late.is_empty(), "no segment is in {directory}");
    for (_, path) in late {
        std::fs::remove_file(path).expect("a segment");
    }

    let spare = Server::start_alike(Options::default());
    let to = spare.dsn("postgres");
    let line = format!("holdfast restore FROM $C --accept last-commits --to {to}");
    machine.expect(&line, 0, "the complete point of");
    assert_eq!(spare.psql("shop", "SELECT sum(n) FROM visits"), "3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_new_database_waits_for_an_open_transaction() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_server(&machine, &shop, "");
    let open = connect(&shop.server, "shop").await;
    let begin = "BEGIN; INSERT INTO orders VALUES (0)";
    open.batch_execute(begin).await.expect("a transaction");
    shop.sql("CREATE DATABASE tenant");

    let waiting = "the new database tenant of source all has no backup yet, because";
    let health = wait_for_text(&machine, "holdfast health", waiting).await;
    assert!(!health.contains("primary key"), "{health}");
    assert!(!health.contains("cannot restore"), "{health}");
    shop.sql("DELETE FROM orders WHERE id = 1");
    machine.expect(
        "holdfast point add stored",
        8,
        "tenant is not in this point",
    );
    let restore = "HOLDFAST_COORDINATOR= holdfast restore $C --database shop --as-of latest";
    let spare = ShopServer::new("SELECT");
    let to = spare.server.dsn("copy");
    machine.expect(&format!("{restore} --to {to}"), 0, "99 rows");

    let (_, statement) = health.split_once("roll it back: ").expect("a way out");
    let (statement, _) = statement.split_once(';').expect("a statement");
    assert_eq!(shop.sql(statement), "t");
    eventually("the new database is in a point", || async {
        (machine.types("holdfast point add whole").code == 0).then_some(())
    })
    .await;
    wait_for_text(&machine, "holdfast health", "all is well").await;
}
