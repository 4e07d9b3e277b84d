//! What is protected stays protected, or somebody is told.

use holdfast_postgres_testing::Options;
use holdfast_test_ports::free_port;
use holdfast_tests::{Process, ShopServer, assert_ends, eventually, wait_for_sql};

const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)";

/// Follows what an address names in the collection `c`.
fn follow(shop: &ShopServer, address: &str) -> Process {
    let into = shop.directory.path("c");
    let state = shop.directory.path("follower");
    let line = format!("backup {address} INTO {into} --recovery-point 2s --state-dir {state}");
    Process::start(
        "follower",
        shop.directory.root(),
        line.split(' ').map(String::from).collect(),
    )
}

#[tokio::test]
async fn the_plan_is_for_the_whole_life_of_the_schedule() {
    let options = Options::default()
        .set("max_replication_slots", "2")
        .set("max_slot_wal_keep_size", "-1");
    let shop = ShopServer::with(options, "CREATE ROLE app; CREATE TABLE orders (id int PRIMARY KEY);
        ALTER TABLE orders OWNER TO app; CREATE ROLE backup LOGIN REPLICATION CREATEDB IN ROLE pg_read_all_data");
    let line = format!(
        "holdfast protect postgres://backup@127.0.0.1:{}/shop INTO ./c --dry-run --data-dir one --listen 127.0.0.1:{}",
        shop.server.port(),
        free_port()
    );
    let refusal = shop.types(&line);
    assert_ends(&refusal, 4, "max_replication_slots = 3;");
    assert_ends(&refusal, 4, "ALTER SYSTEM SET max_slot_wal_keep_size");
    assert_ends(&refusal, 4, "does not meet 2 requirements");
    let accepted = shop.types(&format!("{line} --accept unlimited-wal"));
    assert_ends(&accepted, 4, "does not meet 1 requirement");
    let plan = shop.types(&format!("{line} --recovery-point none"));
    assert_ends(&plan, 0, "GRANT \"app\" TO \"backup\";");
    assert_ends(&plan, 0, "ALTER SYSTEM SET max_slot_wal_keep_size");
}

#[tokio::test]
#[ignore = "long"]
async fn more_databases_than_seats_are_followed_exactly() {
    let shop = ShopServer::with(Options::default().set("max_connections", "44"), ORDERS);
    let names = ["shop", "a", "b", "c", "d"];
    for name in &names[1..] {
        shop.server
            .psql("postgres", &format!("CREATE DATABASE {name} TEMPLATE shop"));
    }
    let _follower = follow(
        &shop,
        &format!("postgres://postgres@127.0.0.1:{}", shop.server.port()),
    );
    // The database `postgres` is followed too.
    let followed = names.len() + 1;
    shop.wait_for_logs(followed).await;
    for name in names {
        shop.server.psql(
            name,
            "INSERT INTO orders VALUES (2); DELETE FROM orders WHERE id = 1",
        );
    }
    shop.wait_for_logs(followed).await;
    let written = shop.sql("SELECT pg_current_wal_flush_lsn()");
    let standing = "SELECT count(DISTINCT datname) FROM pg_stat_activity WHERE backend_type = 'walsender' AND state = 'active'
        AND query LIKE 'START_REPLICATION%'";
    assert!(shop.sql(standing).parse::<u32>().expect("a count") <= 2);
    let has_advanced =
        format!("count(*) = 0 FROM pg_replication_slots WHERE confirmed_flush_lsn < '{written}'");
    wait_for_sql(&shop.server, "shop", &has_advanced).await;
    shop.types("holdfast point add written ./c").assert_ok();
    for name in names {
        let line = format!(
            "holdfast restore ./c --database {name} --to $SERVER/back_{name} --as-of latest"
        );
        shop.types(&line).assert_ok();
        assert_eq!(
            shop.server.psql(&format!("back_{name}"), "TABLE orders"),
            "2"
        );
    }
}

#[tokio::test]
async fn a_table_that_cannot_be_read_is_told_until_it_is_backed_up_again() {
    let shop = ShopServer::new(&format!(
        "{ORDERS}; CREATE ROLE backup LOGIN REPLICATION IN ROLE pg_read_all_data"
    ));
    let follower = follow(
        &shop,
        &format!("postgres://backup@127.0.0.1:{}/shop", shop.server.port()),
    );
    shop.wait_for_log().await;
    shop.sql("ALTER TABLE orders ENABLE ROW LEVEL SECURITY");
    let loss = "public.orders in database shop is not protected";
    assert_ends(&shop.types("holdfast point add lost ./c"), 8, loss);
    eventually("the follower tells", || async {
        follower.log().contains("BYPASSRLS").then_some(())
    })
    .await;
    shop.sql("ALTER ROLE backup BYPASSRLS");
    eventually("the table is back", || async {
        let line = "holdfast query ./c --as-of latest --server $SERVER --format csv 'TABLE orders'";
        (shop.types(line).stdout == "id\n1\n").then_some(())
    })
    .await;
    shop.types("holdfast point add found ./c").assert_ok();
}

#[tokio::test]
async fn a_database_brings_its_roles_to_a_server_that_lacks_them() {
    let shop = ShopServer::new(&format!(
        "{ORDERS}; CREATE ROLE owner; CREATE ROLE app LOGIN IN ROLE owner; CREATE ROLE reader; CREATE ROLE stranger;
         ALTER TABLE orders OWNER TO owner; GRANT SELECT ON orders TO reader"
    ));
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    for sql in [
        "DROP DATABASE shop WITH (FORCE)",
        "DROP ROLE owner, app, reader, stranger",
    ] {
        shop.server.psql("postgres", sql);
    }
    assert_ends(
        &shop.types("holdfast restore FROM ./c --to $SERVER"),
        0,
        "the server lacks it",
    );
    let readers = "SELECT string_agg(rolname, ' ' ORDER BY rolname) FROM pg_roles
        WHERE oid >= 16384 AND (has_table_privilege(oid, 'orders', 'SELECT') OR rolname = 'stranger')";
    assert_eq!(shop.sql(readers), "app owner reader");
}

#[tokio::test]
async fn the_settings_of_a_database_keep_its_encoding() {
    let shop = ShopServer::new(ORDERS);
    let create = "CREATE DATABASE baltic TEMPLATE template0 ENCODING 'LATIN4' LOCALE 'C'";
    shop.server.psql("postgres", create);
    shop.server.psql(
        "baltic",
        "SET client_encoding = 'UTF8'; ALTER DATABASE baltic SET search_path = U&'sk\\0101pis';
         COMMENT ON DATABASE baltic IS U&'R\\012Bga'",
    );
    shop.types("holdfast backup $SERVER/baltic INTO ./c && holdfast restore ./c --to $SERVER/back")
        .assert_ok();
    let texts = "SELECT convert_to(current_setting('search_path') || shobj_description(oid, 'pg_database'), 'UTF8')
        FROM pg_database WHERE datname = current_database()";
    assert_eq!(
        shop.server.psql("back", texts),
        shop.server.psql("baltic", texts)
    );
}

#[tokio::test]
#[ignore = "long"]
async fn a_whole_server_has_its_templates_and_names_its_closed_databases() {
    let shop = ShopServer::new(&format!(
        "{ORDERS}; CREATE ROLE tuner; GRANT SET ON PARAMETER log_statement TO tuner"
    ));
    for sql in [
        "CREATE DATABASE model TEMPLATE shop IS_TEMPLATE true",
        "CREATE DATABASE frozen IS_TEMPLATE true ALLOW_CONNECTIONS false",
        "CREATE DATABASE archive ALLOW_CONNECTIONS false",
    ] {
        shop.server.psql("postgres", sql);
    }
    let backup = shop.types("holdfast backup $SERVER INTO ./c");
    assert_ends(&backup, 8, "database archive is not in the backup");
    assert_ends(&backup, 8, "database frozen is not in the backup");
    for sql in [
        "ALTER DATABASE model IS_TEMPLATE false",
        "DROP DATABASE model",
        "DROP DATABASE shop",
        "DROP OWNED BY tuner; DROP ROLE tuner",
    ] {
        shop.server.psql("postgres", sql);
    }
    assert_ends(
        &shop.types("holdfast restore FROM ./c --to $SERVER --accept database"),
        0,
        "archive",
    );
    let facts = "SELECT id, datistemplate, has_parameter_privilege('tuner', 'log_statement', 'SET')
        FROM orders, pg_database WHERE datname = 'model'";
    assert_eq!(shop.server.psql("model", facts), "1|t|t");
}

#[tokio::test]
#[ignore = "long"]
async fn a_new_database_that_is_closed_to_the_role_is_told_until_it_is_backed_up() {
    let shop = ShopServer::new(&format!(
        "{ORDERS}; CREATE ROLE backup LOGIN REPLICATION IN ROLE pg_read_all_data"
    ));
    let _follower = follow(
        &shop,
        &format!("postgres://backup@127.0.0.1:{}", shop.server.port()),
    );
    shop.wait_for_logs(2).await;
    for sql in [
        "CREATE DATABASE tenant ALLOW_CONNECTIONS false",
        "REVOKE CONNECT ON DATABASE tenant FROM PUBLIC; ALTER DATABASE tenant ALLOW_CONNECTIONS true",
    ] {
        shop.server.psql("postgres", sql);
    }
    shop.server.psql("tenant", ORDERS);
    let point = shop.types("holdfast point add lost ./c");
    assert_ends(&point, 8, "database tenant is not protected");
    shop.sql("GRANT CONNECT ON DATABASE tenant TO backup");
    eventually("the database is backed up", || async {
        let line =
            "holdfast query ./c --database tenant --server $SERVER --format csv 'TABLE orders'";
        (shop.types(line).stdout == "id\n1\n").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn a_smart_shutdown_does_not_wait_for_the_follower() {
    let shop = ShopServer::new(ORDERS);
    let address = format!("postgres://postgres@127.0.0.1:{}/shop", shop.server.port());
    let _follower = follow(&shop, &address);
    shop.wait_for_log().await;
    let pid_file = format!("{}/postmaster.pid", shop.sql("SHOW data_directory"));
    shop.types(&format!("kill -TERM $(head -1 {pid_file})"))
        .assert_ok();
    eventually("the server has stopped", || async {
        (!std::path::Path::new(&pid_file).exists()).then_some(())
    })
    .await;
}
