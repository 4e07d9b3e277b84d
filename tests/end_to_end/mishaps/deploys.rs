//! Complete points during a deploy, and the tables that would need none.

use holdfast_tests::{Process, ShopServer, assert_ends, eventually};

use crate::exactness::followed_database::FollowedDatabase;

#[tokio::test]
#[ignore = "long"]
async fn a_point_follows_a_deploy_that_has_spoilt_the_others() {
    let shop = ShopServer::new("CREATE TABLE loose (n int, note text)");
    let [tools, marker, into, state] =
        ["tools", "deploying", "c", "state"].map(|name| shop.directory.path(name));
    let programs = shop.server.binaries().display();
    let server = shop.server.dsn("shop");
    // During the deploy, a column is dropped after the snapshot of each dump.
    let wrapper = format!(
        "#!/bin/sh\ncase \"$*\" in *--snapshot*) test -e {marker} && {programs}/psql -Xq '{server}' -c 'ALTER TABLE loose DROP note, ADD note text';; esac\nexec {programs}/pg_dump \"$@\"\n"
    );
    shop.types(&format!("mkdir tools && ln -s {programs}/pg_restore tools"))
        .assert_ok();
    std::fs::write(format!("{tools}/pg_dump"), wrapper).expect("a file");
    shop.types("chmod +x tools/pg_dump").assert_ok();
    let line = format!(
        "backup {server} INTO {into} --recovery-point 1s --state-dir {state} --pg-tools {tools}"
    );
    let words = line.split(' ').map(String::from).collect();
    let follower = Process::start("follower", shop.directory.root(), words);
    shop.wait_for_log().await;

    shop.types("touch deploying").assert_ok();
    shop.sql("CREATE INDEX ON loose (n)");
    eventually("the follower names the column", || async {
        let printed = follower.log();
        printed
            .contains("column note of table public.loose was dropped")
            .then_some(())
    })
    .await;
    shop.types("rm deploying && holdfast point add deployed ./c")
        .assert_ok();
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
