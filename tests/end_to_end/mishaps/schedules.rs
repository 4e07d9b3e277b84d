//! A manual backup does not weaken a schedule's protection.

use holdfast_postgres_testing::Options;
use holdfast_tests::{Cluster, SMALL, ShopServer, assert_ends, register_servers};

#[tokio::test]
#[ignore = "long"]
async fn a_manual_backup_joins_an_encrypted_schedule_or_stands_aside() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let cluster = Cluster::start(SMALL).await;
    register_servers(&cluster, "fleet", &[("m0", &shop.server, 0)]).await;
    shop.types("echo secret > key").assert_ok();
    let into = shop.directory.path("c");
    let key = shop.directory.path("key");
    let command = |line: String| cluster.command(&line.split(' ').collect::<Vec<_>>());
    command(format!(
        "schedule add fleet INTO {into} --database shop --recurring @monthly --full-backup @yearly \
         --first-run now --recovery-point 1s --passphrase-file {key}"
    ))
    .assert_ok();
    shop.wait_for_log().await;

    let backup = |target: &str| command(format!("backup fleet INTO {into} {target}"));
    assert_ends(
        &backup("--database shop"),
        0,
        "has the keys and recovery point of schedule",
    );
    for _ in 0..2 {
        assert_ends(&backup("--table shop.public.orders"), 0, "starts no chain");
    }
    // Its source has another name.
    shop.types("holdfast backup $SERVER/shop INTO ./c --passphrase-file key")
        .assert_ok();
    shop.sql("INSERT INTO orders VALUES (1)");
    shop.wait_for_log().await;
    let restore = format!(
        "restore --from {into} --database shop --new-db-name copy --as-of latest --passphrase-file {key}"
    );
    command(restore).assert_ok();
    assert_eq!(shop.server.psql("copy", "TABLE orders"), "1");
}

#[tokio::test]
async fn a_recovery_point_that_snapshot_mode_cannot_keep_is_warned_of() {
    let shop = ShopServer::with(Options::default().set("wal_level", "replica"), "SELECT");
    let cluster = Cluster::start(SMALL).await;
    register_servers(&cluster, "fleet", &[("m0", &shop.server, 0)]).await;
    let into = shop.directory.path("c");
    let line = format!("schedule add fleet INTO {into} --recurring @monthly --recovery-point 1s");
    let created = cluster.command(&line.split(' ').collect::<Vec<_>>());
    assert_ends(&created, 0, "keeps no recovery point");
}
