//! Complete points restore what the log lacks, say how old they are, and yield to the application.

use holdfast_client::{ControlApi, v1};
use holdfast_format::{CatalogFile, Segment};
use holdfast_postgres_testing::{Options, Server, connect};
use holdfast_tests::{clock, eventually, run};
use holdfast_types::{Millis, Timestamp};
use std::time::Duration;

use crate::exactness::cluster::SOURCE;
use crate::exactness::follow::{segments_in, take_full};
use crate::exactness::followed_database::FollowedDatabase;
use crate::exactness::truth::Truth;

pub(super) const NOTES: &str =
    "CREATE TABLE notes (line text); INSERT INTO notes VALUES ('a'), ('a'), ('b')";
const LINES: &str = "SELECT string_agg(line, '' ORDER BY line) FROM notes";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_point_has_what_the_log_lacks_and_is_never_later_than_asked() {
    let more = format!(
        "{NOTES}; CREATE UNLOGGED TABLE cache (id int PRIMARY KEY); CREATE TABLE nothing ();
         SELECT lo_from_bytea(70000, 'old'), lo_from_bytea(70001, 'gone')"
    );
    let mut shop = FollowedDatabase::new(&more).await;
    let sql = "UPDATE notes SET line = 'c' WHERE line = 'b'; INSERT INTO cache VALUES (1);
               INSERT INTO nothing DEFAULT VALUES; INSERT INTO orders (state) VALUES ('late');
               SELECT lo_put(70000, 5000, 'new'), lo_unlink(70001), lo_create(70002)";
    let point = shop.run_to_point(sql).await;
    let server = shop.server;
    let want = Truth::read(shop.server, &shop.database);
    shop.run_to_point("DELETE FROM notes; DELETE FROM orders")
        .await;

    // The time of a point is exact, and any other time is not.
    let copy = shop.restore(point, &[]).await.expect("a restore");
    want.assert_is(&Truth::read(server, &copy), "the point");
    assert_eq!(server.psql(&copy, "SELECT nextval('orders_id_seq')"), "5");
    let later = point.plus(Millis(1));
    let refusal = shop.refusal(later, &[], "public.notes").await;
    assert!(
        refusal.hint.contains(&format!("as_of {point},")),
        "{refusal:?}"
    );

    let (copy, job) = shop.run_restore(later, &["notes"], false).await;
    assert_eq!(server.psql(&copy, LINES), "aac");
    let note = format!("the complete point of {point}, which is 0.001 s earlier");
    assert!(job.notes.iter().any(|text| text.contains(&note)), "{job:?}");
    assert_eq!(job.problems, Vec::<String>::new());
    assert_eq!(job.data_as_of(), holdfast_types::Hlc::at(point).to_string());
}

pub(super) async fn a_locked_table_is_named_and_an_old_point_is_no_silent_answer(
    shop: &mut FollowedDatabase,
) {
    shop.run_to_point("INSERT INTO notes VALUES ('c')").await;
    let locker = connect(shop.server, &shop.database).await;
    locker
        .batch_execute("BEGIN; LOCK notes")
        .await
        .expect("a lock");
    shop.run("INSERT INTO orders DEFAULT VALUES").await;
    let is_named = |database: &v1::FollowedDatabase| {
        database.hindrance.contains("notes") && database.hindrance.contains("lock")
    };
    let database = shop.followed.until("a hindrance", is_named).await;
    let point: Timestamp = database.complete_until.parse().expect("a time");
    let time = point.plus(Millis(1500));
    shop.followed.reach(time).await;

    let (_, job) = shop.run_restore(time, &[], false).await;
    let hint = job.error.expect("it is too old").hint;
    assert!(hint.contains(&format!("as_of {point},")), "{hint}");
    let (_, job) = shop.run_restore("latest", &[], false).await;
    let refusal = job.error.expect("it lacks a commit");
    assert!(
        refusal.hint.contains("--accept last-commits"),
        "{refusal:?}"
    );

    locker.batch_execute("COMMIT").await.expect("a commit");
    shop.followed
        .until("no hindrance", |database| database.hindrance.is_empty())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_point_carries_an_altered_table_without_reading_it() {
    let more = "CREATE TABLE large (junk int, id int PRIMARY KEY, v text);
                INSERT INTO large SELECT 0, i, md5(i::text) FROM generate_series(1, 20000) i";
    let mut shop = FollowedDatabase::new(more).await;
    // An open writer keeps the automatic incremental from ending.
    let writer = connect(shop.server, "postgres").await;
    let begin = "BEGIN; SELECT pg_current_xact_id()";
    writer.batch_execute(begin).await.expect("a transaction");
    for ddl in ["ADD n int DEFAULT 7", "RENAME n TO m", "DROP junk"] {
        let sql = format!(
            "UPDATE large SET v = v || '.' WHERE id % 999 = 0; ALTER TABLE large {ddl};
             UPDATE large SET id = -id WHERE id % 2999 = 0; DELETE FROM large WHERE id = (SELECT max(id) FROM large)"
        );
        let point = shop.run_to_point(&sql).await;
        let want = Truth::read(shop.server, &shop.database);
        let copy = shop.restore(point, &[]).await.expect("a restore");
        want.assert_is(&Truth::read(shop.server, &copy), ddl);
    }
    let collection = shop.followed.system.cluster.collection();
    let (_, segment) = segments_in(&collection).pop().expect("a segment");
    let data = segment.ancestors().nth(2).expect("its log").join("data");
    let files = data.read_dir().expect("objects").flatten();
    let largest = files
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .max();
    assert!(largest < Some(50_000), "the table was copied: {largest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_table_that_loses_its_key_leaves_the_publication_and_is_scanned() {
    let mut shop = FollowedDatabase::with("", &[("publication", "true")]).await;
    shop.run_to_point("ALTER TABLE orders DROP CONSTRAINT orders_pkey")
        .await;
    let point = shop.run_to_point("UPDATE orders SET state = 'paid'").await;
    let want = Truth::read(shop.server, &shop.database);
    let copy = shop.restore(point, &[]).await.expect("a restore");
    want.assert_is(&Truth::read(shop.server, &copy), "the point");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_sums_of_a_point_show_that_the_log_lost_a_row() {
    let mut shop = FollowedDatabase::new(NOTES).await;
    let point = shop.run_to_point("INSERT INTO victims VALUES (1)").await;
    for (_, path) in segments_in(&shop.followed.system.cluster.collection()) {
        let file = std::fs::read(&path).expect("a file").into();
        let content = CatalogFile::decode(&file).expect("its content");
        let mut segment = Segment::decode(&content).expect("a segment");
        if !std::mem::take(&mut segment.tail).is_empty() {
            let file = CatalogFile::encode(&segment.encode().expect("bytes"), None);
            std::fs::write(path, file.expect("a file").bytes).expect("written");
        }
    }
    let (_, job) = shop.run_restore(point, &[], false).await;
    let expected = "table public.victims has 0 rows, but the server had 1";
    let refusal = job.error.expect("the table lacks a row");
    assert!(refusal.message.contains(expected), "{refusal:?}");
}

pub(super) const CACHE: &str =
    "CREATE UNLOGGED TABLE cache AS SELECT md5(i::text) FROM generate_series(1, 900) i";

pub(super) async fn a_crash_of_the_server_empties_unlogged_tables_in_later_points(
    shop: &mut FollowedDatabase,
) {
    let before = shop.run_to_point("INSERT INTO cache VALUES ('x')").await;
    shop.server.kill();
    shop.server.launch();
    let after = shop.run_to_point("INSERT INTO cache VALUES ('y')").await;
    for (time, count) in [(before, "901"), (after, "1")] {
        let copy = shop.restore(time, &[]).await.expect("a restore");
        assert_eq!(shop.server.psql(&copy, "SELECT count(*) FROM cache"), count);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn rows_of_a_point_keep_their_encoding() {
    let server = Server::start(Options::default()).keep_for_test();
    server.psql(
        "postgres",
        "CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0",
    );
    let more = "CREATE TABLE U&\"\\00e9t\\00e9\" (line text)";
    let mut shop = FollowedDatabase::on(server, "latin".to_owned(), more, &[]).await;
    let point = shop
        .run_to_point("INSERT INTO U&\"\\00e9t\\00e9\" VALUES (chr(252))")
        .await;
    let copy = shop.restore(point, &[]).await.expect("a restore");
    let sql = "SELECT line::bytea FROM U&\"\\00e9t\\00e9\"";
    assert_eq!(server.psql(&copy, sql), "\\xfc");
}

pub(super) async fn a_point_is_named_while_a_new_full_takes_over(shop: &FollowedDatabase) {
    let system = &shop.followed.system;
    let client = system.cluster.client();
    let job = shop.followed.job.to_string();
    system.cluster.command(&["job", "pause", &job]).assert_ok();
    let request = v1::CreatePointRequest {
        name: "before-deploy".to_owned(),
        source: SOURCE.to_owned(),
        ..v1::CreatePointRequest::default()
    };
    let taking = take_full(system, Millis(1000), &[]);
    let (named, ()) = tokio::join!(client.create_point(request), taking);
    assert_eq!(named.expect("a point").points.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_named_point_has_what_preceded_its_request() {
    let mut shop = FollowedDatabase::new(NOTES).await;
    let server = shop.server;
    let collection = shop.followed.system.cluster.collection();
    // The follower is frozen, so at the time of the request its newest point lacks the row.
    shop.followed.reach_point(clock(server)).await;
    let workers = &shop.followed.system.cluster.workers;
    let freeze = |is_frozen: bool| {
        for worker in workers {
            worker.freeze(is_frozen);
        }
    };
    freeze(true);
    server.psql(&shop.database, "INSERT INTO notes VALUES ('c')");
    let request = v1::CreatePointRequest {
        name: "Before-Deploy".to_owned(),
        source: SOURCE.to_owned(),
        ..v1::CreatePointRequest::default()
    };
    let client = shop.followed.system.cluster.client();
    let thawing = async {
        tokio::time::sleep(Duration::from_millis(700)).await;
        freeze(false);
    };
    let (named, ()) = tokio::join!(client.create_point(request), thawing);
    assert_eq!(named.expect("a point").points[0].name, "before-deploy");

    // Another process needs only the collection.
    server.psql(
        &shop.database,
        "ALTER TABLE notes ADD n int; INSERT INTO notes VALUES ('d')",
    );
    let output = run(&["point", "add", "after", &collection, "--local"]);
    assert_eq!(output.code, 0, "{}", output.stderr);
    server.psql(&shop.database, "DROP TABLE notes");
    let listed = run(&["point", "list", &collection, "--local"]).stdout;
    let names = listed.lines().filter_map(|line| line.split(' ').next());
    assert_eq!(
        names.collect::<Vec<_>>(),
        ["POINT", "before-deploy", "after"]
    );

    let copy = shop.restore("before-deploy", &[]).await.expect("a restore");
    assert_eq!(server.psql(&copy, LINES), "aabc");
    let restore = |name| {
        run(&[
            "restore",
            &collection,
            "--as-of",
            name,
            "--to",
            &server.dsn("later"),
        ])
    };
    let output = restore("afte");
    assert!(
        output
            .stderr
            .contains("\"afte\" is neither a time, nor a point"),
        "{}",
        output.stderr
    );
    let output = restore("after");
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_eq!(server.psql("later", LINES), "aabcd");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_of_two_tables_is_never_the_victim_of_a_point() {
    let more = "CREATE TABLE a AS SELECT generate_series(1, 20000) n; CREATE TABLE b AS TABLE a";
    let shop = FollowedDatabase::with(more, &[("point_budget", "100%")]).await;
    let client = connect(shop.server, &shop.database).await;
    let until = clock(shop.server).plus(Millis(4000));
    eventually("the deploy ends", || async {
        let sql =
            "BEGIN; ALTER TABLE b ADD c int; SELECT pg_sleep(0.1); ALTER TABLE a ADD c int; COMMIT;
                   BEGIN; ALTER TABLE a DROP c; SELECT pg_sleep(0.1); ALTER TABLE b DROP c; COMMIT";
        client.batch_execute(sql).await.expect("no deadlock");
        (clock(shop.server) > until).then_some(())
    })
    .await;
    shop.followed.reach_point(clock(shop.server)).await;
}

/// The application's statements are those that fail on a published table.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_leaves_nothing_in_the_database_and_stores_no_excluded_row() {
    let more = "CREATE TABLE secrets (id int PRIMARY KEY, word text)";
    let mut shop = FollowedDatabase::with(more, &[("exclude_tables", "secrets")]).await;
    let sql = "INSERT INTO secrets VALUES (1, 'open sesame');
        ALTER TABLE orders REPLICA IDENTITY NOTHING; UPDATE orders SET id = -id; ALTER TABLE orders REPLICA IDENTITY DEFAULT;
        ALTER TABLE victims SET UNLOGGED; INSERT INTO victims VALUES (1); ALTER TABLE victims SET LOGGED";
    let point = shop.run_to_point(sql).await;
    let server = shop.server;
    assert_eq!(server.psql(&shop.database, "TABLE pg_publication"), "");
    server.psql(&shop.database, "DROP TABLE secrets");
    let want = Truth::read(server, &shop.database);
    let copy = shop.restore(point, &[]).await.expect("a restore");
    want.assert_is(&Truth::read(server, &copy), "the point");

    let mut tails = Vec::new();
    for (_, path) in segments_in(&shop.followed.system.cluster.collection()) {
        let content = CatalogFile::decode(&std::fs::read(path).expect("a file").into());
        tails.extend(
            Segment::decode(&content.expect("its content"))
                .expect("a segment")
                .tail,
        );
    }
    let has = |text: &str| {
        tails
            .windows(text.len())
            .any(|bytes| bytes == text.as_bytes())
    };
    assert!(has("secrets") && !has("open sesame"));
}
