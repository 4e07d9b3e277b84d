//! A manual backup does not weaken a schedule's protection, and neither of them fills a server's disk.

use holdfast_postgres_testing::Options;
use holdfast_tests::{
    Cluster, Output, SMALL, ShopServer, assert_ends, register_servers, wait_for_sql,
};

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

/// Starts a cluster in which `shop` is the source `fleet`.
async fn start_fleet(shop: &ShopServer) -> Cluster {
    let cluster = Cluster::start(SMALL).await;
    register_servers(&cluster, "fleet", &[("m0", &shop.server, 0)]).await;
    cluster
}

/// Runs a command, in which `~` stands for the test's directory.
fn run(cluster: &Cluster, shop: &ShopServer, line: &str) -> Output {
    let line = line.replace('~', &shop.directory.root().to_string_lossy());
    cluster.command(&line.split(' ').collect::<Vec<_>>())
}

async fn wait_for_slots(shop: &ShopServer, count: usize) {
    let sql = format!("count(*) = {count} FROM pg_replication_slots");
    wait_for_sql(&shop.server, "shop", &sql).await;
}

#[tokio::test]
async fn a_slot_stays_only_for_a_schedule_or_on_request_and_goes_after_its_commits() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    shop.types("echo a long passphrase > key").assert_ok();
    let cluster = start_fleet(&shop).await;
    let run = |line: &str| run(&cluster, &shop, line);

    run("backup fleet INTO ~/once --database shop").assert_ok();
    wait_for_slots(&shop, 0).await;
    assert_ends(
        &run("backup fleet INTO ~/once --database shop --append"),
        4,
        "--start-chain",
    );

    // The schedule continues the chain of a manual full.
    run("schedule add fleet INTO ~/c --label s --database shop --recurring @monthly --full-backup @yearly \
         --passphrase-file ~/key")
    .assert_ok();
    run("backup fleet INTO ~/c --database shop").assert_ok();
    run("backup fleet INTO ~/c --database shop --append").assert_ok();

    shop.sql("INSERT INTO orders VALUES (1)");
    run("schedule remove s").assert_ok();
    wait_for_slots(&shop, 0).await;
    shop.sql("INSERT INTO orders VALUES (2)");
    run("restore --from ~/c --database shop --new-db-name copy --passphrase-file ~/key")
        .assert_ok();
    assert_eq!(shop.server.psql("copy", "TABLE orders"), "1");
}

#[tokio::test]
async fn a_manual_backup_into_another_collection_has_the_keys_of_its_source() {
    let shop =
        ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)");
    shop.types("echo a long passphrase > key").assert_ok();
    let cluster = start_fleet(&shop).await;
    let run = |line: &str| run(&cluster, &shop, line);
    run("schedule add fleet INTO ~/c --recurring @yearly --full-backup ALWAYS --passphrase-file ~/key")
        .assert_ok();

    run("backup fleet INTO ~/other --database shop --start-chain").assert_ok();
    run("backup fleet INTO ~/other --database shop --append").assert_ok();
    assert_ends(&shop.types("holdfast verify ./other"), 4, "encrypted");
    shop.types("holdfast verify ./other --passphrase-file key")
        .assert_ok();
    run("restore --from ~/other --database shop --new-db-name copy").assert_ok();
    assert_eq!(shop.server.psql("copy", "TABLE orders"), "1");
}

#[tokio::test]
async fn a_manual_backup_hides_no_protected_state_from_a_restore() {
    let shop =
        ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)");
    shop.types("echo a long passphrase > key").assert_ok();
    let cluster = start_fleet(&shop).await;
    let run = |line: &str| run(&cluster, &shop, line);
    run(
        "schedule add fleet INTO ~/c --database shop --recurring @monthly --full-backup @yearly \
         --recovery-point 2s --passphrase-file ~/key",
    )
    .assert_ok();
    assert_ends(&run("backup fleet INTO ~/c"), 0, "objects");
    shop.sql("INSERT INTO orders VALUES (2)");
    shop.wait_for_log().await;
    let restore = format!(
        "holdfast restore ./c --to {} --passphrase-file key",
        shop.server.dsn("copy")
    );
    shop.types(&restore).assert_ok();
    assert_eq!(shop.server.psql("copy", "SELECT count(*) FROM orders"), "2");

    let in_clear = shop.types("holdfast backup $SERVER/shop INTO ./c");
    assert_ends(&in_clear, 4, "is encrypted, and this backup has no key");
}

#[tokio::test]
async fn a_schedule_that_keeps_slots_needs_a_limit_on_their_wal() {
    let shop = ShopServer::with(
        Options::default().set("max_slot_wal_keep_size", "-1"),
        "SELECT",
    );
    let cluster = start_fleet(&shop).await;
    let run = |line: &str| run(&cluster, &shop, line);
    let sql = |statement: &str| cluster.command(&["sql", "--source", "fleet", "-e", statement]);

    let add = "schedule add fleet INTO ~/c --label s --recurring @monthly --full-backup";
    assert_ends(&run(&format!("{add} @yearly")), 4, "--accept unlimited-wal");
    run(&format!("{add} ALWAYS")).assert_ok();
    let update = "schedule update s --recovery-point 10s";
    assert_ends(&run(update), 4, "max_slot_wal_keep_size");
    run(&format!("{update} --accept unlimited-wal")).assert_ok();

    let into = shop.directory.path("d");
    let create = |options: &str| {
        sql(&format!(
            "CREATE SCHEDULE FOR BACKUP INTO 'file://{into}' {options} RECURRING '@monthly' FULL BACKUP '@yearly'"
        ))
    };
    assert_ends(&create(""), 4, "WITH accept = ('unlimited-wal')");
    create("WITH accept = ('unlimited-wal')").assert_ok();
}
