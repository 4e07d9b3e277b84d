//! A chain that differs from its server is noticed, marked and mended.

use holdfast_client::{ControlApi, v1};
use holdfast_tests::{
    Cluster, Process, SMALL, STEP_TIMEOUT, ShopServer, assert_ends, eventually, holdfast_binary,
    register_servers,
};
use std::sync::atomic::{AtomicBool, Ordering};

const TABLES: &str = "CREATE EXTENSION pg_surgery; CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE t (id int PRIMARY KEY, v text, m mood);
    INSERT INTO t SELECT i, 't', 'sad' FROM generate_series(1, 99) i;
    CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u TABLE t";

/// Removes a row without a line in the log.
const LOSE_ROW: &str =
    "SELECT heap_force_kill('t'::regclass, ARRAY(SELECT ctid FROM t WHERE id = 7))";

/// Makes a table larger than a layer's allowance.
const ENLARGE: &str = "ALTER TABLE t SET (fillfactor = 10);
    INSERT INTO t SELECT i, repeat('v', 700) FROM generate_series(100, 9000) i";

/// A rule of doubt, and statements that need it.
const RULES: [(&str, &str); 5] = [
    (
        "trusts-names",
        "ALTER SCHEMA public RENAME TO other; DELETE FROM other.t WHERE id = 1; ALTER SCHEMA other RENAME TO public",
    ),
    (
        "trusts-new-files",
        "ALTER TABLE t SET UNLOGGED; DELETE FROM t WHERE id = 2; ALTER TABLE t SET LOGGED",
    ),
    (
        "trusts-identities",
        "ALTER TABLE t REPLICA IDENTITY NOTHING; UPDATE t SET id = -id WHERE id = 3; ALTER TABLE t REPLICA IDENTITY DEFAULT",
    ),
    (
        "ignores-labels",
        "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'",
    ),
    ("forgets-added-values", "ALTER TABLE t ADD n int DEFAULT 5"),
];

const ROWS: &str = "SELECT t::text FROM t UNION ALL SELECT u::text FROM u ORDER BY 1";

/// Checks that the newest backup restores what the server has now.
#[track_caller]
fn assert_mended(shop: &ShopServer, copy: &str) {
    let restore = shop.types(&format!("holdfast restore ./c --to $SERVER/{copy}"));
    restore.assert_ok();
    assert_eq!(shop.server.psql(copy, ROWS), shop.sql(ROWS), "{copy}");
}

#[test]
#[ignore = "long"]
fn a_scan_keeps_all_rows_of_a_key_that_a_damaged_index_has_let_in_twice() {
    let set_index = |is_on: bool| {
        format!("UPDATE pg_index SET indisready = {is_on} WHERE indexrelid = 't_pkey'::regclass")
    };
    // The table is scanned under the final snapshot at first, and then by spans.
    for variable in ["", "HOLDFAST_SMALL_TABLE_BYTES=0"] {
        let shop = ShopServer::new(TABLES);
        shop.sql("INSERT INTO t SELECT i, repeat('v', 700) FROM generate_series(100, 3000) i");
        let backup = format!("{variable} holdfast backup $SERVER/shop INTO ./c");
        shop.types(&format!("{backup} --start-chain")).assert_ok();
        shop.sql(&set_index(false));
        shop.sql("INSERT INTO t VALUES (7, 'again')");
        shop.sql(&set_index(true));
        // Only the server has the duplicate, then both sides, and then only the chain.
        for (copy, sql) in [
            ("server", "ALTER TABLE t ADD a int"),
            ("two_sides", "ALTER TABLE t ADD b int"),
            (
                "chain",
                "DELETE FROM t WHERE v = 'again'; ALTER TABLE t ADD c int",
            ),
        ] {
            shop.sql(sql);
            shop.types(&format!("{backup} --append")).assert_ok();
            assert_mended(&shop, copy);
        }
    }
}

#[cfg(debug_assertions)]
#[test]
#[ignore = "long"]
fn the_comparison_makes_up_for_each_rule_of_doubt() {
    let shop = ShopServer::new(TABLES);
    // With 2 MiB, the table is too large for a copy after each DDL, and small enough for a comparison under the final
    // snapshot. The comparison of a much larger table may have to wait for the next layer.
    shop.sql("INSERT INTO t SELECT i, repeat('v', 700) FROM generate_series(100, 3000) i");
    let backup = "holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{backup} --start-chain")).assert_ok();
    for (rule, sql) in RULES {
        shop.sql(sql);
        let incremental = shop.types(&format!("HOLDFAST_FAIL_POINT={rule} {backup} --append"));
        let words = "table public.t differed from the server";
        assert!(
            incremental.stderr.contains(words),
            "{rule}: {}",
            incremental.stderr
        );
        assert_eq!(incremental.code, 8, "{rule}");
        assert_mended(&shop, &rule.replace('-', "_"));
    }
}

#[cfg(debug_assertions)]
#[tokio::test]
#[ignore = "long"]
async fn a_change_that_is_dropped_or_altered_in_a_segment_is_mended() {
    let shop = ShopServer::new(TABLES);
    let line = format!(
        "HOLDFAST_FAIL_POINT=drops-deletions,alters-updates {} backup {} INTO {} --recovery-point 1s --state-dir {}",
        holdfast_binary().display(),
        shop.server.dsn("shop"),
        shop.directory.path("c"),
        shop.directory.path("follower"),
    );
    let words = line.split(' ').map(String::from).collect();
    let follower = Process::start_binary("env".as_ref(), "follower", shop.directory.root(), words);
    shop.wait_for_log().await;
    shop.sql("DELETE FROM t WHERE id = 1; UPDATE u SET v = 'new' WHERE id = 2");
    shop.wait_for_log().await;
    // This makes the follower take an incremental.
    shop.sql("CREATE VIEW v AS SELECT");
    let is_named = |table: &str| follower.log().contains(&format!("public.{table} differed"));
    eventually("both tables are named", || async {
        (is_named("t") && is_named("u") && shop.files("c", "MANIFEST").len() == 2).then_some(())
    })
    .await;
    assert_mended(&shop, "copy");
}

#[test]
#[ignore = "long"]
fn a_state_between_the_last_equal_layer_and_a_difference_has_a_problem() {
    let shop = ShopServer::new(TABLES);
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    backup("--start-chain").assert_ok();
    let before = shop.now();
    backup("--append --revision-history").assert_ok();
    shop.sql(LOSE_ROW);
    let after = shop.now();
    shop.sql("UPDATE u SET v = 'later'");
    assert_ends(
        &backup("--append --revision-history"),
        8,
        "the chain has 99 rows, and the server has 98",
    );
    assert_mended(&shop, "newest");

    let export = |table: &str, time| {
        let target = format!("--table {table} --as-of {time} -o {table}{time}.dump");
        shop.types(&format!("holdfast export ./c --local {target}"))
    };
    export("t", before).assert_ok();
    export("u", after).assert_ok();
    assert_ne!(export("t", after).code, 0);
}

#[tokio::test]
async fn a_large_table_is_compared_on_demand_and_health_reports_the_difference() {
    let shop = ShopServer::new(TABLES);
    shop.sql(ENLARGE);
    let cluster = Cluster::start(SMALL).await;
    register_servers(&cluster, "fleet", &[("m0", &shop.server, 0)]).await;
    let into = shop.directory.path("c");
    let command = |line: &str| cluster.command(&line.split(' ').collect::<Vec<_>>());
    let backup = |more: &str| command(&format!("backup fleet INTO {into} --database shop {more}"));
    backup("--revision-history --start-chain").assert_ok();
    let equal_at = || command("health --json").json()["comparisons"][0]["equal_at"].clone();
    let first = equal_at();
    assert!(first.is_string(), "{first}");

    shop.sql(LOSE_ROW);
    backup("--append").assert_ok();
    assert_eq!(equal_at(), first);
    assert_ends(&backup("--append --compare"), 8, "public.t differed");
    assert_ne!(equal_at(), first);
    backup("--append").assert_ok();
    assert_ends(
        &command("health"),
        8,
        "shop of fleet differed from the server",
    );
    assert_mended(&shop, "copy");
}

#[tokio::test]
#[ignore = "long"]
async fn a_new_full_checks_the_chain_that_it_ends() {
    let shop = ShopServer::new(TABLES);
    shop.sql(ENLARGE);
    let cluster = Cluster::start(SMALL).await;
    register_servers(&cluster, "fleet", &[("m0", &shop.server, 0)]).await;
    shop.types("echo secret > key").assert_ok();
    let into = shop.directory.path("c");
    let key = shop.directory.path("key");
    let command = |line: &str| cluster.command(&line.split(' ').collect::<Vec<_>>());
    let full = format!(
        "backup fleet INTO {into} --database shop --recovery-point 1s --passphrase-file {key}"
    );
    // Each chain is ended by a full while the application writes.
    let end_chain = async || {
        let has_ended = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !has_ended.load(Ordering::Relaxed) {
                    shop.sql("UPDATE t SET v = random() WHERE id = 3; DELETE FROM u WHERE id = 4");
                }
            });
            let taken = command(&full);
            has_ended.store(true, Ordering::Relaxed);
            taken.assert_ok();
        });
        eventually("the last incremental ends", || async {
            let listed = cluster.client().list_jobs(v1::ListJobsRequest::default());
            let jobs = listed.await.expect("jobs").jobs.into_iter();
            let last = jobs.filter(|job| job.description.contains("a new full ends the chain"));
            last.max_by_key(|job| job.id).filter(v1::Job::has_ended)
        })
        .await
    };
    command(&full).assert_ok();
    let healthy = end_chain().await;
    assert_eq!(healthy.state, "succeeded");
    assert_eq!((healthy.problems, healthy.notes), (vec![], vec![]));

    shop.sql(LOSE_ROW);
    let after = shop.now();
    let problems = end_chain().await.problems.join("\n");
    let words = "public.t differed from the server: at the end of the new full backup, the chain has 9000 rows";
    assert!(problems.contains(words), "{problems}");
    assert_ends(&command("health"), 8, "differed from the server");
    let restore = |table: &str| {
        command(&format!(
            "restore --from {into} --table shop.public.{table} --new-table-name {table}_old --as-of {after} --passphrase-file {key}"
        ))
    };
    restore("u").assert_ok();
    assert_ends(&restore("t"), 4, "may have other rows than it had");

    let narrower = command(&full.replace("--database shop", "--table shop.public.u"));
    assert_ends(&narrower, 0, "whose log is then no longer followed");
}

#[tokio::test]
#[ignore = "long"]
async fn the_last_incremental_of_a_chain_does_not_hide_the_log_of_the_next() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let cluster = Cluster::start(SMALL).await;
    register_servers(&cluster, "fleet", &[("m0", &shop.server, 0)]).await;
    let into = shop.directory.path("c");
    let full = format!("backup fleet INTO {into} --database shop --recovery-point 1s");
    let wait_for_incrementals = async |count| {
        eventually("an incremental ends", || async {
            (shop.files("c/incrementals", "MANIFEST").len() >= count).then_some(())
        })
        .await;
    };
    for _ in 0..2 {
        cluster
            .command(&full.split(' ').collect::<Vec<_>>())
            .assert_ok();
    }
    wait_for_incrementals(1).await;
    shop.sql("INSERT INTO orders VALUES (1)");
    shop.types("holdfast point add filled ./c").assert_ok();
    shop.sql("DROP TABLE orders");
    wait_for_incrementals(2).await;
    let restore = "holdfast restore ./c --table shop.orders --as-of latest --to $SERVER/shop";
    shop.types(restore).assert_ok();
    assert_eq!(shop.sql("TABLE orders"), "1");
}

#[tokio::test]
async fn a_point_that_is_requested_as_a_chain_ends_is_made_in_the_next() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    shop.follow().await.kill();
    let collection = shop.directory.path("c");
    let words = ["point", "add", "deploy", &collection].map(String::from);
    let mut point = Process::start("point", shop.directory.root(), words.to_vec());
    eventually("the point is requested", || async {
        shop.files("c", ".request").pop()
    })
    .await;
    std::fs::remove_dir_all(shop.directory.path("follower")).expect("the state is removed");
    let _follower = shop.start_follower(&collection);
    assert_eq!(point.wait(STEP_TIMEOUT), 0, "{}", point.log());
    assert_eq!(shop.files("c", "BACKUP-LOCK").len(), 2);
}

#[tokio::test]
#[ignore = "long"]
async fn a_mark_counts_although_nothing_was_committed_in_its_period() {
    let shop = ShopServer::new(TABLES);
    let _follower = shop.follow().await;
    shop.sql(LOSE_ROW);
    let after = shop.now();
    shop.wait_for_log().await;
    shop.sql("CREATE VIEW v AS SELECT");
    eventually("the follower takes an incremental", || async {
        (shop.files("c", "MANIFEST").len() == 2).then_some(())
    })
    .await;
    let export = shop.types(&format!(
        "holdfast export ./c --local --table t --as-of {after} -o t.dump"
    ));
    assert!(
        export.code != 0 && export.stderr.contains("may have other rows"),
        "{}",
        export.stderr
    );
}

#[test]
#[ignore = "long"]
fn a_requested_comparison_finds_a_lost_object_of_an_unchanged_table() {
    let shop = ShopServer::new(TABLES);
    let backup = "HOLDFAST_SMALL_TABLE_BYTES=0 holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{backup} --start-chain && {backup} --append"))
        .assert_ok();
    std::fs::remove_file(&shop.files("c", ".hft")[0]).expect("removed");
    let compared = shop.types(&format!("{backup} --append --compare"));
    assert_ends(&compared, 8, "is damaged in the chain");
    assert_mended(&shop, "copy");
}

#[tokio::test]
#[ignore = "long"]
async fn a_comparison_stops_for_a_statement_that_waits_for_its_snapshot() {
    let shop = ShopServer::new(TABLES);
    shop.sql(
        "CREATE TABLE wide (id int PRIMARY KEY, body text); ALTER TABLE wide ALTER body SET STORAGE EXTERNAL;
         INSERT INTO wide SELECT i, repeat('v', 220000) FROM generate_series(1, 140) i;
         CREATE TABLE other (n int)",
    );
    let cluster = Cluster::start(SMALL).await;
    register_servers(&cluster, "fleet", &[("m0", &shop.server, 0)]).await;
    let command = |line: &str| cluster.command(&line.split(' ').collect::<Vec<_>>());
    let backup = format!(
        "backup fleet INTO {} --database shop",
        shop.directory.path("c")
    );
    command(&format!("{backup} --start-chain")).assert_ok();
    // At this rate, the comparison takes half a minute. The rows share one page, so they need one snapshot.
    let member = format!("--member m0={}", shop.server.dsn("postgres"));
    command(&format!("source update fleet {member} --max-rate-mib 1")).assert_ok();
    let has_ended = AtomicBool::new(false);
    let compared = std::thread::scope(|scope| {
        scope.spawn(|| {
            shop.sql("CREATE INDEX i ON other (n)");
            while !has_ended.load(Ordering::Relaxed) {
                shop.sql("SELECT pg_sleep(3)");
                shop.sql("REINDEX INDEX CONCURRENTLY i");
            }
        });
        let compared = command(&format!("{backup} --append --compare"));
        has_ended.store(true, Ordering::Relaxed);
        compared
    });
    assert_ends(&compared, 8, "public.wide");
}
