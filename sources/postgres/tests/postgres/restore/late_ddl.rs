//! DDL that commits after the final snapshot, just before one of the reads under it. The restore
//! must match the database before or after that transaction, and never a mixture.

use holdfast_postgres::backup::Limits;
use holdfast_postgres_testing::{Server, connect, gated_pg_dump};
use holdfast_source::LoggedSource;
use holdfast_types::{HoldId, Target};
use std::time::Duration;
use tokio_postgres::Client;

use crate::collection::Chain;
use crate::restore::{member_with, renamed, restorer, rows_of, schema_of, scratch};

/// `calm` is complete before the final snapshot. The row of `reread` needs a fix-up, and the last
/// two tables are copied in full.
const OBJECTS: &str = "
CREATE TYPE side AS ENUM ('a', 'b'); CREATE TYPE kind AS ENUM ('a', 'b'); CREATE TYPE mood AS ENUM ('a', 'b');
CREATE TYPE pair AS (m mood);
CREATE FUNCTION a() RETURNS int RETURN 1; CREATE FUNCTION b() RETURNS int RETURN 2;
CREATE TABLE calm (id int PRIMARY KEY, a int, b int DEFAULT a(), s side DEFAULT 'a'); CREATE INDEX calm_a ON calm (a);
INSERT INTO calm VALUES (1, 2, 3, NULL);
CREATE TABLE reread (id int PRIMARY KEY, a int, b int, k kind, big text); ALTER TABLE reread ALTER big SET STORAGE EXTERNAL;
INSERT INTO reread VALUES (1, 2, 3, 'a', repeat('x', 9000));
CREATE TABLE loose (p pair[]); INSERT INTO loose VALUES ('{(a)}');
CREATE TABLE naming (f regproc); INSERT INTO naming VALUES ('a');";

const HOLD: u64 = 71;

/// The read that the DDL precedes.
#[derive(Debug, Clone, Copy)]
enum Before {
    Schema,
    RowsOf(&'static str),
}

/// Builds statements that swap the names `a` and `b`. `rename` has two `{}`, for the old name and
/// the new one.
fn swap(rename: &str) -> String {
    let step = |(old, new)| rename.replacen("{}", old, 1).replacen("{}", new, 1);
    [("a", "c"), ("b", "a"), ("c", "b")].map(step).join("; ")
}

/// Waits until `client` blocks another session.
async fn until_blocking(client: &Client) {
    const BLOCKS: &str = "SELECT EXISTS (SELECT FROM pg_locks
        WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))";
    let blocks = async || client.query_one(BLOCKS, &[]).await.expect("an answer");
    while !blocks().await.get::<_, bool>(0) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn state(server: &Server, database: &str) -> String {
    let schema = schema_of(server, database);
    let lines = schema.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("--"));
    lines.collect::<Vec<_>>().join("\n") + &rows_of(server, database)
}

/// Takes a backup across `sql`, and restores it. Returns whether the result includes `sql`.
async fn is_included(read: Before, sql: &str) -> bool {
    let server = Server::of_test();
    // The backup must not give way at the locks that hold it up here.
    server.psql(
        "postgres",
        "ALTER ROLE postgres SET deadlock_timeout = '100s'",
    );
    let database = server.create_database("late");
    server.psql(&database, OBJECTS);
    let before = state(server, &database);
    let limits = Limits {
        small_relation: 0,
        tools: Some(gated_pg_dump(server, &scratch())),
        ..Limits::default()
    };
    let source = member_with(server, &database, limits);
    let (gate, writer) = tokio::join!(connect(server, &database), connect(server, &database));
    let run = async |client: &Client, sql: &str| client.batch_execute(sql).await.expect(sql);
    let lock = match read {
        Before::Schema => "SELECT pg_advisory_lock(1)",
        Before::RowsOf(_) => "SELECT pg_advisory_lock(2)",
    };
    run(&gate, lock).await;
    let altering = async {
        until_blocking(&gate).await;
        run(&writer, &format!("BEGIN; UPDATE calm SET id = 2; {sql}")).await;
        if let Before::RowsOf(table) = read {
            run(&writer, &format!("LOCK {table}")).await;
            run(&gate, "SELECT pg_advisory_unlock_all()").await;
            until_blocking(&writer).await;
        }
        run(&writer, "COMMIT").await;
        run(&gate, "SELECT pg_advisory_unlock_all()").await;
    };
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    let touch = |_| drop(server.psql(&database, "UPDATE reread SET a = a"));
    let backup = Box::pin(store.backup(&source, HOLD, target, false, touch));
    tokio::join!(backup, altering);
    source.release(HoldId(HOLD)).await.expect("released");

    let oid = format!("SELECT oid FROM pg_database WHERE datname = '{database}'");
    let job = server
        .psql("postgres", &oid)
        .trim()
        .parse()
        .expect("an OID");
    let name = format!("{database}_again");
    let request = renamed(job, &database, &name, None);
    let restored = Box::pin(store.restore(&restorer(server), &request)).await;
    restored.unwrap_or_else(|fault| panic!("{read:?}, {sql}: {fault}"));
    let got = state(server, &name);
    let is_after = got == state(server, &database);
    assert!(is_after || got == before, "{read:?}, {sql}:\n{got}");
    is_after
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_schema_does_not_show_later_names() {
    for sql in [
        swap("ALTER TABLE calm RENAME {} TO {}"),
        swap("ALTER TYPE side RENAME VALUE '{}' TO '{}'"),
        swap("ALTER FUNCTION {} RENAME TO {}"),
        "CREATE OR REPLACE FUNCTION b() RETURNS int RETURN 3".to_owned(),
    ] {
        assert!(is_included(Before::Schema, &sql).await, "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn rows_do_not_show_later_names_or_types() {
    for (table, sql) in [
        ("reread", swap("ALTER TABLE reread RENAME {} TO {}")),
        ("reread", swap("ALTER TYPE kind RENAME VALUE '{}' TO '{}'")),
        ("loose", swap("ALTER TYPE mood RENAME VALUE '{}' TO '{}'")),
        ("loose", "ALTER TYPE pair ADD ATTRIBUTE n int".to_owned()),
        ("naming", swap("ALTER FUNCTION {} RENAME TO {}")),
    ] {
        assert!(is_included(Before::RowsOf(table), &sql).await, "{sql}");
    }
}

/// Otherwise a busy database would never finish its backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn other_ddl_keeps_the_snapshot() {
    const HARMLESS: &str = "CREATE TABLE new (id int); GRANT SELECT ON calm TO PUBLIC;
        ALTER TABLE loose ADD n int; ALTER TYPE mood ADD VALUE 'c'; COMMENT ON FUNCTION a IS 'one';
        ALTER FUNCTION b COST 5; TRUNCATE calm";
    assert!(!is_included(Before::Schema, HARMLESS).await);
}
