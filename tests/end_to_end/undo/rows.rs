//! What an undo does with cascades, conflicts, truncations, triggers and odd values.

use super::{SHOP, assert_refused};
use crate::exactness::followed_database::FollowedDatabase;

const BOTH: [&str; 2] = ["customers", "sales"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_accident_is_undone_and_an_undo_is_a_transaction_like_any_other() {
    let shop = FollowedDatabase::new(SHOP).await;
    let good = "UPDATE sales SET state = 'paid' WHERE customer = 15; INSERT INTO customers (id, name) VALUES (77, 'new')";
    let expected = shop.psql(&format!(
        "BEGIN; {good}; {} ROLLBACK",
        super::select_all(&BOTH)
    ));
    let accident = shop.commit("DELETE FROM customers WHERE id <= 10").await;
    shop.run(good).await;
    let damaged = shop.rows(&BOTH);
    let plan = shop.undo(&accident, &[]);
    plan.assert_ok();
    assert!(plan.stderr.contains("add --yes"), "{}", plan.stderr);
    assert_eq!(shop.rows(&BOTH), damaged);
    for _ in 0..2 {
        shop.undo(&accident, &["--yes"]).assert_ok();
        assert_eq!(shop.rows(&BOTH), expected);
    }
    shop.run("").await;
    let undo = shop
        .list(&["--kind", "insert", "--min-rows", "100"])
        .remove(0);
    shop.undo(undo["id"].as_str().expect("a number"), &["--yes"])
        .assert_ok();
    assert_eq!(shop.rows(&BOTH), damaged);
    let audit = shop.followed.system.cluster.command(&["audit"]);
    assert!(
        audit.stdout.contains("SubmitUndo"),
        "{}{}",
        audit.stdout,
        audit.stderr
    );

    // The sequence starts anew, and must not hand out the keys that come back.
    let truncation = shop.commit("TRUNCATE sales RESTART IDENTITY").await;
    shop.undo(&truncation, &["--yes"]).assert_ok();
    assert_eq!(shop.rows(&BOTH), damaged);
    assert_eq!(
        shop.psql("SELECT nextval('sales_id_seq') > max(id) FROM sales"),
        "t"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_stops_everything_unless_it_is_skipped_or_overwritten() {
    let shop = FollowedDatabase::new(SHOP).await;
    let sales = || {
        shop.psql("SELECT string_agg(concat_ws(' ', state, total, twice), ', ' ORDER BY id) FROM sales WHERE id <= 4")
    };
    let accident = shop.commit("UPDATE sales SET total = 0").await;
    shop.run("UPDATE sales SET total = 9 WHERE id = 1; UPDATE sales SET state = 'paid' WHERE id = 2; DELETE FROM sales WHERE id = 3").await;
    assert_refused(
        &shop.undo(&accident, &["--yes"]),
        "--accept conflicts:public.sales",
    );
    let stopped = shop.undo(&accident, &["--yes", "--on-conflict", "stop"]);
    assert_refused(&stopped, "conflicts stop the undo");
    for reason in [
        "id=1  it was changed again",
        "id=2  other columns were changed since",
        "id=3  it was deleted since",
    ] {
        assert!(stopped.stdout.contains(reason), "{}", stopped.stdout);
    }
    assert_eq!(sales(), "new 9 18, paid 0 0, new 0 0");
    shop.undo(&accident, &["--yes", "--on-conflict", "skip"])
        .assert_ok();
    assert_eq!(sales(), "new 9 18, paid 0 0, new 4 8");
    shop.undo(&accident, &["--yes", "--on-conflict", "overwrite"])
        .assert_ok();
    assert_eq!(sales(), "new 1 2, paid 2 4, new 3 6, new 4 8");

    // The sales of a customer must not go to the one who has got the key, or come back without theirs.
    let accident = shop
        .commit("DELETE FROM customers WHERE id IN (1, 2, 3)")
        .await;
    shop.run("INSERT INTO customers VALUES (1, 'other', NULL), (99, 'other', '2@example.org')")
        .await;
    let skipped = shop.undo(&accident, &["--yes", "--on-conflict", "skip"]);
    skipped.assert_ok();
    for reason in [
        "another row has its key",
        "its value in index customers_email_key",
        "its parent in public.customers is gone",
    ] {
        assert!(skipped.stdout.contains(reason), "{}", skipped.stdout);
    }
    assert_eq!(
        shop.psql("SELECT customer, count(*) FROM sales WHERE customer <= 3 GROUP BY 1"),
        "3|10"
    );
}

const ODD_TABLE: &str = "\"it's \"\"$undo$\"\"\n\\! touch; -- \u{1b}[2J\"";

fn create_odd_table() -> String {
    format!(
        r#"CREATE TYPE mood AS ENUM ('it''s', 'ok');
        CREATE TABLE {ODD_TABLE} ("k;'" text PRIMARY KEY, "%s :x" text, t json, b bytea, f float8, m mood[], p point);
        INSERT INTO {ODD_TABLE} VALUES (E'\'); DROP TABLE victims; --', E'\e]0;x\a\n\\.\n\\q :x $undo$ é', '{{"a":  1}}', '\x00ff', 0.1 + 0.2::float8, '{{ok,NULL}}', '(1,2)'),
            ('', NULL, 'null', '', 'NaN', '{{}}', NULL)"#
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_values_and_later_writes_survive_an_undo() {
    let shop = FollowedDatabase::new(&format!("{SHOP}; {}", create_odd_table())).await;
    odd_names_and_values_stay_text_in_a_script_and_on_a_terminal(&shop).await;
    a_repeated_undo_keeps_later_writes_that_look_like_the_accident(&shop).await;
}

async fn odd_names_and_values_stay_text_in_a_script_and_on_a_terminal(shop: &FollowedDatabase) {
    let table = ODD_TABLE;
    let before = shop.rows(&[table]);
    let accident = format!(
        "DELETE FROM {table} WHERE \"k;'\" <> ''; UPDATE {table} SET f = 1, t = '[]'; INSERT INTO {table} VALUES ('new')"
    );
    let accident = shop.commit(&accident).await;
    let script = shop.undo(&accident, &["--sql", "-"]);
    script.assert_ok();
    let row = shop.holdfast(
        "changes",
        &["--table", "it*", "--key", "k;'='); DROP TABLE victims; --"],
    );
    assert!(
        row.stdout.contains("0.30000000000000004") && row.stdout.contains("{ok,NULL}"),
        "{}{}",
        row.stdout,
        row.stderr
    );
    let shown = [
        script.stderr,
        row.stdout,
        shop.holdfast("changes", &[]).stdout,
    ]
    .concat();
    assert!(!shown.contains(['\u{1b}', '\u{7}']), "{shown:?}");

    // The script checks the rows when it runs.
    shop.psql(&format!("UPDATE {table} SET f = 2 WHERE f = 1"));
    let refusal = shop
        .server
        .try_psql(&shop.database, &script.stdout)
        .expect_err("a conflict");
    assert!(
        refusal.contains("conflicts have stopped the undo"),
        "{refusal}"
    );
    shop.psql(&format!("UPDATE {table} SET f = 1 WHERE f = 2"));
    for _ in 0..2 {
        shop.psql(&script.stdout);
        assert_eq!(shop.rows(&[table, "victims"]), before);
    }
}

async fn a_repeated_undo_keeps_later_writes_that_look_like_the_accident(shop: &FollowedDatabase) {
    let accident = "UPDATE sales SET state = 'void' WHERE id <= 2; DELETE FROM sales WHERE id = 3";
    let accident = shop.commit(accident).await;
    let other = shop
        .commit("UPDATE sales SET state = 'void' WHERE id = 4")
        .await;
    let both = format!("{accident},{other}");
    shop.undo(&both, &["--yes"]).assert_ok();
    shop.run(
        "UPDATE sales SET state = 'void', total = 7 WHERE id = 1; DELETE FROM sales WHERE id = 3",
    )
    .await;
    let expected = shop.rows(&BOTH);
    for chosen in [&accident, &both] {
        let plan = shop.undo(chosen, &["--on-conflict", "merge"]).stdout;
        assert!(plan.contains("got the same value again"), "{plan}");
        assert!(plan.contains("it was deleted since"), "{plan}");
        shop.undo_despite(chosen, "--accept conflicts:public.sales");
        assert_eq!(shop.rows(&BOTH), expected);
    }
    shop.undo(&accident, &["--on-conflict", "overwrite", "--yes"])
        .assert_ok();
    assert_eq!(
        shop.psql("SELECT count(*) FROM sales WHERE state = 'new'"),
        "200"
    );

    // A value that an undo has brought back is still the accident's.
    let first = shop
        .commit("UPDATE sales SET state = 'a' WHERE id = 9; DELETE FROM sales WHERE id = 10")
        .await;
    let second = "UPDATE sales SET state = 'b' WHERE id = 9; INSERT INTO sales (id) OVERRIDING SYSTEM VALUE VALUES (10)";
    for chosen in [shop.commit(second).await, first] {
        shop.undo(&chosen, &["--yes"]).assert_ok();
        shop.run("").await;
    }
    assert_eq!(
        shop.psql("SELECT count(*) FROM sales WHERE state = 'new'"),
        "200"
    );

    let repeated = [
        (
            "INSERT INTO customers VALUES (77, 'n')",
            "INSERT INTO customers VALUES (77, 'n')",
        ),
        ("DELETE FROM sales WHERE id = 8", "TRUNCATE sales"),
    ];
    for (accident, meant) in repeated {
        let accident = shop.commit(accident).await;
        shop.undo(&accident, &["--yes"]).assert_ok();
        shop.run(meant).await;
        assert_refused(&shop.undo(&accident, &["--yes"]), "conflict");
    }
}

const VISITS: &str = "CREATE TABLE visits AS SELECT n, 'a' AS page FROM generate_series(1, 3) n";

const AUDIT: &str = "CREATE TABLE trail (id serial PRIMARY KEY, what text);
    CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO trail (what) VALUES (TG_OP); RETURN NULL; END $$;
    CREATE TRIGGER keep AFTER INSERT OR DELETE ON customers FOR EACH ROW EXECUTE FUNCTION keep();
    CREATE ROLE clerk LOGIN; GRANT SELECT ON ALL TABLES IN SCHEMA public TO clerk";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_heeds_earlier_repairs_triggers_and_rights() {
    let tables = [VISITS, SHOP, AUDIT].join("; ");
    let shop = FollowedDatabase::with(&tables, &[("point_budget", "100%")]).await;
    a_repair_is_noticed_in_a_table_without_a_key(&shop).await;
    triggers_fire_only_on_request_and_missing_rights_are_named(&shop).await;
}

async fn a_repair_is_noticed_in_a_table_without_a_key(shop: &FollowedDatabase) {
    let commit_alone = async |sql| {
        shop.run_to_point("").await;
        let number = shop.commit(sql).await;
        shop.run_to_point("").await;
        number
    };
    let deletion = "DELETE FROM visits WHERE n = 1";
    let accident = commit_alone(deletion).await;
    shop.undo(&accident, &["--yes"]).assert_ok();
    shop.run(deletion).await;
    assert_refused(&shop.undo(&accident, &["--yes"]), "conflict");

    // Later updates are undone first. That brings back the rows of the earlier one, and is no repair.
    let update = "UPDATE visits SET page = 'b'";
    let first = commit_alone(update).await;
    let second = commit_alone("UPDATE visits SET page = 'c'").await;
    shop.undo(&second, &["--yes"]).assert_ok();
    shop.run("").await;
    shop.undo(&first, &[]).assert_ok();
    shop.run("UPDATE visits SET page = 'a'").await;
    shop.run(update).await;
    assert_refused(&shop.undo(&first, &["--yes"]), "conflict");
    shop.undo(&first, &["--yes", "--on-conflict", "overwrite"])
        .assert_ok();
    assert_eq!(shop.rows(&["visits"]), "(2,a)\n(3,a)");
}

async fn triggers_fire_only_on_request_and_missing_rights_are_named(shop: &FollowedDatabase) {
    let before = shop.rows(&BOTH);
    let accident = shop.commit("DELETE FROM customers WHERE id = 1").await;
    let as_clerk = shop.undo(
        &accident,
        &[
            "--yes",
            "--member",
            "m0",
            "--to",
            &shop.server.dsn_as("clerk", &shop.database),
        ],
    );
    assert_refused(
        &as_clerk,
        "role clerk lacks INSERT, UPDATE on public.customers",
    );
    assert!(
        as_clerk
            .stdout
            .contains("may not keep triggers from firing"),
        "{}",
        as_clerk.stdout
    );
    shop.undo(&accident, &["--yes"]).assert_ok();
    assert_eq!(
        (shop.rows(&BOTH), shop.rows(&["trail"])),
        (before.clone(), String::new())
    );

    let accident = shop.commit("DELETE FROM customers WHERE id = 2").await;
    shop.undo(
        &accident,
        &["--yes", "--fire-triggers", "--exclude-table", "trail"],
    )
    .assert_ok();
    assert_eq!(shop.rows(&BOTH), before);
    assert_eq!(
        shop.psql("SELECT what FROM trail ORDER BY id"),
        "DELETE\nINSERT"
    );

    let guard = "CREATE OR REPLACE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        RAISE insufficient_privilege USING MESSAGE = NEW.email, DETAIL = NEW::text; END $$";
    let accident = shop.commit("DELETE FROM customers WHERE id = 3").await;
    shop.run(guard).await;
    let refused = shop.undo(
        &accident,
        &["--yes", "--fire-triggers", "--exclude-table", "trail"],
    );
    assert_refused(&refused, "a function raised an error");
    assert!(
        !refused.stderr.contains("@example.org"),
        "{}",
        refused.stderr
    );
}
