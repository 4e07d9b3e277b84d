//! The rules of complete points that random runs rarely need.

use holdfast_postgres_testing::{Options, Server, connect};
use holdfast_tests::{clock, eventually, wait_for_sql};
use holdfast_types::Millis;

use crate::exactness::follow_points;
use crate::exactness::followed_database::FollowedDatabase;
use crate::exactness::truth::Truth;

const BUDGET: (&str, &str) = ("point_budget", "100%");

/// They are large enough that a point stores only their changes.
const TABLES: &str = "CREATE TABLE reused AS SELECT i AS n, md5(i::text) FROM generate_series(1, 900) i;
    CREATE TABLE sorted AS TABLE reused; CREATE INDEX ON sorted (n DESC); ALTER TABLE sorted CLUSTER ON sorted_n_idx;
    CREATE TABLE nested AS TABLE reused";

const VISITS: &str = "CREATE TABLE visits AS SELECT generate_series(1, 40000) AS n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_points_of_one_chain_have_the_tables_that_the_log_lacks() {
    let tables = [VISITS, follow_points::NOTES, TABLES, follow_points::CACHE].join(";");
    let mut shop = FollowedDatabase::with(&tables, &[BUDGET]).await;
    a_large_table_without_a_key_is_not_scanned_until_a_row_is_removed(&mut shop).await;
    // So many rows would slow down each later restore and comparison.
    shop.server.psql(&shop.database, "DELETE FROM visits");
    follow_points::a_locked_table_is_named_and_an_old_point_is_no_silent_answer(&mut shop).await;
    a_point_sees_reused_addresses_new_files_and_subtransactions(&mut shop).await;
    follow_points::a_crash_of_the_server_empties_unlogged_tables_in_later_points(&mut shop).await;
    // This ends the chain.
    follow_points::a_point_is_named_while_a_new_full_takes_over(&shop).await;
}

async fn a_point_sees_reused_addresses_new_files_and_subtransactions(shop: &mut FollowedDatabase) {
    let server = shop.server;
    let database = shop.database.clone();
    shop.run_to_point("INSERT INTO victims VALUES (1)").await;

    // Both leave as many rows as before, at the same addresses.
    let writer = connect(server, &database).await;
    for sql in [
        "DELETE FROM reused WHERE n = 900",
        "VACUUM reused",
        "INSERT INTO reused VALUES (10)",
        "CLUSTER sorted",
    ] {
        writer.batch_execute(sql).await.expect("a change");
    }
    // A later commit moves the snapshot past the subtransaction, which it does not list as running.
    let open = "BEGIN; INSERT INTO victims VALUES (2); SAVEPOINT s; INSERT INTO nested VALUES (1); RELEASE s";
    writer.batch_execute(open).await.expect("a subtransaction");
    shop.run_to_point("DELETE FROM sorted WHERE n = 1; DELETE FROM nested WHERE n = 1")
        .await;
    writer.batch_execute("COMMIT").await.expect("a commit");

    let point = shop.followed.reach_point(clock(server)).await;
    let copy = shop.restore(point, &[]).await.expect("a restore");
    Truth::read(server, &database).assert_is(&Truth::read(server, &copy), "the point");
}

/// Each transaction adds a row to a table of the log, and one to a scanned table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_point_has_the_unflushed_commits_that_it_sees_in_a_later_epoch() {
    let server = Server::start_alike(Options::default()).keep_for_test();
    server.stop();
    server.run_on_data("pg_resetwal", &["--epoch", "3"]);
    server.launch();
    let database = server.create_database("shop");
    let mut shop =
        FollowedDatabase::on(server, database, "CREATE TABLE loose (id int)", &[BUDGET]).await;
    let writer = connect(server, &shop.database).await;
    let writing = writer.batch_execute(
        "DO $$ BEGIN SET synchronous_commit = off; FOR i IN 1..1e9 LOOP
           INSERT INTO victims VALUES (i); INSERT INTO loose VALUES (i); COMMIT; PERFORM pg_sleep(i % 2 * 0.001);
         END LOOP; END $$",
    );
    let reaching = async {
        let first = shop.followed.reach_point(clock(server)).await;
        shop.followed.reach_point(first.plus(Millis(1))).await
    };
    let point = tokio::select! {
        point = reaching => point,
        ended = writing => panic!("the writer has ended: {ended:?}"),
    };
    server.psql(
        "postgres",
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query LIKE 'DO %'",
    );
    let copy = shop.restore(point, &[]).await.expect("a restore");
    let count = |table: &str| server.psql(&copy, &format!("SELECT count(*) FROM {table}"));
    assert_eq!(count("victims"), count("loose"));
    assert_ne!(count("loose"), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_table_that_is_rewritten_after_the_snapshot_is_not_read_as_empty() {
    // A point waits for a lock for a tenth of this.
    let server =
        Server::start_alike(Options::default().set("deadlock_timeout", "60s")).keep_for_test();
    let database = server.create_database("shop");
    let mut shop = FollowedDatabase::on(server, database.clone(), TABLES, &[BUDGET]).await;
    shop.followed.reach_point(clock(server)).await;
    let holder = connect(server, &database).await;
    holder
        .batch_execute("BEGIN; LOCK reused")
        .await
        .expect("a lock");
    server.psql(&database, "INSERT INTO victims VALUES (1)");
    let waits = "count(*) > 0 FROM pg_locks WHERE NOT granted";
    wait_for_sql(server, &database, waits).await;
    let time = clock(server);
    server.psql(
        &database,
        "BEGIN; TRUNCATE nested; INSERT INTO nested TABLE sorted; COMMIT",
    );
    holder.batch_execute("COMMIT").await.expect("an end");
    shop.followed.reach_point(clock(server)).await;

    let (copy, job) = shop.run_restore(time, &[], false).await;
    match job.error {
        None => assert_eq!(server.psql(&copy, "SELECT count(*) FROM nested"), "900"),
        Some(refusal) => assert!(refusal.hint.contains("restore as_of"), "{refusal:?}"),
    }
}

/// The log names columns but does not number them, so these changes look alike before and after.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_column_that_replaces_its_namesake_does_not_get_its_values() {
    // An altered table is copied if it is small.
    let table = "CREATE TABLE twice (id int PRIMARY KEY, n int); INSERT INTO twice SELECT generate_series(1, 50000), 1";
    let mut shop = FollowedDatabase::with(table, &[BUDGET]).await;
    let writer = connect(shop.server, "postgres").await;
    // An open writer keeps the automatic incremental from ending.
    writer
        .batch_execute("BEGIN; SELECT pg_current_xact_id()")
        .await
        .expect("a transaction");
    let sql = "UPDATE twice SET n = 9 WHERE id = 1; ALTER TABLE twice DROP n; ALTER TABLE twice ADD n int DEFAULT 7";
    let point = shop.run_to_point(sql).await;
    let copy = shop.restore(point, &[]).await.expect("a restore");
    assert_eq!(
        shop.server.psql(&copy, "SELECT sum(n) FROM twice"),
        "350000"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_row_that_was_written_before_its_table_was_published_is_not_lost() {
    let mut shop = FollowedDatabase::with("", &[BUDGET, ("publication", "true")]).await;
    let server = shop.server;
    let database = shop.database.clone();
    let writer = connect(server, &database).await;
    let create =
        "CREATE TABLE fresh (id int PRIMARY KEY); COMMIT; BEGIN; INSERT INTO fresh VALUES (1)";
    writer.batch_execute(create).await.expect("an open writer");
    let publishing = async {
        let is_published = "SELECT count(*) FROM pg_publication_tables WHERE tablename = 'fresh'";
        eventually("the table is published", || async {
            (server.psql(&database, is_published) == "1").then_some(())
        })
        .await;
        shop.followed.reach_point(clock(server)).await;
        writer.batch_execute("COMMIT").await.expect("a commit");
    };
    tokio::join!(shop.followed.append(), publishing);
    let point = shop.run_to_point("INSERT INTO fresh VALUES (2)").await;
    let copy = shop.restore(point, &[]).await.expect("a restore");
    assert_eq!(server.psql(&copy, "SELECT sum(id) FROM fresh"), "3");
}

/// The log does not show that a table had no replica identity while its keys were updated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_new_file_does_not_excuse_hidden_updates_of_keys() {
    const NAMES: [&str; 3] = ["vacuumed", "truncated_first", "truncated_last"];
    // The first row's key is a TOAST value.
    let fill = |table: &str| {
        format!(
            "INSERT INTO {table} SELECT 1, string_agg(md5(i::text), '') FROM generate_series(1, 71) i;
             INSERT INTO {table} VALUES (2, 'short')"
        )
    };
    let hide = |table: &str, id: u32| {
        format!(
            "ALTER TABLE {table} REPLICA IDENTITY NOTHING; UPDATE {table} SET id = -id WHERE id = {id};
             ALTER TABLE {table} REPLICA IDENTITY DEFAULT"
        )
    };
    let refill = |table: &str| format!("TRUNCATE {table}; {}", fill(table));
    let create = |table: &str| {
        let columns = "id int, name text, PRIMARY KEY (name, id)";
        format!("CREATE TABLE {table} ({columns}); {}", fill(table))
    };
    let mut shop = FollowedDatabase::with(&NAMES.map(create).join(";"), &[BUDGET]).await;
    let server = shop.server;
    let database = shop.database.clone();
    let holder = connect(server, "postgres").await;
    // An open writer keeps the automatic incremental from ending.
    let open = "BEGIN; SELECT pg_current_xact_id()";
    holder.batch_execute(open).await.expect("a transaction");

    server.psql(&database, "VACUUM FULL vacuumed");
    server.psql(&database, &refill("truncated_first"));
    shop.followed.reach_point(clock(server)).await;
    server.psql(&database, &hide("vacuumed", 2));
    server.psql(&database, &hide("truncated_first", 2));
    let at_once = [hide("truncated_last", 1), refill("truncated_last")];
    let point = shop.run_to_point(&at_once.join(";")).await;

    let (copy, job) = shop.run_restore(point, &[], true).await;
    assert_eq!((job.error, job.problems), (None, Vec::new()));
    Truth::read(server, &database).assert_is(&Truth::read(server, &copy), "the point");
}

/// A scan would wait for the lock.
async fn a_large_table_without_a_key_is_not_scanned_until_a_row_is_removed(
    shop: &mut FollowedDatabase,
) {
    let server = shop.server;
    let database = shop.database.clone();
    shop.run_to_point("INSERT INTO visits VALUES (0), (0)")
        .await;
    let holder = connect(server, &database).await;
    holder
        .batch_execute("BEGIN; LOCK visits")
        .await
        .expect("a lock");
    let inserted = shop.run_to_point("INSERT INTO orders DEFAULT VALUES").await;
    holder.batch_execute("COMMIT").await.expect("an end");
    let deleted = shop
        .run_to_point("DELETE FROM visits WHERE n > 39000")
        .await;
    for (point, rows) in [(inserted, "40002"), (deleted, "39002")] {
        let copy = shop.restore(point, &[]).await.expect("a restore");
        assert_eq!(server.psql(&copy, "SELECT count(*) FROM visits"), rows);
    }
}
