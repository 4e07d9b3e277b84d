//! A restore gives the state at the time that it states, by the server's clock.

use holdfast_tests::eventually;

use super::scene::{Scene, assert_ends};

/// Commits `sql` as a subscriber does, with the time of another server.
fn replicate(scene: &Scene, sql: &str) {
    scene.sql(&format!(
        "SELECT pg_replication_origin_session_setup('upstream');
         SELECT pg_replication_origin_xact_setup('0/1', now() - interval '1 hour'); {sql}"
    ));
}

const SUBSCRIBER: &str =
    "CREATE TABLE orders (id int PRIMARY KEY); SELECT pg_replication_origin_create('upstream')";

#[test]
fn a_layer_does_not_take_the_time_of_a_replicated_commit_for_its_own() {
    let scene = Scene::new(SUBSCRIBER);
    let backup = |more: &str| scene.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    backup("--start-chain").assert_ok();
    let before = scene.now();
    replicate(&scene, "INSERT INTO orders VALUES (1)");
    scene.sql("INSERT INTO orders VALUES (2)");
    let after = scene.now();
    backup("--append --revision-history").assert_ok();
    let restore = |time| {
        scene.types(&format!(
            "holdfast restore ./c --to $SERVER/copy --as-of {time}"
        ))
    };
    assert_ends(&restore(before), 4, "replicated transactions");
    restore(after).assert_ok();
    assert_eq!(
        scene.server.psql("copy", "SELECT count(*) FROM orders"),
        "2"
    );
}

#[tokio::test]
async fn the_log_dates_a_replicated_commit_by_its_segment() {
    let scene = Scene::new(SUBSCRIBER);
    let mut follower = scene.follow().await;
    // Both times lie in one segment, because no round can end between them.
    follower.kill();
    let before = scene.now();
    replicate(&scene, "INSERT INTO orders VALUES (1)");
    follower.restart();
    scene.wait_for_log().await;
    follower.kill();
    let restore = |name: &str, time: &str| {
        let output = scene.types(&format!(
            "holdfast restore ./c --to $SERVER/{name} --as-of {time}"
        ));
        (
            output,
            scene.server.try_psql(name, "SELECT count(*) FROM orders"),
        )
    };
    let (output, count) = restore("earlier", &before.to_string());
    assert_ends(&output, 8, "replicated transactions");
    assert_eq!(count.as_deref(), Ok("0"));
    let (output, count) = restore("latest", "latest");
    output.assert_ok();
    assert_eq!(count.as_deref(), Ok("1"));
}

#[test]
fn each_database_of_a_layer_is_restored_with_its_own_time() {
    let scene = Scene::new("CREATE TABLE orders (id int PRIMARY KEY)");
    scene.server.psql("postgres", "CREATE DATABASE bank");
    scene
        .types("holdfast backup $SERVER INTO ./c --database shop --database bank")
        .assert_ok();
    scene
        .types("psql -Xq $SERVER/postgres -c 'DROP DATABASE shop' -c 'DROP DATABASE bank'")
        .assert_ok();
    let restore =
        scene.types("holdfast restore FROM ./c --to $SERVER --database shop --database bank");
    assert_ends(&restore, 0, "restored to the end of its own backup");
}

#[tokio::test]
async fn a_table_that_lived_while_a_backup_waited_is_not_left_out_in_silence() {
    let options =
        holdfast_postgres_testing::Options::default().set("max_prepared_transactions", "1");
    let scene = Scene::with(options, "CREATE TABLE orders (id int PRIMARY KEY)");
    let _follower = scene.follow().await;
    scene.sql("BEGIN; INSERT INTO orders VALUES (1); PREPARE TRANSACTION 'long'");
    scene.sql("CREATE TABLE brief (id int PRIMARY KEY)");
    let waits = || scene.sql("SELECT count(*) FROM pg_replication_slots WHERE temporary") == "1";
    eventually("the backup waits", || async { waits().then_some(()) }).await;
    let time = scene.now();
    scene.wait_for_log().await;
    scene.sql("DROP TABLE brief");
    scene.sql("COMMIT PREPARED 'long'");
    let has_ended = || scene.files("c", "MANIFEST").len() > 1;
    eventually("the backup ends", || async { has_ended().then_some(()) }).await;
    scene.wait_for_log().await;
    let restore = scene.types(&format!(
        "holdfast restore ./c --to $SERVER/copy --strict --as-of {time}"
    ));
    // A complete point may have come between the table's creation and that time.
    if restore.code == 0 {
        assert_eq!(scene.server.psql("copy", "SELECT count(*) FROM brief"), "0");
    } else {
        assert_ends(&restore, 4, "brief");
    }
}

#[test]
fn a_sequence_that_was_restarted_later_continues_after_the_restored_rows() {
    let scene = Scene::new(
        "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE users (id serial PRIMARY KEY)",
    );
    let backup = |more: &str| scene.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    backup("--start-chain").assert_ok();
    scene.sql("INSERT INTO orders SELECT FROM generate_series(1, 9); INSERT INTO users VALUES (DEFAULT), (2147483647)");
    let time = scene.now();
    scene.sql("SELECT setval('orders_id_seq', 1, false)");
    backup("--append --revision-history").assert_ok();
    let tables = format!(
        "holdfast restore ./c --to $SERVER/postgres --table 'shop.public.*' --into-db postgres --as-of {time}"
    );
    scene.types(&tables).assert_ok();
    let next = "SELECT nextval('orders_id_seq'), nextval('users_id_seq')";
    assert_eq!(scene.server.psql("postgres", next), "10|2");
}
