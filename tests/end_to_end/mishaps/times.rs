//! A restore gives the state at the time that it states, by the server's clock.

use holdfast_tests::{ShopServer, assert_ends, eventually};

/// Commits `sql` as a subscriber does, with the time of another server.
fn replicate(shop: &ShopServer, sql: &str) {
    shop.sql(&format!(
        "SELECT pg_replication_origin_session_setup('upstream');
         SELECT pg_replication_origin_xact_setup('0/1', now() - interval '1 hour'); {sql}"
    ));
}

const SUBSCRIBER: &str =
    "CREATE TABLE orders (id int PRIMARY KEY); SELECT pg_replication_origin_create('upstream')";

#[test]
#[ignore = "long"]
fn a_layer_does_not_take_the_time_of_a_replicated_commit_for_its_own() {
    let shop = ShopServer::new(SUBSCRIBER);
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    backup("--start-chain --publication").assert_ok();
    let before = shop.now();
    replicate(&shop, "INSERT INTO orders VALUES (1)");
    shop.sql("INSERT INTO orders VALUES (2)");
    let after = shop.now();
    backup("--append --revision-history").assert_ok();
    let restore = |time| {
        shop.types(&format!(
            "holdfast restore ./c --to $SERVER/copy --as-of {time}"
        ))
    };
    assert_ends(&restore(before), 4, "replicated transactions");
    restore(after).assert_ok();
    assert_eq!(shop.server.psql("copy", "SELECT count(*) FROM orders"), "2");
}

#[tokio::test]
#[ignore = "long"]
async fn the_log_dates_a_replicated_commit_by_its_segment() {
    let shop = ShopServer::new(SUBSCRIBER);
    let mut follower = shop.follow().await;
    // Both times lie in one segment, because no round can end between them.
    follower.kill();
    let before = shop.now();
    replicate(&shop, "INSERT INTO orders VALUES (1)");
    follower.restart();
    shop.wait_for_log().await;
    follower.kill();
    let restore = |name: &str, time: &str| {
        let output = shop.types(&format!(
            "holdfast restore ./c --to $SERVER/{name} --as-of {time}"
        ));
        (
            output,
            shop.server.try_psql(name, "SELECT count(*) FROM orders"),
        )
    };
    let (output, _) = restore("earlier", &before.to_string());
    assert_ends(&output, 4, "--accept older-state");
    let (output, count) = restore("earlier", &format!("{before} --accept older-state"));
    assert_ends(&output, 0, "replicated transactions");
    assert_eq!(count.as_deref(), Ok("0"));
    let (output, count) = restore("latest", "latest");
    output.assert_ok();
    assert_eq!(count.as_deref(), Ok("1"));
}

#[test]
fn each_database_of_a_layer_is_restored_with_its_own_time() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    shop.server.psql("postgres", "CREATE DATABASE bank");
    shop.types("holdfast backup $SERVER INTO ./c --database shop --database bank")
        .assert_ok();
    shop.types("psql -Xq $SERVER/postgres -c 'DROP DATABASE shop' -c 'DROP DATABASE bank'")
        .assert_ok();
    let restore =
        shop.types("holdfast restore FROM ./c --to $SERVER --database shop --database bank");
    assert_ends(&restore, 0, "restored to the end of its own backup");
}

#[tokio::test]
#[ignore = "long"]
async fn a_table_that_lived_while_a_backup_waited_is_not_left_out_in_silence() {
    let options =
        holdfast_postgres_testing::Options::default().set("max_prepared_transactions", "1");
    let shop = ShopServer::with(options, "CREATE TABLE orders (id int PRIMARY KEY)");
    let _follower = shop.follow().await;
    shop.sql("BEGIN; INSERT INTO orders VALUES (1); PREPARE TRANSACTION 'long'");
    shop.sql("CREATE TABLE brief (id int PRIMARY KEY)");
    let waits = || shop.sql("SELECT count(*) FROM pg_replication_slots WHERE temporary") == "1";
    eventually("the backup waits", || async { waits().then_some(()) }).await;
    let time = shop.now();
    shop.wait_for_log().await;
    shop.sql("DROP TABLE brief");
    shop.sql("COMMIT PREPARED 'long'");
    let has_ended = || shop.files("c", "MANIFEST").len() > 1;
    eventually("the backup ends", || async { has_ended().then_some(()) }).await;
    shop.wait_for_log().await;
    let restore = shop.types(&format!(
        "holdfast restore ./c --to $SERVER/copy --strict --as-of {time}"
    ));
    // A complete point may have come between the table's creation and that time.
    if restore.code == 0 {
        assert_eq!(shop.server.psql("copy", "SELECT count(*) FROM brief"), "0");
    } else {
        assert_ends(&restore, 4, "brief");
    }
}

#[test]
#[ignore = "long"]
fn a_sequence_that_was_restarted_later_continues_after_the_restored_rows() {
    let shop = ShopServer::new(
        "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE users (id serial PRIMARY KEY)",
    );
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    backup("--start-chain").assert_ok();
    shop.sql("INSERT INTO orders SELECT FROM generate_series(1, 9); INSERT INTO users VALUES (DEFAULT), (2147483647)");
    let time = shop.now();
    shop.sql("SELECT setval('orders_id_seq', 1, false)");
    backup("--append --revision-history").assert_ok();
    let tables = format!(
        "holdfast restore ./c --to $SERVER/postgres --table 'shop.public.*' --into-db postgres --as-of {time}"
    );
    shop.types(&tables).assert_ok();
    let next = "SELECT nextval('orders_id_seq'), nextval('users_id_seq')";
    assert_eq!(shop.server.psql("postgres", next), "10|2");
}

#[test]
fn a_subscriber_gets_no_publication_that_would_fail_its_migration() {
    let shop = ShopServer::new(&format!("{SUBSCRIBER}; INSERT INTO orders VALUES (1)"));
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    backup("--start-chain").assert_ok();
    replicate(&shop, "INSERT INTO orders VALUES (2)");
    shop.sql(
        "ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD key int; UPDATE orders SET key = -id;
        ALTER TABLE orders ADD PRIMARY KEY (key)",
    );
    backup("--append").assert_ok();
    shop.types("holdfast restore ./c --to $SERVER/copy")
        .assert_ok();
    assert_eq!(
        shop.server.psql("copy", "SELECT sum(key) FROM orders"),
        "-3"
    );
}
