//! An undo finds the transactions of a bug, and the values that a migration has dropped.

use holdfast_tests::{ShopServer, assert_ends, eventually};

use super::undos::Accident;
use crate::undo::accept;

#[test]
fn filters_neither_take_nor_lose_what_good_transactions_did() {
    let shop = ShopServer::new(
        "CREATE TABLE t (id int PRIMARY KEY, v int, note text); INSERT INTO t VALUES (1, 1), (2, 2), (3, 0);
        CREATE TABLE heir (PRIMARY KEY (id)) INHERITS (t)",
    );
    let backup = "holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{backup} --start-chain")).assert_ok();
    let since = shop.now();
    for sql in [
        "UPDATE t SET id = 10, v = v * 100 WHERE id = 1",
        "UPDATE t SET note = 'good' WHERE id = 10",
        "UPDATE t SET id = 20, v = v * 100 WHERE id = 10",
        "UPDATE t SET v = v * 100 WHERE id = 2",
        "DELETE FROM t WHERE id = 3",
    ] {
        shop.sql(sql);
    }
    let until = shop.now();
    shop.types(&format!("{backup} --append --revision-history"))
        .assert_ok();
    let filters = format!("--since {since} --until {until} --table t --where 'v = old.v * 100'");
    accept(
        "public.heir is not undone, but it inherits from public.t",
        |more| {
            shop.types(&format!(
                "holdfast undo ./c --to $SERVER/shop {filters} --yes {more}"
            ))
        },
    );
    assert_eq!(
        shop.sql("SELECT string_agg(t::text, ' ' ORDER BY id) FROM t"),
        "(2,2,) (20,10000,good)"
    );
}

#[test]
#[ignore = "long"]
fn transactions_on_both_sides_of_a_new_full_are_undone_together() {
    let shop = ShopServer::new(
        "CREATE TABLE t (id int PRIMARY KEY, price int, note text); INSERT INTO t VALUES (1, 1), (2, 2)",
    );
    shop.types("echo 'a long passphrase' > key").assert_ok();
    let holdfast = |line: &str| shop.types(&format!("holdfast {line} --passphrase-file key"));
    let since = shop.now();
    let mut numbers = Vec::new();
    for note in ["first", "second"] {
        holdfast("backup $SERVER/shop INTO ./c --start-chain").assert_ok();
        numbers.push(
            shop.sql(
                "BEGIN; UPDATE t SET price = price * 100; SELECT pg_current_xact_id(); COMMIT",
            ),
        );
        shop.sql(&format!(
            "UPDATE t SET note = '{note}'; UPDATE t SET price = 7 WHERE id = 2"
        ));
        holdfast("backup $SERVER/shop INTO ./c --append --revision-history").assert_ok();
    }
    shop.sql("ALTER TABLE t RENAME price TO cost");
    holdfast("backup $SERVER/shop INTO ./c --append --revision-history").assert_ok();
    let renamed = holdfast("changes ./c --column cost --json").json();
    assert_eq!(
        renamed["transactions"].as_array().map(Vec::len),
        Some(2),
        "those of this chain"
    );
    let filters = "--column price --where 'price = old.price * 100' --server $SERVER/shop";
    let listed = holdfast(&format!("changes ./c --since {since} {filters} --json")).json();
    let listed = listed["transactions"]
        .as_array()
        .expect("a list")
        .iter()
        .rev();
    assert_eq!(
        listed
            .map(|transaction| transaction["id"].clone())
            .collect::<Vec<_>>(),
        numbers
    );

    let undo = format!(
        "undo ./c --to $SERVER/shop --transaction {} --yes",
        numbers.join(",")
    );
    assert_ends(
        &holdfast(&format!("{undo} --on-conflict stop")),
        4,
        "other transactions changed it in between",
    );
    accept("undo of 2 transactions", |more| {
        holdfast(&format!("{undo} {more}"))
    });
    assert_eq!(
        shop.sql("SELECT string_agg(t::text, ' ' ORDER BY id) FROM t"),
        "(1,1,second) (2,7,second)"
    );
}

#[tokio::test]
async fn a_bad_migration_of_a_busy_table_is_repaired() {
    let shop = ShopServer::new(
        "CREATE TABLE t (id int PRIMARY KEY, v int, note text); INSERT INTO t SELECT n, 0, n FROM generate_series(1, 4) n",
    );
    let _follower = shop.follow().await;
    let number = shop.sql(
        "BEGIN; ALTER TABLE t ADD w int DEFAULT 5; UPDATE t SET v = -1, w = 6 WHERE id > 2; SELECT pg_current_xact_id(); COMMIT;
        UPDATE t SET v = 2 WHERE id IN (2, 4)",
    );
    shop.types("holdfast point add first ./c").assert_ok();
    let accident = Accident { shop, number };
    accident.undo_despite("--on-conflict skip", "--accept schema:public.t");
    assert_eq!(
        accident.rows("t"),
        "(1,0,1,5) (2,2,2,5) (3,0,3,5) (4,2,4,6)"
    );

    let shop = &accident.shop;
    shop.sql(
        "BEGIN; UPDATE t SET note = 'last' WHERE id = 1; INSERT INTO t VALUES (5, 0, 'new'); ALTER TABLE t DROP note;
        DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (6); COMMIT",
    );
    shop.types("holdfast point add second ./c").assert_ok();
    let undo = |more: &str| {
        shop.types(&format!(
            "holdfast undo ./c --to $SERVER/shop --table t --dropped-column note --yes {more}"
        ))
    };
    let addition = r#"ALTER TABLE public.t ADD COLUMN "note" text;"#;
    assert_ends(&undo(""), 4, addition);
    shop.sql(&format!("{addition} UPDATE t SET note = 'mine' WHERE id = 3; DELETE FROM t WHERE id = 4; INSERT INTO t VALUES (4)"));
    shop.wait_for_log().await;
    accept(
        "1 row of public.t (it was deleted since, and a row with its key",
        undo,
    );
    let notes = shop.sql("SELECT string_agg(format('%s %s', id, note), ', ' ORDER BY id) FROM t");
    assert_eq!(notes, "1 last, 3 mine, 4 , 5 new, 6 ");
}

#[test]
#[ignore = "long"]
fn a_dropped_value_from_before_the_last_write_of_its_row_is_a_conflict() {
    let shop = ShopServer::new(
        "CREATE TABLE t (id int PRIMARY KEY, note text); INSERT INTO t VALUES (1, 'kept'), (2, 'replaced'), (3, NULL)",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c --start-chain")
        .assert_ok();
    shop.sql(
        "DELETE FROM t WHERE id = 2; INSERT INTO t VALUES (2, 'new'); UPDATE t SET note = 'filled' WHERE id = 3;
        ALTER TABLE t DROP note; ALTER TABLE t ADD note text",
    );
    let undo = |way: &str| {
        shop.types(&format!(
            "holdfast undo ./c --to $SERVER/shop --table t --dropped-column note --on-conflict {way} --yes"
        ))
    };
    let read_rows = || shop.sql("SELECT string_agg(t::text, ' ' ORDER BY id) FROM t");
    assert_ends(
        &undo("stop"),
        4,
        "it was written after the backup that has its value",
    );
    accept("2 of the rows in public.t were written after", |more| {
        undo(&format!("skip {more}"))
    });
    assert_eq!(read_rows(), "(1,kept) (2,) (3,)");
    accept("2 of the rows in public.t were written after", |more| {
        undo(&format!("merge {more}"))
    });
    assert_eq!(read_rows(), "(1,kept) (2,replaced) (3,)");
}

/// The first array has a bitmap of nulls, and the NaN has a sign. The log shows neither.
#[test]
#[ignore = "long"]
fn filters_see_through_renamed_labels_and_other_forms_of_a_value() {
    let accident = Accident::stage(
        "CREATE TYPE state AS ENUM ('open', 'done'); CREATE TYPE step AS (s state);
        CREATE TABLE t (id int PRIMARY KEY, s state, nested step, tags int[], ratio float8);
        INSERT INTO t VALUES (1, 'open', '(open)', '{1,NULL}', 'Infinity'); UPDATE t SET tags[2] = 2, ratio = ratio * 0",
        "UPDATE t SET s = 'done'",
    );
    let shop = &accident.shop;
    shop.sql("ALTER TYPE state RENAME VALUE 'done' TO 'closed'; ALTER TYPE state RENAME VALUE 'open' TO 'done'; ALTER TYPE state RENAME TO status");
    let list = |filter: &str| {
        shop.types(&format!(
            "holdfast changes ./c {filter} --server $SERVER/shop --json"
        ))
    };
    let count = |filter: &str| list(filter).json()["transactions"].as_array().map(Vec::len);
    assert_eq!(
        count(r#"--where "s = 'closed' AND old.s = 'done'""#),
        Some(1)
    );
    assert_eq!(count(r#"--where "s = 'done'""#), Some(0));
    assert_eq!(count("--column tags --column ratio --where true"), Some(0));
    let nested = list(r#"--where "(nested).s = 'done'""#).stdout;
    assert!(nested.contains("could not be tested"), "{nested}");
}

#[test]
#[ignore = "long"]
fn a_condition_and_a_key_mean_what_they_mean_in_the_database() {
    let accident = Accident::stage(
        "ALTER DATABASE shop SET timezone = 'America/New_York';
        CREATE TABLE t (due timestamptz PRIMARY KEY, note text)",
        "INSERT INTO t VALUES ('2026-06-01 22:00', 'too old.')",
    );
    let list = |filter: &str| {
        let command = format!("holdfast changes ./c {filter} --server $SERVER/shop --json");
        accident.shop.types(&command).json()
    };
    let count = |filter: &str| list(filter)["transactions"].as_array().map(Vec::len);
    assert_eq!(
        count(r#"--where "due < '2026-06-02' AND note = 'too old.'""#),
        Some(1)
    );
    assert_eq!(count("--where 'old.note IS NULL'"), Some(0));
    let partly = list("--where 'note IS NOT NULL OR price = 0'").to_string();
    assert!(
        partly.contains("only some columns of the condition"),
        "{partly}"
    );
    let row = list("--table t --key 'due=2026-06-01 22:00'").to_string();
    assert!(row.contains("too old."), "{row}");
}

#[tokio::test]
#[ignore = "long"]
async fn a_plain_full_does_not_hide_the_log_and_no_transaction_goes_untested_in_silence() {
    let shop = ShopServer::new(
        "CREATE TABLE t (id int PRIMARY KEY, price int, note text); INSERT INTO t VALUES (1, 1, 'old'), (2, 2, 'old')",
    );
    let _follower = shop.follow().await;
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let since = shop.now();
    shop.sql("UPDATE t SET price = 0, note = 'new' WHERE id = 1");
    shop.types("holdfast point add first ./c").assert_ok();
    shop.sql("ALTER TABLE t DROP note");
    shop.types("holdfast point add second ./c").assert_ok();
    shop.sql("ALTER TABLE t ADD note text, ADD is_gift bool DEFAULT false");
    shop.wait_for_log().await;
    shop.types("holdfast point add third ./c").assert_ok();
    shop.sql("UPDATE t SET price = 0 WHERE id = 2");
    let undo = |more: &str| {
        shop.types(&format!(
            "holdfast undo ./c --to $SERVER/shop --since {since} {more} --yes"
        ))
    };
    let filter = format!("--until {} --where 'price = 0 AND NOT is_gift'", shop.now());
    let untested = eventually("the collection's history has the new column", || async {
        Some(undo(&filter).stderr).filter(|stderr| !stderr.contains("\"is_gift\" does not exist"))
    })
    .await;
    // Unless complete points divide the period, the first update is tested with the value that the column was added
    // with.
    let are_both_undone = shop.sql("SELECT count(*) FROM t WHERE price = id") == "2";
    assert!(
        are_both_undone || untested.contains("it lacked a column that the condition names"),
        "{untested}"
    );
    undo("--table t --dropped-column note").assert_ok();
    assert_eq!(
        shop.sql("SELECT string_agg(note, ' ' ORDER BY id) FROM t"),
        "new old"
    );
}
