//! Where one undo cannot do everything, its advice leads to the exact rows.

use holdfast_postgres_testing::connect;
use holdfast_tests::{Output, assert_ends};

use super::Deploy;

/// Returns the statements that create equal tables of three rows.
fn create_tables(names: &[&str]) -> String {
    let create = |name: &&str| {
        format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, amount int NOT NULL, label text, visits int DEFAULT 0);
            INSERT INTO {name} SELECT n, n * 10, 'l' || n FROM generate_series(1, 3) n"
        )
    };
    names.iter().map(create).collect::<Vec<_>>().join("; ")
}

impl Deploy {
    /// Runs a migration with its record, and returns its number.
    fn migrate(&self, version: u32, sql: &str) -> String {
        self.commit(&format!(
            "{sql}; INSERT INTO schema_migrations VALUES ('{version}')"
        ))
    }

    fn read_column(&self, table: &str, column: &str) -> String {
        self.shop.sql(&format!(
            "SELECT string_agg(coalesce({column}::text, '-'), ' ' ORDER BY id) FROM {table}"
        ))
    }

    /// Restores a table as `copy`, as of the moment that an undo has printed after `prefix`.
    fn restore_as_advised(&self, output: &Output, prefix: &str, table: &str) {
        let printed = format!("{}{}", output.stdout, output.stderr);
        let (_, rest) = printed
            .split_once(&format!("{prefix}--as-of "))
            .expect(&printed);
        let (moment, _) = rest.split_once('`').expect("the end of the command");
        let line = format!(
            "holdfast restore ./c --to $SERVER/shop --table {table} --as-of {moment} --new-table-name copy"
        );
        self.shop.types(&line).assert_ok();
    }
}

#[tokio::test]
async fn deleted_rows_get_the_values_of_a_dropped_column() {
    let deploy = Deploy::begin(&create_tables(&["items", "parts"])).await;
    rows_that_were_deleted_before_a_drop_get_its_values_in_either_order(&deploy);
    rows_that_were_deleted_after_a_drop_get_its_values_in_either_order(&deploy);
}

/// Must run first: an incremental between the deletions and the drop would hide the deletions.
fn rows_that_were_deleted_before_a_drop_get_its_values_in_either_order(deploy: &Deploy) {
    let first = deploy.commit("DELETE FROM items WHERE id = 1");
    let second = deploy.commit("DELETE FROM items WHERE id = 2");
    let migration = deploy.migrate(2, "ALTER TABLE items DROP label");
    deploy.add_point();

    deploy.undo(&first, "--yes").assert_ok();
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(deploy.read_column("items", "label"), "l1 l3");
    deploy.undo(&second, "--yes").assert_ok();
    assert_eq!(deploy.read_column("items", "label"), "l1 l2 l3");

    // A repeated undo fills a value that is still missing, and keeps a later one.
    deploy.commit("UPDATE items SET label = CASE id WHEN 2 THEN 'later' END WHERE id < 3");
    deploy.undo(&first, "--yes").assert_ok();
    assert_ends(&deploy.undo(&second, "--yes"), 4, "another row has its key");
    assert_eq!(deploy.read_column("items", "label"), "l1 later l3");
}

fn rows_that_were_deleted_after_a_drop_get_its_values_in_either_order(deploy: &Deploy) {
    deploy.clear_records();
    deploy.add_point();
    let migration = deploy.migrate(2, "ALTER TABLE parts DROP label");
    let first = deploy.commit("DELETE FROM parts WHERE id = 1");
    let second = deploy.commit("DELETE FROM parts WHERE id = 2");
    deploy.add_point();

    deploy.undo(&first, "--yes").assert_ok();
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(deploy.read_column("parts", "label"), "l1 l3");
    deploy.undo_despite(&second, "undo the migration that dropped it");
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(deploy.read_column("parts", "label"), "l1 l2 l3");

    deploy.commit("DELETE FROM parts WHERE id = 3; INSERT INTO parts VALUES (3, 7)");
    deploy.add_point();
    assert_ends(
        &deploy.undo(&migration, "--yes"),
        4,
        "a row with its key was inserted",
    );
    assert_eq!(deploy.read_column("parts", "label"), "l1 l2 -");
}

#[tokio::test]
#[ignore = "long"]
async fn a_column_that_was_dropped_before_the_full_backup_and_is_back_is_named() {
    let deploy = Deploy::begin(&format!(
        "{}; ALTER TABLE items DROP label",
        create_tables(&["items"])
    ))
    .await;
    let deletion = deploy.commit("DELETE FROM items WHERE id = 1");
    deploy.commit("ALTER TABLE items ADD label text");
    deploy.add_point();

    assert_ends(
        &deploy.undo(&deletion, "--yes"),
        0,
        "get no old values in column label",
    );
}

#[tokio::test]
async fn dropped_replaced_and_rewritten_columns_come_back() {
    let deploy = Deploy::begin(&create_tables(&["items", "parts", "tools", "goods"])).await;
    a_required_column_comes_back_without_breaking_insertions(&deploy);
    a_column_that_was_renamed_replaced_and_dropped_comes_back(&deploy);
    a_write_to_another_column_does_not_keep_the_default_of_a_replacement(&deploy);
    a_computed_value_is_not_called_a_later_write(&deploy);
}

fn a_required_column_comes_back_without_breaking_insertions(deploy: &Deploy) {
    deploy.commit("CREATE STATISTICS of_items ON amount, label FROM items");
    deploy.add_point();
    let migration = deploy.migrate(2, "ALTER TABLE items DROP amount");
    deploy.add_point();

    deploy.undo_despite(
        &migration,
        "come back; then column amount still allows nulls",
    );
    let repeated = deploy.undo(&migration, "--yes");
    deploy.commit("INSERT INTO items (id) VALUES (4); UPDATE items SET amount = 40 WHERE id = 4");
    deploy.follow_advice(&repeated);
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(deploy.read_column("items", "amount"), "10 20 30 40");
    assert_eq!(deploy.read_rows("schema_migrations"), "");
}

fn a_column_that_was_renamed_replaced_and_dropped_comes_back(deploy: &Deploy) {
    deploy.clear_records();
    deploy.freeze_follower();
    deploy.migrate(
        2,
        "ALTER TABLE parts RENAME label TO old; ALTER TABLE parts ADD label int DEFAULT 0;
        UPDATE parts SET label = 1 WHERE old = 'l1'",
    );
    let migration = deploy.migrate(3, "ALTER TABLE parts DROP old");
    deploy.add_point();

    deploy.follow_advice(&deploy.undo(&migration, "--yes"));
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(deploy.read_column("parts", "label"), "l1 l2 l3");
    assert_eq!(deploy.read_column("parts", "label_replaced"), "1 0 0");
    assert_eq!(deploy.read_rows("schema_migrations"), "(2)");
}

fn a_write_to_another_column_does_not_keep_the_default_of_a_replacement(deploy: &Deploy) {
    deploy.clear_records();
    deploy.freeze_follower();
    let migration = deploy.migrate(
        2,
        "ALTER TABLE tools DROP amount, ADD amount bigint NOT NULL DEFAULT 0",
    );
    deploy.commit(
        "UPDATE tools SET visits = 1 WHERE id = 1; UPDATE tools SET amount = 5 WHERE id = 2",
    );
    deploy.add_point();

    let merged = deploy.undo_despite(&migration, "later values of amount are kept in 1 row");
    assert_ends(&merged, 0, "loses the migration's default");
    assert_eq!(deploy.read_column("tools", "amount"), "10 5 30");
    assert_eq!(deploy.read_column("tools", "visits"), "1 0 0");
}

fn a_computed_value_is_not_called_a_later_write(deploy: &Deploy) {
    deploy.clear_records();
    deploy.freeze_follower();
    let migration = deploy.migrate(
        2,
        "ALTER TABLE goods ALTER amount TYPE bigint USING amount * 100",
    );
    deploy.commit("UPDATE goods SET visits = 1 WHERE id = 1");
    deploy.add_point();

    assert_ends(
        &deploy.undo(&migration, "--yes"),
        4,
        "may be later, or from the migration: amount",
    );
    deploy.undo(
        &migration,
        "--on-conflict overwrite --accept values:public.goods --yes",
    );
    assert_eq!(deploy.read_column("goods", "amount"), "10 20 30");
    assert_eq!(deploy.read_column("goods", "visits"), "1 0 0");
}

#[tokio::test]
async fn a_dropped_table_comes_back_as_advised_or_is_excluded() {
    let tables = create_tables(&["items", "parts"]);
    let empty = "CREATE TABLE gone (id int PRIMARY KEY); CREATE TABLE remade (id int PRIMARY KEY)";
    let deploy = Deploy::begin(&format!("{tables}; {empty}")).await;
    a_table_that_was_altered_before_its_drop_gets_its_last_commits_from_the_undo(&deploy).await;
    the_printed_restore_of_a_dropped_table_has_its_last_rows(&deploy);
    an_intended_drop_of_the_same_deploy_can_be_excluded(&deploy);
}

/// Must run first: an incremental that is already under way might record the new column.
async fn a_table_that_was_altered_before_its_drop_gets_its_last_commits_from_the_undo(
    deploy: &Deploy,
) {
    // An open writer keeps the next backup from recording the new column.
    let writer = connect(&deploy.shop.server, "postgres").await;
    let begin = "BEGIN; SELECT pg_current_xact_id()";
    writer.batch_execute(begin).await.expect("a transaction");
    deploy.migrate(2, "ALTER TABLE items ADD color text");
    deploy.freeze_follower();
    deploy.commit("INSERT INTO items VALUES (4, 40); DELETE FROM items WHERE id = 1");
    deploy.commit("UPDATE items SET color = 'red' WHERE id > 2");
    let items = deploy.read_rows("items");
    let migration = deploy.migrate(3, "DROP TABLE items");
    deploy.add_point();

    deploy.undo(&migration, "--sql undo.sql").assert_ok();
    let trial = "sed 's/^COMMIT;$/SELECT items::text FROM items ORDER BY 1; ROLLBACK;/' undo.sql";
    let script = deploy
        .shop
        .types(&format!("{trial} | psql -XAt $SERVER/shop"));
    assert_ends(&script, 0, &items.replace(' ', "\n"));

    // The user may have restored the table first, without those commits.
    let restore = format!(
        "holdfast restore ./c --to $SERVER/shop --table public.items --as-of before:{migration}"
    );
    let restored = deploy.shop.types(&restore);
    assert!(matches!(restored.code, 0 | 8), "{restored:?}");
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(deploy.read_rows("items"), items);
    writer.batch_execute("ROLLBACK").await.expect("its end");
}

fn the_printed_restore_of_a_dropped_table_has_its_last_rows(deploy: &Deploy) {
    deploy.clear_records();
    deploy.freeze_follower();
    deploy.commit("INSERT INTO gone VALUES (1); INSERT INTO remade VALUES (1)");
    let migration = deploy.migrate(
        2,
        "DROP TABLE gone, remade; CREATE TABLE remade (name text PRIMARY KEY)",
    );
    deploy.add_point();

    let partial = deploy.undo(&migration, "--yes");
    deploy.restore_as_advised(&partial, "--table public.remade ", "public.remade");
    assert_eq!(deploy.read_rows("copy"), "(1)");
    deploy.shop.sql("DROP TABLE copy");
    deploy.undo_despite(&migration, "--accept schema:public.remade");
    assert_eq!(deploy.read_rows("gone"), "(1)");
}

fn an_intended_drop_of_the_same_deploy_can_be_excluded(deploy: &Deploy) {
    deploy.clear_records();
    deploy.freeze_follower();
    deploy.migrate(2, "DROP TABLE parts");
    let migration = deploy.migrate(3, "ALTER TABLE posts DROP price");
    deploy.add_point();

    let exclusion = "--exclude-table public.parts";
    assert_ends(&deploy.undo(&migration, "--yes"), 4, exclusion);
    deploy
        .undo(&migration, &format!("--yes {exclusion}"))
        .assert_ok();
    assert_eq!(deploy.read_rows("schema_migrations"), "(2)");
}

#[tokio::test]
async fn a_table_is_restored_beside_the_live_one() {
    let items = create_tables(&["items"]);
    let likes = "CREATE TABLE likes (id int PRIMARY KEY, post int REFERENCES posts); INSERT INTO likes VALUES (1, 1)";
    let deploy = Deploy::begin(&format!("{items}; {likes}")).await;
    one_table_is_looked_at_without_trouble_from_the_others_or_for_them(&deploy);
    a_refusal_after_a_rewrite_names_a_restore_and_the_price_of_a_period(&deploy);
}

/// Must run first: earlier DDL would give the query of the whole database another reason to fail.
fn one_table_is_looked_at_without_trouble_from_the_others_or_for_them(deploy: &Deploy) {
    let shop = &deploy.shop;
    deploy.freeze_follower();
    deploy.commit("DELETE FROM posts_tags WHERE tag = 1");
    let insertion = deploy.commit("INSERT INTO likes VALUES (2, 2)");
    deploy.add_point();

    let query = format!(
        "holdfast query ./c --server $SERVER --as-of after:{insertion} 'SELECT sum(id) * 111 FROM likes'"
    );
    assert_ends(&shop.types(&query), 4, "--table");
    assert_ends(&shop.types(&format!("{query} --table likes")), 0, "333");

    let restored =
        shop.types("holdfast restore ./c --to $SERVER/shop --table likes --as-of latest");
    restored.assert_ok();
    deploy.commit("DELETE FROM likes WHERE post = 1; DELETE FROM posts WHERE id = 1");
    for line in restored.stderr.lines().filter(|line| line.contains("swap")) {
        shop.sql(line.rsplit(": ").next().expect("statements"));
    }
    assert_eq!(
        shop.sql("SELECT conrelid::regclass FROM pg_constraint WHERE conname = 'likes_post_fkey'"),
        "likes"
    );

    deploy.commit("DROP TABLE likes_replaced");
    deploy.add_point();
    let versions = shop.types("holdfast changes ./c --table likes --key id=2");
    assert_ends(&versions, 0, &format!(" {insertion} "));
}

fn a_refusal_after_a_rewrite_names_a_restore_and_the_price_of_a_period(deploy: &Deploy) {
    let items = deploy.read_rows("items");
    deploy.freeze_follower();
    deploy.migrate(2, "ALTER TABLE items ALTER id TYPE bigint");
    let backfill = deploy.commit("UPDATE items SET amount = 0");
    deploy.commit("UPDATE items SET visits = 1 WHERE id = 1");
    deploy.add_point();

    let refused = deploy.undo(&backfill, "--yes");
    assert_ends(&refused, 4, "would also take back every good write");
    deploy.restore_as_advised(&refused, "`", "items");
    assert_eq!(deploy.read_rows("copy"), items);
}

#[tokio::test]
async fn a_label_comes_back_that_an_orm_removed_by_swapping_its_enum() {
    let deploy = Deploy::begin(
        "CREATE TYPE rank AS ENUM ('user', 'editor');
        CREATE TABLE members (id int PRIMARY KEY, rank rank NOT NULL, visits int DEFAULT 0);
        INSERT INTO members VALUES (1, 'user'), (2, 'editor'), (3, 'editor')",
    )
    .await;
    // The follower reads this write only once its type's name belongs to another type.
    deploy.freeze_follower();
    deploy.commit("UPDATE members SET visits = 1 WHERE id = 2");
    let migration = deploy.migrate(
        2,
        "UPDATE members SET rank = 'user';
        CREATE TYPE rank_new AS ENUM ('user');
        ALTER TABLE members ALTER rank TYPE rank_new USING rank::text::rank_new;
        DROP TYPE rank;
        ALTER TYPE rank_new RENAME TO rank",
    );
    deploy.add_point();
    deploy.follow_advice(&deploy.undo(&migration, "--yes"));
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(
        deploy.read_rows("members"),
        "(1,user,0) (2,editor,1) (3,editor,0)"
    );
}
