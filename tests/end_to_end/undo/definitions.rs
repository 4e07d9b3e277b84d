//! Undoing in tables whose definitions have changed since, and in tables that the log lacks.

use holdfast_tests::assert_ends;

use super::{SHOP, assert_refused};
use crate::exactness::followed_database::FollowedDatabase;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_column_comes_back_by_sql() {
    let shop = FollowedDatabase::new(SHOP).await;
    let emails = "SELECT id, email FROM customers ORDER BY id";
    shop.run("UPDATE customers SET email = 'new' WHERE id = 1")
        .await;
    let before = shop.psql(emails);
    shop.run_to_point("ALTER TABLE customers DROP email").await;
    shop.psql("ALTER TABLE customers ADD email text");
    let cluster = &shop.followed.system.cluster;
    let statement = format!(
        "UNDO CHANGES FOR TABLE 'customers' IN '{}' WITH dropped_columns = ('email')",
        cluster.collection()
    );
    cluster.command(&["sql", &statement]).assert_ok();
    assert_eq!(shop.psql(emails), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_is_listed_planned_and_undone_by_sql() {
    let shop = FollowedDatabase::new(SHOP).await;
    let emails = "SELECT id, email FROM customers ORDER BY id";
    let before = shop.psql(emails);
    let migration = shop.commit("ALTER TABLE customers DROP email").await;
    shop.run_to_point("").await;
    let cluster = &shop.followed.system.cluster;
    let target = format!("TRANSACTION {migration} IN '{}'", cluster.collection());
    let run = |statement: String| cluster.command(&["sql", &statement]);
    let listed = run(format!("SHOW CHANGES OF {target}"));
    assert_ends(&listed, 0, "dropped column email");
    assert_ends(&run(format!("UNDO {target} DRY RUN")), 0, "ADD COLUMN");
    run(format!("UNDO {target}")).assert_ok();
    assert_eq!(shop.psql(emails), before);
}

const CACHE: &str = "CREATE UNLOGGED TABLE cache (id int PRIMARY KEY, value text); INSERT INTO cache SELECT n, 'v' FROM generate_series(1, 30) n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_copes_with_unlogged_and_altered_tables() {
    let second_shop = SHOP
        .replace("customers", "clients")
        .replace("sales", "invoices");
    let shop = FollowedDatabase::new(&format!("{SHOP}; {second_shop}; {CACHE}")).await;
    a_period_is_undone_in_the_chosen_tables_even_if_only_points_see_them(&shop).await;
    // An undo names each unlogged table that changed between the points around its transaction.
    shop.run_to_point("").await;
    a_changed_definition_is_carried_or_refused_by_name(&shop).await;
}

async fn a_period_is_undone_in_the_chosen_tables_even_if_only_points_see_them(
    shop: &FollowedDatabase,
) {
    let before = shop.rows(&["invoices", "cache"]);
    let since = shop.run_to_point("").await.to_string();
    let accidents = "DELETE FROM cache WHERE id > 10; UPDATE cache SET value = 'x' WHERE id = 1; UPDATE invoices SET total = 0;
        DELETE FROM invoices WHERE id > 100; UPDATE invoices SET state = 'x'; UPDATE clients SET name = 'good'";
    let until = shop.run_to_point(accidents).await.to_string();
    shop.run_to_point("").await;
    let stand_in = shop.list(&["--table", "cache"]).remove(0);
    assert!(
        stand_in["since"].is_string() && stand_in["tables"][0]["deleted"] == 20,
        "{stand_in}"
    );
    let period = [
        "--since", &since, "--until", &until, "--table", "invoices", "--table", "cache", "--yes",
    ];
    shop.holdfast("undo", &period).assert_ok();
    assert_eq!(shop.rows(&["invoices", "cache"]), before);
    assert_eq!(shop.psql("SELECT DISTINCT name FROM clients"), "good");
}

async fn a_changed_definition_is_carried_or_refused_by_name(shop: &FollowedDatabase) {
    let accident = shop.commit("DELETE FROM customers WHERE id = 1").await;
    shop.run_to_point("").await;
    let changes = "ALTER TABLE customers RENAME TO people; ALTER TABLE people RENAME name TO title;
        ALTER TABLE people DROP email, ADD level int NOT NULL DEFAULT 7; ALTER TABLE sales ALTER customer TYPE int8";
    shop.run_to_point(changes).await;
    let undone = shop.undo(&accident, &["--yes"]);
    undone.assert_ok();
    assert!(
        undone.stderr.contains("no longer has these columns: email"),
        "{}",
        undone.stderr
    );
    assert_eq!(shop.psql("SELECT p, count(*) FROM people p JOIN sales ON customer = p.id WHERE p.id = 1 GROUP BY 1"), "(1,c1,7)|10");

    shop.run_to_point("").await;
    let accident = shop.commit("DELETE FROM people WHERE id = 2").await;
    shop.run_to_point("").await;
    shop.psql("ALTER TABLE sales ALTER state TYPE int USING 0");
    let why = "its column state was text, and is now integer";
    assert_refused(
        &shop.undo(&accident, &["--yes", "--table", "sales"]),
        &format!("public.sales ({why})"),
    );
    // The job checks for itself, because SQL makes no plan first.
    let cluster = &shop.followed.system.cluster;
    let statement = format!("UNDO TRANSACTION {accident} IN '{}'", cluster.collection());
    for ending in ["", " DRY RUN", " WITH script"] {
        let refused = cluster.command(&["sql", &format!("{statement}{ending}")]);
        assert_refused(&refused, &format!("public.sales is not undone: {why}"));
    }
    assert_eq!(shop.psql("SELECT count(*) FROM people"), "19");
    let accepting = format!("{statement} WITH accept = ('rows:public.sales')");
    cluster.command(&["sql", &accepting]).assert_ok();
    assert_eq!(shop.psql("SELECT count(*) FROM people"), "20");
}

/// Does what PostgreSQL 15.20 does when `sales.customer` gets another type, for the servers that do not.
const MARK_LATER_COLUMNS: &str =
    "UPDATE pg_attribute SET attoptions = ARRAY['pg_attver=' || txid_current()]
    WHERE attrelid = 'sales'::regclass AND attnum >= 2";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_columns_behind_a_converted_one_stop_an_undo_only_if_they_were_converted_too() {
    let shop = FollowedDatabase::new(&format!("{SHOP}; ALTER TABLE sales DROP twice")).await;
    let first = shop.commit("DELETE FROM customers WHERE id = 1").await;
    let second = shop.commit("DELETE FROM customers WHERE id = 2").await;
    shop.run_to_point("").await;
    shop.run_to_point(&format!(
        "BEGIN; UPDATE sales SET total = 0 WHERE id = 5; COMMIT;
        ALTER TABLE sales ALTER customer TYPE int8; {MARK_LATER_COLUMNS}"
    ))
    .await;
    shop.undo(&first, &["--yes"]).assert_ok();
    assert_eq!(shop.psql("SELECT count(*) FROM sales"), "190");

    shop.run_to_point(&format!(
        "ALTER TABLE sales ALTER total TYPE numeric USING total * 100, ALTER customer TYPE int; {MARK_LATER_COLUMNS}"
    ))
    .await;
    let refused = shop.undo(&second, &["--yes"]);
    assert_ends(&refused, 4, "the values of total changed");
}
