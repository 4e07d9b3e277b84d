//! DDL that rewrites no row costs an incremental only the changed rows.

use holdfast_postgres::layer::catalog::Content;
use holdfast_postgres_testing::Server;
use holdfast_source::LoggedSource;
use holdfast_types::{HoldId, Target};

use super::forms::entry;
use crate::collection::Chain;
use crate::restore::{contents, member, renamed, restorer};

/// One table for each replica identity.
const TABLES: [&str; 3] = ["by_key", "by_index", "by_row"];

const SCHEMA: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'ok');
    CREATE TABLE by_key (junk int, id int NOT NULL, a int, b int, note varchar(9000), m mood);
    ALTER TABLE by_key ALTER note SET STORAGE EXTERNAL;
    INSERT INTO by_key SELECT -i, i, i * 2, i * 3, repeat('n', i % 3 * 3000), 'ok' FROM generate_series(1, 300) i;
    CREATE TABLE by_index (LIKE by_key INCLUDING ALL); INSERT INTO by_index TABLE by_key;
    CREATE TABLE by_row (LIKE by_key INCLUDING ALL); INSERT INTO by_row TABLE by_key;
    ALTER TABLE by_key ADD PRIMARY KEY (id);
    CREATE UNIQUE INDEX own ON by_index (id); ALTER TABLE by_index REPLICA IDENTITY USING INDEX own;
    ALTER TABLE by_row ADD PRIMARY KEY (id), REPLICA IDENTITY FULL";

/// The DDL of each layer, and whether the rows are carried across it. `{t}` stands for each table.
const WINDOWS: [(&str, bool); 8] = [
    (
        "ALTER TABLE {t} ADD n int DEFAULT 7, ADD nothing text, ADD list text[] DEFAULT '{é,NULL}';
         ALTER TABLE {t} ALTER n SET DEFAULT 8",
        true,
    ),
    ("ALTER TABLE {t} DROP junk, DROP m", true),
    (
        "ALTER TABLE {t} RENAME a TO x; ALTER TABLE {t} RENAME b TO a; ALTER TABLE {t} RENAME x TO b",
        true,
    ),
    (
        "ALTER TABLE {t} DROP n; ALTER TABLE {t} ADD n int DEFAULT 9",
        true,
    ),
    (
        "ALTER TABLE {t} ALTER note TYPE text, ALTER b SET NOT NULL, ADD m mood DEFAULT 'sad'",
        true,
    ),
    // The rewrite removes the record of the older rows' value.
    (
        "ALTER TABLE {t} ADD r int DEFAULT 1; VACUUM FULL {t}",
        false,
    ),
    ("ALTER TABLE {t} ADD s int DEFAULT 2", true),
    ("ALTER TABLE {t} ALTER s TYPE int USING s + id", false),
];

fn run_on_all(server: &Server, database: &str, statements: &str) {
    for table in TABLES {
        for sql in statements.replace("{t}", table).split(';') {
            server.psql(database, sql);
        }
    }
}

fn change_rows(server: &Server, database: &str, number: usize) {
    let sql = format!(
        "UPDATE {{t}} SET a = a + 1 WHERE id % 41 = {number};
         UPDATE {{t}} SET id = id + 1000 WHERE id = 50 + {number};
         DELETE FROM {{t}} WHERE id = 100 + {number};
         INSERT INTO {{t}} (id, a, b) VALUES (500 + {number}, 1, 2)"
    );
    run_on_all(server, database, &sql);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn rows_are_carried_across_added_dropped_and_renamed_columns() {
    Box::pin(carry_rows(false)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn rows_are_carried_with_a_publication_too() {
    Box::pin(carry_rows(true)).await;
}

async fn carry_rows(is_published: bool) {
    let server = Server::of_test();
    let database = server.create_database("carried");
    server.psql(&database, SCHEMA);
    let source = member(server, "carried");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    if is_published {
        store.start_publishing(&source, 1, target()).await;
    } else {
        store.backup(&source, 1, target(), false, |_| {}).await;
    }
    let mut truths = vec![contents(server, &database)];
    for (number, (ddl, is_carried)) in WINDOWS.into_iter().enumerate() {
        change_rows(server, &database, 2 * number);
        run_on_all(server, &database, ddl);
        change_rows(server, &database, 2 * number + 1);
        store
            .backup(&source, 1, target(), number % 2 == 0, |_| {})
            .await;
        truths.push(contents(server, &database));
        for table in TABLES {
            let entry = entry(&store, number + 1, table);
            let is_small = entry.changes.is_some_and(|changes| changes.rows < 30);
            let is_so = matches!(entry.content, Content::Carried { .. }) && is_small;
            assert_eq!(is_so, is_carried, "{table}: {ddl}: {entry:?}");
        }
    }
    source.release(HoldId(1)).await.expect("released");

    let upto = |layer: usize| Chain(store.0[..=layer].to_vec());
    let mut chains = Vec::from([1, 3, 5, 7].map(|layer| (upto(layer), layer)));
    chains.push((upto(5).merge(&source, 1..=4).await, 5));
    chains.push((upto(5).merge(&source, 3..=5).await, 5));
    chains.push((upto(7).merge(&source, 5..=7).await, 7));
    for (number, (chain, layer)) in chains.into_iter().enumerate() {
        let name = format!("{database}_{number}");
        let restore = renamed(
            900 + u64::from(is_published) * 10 + number as u64,
            &database,
            &name,
            None,
        );
        let restored = chain.restore(&restorer(server), &restore).await;
        restored.expect("restored");
        assert_eq!(contents(server, &name), truths[layer], "chain {number}");
    }
}

/// Under replica identity `FULL`, nothing in the log shows any of this.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_key_that_was_gone_or_swapped_its_name_is_not_trusted() {
    let server = Server::of_test();
    let database = server.create_database("untrusted");
    server.psql(&database, SCHEMA);
    let source = member(server, "untrusted");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 2, target(), false, |_| {}).await;
    let windows = [
        "ALTER TABLE by_row DROP CONSTRAINT by_row_pkey; INSERT INTO by_row (id, a) VALUES (1, -1);
         DELETE FROM by_row WHERE a = -1; ALTER TABLE by_row ADD PRIMARY KEY (id)",
        "ALTER TABLE by_row RENAME id TO x; ALTER TABLE by_row RENAME a TO id; DELETE FROM by_row WHERE x = 5",
    ];
    for (number, sql) in windows.into_iter().enumerate() {
        server.psql(&database, sql);
        store.backup(&source, 2, target(), false, |_| {}).await;
        let name = format!("{database}_{number}");
        let restore = renamed(920 + number as u64, &database, &name, None);
        let restored = store.restore(&restorer(server), &restore).await;
        restored.expect("restored");
        assert_eq!(
            contents(server, &name),
            contents(server, &database),
            "{sql}"
        );
    }
    source.release(HoldId(2)).await.expect("released");
}
