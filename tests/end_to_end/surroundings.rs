//! What the application and other tools notice of a restore, although its definitions and rows are exact.

use holdfast_tests::{ShopServer, assert_ends};

const SHOP: &str = "CREATE ROLE app;
    CREATE ROLE restorer LOGIN CREATEDB IN ROLE app;
    ALTER DATABASE shop OWNER TO app;
    SET ROLE app;
    CREATE EXTENSION tcn;
    CREATE TYPE mood AS ENUM ('calm');
    CREATE TABLE outbox (id int PRIMARY KEY, mood mood, writer int8 DEFAULT txid_current());
    CREATE TABLE coupons (id int PRIMARY KEY);
    INSERT INTO coupons VALUES (1)";

#[test]
fn a_restore_names_what_the_application_remembers_and_keeps_an_extensions_owner() {
    let shop = ShopServer::new(SHOP);
    shop.sql("ALTER DATABASE shop SET default_transaction_read_only = on");
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let to = shop.server.dsn_as("restorer", "moved");
    let restored = shop.types(&format!("holdfast restore ./c --to {to}"));
    for expected in [
        "until the application restarts: public.mood",
        "public.outbox.writer",
        "it is read-only, as its source was",
    ] {
        assert_ends(&restored, 0, expected);
    }
    shop.server.psql(
        "moved",
        "BEGIN READ WRITE; SET ROLE app; DROP EXTENSION tcn; COMMIT",
    );
}

#[test]
fn the_work_tables_of_a_restore_reach_no_subscriber_and_no_event_trigger() {
    let shop = ShopServer::new(SHOP);
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    shop.sql(
        "DROP TABLE coupons;
        CREATE PUBLICATION feed FOR ALL TABLES;
        CREATE TABLE ddl_log (query text);
        CREATE FUNCTION log_ddl() RETURNS event_trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO public.ddl_log VALUES (current_query()); END';
        CREATE EVENT TRIGGER logged ON ddl_command_end EXECUTE FUNCTION log_ddl()",
    );
    shop.sql("SELECT pg_create_logical_replication_slot('reports', 'pgoutput')");
    let restore = "holdfast restore ./c --to $SERVER/shop --table coupons";
    assert_ends(&shop.types(restore), 1, "publication feed");

    shop.sql("SELECT pg_drop_replication_slot('reports')");
    shop.sql("SELECT pg_create_logical_replication_slot('search', 'test_decoding')");
    assert_ends(&shop.types(restore), 0, "replication slot search");
    assert_eq!(shop.sql("TABLE coupons; TABLE ddl_log"), "1");
}

#[test]
#[ignore = "long: a rare corner"]
fn a_restore_ends_without_statistics_if_analyze_keeps_ending_its_session() {
    let shop = ShopServer::new(
        "CREATE FUNCTION fatal(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF current_query() ~ '^ANALYZE' THEN
                PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(10);
            END IF;
            RETURN n;
        END $$;
        CREATE TABLE coupons AS SELECT 1 AS id;
        CREATE INDEX ON coupons (public.fatal(id))",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let restored = shop.types("holdfast restore ./c --to $SERVER/moved");
    assert_ends(&restored, 0, "not analyzed, because 3 attempts");
    assert_eq!(shop.server.psql("moved", "TABLE coupons"), "1");
}
