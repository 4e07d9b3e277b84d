//! Chains without a publication, whose log has only the names of tables and no replica identities.

use holdfast_postgres::backup::{Limits, PostgresMember};
use holdfast_postgres::layer::catalog::DatabaseCatalog;
use holdfast_postgres_testing::Server;
use holdfast_source::LoggedSource;
use holdfast_types::{HoldId, Target};

use super::forms::entry;
use crate::collection::Chain;
use crate::restore::{contents, member, member_with, renamed, restorer};

/// `bare` has no TOAST table.
const SCHEMA: &str = "CREATE SCHEMA s;
    CREATE TABLE s.t (id int PRIMARY KEY, v text); INSERT INTO s.t SELECT i, 't' FROM generate_series(1, 200) i;
    CREATE TABLE s.u (id int PRIMARY KEY, v text); INSERT INTO s.u SELECT i, 'u' FROM generate_series(1, 200) i;
    CREATE TABLE s.bare (id int PRIMARY KEY, v int); INSERT INTO s.bare SELECT i, i FROM generate_series(1, 200) i";

/// This makes the changes of a table's row in `pg_class` look like those of ordinary DDL.
const GRANT: &str = "GRANT SELECT ON s.t TO PUBLIC";

pub(super) const HIDDEN_KEY_UPDATE: &str =
    "ALTER TABLE s.t REPLICA IDENTITY NOTHING; UPDATE s.t SET id = -id WHERE id IN (5, 6);
    ALTER TABLE s.t REPLICA IDENTITY DEFAULT";

/// The statements of each layer, a table, and whether that keeps its older rows.
const WINDOWS: [(&str, &str, bool); 16] = [
    (HIDDEN_KEY_UPDATE, "t", true),
    ("GRANT USAGE ON SCHEMA s TO PUBLIC; UPDATE s.t SET v = 'a' WHERE id < 5; DELETE FROM s.t WHERE id = 9", "t", true),
    ("UPDATE s.u SET v = 'b' WHERE id < 5; ALTER TABLE s.u RENAME TO w", "w", true),
    ("ALTER TABLE s.w RENAME TO u; UPDATE s.u SET v = 'c' WHERE id < 5", "u", true),
    ("ALTER TABLE s.t RENAME TO z; UPDATE s.z SET v = 'd' WHERE id = 20; ALTER TABLE s.z RENAME TO t", "t", true),
    (
        "ALTER TABLE s.t RENAME TO z; ALTER TABLE s.u RENAME TO t; DELETE FROM s.t WHERE id = 30;
         ALTER TABLE s.t RENAME TO u; ALTER TABLE s.z RENAME TO t",
        "u",
        true,
    ),
    // Another table deletes a row under this one's name.
    (
        "ALTER SCHEMA s RENAME TO old; CREATE SCHEMA s; CREATE TABLE s.t (LIKE old.t INCLUDING ALL);
         INSERT INTO s.t VALUES (40, 'other'); DELETE FROM s.t; DROP SCHEMA s CASCADE; ALTER SCHEMA old RENAME TO s",
        "t",
        true,
    ),
    ("ALTER SCHEMA s RENAME TO old; DELETE FROM old.t WHERE id = 41; ALTER SCHEMA old RENAME TO s", "t", true),
    ("ALTER TABLE s.t REPLICA IDENTITY NOTHING; DELETE FROM s.t WHERE id = 50; ALTER TABLE s.t REPLICA IDENTITY DEFAULT", "t", true),
    ("ALTER TABLE s.t SET UNLOGGED; UPDATE s.t SET v = 'e'; ALTER TABLE s.t SET LOGGED", "t", false),
    ("BEGIN; TRUNCATE s.bare; ALTER TABLE s.bare SET UNLOGGED; INSERT INTO s.bare VALUES (1, 2); ALTER TABLE s.bare SET LOGGED; COMMIT", "bare", false),
    ("BEGIN; TRUNCATE s.t; ALTER TABLE s.t SET UNLOGGED; INSERT INTO s.t VALUES (1, 'f'); ALTER TABLE s.t SET LOGGED; COMMIT", "t", false),
    ("TRUNCATE s.t; INSERT INTO s.t VALUES (2, 'g'); UPDATE s.t SET v = 'h'", "t", true),
    ("TRUNCATE s.bare; INSERT INTO s.bare VALUES (3, 4)", "bare", true),
    ("CREATE TABLE s.next AS SELECT id::bigint, v FROM s.u; ALTER TABLE s.next ADD PRIMARY KEY (id)", "next", false),
    // Its changes do not fit the table whose name it takes.
    ("DROP TABLE s.u; ALTER TABLE s.next RENAME TO u; UPDATE s.u SET v = 'i'", "u", true),
];

/// A database and its chain.
pub(super) struct ChainedDatabase {
    server: &'static Server,
    pub(super) source: PostgresMember,
    database: String,
    pub(super) chain: Chain,
}

impl ChainedDatabase {
    pub(super) async fn start(server: &'static Server, source: PostgresMember) -> Self {
        let database = server.create_database("unpublished");
        server.psql(&database, SCHEMA);
        let chain = Chain::default();
        let mut chained = Self {
            server,
            source,
            database,
            chain,
        };
        chained.back_up("SELECT").await;
        chained
    }

    pub(super) async fn back_up(&mut self, sql: &str) {
        self.server.psql(&self.database, sql);
        let target = Target::Databases(vec![self.database.clone()]);
        self.chain
            .backup(&self.source, 1, target, false, |_| {})
            .await;
    }

    /// Restores a chain, and returns whether that equals the database, and the problems.
    pub(super) async fn restore(&self, chain: &Chain, job: u64) -> (bool, Vec<String>) {
        let name = format!("{}_{job}", self.database);
        let restore = renamed(job, &self.database, &name, None);
        let restored = Box::pin(chain.restore(&restorer(self.server), &restore)).await;
        restored.expect("restored");
        let is_equal = contents(self.server, &name) == contents(self.server, &self.database);
        let problems = restore
            .notes
            .take_all()
            .into_iter()
            .filter(|note| note.is_problem);
        (is_equal, problems.map(|note| note.text).collect())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn changes_count_only_if_name_and_file_are_the_tables_own() {
    // Another test's tables could take the numbers between two files.
    let server = Server::start_alike(Default::default()).keep_for_test();
    let mut chained = ChainedDatabase::start(server, member(server, "names")).await;
    for (number, (sql, table, is_kept)) in WINDOWS.into_iter().enumerate() {
        chained.back_up(sql).await;
        let content = entry(&chained.chain, number + 1, table).content;
        assert_eq!(content.continues(), is_kept, "{sql}");
        if is_kept {
            let restored = chained.restore(&chained.chain, 1000 + number as u64).await;
            assert_eq!(restored, (true, Vec::new()), "{sql}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_table_that_may_hide_an_update_of_its_key_is_copied() {
    let server = Server::of_test();
    let mut chained =
        ChainedDatabase::start(server, member_with(server, "hidden", Limits::default())).await;
    chained
        .back_up(&format!("{HIDDEN_KEY_UPDATE}; {GRANT}"))
        .await;
    assert_eq!(
        chained.restore(&chained.chain, 1020).await,
        (true, Vec::new())
    );
    chained.source.release(HoldId(1)).await.expect("released");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_hidden_update_of_a_large_tables_key_is_found() {
    let server = Server::of_test();
    let mut chained = ChainedDatabase::start(server, member(server, "surplus")).await;
    chained
        .back_up(&format!("{HIDDEN_KEY_UPDATE}; {GRANT}"))
        .await;
    chained
        .back_up("DELETE FROM s.t WHERE id IN (-5, 7); INSERT INTO s.t VALUES (0, 'new')")
        .await;
    chained.source.release(HoldId(1)).await.expect("released");
    assert!(entry(&chained.chain, 1, "t").content.continues());

    let merged = chained.chain.merge(&chained.source, 1..=2).await;
    for (chain, job) in [(&chained.chain, 1021), (&merged, 1022)] {
        assert_eq!(chained.restore(chain, job).await, (true, Vec::new()));
    }
}

/// Statements for tables without a key and large objects, and whether `events` keeps its older rows.
const KEYLESS: [(&str, bool); 5] = [
    (
        "INSERT INTO bag SELECT * FROM bag WHERE n < 2; UPDATE bag SET n = 7 WHERE n = 3; DELETE FROM bag WHERE n IS NULL;
         DELETE FROM bag WHERE ctid = (SELECT min(ctid) FROM bag WHERE n = 4 AND note IS NULL);
         INSERT INTO events VALUES (1), (1); SELECT lo_put(2, 5000, 'x'), lo_from_bytea(9, 'new')",
        true,
    ),
    ("UPDATE bag SET n = 3 WHERE n = 7; UPDATE bag SET n = n WHERE n < 1; SELECT lo_unlink(3), lo_truncate(lo_open(4, 131072), 2048)", true),
    ("DELETE FROM events WHERE n < 3; INSERT INTO bag VALUES (NULL); SELECT lo_unlink(5), lo_create(5), lo_unlink(9)", false),
    ("DELETE FROM bag WHERE n = 0; ALTER TABLE bag REPLICA IDENTITY DEFAULT; DELETE FROM bag WHERE n = 1; ALTER TABLE bag REPLICA IDENTITY FULL", true),
    ("DELETE FROM bag WHERE ctid IN (SELECT ctid FROM bag WHERE n = 2 LIMIT 5); INSERT INTO events VALUES (NULL)", true),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incrementals_have_only_the_changes_of_tables_without_a_key_and_of_large_objects() {
    // Another test's open transaction would make old pages seem new.
    let server = Server::start_alike(Default::default()).keep_for_test();
    let mut chained = ChainedDatabase::start(server, member(server, "keyless")).await;
    let create = "CREATE TABLE bag (n int, note text); ALTER TABLE bag REPLICA IDENTITY FULL, ALTER note SET STORAGE EXTERNAL;
        INSERT INTO bag SELECT nullif(i % 6, 5), CASE WHEN i % 5 = 0 THEN repeat('n', 5000) END FROM generate_series(1, 300) i;
        CREATE TABLE events AS SELECT i % 9 AS n FROM generate_series(1, 300) i;
        SELECT lo_from_bytea(i, convert_to(repeat(i::text, 6000), 'UTF8')) FROM generate_series(1, 6) i";
    chained.back_up(create).await;
    for (number, (sql, keeps_events)) in KEYLESS.into_iter().enumerate() {
        chained.back_up(sql).await;
        let is_kept = |table| entry(&chained.chain, number + 2, table).content.continues();
        assert_eq!(
            (is_kept("bag"), is_kept("events")),
            (number != 3, keeps_events),
            "{sql}"
        );
        if number == 2 {
            for (layers, job) in [(1..=4, 1030), (2..=4, 1031), (2..=2, 1032)] {
                let merged = chained.chain.merge(&chained.source, layers).await;
                assert_eq!(
                    chained.restore(&merged, job).await,
                    (true, Vec::new()),
                    "{job}"
                );
            }
        }
    }
    let last = DatabaseCatalog::decode(&chained.chain.0[6].catalogs()[0]).expect("a catalog");
    assert_eq!(
        (last.large_objects.count, last.large_objects.chunks),
        (5, Vec::new())
    );
    assert_eq!(
        chained.restore(&chained.chain, 1033).await,
        (true, Vec::new())
    );

    chained
        .back_up(&"UPDATE bag SET n = n + 1;".repeat(9))
        .await;
    assert!(
        entry(&chained.chain, 7, "bag").content.is_whole(),
        "its changes are larger"
    );
}

/// The statements of each layer, and whether it stores only how the table differs.
const KEYLESS_UPDATES: [(&str, bool); 6] = [
    (
        "UPDATE visits SET note = 'a' WHERE n < 3; DELETE FROM visits WHERE ctid = '(0,9)'; INSERT INTO visits VALUES (7, 'NaN')",
        true,
    ),
    (
        "INSERT INTO visits VALUES (8, -'NaN'::float8, (ARRAY[1, NULL])[:1]), (8, NULL, NULL)",
        true,
    ),
    (
        "UPDATE visits SET note = NULL WHERE n = 1; UPDATE visits SET n = n WHERE n = 5; INSERT INTO visits SELECT * FROM visits WHERE n = 6",
        true,
    ),
    ("DELETE FROM visits WHERE n IN (2, 8)", true),
    (
        "DELETE FROM visits WHERE n = 9; ALTER TABLE visits ADD late int DEFAULT 1",
        false,
    ),
    ("UPDATE visits SET note = 'b' WHERE n < 100", false),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_table_without_a_key_is_not_stored_again_for_a_few_updates() {
    let server = Server::start_alike(Default::default()).keep_for_test();
    let mut chained = ChainedDatabase::start(server, member(server, "multiset")).await;
    let create = "CREATE TABLE visits (n int, score float8, pages int[], note text);
        INSERT INTO visits SELECT i % 500, -'NaN'::float8 FROM generate_series(1, 2000) i";
    chained.back_up(create).await;
    for ((sql, is_kept), layer) in KEYLESS_UPDATES.into_iter().zip(2..) {
        chained.back_up(sql).await;
        let visits = entry(&chained.chain, layer, "visits");
        assert_eq!(visits.content.continues(), is_kept, "{sql}");
        assert!(
            visits.changes.is_none_or(|changes| changes.rows < 30),
            "{sql}"
        );
        if layer == 5 {
            assert_eq!(
                chained.restore(&chained.chain, 1040).await,
                (true, Vec::new())
            );
            for (layers, job) in [(1..=5, 1041), (2..=4, 1042)] {
                let merged = chained.chain.merge(&chained.source, layers).await;
                assert_eq!(
                    chained.restore(&merged, job).await,
                    (true, Vec::new()),
                    "{job}"
                );
            }
        }
    }
}
