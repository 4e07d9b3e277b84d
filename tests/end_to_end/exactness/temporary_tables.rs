//! An application's temporary tables cast no doubt on its partitions.

use holdfast_postgres_testing::connect;
use holdfast_tests::ShopServer;

const EVENTS: &str = "CREATE TABLE events (id int PRIMARY KEY) PARTITION BY LIST (id);
    CREATE TABLE other_events PARTITION OF events DEFAULT";

#[tokio::test]
#[ignore = "long"]
async fn a_plan_is_exact_after_temporary_tables_and_has_no_remark_on_layers() {
    let shop = ShopServer::new(EVENTS);
    let _follower = shop.follow().await;
    // A session's first temporary table gets a new schema, for which the server analyses all statements again.
    let mut sessions = Vec::new();
    for id in 0..3 {
        let session = connect(&shop.server, "shop").await;
        let sql = format!("CREATE TEMPORARY TABLE cart (id int); INSERT INTO events VALUES ({id})");
        session.batch_execute(&sql).await.expect("a commit");
        sessions.push(session);
        shop.wait_for_log().await;
        let plan = shop.types(
            "holdfast restore FROM ./c --to $SERVER/other --as-of latest --strict --dry-run",
        );
        plan.assert_ok();
        let text = plan.stdout + &plan.stderr;
        assert!(!text.contains("within one layer"), "{text}");
    }
}
