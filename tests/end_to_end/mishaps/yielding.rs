//! Holdfast gives way to the application and its server.

use holdfast_postgres_testing::Options;
use holdfast_store_testing::{Act, Faults, Proxy, Seaweed};
use holdfast_tests::{ShopServer, eventually};
use http::Method;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const TABLES: u64 = 6;

/// Alters two tables in one transaction, in an order that a seed chooses. Between them it waits
/// longer than `deadlock_timeout`, so that the server would pick it as the victim of a deadlock.
fn migrate(shop: &ShopServer, step: u64) -> Result<String, String> {
    let first = step * 5 % TABLES;
    let second = (first + 1 + step * 3 % (TABLES - 1)) % TABLES;
    let change = |table: u64| match (step + table) % 3 {
        0 => format!("ALTER TABLE t{table} ADD c{step} int"),
        1 => format!("TRUNCATE t{table}"),
        _ => format!("ALTER TABLE t{table} ALTER v SET DEFAULT {step}"),
    };
    let sql = format!(
        "BEGIN; {}; SELECT pg_sleep(1.5); {}; COMMIT",
        change(first),
        change(second)
    );
    shop.server.try_psql("shop", &sql)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_step_of_a_migration_is_the_victim_of_a_deadlock() {
    let tables =
        (0..TABLES).map(|number| format!("CREATE TABLE t{number} (id serial PRIMARY KEY, v int);"));
    let shop = ShopServer::new(&tables.collect::<String>());
    let _follower = shop.follow().await;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|threads| {
        threads.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                shop.types("holdfast backup $SERVER/shop INTO ./fulls")
                    .assert_ok();
            }
        });
        let failures: Vec<_> = (0..8)
            .filter_map(|step| migrate(&shop, step).err())
            .collect();
        is_over.store(true, Ordering::Relaxed);
        assert_eq!(failures, [""; 0]);
    });
    assert_eq!(shop.sql("SELECT sum(deadlocks) FROM pg_stat_database"), "0");
}

#[tokio::test]
#[ignore = "long"]
async fn a_follower_keeps_the_timeout_of_the_server_and_gives_way_to_a_copy() {
    let options = Options::default().set("wal_sender_timeout", "5s");
    let shop = ShopServer::with(options, "CREATE TABLE orders (id int PRIMARY KEY)");
    let follower = shop.follow().await;
    shop.server
        .psql("postgres", "CREATE DATABASE copy TEMPLATE shop");
    shop.wait_for_log().await;
    // A WAL sender that waits for a frozen follower also holds up the server's shutdown.
    follower.freeze(true);
    let has_ended = || shop.server.log().contains("due to replication timeout");
    let frozen_at = shop.now();
    eventually("the WAL sender ends", || async {
        has_ended().then_some(())
    })
    .await;
    assert!(shop.now() < frozen_at.plus(holdfast_types::Millis(60_000)));
}

/// Runs a statement that needs the followed database for itself, in the middle of a round.
async fn interrupt_round(statement: &str) -> ShopServer {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let _follower = shop.follow().await;
    // The round cannot end while this catalog is locked. The session leaves once the statement waits.
    let holds_up_the_round = "BEGIN; LOCK pg_catalog.pg_largeobject_metadata;
        DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'object' AND mode = 'AccessExclusiveLock')
            AND clock_timestamp() < now() + interval '30 s' LOOP PERFORM pg_sleep(0.05); END LOOP; END $$";
    // Its transaction id makes the next round look at the catalogs.
    let waiting =
        "SELECT count(*) FROM pg_locks WHERE relation = 'pg_largeobject_metadata'::regclass
        AND NOT granted AND (SELECT pg_current_xact_id()) IS NOT NULL";
    std::thread::scope(|threads| {
        let holding = threads.spawn(|| shop.sql(holds_up_the_round));
        while shop.server.psql("postgres", waiting) == "0" {
            assert!(!holding.is_finished(), "no round began");
        }
        shop.server.psql("postgres", statement);
    });
    shop
}

#[tokio::test]
async fn a_followed_database_can_be_renamed_in_the_middle_of_a_round() {
    let shop = interrupt_round("ALTER DATABASE shop RENAME TO store").await;
    assert_eq!(
        shop.server.psql("store", "SELECT count(*) FROM orders"),
        "0"
    );
}

#[tokio::test]
async fn a_followed_database_can_be_dropped_in_the_middle_of_a_round() {
    let shop = interrupt_round("DROP DATABASE shop").await;
    let slots = "SELECT count(*) FROM pg_replication_slots";
    assert_eq!(shop.server.psql("postgres", slots), "0");
}

#[tokio::test]
async fn a_database_can_be_copied_and_dropped_while_its_slot_waits_for_a_transaction() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let run = |sql: &str| shop.server.psql("postgres", sql);
    run("CREATE DATABASE ci");
    let stays_open = "BEGIN; SELECT pg_current_xact_id();
        DO $$ BEGIN WHILE EXISTS (SELECT FROM pg_database WHERE datname = 'ci')
            AND clock_timestamp() < now() + interval '60 s' LOOP PERFORM pg_sleep(0.05); END LOOP; END $$";
    let waiting_slots =
        "SELECT count(*) FROM pg_replication_slots s JOIN pg_locks l ON l.pid = s.active_pid
        WHERE s.database = 'ci' AND NOT l.granted";
    std::thread::scope(|threads| {
        let holding = threads.spawn(|| shop.sql(stays_open));
        while run("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "0" {
            assert!(!holding.is_finished(), "no transaction began");
        }
        let backup = threads.spawn(|| shop.types("holdfast backup $SERVER INTO ./c --start-chain"));
        for statement in ["CREATE DATABASE copy TEMPLATE ci", "DROP DATABASE ci"] {
            while run(waiting_slots) == "0" {
                assert!(!holding.is_finished(), "no slot has waited");
            }
            run(statement);
        }
        backup.join().expect("a backup").assert_ok();
    });
}

/// Renames the followed database while the store hangs on the changes of `sql`.
async fn rename_while_the_store_hangs(sql: &str) {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY, note text)");
    let weed = Seaweed::shared();
    let faults = Arc::<Faults>::default();
    let proxy = Proxy::start(weed.port(), faults.clone()).await;
    let into = weed.uri_at(&proxy.endpoint(), &weed.bucket(), "");
    let _follower = shop.start_follower(&into);
    let naming = format!("holdfast point add before '{into}'");
    eventually("the follower has a point", || async {
        (shop.types(&naming).code == 0).then_some(())
    })
    .await;
    shop.sql(sql);
    faults.expect(Method::PUT, [Act::Hang; 100]);
    eventually("an upload hangs", || async {
        (faults.left() < 100).then_some(())
    })
    .await;
    shop.server.psql(
        "postgres",
        "SET statement_timeout = '4s'; ALTER DATABASE shop RENAME TO store",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_followed_database_can_be_renamed_while_the_store_hangs() {
    rename_while_the_store_hangs("SELECT").await;
    // The follower then waits in the middle of a round, as it does for a full spool.
    let several_parts =
        "INSERT INTO orders SELECT n, repeat('c', 1000000) FROM generate_series(1, 60) n";
    rename_while_the_store_hangs(several_parts).await;
}

#[tokio::test]
async fn a_backup_gives_way_while_it_dumps_the_schema_and_still_ends() {
    let shop =
        ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)");
    // A pg_dump that holds its locks until the file is gone, as it does for a while in a large schema.
    let tools = shop.directory.path("tools");
    let real = shop.sql("SELECT setting FROM pg_config WHERE name = 'BINDIR'");
    shop.sql(
        "DO $$ BEGIN EXECUTE format('COMMENT ON TABLE orders IS %L', repeat('x', 400000)); END $$",
    );
    let wrapper = format!(
        "#!/bin/bash\n[[ $* == *--snapshot* ]] && exec {real}/pg_dump \"$@\" > >(while [ -e {tools}/slow ]; do sleep 0.1; done; cat)\nexec {real}/pg_dump \"$@\"\n"
    );
    shop.types(&format!(
        "mkdir tools && touch tools/slow && ln -s {real}/pg_restore tools/"
    ))
    .assert_ok();
    std::fs::write(format!("{tools}/pg_dump"), wrapper).expect("written");
    let line = format!(
        "chmod +x tools/pg_dump && holdfast backup $SERVER/shop INTO ./c --pg-tools {tools}"
    );
    std::thread::scope(|threads| {
        let backup = threads.spawn(|| shop.types(&line));
        let holds = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)
            WHERE relation = 'orders'::regclass AND application_name ~ ' dump '";
        while shop.sql(holds) == "0" && !backup.is_finished() {}
        let altered = shop.server.try_psql(
            "shop",
            "SET lock_timeout = '30s'; ALTER TABLE orders ADD note text",
        );
        std::fs::remove_file(format!("{tools}/slow")).expect("removed");
        altered.expect("the migration gets its lock");
        backup.join().expect("no panic").assert_ok();
    });
    shop.types("holdfast restore ./c --to $SERVER/back")
        .assert_ok();
    assert_eq!(
        shop.server
            .psql("back", "SELECT count(*), count(note) FROM orders"),
        "1|0"
    );
}
