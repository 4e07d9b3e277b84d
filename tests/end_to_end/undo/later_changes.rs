//! The stored rows no longer fit the database, or what is around their table. The undo repairs that, or stops.

use holdfast_tests::{Output, assert_ends};

use crate::exactness::followed_database::FollowedDatabase;

const TABLES: &str = "
CREATE TABLE seeded (id serial PRIMARY KEY);
CREATE SEQUENCE shared_ids;
CREATE TABLE shared (id int PRIMARY KEY DEFAULT nextval('shared_ids'));
INSERT INTO seeded SELECT FROM generate_series(1, 40);
DELETE FROM seeded WHERE id > 30;
INSERT INTO shared SELECT FROM generate_series(1, 30);
CREATE TABLE guests (id serial PRIMARY KEY);
INSERT INTO guests VALUES (2147483647);
CREATE SEQUENCE entity_ids;
CREATE TABLE entities (id int PRIMARY KEY, body oid);
INSERT INTO entities SELECT nextval('entity_ids'), lo_from_bytea(0, 'body') FROM generate_series(1, 3);
CREATE MATERIALIZED VIEW entity_count AS SELECT count(*) FROM entities;

CREATE TABLE posts (id int PRIMARY KEY, comments int);
CREATE TABLE comments (id int PRIMARY KEY, post int REFERENCES posts);
CREATE TABLE stock (id int PRIMARY KEY, amount int);
CREATE TABLE likes (id int PRIMARY KEY, amount int, title text);
CREATE TABLE tickets (id int PRIMARY KEY, state text);
CREATE TABLE profiles (id int PRIMARY KEY, counts jsonb);
INSERT INTO profiles VALUES (1, '{\"posts\": 1}');
INSERT INTO likes VALUES (1, 10);
INSERT INTO tickets VALUES (1, 'new');
INSERT INTO posts VALUES (1, 1);
INSERT INTO comments VALUES (1, 1);
INSERT INTO stock SELECT n, 1 FROM generate_series(1, 5) n;

CREATE TABLE payments (id int PRIMARY KEY, amount int);
INSERT INTO payments SELECT n, n FROM generate_series(1, 30) n;
CREATE TABLE same_type (LIKE payments INCLUDING ALL);
CREATE TABLE widened (LIKE payments INCLUDING ALL);
CREATE TABLE filled (LIKE payments INCLUDING ALL);
CREATE TABLE split (LIKE payments INCLUDING ALL);
INSERT INTO same_type TABLE payments;
INSERT INTO widened TABLE payments;
INSERT INTO filled TABLE payments;
INSERT INTO split TABLE payments;
CREATE TABLE derived (LIKE payments INCLUDING ALL);
CREATE TABLE converted (LIKE payments INCLUDING ALL);
INSERT INTO derived TABLE payments;
INSERT INTO converted TABLE payments;
CREATE TABLE by_hand (LIKE payments INCLUDING ALL);
INSERT INTO by_hand TABLE payments;
CREATE TABLE repriced (LIKE payments INCLUDING ALL);
INSERT INTO repriced TABLE payments;
CREATE TABLE copied (LIKE payments INCLUDING ALL);
INSERT INTO copied SELECT n, n FROM generate_series(1, 300) n;
CREATE TABLE twice (LIKE payments INCLUDING ALL);
INSERT INTO twice TABLE payments;
CREATE TABLE invoices (id int PRIMARY KEY, total numeric, state text, email text, views int);
INSERT INTO invoices SELECT n, n, (ARRAY['new', 'open', 'paid'])[n % 3 + 1], 'U' || n, n FROM generate_series(1, 300) n;
CREATE TABLE teams (id int PRIMARY KEY);
CREATE TABLE tasks (id int PRIMARY KEY, team int REFERENCES teams, priority int);
CREATE TABLE plans (LIKE payments INCLUDING ALL);
CREATE TABLE spoilt (LIKE payments INCLUDING ALL);
INSERT INTO teams VALUES (1);
INSERT INTO tasks SELECT n, 1, n % 2 FROM generate_series(1, 60) n;
INSERT INTO plans SELECT * FROM payments LIMIT 4;
INSERT INTO spoilt TABLE payments;
CREATE TABLE zeroed (LIKE payments INCLUDING ALL);
INSERT INTO zeroed TABLE payments;
CREATE TABLE schema_migrations (version text PRIMARY KEY);
CREATE TABLE amounts (LIKE payments INCLUDING ALL);

CREATE TABLE ddl_log (id serial PRIMARY KEY, query text);
CREATE FUNCTION log_ddl() RETURNS event_trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO public.ddl_log (query) VALUES (current_query()); END'";

impl FollowedDatabase {
    fn merge(&self, transaction: &str) -> Output {
        self.undo(transaction, &["--yes"])
    }

    fn undo_or_stop(&self, transaction: &str) -> Output {
        self.undo(transaction, &["--yes", "--on-conflict", "stop"])
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_repairs_or_names_what_has_changed_around_its_rows() {
    let shop = FollowedDatabase::new(TABLES).await;
    shop.run_to_point("").await;
    an_old_value_that_the_application_wrote_is_a_conflict(&shop).await;
    a_repeated_undo_and_an_old_script_keep_the_newest_writes(&shop).await;
    sequences_move_past_the_rows_or_are_named(&shop).await;
    a_later_migration_is_a_shortfall_unless_it_kept_the_values(&shop).await;
    a_conversion_is_a_shortfall_however_it_was_run(&shop).await;
    what_a_deploy_has_written_is_in_doubt(&shop).await;
}

async fn an_old_value_that_the_application_wrote_is_a_conflict(shop: &FollowedDatabase) {
    let deletion = shop
        .commit("DELETE FROM comments; UPDATE posts SET comments = 0")
        .await;
    let sellout = shop.commit("UPDATE stock SET amount = 0").await;
    shop.commit("INSERT INTO comments VALUES (2, 1); UPDATE posts SET comments = comments + 1")
        .await;
    shop.commit("UPDATE stock SET amount = amount + 1 WHERE id = 1")
        .await;
    let dislike = shop.commit("UPDATE likes SET amount = amount - 1").await;
    let closing = shop.commit("UPDATE tickets SET state = 'closed'").await;
    shop.commit("UPDATE tickets SET state = 'open'").await;
    shop.commit("UPDATE tickets SET state = 'closed'").await;
    // The collection may not have this write yet.
    shop.psql("UPDATE likes SET amount = amount + 1");
    let why = "it was written since, and has its old value again";
    for accident in [&dislike, &deletion, &sellout] {
        assert_ends(&shop.undo_or_stop(accident), 4, why);
    }
    assert_ends(
        &shop.undo(&closing, &["--yes"]),
        4,
        "got the same value again",
    );
    shop.undo_despite(&deletion, "later values of comments are kept in 1 row");
    assert_eq!(shop.psql("SELECT count(*) FROM comments"), "2");

    let reset = shop
        .commit(r#"UPDATE profiles SET counts = '{"posts": 0}'"#)
        .await;
    shop.commit(r#"UPDATE profiles SET counts = '{"posts": 1, "likes": 1}'"#)
        .await;
    assert_ends(&shop.merge(&reset), 4, "later values of counts are kept");

    // The rows that an undo has set back are no conflict for the next one.
    shop.undo(&sellout, &["--yes", "--on-conflict", "overwrite"])
        .assert_ok();
    shop.run("").await;
    assert_ends(&shop.undo(&sellout, &["--yes"]), 0, "nothing to undo");
    let spoiling = shop.commit("UPDATE likes SET amount = 0").await;
    shop.merge(&spoiling).assert_ok();
    shop.run("UPDATE likes SET title = 'written since'").await;
    assert_ends(&shop.undo(&spoiling, &["--yes"]), 0, "nothing to undo");
    // That undo has written the old value of another accident too, which explains nothing.
    assert_ends(&shop.undo_or_stop(&dislike), 4, why);
}

async fn a_repeated_undo_and_an_old_script_keep_the_newest_writes(shop: &FollowedDatabase) {
    let accident = "DELETE FROM twice WHERE id <= 2; UPDATE twice SET amount = 0 WHERE id <= 4";
    let accident = shop.commit(accident).await;
    let script = shop.undo(
        &accident,
        &["--accept", "conflicts:public.twice", "--sql", "-"],
    );
    let assert_refused = |before: &str, reason: &str| {
        let sql = format!(
            "BEGIN; {before}; {}",
            script.stdout.replace(" ISOLATION LEVEL READ COMMITTED", "")
        );
        let refusal = shop.server.try_psql(&shop.database, &sql);
        assert!(
            refusal.as_ref().is_err_and(|text| text.contains(reason)),
            "{refusal:?}"
        );
    };
    assert_refused("ALTER TABLE twice ADD cents int", "was altered since");
    assert_refused(
        "ALTER TABLE twice ALTER amount TYPE int USING amount * 100",
        "was altered since",
    );

    assert_refused(
        "UPDATE twice SET amount = amount * 100",
        "may have converted",
    );
    assert_refused(
        "INSERT INTO schema_migrations VALUES (0)",
        "may have converted",
    );

    shop.merge(&accident).assert_ok();
    // The collection may have neither that undo nor these writes yet.
    shop.psql("DELETE FROM twice WHERE id = 1; UPDATE twice SET amount = 0 WHERE id = 3");
    let expected = shop.rows(&["twice"]);
    assert_ends(&shop.merge(&accident), 4, "it was deleted since");
    assert_refused("", "were set back since this script was written");
    assert_eq!(shop.rows(&["twice"]), expected);
}

async fn sequences_move_past_the_rows_or_are_named(shop: &FollowedDatabase) {
    shop.run_to_point("CREATE EVENT TRIGGER logged ON ddl_command_end EXECUTE FUNCTION log_ddl()")
        .await;
    let reseed = "DELETE FROM seeded; DELETE FROM shared; PERFORM setval('seeded_id_seq', 1), setval('shared_ids', 1, false)";
    let reseed = shop.commit(&format!("DO $$ BEGIN {reseed}; END $$")).await;
    assert_ends(
        &shop.undo(&reseed, &["--yes"]),
        0,
        "shared_ids moves past the rows",
    );
    let insertions = "INSERT INTO seeded DEFAULT VALUES RETURNING id; INSERT INTO shared DEFAULT VALUES RETURNING id";
    assert_eq!(shop.psql(insertions), "41\n31");
    assert_eq!(shop.psql("TABLE ddl_log"), "");
    shop.run_to_point("DROP EVENT TRIGGER logged").await;

    let guest = shop.commit("DELETE FROM guests").await;
    shop.undo_despite(&guest, "guests_id_seq stays behind");
    assert_eq!(
        shop.psql("INSERT INTO guests DEFAULT VALUES RETURNING id"),
        "1"
    );

    let purge = "PERFORM lo_unlink(body) FROM entities WHERE id = 1; DELETE FROM entities; PERFORM setval('entity_ids', 1)";
    let purge = shop.commit(&format!("DO $$ BEGIN {purge}; END $$")).await;
    assert_ends(
        &shop.merge(&purge),
        4,
        "SELECT setval('public.entity_ids', 3)",
    );
    shop.psql("SELECT setval('entity_ids', 3)");
    assert_ends(&shop.merge(&purge), 0, "public.entity_count");
    assert_eq!(shop.psql("SELECT count(lo_get(body)) FROM entities"), "3");
}

async fn a_later_migration_is_a_shortfall_unless_it_kept_the_values(shop: &FollowedDatabase) {
    let tables = [
        "payments",
        "same_type",
        "widened",
        "filled",
        "split",
        "converted",
        "by_hand",
    ];
    let deletions = tables.map(|table| {
        shop.psql(&super::numbered(&format!(
            "DELETE FROM {table} WHERE id <= 10"
        )))
    });
    let [
        payments,
        same_type,
        widened,
        filled,
        split,
        converted,
        by_hand,
    ] = &deletions;
    let spoiling = shop.psql(&super::numbered("UPDATE derived SET amount = 0"));
    let zeroing = shop.psql(&super::numbered(
        "UPDATE repriced SET amount = 0 WHERE id <= 10",
    ));
    let purge = shop.psql(&super::numbered("DELETE FROM copied WHERE id <= 10"));
    shop.run_to_point("").await;
    shop.psql("UPDATE repriced SET amount = amount * 100");
    shop.run_to_point("BEGIN; CREATE TABLE details (id int PRIMARY KEY); INSERT INTO details SELECT id FROM copied; COMMIT").await;
    for table in ["filled", "derived"] {
        shop.psql(&format!("ALTER TABLE {table} ADD twice int"));
        shop.psql(&format!("UPDATE {table} SET twice = 2 * amount"));
    }
    shop.psql("UPDATE by_hand SET amount = amount * 100");
    shop.run_to_point(
        "BEGIN;
         ALTER TABLE payments ALTER amount TYPE int8 USING amount * 100;
         ALTER TABLE same_type ALTER amount TYPE int USING amount * 100;
         ALTER TABLE widened ALTER id TYPE int8, ALTER amount TYPE int8;
         INSERT INTO amounts TABLE split;
         ALTER TABLE split DROP amount;
         COMMIT",
    )
    .await;
    for deletion in [payments, same_type] {
        assert_ends(
            &shop.undo(deletion, &["--yes"]),
            4,
            "the values of amount changed",
        );
    }
    assert_eq!(shop.psql("SELECT min(amount) FROM payments"), "1100");
    shop.undo_despite(payments, "--accept unconverted:public.payments");
    assert_eq!(shop.psql("SELECT count(*) FROM payments"), "30");
    shop.merge(widened).assert_ok();
    shop.run("BEGIN; UPDATE converted SET amount = amount * 100; INSERT INTO schema_migrations VALUES (1); COMMIT").await;
    assert_ends(
        &shop.merge(converted),
        4,
        "updated 20 rows of public.converted",
    );
    assert_ends(
        &shop.merge(&zeroing),
        4,
        "repriced, the values of amount changed by the same factor",
    );
    assert_ends(
        &shop.merge(&purge),
        4,
        "290 rows of the new table public.details",
    );
    assert_ends(
        &shop.merge(by_hand),
        4,
        "by_hand, the values of amount changed by the same factor",
    );
    assert_ends(
        &shop.merge(&spoiling),
        4,
        "twice of public.derived keeps its value in 30 rows",
    );
    assert_ends(
        &shop.merge(filled),
        4,
        "have values in the new column twice",
    );
    assert_ends(
        &shop.merge(split),
        4,
        "dropped column amount of public.split, and wrote public.amounts",
    );
}

async fn a_conversion_is_a_shortfall_however_it_was_run(shop: &FollowedDatabase) {
    let zeroing = shop.psql(&super::numbered("UPDATE zeroed SET amount = 0"));
    let deletion = shop.commit("DELETE FROM invoices WHERE id <= 6").await;
    let run_in_batches = |update: &str, batches: u32, size: u32| {
        shop.psql(&format!(
            "DO $$ BEGIN FOR n IN 0..{batches} LOOP {update} AND id / {size} = n; COMMIT; END LOOP; END $$"
        ))
    };
    run_in_batches("UPDATE invoices SET views = views + 1 WHERE true", 190, 1);
    shop.psql("UPDATE invoices SET state = 'paid' WHERE id BETWEEN 200 AND 260");
    let plan = shop.undo(&deletion, &[]);
    assert!(!plan.stdout.contains("SHORTFALL"), "{}", plan.stdout);
    assert_ends(&plan, 0, "have new values of state, views");

    run_in_batches("UPDATE invoices SET total = total * 100 WHERE true", 60, 1);
    run_in_batches(
        "UPDATE invoices SET email = lower(email) WHERE id > 100",
        9,
        20,
    );
    run_in_batches(
        "UPDATE invoices SET state = 'draft' WHERE state = 'new'",
        3,
        100,
    );
    let undone = shop.merge(&deletion);
    for expected in [
        "total changed by the same factor",
        "email were computed anew",
        "state were replaced",
    ] {
        assert_ends(&undone, 4, expected);
    }

    run_in_batches("UPDATE zeroed SET amount = amount * 100 WHERE true", 3, 10);
    shop.run("").await;
    assert_ends(
        &shop.merge(&zeroing),
        4,
        "2 later transactions updated 20 rows",
    );
}

async fn what_a_deploy_has_written_is_in_doubt(shop: &FollowedDatabase) {
    let [tasks, plan, spoiling] = [
        "DELETE FROM tasks WHERE id <= 6",
        "DELETE FROM plans WHERE id = 1",
        "UPDATE spoilt SET amount = 0",
    ]
    .map(|accident| shop.psql(&super::numbered(accident)));
    shop.run_to_point("").await;
    let run_row_by_row = |statement: &str| {
        shop.psql(&format!(
            "DO $$ BEGIN FOR n IN 1..60 LOOP {statement} WHERE id = n; COMMIT; END LOOP; END $$"
        ))
    };
    run_row_by_row("UPDATE tasks SET priority = 1 - priority");
    run_row_by_row("UPDATE spoilt SET amount = amount * 100");
    shop.psql("UPDATE plans SET amount = amount * 100");
    // The collection may not have this record yet.
    shop.psql("INSERT INTO schema_migrations VALUES (2)");
    assert_ends(
        &shop.undo(&tasks, &[]),
        4,
        "a deploy has run migrations since",
    );
    assert_ends(&shop.merge(&plan), 4, "plans have new values of amount");
    assert_ends(
        &shop.merge(&spoiling),
        4,
        "30 later transactions updated 30 rows",
    );

    shop.run_to_point("BEGIN; CREATE TABLE labels (task int PRIMARY KEY REFERENCES tasks); ALTER TABLE teams ADD tasks int; COMMIT").await;
    run_row_by_row(
        "INSERT INTO labels SELECT id FROM (SELECT id FROM tasks WHERE id > 50) AS some_tasks",
    );
    shop.psql("UPDATE teams SET tasks = (SELECT count(*) FROM tasks)");
    shop.run("INSERT INTO schema_migrations VALUES (3)").await;
    let undone = shop.merge(&tasks);
    assert_ends(&undone, 4, "10 rows of the new table public.labels");
    assert_ends(&undone, 4, "1 row of public.teams");

    // The accident has left nothing for the migration to convert.
    let emptying = shop.commit("DELETE FROM plans").await;
    shop.run_to_point(
        "BEGIN; CREATE INDEX ON teams (tasks); INSERT INTO schema_migrations VALUES (4); COMMIT",
    )
    .await;
    let plan = shop.undo(&emptying, &[]);
    assert!(!plan.stdout.contains("SHORTFALL"), "{}", plan.stdout);
    assert_ends(&plan, 0, "a deploy has changed definitions or");
    shop.psql("BEGIN; UPDATE plans SET amount = amount / 100; INSERT INTO schema_migrations VALUES (5); COMMIT");
    assert_ends(
        &shop.merge(&emptying),
        4,
        "a deploy has run a data migration",
    );
}
