//! A dropped table comes back from the collected log, up to its last change.

use holdfast_tests::eventually;

use crate::exactness::follow::clock;
use crate::exactness::follow_scene::{ORDERS, Scene};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_table_is_restorable_up_to_its_drop_even_after_the_next_layer() {
    let mut scene = Scene::new("").await;
    let before = scene.run("INSERT INTO victims VALUES (1), (2)").await;
    scene.server.psql(&scene.database, "DROP TABLE victims");
    let after = clock(scene.server);
    let description = scene.automatic_layer().await;
    assert!(description.contains("public.victims"), "{description}");

    let copy = scene.restore(before, &["victims"]).await.expect("before");
    assert_eq!(
        scene.server.psql(&copy, "SELECT count(*) FROM victims"),
        "2"
    );
    let fault = scene.refusal(after, &[], "public.victims").await;
    assert!(fault.hint.contains("the last time"), "{fault:?}");
    scene.restore(after, &["orders"]).await.expect("another");

    let later = scene.run("UPDATE orders SET state = 'paid'").await;
    let copy = scene.restore(later, &[]).await.expect("after the layer");
    let expected = scene.server.psql(&scene.database, ORDERS);
    assert_eq!(scene.server.psql(&copy, ORDERS), expected);
}

/// Returns a scene whose WAL sender has described `orders`, and has no reason to do so again.
async fn with_described_orders() -> Scene {
    // An automatic ANALYZE would be a reason.
    let more = "ALTER TABLE orders SET (autovacuum_enabled = off)";
    let scene = Scene::with(more, &[("publication", "true")]).await;
    scene.run("UPDATE orders SET state = 'paid'").await;
    scene
}

/// Inserts the last order, and drops the table as soon as the WAL sender has decoded that.
async fn insert_and_drop(scene: &Scene) {
    let server = scene.server;
    server.psql(
        &scene.database,
        "INSERT INTO orders (state) VALUES ('last')",
    );
    let end = server.psql("postgres", "SELECT pg_current_wal_flush_lsn()");
    let sent = format!("SELECT bool_or(sent_lsn >= '{end}') FROM pg_stat_replication");
    let is_sent = || async { (server.psql("postgres", &sent) == "t").then_some(()) };
    eventually("the insertion is decoded", is_sent).await;
    server.psql(&scene.database, "DROP TABLE orders");
}

async fn assert_restores_the_last_order(mut scene: Scene) {
    scene.automatic_layer().await;
    let copy = scene.restore("", &["orders"]).await.expect("a restore");
    let states = "SELECT string_agg(state, ' ' ORDER BY id) FROM orders";
    assert_eq!(scene.server.psql(&copy, states), "paid paid paid last");
    let next = "SELECT nextval('orders_id_seq')";
    assert_eq!(scene.server.psql(&copy, next), "5");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_table_comes_back_with_its_last_change() {
    let scene = with_described_orders().await;
    insert_and_drop(&scene).await;
    assert_restores_the_last_order(scene).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_and_a_drop_between_the_end_of_a_round_and_its_description_lose_nothing() {
    let scene = with_described_orders().await;
    let control = scene.stall_round().await;
    insert_and_drop(&scene).await;
    drop(control);
    assert_restores_the_last_order(scene).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_that_is_rewritten_just_before_its_drop_is_not_mixed_up() {
    let mut scene = Scene::new("").await;
    let server = scene.server;
    scene.run("INSERT INTO victims VALUES (1)").await;
    let sql = "BEGIN; ALTER TABLE victims ALTER id TYPE int USING id * 10;
               INSERT INTO victims VALUES (20); DROP TABLE victims; COMMIT";
    server.psql(&scene.database, sql);
    scene.automatic_layer().await;
    let copy = scene.restore("", &["victims"]).await.expect("a restore");
    assert_eq!(server.psql(&copy, "TABLE victims"), "1");
}
