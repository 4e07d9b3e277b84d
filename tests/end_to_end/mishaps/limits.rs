//! A server's limits make a backup slower, or it is refused at once.

use holdfast_postgres_testing::Options;
use holdfast_tests::{ShopServer, assert_ends};

const DIGEST: &str = "SELECT count(*), sum(hashtext(orders::text)) FROM orders";

/// Starts a server on which the role `admin` owns `shop`, and returns the server's address for that role.
fn start_as_admin(options: Options) -> (ShopServer, String) {
    let shop = ShopServer::with(
        options,
        "CREATE ROLE admin LOGIN REPLICATION CREATEDB; ALTER DATABASE shop OWNER TO admin;
         GRANT CREATE ON SCHEMA public TO admin; SET ROLE admin;
         CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (0, '');
         CREATE INDEX ON orders (note)",
    );
    let address = format!("postgres://admin@127.0.0.1:{}", shop.server.port());
    (shop, address)
}

/// Sets a limit under which each transaction of [`add_orders`] is too large for a read through SQL.
fn limit_temporary_files() -> Options {
    Options::default().set("temp_file_limit", "1MB")
}

fn add_orders(shop: &ShopServer) {
    shop.sql(
        "INSERT INTO orders SELECT (SELECT max(id) FROM orders) + n, repeat('x', 8000) FROM generate_series(1, 800) n",
    );
}

fn assert_restores(shop: &ShopServer, address: &str, options: &str) {
    let line = format!("holdfast restore ./c --to {address}/back {options}");
    shop.types(&line).assert_ok();
    assert_eq!(shop.server.psql("back", DIGEST), shop.sql(DIGEST));
}

#[test]
fn a_low_connection_limit_is_refused_and_the_least_one_suffices() {
    let (shop, address) = start_as_admin(Options::default());
    let backup = format!("holdfast backup {address}/shop INTO ./c");
    shop.sql("ALTER DATABASE shop CONNECTION LIMIT 5");
    assert_ends(
        &shop.types(&backup),
        1,
        "ALTER DATABASE \"shop\" CONNECTION LIMIT 16;",
    );
    let of_server = shop.types(&format!("holdfast backup {address} INTO ./server"));
    assert_ends(&of_server, 8, "database shop is not in the backup");
    shop.sql("ALTER DATABASE shop CONNECTION LIMIT 16; ALTER ROLE admin CONNECTION LIMIT 6");
    assert_ends(
        &shop.types(&backup),
        1,
        "ALTER ROLE \"admin\" CONNECTION LIMIT 17;",
    );
    shop.sql("ALTER ROLE admin CONNECTION LIMIT 8");
    shop.types(&backup).assert_ok();
    shop.sql("ALTER ROLE admin CONNECTION LIMIT 3");
    assert_restores(&shop, &address, "");
}

#[test]
fn an_incremental_reads_a_transaction_that_exceeds_the_limit_on_temporary_files() {
    let (shop, address) = start_as_admin(limit_temporary_files());
    shop.types(&format!(
        "holdfast backup {address}/shop INTO ./c --start-chain"
    ))
    .assert_ok();
    add_orders(&shop);
    shop.types(&format!("holdfast backup {address}/shop INTO ./c --append"))
        .assert_ok();
    assert_restores(&shop, &address, "");
}

#[tokio::test]
async fn a_follower_reads_a_transaction_that_exceeds_the_limit_on_temporary_files() {
    // With so few WAL senders, the follower reads through SQL.
    let (shop, address) = start_as_admin(limit_temporary_files().set("max_wal_senders", "3"));
    let _follower = shop.follow().await;
    for _ in 0..2 {
        add_orders(&shop);
        shop.wait_for_log().await;
    }
    assert_restores(&shop, &address, "--as-of latest");
}

#[test]
fn a_padded_column_with_a_zero_byte_restores_without_a_problem() {
    let shop = ShopServer::new(
        "CREATE TABLE flags (one char(1), three char(3), many char(2)[]);
         INSERT INTO flags SELECT flag, flag, ARRAY[flag::char(2)] FROM unnest(ARRAY['', 'a']::\"char\"[]) flag",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    shop.types("holdfast restore ./c --to $SERVER/back")
        .assert_ok();
    let rows = shop.server.psql(
        "back",
        "SELECT string_agg(flags::text, ' ' ORDER BY one) FROM flags",
    );
    assert_eq!(rows, r#"(" ","   ","{""  ""}") (a,"a  ","{""a ""}")"#);
}
