use holdfast_postgres::log::pages::{
    LayoutChange, OpenOutcome, PageRange, PartRead, open_range, open_whole, plan,
};
use holdfast_postgres::server::layout::Layout;
use holdfast_postgres::server::session::Session;
use holdfast_postgres_testing::{Server, connect};

use crate::server::{all, data, layout};
use crate::waiting::{IS_LOCK_AWAITED, run_until};

/// Reads a part to its end. Returns the row count and the session.
async fn rows(mut part: Box<PartRead>) -> (usize, Session) {
    let mut bytes = Vec::new();
    while let Some(chunk) = part.next().await {
        bytes.extend_from_slice(&chunk.expect("a chunk"));
    }
    (count(&bytes), part.finish().await.expect("it ends"))
}

/// Counts the tuples in `COPY … BINARY` output. They follow the signature and header, and end at a
/// field count of −1.
fn count(bytes: &[u8]) -> usize {
    let mut at = 19;
    for tuples in 0.. {
        let fields = i16::from_be_bytes([bytes[at], bytes[at + 1]]);
        at += 2;
        if fields < 0 {
            assert_eq!(at, bytes.len());
            return tuples;
        }
        for _ in 0..fields {
            let length =
                i32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
            at += 4 + usize::try_from(length).unwrap_or(0);
        }
    }
    unreachable!("the loop has no end")
}

async fn read(session: Session, layout: &Layout, range: PageRange) -> (usize, Session) {
    match open_range(session, layout, range).await.expect("it opens") {
        OpenOutcome::Reading(part) => rows(part).await,
        OpenOutcome::Changed(_, change) => panic!("changed: {change:?}"),
    }
}

async fn change(session: Session, layout: &Layout) -> (LayoutChange, Session) {
    match open_range(session, layout, PageRange::ALL)
        .await
        .expect("it opens")
    {
        OpenOutcome::Reading(_) => panic!("the relation has changed"),
        OpenOutcome::Changed(session, change) => (change, *session),
    }
}

#[tokio::test]
async fn ranges_hold_every_row_once_also_of_a_table_that_grows() {
    let server = Server::of_test();
    let database = server.create_database("ranges");
    server.psql(
        &database,
        "CREATE TABLE t (id int PRIMARY KEY, pad text) WITH (fillfactor = 100);
         INSERT INTO t SELECT g, repeat('x', 200) FROM generate_series(1, 5000) g;
         CREATE TABLE empty (id int PRIMARY KEY);
         CREATE TABLE heir (id int PRIMARY KEY) INHERITS (empty); INSERT INTO heir VALUES (1);
         CREATE TABLE nothing (); INSERT INTO nothing DEFAULT VALUES; INSERT INTO nothing DEFAULT VALUES",
    );
    let table = layout(server, &database, "t").await;
    let facts = all(server, &database).await;
    let heap = facts
        .iter()
        .find(|facts| facts.layout.name == "t")
        .expect("t")
        .heap_bytes;
    let pages = u32::try_from(heap / 8192).expect("few pages");
    assert!(pages > 100, "{pages}");
    let mut session = data(server, &database).await;
    let mut sum = 0;
    for start in (0..pages).step_by(40) {
        let end = (start + 40 < pages).then_some(start + 40);
        if end.is_none() {
            server.psql(
                &database,
                "INSERT INTO t SELECT g, repeat('y', 200) FROM generate_series(5001, 8000) g",
            );
        }
        let (rows, back) = read(session, &table, PageRange { start, end }).await;
        sum += rows;
        session = back;
    }
    assert_eq!(sum, 8000, "the last range takes in what the table grew by");
    // A parent table is read without its children's rows.
    let (rows, session) = read(
        session,
        &layout(server, &database, "empty").await,
        PageRange::ALL,
    )
    .await;
    assert_eq!(rows, 0);
    let (rows, _) = read(
        session,
        &layout(server, &database, "nothing").await,
        PageRange::ALL,
    )
    .await;
    assert_eq!(rows, 2, "rows without columns are rows");
    assert_eq!(plan(heap, heap, 8192), [PageRange::ALL]);
}

/// Correctness rule: a rewrite between two ranges is detected. Without comparing filenodes, rows
/// that `VACUUM FULL` moved would be read twice or not at all, as the last lines show.
#[tokio::test]
async fn a_rewrite_between_two_ranges_is_seen() {
    let server = Server::of_test();
    let database = server.create_database("rewrite");
    server.psql(
        &database,
        "CREATE TABLE t (id int PRIMARY KEY, pad text);
         INSERT INTO t SELECT g, repeat('x', 900) FROM generate_series(1, 800) g;
         DELETE FROM t WHERE id <= 400",
    );
    let planned = layout(server, &database, "t").await;
    let low = PageRange {
        start: 0,
        end: Some(50),
    };
    let high = PageRange {
        start: 50,
        end: None,
    };
    let (first, session) = read(data(server, &database).await, &planned, low).await;
    server.psql(&database, "VACUUM FULL t");
    let (found, session) = change(session, &planned).await;
    assert_eq!(found, LayoutChange::Rewritten);
    let OpenOutcome::Changed(session, LayoutChange::Rewritten) =
        open_range(session, &planned, high).await.expect("it opens")
    else {
        panic!("the second range must not be read");
    };
    // An unchecked read would not have returned the 400 existing rows.
    let fresh = layout(server, &database, "t").await;
    let (second, _) = read(*session, &fresh, high).await;
    assert_ne!(first + second, 400);
}

/// Every change to a relation's rows or columns that bypasses the change log is detected.
#[tokio::test]
async fn every_alteration_is_seen() {
    let server = Server::of_test();
    let database = server.create_database("altered");
    for (statement, expected) in [
        ("TRUNCATE t", LayoutChange::Rewritten),
        ("CLUSTER t USING t_pkey", LayoutChange::Rewritten),
        (
            "ALTER TABLE t ALTER COLUMN a TYPE bigint",
            LayoutChange::Rewritten,
        ),
        (
            "ALTER TABLE t ADD COLUMN c float8 DEFAULT random()",
            LayoutChange::Rewritten,
        ),
        ("ALTER TABLE t SET UNLOGGED", LayoutChange::Rewritten),
        (
            "ALTER TABLE t ADD COLUMN c int DEFAULT 7",
            LayoutChange::Columns,
        ),
        ("ALTER TABLE t DROP COLUMN a", LayoutChange::Columns),
        (
            "ALTER TABLE t ALTER COLUMN b TYPE varchar(30)",
            LayoutChange::Columns,
        ),
        ("ALTER TABLE t RENAME a TO c", LayoutChange::ColumnNames),
        (
            "ALTER TABLE t RENAME a TO c; ALTER TABLE t RENAME id TO a; ALTER TABLE t RENAME c TO id",
            LayoutChange::ColumnNames,
        ),
        ("ALTER TABLE t RENAME TO other", LayoutChange::Gone),
        ("ALTER TABLE t SET SCHEMA elsewhere", LayoutChange::Gone),
        ("DROP TABLE t", LayoutChange::Gone),
        (
            "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, a int, b varchar(20))",
            LayoutChange::Gone,
        ),
        (
            "ALTER TABLE t RENAME TO old; CREATE TABLE t (id int PRIMARY KEY, a int, b varchar(20))",
            LayoutChange::Gone,
        ),
    ] {
        server.psql(
            &database,
            "DROP SCHEMA IF EXISTS elsewhere CASCADE; DROP TABLE IF EXISTS t, other, old; CREATE SCHEMA elsewhere;
             CREATE TABLE t (id int PRIMARY KEY, a int, b varchar(20)); INSERT INTO t VALUES (1, 2, 'x')",
        );
        let planned = layout(server, &database, "t").await;
        let (rows, session) = read(data(server, &database).await, &planned, PageRange::ALL).await;
        assert_eq!(rows, 1);
        server.psql(&database, statement);
        let (found, session) = change(session, &planned).await;
        assert_eq!(found, expected, "{statement}");
        session
            .execute("SELECT 1")
            .await
            .expect("the session is as good as before");
    }
}

/// A rewrite cannot begin while a range is read. A rewrite in progress is awaited and then
/// detected.
#[tokio::test]
async fn the_lock_comes_before_the_snapshot() {
    let server = Server::of_test();
    let database = server.create_database("lock");
    server.psql(
        &database,
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    );
    let planned = layout(server, &database, "t").await;
    let application = connect(server, &database).await;
    application
        .batch_execute("BEGIN; TRUNCATE t")
        .await
        .expect("truncates");
    let session = data(server, &database).await;
    let opening = open_range(session, &planned, PageRange::ALL);
    tokio::pin!(opening);
    run_until(opening.as_mut(), server, IS_LOCK_AWAITED).await;
    application.batch_execute("COMMIT").await.expect("commits");
    // A snapshot taken before the wait would show an empty relation with the planned filenode.
    let opened = opening.await.expect("it opens");
    assert!(
        matches!(opened, OpenOutcome::Changed(_, LayoutChange::Rewritten)),
        "{opened:?}"
    );
}

/// A relation appears empty under a snapshot older than its TRUNCATE, so it is not read.
#[tokio::test]
async fn an_older_snapshot_does_not_read_a_truncated_relation() {
    let server = Server::of_test();
    let database = server.create_database("older");
    server.psql(
        &database,
        "CREATE TABLE t (a int); INSERT INTO t VALUES (1)",
    );
    let planned = layout(server, &database, "t").await;
    let session = data(server, &database).await;
    session
        .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
        .await
        .expect("begins");
    session
        .query("SELECT 1", &[])
        .await
        .expect("takes the snapshot");
    server.psql(&database, "TRUNCATE t");
    let empty = session
        .query("SELECT a FROM public.t", &[])
        .await
        .expect("no error");
    assert!(empty.is_empty(), "this is the trap");
    let opened = open_whole(session, &planned).await.expect("it opens");
    assert!(
        matches!(opened, OpenOutcome::Changed(_, LayoutChange::Rewritten)),
        "{opened:?}"
    );
}

/// Row-level security causes an error, and unusual names are quoted correctly.
#[tokio::test]
async fn hidden_rows_are_an_error_and_odd_names_are_names() {
    let server = Server::of_test();
    let database = server.create_database("odd");
    let name = "x\"; DROP TABLE \"y\n'ü\\";
    let quoted = name.replace('"', "\"\"");
    server.psql(
        &database,
        &format!(
            "CREATE TABLE \"{quoted}\" (\"{quoted}\" int PRIMARY KEY); INSERT INTO \"{quoted}\" VALUES (1);
             CREATE TABLE secret (id int PRIMARY KEY); INSERT INTO secret VALUES (1);
             ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
             CREATE ROLE reader LOGIN; GRANT pg_read_all_data TO reader"
        ),
    );
    let (rows, _) = read(
        data(server, &database).await,
        &layout(server, &database, name).await,
        PageRange::ALL,
    )
    .await;
    assert_eq!(rows, 1);
    let secret = layout(server, &database, "secret").await;
    let dsn = crate::server::dsn_as(server, "reader", &database);
    let purpose = holdfast_postgres::server::session::Purpose::Data;
    let session = Session::connect(&crate::server::env(), &dsn, purpose)
        .await
        .expect("a session");
    // Permission to read everything does not bypass policies.
    let fine = layout(server, &database, name).await;
    let (rows, session) = read(session, &fine, PageRange::ALL).await;
    assert_eq!(rows, 1);
    let opened = open_range(session, &secret, PageRange::ALL).await;
    let fault = match opened {
        Ok(OpenOutcome::Reading(mut part)) => loop {
            match part.next().await {
                Some(Ok(_)) => {}
                Some(Err(fault)) => break fault,
                None => panic!("no rows and no error: the trap"),
            }
        },
        Ok(OpenOutcome::Changed(..)) => panic!("it has not changed"),
        Err(fault) => fault,
    };
    assert!(fault.message.contains("row-level security"), "{fault}");
}

/// A lock timeout is a transient error. A missing relation leaves the transaction usable.
#[tokio::test]
async fn locks_that_are_not_granted_are_tried_again() {
    let server = Server::of_test();
    let database = server.create_database("timeout");
    server.psql(&database, "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    let table = layout(server, &database, "t").await;
    let gone = layout(server, &database, "u").await;
    server.psql(&database, "DROP TABLE u");
    let env = crate::server::env();
    let dsn = crate::server::dsn(server, &database);
    let held = holdfast_postgres::log::snapshot::HeldSnapshot::plain(&env, &dsn).await;
    let held = held.expect("a snapshot");
    let application = connect(server, &database).await;
    let lock = "BEGIN; LOCK TABLE t IN ACCESS EXCLUSIVE MODE";
    application.batch_execute(lock).await.expect("locks");
    let imported = async || {
        let session = data(server, &database).await;
        session
            .execute("SET lock_timeout = '100ms'")
            .await
            .expect("sets");
        let id = held.id().expect("held");
        holdfast_postgres::log::snapshot::import(&session, id)
            .await
            .expect("imports");
        session
    };
    let fault = open_whole(imported().await, &table)
        .await
        .expect_err("locked");
    assert_eq!(
        fault.code,
        holdfast_types::ErrorCode::Unavailable,
        "{fault}"
    );
    application.batch_execute("COMMIT").await.expect("commits");
    let OpenOutcome::Changed(session, LayoutChange::Gone) =
        open_whole(imported().await, &gone).await.expect("it opens")
    else {
        panic!("it is gone");
    };
    let OpenOutcome::Reading(part) = open_whole(*session, &table).await.expect("it opens") else {
        panic!("it has not changed");
    };
    assert_eq!(rows(part).await.0, 1, "under the same snapshot");
}
