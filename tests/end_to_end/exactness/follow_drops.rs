//! A dropped table comes back from the collected log, up to its last change. Later layers do not hide
//! that log.

use holdfast_client::{ControlApi, v1};
use holdfast_tests::{clock, wait_for_sql};
use holdfast_types::Timestamp;

use crate::exactness::followed_database::{FollowedDatabase, ORDERS};

const DROPPED_TABLES: &str =
    "CREATE TABLE notes (line text); INSERT INTO notes VALUES ('a'), ('a'), ('b');
    CREATE TABLE rewritten (id int PRIMARY KEY)";

impl FollowedDatabase {
    /// Waits until an automatic incremental has closed all gaps so far. An earlier incremental does not count.
    async fn wait_for_closed_gaps(&self) {
        let now = clock(self.server);
        let has_no_gap = |database: &v1::FollowedDatabase| {
            let until = database.restorable_until.parse::<Timestamp>();
            database.gaps.is_empty() && until.is_ok_and(|until| until >= now)
        };
        self.followed.until("no gap", has_no_gap).await;
    }
}

/// The wait between automatic incrementals doubles with each case.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_stays_restorable_behind_automatic_incrementals() {
    let mut shop = FollowedDatabase::new(DROPPED_TABLES).await;
    // This comes first, because a table without a key is a gap until it is dropped.
    a_dropped_table_without_a_key_comes_back_from_its_last_point(&mut shop).await;
    a_dropped_table_is_restorable_up_to_its_drop_even_after_the_next_layer(&mut shop).await;
    a_table_that_is_rewritten_just_before_its_drop_is_not_mixed_up(&mut shop).await;
    a_compaction_does_not_hide_the_layer_that_the_log_continues(&mut shop).await;
}

async fn a_dropped_table_without_a_key_comes_back_from_its_last_point(shop: &mut FollowedDatabase) {
    shop.run_to_point("INSERT INTO notes VALUES ('c')").await;
    shop.run("DROP TABLE notes").await;
    shop.wait_for_closed_gaps().await;
    let copy = shop.restore("", &["notes"]).await.expect("a restore");
    let lines = "SELECT string_agg(line, '' ORDER BY line) FROM notes";
    assert_eq!(shop.server.psql(&copy, lines), "aabc");
}

async fn a_dropped_table_is_restorable_up_to_its_drop_even_after_the_next_layer(
    shop: &mut FollowedDatabase,
) {
    let before = shop.run("INSERT INTO victims VALUES (1), (2)").await;
    shop.server.psql(&shop.database, "DROP TABLE victims");
    let after = clock(shop.server);
    shop.wait_for_closed_gaps().await;
    let description = shop.automatic_layer().await;
    assert!(description.contains("public.victims"), "{description}");

    let copy = shop.restore(before, &["victims"]).await.expect("before");
    assert_eq!(shop.server.psql(&copy, "SELECT count(*) FROM victims"), "2");
    let fault = shop.refusal(after, &[], "public.victims").await;
    assert!(fault.hint.contains("the last time"), "{fault:?}");
    shop.restore(after, &["orders"]).await.expect("another");

    let later = shop.run("UPDATE orders SET state = 'paid'").await;
    let copy = shop.restore(later, &[]).await.expect("after the layer");
    let expected = shop.server.psql(&shop.database, ORDERS);
    assert_eq!(shop.server.psql(&copy, ORDERS), expected);
}

/// Returns a database whose WAL sender has described `orders`, and has no reason to do so again.
async fn with_described_orders() -> FollowedDatabase {
    // An automatic ANALYZE would be a reason.
    let more = "ALTER TABLE orders SET (autovacuum_enabled = off)";
    let shop = FollowedDatabase::with(more, &[("publication", "true")]).await;
    shop.run("UPDATE orders SET state = 'paid'").await;
    shop
}

/// Inserts the last order, and drops the table as soon as the WAL sender has decoded that.
async fn insert_and_drop(shop: &FollowedDatabase) {
    let server = shop.server;
    server.psql(&shop.database, "INSERT INTO orders (state) VALUES ('last')");
    let end = server.psql("postgres", "SELECT pg_current_wal_flush_lsn()");
    let sent = format!("bool_or(sent_lsn >= '{end}') FROM pg_stat_replication");
    wait_for_sql(server, "postgres", &sent).await;
    server.psql(&shop.database, "DROP TABLE orders");
}

async fn assert_restores_the_last_order(mut shop: FollowedDatabase) {
    shop.automatic_layer().await;
    let copy = shop.restore("", &["orders"]).await.expect("a restore");
    let states = "SELECT string_agg(state, ' ' ORDER BY id) FROM orders";
    assert_eq!(shop.server.psql(&copy, states), "paid paid paid last");
    let next = "SELECT nextval('orders_id_seq')";
    assert_eq!(shop.server.psql(&copy, next), "5");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_table_comes_back_with_its_last_change() {
    let shop = with_described_orders().await;
    insert_and_drop(&shop).await;
    assert_restores_the_last_order(shop).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_change_and_a_drop_between_the_end_of_a_round_and_its_description_lose_nothing() {
    let shop = with_described_orders().await;
    let control = shop.stall_round().await;
    insert_and_drop(&shop).await;
    drop(control);
    assert_restores_the_last_order(shop).await;
}

async fn a_table_that_is_rewritten_just_before_its_drop_is_not_mixed_up(
    shop: &mut FollowedDatabase,
) {
    let server = shop.server;
    let before = shop.run("INSERT INTO rewritten VALUES (1)").await;
    let sql = "BEGIN; ALTER TABLE rewritten ALTER id TYPE int USING id * 10;
               INSERT INTO rewritten VALUES (20); DROP TABLE rewritten; COMMIT";
    server.psql(&shop.database, sql);
    shop.wait_for_closed_gaps().await;
    // The log does not say that the last row was written by the transaction of the drop.
    let fault = shop.restore("", &["rewritten"]).await.expect_err("a row");
    assert!(fault.hint.contains("--accept last-commits"), "{fault:?}");
    let copy = shop.restore(before, &["rewritten"]).await.expect("before");
    assert_eq!(server.psql(&copy, "TABLE rewritten"), "1");
}

async fn a_compaction_does_not_hide_the_layer_that_the_log_continues(shop: &mut FollowedDatabase) {
    shop.run("CREATE TABLE fresh (id int PRIMARY KEY)").await;
    shop.wait_for_closed_gaps().await;
    let time = shop.run("INSERT INTO fresh VALUES (1)").await;
    shop.followed.append().await;
    let cluster = &shop.followed.system.cluster;
    let request = v1::SubmitBackupRequest {
        into: cluster.collection(),
        layer: Some(v1::submit_backup_request::Layer::Compact(
            "LATEST".to_owned(),
        )),
        ..v1::SubmitBackupRequest::default()
    };
    let job = cluster.client().submit_backup(request).await;
    cluster.succeeded(job.expect("a compaction").job).await;
    let copy = shop.restore(time, &[]).await.expect("a restore");
    assert_eq!(shop.server.psql(&copy, "TABLE fresh"), "1");
}
