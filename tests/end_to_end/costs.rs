//! Counts the work that commands and followers give the server: statements, logins, rows and decoded bytes.

use holdfast_postgres_testing::Options;
use holdfast_tests::{Process, ShopServer, eventually, holdfast_binary};
use std::path::Path;

const BACKUP: &str = "holdfast backup $SERVER/shop INTO ./c";

fn start_server(options: Options, tables: &str) -> ShopServer {
    let options = options
        .set("autovacuum", "off")
        .set("log_connections", "on");
    ShopServer::with(options.set("log_statement", "all"), tables)
}

/// Returns the number that a query gives, once the sessions of a command have ended and reported their counts.
async fn read_count(shop: &ShopServer, sql: &str) -> u64 {
    let others =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = 'shop' AND pid <> pg_backend_pid()";
    eventually("the sessions end", || async {
        (shop.sql(others) == "0").then_some(())
    })
    .await;
    shop.sql(sql).parse().expect("a number")
}

/// Returns by how much `line` raises a count.
async fn count_for(shop: &ShopServer, line: &str, sql: &str) -> u64 {
    let before = read_count(shop, sql).await;
    shop.types(line).assert_ok();
    read_count(shop, sql).await - before
}

/// Returns what the server logs during `work`.
async fn read_log_of(shop: &ShopServer, work: impl Future<Output = ()>) -> String {
    let start = shop.server.log().len();
    work.await;
    shop.server.log().split_off(start)
}

async fn log_command(shop: &ShopServer, line: &str) -> String {
    read_log_of(shop, async { shop.types(line).assert_ok() }).await
}

fn count_logins(log: &str) -> usize {
    let logins = log
        .lines()
        .filter(|line| line.contains("connection authorized"));
    logins.filter(|line| line.contains("holdfast")).count()
}

#[tokio::test]
async fn an_incremental_decodes_its_changes_and_reads_the_catalogs_once() {
    let shop = start_server(
        Options::default(),
        "DO $$ BEGIN FOR n IN 1..100 LOOP
             EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY, n int, a text, b text, c date)', n);
         END LOOP; END $$;
         INSERT INTO t1 SELECT generate_series(1, 5000), 0; ANALYZE",
    );
    shop.types(&format!("{BACKUP} --start-chain")).assert_ok();
    let append = format!("{BACKUP} --append");
    let log = log_command(&shop, &append).await;
    assert_eq!(log.matches("AS ends_with_truncation").count(), 1);

    let update = "UPDATE t1 SET n = n + 1";
    shop.sql("SELECT pg_create_logical_replication_slot('yardstick', 'test_decoding')");
    shop.sql(update);
    shop.sql("SELECT count(*) FROM pg_logical_slot_peek_changes('yardstick', NULL, NULL)");
    let decoded = "SELECT sum(total_bytes) FROM pg_stat_replication_slots";
    let once = read_count(&shop, &format!("{decoded} WHERE slot_name = 'yardstick'")).await;
    let own = count_for(&shop, &append, decoded).await;
    assert!(
        (once..once * 5 / 4).contains(&own),
        "{own} bytes, and one read has {once}"
    );

    // A window that counts as long is read in two steps, from a copy of the slot that moves on.
    shop.sql(update);
    let log = log_command(&shop, &format!("HOLDFAST_SMALL_TABLE_BYTES=1000 {append}")).await;
    let reads = log
        .lines()
        .filter(|line| line.contains("execute") && line.contains("peek_binary_changes"));
    let of_copy: Vec<bool> = reads.map(|line| line.contains("holdfast_exact_")).collect();
    assert_eq!(of_copy, [true, true], "{log}");
    assert!(log.contains("parameters: $1 = 'holdfast_exact_"), "{log}");
    shop.types("holdfast restore ./c --to $SERVER/back")
        .assert_ok();
    assert_eq!(shop.server.psql("back", "SELECT sum(n) FROM t1"), "10000");
}

#[tokio::test]
async fn a_changed_table_is_restored_frozen_and_undone_by_index() {
    let shop = start_server(
        Options::default(),
        "CREATE TABLE orders (id int PRIMARY KEY, n int, note text);
         INSERT INTO orders SELECT n, 0, md5(n::text) FROM generate_series(1, 150000) n; ANALYZE",
    );
    shop.types(&format!("{BACKUP} --start-chain")).assert_ok();
    let accident =
        "BEGIN; DELETE FROM orders WHERE id % 100 = 0; SELECT pg_current_xact_id(); COMMIT";
    let accident = shop.sql(accident);
    shop.sql("UPDATE orders SET n = 1 WHERE id = 7");
    shop.types(&format!("{BACKUP} --append --revision-history"))
        .assert_ok();

    let log = log_command(&shop, "holdfast restore ./c --to $SERVER/back").await;
    assert_eq!(
        log.matches("FROM STDIN (FORMAT binary, FREEZE)").count(),
        1,
        "{log}"
    );
    let sums = "SELECT count(*), sum(n), count(DISTINCT xmin::text) FROM orders";
    assert_eq!(shop.server.psql("back", sums), "148500|1|1");

    let undo = format!(
        "HOLDFAST_FAIL_POINT=keeps-plans holdfast undo ./c --transaction {accident} --to $SERVER/shop --yes"
    );
    let scanned = "SELECT seq_tup_read FROM pg_stat_user_tables";
    let start = shop.server.log().len();
    let rows = count_for(&shop, &undo, scanned).await;
    assert!(rows < 50_000, "the undo scanned {rows} rows");
    // The job has taken the plan's rows.
    let log = shop.server.log().split_off(start);
    assert_eq!(
        log.matches("CREATE TABLE pg_temp.holdfast_before_0")
            .count(),
        1,
        "{log}"
    );
}

#[tokio::test]
async fn an_incremental_after_add_column_does_not_need_the_tables_backup() {
    let shop = start_server(
        Options::default(),
        "CREATE TABLE orders (id int PRIMARY KEY, note text);
         INSERT INTO orders SELECT n, md5(n::text) FROM generate_series(1, 20000) n",
    );
    let backup = format!("HOLDFAST_SMALL_TABLE_BYTES=1000 {BACKUP}");
    shop.types(&format!("{backup} --start-chain")).assert_ok();
    let base = shop.files("c", ".hft");
    assert!(!base.is_empty());
    shop.sql("DELETE FROM orders WHERE id = 1; ALTER TABLE orders ADD n int DEFAULT 1");
    shop.sql("DELETE FROM orders WHERE id = 2; INSERT INTO orders VALUES (0, 'new', 5)");
    let hide = |from: &str, to: &str| {
        for file in &base {
            std::fs::rename(file.with_extension(from), file.with_extension(to)).expect("a file");
        }
    };
    hide("hft", "hidden");
    let log = log_command(&shop, &format!("{backup} --append")).await;
    assert!(!log.contains(r#"COPY "public"."orders""#), "{log}");
    hide("hidden", "hft");
    shop.types("holdfast restore ./c --to $SERVER/back")
        .assert_ok();
    assert_eq!(
        shop.server
            .psql("back", "SELECT count(*), sum(n) FROM orders"),
        "19999|20003"
    );
}

#[tokio::test]
async fn a_full_copies_a_table_plainly_and_reads_it_in_parts_if_that_is_interrupted() {
    let shop = start_server(
        Options::default().set("shared_buffers", "16MB"),
        "CREATE TABLE orders (id int PRIMARY KEY, note text);
         INSERT INTO orders SELECT n, repeat('x', 1000) FROM generate_series(1, 90000) n",
    );
    let plain = r#"COPY "public"."orders" ("#;
    let by_address = "COPY (SELECT ctid";
    let log = log_command(&shop, BACKUP).await;
    assert!(log.contains(plain) && !log.contains(by_address), "{log}");
    assert_eq!(shop.files("c", ".hft").len(), 2);

    let interrupt = format!(
        "DO $$ BEGIN LOOP
             PERFORM pg_stat_clear_snapshot();
             PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE starts_with(query, '{plain}') AND state = 'active';
             EXIT WHEN FOUND;
             COMMIT;
         END LOOP; END $$"
    );
    let start = shop.server.log().len();
    std::thread::scope(|scope| {
        scope.spawn(|| shop.server.psql("postgres", &interrupt));
        shop.types(BACKUP).assert_ok();
    });
    assert!(shop.server.log()[start..].contains(by_address));
    shop.types("holdfast restore ./c --to $SERVER/back")
        .assert_ok();
    assert_eq!(
        shop.server.psql("back", "SELECT count(*) FROM orders"),
        "90000"
    );
}

/// `postgres`, `shop` and three more. The server has seats for two of them.
const DATABASES: usize = 5;

#[tokio::test]
async fn a_follower_repeats_no_work_and_leaves_quiet_databases_alone() {
    let shop = start_server(
        Options::default().set("max_connections", "40"),
        "CREATE TABLE orders (id serial PRIMARY KEY); CREATE DATABASE a; CREATE DATABASE b; CREATE DATABASE c",
    );
    let line = format!(
        "HOLDFAST_FOLLOWER_DELAY_SECONDS=1 {} backup postgres://postgres@127.0.0.1:{} INTO {} --recovery-point 2s --state-dir {}",
        holdfast_binary().display(),
        shop.server.port(),
        shop.directory.path("c"),
        shop.directory.path("follower")
    );
    let words = line.split(' ').map(String::from).collect();
    let _follower =
        Process::start_binary(Path::new("env"), "follower", shop.directory.root(), words);
    let follow_for = |rounds: usize| {
        let shop = &shop;
        read_log_of(shop, async move {
            for _ in 0..rounds {
                shop.wait_for_logs(DATABASES).await;
            }
        })
    };
    eventually("an idle server gets no login", || async {
        (count_logins(&follow_for(3).await) == 0).then_some(())
    })
    .await;

    // A write that concerns no database needs no WAL sender, and at most one digest for each round.
    let log = read_log_of(&shop, async {
        shop.sql("SELECT pg_current_xact_id()");
        follow_for(2).await;
    })
    .await;
    assert!(!log.contains("START_REPLICATION"), "{log}");
    assert_eq!(
        shop.sql("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"),
        "0"
    );
    let rounds = log.matches("END AS description").count();
    let digests = log.matches("FROM pg_catalog.pg_proc WHERE true)").count();
    assert!(
        (1..=rounds).contains(&digests),
        "{digests} digests in {rounds} rounds"
    );

    let log = read_log_of(&shop, async {
        shop.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'holdfast%'");
        shop.sql("INSERT INTO orders DEFAULT VALUES");
        follow_for(2).await;
    })
    .await;
    assert!(count_logins(&log) > 0);
    assert!(!log.contains("AS ends_with_truncation"), "{log}");
    shop.types("holdfast restore ./c --database shop --as-of latest --to $SERVER/back")
        .assert_ok();
    assert_eq!(shop.server.psql("back", "SELECT count(*) FROM orders"), "1");
}

#[tokio::test]
async fn followers_that_share_their_looks_keep_their_sessions() {
    let shop = ShopServer::new("CREATE DATABASE a; CREATE DATABASE b");
    let server = format!("postgres://postgres@127.0.0.1:{}", shop.server.port());
    let (collection, state) = (shop.directory.path("c"), shop.directory.path("follower"));
    let words = [
        "backup",
        &server,
        "INTO",
        &collection,
        "--recovery-point",
        "10s",
        "--state-dir",
        &state,
    ];
    let _follower = Process::start(
        "follower",
        shop.directory.root(),
        words.map(String::from).to_vec(),
    );
    // The server ends a guard that has been silent for ten seconds.
    let old_guards = "SELECT count(*) FROM pg_stat_activity
        WHERE state = 'idle in transaction' AND backend_start < now() - interval '12 s'";
    eventually("each database has kept its guard", || async {
        assert!(!shop.server.log().contains("idle-in-transaction timeout"));
        (shop.sql(old_guards) == "4").then_some(())
    })
    .await;
}
