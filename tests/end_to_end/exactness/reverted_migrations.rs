//! A complete point after DDL that was made and reverted. Only the lines in between show such DDL.

use holdfast_postgres_testing::connect;
use holdfast_tests::clock;

use crate::exactness::followed_database::FollowedDatabase;
use crate::exactness::truth::Truth;

/// Keeps the automatic incremental from ending.
const OPEN_WRITER: &str = "BEGIN; SELECT pg_current_xact_id()";

const RENAME_COLUMN: &str = "ALTER TABLE $T RENAME a TO z; UPDATE $T SET z = 'z' WHERE id < 9;
    ALTER TABLE $T RENAME z TO a";

/// The name of a table, and a reverted migration of that table.
const MIGRATIONS: [(&str, &str); 9] = [
    ("renamed_column", RENAME_COLUMN),
    (
        "swapped_columns",
        "ALTER TABLE $T RENAME a TO z; ALTER TABLE $T RENAME b TO a; ALTER TABLE $T RENAME z TO b;
         UPDATE $T SET a = 'z' WHERE id < 9;
         ALTER TABLE $T RENAME a TO z; ALTER TABLE $T RENAME b TO a; ALTER TABLE $T RENAME z TO b",
    ),
    (
        "renamed_key",
        "ALTER TABLE $T RENAME id TO z; DELETE FROM $T WHERE z < 9; ALTER TABLE $T RENAME z TO id",
    ),
    (
        "retyped_column",
        "ALTER TABLE $T ALTER a TYPE varchar; UPDATE $T SET a = 'z' WHERE id < 9; ALTER TABLE $T ALTER a TYPE text",
    ),
    (
        "added_column",
        "ALTER TABLE $T ADD z int; UPDATE $T SET z = 1, a = 'z' WHERE id < 9; ALTER TABLE $T DROP z",
    ),
    (
        "renamed_table",
        "ALTER TABLE $T RENAME TO z; UPDATE z SET a = 'z' WHERE id < 9; ALTER TABLE z RENAME TO $T;
         ALTER TABLE $T OWNER TO pg_monitor",
    ),
    (
        "keyless_appended",
        "ALTER TABLE $T RENAME a TO z; INSERT INTO $T VALUES (0, 'z'); ALTER TABLE $T RENAME z TO a",
    ),
    ("keyless_full_renamed", RENAME_COLUMN),
    (
        "keyless_full_unidentified",
        "ALTER TABLE $T REPLICA IDENTITY DEFAULT; UPDATE $T SET a = 'z' WHERE id < 9;
         ALTER TABLE $T REPLICA IDENTITY FULL, SET (fillfactor = 20)",
    ),
];

/// Creates a table that is too large for a scan after each DDL.
fn create_table(table: &str) -> String {
    let key = if table.starts_with("keyless") {
        ""
    } else {
        "PRIMARY KEY"
    };
    let identity = if table.starts_with("keyless_full") {
        "FULL"
    } else {
        "DEFAULT"
    };
    format!(
        "CREATE TABLE {table} (id int {key}, a text, b text, views int) WITH (fillfactor = 10);
         ALTER TABLE {table} REPLICA IDENTITY {identity};
         INSERT INTO {table} SELECT i, 'a', repeat('b', 500) FROM generate_series(1, 200) i;"
    )
}

/// The new default is harmless DDL, which excuses the other writes of the columns. In one transaction, no
/// point sees the table in between.
fn write_migration(table: &str, migration: &str) -> String {
    format!("BEGIN; {migration}; ALTER TABLE $T ALTER views SET DEFAULT 1; COMMIT;")
        .replace("$T", table)
}

async fn assert_exact_point(shop: &mut FollowedDatabase) {
    let point = shop.followed.reach_point(clock(shop.server)).await;
    let (copy, job) = shop.run_restore(point, &[], true).await;
    assert_eq!((job.error, job.problems), (None, Vec::new()));
    let want = Truth::read(shop.server, &shop.database);
    want.assert_is(&Truth::read(shop.server, &copy), "the point");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_point_after_a_reverted_migration_restores() {
    let tables = MIGRATIONS.map(|(table, _)| create_table(table));
    let mut shop = FollowedDatabase::with(&tables.concat(), &[("point_budget", "100%")]).await;
    let holder = connect(shop.server, "postgres").await;
    holder.batch_execute(OPEN_WRITER).await.expect("a writer");
    let migrations = MIGRATIONS.map(|(table, migration)| write_migration(table, migration));
    shop.server.psql(&shop.database, &migrations.concat());
    assert_exact_point(&mut shop).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_next_follower_knows_of_a_reverted_migration() {
    for publication in ["false", "true"] {
        let options = [("point_budget", "100%"), ("publication", publication)];
        let mut shop = FollowedDatabase::with(&create_table("docs"), &options).await;
        let holder = connect(shop.server, "postgres").await;
        holder.batch_execute(OPEN_WRITER).await.expect("a writer");
        shop.run_to_point(&write_migration("docs", RENAME_COLUMN))
            .await;
        for worker in &mut shop.followed.system.cluster.workers {
            worker.kill();
            worker.restart();
        }
        assert_exact_point(&mut shop).await;
    }
}

/// Release 0.5.0 has stored such points, and the fail point does so too.
#[cfg(debug_assertions)]
#[tokio::test]
async fn latest_goes_back_before_points_that_cannot_be_restored() {
    use holdfast_tests::{Process, ShopServer, assert_ends, holdfast_binary};

    let shop = ShopServer::new(&create_table("docs"));
    let line = format!(
        "HOLDFAST_FAIL_POINT=trusts-lines {} backup {} INTO {} --recovery-point 1s --state-dir {}",
        holdfast_binary().display(),
        shop.server.dsn("shop"),
        shop.directory.path("c"),
        shop.directory.path("follower"),
    );
    let words = line.split(' ').map(String::from).collect();
    let mut follower =
        Process::start_binary("env".as_ref(), "follower", shop.directory.root(), words);
    shop.wait_for_log().await;
    let holder = connect(&shop.server, "postgres").await;
    holder.batch_execute(OPEN_WRITER).await.expect("a writer");
    // From here on, only points restore the database.
    shop.sql("CREATE TABLE notes AS SELECT 1 AS n");
    shop.types("holdfast point add safe ./c").assert_ok();
    let want = Truth::read(&shop.server, "shop");
    shop.sql(&write_migration("docs", RENAME_COLUMN));
    shop.types("holdfast point add reverted ./c").assert_ok();
    shop.sql("INSERT INTO notes VALUES (2); CREATE VIEW v AS SELECT; SELECT pg_sleep(1)");
    shop.types("holdfast point add later ./c").assert_ok();
    follower.kill();

    let latest = "holdfast restore ./c --to $SERVER/copy --as-of latest";
    assert_ends(&shop.types(latest), 4, "--accept last-commits");
    assert_ends(
        &shop.types(&format!("{latest} --accept last-commits")),
        0,
        "s earlier",
    );
    std::fs::write(shop.directory.path("mask"), "otherwise = 'scramble'").expect("a file");
    let masked = "holdfast restore ./c --to $SERVER/staging --as-of latest --mask mask --replace";
    assert_ends(&shop.types(masked), 0, "s earlier");
    want.assert_is(&Truth::read(&shop.server, "copy"), "the last good point");
    let named = shop.types("holdfast restore ./c --to $SERVER/named --as-of later");
    assert_ends(&named, 4, "restore --as-of ");
    let (_, hint) = named.stderr.split_once("restore --as-of ").expect("a hint");
    let (time, _) = hint.split_once(',').expect("a time");
    let remedy = format!("holdfast restore ./c --to $SERVER/named --as-of {time}");
    shop.types(&remedy).assert_ok();
    want.assert_is(&Truth::read(&shop.server, "named"), "the hint's state");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_sequence_is_a_gap_in_the_report_too() {
    let mut shop = FollowedDatabase::new("").await;
    shop.run("INSERT INTO victims VALUES (1)").await;
    let locker = connect(shop.server, &shop.database).await;
    let lock = "BEGIN; ALTER SEQUENCE orders_id_seq RENAME TO locked";
    locker.batch_execute(lock).await.expect("a lock");
    let time = shop.run("INSERT INTO victims VALUES (2)").await;
    shop.refusal(time, &[], "public.orders_id_seq").await;
    let database = shop.followed.reach(time).await;
    let restorable = holdfast_client::restorable_whole(&database).expect("a time");
    assert!(restorable < time, "{database:?}");
}
