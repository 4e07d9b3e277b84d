//! Types that change between layers, and extensions that differ from the original.

use holdfast_postgres_testing::Server;
use holdfast_source::LoggedSource;
use holdfast_types::{ErrorCode, HoldId, Target};

use crate::collection::Chain;
use crate::restore::history::log_end;
use crate::restore::{contents, member, renamed, restorer, rows_of, schema_of};

/// Enum labels added between layers, before or after existing ones, are restored for the rows that
/// use them. This also holds for history.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn labels_that_come_between_layers_come_back() {
    let server = Server::of_test();
    let database = server.create_database("labels");
    let sql = |sql: &str| server.psql(&database, sql);
    sql(
        "CREATE TYPE mood AS ENUM ('sad', 'happy'); CREATE DOMAIN small AS int CHECK (value < 100);
         CREATE TABLE t (id int PRIMARY KEY, m mood, ms mood[], s small); INSERT INTO t SELECT i, 'sad', '{happy,sad}', i FROM generate_series(1, 50) i",
    );
    let source = member(server, "labels1");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store
        .backup(&source, 34, target(), false, |number| {
            let add =
                format!("ALTER TYPE mood ADD VALUE IF NOT EXISTS 'late {number}' BEFORE 'happy'");
            sql(&add);
            sql(&format!(
                "UPDATE t SET m = 'late {number}' WHERE id = {number} + 1"
            ));
        })
        .await;
    for (number, history) in [(1, false), (2, true)] {
        sql(&format!(
            "ALTER TYPE mood ADD VALUE 'new {number}' AFTER 'sad'"
        ));
        sql(&format!(
            "UPDATE t SET m = 'new {number}', ms = ms || 'new {number}'::mood WHERE id % 5 = {number}; INSERT INTO t VALUES (100 + {number}, 'new {number}', NULL, 1)"
        ));
        // Widen a domain's constraint, and write values that it did not allow before.
        sql(&format!(
            "ALTER DOMAIN small DROP CONSTRAINT small_check; ALTER DOMAIN small ADD CONSTRAINT small_check CHECK (value < {number} * 1000); UPDATE t SET s = {number} * 900 WHERE id = 9"
        ));
        if history {
            continue;
        }
        store.backup(&source, 34, target(), false, |_| {}).await;
    }
    let before = log_end(server);
    sql("ALTER TYPE mood ADD VALUE 'last'");
    sql("UPDATE t SET m = 'last' WHERE id % 2 = 0");
    store.backup(&source, 34, target(), true, |_| {}).await;
    let altered = store.clone();
    sql("UPDATE t SET m = 'sad', ms = '{last}' WHERE id % 3 = 0");
    let inside = log_end(server);
    let then = rows_of(server, &database);
    sql("UPDATE t SET m = 'late 0'");
    store.backup(&source, 34, target(), true, |_| {}).await;
    source.release(HoldId(34)).await.expect("released");
    let end = format!("{database}_end");
    store
        .restore(&restorer(server), &renamed(340, &database, &end, None))
        .await
        .expect("restored");
    assert_eq!(contents(server, &database), contents(server, &end));
    assert_eq!(schema_of(server, &database), schema_of(server, &end));
    // The set of labels before the last one was added is unknown.
    let never = renamed(342, &database, "never", Some(before));
    let refused = altered.restore(&restorer(server), &never).await;
    let refused = refused.expect_err("another type");
    assert_eq!(refused.code, ErrorCode::NotCovered);
    assert!(refused.message.contains("type public.mood"), "{refused:?}");
    let middle = format!("{database}_middle");
    store
        .restore(
            &restorer(server),
            &renamed(341, &database, &middle, Some(inside)),
        )
        .await
        .expect("restored");
    assert_eq!(then, rows_of(server, &middle));
}
