//! Unreadable objects are skipped and reported. The layer contains everything else.

use bytes::Bytes;
use holdfast_postgres::backup::Limits;
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::{LoggedCompaction, LoggedSource, Notes, Steps};
use holdfast_types::{
    ByteCount, ErrorCode, KeyRange, Lsn, MissingObjects, Relation, RelationId, TableName, Target,
};
use std::collections::BTreeSet;

use crate::backup::support::{Job, limits};
use crate::collection::SharedLayer;

/// An invalid page header.
const BROKEN: &[u8] = &[0xff; 24];

/// A zeroed page.
const EMPTY: &[u8] = &[0; 8192];

const TABLES: &str = "CREATE TABLE bad (id int PRIMARY KEY, v text); INSERT INTO bad SELECT i, md5(i::text) FROM generate_series(1, 3000) i;
    CREATE TABLE good (LIKE bad INCLUDING ALL); INSERT INTO good SELECT * FROM bad; CREATE VIEW seen AS SELECT * FROM bad;
    CREATE TABLE loose (v int); INSERT INTO loose SELECT generate_series(1, 100)";

/// A table with out-of-line values. Updating `n` leaves them unchanged, so they are not in the log.
const DOCUMENTS: &str = "CREATE TABLE doc (id int PRIMARY KEY, n int, body text); ALTER TABLE doc ALTER body SET STORAGE EXTERNAL;
    INSERT INTO doc SELECT i, 0, repeat(md5(i::text), 200) FROM generate_series(1, 40) i; CREATE TABLE good (id int PRIMARY KEY); INSERT INTO good VALUES (1)";

/// Starts a dedicated server, which tests may stop and which writes no pages by itself.
fn own_server() -> &'static Server {
    let options = Options::default().set("autovacuum", "off");
    Server::start_alike(options).keep_for_test()
}

/// Returns the distinct problems since the last call, and their number.
fn problems(job: &Job) -> (String, usize) {
    let problems: BTreeSet<String> = job.problems().into_iter().collect();
    let count = problems.len();
    (problems.into_iter().collect::<Vec<_>>().join("\n"), count)
}

async fn tables(job: &Job) -> Vec<String> {
    let names = job.content().await.into_keys();
    let short = names.map(|name| name.rsplit('.').next().unwrap_or_default().to_owned());
    short.collect()
}

/// Covers a table read in page ranges, and one read together with other small tables.
#[tokio::test]
async fn a_damaged_table_is_left_out_until_it_is_repaired() {
    let server = own_server();
    let database = server.create_database("damaged");
    server.psql(&database, TABLES);
    let before = server.overwrite_page(&database, "'bad'", 5, BROKEN);
    let mut jobs = Vec::new();
    for (hold, small_relation) in [(170, 0), (171, 1 << 20)] {
        let limits = Limits {
            small_relation,
            ..limits()
        };
        let mut job = Job::over(server, &server.dsn("postgres"), &database, hold, limits);
        for layer in ["the full", "an incremental"] {
            job.run(false).await.expect(layer);
            assert_eq!(tables(&job).await, ["good", "loose"], "{layer}");
            let (said, count) = problems(&job);
            let expected = "public.bad is not in the backup: invalid page in block 5";
            assert!(said.contains(expected), "{layer}: {said}");
            assert!(said.contains("to fix it: REINDEX TABLE"), "{said}");
            assert_eq!(count, 1, "{said}");
            let held = &job.settled.last().expect("one").relations[0];
            let missing = MissingObjects::of_definition(&held.definition).0;
            assert!(missing["public.bad"].contains("invalid page"));
            let change =
                "UPDATE good SET v = v || 'x' WHERE id % 7 = 0; DELETE FROM loose WHERE v = 1";
            server.psql(&database, change);
        }
        jobs.push(job);
    }
    server.overwrite_page(&database, "'bad'", 5, &before);
    for mut job in jobs {
        job.run(false).await.expect("it is read whole");
        assert_eq!(problems(&job), (String::new(), 0));
        job.compare(&[&database]).await;
        server.psql(&database, "UPDATE bad SET v = v || 'y' WHERE id % 5 = 0");
        job.run(false).await.expect("its changes are read");
        job.compare(&[&database]).await;
        job.member.release(job.hold).await.expect("released");
    }
}

#[tokio::test]
async fn a_strict_backup_fails_at_a_damaged_table() {
    let server = own_server();
    let database = server.create_database("strict");
    server.psql(&database, TABLES);
    server.overwrite_page(&database, "'bad'", 0, BROKEN);
    let mut job = Job::new(server, &database, 172).publishing();
    job.notes = Notes::strict();
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("begun");
    let mut planned = relations.iter().map(|relation| &relation.relation);
    let bad = planned.find(|relation| relation.name.table == "public.bad");
    let bad = bad.expect("it is read in page ranges");
    let mut span = SharedLayer::default().span(bad.id, Bytes::new(), None);
    let read = job.member.read(&backup, bad, KeyRange::all(), &mut span);
    let fault = read.await.expect_err("it is strict");
    assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
    job.member.release(job.hold).await.expect("released");
}

/// A privilege is revoked between two ranges, possibly the one needed to name the table.
#[tokio::test]
async fn a_right_that_is_taken_away_while_ranges_are_read_costs_one_table() {
    let server = Server::of_test();
    let database = server.create_database("revoked");
    server.psql(
        &database,
        &format!(
            "CREATE ROLE hf_revoked LOGIN REPLICATION; GRANT CREATE ON DATABASE {database} TO hf_revoked; CREATE SCHEMA app; {TABLES}; DROP VIEW seen;
             ALTER TABLE bad SET SCHEMA app; GRANT USAGE ON SCHEMA app TO hf_revoked; ALTER TABLE app.bad OWNER TO hf_revoked;
             ALTER TABLE good OWNER TO hf_revoked; GRANT SELECT ON loose TO hf_revoked"
        ),
    );
    for (hold, right) in [(173, "SELECT ON app.bad"), (174, "USAGE ON SCHEMA app")] {
        let dsn = server.dsn_as("hf_revoked", &database);
        let mut job = Job::over(server, &dsn, &database, hold, limits());
        let backup = job.backup(false);
        let relations = job.member.begin(&backup).await.expect("begun");
        server.psql(&database, &format!("REVOKE {right} FROM hf_revoked"));
        let layer = SharedLayer::default();
        job.read_all(&relations, &layer).await;
        // The table becomes readable again before the end, but its unread ranges are still missing.
        server.psql(&database, &format!("GRANT {right} TO hf_revoked"));
        let settled = job.settle_all(&backup, &relations, &layer).await;
        settled.expect("all are read");
        job.chain.0.push(layer);
        assert_eq!(problems(&job), (String::new(), 0), "{right}");
        job.compare(&[&database]).await;
        job.member.release(job.hold).await.expect("released");
    }
}

#[tokio::test]
#[ignore = "long"]
async fn a_lost_value_leaves_its_table_out_of_an_incremental() {
    // Only a row with a new key has its large values read again.
    let server = own_server();
    let database = server.create_database("documents");
    server.psql(&database, DOCUMENTS);
    let mut job = Job::new(server, &database, 175);
    job.run(false).await.expect("a full");
    job.compare(&[&database]).await;
    let values = "(SELECT reltoastrelid FROM pg_class WHERE oid = 'doc'::regclass)";
    let before = server.overwrite_page(&database, values, 0, EMPTY);
    server.psql(&database, "UPDATE doc SET id = -id WHERE id < 4");
    job.run(false).await.expect("an incremental");
    assert_eq!(tables(&job).await, ["good"]);
    let (said, _) = problems(&job);
    let expected = "public.doc is not in the backup: missing chunk number 0 for toast value";
    assert!(said.contains(expected), "{said}");
    server.overwrite_page(&database, values, 0, &before);
    // The server has marked the index entries of the lost values as dead.
    server.psql(&database, "REINDEX TABLE doc");
    job.run(false).await.expect("it is read whole");
    assert_eq!(problems(&job), (String::new(), 0));
    job.compare(&[&database]).await;
    job.member.release(job.hold).await.expect("released");
}

/// The rows can be found without the index.
#[tokio::test]
async fn a_damaged_index_costs_no_table() {
    let server = own_server();
    let database = server.create_database("indexed");
    server.psql(&database, DOCUMENTS);
    let mut job = Job::new(server, &database, 176);
    job.run(false).await.expect("a full");
    server.psql(&database, "UPDATE doc SET id = -id WHERE id < 4");
    server.overwrite_page(&database, "'doc_pkey'", 0, BROKEN);
    job.run(false).await.expect("an incremental");
    let notes = job.notes.take_all();
    assert!(notes.iter().all(|note| !note.is_problem), "{notes:#?}");
    let is_told = notes
        .iter()
        .any(|note| note.text.contains("public.doc is copied whole"));
    assert!(is_told, "{notes:#?}");
    job.compare(&[&database]).await;
    job.member.release(job.hold).await.expect("released");
}

#[tokio::test]
async fn damaged_sequences_and_large_objects_cost_no_others() {
    let server = own_server();
    let database = server.create_database("objects");
    server.psql(
        &database,
        "CREATE SEQUENCE broken; SELECT nextval('broken'); CREATE SEQUENCE sound START 7; SELECT nextval('sound'); CREATE TABLE good (id int PRIMARY KEY);
         SELECT lo_from_bytea(1000 + i, (SELECT decode(string_agg(md5((i * 5000 + j)::text), ''), 'hex') FROM generate_series(1, 1000) j)) FROM generate_series(1, 3) i",
    );
    server.overwrite_page(&database, "'broken'", 0, BROKEN);
    server.overwrite_page(&database, "'pg_largeobject'", 0, BROKEN);
    let mut job = Job::new(server, &database, 177);
    job.run(false).await.expect("a full");
    let (said, count) = problems(&job);
    for text in [
        "the value of sequence public.broken is not in the backup: cannot read sequences: invalid page",
        "large object 1001 is not in the backup: cannot read large objects: invalid page",
    ] {
        assert!(said.contains(text), "{text}: {said}");
    }
    assert_eq!(count, 2, "{said}");
    assert_eq!(tables(&job).await, ["good"]);
    let catalog = &job.catalogs().await[0][0];
    assert_eq!(catalog.large_objects.count, 2);
    job.member.release(job.hold).await.expect("released");
}

/// `pg_dump` rejects one database because it has a table without a schema. Another is dropped while
/// it is read.
#[tokio::test]
#[ignore = "long"]
async fn databases_that_fail_at_the_end_cost_no_others() {
    let server = own_server();
    for database in ["shop", "broken", "dropped"] {
        server.psql("postgres", &format!("CREATE DATABASE {database}"));
        server.psql(database, TABLES);
    }
    server.psql(
        "broken",
        "CREATE SCHEMA gone; CREATE TABLE gone.t (id int); CREATE TABLE kept AS SELECT * FROM pg_namespace WHERE nspname = 'gone';
         DELETE FROM pg_namespace WHERE nspname = 'gone'",
    );
    let mut job = Job::new(server, "shop", 178);
    job.target = Target::Source;
    let backup = job.backup(false);
    let relations = job.member.begin(&backup).await.expect("begun");
    server.psql("postgres", "DROP DATABASE dropped WITH (FORCE)");
    let layer = SharedLayer::default();
    job.read_all(&relations, &layer).await;
    let settled = job.settle_all(&backup, &relations, &layer).await;
    settled.expect("the others are settled");
    job.chain.0.push(layer);
    let (said, count) = problems(&job);
    let expected = "database broken is not in the backup: cannot dump the schema";
    assert!(said.contains(expected), "{said}");
    assert_eq!(count, 1, "nobody misses the other: {said}");
    job.compare(&["shop"]).await;
    // Once repaired, the database starts afresh.
    server.psql(
        "broken",
        "INSERT INTO pg_namespace SELECT * FROM kept; DROP TABLE kept",
    );
    server.psql("shop", "DELETE FROM good WHERE id < 100");
    job.run(false).await.expect("an incremental");
    assert_eq!(problems(&job), (String::new(), 0));
    job.compare(&["broken", "shop"]).await;
    job.member.release(job.hold).await.expect("released");
}

/// The merged layer ends where its last input does, so that the next incremental can build on it.
#[tokio::test]
async fn a_merged_layer_lacks_the_databases_that_the_last_one_does() {
    let job = Job::new(Server::of_test(), "gone", 179);
    let why = [(String::new(), "its files are damaged".to_owned())];
    let place = Lsn::at(7).into();
    let database = Relation {
        id: RelationId(5 << 32),
        name: TableName::of_database("gone"),
        created_at: place,
        dropped_at: Some(place),
        definition: MissingObjects(why.into()).definition(),
    };
    let compaction = LoggedCompaction {
        part_size: ByteCount(1 << 20),
        steps: Steps::default(),
    };
    let mut span = SharedLayer::default().span(database.id, Bytes::new(), None);
    let member = &job.member;
    let layer_reader = &job.chain;
    let merging = member.compact(&compaction, &database, layer_reader, &mut span);
    let merged = merging.await.expect("merged");
    assert_eq!(merged.end.position, place);
    assert_eq!(merged.relations, [database]);
}
