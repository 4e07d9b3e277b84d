//! A large database opens before its foreign keys are validated.

use holdfast_tests::{ShopServer, assert_ends, wait_until};

/// The planner calls an index's immutable predicate, so a validation in an open database waits at the gate.
const SHOP: &str = "CREATE ROLE app;
    CREATE ROLE restorer LOGIN CREATEDB IN ROLE app;
    ALTER DATABASE shop OWNER TO app;
    SET ROLE app;
    CREATE SEQUENCE gate;
    CREATE FUNCTION pass_gate() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        WHILE current_database() = 'opened' AND current_query() ~ 'VALIDATE'
            AND NOT (SELECT is_called FROM public.gate) LOOP PERFORM pg_sleep(0.05); END LOOP;
        RETURN true;
    END $$;
    CREATE TABLE customers AS SELECT 1 AS id;
    ALTER TABLE customers ADD PRIMARY KEY (id);
    CREATE TABLE orders (id int, buyer int REFERENCES customers, payer int REFERENCES customers, note text);
    CREATE INDEX ON orders (id) WHERE public.pass_gate();
    COMMENT ON CONSTRAINT orders_buyer_fkey ON orders IS 'who gets it';
    INSERT INTO orders SELECT n, 1, 1, repeat(md5(n::text), 30) FROM generate_series(1, 6000) AS n;
    RESET ROLE;
    SET session_replication_role = replica;
    UPDATE orders SET payer = 404 WHERE id = 1";

const VALID_KEYS: &str =
    "SELECT string_agg(conname, ' ') FROM pg_constraint WHERE contype = 'f' AND convalidated";

const AT_THE_GATE: &str = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";

#[test]
fn the_application_writes_while_the_keys_are_validated_and_an_orphan_is_still_named() {
    let shop = ShopServer::new(SHOP);
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let to = shop.server.dsn_as("restorer", "opened");
    let restored = std::thread::scope(|scope| {
        let restoring = scope.spawn(|| shop.types(&format!("holdfast restore ./c --to {to}")));
        let find_validation = || shop.sql(&format!("SELECT pid {AT_THE_GATE}"));
        wait_until("a validation", || !find_validation().is_empty());
        let order = |buyer: u32| {
            let sql = format!("SET ROLE app; INSERT INTO orders VALUES (0, {buyer}, 1)");
            shop.server.try_psql("opened", &sql)
        };
        assert!(order(1).is_ok());
        assert!(order(2).is_err_and(|error| error.contains("orders_buyer_fkey")));
        assert_eq!(shop.server.psql("opened", VALID_KEYS), "");

        // The next attempt finds the database open, and goes on.
        let first = find_validation();
        shop.sql(&format!("SELECT pg_terminate_backend({first}, 10000)"));
        wait_until("another validation", || !find_validation().is_empty());
        shop.server.psql("opened", "SELECT nextval('gate')");
        restoring.join().expect("the command ends")
    });
    assert_ends(&restored, 0, "open: database opened can be used");
    assert_ends(&restored, 0, "need ALTER TABLE … VALIDATE CONSTRAINT");
    assert_ends(&restored, 0, "counted with all later writes");
    assert_ends(&restored, 0, "put back NOT VALID");
    assert_eq!(shop.server.psql("opened", VALID_KEYS), "orders_buyer_fkey");
    assert_eq!(
        shop.server.psql("opened", "SELECT count(*) FROM orders"),
        "6001"
    );
}

#[test]
fn keys_are_validated_first_if_an_orphan_stops_the_restore_or_the_open_database_would_hide_rows() {
    let shop = ShopServer::new(SHOP);
    shop.sql("SELECT nextval('gate'); ALTER TABLE customers ENABLE ROW LEVEL SECURITY");
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let strict = shop.types("holdfast restore ./c --to $SERVER/opened --strict");
    assert!(strict.stderr.contains("put back NOT VALID"), "{strict:?}");
    assert_eq!(
        shop.sql("SELECT count(*) FROM pg_database WHERE datname = 'opened'"),
        "0"
    );

    shop.sql("ALTER TABLE customers FORCE ROW LEVEL SECURITY");
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let to = shop.server.dsn_as("restorer", "opened");
    shop.types(&format!("holdfast restore ./c --to {to}"))
        .assert_ok();
    assert_eq!(shop.server.psql("opened", VALID_KEYS), "orders_buyer_fkey");
}
