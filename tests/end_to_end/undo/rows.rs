//! What an undo does with cascades, conflicts, truncations, triggers and odd values.

use super::{SHOP, assert_refused};
use crate::exactness::follow_scene::Scene;

const BOTH: [&str; 2] = ["customers", "sales"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_accident_is_undone_and_an_undo_is_a_transaction_like_any_other() {
    let scene = Scene::new(SHOP).await;
    let good = "UPDATE sales SET state = 'paid' WHERE customer = 15; INSERT INTO customers (id, name) VALUES (77, 'new')";
    let expected = scene.psql(&format!(
        "BEGIN; {good}; {} ROLLBACK",
        super::select_all(&BOTH)
    ));
    let accident = scene.commit("DELETE FROM customers WHERE id <= 10").await;
    scene.run(good).await;
    let damaged = scene.rows(&BOTH);
    let plan = scene.undo(&accident, &[]);
    plan.assert_ok();
    assert!(plan.stderr.contains("add --yes"), "{}", plan.stderr);
    assert_eq!(scene.rows(&BOTH), damaged);
    for _ in 0..2 {
        scene.undo(&accident, &["--yes"]).assert_ok();
        assert_eq!(scene.rows(&BOTH), expected);
    }
    scene.run("").await;
    let undo = scene
        .list(&["--kind", "insert", "--min-rows", "100"])
        .remove(0);
    scene
        .undo(undo["id"].as_str().expect("a number"), &["--yes"])
        .assert_ok();
    assert_eq!(scene.rows(&BOTH), damaged);
    let audit = scene.followed.world.cluster.command(&["audit"]);
    assert!(
        audit.stdout.contains("SubmitUndo"),
        "{}{}",
        audit.stdout,
        audit.stderr
    );

    // The sequence starts anew, and must not hand out the keys that come back.
    let truncation = scene.commit("TRUNCATE sales RESTART IDENTITY").await;
    scene.undo(&truncation, &["--yes"]).assert_ok();
    assert_eq!(scene.rows(&BOTH), damaged);
    assert_eq!(
        scene.psql("SELECT nextval('sales_id_seq') > max(id) FROM sales"),
        "t"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_undo_keeps_later_writes_that_look_like_the_accident() {
    let scene = Scene::new(SHOP).await;
    let accident = "UPDATE sales SET state = 'void' WHERE id <= 2; DELETE FROM sales WHERE id = 3";
    let accident = scene.commit(accident).await;
    let other = scene
        .commit("UPDATE sales SET state = 'void' WHERE id = 4")
        .await;
    let both = format!("{accident},{other}");
    scene.undo(&both, &["--yes"]).assert_ok();
    scene.run("UPDATE sales SET state = 'void', total = 7 WHERE id = 1; DELETE FROM sales WHERE id = 3").await;
    let expected = scene.rows(&BOTH);
    for chosen in [&accident, &both] {
        let plan = scene.undo(chosen, &["--on-conflict", "merge"]).stdout;
        assert!(plan.contains("got the same value again"), "{plan}");
        assert!(plan.contains("it was deleted since"), "{plan}");
        let merged = scene.undo(chosen, &["--on-conflict", "merge", "--yes"]);
        assert_eq!(merged.code, 8, "{}", merged.stderr);
        assert_eq!(scene.rows(&BOTH), expected);
    }
    scene
        .undo(&accident, &["--on-conflict", "overwrite", "--yes"])
        .assert_ok();
    assert_eq!(
        scene.psql("SELECT count(*) FROM sales WHERE state = 'new'"),
        "200"
    );

    // A value that an undo has brought back is still the accident's.
    let first = scene
        .commit("UPDATE sales SET state = 'a' WHERE id = 9; DELETE FROM sales WHERE id = 10")
        .await;
    let second = "UPDATE sales SET state = 'b' WHERE id = 9; INSERT INTO sales (id) OVERRIDING SYSTEM VALUE VALUES (10)";
    for chosen in [scene.commit(second).await, first] {
        scene.undo(&chosen, &["--yes"]).assert_ok();
        scene.run("").await;
    }
    assert_eq!(
        scene.psql("SELECT count(*) FROM sales WHERE state = 'new'"),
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
        let accident = scene.commit(accident).await;
        scene.undo(&accident, &["--yes"]).assert_ok();
        scene.run(meant).await;
        assert_refused(&scene.undo(&accident, &["--yes"]), "conflict");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_is_noticed_in_a_table_without_a_key() {
    let tables = "CREATE TABLE visits AS SELECT n, 'a' AS page FROM generate_series(1, 3) n";
    let scene = Scene::with(tables, &[("point_budget", "100%")]).await;
    let commit_alone = async |sql| {
        scene.run_to_point("").await;
        let number = scene.commit(sql).await;
        scene.run_to_point("").await;
        number
    };
    let deletion = "DELETE FROM visits WHERE n = 1";
    let accident = commit_alone(deletion).await;
    scene.undo(&accident, &["--yes"]).assert_ok();
    scene.run(deletion).await;
    assert_refused(&scene.undo(&accident, &["--yes"]), "conflict");

    // Later updates are undone first. That brings back the rows of the earlier one, and is no repair.
    let update = "UPDATE visits SET page = 'b'";
    let first = commit_alone(update).await;
    let second = commit_alone("UPDATE visits SET page = 'c'").await;
    scene.undo(&second, &["--yes"]).assert_ok();
    scene.run("").await;
    scene.undo(&first, &[]).assert_ok();
    scene.run("UPDATE visits SET page = 'a'").await;
    scene.run(update).await;
    assert_refused(&scene.undo(&first, &["--yes"]), "conflict");
    scene
        .undo(&first, &["--yes", "--on-conflict", "overwrite"])
        .assert_ok();
    assert_eq!(scene.rows(&["visits"]), "(2,a)\n(3,a)");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_conflict_stops_everything_unless_it_is_skipped_or_overwritten() {
    let scene = Scene::new(SHOP).await;
    let sales = || {
        scene.psql("SELECT string_agg(concat_ws(' ', state, total, twice), ', ' ORDER BY id) FROM sales WHERE id <= 4")
    };
    let accident = scene.commit("UPDATE sales SET total = 0").await;
    scene.run("UPDATE sales SET total = 9 WHERE id = 1; UPDATE sales SET state = 'paid' WHERE id = 2; DELETE FROM sales WHERE id = 3").await;
    let stopped = scene.undo(&accident, &["--yes"]);
    assert_refused(&stopped, "conflicts stop the undo");
    for reason in [
        "id=1  it was changed again",
        "id=2  other columns were changed since",
        "id=3  it was deleted since",
    ] {
        assert!(stopped.stdout.contains(reason), "{}", stopped.stdout);
    }
    assert_eq!(sales(), "new 9 18, paid 0 0, new 0 0");
    assert_refused(
        &scene.undo(&accident, &["--yes", "--on-conflict", "skip"]),
        "succeeded with 3 problems",
    );
    assert_eq!(sales(), "new 9 18, paid 0 0, new 4 8");
    scene
        .undo(&accident, &["--yes", "--on-conflict", "overwrite"])
        .assert_ok();
    assert_eq!(sales(), "new 1 2, paid 2 4, new 3 6, new 4 8");

    // The sales of a customer must not go to the one who has got the key, or come back without theirs.
    let accident = scene
        .commit("DELETE FROM customers WHERE id IN (1, 2, 3)")
        .await;
    scene
        .run("INSERT INTO customers VALUES (1, 'other', NULL), (99, 'other', '2@example.org')")
        .await;
    let skipped = scene.undo(&accident, &["--yes", "--on-conflict", "skip"]);
    assert_eq!(skipped.code, 8, "{}", skipped.stderr);
    for reason in [
        "another row has its key",
        "its value in index customers_email_key",
        "its parent in public.customers is gone",
    ] {
        assert!(skipped.stdout.contains(reason), "{}", skipped.stdout);
    }
    assert_eq!(
        scene.psql("SELECT customer, count(*) FROM sales WHERE customer <= 3 GROUP BY 1"),
        "3|10"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn triggers_fire_only_on_request_and_missing_rights_are_named() {
    let audit = "CREATE TABLE trail (id serial PRIMARY KEY, what text);
        CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO trail (what) VALUES (TG_OP); RETURN NULL; END $$;
        CREATE TRIGGER keep AFTER INSERT OR DELETE ON customers FOR EACH ROW EXECUTE FUNCTION keep();
        CREATE ROLE clerk LOGIN; GRANT SELECT ON ALL TABLES IN SCHEMA public TO clerk";
    let scene = Scene::new(&format!("{SHOP}; {audit}")).await;
    let before = scene.rows(&BOTH);
    let accident = scene.commit("DELETE FROM customers WHERE id = 1").await;
    let as_clerk = scene.undo(
        &accident,
        &[
            "--yes",
            "--member",
            "m0",
            "--to",
            &scene.server.dsn_as("clerk", &scene.database),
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
    scene.undo(&accident, &["--yes"]).assert_ok();
    assert_eq!(
        (scene.rows(&BOTH), scene.rows(&["trail"])),
        (before.clone(), String::new())
    );

    let accident = scene.commit("DELETE FROM customers WHERE id = 2").await;
    scene
        .undo(
            &accident,
            &["--yes", "--fire-triggers", "--exclude-table", "trail"],
        )
        .assert_ok();
    assert_eq!(scene.rows(&BOTH), before);
    assert_eq!(
        scene.psql("SELECT what FROM trail ORDER BY id"),
        "DELETE\nINSERT"
    );

    let guard = "CREATE OR REPLACE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        RAISE insufficient_privilege USING MESSAGE = NEW.email, DETAIL = NEW::text; END $$";
    let accident = scene.commit("DELETE FROM customers WHERE id = 3").await;
    scene.run(guard).await;
    let refused = scene.undo(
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn odd_names_and_values_stay_text_in_a_script_and_on_a_terminal() {
    let table = "\"it's \"\"$undo$\"\"\n\\! touch; -- \u{1b}[2J\"";
    let schema = format!(
        r#"CREATE TYPE mood AS ENUM ('it''s', 'ok');
        CREATE TABLE {table} ("k;'" text PRIMARY KEY, "%s :x" text, t json, b bytea, f float8, m mood[], p point);
        INSERT INTO {table} VALUES (E'\'); DROP TABLE victims; --', E'\e]0;x\a\n\\.\n\\q :x $undo$ é', '{{"a":  1}}', '\x00ff', 0.1 + 0.2::float8, '{{ok,NULL}}', '(1,2)'),
            ('', NULL, 'null', '', 'NaN', '{{}}', NULL)"#
    );
    let scene = Scene::new(&schema).await;
    let before = scene.rows(&[table]);
    let accident = format!(
        "DELETE FROM {table} WHERE \"k;'\" <> ''; UPDATE {table} SET f = 1, t = '[]'; INSERT INTO {table} VALUES ('new')"
    );
    let accident = scene.commit(&accident).await;
    let script = scene.undo(&accident, &["--sql", "-"]);
    script.assert_ok();
    let row = scene.holdfast(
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
        scene.holdfast("changes", &[]).stdout,
    ]
    .concat();
    assert!(!shown.contains(['\u{1b}', '\u{7}']), "{shown:?}");

    // The script checks the rows when it runs.
    scene.psql(&format!("UPDATE {table} SET f = 2 WHERE f = 1"));
    let refusal = scene
        .server
        .try_psql(&scene.database, &script.stdout)
        .expect_err("a conflict");
    assert!(
        refusal.contains("conflicts have stopped the undo"),
        "{refusal}"
    );
    scene.psql(&format!("UPDATE {table} SET f = 1 WHERE f = 2"));
    for _ in 0..2 {
        scene.psql(&script.stdout);
        assert_eq!(scene.rows(&[table, "victims"]), before);
    }
}
