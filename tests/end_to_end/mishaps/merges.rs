//! A merge finishes the job, or names the rows that it has left.

use holdfast_tests::{ShopServer, assert_ends};

use super::undos::Accident;
use crate::undo::accept;

const USERS: &str = r#"CREATE DOMAIN document AS jsonb;
    CREATE TABLE users (id int PRIMARY KEY, settings document, visits int, updated_at timestamp(6), seen_at timestamptz);
    INSERT INTO users SELECT n, '{"plan": "pro", "old": 1.10, "mail": {"daily": true}}', 10, '2020-01-01', NULL FROM generate_series(1, 4) n"#;

const ACCIDENT: &str = r#"UPDATE users SET settings = jsonb_set(settings - 'old', '{mail,daily}', 'false') || '{"plan": "free", "new": null}',
    visits = 0, updated_at = now() AT TIME ZONE 'Asia/Kolkata', seen_at = now()"#;

/// An ordinary write, with the timestamps of an ORM.
const GOOD: &str = r#"UPDATE users SET settings = jsonb_set(settings, '{mail,weekly}', '1') || '{"theme": "dark"}',
    updated_at = now() AT TIME ZONE 'Asia/Kolkata', seen_at = now() WHERE id <= 2"#;

const MERGED: &str =
    r#"{"old": 1.10, "mail": {"daily": true, "weekly": 1}, "plan": "pro", "theme": "dark"} 10"#;

fn read_user(shop: &ShopServer, id: u32) -> String {
    shop.sql(&format!(
        "SELECT format('%s %s', settings, visits) FROM users WHERE id = {id}"
    ))
}

#[test]
fn jsonb_is_merged_by_key_and_other_later_values_are_named() {
    let accident = Accident::stage(USERS, ACCIDENT);
    let shop = &accident.shop;
    shop.sql(GOOD);
    accident.undo("--on-conflict merge").assert_ok();
    let plan = accident.undo("--on-conflict merge --json").json();
    assert_eq!(plan["conflicts"], serde_json::json!([]), "{plan}");

    shop.sql(
        r#"UPDATE users SET settings = settings || '{"plan": "team"}', visits = visits + 1 WHERE id = 2;
        UPDATE users SET seen_at = seen_at + interval '1 day' WHERE id = 3"#,
    );
    accident
        .undo("--accept conflicts:public.users --sql undo.sql")
        .assert_ok();
    // A script leaves no record, so the rows that it has set back would be conflicts below.
    let trial = "sed 's/^COMMIT;$/SELECT settings FROM users; ROLLBACK;/' undo.sql";
    let script = shop.types(&format!(
        "{trial} | psql -X -v ON_ERROR_STOP=1 $SERVER/shop"
    ));
    assert_ends(&script, 0, "settings.plan, visits");
    assert_ends(&script, 0, MERGED.trim_end_matches(" 10"));
    accident.undo_despite("", "--accept conflicts:public.users");
    assert_eq!(read_user(shop, 1), MERGED);
    assert_eq!(
        read_user(shop, 2),
        MERGED.replace("pro", "team").replace("} 10", "} 1")
    );

    // The rows are still named once the others are repaired, and only the plan has their keys.
    let again = accident.undo("--on-conflict merge --yes");
    assert_ends(
        &again,
        4,
        "later values of seen_at, settings, visits are kept in 2 rows",
    );
    let named: Vec<&str> = again
        .stdout
        .lines()
        .filter(|line| line.contains("id="))
        .collect();
    assert!(
        matches!(named[..], [second, third] if second.contains("id=2") && second.contains("settings.plan, visits") && third.contains("id=3")),
        "{again:?}"
    );
    assert_eq!(read_user(shop, 1), MERGED);
}

#[test]
fn writes_between_pasted_transactions_are_merged_or_named() {
    let shop = ShopServer::new(&format!(
        "{USERS}; CREATE TABLE bugs (number xid8 PRIMARY KEY)"
    ));
    let backup = "holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{backup} --start-chain")).assert_ok();
    let run_bug = |sql: &str| {
        shop.sql(&format!(
            "BEGIN; {sql}; INSERT INTO bugs VALUES (pg_current_xact_id()); COMMIT"
        ))
    };
    run_bug(ACCIDENT);
    shop.sql(GOOD);
    shop.sql("UPDATE users SET visits = visits + 1 WHERE id > 2");
    run_bug(&format!(
        "{ACCIDENT} WHERE id < 4; DELETE FROM users WHERE id = 4"
    ));
    shop.types(&format!("{backup} --append --revision-history"))
        .assert_ok();

    let undo = |list: &str, more: &str| {
        shop.types(&format!(
            "holdfast undo ./c --to $SERVER/shop --yes --transaction \"{list}\" {more}"
        ))
    };
    assert_ends(&undo(" , ", ""), 2, "the list names no transaction");
    let pasted = "$(psql -X $SERVER/shop -c 'TABLE bugs')";
    let undone = accept("later values of visits are kept in 2 rows", |more| {
        undo(pasted, more)
    });
    let named = undone
        .stdout
        .lines()
        .filter(|line| line.contains("written again"));
    let keys: Vec<&str> = named
        .filter_map(|line| line.split_whitespace().nth(1))
        .collect();
    assert_eq!(keys, ["id=3", "id=4"], "{undone:?}");
    assert_eq!([read_user(&shop, 1), read_user(&shop, 2)], [MERGED; 2]);
}

#[test]
#[ignore = "long"]
fn all_rows_that_a_merge_has_left_can_be_listed() {
    let accident = Accident::stage(
        "CREATE TABLE a (id int PRIMARY KEY, n int); INSERT INTO a SELECT generate_series(1, 16000), 5;
        CREATE TABLE b (LIKE a INCLUDING ALL); INSERT INTO b TABLE a",
        "UPDATE a SET n = 0; UPDATE b SET n = 0",
    );
    accident
        .shop
        .sql("UPDATE a SET n = n + 1; UPDATE b SET n = n + 1 WHERE id > 1");
    assert_ends(
        &accident.undo("--on-conflict merge --yes"),
        4,
        "30999 more conflicts are not listed",
    );
    let plan = accident
        .undo("--on-conflict merge --all-conflicts --json")
        .json();
    let conflicts = plan["conflicts"].as_array().expect("a list");
    assert_eq!(conflicts.len(), 31_999);
    assert_eq!(conflicts[31_998]["key"], "id=16000");
}
