//! A compacted layer restores to the same result as its inputs.

use holdfast_postgres::backup::{Limits, PostgresMember};
use holdfast_postgres_testing::Server;
use holdfast_source::LoggedSource;
use holdfast_types::{HoldId, Target};

use crate::collection::Chain;
use crate::restore::chains::{TABLES, change};
use crate::restore::{contents, member, member_with, renamed, restorer, schema_of};

/// The statements that start each layer's window, in addition to row changes. They create, drop,
/// rewrite and truncate tables, and change tables without a key and objects other than tables.
const WINDOWS: [&str; 4] = [
    "CREATE TABLE young (id integer PRIMARY KEY, v text);
     INSERT INTO young SELECT n, md5(n::text) FROM generate_series(1, 300) AS n;
     UPDATE doomed SET id = id + 1000; SELECT lo_from_bytea(4711, 'one'); TRUNCATE bare",
    "UPDATE young SET v = v || 'é' WHERE id % 3 = 0; DELETE FROM young WHERE id % 7 = 0; DROP TABLE doomed;
     UPDATE rewritten SET v = 'before' WHERE id % 5 = 0; SELECT lo_put(4711, 1, 'two')",
    "ALTER TABLE rewritten ADD w integer DEFAULT 7; UPDATE young SET id = -id WHERE id % 2 = 0; TRUNCATE quiet;
     INSERT INTO quiet VALUES (1, 'again'), (3, 'and again')",
    "UPDATE rewritten SET w = id, id = id + 10000 WHERE id % 3 = 0; DELETE FROM rewritten WHERE id % 11 = 0;
     UPDATE quiet SET m = 'last' WHERE id = 3; INSERT INTO bare VALUES (5, 'five'); SELECT nextval('counted')",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn merged_layers_restore_as_the_ones_that_they_were_made_of() {
    let server = Server::of_test();
    Box::pin(merge_all(server, member(server, "merged"), 560)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn small_tables_that_share_objects_go_the_same_way() {
    let server = Server::of_test();
    let source = member_with(server, "shared", Limits::default());
    Box::pin(merge_all(server, source, 660)).await;
}

async fn merge_all(server: &'static Server, source: PostgresMember, job: u64) {
    let database = server.create_database("merged");
    server.psql(&database, TABLES);
    server.psql(
        &database,
        "CREATE TABLE loose (v text); INSERT INTO loose SELECT md5(n::text) FROM generate_series(1, 500) AS n;
         CREATE TABLE rewritten (id integer PRIMARY KEY, v text); INSERT INTO rewritten SELECT n, 'row ' || n FROM generate_series(1, 700) AS n;
         CREATE TABLE doomed (id integer PRIMARY KEY); INSERT INTO doomed SELECT generate_series(1, 50);
         CREATE TABLE bare (id integer PRIMARY KEY, v text); INSERT INTO bare SELECT n, 'x' FROM generate_series(1, 90) AS n;
         CREATE SEQUENCE counted; CREATE VIEW seen AS SELECT v FROM rewritten",
    );
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    let changes = |number| change(server, &database, number);
    store.backup(&source, 7, target(), false, changes).await;
    for (round, window) in WINDOWS.into_iter().enumerate() {
        server.psql(&database, window);
        (0..6).for_each(|number| changes(number + round));
        server.psql(&database, "INSERT INTO loose VALUES ('one more')");
        let history = round % 2 == 0;
        store.backup(&source, 7, target(), history, changes).await;
    }
    source.release(HoldId(7)).await.expect("released");
    let truth = (contents(server, &database), schema_of(server, &database));
    // The ranges of layers to merge. A merged layer can be merged again like any other.
    #[expect(clippy::single_range_in_vec_init, reason = "each range is one merge")]
    for (number, merged) in [&[1..=4][..], &[1..=2], &[2..=3], &[3..=4], &[2..=3, 1..=2]]
        .into_iter()
        .enumerate()
    {
        let mut shorter = store.clone();
        for layers in merged {
            shorter = shorter.merge(&source, layers.clone()).await;
        }
        let name = format!("{database}_{number}");
        let restore = renamed(job + number as u64, &database, &name, None);
        let restored = shorter.restore(&restorer(server), &restore).await;
        restored.unwrap_or_else(|fault| panic!("{merged:?}: {fault}"));
        let found = (contents(server, &name), schema_of(server, &name));
        assert_eq!(found, truth, "{merged:?}");
    }
}
