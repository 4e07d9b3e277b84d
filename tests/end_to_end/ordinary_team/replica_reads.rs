//! Backups that read from a member's replica, and chains that a replica keeps alone.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Release, Server, connect};
use holdfast_test_application::Application;
use holdfast_tests::{
    Cluster, SMALL, TestDirectory, assert_ends, eventually, wait_for_replay, wait_for_sql,
};

use super::Terminal;
use super::replicas::{begin_import, describe_primary};
use crate::protect::Machine;

/// Large tables with equal rows.
const TABLES: &str = "CREATE TABLE keyed (id int PRIMARY KEY, body text);
    INSERT INTO keyed SELECT n, repeat(md5(n::text), 3) FROM generate_series(1, 30000) n;
    CREATE TABLE keyless AS TABLE keyed";

const SUMS: &str = "SELECT (SELECT sum(id) FROM keyed), (SELECT sum(id) FROM keyless)";

const IS_COPYING: &str = "count(*) > 0 FROM pg_stat_progress_copy WHERE tuples_processed > 0";

/// Starts a primary with [`TABLES`], and its replica. Only Holdfast can end a wait of the replay.
fn start_pair() -> (Server, Server) {
    let options = describe_primary(Options::default())
        .set("max_standby_streaming_delay", "-1")
        .set("autovacuum", "off")
        .set("log_statement", "all");
    let primary = Server::start_alike(options);
    primary.psql("postgres", "CREATE DATABASE shop");
    primary.psql("shop", TABLES);
    let replica = Server::standby_of(&primary);
    (primary, replica)
}

fn has_served(server: &Server, table: &str) -> bool {
    let is_copy = |line: &str| line.contains("TO STDOUT") && line.contains(table);
    server.log().lines().any(is_copy)
}

fn configure(server: &Server, setting: &str) {
    server.psql("postgres", &format!("ALTER SYSTEM SET {setting}"));
    server.psql("postgres", "SELECT pg_reload_conf()");
}

/// Takes a backup whose output has `expected`, and restores it as the database `copy`.
fn back_up_and_restore(primary: &Server, replica: &Server, expected: &str) {
    let terminal = Terminal::open();
    let backup = format!(
        "backup {} INTO ./c --replica {}",
        primary.dsn("shop"),
        replica.dsn("shop")
    );
    assert_ends(&terminal.run(&backup), 0, expected);
    primary.psql("postgres", "DROP DATABASE IF EXISTS copy");
    terminal
        .run(&format!("restore ./c --to {}", primary.dsn("copy")))
        .assert_ok();
}

#[tokio::test]
async fn a_replica_that_lags_a_little_serves_all_large_tables() {
    let (primary, replica) = start_pair();
    let role = "CREATE ROLE backup LOGIN REPLICATION PASSWORD 'canary' IN ROLE pg_read_all_data";
    primary.psql("shop", role);
    wait_for_replay(&primary, &replica).await;
    configure(&replica, "recovery_min_apply_delay = '2s'");
    primary.psql(
        "shop",
        "DELETE FROM keyed WHERE id < 9; DELETE FROM keyless WHERE id < 7",
    );
    let terminal = Terminal::open();
    let backup = format!(
        "backup {} INTO ./c --replica {}",
        primary.dsn_as("backup:canary", "shop"),
        replica.dsn_as("backup", "shop")
    );
    terminal.run(&backup).assert_ok();
    for table in ["keyed", "keyless"] {
        assert!(has_served(&replica, table), "{table}");
        assert!(!has_served(&primary, table), "{table}");
    }
    terminal
        .run(&format!("restore ./c --to {}", primary.dsn("copy")))
        .assert_ok();
    assert_eq!(primary.psql("copy", SUMS), primary.psql("shop", SUMS));
}

/// The replica's snapshot is later than the final one, so it has other rows of both tables.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn tables_without_a_key_are_exact_while_they_gain_and_lose_rows() {
    const WRITES: &str = "DO $$ BEGIN FOR n IN 1..30000 LOOP
        DELETE FROM keyed WHERE id = n; DELETE FROM keyless WHERE id = n; INSERT INTO growing VALUES (n);
        COMMIT; PERFORM pg_sleep(0.003); END LOOP; END $$";
    const DIFFERENCES: &str = "SELECT count(*) - (SELECT count(*) FROM keyless),
        count(*) + (SELECT count(*) FROM growing) - 60000 FROM keyed";
    let (primary, replica) = start_pair();
    primary.psql(
        "shop",
        "CREATE TABLE growing AS TABLE keyed; CREATE INDEX ON keyless (id)",
    );
    let writer = connect(&primary, "shop").await;
    let _writing = tokio::spawn(async move { writer.batch_execute(WRITES).await });
    wait_for_sql(&primary, "shop", "count(*) < 30000 FROM keyed").await;
    back_up_and_restore(&primary, &replica, "succeeded");
    assert_eq!(primary.psql("copy", DIFFERENCES), "0|0");
}

#[test]
fn a_replica_that_cannot_serve_is_told_and_survived() {
    let (primary, replica) = start_pair();
    let check = |reason: &str| {
        primary.psql(
            "shop",
            "DELETE FROM keyed WHERE id = (SELECT min(id) FROM keyed)",
        );
        back_up_and_restore(&primary, &replica, reason);
        assert_eq!(primary.psql("copy", SUMS), primary.psql("shop", SUMS));
    };
    replica.psql("postgres", "SELECT pg_wal_replay_pause()");
    check("it lags behind the primary");
    replica.psql("postgres", "SELECT pg_promote()");
    check("was promoted");
    replica.kill();
    check("the primary is read instead of replica");
}

#[tokio::test]
#[ignore = "long"]
async fn a_registered_replica_is_checked_and_its_reader_gives_way_to_replay() {
    let (primary, replica) = start_pair();
    // The rows share one page, so one long statement reads them all.
    primary.psql(
        "shop",
        "TRUNCATE keyed; ALTER TABLE keyed ALTER body SET STORAGE EXTERNAL;
         INSERT INTO keyed SELECT n, repeat(md5(n::text), 5200) FROM generate_series(1, 140) n",
    );
    wait_for_replay(&primary, &replica).await;
    let cluster = Cluster::start(SMALL).await;
    let run = |line: &str| cluster.command(&line.split(' ').collect::<Vec<_>>());
    let source = format!("shop {}", primary.dsn("shop"));
    let address = replica.dsn_as("postgres:canary", "shop");
    run(&format!(
        "source add {source} --replica {address} --max-rate-mib 1"
    ))
    .assert_ok();
    assert_ends(&run("source list"), 0, &replica.dsn("shop"));
    assert!(!run("source list --json").stdout.contains("canary"));
    assert_ends(
        &run("source check shop --json"),
        0,
        "serves the large tables",
    );

    let request = v1::SubmitBackupRequest {
        source: "shop".to_owned(),
        target: None,
        start_chain: Some(true),
        ..cluster.backup_request(false, false)
    };
    let job = cluster
        .client()
        .submit_backup(request)
        .await
        .expect("a job")
        .job;
    wait_for_sql(&replica, "shop", IS_COPYING).await;
    run(&format!("source update {source} --max-rate-mib 0")).assert_ok();
    primary.psql("shop", "ALTER TABLE keyed ADD note text");
    wait_for_replay(&primary, &replica).await;
    run(&format!("job watch {job}")).assert_ok();
    assert_ends(&run(&format!("job show {job}")), 0, "the read gave way");

    configure(&replica, "hot_standby_feedback = off");
    wait_for_sql(
        &replica,
        "shop",
        "current_setting('hot_standby_feedback') = 'off'",
    )
    .await;
    assert_ends(&run("source check shop"), 0, "hot_standby_feedback is off");
    run(&format!("source update {source} --replica none")).assert_ok();
    assert!(!run("source list").stdout.contains("replica"));
}

#[test]
fn protect_takes_a_replica_and_refuses_another_server() {
    let (primary, replica) = start_pair();
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let protect = |replica: &Server| {
        let options = format!("--prove never --replica {}", replica.dsn("shop"));
        machine.protect_at(&primary.dsn("shop"), &options)
    };
    machine.expect(&protect(&primary), 4, "it is not a standby");
    machine.expect(&protect(&replica), 0, "shop is protected");
    assert!(has_served(&replica, "keyed"));
}

#[test]
fn a_replica_that_keeps_no_chain_says_why() {
    let (_primary, replica) = start_pair();
    let terminal = Terminal::open();
    let backup = format!("backup {} INTO ./c", replica.dsn("shop"));
    assert_ends(
        &terminal.run(&format!("{backup} --start-chain")),
        0,
        "no chain was started",
    );
    assert_ends(
        &terminal.run(&format!("{backup} --append")),
        4,
        "it is a standby",
    );
}

/// This release damages a replica that imports its own snapshot while the import is open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_alone_is_followed_through_a_deploy_and_beside_an_open_import() {
    // A primary does this by itself only every 15 s.
    const LIST_TRANSACTIONS: &str = "DO $$ BEGIN LOOP PERFORM pg_log_standby_snapshot(), pg_sleep(0.2); COMMIT; END LOOP; END $$";
    const PRODUCTS: &str = "SELECT count(*) FROM shop.products";
    let release = Release::install("17.4").expect("PostgreSQL 17.4");
    let options =
        describe_primary(Options::of_release(release)).set("primary_slot_name", "replica");
    let primary = Server::start(options.clone());
    primary.psql(
        "postgres",
        "SELECT pg_create_physical_replication_slot('replica', true)",
    );
    let mut application = Application::start(&primary);
    let replica = Server::standby_of(&primary);
    wait_for_replay(&primary, &replica).await;
    let lister = connect(&primary, "postgres").await;
    let _listing = tokio::spawn(async move { lister.batch_execute(LIST_TRANSACTIONS).await });

    let terminal = Terminal::open();
    let tools = format!("--pg-tools {}", primary.binaries().display());
    let follow = format!(
        "backup {} INTO ./c --recovery-point 1s {tools}",
        replica.dsn("shop")
    );
    let mut follower = terminal.start("follower", &follow);
    eventually("the log is followed", || async {
        (terminal.run("point add followed ./c").code == 0).then_some(())
    })
    .await;
    application.deploy();
    let import = begin_import(&application, &primary, &replica).await;
    application.migrate("CREATE TABLE later AS SELECT 1 AS id");
    let acknowledged = application.acknowledged();
    terminal.run("point add open ./c").assert_ok();
    import.batch_execute("COMMIT").await.expect("a commit");
    terminal.run("point add committed ./c").assert_ok();
    follower.kill();
    assert_eq!(replica.psql("shop", PRODUCTS), "300");
    application.assert_undisturbed();

    let spare = Server::start(options);
    for (point, database, products) in [("open", "shop", "200"), ("committed", "newer", "300")] {
        let restore = format!(
            "restore ./c --as-of {point} --to {} {tools}",
            spare.dsn(database)
        );
        terminal.run(&restore).assert_ok();
        assert_eq!(spare.psql(database, PRODUCTS), products);
    }
    application.assert_works(&spare, "shop", &acknowledged);
}
