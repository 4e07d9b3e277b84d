//! Collections that somebody copied, in part or to an odd place.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Cluster, SMALL, ShopServer, assert_ends};

const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY, item text);
    INSERT INTO orders SELECT n, md5(n::text) FROM generate_series(1, 50000) AS n";

#[test]
fn a_chain_stays_while_a_newer_one_cannot_read_what_it_has() {
    let shop = ShopServer::new(
        "CREATE ROLE reader LOGIN REPLICATION; CREATE TABLE t (id int PRIMARY KEY); CREATE SEQUENCE s;
         CREATE TABLE other (); GRANT SELECT ON t, s, other TO reader",
    );
    let address = format!("postgres://reader@127.0.0.1:{}/shop", shop.server.port());
    let backup = || {
        shop.types(&format!("holdfast backup {address} INTO ./c"))
            .code
    };
    assert_eq!(backup(), 0);
    for loss in [
        "REVOKE SELECT ON s FROM reader",
        "CREATE SCHEMA closed; ALTER TABLE t SET SCHEMA closed",
    ] {
        shop.sql(loss);
        assert_eq!(backup(), 8);
    }
    shop.types("holdfast backups expire ./c --local --keep-fulls 1")
        .assert_ok();
    assert_eq!(shop.files("c", "MANIFEST").len(), 3);
}

#[test]
fn a_collection_is_verified_only_if_every_chain_is_whole() {
    let shop = ShopServer::new("CREATE TABLE orders AS SELECT generate_series(1, 100) AS id");
    let run = |line: &str| shop.types(&format!("holdfast {line}"));
    shop.types("umask 077; echo 'the old passphrase' >old; echo 'the new passphrase' >new")
        .assert_ok();
    run("backup $SERVER/shop INTO ./c").assert_ok();
    let object = shop.files("c", ".hfc").remove(0);
    run("backup $SERVER/shop INTO ./c --passphrase-file old").assert_ok();
    let whole = run("verify ./c --passphrase-file old");
    assert_eq!(
        (whole.code, whole.stdout.matches("succeeded").count()),
        (0, 2),
        "{whole:?}"
    );

    run("backup $SERVER/shop INTO ./c --passphrase-file new").assert_ok();
    assert_ends(
        &run("verify ./c --passphrase-file new"),
        4,
        "is not verified",
    );

    let mut bytes = std::fs::read(&object).expect("an object");
    bytes[20] ^= 1;
    std::fs::write(&object, bytes).expect("an object");
    let damaged = run("verify ./c --passphrase-file new --json");
    assert_eq!(
        (damaged.code, &damaged.json()["state"]),
        (6, &"failed".into())
    );
    run("verify ./c --passphrase-file new --subdir LATEST").assert_ok();
}

#[test]
fn the_address_of_the_maintenance_database_saves_the_application() {
    let shop = ShopServer::new(
        "CREATE ROLE admin LOGIN REPLICATION IN ROLE pg_read_all_data; CREATE TABLE orders AS SELECT 1 AS id",
    );
    let address = format!("postgres://admin@127.0.0.1:{}", shop.server.port());
    let backup = |words: &str| shop.types(&format!("holdfast backup {address}/{words}"));
    backup("postgres INTO ./c").assert_ok();
    shop.types("holdfast restore ./c --to $SERVER/copy")
        .assert_ok();
    assert_eq!(shop.server.psql("copy", "TABLE orders"), "1");
    shop.server.psql("postgres", "CREATE DATABASE defaultdb");
    assert_ends(&backup("defaultdb INTO ./c"), 4, "only the empty database");

    // A chain of only that database goes on if it has tables.
    backup("postgres INTO ./narrow --database postgres --start-chain").assert_ok();
    let append = || backup("postgres INTO ./narrow --append");
    assert_ends(&append(), 4, "--start-chain");
    shop.server
        .psql("postgres", "CREATE TABLE notes (id int PRIMARY KEY)");
    append().assert_ok();
}

#[test]
fn the_time_between_two_chains_is_named_and_a_chain_without_its_full_can_be_removed() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    for id in [1, 3] {
        backup("--start-chain --revision-history").assert_ok();
        shop.sql(&format!("INSERT INTO orders VALUES ({id})"));
        backup("--append --revision-history").assert_ok();
        shop.sql(&format!("INSERT INTO orders VALUES ({id} + 1)"));
    }
    for question in ["", "--table orders --key id=2"] {
        let changes = shop.types(&format!("holdfast changes ./c --local {question}"));
        assert_ends(&changes, 0, "one chain had ended before the next began");
    }

    let removal = "first=$(cd c && ls -d 2*/*/* | head -n 1); rm -r c/$first;
        holdfast backups remove ./c $first --local --yes";
    shop.types(removal).assert_ok();
    assert_eq!(shop.files("c", "MANIFEST").len(), 2);
}

#[test]
fn a_rows_history_over_several_chains_says_what_it_lacks() {
    let shop = ShopServer::new(
        "CREATE TABLE plans (id int PRIMARY KEY, n int); INSERT INTO plans VALUES (1, 0)",
    );
    let backup = "holdfast backup $SERVER/shop INTO ./c --revision-history";
    for table in ["plans", "tiers", "tiers"] {
        shop.types(&format!("{backup} --start-chain")).assert_ok();
        shop.sql(&format!("UPDATE {table} SET n = n + 1"));
        shop.types(&format!("{backup} --append")).assert_ok();
        shop.sql("ALTER TABLE IF EXISTS plans RENAME TO tiers");
    }
    let history = "holdfast changes ./c --local --table tiers --key id=1";
    let cut = shop.types(&format!("{history} --limit 1"));
    for text in [
        "n: 2 → 3",
        "only the newest 1",
        "ask for its former name",
        "has the changes until",
    ] {
        assert_ends(&cut, 0, text);
    }
    let lose = "find $(ls -d c/incrementals/*/*/* | tail -n 1) -name '*.hfc' -delete";
    shop.types(lose).assert_ok();
    assert_ends(&shop.types(history), 6, "holdfast verify");
}

#[test]
#[ignore = "long"]
fn a_copy_that_lacks_newer_backups_does_not_pass_for_the_newest_state() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    backup("--start-chain").assert_ok();
    shop.sql("INSERT INTO orders VALUES (1)");
    backup("--append").assert_ok();
    shop.types("cp -r c cut && rm -r cut/incrementals")
        .assert_ok();
    let restore =
        |from: &str, to: &str| shop.types(&format!("holdfast restore ./{from} --to $SERVER/{to}"));
    assert_ends(&restore("cut", "older"), 4, "is missing");
    assert_ends(
        &restore("cut", "older --accept older-state"),
        0,
        "is not the newest one",
    );
    assert_ends(&shop.types("holdfast verify ./cut"), 6, "is missing");

    shop.sql("INSERT INTO orders VALUES (2)");
    backup("").assert_ok();
    let count = |database| shop.server.psql(database, "SELECT count(*) FROM orders");
    shop.types("cp -r c bare && rm -r bare/metadata")
        .assert_ok();
    restore("bare", "newest").assert_ok();
    assert_eq!(count("newest"), "2");
    shop.types("rm -r $(ls -d c/2*/*/* | tail -n 1)")
        .assert_ok();
    assert_ends(&restore("c", "previous"), 4, "--accept older-state");
    restore("c", "previous --accept older-state").assert_ok();
    assert_eq!(count("previous"), "1");
}

#[test]
#[ignore = "long"]
fn a_full_in_between_does_not_hide_the_incrementals_after_it() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    backup("--start-chain").assert_ok();
    backup("").assert_ok();
    shop.sql("INSERT INTO orders VALUES (1)");
    backup("--append").assert_ok();
    for (database, more) in [("newest", ""), ("latest", "--as-of latest --strict")] {
        shop.types(&format!(
            "holdfast restore ./c --to $SERVER/{database} {more}"
        ))
        .assert_ok();
        assert_eq!(
            shop.server.psql(database, "SELECT count(*) FROM orders"),
            "1"
        );
    }

    shop.sql("DROP TABLE orders");
    backup("--append").assert_ok();
    shop.types("holdfast restore ./c --to $SERVER/shop --table orders --as-of latest")
        .assert_ok();
    assert_eq!(shop.sql("SELECT count(*) FROM orders"), "1");
}

#[test]
#[ignore = "long"]
fn the_backup_of_a_part_does_not_pass_for_the_whole_server() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE other ()");
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER INTO ./c {more}"));
    backup("--start-chain").assert_ok();
    shop.types("holdfast backup $SERVER/shop INTO ./c --table other")
        .assert_ok();
    let restore = || shop.types("holdfast restore FROM ./c --to $SERVER --as-of latest");
    assert_ends(&restore(), 4, "only a part of the server");
    shop.sql("INSERT INTO orders VALUES (1)");
    backup("--append").assert_ok();
    shop.server.psql(
        "postgres",
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots",
    );
    shop.server
        .psql("postgres", "DROP DATABASE shop WITH (FORCE)");
    restore().assert_ok();
    assert_eq!(shop.sql("SELECT count(*) FROM orders"), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_of_an_empty_new_server_does_not_pass_for_the_lost_one() {
    // Its log is a file ahead of any new server's.
    let lost = ShopServer::new(&format!("{ORDERS}; SELECT pg_switch_wal()"));
    lost.sql("DELETE FROM orders WHERE id > 10; SELECT pg_switch_wal()");
    let new = Server::start(Options::default());
    let cluster = Cluster::start(SMALL).await;
    let collection = cluster.collection();
    for (verb, server) in [("add", &lost.server), ("update", &new)] {
        let member = format!("m={}", server.dsn("postgres"));
        cluster
            .command(&["source", verb, "all", "--member", &member])
            .assert_ok();
        cluster
            .command(&["backup", "all", "INTO", &collection])
            .assert_ok();
    }
    let to = new.dsn("postgres");
    let restore = |more: &[&str]| {
        cluster.command(&[&["restore", "FROM", &collection, "--to", &to], more].concat())
    };
    assert_ends(&restore(&[]), 4, "another one is in its place");
    // Release 0.4.0 wrote neither a census nor an alarm.
    let metadata = format!("{}/metadata", collection.trim_start_matches("file://"));
    lost.types(&format!(
        "rm -r {metadata}/contents/*/*.census {metadata}/pins"
    ))
    .assert_ok();
    let empty = restore(&[]);
    assert_ends(&empty, 4, "lacks database shop");
    let mut words = empty
        .stderr
        .split_whitespace()
        .skip_while(|word| *word != "--subdir");
    restore(&["--subdir", words.nth(1).expect("a chain")]).assert_ok();
    assert_eq!(new.psql("shop", "SELECT count(*) FROM orders"), "10");
}

#[tokio::test]
async fn a_hole_in_the_log_stops_a_restore_of_the_newest_state() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let mut follower = shop.follow().await;
    let lsn =
        shop.sql("INSERT INTO orders VALUES (1) RETURNING pg_current_wal_insert_lsn() - '0/0'");
    let lsn: u64 = lsn
        .lines()
        .next()
        .and_then(|line| line.parse().ok())
        .expect("a number");
    shop.wait_for_log().await;
    shop.sql("INSERT INTO orders VALUES (2)");
    shop.wait_for_log().await;
    follower.kill();
    let segments = shop.segments();
    let (_, lost) = segments
        .iter()
        .find(|(id, _)| id.end > lsn)
        .expect("a segment");
    std::fs::remove_file(lost).expect("removed");
    let restore = "holdfast restore ./c --to $SERVER/copy";
    assert_ends(&shop.types(restore), 4, "a part of the collected log");
    let accepted = shop.types(&format!("{restore} --accept older-state"));
    assert_ends(&accepted, 0, "a part of the collected log");
}

#[test]
#[ignore = "long"]
fn stray_files_are_ignored_and_a_short_file_is_damage() {
    let shop = ShopServer::new(ORDERS);
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let strays = r#"for d in $(find c -type d); do touch "$d/$(printf 'Icon\r')" "$d/$(printf 'caf\351')"; done"#;
    shop.types(strays).assert_ok();
    shop.types("holdfast restore ./c --to $SERVER/whole")
        .assert_ok();
    shop.types("truncate -s 1000 $(ls -S c/2*/*/*/data/*.hf* | head -n 1)")
        .assert_ok();
    assert_ends(
        &shop.types("holdfast restore ./c --to $SERVER/short"),
        6,
        "damaged",
    );
    let dump = shop.types("echo PGDMP > shop.dump; holdfast restore ./shop.dump --to $SERVER/dump");
    assert_ends(&dump, 4, "pg_restore");
}

#[test]
fn a_file_system_without_hard_links_takes_a_backup() {
    let shop = ShopServer::new("CREATE TABLE orders AS SELECT 1 AS id");
    // Stands in for exFAT, which needs a device and a driver.
    let refusal = "printf '#include <errno.h>\\nint linkat() { errno = EPERM; return -1; }' | cc -w -shared -fPIC -xc - -o links.so";
    shop.types(refusal).assert_ok();
    shop.types("export LD_PRELOAD=$PWD/links.so; holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    shop.types("holdfast verify ./c").assert_ok();
}

#[test]
#[ignore = "long"]
fn an_older_passphrase_restores_the_times_of_its_chain() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let backup = |more: &str| shop.types(&format!("holdfast backup $SERVER/shop INTO ./c {more}"));
    shop.types("echo old > old; echo new > new").assert_ok();
    backup("--passphrase-file old --start-chain").assert_ok();
    shop.sql("INSERT INTO orders VALUES (1)");
    let time = shop.now();
    shop.sql("INSERT INTO orders VALUES (2)");
    backup("--passphrase-file old --append --revision-history").assert_ok();
    backup("--passphrase-file new").assert_ok();
    let restore =
        format!("holdfast restore ./c --to $SERVER/copy --as-of {time} --passphrase-file old");
    shop.types(&restore).assert_ok();
    assert_eq!(shop.server.psql("copy", "SELECT count(*) FROM orders"), "1");
}
