//! A standby ignores what its server adds, and a promotion gets past a change that cannot be made in place.

use holdfast_tests::{Process, assert_ends};

use super::{ROWS, StandbyPair};

/// A provider's monitoring, and a rule that tunes each table that is created or altered.
const OF_THE_SERVER: &str = "BEGIN READ WRITE; CREATE SCHEMA monitor; CREATE EXTENSION pg_stat_statements SCHEMA monitor;
    CREATE FUNCTION monitor.one() RETURNS int IMMUTABLE RETURN 1;
    CREATE TABLE monitor.hosts (id int PRIMARY KEY DEFAULT monitor.one());
    CREATE TABLE monitor.samples (host int REFERENCES monitor.hosts);
    CREATE FUNCTION monitor.tune() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
        UPDATE pg_catalog.pg_class SET reloptions = '{autovacuum_vacuum_threshold=7}' WHERE relname = 'fresh';
        UPDATE pg_catalog.pg_attribute SET attoptions = ARRAY['pg_version=' || pg_catalog.txid_current()] WHERE attname = 'amount';
    END $$;
    CREATE EVENT TRIGGER tuning ON ddl_command_end EXECUTE FUNCTION monitor.tune(); COMMIT";

/// Objects of many kinds, which all must go and come back.
const ASSORTED: &str = "SET ROLE app; CREATE EXTENSION citext; CREATE SCHEMA more;
    CREATE TYPE more.mood AS ENUM ('sad'); CREATE TYPE pair AS (l int, r int); CREATE TYPE span AS RANGE (subtype = float8);
    CREATE DOMAIN positive AS int CHECK (VALUE > 0); CREATE COLLATION plain FROM \"C\"; CREATE SEQUENCE tickets;
    CREATE AGGREGATE tally(*) (sfunc = int8inc, stype = int8, initcond = 0);
    CREATE OPERATOR === (leftarg = int, rightarg = int, function = int4eq);
    CREATE TEXT SEARCH CONFIGURATION words (COPY = simple);
    CREATE TABLE zones (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, mood more.mood, n positive, name citext,
        CHECK (name IS DISTINCT FROM 'none'));
    CREATE FUNCTION is_zone(int) RETURNS bool LANGUAGE sql AS 'SELECT EXISTS (SELECT FROM public.zones WHERE id = $1)';
    CREATE TABLE parts (id int PRIMARY KEY, zone int) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF parts DEFAULT;
    ALTER TABLE lines ADD zone int CHECK (zone IS NULL OR is_zone(zone));
    INSERT INTO zones (mood, n) VALUES ('sad', 1); INSERT INTO parts VALUES (1, 1); UPDATE lines SET zone = 1";

pub(super) async fn what_the_server_adds_to_a_standby_does_not_rebuild_it(
    shop: &StandbyPair,
    keeper: &Process,
) {
    shop.spare.psql("shop", OF_THE_SERVER);
    let files = "SELECT pg_relation_filepath('lines')";
    let before = shop.spare.psql("shop", files);
    shop.source
        .sql("SET ROLE app; ALTER TABLE lines ADD amount int DEFAULT 7; CREATE TABLE fresh (id int PRIMARY KEY);
         COMMENT ON SCHEMA public IS NULL");
    shop.wait_for_present(keeper).await;
    assert!(!keeper.log().contains("in place"), "{}", keeper.log());
    assert_eq!(shop.spare.psql("shop", files), before);
    assert_eq!(shop.spare.psql("shop", ROWS), shop.source.sql(ROWS));
    let comment = "SELECT obj_description('public'::regnamespace) IS NULL";
    assert_eq!(shop.spare.psql("shop", comment), "t");
    shop.spare
        .psql("shop", "TABLE monitor.samples; TABLE fresh");
}

#[tokio::test]
#[ignore = "long"]
async fn a_promotion_loads_all_tables_again_if_it_cannot_rehearse() {
    let shop = StandbyPair::with(ASSORTED).await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    drop(keeper);
    shop.source.sql(
        "ALTER TYPE more.mood ADD VALUE 'glad'; COMMIT; UPDATE zones SET mood = 'glad'; DROP SEQUENCE tickets;
         ALTER TABLE lines ADD amount int DEFAULT 7; INSERT INTO orders DEFAULT VALUES",
    );
    shop.name_point("last");
    // No database can be created from a template that is closed to the role.
    shop.spare
        .psql("postgres", "ALTER DATABASE template0 IS_TEMPLATE false");
    assert_ends(
        &shop.run("promote", "--as-of last"),
        0,
        "takes as long as a restore",
    );
    shop.spare
        .psql("postgres", "ALTER DATABASE template0 IS_TEMPLATE true");
    shop.assert_promoted();
    let folded = shop
        .spare
        .try_psql("shop", "INSERT INTO zones (name) VALUES ('NONE')");
    assert!(folded.is_err_and(|error| error.contains("zones_name_check")));
}

#[tokio::test]
#[ignore = "long"]
async fn a_promotion_undoes_a_change_in_place_that_differs_from_a_restore() {
    let shop = StandbyPair::new().await;
    shop.spare.psql("postgres", "ALTER ROLE keeper SUPERUSER");
    let keeper = shop.keep(&["--reader", "analyst"]);
    shop.wait_for_present(&keeper).await;
    drop(keeper);
    shop.spoil_definitions();
    shop.source.sql(
        "ALTER TABLE lines ADD amount int DEFAULT 7; INSERT INTO orders DEFAULT VALUES; COMMENT ON SCHEMA public IS NULL",
    );
    shop.name_point("last");
    assert_ends(
        &shop.run("promote", "--as-of last"),
        0,
        "takes as long as a restore",
    );
    shop.assert_promoted();
}
