//! A request without a time gets the server's own state, or is refused, also without a cluster.

use holdfast_tests::{ShopServer, assert_ends};

const TABLES: &str =
    "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE notes (id int PRIMARY KEY);
    INSERT INTO orders SELECT FROM generate_series(1, 100); INSERT INTO notes VALUES (1)";
const MORE_ORDERS: &str = "INSERT INTO orders SELECT FROM generate_series(1, 50)";

#[tokio::test]
async fn without_a_cluster_the_last_commits_are_collected_or_the_restore_is_refused() {
    let shop = ShopServer::new(TABLES);
    let mut follower = shop.follow().await;
    let databases =
        || shop.sql("SELECT string_agg(datname, ' ') FROM pg_database WHERE datname LIKE '%copy%'");

    shop.sql(MORE_ORDERS);
    let query = shop.types("holdfast query ./c --format csv 'SELECT count(*) FROM orders'");
    assert_ends(&query, 0, "150");
    shop.sql(MORE_ORDERS);
    shop.types("holdfast export ./c --table orders -o orders.csv")
        .assert_ok();
    assert_eq!(
        shop.types("grep -c '^[0-9]' orders.csv").stdout.trim(),
        "200"
    );

    // A follower that has died with all commits stored stops nothing.
    follower.kill();
    shop.sql(
        "ANALYZE; CREATE TEMPORARY TABLE passing (); ALTER DATABASE shop SET work_mem = '5MB'",
    );
    assert_ends(
        &shop.types("holdfast restore ./c --to $SERVER/whole"),
        0,
        "201 rows",
    );

    // The server's log has no line for these.
    let restore = "holdfast restore ./c --to $SERVER/copy";
    for change in [
        "SELECT lo_create(7000)",
        "SELECT lo_unlink(7000); CREATE INDEX ON orders (id)",
        "DROP INDEX orders_id_idx; ALTER TABLE orders DROP CONSTRAINT orders_pkey",
    ] {
        shop.sql(change);
        assert_ends(&shop.types(restore), 4, "a migration or a large object");
    }

    shop.sql(MORE_ORDERS);
    shop.sql("DROP TABLE notes");
    assert_ends(&shop.types(restore), 4, "--accept last-commits");
    assert_eq!(databases(), "");
    assert_ends(
        &shop.types(&format!("{restore} --accept last-commits")),
        0,
        "201 rows",
    );
    // The missing commits are of another table.
    let table = shop.types("holdfast restore ./c --to $SERVER/shop --table notes");
    assert_ends(&table, 0, "notes: 1 row");
    assert_eq!(shop.sql("SELECT count(*) FROM pg_replication_slots"), "1");
}

#[tokio::test]
async fn a_database_that_was_emptied_after_its_last_backup_is_not_the_newest_state() {
    let shop = ShopServer::new(&format!("{TABLES}; {MORE_ORDERS}; ANALYZE"));
    let _follower = shop.follow().await;
    shop.sql("DELETE FROM orders");
    // A table that has kept its rows is as good as ever.
    let notes = "holdfast export ./c --table notes -o kept.csv";
    shop.types(notes).assert_ok();
    shop.sql("TRUNCATE notes");
    for line in [
        "restore ./c --to $SERVER/copy",
        "export ./c -o shop.dump",
        "export ./c --table orders -o orders.csv",
        "export ./c --table notes -o notes.csv",
        "query ./c 'SELECT count(*) FROM orders'",
    ] {
        assert_ends(
            &shop.types(&format!("holdfast {line}")),
            4,
            "--accept emptied",
        );
    }
    assert!(!shop.directory.exists("shop.dump"));
    assert_eq!(
        shop.sql("SELECT count(*) FROM pg_database WHERE datname LIKE '%copy%'"),
        "0"
    );
}

#[test]
fn the_advice_for_a_table_that_was_created_again_keeps_its_keys_free() {
    let table = "CREATE TABLE tags (id serial PRIMARY KEY)";
    let shop = ShopServer::new(&format!(
        "{table}; INSERT INTO tags SELECT FROM generate_series(1, 5)"
    ));
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    for advice in ["lacks: ", "still use it): "] {
        shop.sql(&format!("DROP TABLE tags; {table}"));
        let restored = shop.types("holdfast restore ./c --to $SERVER/shop --table tags");
        let text = restored.stdout + &restored.stderr;
        let (_, statements) = text.split_once(advice).expect("the advice");
        shop.sql(statements.lines().next().expect("a line"));
        shop.sql("INSERT INTO tags DEFAULT VALUES");
        assert_eq!(shop.sql("SELECT count(*), max(id) FROM tags"), "6|6");
    }
}

#[tokio::test]
async fn a_dropped_table_gets_its_last_moment_or_is_refused() {
    let shop = ShopServer::new(&format!(
        "{TABLES}; CREATE TABLE lines AS SELECT 1 AS n;
        CREATE TABLE \"Prices\" (id int PRIMARY KEY, price int); INSERT INTO \"Prices\" VALUES (1, 5), (2, 6);
        CREATE TABLE taxes (LIKE \"Prices\" INCLUDING ALL); INSERT INTO taxes VALUES (1, 7)"
    ));
    let follower = shop.follow().await;
    let restore = |table: &str| {
        shop.types(&format!(
            "holdfast restore ./c --to $SERVER/shop --table {table}"
        ))
    };

    // Between two looks of the follower, euros become cents. Only the table that has them is refused.
    shop.freeze_follower(&follower);
    shop.sql("ALTER TABLE \"Prices\" ALTER price TYPE int USING price * 100");
    shop.sql("UPDATE \"Prices\" SET price = 700 WHERE id = 1; INSERT INTO taxes VALUES (2, 19)");
    shop.sql("DROP TABLE \"Prices\", taxes");
    follower.freeze(false);
    assert_ends(&restore("Prices"), 4, "--accept last-commits");
    assert_ends(&restore("taxes"), 0, "taxes: 2 rows");

    // The log has no rows of a table without a key, and no point has the second line.
    shop.sql("INSERT INTO lines VALUES (2); DROP TABLE lines");
    assert_ends(&restore("lines"), 4, "--accept last-commits");

    // Later commits in other tables stop nothing, however long they go on.
    shop.sql("INSERT INTO notes VALUES (2)");
    shop.sql("DROP TABLE notes");
    shop.sql(MORE_ORDERS);
    assert_ends(&restore("notes"), 0, "notes: 2 rows");

    // The first table of that name is not what the user has lost now.
    shop.sql("INSERT INTO notes VALUES (3)");
    shop.sql("DROP TABLE notes");
    let second = restore("notes");
    if second.code == 0 {
        assert_eq!(shop.sql("SELECT count(*) FROM notes"), "3", "{second:?}");
    } else {
        assert_ends(&second, 4, "--accept last-commits");
    }
}
