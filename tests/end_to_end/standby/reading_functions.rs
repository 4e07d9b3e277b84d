//! Generated columns and indexes whose functions read other rows, although they claim to be immutable.

use holdfast_postgres_testing::connect;
use holdfast_tests::{Output, assert_ends, eventually};

use super::{PATIENCE, ROWS, StandbyPair};
use crate::ordinary::compare::differences;

pub(super) const READING_TABLES: &str = concat!(
    "SET ROLE app;",
    include_str!("../../../sources/postgres/tests/ordinary/functions_that_read_tables.sql")
);

const READING_ROWS: &str = "SET enable_seqscan = off; TABLE bills ORDER BY 1; SELECT count(*) FROM parcels WHERE rate_of(id) = 7";

/// Checks steps that add rows to [`READING_TABLES`], and then changes the table that they read.
pub(super) async fn add_rows_that_read_a_table(shop: &StandbyPair) {
    shop.wait_until_equal(READING_ROWS).await;
    for id in 2..=4 {
        shop.source.sql(&format!(
            r#"BEGIN; INSERT INTO "Zone Rates" VALUES ({id}, 7); INSERT INTO prices VALUES ({id});
               INSERT INTO parcels VALUES ({id}); INSERT INTO bills VALUES ({id}); COMMIT"#
        ));
        shop.wait_until_equal(READING_ROWS).await;
    }
    shop.source
        .sql(r#"UPDATE "Zone Rates" SET rate = 8; REINDEX TABLE parcels"#);
}

pub(super) fn columns_and_indexes_that_read_a_table_see_its_rows(shop: &StandbyPair) {
    shop.source
        .sql("UPDATE prices SET id = id; UPDATE bills SET id = id");
    assert_eq!(
        shop.spare.psql("shop", READING_ROWS),
        shop.source.sql(READING_ROWS)
    );
}

pub(super) const TAXED_TABLES: &str = "SET ROLE app; CREATE TABLE rates (id int PRIMARY KEY, rate int); INSERT INTO rates VALUES (1, 1);
    CREATE FUNCTION add_tax(int) RETURNS int IMMUTABLE RETURN $1 * (SELECT rate FROM rates);
    CREATE TABLE keyed (id int PRIMARY KEY GENERATED ALWAYS AS IDENTITY, net int, gross int GENERATED ALWAYS AS (add_tax(net)) STORED);
    CREATE TABLE keyless (LIKE keyed INCLUDING GENERATED);
    INSERT INTO keyed (net) VALUES (10); INSERT INTO keyless VALUES (1, 10)";

const TAXED_ROWS: &str = "TABLE keyed; TABLE keyless";
const REFRESH: &str = "UPDATE keyed SET net = net; UPDATE keyless SET net = net";

/// Checks a step that only refreshes the columns of [`TAXED_TABLES`], and then makes them stale.
pub(super) async fn compute_columns_again(shop: &StandbyPair) {
    shop.wait_until_equal(TAXED_ROWS).await;
    shop.source.sql(&format!(
        "BEGIN; UPDATE rates SET rate = 2; {REFRESH}; INSERT INTO audit VALUES (0); COMMIT"
    ));
    shop.wait_until_equal(TAXED_ROWS).await;

    // No backup has the values that the source keeps here, so a promotion gives those of a restore.
    shop.source.sql("UPDATE rates SET rate = 3");
}

pub(super) fn a_column_that_the_source_has_computed_again_is_not_stale(
    shop: &StandbyPair,
    plan: &Output,
) {
    assert_ends(plan, 0, "table public.keyed may read other rows");
    shop.source.sql(REFRESH);
    assert_eq!(
        shop.spare.psql("shop", TAXED_ROWS),
        shop.source.sql(TAXED_ROWS)
    );
}

#[tokio::test]
#[ignore = "long"]
async fn functions_may_read_large_objects_and_their_own_table() {
    let shop = StandbyPair::new().await;
    // A parent follows its children.
    let add_rows = |first: u32| {
        shop.source.sql(&format!(
            "SET ROLE app; BEGIN; SELECT lo_from_bytea({first}, 'old'); INSERT INTO files VALUES ({first}, {first});
             SELECT lo_put({first}, 0, 'new'); UPDATE files SET object = object; INSERT INTO tree VALUES ({first}, NULL); INSERT INTO tree VALUES ({first} - 1, {first});
             INSERT INTO tree VALUES ({first} - 2, {first} - 1); COMMIT"
        ))
    };
    shop.source.sql(
        "SET ROLE app; CREATE FUNCTION read_text(oid) RETURNS text IMMUTABLE RETURN convert_from(lo_get($1), 'UTF8');
         CREATE TABLE files (id int PRIMARY KEY, object oid, body text GENERATED ALWAYS AS (read_text(object)) STORED) PARTITION BY RANGE (id);
         CREATE TABLE all_files PARTITION OF files DEFAULT; CREATE INDEX ON files (read_text(object));
         CREATE FUNCTION path_of(int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT path FROM public.tree WHERE id = $1); END';
         CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree ON DELETE CASCADE,
             path text GENERATED ALWAYS AS (coalesce(path_of(parent), '') || '/' || id::text) STORED);
         CREATE FUNCTION depth_of(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT depth FROM public.tree WHERE id = $1); END';
         ALTER TABLE tree ADD depth int NOT NULL GENERATED ALWAYS AS (CASE WHEN parent IS NULL THEN 0 ELSE depth_of(parent) + 1 END) STORED;
         CREATE TABLE folders (id int PRIMARY KEY, parent int, name text);
         CREATE FUNCTION folder_of(int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT path FROM public.folders WHERE id = $1); END';
         ALTER TABLE folders ADD path text UNIQUE GENERATED ALWAYS AS (coalesce(folder_of(parent), '') || name) STORED;
         INSERT INTO folders VALUES (1, NULL, '/a'), (2, NULL, '/b'); INSERT INTO folders VALUES (3, 1, '/docs'), (4, 2, '/docs');
         CREATE TABLE notes AS SELECT 3 AS folder; CREATE INDEX ON notes (folder_of(folder))",
    );
    add_rows(10);
    shop.wait_for_layer().await;
    let keeper = shop.keep(&[]);
    let files = "TABLE files ORDER BY 1";
    let tree = "TABLE tree ORDER BY 1";
    shop.wait_until_equal(tree).await;
    add_rows(20);
    shop.wait_until_equal(files).await;
    drop(keeper);
    add_rows(30);
    shop.name_point("last");
    shop.run("promote", "").assert_ok();
    let indexed =
        "SET enable_seqscan = off; SELECT count(*) FROM files WHERE read_text(object) = 'new'";
    assert_eq!(shop.spare.psql("shop", indexed), "3");
    shop.assert_promoted();

    let query = format!("holdfast query ./c --as-of last '{tree}' --format csv");
    assert_ends(&shop.source.types(&query), 0, "/30/29/28");
    shop.spare.psql("postgres", "DROP DATABASE shop");
    let to = shop.spare.dsn_as("keeper", "postgres");
    let restore = format!("holdfast restore FROM ./c --to '{to}' --as-of last");
    assert_ends(&shop.source.types(&restore), 0, "may read other rows");
    assert_eq!(
        differences(&shop.source.server, &shop.spare, "shop"),
        [""; 0]
    );
    let indexed =
        "SET enable_seqscan = off; SELECT folder FROM notes WHERE folder_of(folder) = '/a/docs'";
    assert_eq!(shop.spare.psql("shop", indexed), "3");
    let one_table =
        "holdfast restore FROM ./c --to $SERVER/shop --table folders --new-table-name back";
    assert_ends(&shop.source.types(one_table), 4, "reads its own table");
}

#[tokio::test]
#[ignore = "long"]
async fn what_no_restore_can_compute_is_named() {
    let shop = StandbyPair::new().await;
    shop.source.sql(
        "SET ROLE app; CREATE FUNCTION is_line(int) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT $1 IN (TABLE public.line_ids)';
         CREATE INDEX of_view ON lines (is_line(id));
         CREATE FUNCTION next_number() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT coalesce(max(n), 0) + 1 FROM public.bills); END';
         CREATE TABLE bills (id int PRIMARY KEY, n int GENERATED ALWAYS AS (next_number() + 0 * id) STORED)",
    );
    shop.wait_for_layer().await;
    let _keeper = shop.keep(&[]);
    shop.wait_until_equal(ROWS).await;
    shop.source
        .sql("INSERT INTO lines VALUES (3, 1); INSERT INTO bills VALUES (1)");
    shop.wait_until_equal(ROWS).await;
    assert_ends(
        &shop.run("promote", ""),
        4,
        "table public.bills may be wrong",
    );
    let promotion = shop.run("promote", "--accept rows");
    assert_ends(&promotion, 8, "of_view");
    assert_ends(&promotion, 8, "table public.bills may be wrong");
    assert_eq!(shop.spare.psql("shop", ROWS), shop.source.sql(ROWS));
}

#[tokio::test]
#[ignore = "long"]
async fn a_promotion_that_builds_an_index_gives_way_to_a_later_one() {
    let shop = StandbyPair::new().await;
    // The index waits for the test.
    shop.source.sql(
        "SET ROLE app; CREATE FUNCTION wait(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
             WHILE EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = 7) LOOP PERFORM pg_sleep(0.1); END LOOP;
             RETURN (SELECT count(*) FROM public.orders); END $$;
         CREATE INDEX ON lines (wait(id))",
    );
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    drop(keeper);
    let holder = connect(&shop.spare, "postgres").await;
    holder
        .batch_execute("SELECT pg_advisory_lock(7)")
        .await
        .expect("a lock");
    let mut first = shop.start("promote", &[]);
    let read = |sql: &str| shop.spare.psql("postgres", sql);
    let builders = "SELECT pid FROM pg_stat_activity WHERE state = 'active' AND query ~ 'CREATE INDEX' AND datname = 'shop'";
    let earlier = eventually("the index is being built", || async {
        Some(read(builders)).filter(|pids| !pids.is_empty())
    })
    .await;
    let mut second = shop.start_as("second", "promote", &[]);
    let later = eventually("the second promotion builds it", || async {
        Some(read(builders)).filter(|pids| !pids.is_empty() && !pids.contains(&earlier))
    })
    .await;
    let sessions = "FROM pg_stat_database WHERE datname = 'shop'";
    let opened = read(&format!("SELECT sessions {sessions}"));
    eventually("the first promotion has tried again", || async {
        (read(&format!("SELECT sessions >= {opened} + 6 {sessions}")) == "t").then_some(())
    })
    .await;
    assert_eq!(read(builders), later);
    holder
        .batch_execute("SELECT pg_advisory_unlock(7)")
        .await
        .expect("the lock is released");
    for promoter in [&mut second, &mut first] {
        assert_eq!(promoter.wait(PATIENCE), 0, "{}", promoter.log());
    }
    shop.assert_promoted();
}
