//! Complete points during a deploy, and the tables that would need none.

use holdfast_postgres_testing::connect;
use holdfast_tests::{ShopServer, assert_ends, eventually};
use holdfast_types::Millis;

use crate::exactness::follow::clock;
use crate::exactness::followed_database::FollowedDatabase;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_point_follows_a_deploy_that_has_spoilt_others() {
    let shop =
        FollowedDatabase::with("CREATE TABLE loose (n int)", &[("point_budget", "1%")]).await;
    let migration = connect(shop.server, &shop.database).await;
    let end = clock(shop.server).plus(Millis(2000));
    while clock(shop.server) < end {
        let statements = "BEGIN; ALTER TABLE loose ADD note text; SELECT pg_sleep(0.1); COMMIT; ALTER TABLE loose DROP note";
        migration
            .batch_execute(statements)
            .await
            .expect("a migration");
    }
    let cluster = &shop.followed.system.cluster;
    cluster.command(&["point", "add", "deployed"]).assert_ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_advises_a_replica_identity_which_is_no_problem() {
    let shop = FollowedDatabase::new(
        "CREATE TABLE a_join (x int NOT NULL, y int NOT NULL, z int UNIQUE); CREATE UNIQUE INDEX pair ON a_join (x, y);
        CREATE TABLE b_plain (x int NOT NULL); CREATE UNIQUE INDEX ON b_plain (x) WHERE x > 0;
        CREATE TABLE c (x int); CREATE TABLE d (x int)",
    )
    .await;
    let cluster = &shop.followed.system.cluster;
    let advising = || async {
        Some(cluster.command(&["health"])).filter(|health| health.stdout.contains("advice"))
    };
    let health = eventually("the advice", advising).await.stdout;
    let statements: Vec<&str> = health
        .lines()
        .filter(|line| line.contains("ALTER TABLE"))
        .collect();
    assert!(
        matches!(statements[..], [join, plain, _] if join.contains("USING INDEX \"pair\";") && plain.contains("IDENTITY FULL;")),
        "{health}"
    );
    assert!(health.contains("and more"), "{health}");

    let health = cluster.command(&["health", "--json"]).json();
    assert!(
        !health["problems"].to_string().contains("REPLICA"),
        "{health}"
    );
    for advice in health["advice"].as_array().expect("a list") {
        shop.run(advice["statement"].as_str().expect("a statement"))
            .await;
    }
    eventually("no advice is left", || async {
        (!cluster.command(&["health"]).stdout.contains("advice")).then_some(())
    })
    .await;
}

#[test]
fn protect_advises_a_replica_identity() {
    let shop = ShopServer::new("CREATE TABLE tags (name text NOT NULL CONSTRAINT one UNIQUE)");
    let plan = shop.types("holdfast protect $SERVER/shop INTO ./c --data-dir ./cluster --dry-run");
    assert_ends(&plan, 0, "REPLICA IDENTITY USING INDEX \"one\";");
}
