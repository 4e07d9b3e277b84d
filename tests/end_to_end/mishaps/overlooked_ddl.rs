//! A new slot of PostgreSQL overlooks DDL that commits during the slot's first wait for a transaction.

use holdfast_postgres_testing::connect;
use holdfast_tests::{ShopServer, wait_for_sql};

/// Waits until the creation of a slot waits for the session with this `application_name`.
async fn wait_for_slot_behind(shop: &ShopServer, session: &str) {
    let is_waiting = format!(
        "EXISTS (SELECT FROM pg_replication_slots s, pg_stat_activity a
         WHERE a.application_name = '{session}' AND a.pid = ANY (pg_blocking_pids(s.active_pid)))"
    );
    wait_for_sql(&shop.server, "shop", &is_waiting).await;
}

/// Takes a full whose slot overlooks `ddl`, and must then decode `write`.
async fn assert_restored_exactly(ddl: &str, write: &str) {
    // A full reads no log for a small table.
    let shop = ShopServer::new(
        "CREATE TABLE t (id int PRIMARY KEY, a int); INSERT INTO t SELECT generate_series(10, 50000)",
    );
    let begin = async |name: &str, sql: &str| {
        let session = connect(&shop.server, "shop").await;
        let sql =
            format!("SET application_name = {name}; BEGIN; SELECT pg_current_xact_id(); {sql}");
        session.batch_execute(&sql).await.expect("a transaction");
        session
    };
    let first = begin("first", "").await;
    let _follower = shop.start_follower(&shop.directory.path("c"));
    wait_for_slot_behind(&shop, "first").await;
    let second = begin("second", "").await;
    shop.sql(ddl);
    first.batch_execute("COMMIT").await.expect("a commit");
    wait_for_slot_behind(&shop, "second").await;
    let writer = begin("writer", write).await;
    second.batch_execute("COMMIT").await.expect("a commit");
    // The final snapshot comes from a second slot.
    wait_for_slot_behind(&shop, "writer").await;
    writer.batch_execute("COMMIT").await.expect("a commit");

    shop.wait_for_log().await;
    shop.types("holdfast restore ./c --as-of latest --to $SERVER/back")
        .assert_ok();
    let rows = "SELECT md5(string_agg(t::text, '' ORDER BY id)) FROM t";
    assert_eq!(shop.server.psql("back", rows), shop.sql(rows));
}

#[tokio::test]
async fn a_table_that_was_truncated_then_is_restored_exactly() {
    assert_restored_exactly("TRUNCATE t", "INSERT INTO t VALUES (2, 2)").await;
}

#[tokio::test]
#[ignore = "long"]
async fn a_column_that_was_added_then_is_restored_exactly() {
    assert_restored_exactly("ALTER TABLE t ADD b int", "INSERT INTO t VALUES (2, 2, 2)").await;
}
