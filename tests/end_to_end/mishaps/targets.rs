//! A restore ends whatever state its target is in, and says what differs from the source.

use holdfast_postgres_testing::Options;
use holdfast_tests::{assert_ends, eventually};

use super::back_up;

#[tokio::test]
async fn an_absent_synchronous_standby_is_named_and_not_waited_for() {
    let shop = back_up(Options::default(), "CREATE TABLE orders AS SELECT 1 AS id");
    shop.sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'");
    shop.sql("SELECT pg_reload_conf()");
    eventually("the setting is in force", || async {
        (shop.sql("SHOW synchronous_standby_names") == "absent").then_some(())
    })
    .await;
    let restore = shop.types("holdfast restore ./c --to $SERVER/copy");
    assert_ends(&restore, 0, "no synchronous standby has confirmed");
}

#[test]
fn a_view_that_stays_empty_is_a_problem_without_a_value_in_any_language() {
    let shop = back_up(
        Options::default().locale("de_DE").set("lc_messages", "de_DE"),
        "CREATE TABLE cards (pin text);
         CREATE FUNCTION refuse(text, text) RETURNS int LANGUAGE plpgsql AS 'BEGIN RAISE ''bad %'', $1 USING ERRCODE = $2; END';
         CREATE MATERIALIZED VIEW numbers AS SELECT pin::int FROM cards;
         CREATE MATERIALIZED VIEW zones AS SELECT now() AT TIME ZONE pin FROM cards;
         CREATE MATERIALIZED VIEW types AS SELECT pin::regtype FROM cards;
         CREATE MATERIALIZED VIEW raised AS SELECT refuse(pin, 'P0001') FROM cards;
         CREATE MATERIALIZED VIEW violated AS SELECT refuse(pin, '23514') FROM cards;
         INSERT INTO cards VALUES ('canary')",
    );
    let restore = shop.types("holdfast restore ./c --to $SERVER/copy");
    assert_ends(&restore, 8, "5 problems");
    assert!(!restore.stderr.contains("canary"), "{}", restore.stderr);
}

#[test]
fn foreign_keys_are_validated_without_a_deadlock_and_orphans_are_refused() {
    let shop = back_up(
        Options::default().set("deadlock_timeout", "50ms"),
        "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
         DO $$ BEGIN FOR t IN 1..8 LOOP
             EXECUTE format('CREATE TABLE t%s AS SELECT 1 AS id FROM generate_series(1, 2000)', t);
             FOR k IN 1..12 LOOP
                 EXECUTE format('ALTER TABLE t%s ADD CONSTRAINT %I FOREIGN KEY (id) REFERENCES parent', t, md5(t || '.' || k));
             END LOOP;
         END LOOP; END $$",
    );
    let restore = shop.types("holdfast restore ./c --to $SERVER/copy");
    restore.assert_ok();
    assert!(!shop.server.log().contains("deadlock detected"));

    shop.sql("DROP TABLE t1; TRUNCATE parent CASCADE");
    let restore = "holdfast restore ./c --to $SERVER/shop --table t1";
    assert_ends(&shop.types(restore), 4, "--accept constraints");
    assert_eq!(shop.sql("SELECT to_regclass('t1')"), "");
    let accepted = shop.types(&format!("{restore} --accept constraints"));
    assert_ends(&accepted, 0, "put back NOT VALID");
}
