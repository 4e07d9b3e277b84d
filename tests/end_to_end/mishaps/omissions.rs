//! What a backup or a restore leaves out is named, and nothing fails without need.

use holdfast_postgres_testing::Options;
use holdfast_tests::{Cluster, SMALL, ShopServer, assert_ends, register_servers};

#[test]
#[ignore = "long"]
fn the_children_of_a_table_are_named_if_they_are_left_out() {
    let shop = ShopServer::new(
        "CREATE TABLE readings (id int); CREATE TABLE readings_1 () INHERITS (readings)",
    );
    assert_ends(
        &shop.types("holdfast backup $SERVER/shop INTO ./one --table readings"),
        8,
        "readings_1",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let line = "holdfast restore ./c --to $SERVER/shop --table readings";
    assert_ends(&shop.types(line), 4, "readings_1");
    let restore = shop.types(&format!("{line} --accept rows:public.readings"));
    assert_ends(&restore, 0, "readings_1");
    assert!(
        !restore.stderr.contains("to swap it in"),
        "{}",
        restore.stderr
    );
}

#[test]
fn what_the_role_cannot_see_is_a_problem_and_a_restored_subscription_is_noted() {
    let shop = ShopServer::new(
        "CREATE ROLE reader LOGIN IN ROLE pg_read_all_data; CREATE FOREIGN DATA WRAPPER wrapper;
         CREATE SERVER far FOREIGN DATA WRAPPER wrapper; CREATE USER MAPPING FOR postgres SERVER far OPTIONS (a 'b');
         CREATE SUBSCRIPTION feed CONNECTION 'dbname=elsewhere' PUBLICATION p WITH (connect = false)",
    );
    let address = shop.server.dsn_as("reader", "shop");
    let backup = shop.types(&format!("holdfast backup {address} INTO ./part"));
    assert_ends(&backup, 8, "user mapping for postgres on server far");
    assert_ends(&backup, 8, "subscription \"feed\"");
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    assert_ends(
        &shop.types("holdfast restore ./c --to $SERVER/copy"),
        0,
        "subscription feed has no replication slot",
    );
}

#[test]
#[ignore = "long"]
fn tables_with_odd_names_and_exclusion_constraints_come_back_by_name() {
    let shop = ShopServer::new(
        "CREATE EXTENSION btree_gist;
         CREATE TABLE \"Book.ings\" (room int, during int4range, EXCLUDE USING gist (room WITH =, during WITH &&));
         CREATE TABLE \"two\nlines\u{1b}[31m\" (id int PRIMARY KEY)",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let listing = shop.types("holdfast backups show ./c --local");
    assert_ends(&listing, 0, "two\\nlines\\u{1b}[31m");
    shop.sql("DROP TABLE \"Book.ings\", \"two\nlines\u{1b}[31m\"");
    let restore = shop.types("holdfast restore ./c --to $SERVER/shop --table '\"Book.ings\"' --table 'two\nlines\u{1b}[31m'");
    restore.assert_ok();
    assert!(!(restore.stdout + &restore.stderr).contains('\u{1b}'));
    let keys = "SELECT count(*) FROM pg_constraint WHERE connamespace = 'public'::regnamespace";
    assert_eq!(shop.sql(keys), "2");
}

#[test]
fn an_administrator_who_is_no_superuser_gets_a_server_back() {
    let shop = ShopServer::new("CREATE ROLE app; CREATE ROLE feed REPLICATION; CREATE TABLE orders (id int); ALTER TABLE orders OWNER TO app;
        ALTER DATABASE shop OWNER TO app");
    shop.types("holdfast backup $SERVER INTO ./c").assert_ok();
    shop.server.psql("postgres", "DROP DATABASE shop");
    shop.server.psql(
        "postgres",
        "DROP ROLE app, feed; CREATE ROLE admin LOGIN CREATEDB CREATEROLE",
    );
    let address = shop.server.dsn_as("admin", "postgres");
    let restore = shop.types(&format!("holdfast restore FROM ./c --to {address}"));
    assert_ends(&restore, 8, "ALTER ROLE \"feed\" REPLICATION");
    assert_eq!(
        shop.sql("SELECT tableowner FROM pg_tables WHERE tablename = 'orders'"),
        "app"
    );
}

#[test]
fn a_dropped_publication_ends_the_chain_at_once() {
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    shop.types("holdfast backup $SERVER/shop INTO ./c --start-chain --publication")
        .assert_ok();
    shop.sql(&format!(
        "DROP PUBLICATION {}",
        shop.sql("SELECT pubname FROM pg_publication")
    ));
    shop.sql("INSERT INTO orders VALUES (1)");
    assert_ends(
        &shop.types("holdfast backup $SERVER/shop INTO ./c --append"),
        4,
        "was dropped",
    );
}

/// Revoked functions stand in for Aurora, which refuses them unless its `wal_level` is logical.
#[test]
#[ignore = "long"]
fn snapshot_mode_needs_no_position_in_the_wal() {
    let shop = ShopServer::new(
        "CREATE ROLE reader LOGIN IN ROLE pg_read_all_data; CREATE TABLE orders AS SELECT 1 AS id;
         REVOKE ALL ON FUNCTION pg_current_wal_lsn, pg_current_wal_insert_lsn, pg_current_wal_flush_lsn,
             pg_last_wal_replay_lsn FROM PUBLIC",
    );
    let address = shop.server.dsn_as("reader", "shop");
    shop.types(&format!("holdfast backup {address} INTO ./c"))
        .assert_ok();
    shop.types("holdfast restore ./c --to $SERVER/copy")
        .assert_ok();
    assert_eq!(shop.server.psql("copy", "TABLE orders"), "1");
}

#[test]
fn each_connection_gets_its_password_from_a_command_or_a_file() {
    let options = Options::default().hba("host all token 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\nlocal all all trust");
    let shop = ShopServer::with(
        options,
        "CREATE ROLE token LOGIN SUPERUSER PASSWORD 'of token'",
    );
    let address = shop.server.dsn_as("token", "shop");
    let command = "export HOLDFAST_PG_PASSWORD_COMMAND='echo >> calls; echo of $PGUSER'";
    shop.types(&format!("{command}; holdfast backup {address} INTO ./c"))
        .assert_ok();
    shop.types("test $(wc -l < calls) -gt 3").assert_ok();
    let from_file = format!(
        "echo 'of token' > token; holdfast backup '{address}?password_file=token' INTO ./c"
    );
    shop.types(&from_file).assert_ok();
}

#[tokio::test]
#[ignore = "long"]
async fn a_table_goes_back_to_the_member_that_has_lost_it() {
    let scenes = [(); 2].map(|()| ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)"));
    let cluster = Cluster::start(SMALL).await;
    let [kept, lost] = &scenes;
    register_servers(
        &cluster,
        "fleet",
        &[("eu", &kept.server, 0), ("us", &lost.server, 0)],
    )
    .await;
    let into = kept.directory.path("c");
    let back_up = |layer| {
        let backup = [
            "backup",
            "fleet",
            "INTO",
            &into,
            "--database",
            "shop",
            layer,
        ];
        cluster.command(&backup).assert_ok();
    };
    back_up("--start-chain");
    lost.sql("DROP TABLE orders");
    back_up("--append");
    let restore = cluster.command(&["restore", "--from", &into, "--table", "shop.public.orders"]);
    assert_ends(&restore, 0, "only on member us");
    for shop in &scenes {
        let tables = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'";
        assert_eq!(shop.sql(tables), "orders");
    }
}

#[test]
fn a_column_name_that_is_not_utf_8_costs_only_its_table() {
    let shop = ShopServer::new("SELECT");
    shop.sql("CREATE DATABASE bytes TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'");
    let write = |sql: &str| shop.server.psql("bytes", sql);
    write(
        "CREATE TABLE plain (id int PRIMARY KEY);
         DO $$ BEGIN EXECUTE E'CREATE TABLE odd (caf\\351 serial PRIMARY KEY)'; END $$",
    );
    for option in ["--start-chain", "--append"] {
        write("INSERT INTO odd DEFAULT VALUES; INSERT INTO plain SELECT count(*) FROM odd");
        let backup = shop.types(&format!("holdfast backup $SERVER/bytes INTO ./c {option}"));
        assert_ends(&backup, 8, "caf\\xe9");
    }
    let restore = shop.types("holdfast restore ./c --to $SERVER/copy --accept rows:public.odd");
    assert_ends(&restore, 0, "public.odd");
    assert_eq!(shop.server.psql("copy", "SELECT count(*) FROM plain"), "2");
}

#[test]
fn a_partition_that_is_half_detached_is_noted() {
    let shop = ShopServer::new(
        "CREATE TABLE events (id int) PARTITION BY LIST (id);
        CREATE TABLE old PARTITION OF events FOR VALUES IN (1);
        -- This is what an interrupted DETACH PARTITION … CONCURRENTLY leaves.
        UPDATE pg_inherits SET inhdetachpending = true",
    );
    let backup = shop.types("holdfast backup $SERVER/shop INTO ./c");
    assert_ends(&backup, 0, "a restore has them attached: public.old");
}
