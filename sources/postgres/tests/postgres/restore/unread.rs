//! An incremental does not read what cannot have changed.

use holdfast_postgres::backup::Limits;
use holdfast_postgres::layer::catalog::{Content, DatabaseCatalog};
use holdfast_postgres_testing::Server;

use super::forms::entry;
use super::unpublished::{ChainedDatabase, HIDDEN_KEY_UPDATE};
use crate::restore::{member, member_with};

const HARMLESS_DDL: [&str; 3] = [
    "GRANT USAGE ON SCHEMA s TO PUBLIC; GRANT SELECT ON ALL TABLES IN SCHEMA s TO PUBLIC; GRANT UPDATE (id) ON s.t TO PUBLIC;
     ALTER TABLE s.t OWNER TO pg_monitor, SET (fillfactor = 20), ALTER v SET STATISTICS 5, ALTER v SET DEFAULT '';
     ALTER TABLE s.t ADD CHECK (id <> 0), ADD FOREIGN KEY (id) REFERENCES s.t NOT VALID; COMMENT ON TABLE s.t IS 'large';
     CREATE INDEX ON s.t (id DESC); CREATE POLICY everybody ON s.t USING (true)",
    // These change no field.
    "GRANT USAGE ON SCHEMA s TO PUBLIC; GRANT SELECT ON ALL TABLES IN SCHEMA s TO PUBLIC; GRANT UPDATE (id) ON s.t TO PUBLIC",
    "GRANT SELECT ON s.t TO PUBLIC",
];

/// Starts a chain whose second layer copies `s.t`, with about a page for each row.
async fn start_with_pages(pages: u32) -> ChainedDatabase {
    let server = Server::start_alike(Default::default()).keep_for_test();
    let mut chained = ChainedDatabase::start(server, member(server, "unread")).await;
    let create = format!(
        "DROP TABLE s.t; CREATE TABLE s.t (id int PRIMARY KEY, v text) WITH (fillfactor = 10);
         INSERT INTO s.t SELECT i, repeat('v', 450) FROM generate_series(1, {pages}) i"
    );
    chained.back_up(&create).await;
    chained
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn harmless_ddl_does_not_read_a_large_table() {
    // The allowance for comparisons does not reach this size.
    let mut chained = start_with_pages(17_000).await;
    for (ddl, layer) in HARMLESS_DDL.into_iter().zip(2..) {
        let sql = format!("{ddl}; UPDATE s.t SET v = 'new' WHERE id = {layer}");
        chained.back_up(&sql).await;
        let table = entry(&chained.chain, layer, "t");
        assert_eq!(table.content, Content::Continued, "{ddl}");
        assert_eq!(table.rows, None, "a scan has counted the rows after {ddl}");
    }
    chained.back_up(HIDDEN_KEY_UPDATE).await;
    assert_eq!(
        chained.restore(&chained.chain, 1050).await,
        (true, Vec::new())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn harmless_ddl_does_not_excuse_lines_under_another_name() {
    let windows = [
        "GRANT USAGE ON SCHEMA s TO PUBLIC; ALTER SCHEMA s RENAME TO old; DELETE FROM old.t WHERE id = 1; ALTER SCHEMA old RENAME TO s",
        "ALTER TABLE s.t OWNER TO pg_monitor; ALTER TABLE s.t RENAME TO z; DELETE FROM s.z WHERE id = 2; ALTER TABLE s.z RENAME TO t",
    ];
    let mut chained = start_with_pages(200).await;
    for (sql, layer) in windows.into_iter().zip(2..) {
        chained.back_up(sql).await;
        let content = entry(&chained.chain, layer, "t").content;
        assert!(matches!(content, Content::Carried { .. }), "{sql}");
    }
    assert_eq!(
        chained.restore(&chained.chain, 1051).await,
        (true, Vec::new())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unchanged_large_values_come_from_earlier_layers() {
    let server = Server::start_alike(Default::default()).keep_for_test();
    let limits = Limits {
        small_relation: 0,
        // The versions of a row meet both in memory and in merges of runs.
        fold_memory: 4 << 10,
        ..Limits::default()
    };
    let mut chained = ChainedDatabase::start(server, member_with(server, "linked", limits)).await;
    let windows = [
        "CREATE TABLE docs (id int PRIMARY KEY, views int, a text, b text);
         ALTER TABLE docs ALTER a SET STORAGE EXTERNAL, ALTER b SET STORAGE EXTERNAL;
         INSERT INTO docs SELECT i, 0, repeat('a' || i, 1500), repeat('b' || i, 1500 * (i % 9)) FROM generate_series(1, 50) i",
        "UPDATE docs SET views = 1; UPDATE docs SET views = 2",
        "UPDATE docs SET a = a || 'x' WHERE id < 9; UPDATE docs SET b = b || 'y' WHERE id IN (1, 10); UPDATE docs SET views = 3 WHERE id = 10;
         UPDATE docs SET id = -id WHERE id IN (2, 20); UPDATE docs SET id = 20 WHERE id = 21;
         DELETE FROM docs WHERE id = 22; INSERT INTO docs VALUES (22, 0, repeat('new', 1500)); UPDATE docs SET views = 4 WHERE id < 30",
        "ALTER TABLE docs DROP a, ADD c int DEFAULT 7; UPDATE docs SET views = 5 WHERE id = 3",
        "UPDATE docs SET views = 6 WHERE id % 2 = 0",
    ];
    for sql in windows {
        chained.back_up(sql).await;
    }
    let counters = entry(&chained.chain, 2, "docs").changes.expect("counted");
    assert!(counters.bytes < 100 * counters.rows, "{counters:?}");
    for layer in 2..=5 {
        // Each layer has compared the table, and would have copied it after a difference.
        let table = entry(&chained.chain, layer, "docs");
        assert!(table.content.continues() && table.sum.is_some(), "{layer}");
    }
    let merged = chained.chain.merge(&chained.source, 2..=4).await;
    let rebuilt = chained.chain.merge(&chained.source, 1..=3).await;
    let catalog = DatabaseCatalog::decode(&merged.0[2].catalogs()[0]).expect("a catalog");
    assert!(catalog.version >= 5, "older readers must refuse it");
    for (chain, job) in [(&chained.chain, 1052), (&merged, 1053), (&rebuilt, 1054)] {
        assert_eq!(
            chained.restore(chain, job).await,
            (true, Vec::new()),
            "{job}"
        );
    }
}
