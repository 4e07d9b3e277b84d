//! Parts are loaded exactly once, despite any interruption.

use crate::destination::support::{
    Backup, Table, Watch, discard, load, restore_of, run, session, stream_of, target,
};
use futures::{StreamExt, stream};
use holdfast_postgres::restore::{DatabaseRestore, LoadOutcome, RestoreName};
use holdfast_postgres::schema::sequences;
use holdfast_postgres::schema::sequences::{SequenceMode, SequenceValue};
use holdfast_postgres::schema::{Plan, PlanOptions};
use holdfast_postgres_testing::Server;
use holdfast_types::{ErrorCode, Fault, JobId};

/// Creates a hidden database with one empty table, and rows to load into it.
async fn scene(job: u64) -> (&'static Server, DatabaseRestore, Table) {
    let server = Server::of_test();
    let database = server.create_database("parts");
    server.psql(
        &database,
        "CREATE TABLE t (a integer, r regclass); INSERT INTO t SELECT n, 'pg_class' FROM generate_series(1, 5000) AS n",
    );
    let mut backup = Backup::take(server, &database).await;
    let name = RestoreName::new(JobId(job), 0);
    let restore = DatabaseRestore::new(target(server), &name, backup.facts.clone(), "never");
    restore.create(None, true).await.expect("created");
    server.psql(restore.hidden(), "CREATE TABLE t (a integer, r regclass)");
    let table = backup.tables.pop().expect("one table");
    (server, restore, table)
}

fn count(server: &Server, restore: &DatabaseRestore) -> String {
    server.psql(restore.hidden(), "SELECT count(*) FROM t")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_workers_with_one_part_load_it_once() {
    let (server, restore, table) = scene(401).await;
    let one = restore.session().await.expect("one");
    let other = restore.session().await.expect("other");
    let marks = restore.marks();
    let (left, right) = tokio::join!(
        load(&one, marks, &table.target, "7/0", stream_of(&table.rows)),
        load(&other, marks, &table.target, "7/0", stream_of(&table.rows)),
    );
    let mut outcomes = [left.expect("loaded"), right.expect("loaded")];
    outcomes.sort_by_key(|outcome| *outcome == LoadOutcome::AlreadyLoaded);
    assert_eq!(
        outcomes,
        [
            LoadOutcome::Loaded { rows: 5000 },
            LoadOutcome::AlreadyLoaded
        ]
    );
    assert_eq!(count(server, &restore), "5000");
    drop((one, other));
    discard(server, 401).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_that_breaks_off_leaves_nothing_and_its_session_can_go_on() {
    let (server, restore, table) = scene(402).await;
    let session = restore.session().await.expect("a session");
    let broken = stream_of(&table.rows)
        .take(3000)
        .chain(stream::iter([Err(Fault::corrupted(
            "an object is damaged",
        ))]));
    let fault = load(&session, restore.marks(), &table.target, "1", broken).await;
    assert_eq!(fault.expect_err("broken").code, ErrorCode::Corrupted);
    let endless = stream_of(&table.rows).chain(stream::pending());
    let given_up = tokio::time::timeout(
        std::time::Duration::from_millis(500),
        load(&session, restore.marks(), &table.target, "1", endless),
    );
    assert!(given_up.await.is_err(), "it waits for rows");
    assert_eq!(count(server, &restore), "0");
    let loaded = load(
        &session,
        restore.marks(),
        &table.target,
        "1",
        stream_of(&table.rows),
    )
    .await;
    assert_eq!(loaded, Ok(LoadOutcome::Loaded { rows: 5000 }));
    assert_eq!(count(server, &restore), "5000");
    discard(server, 402).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_value_is_in_an_error() {
    let (server, restore, table) = scene(403).await;
    server.psql(
        restore.hidden(),
        "DROP TABLE t; CREATE TABLE t (a integer CHECK (a < 4000), r regconfig)",
    );
    let session = restore.session().await.expect("a session");
    let fault = load(
        &session,
        restore.marks(),
        &table.target,
        "1",
        stream_of(&table.rows),
    )
    .await;
    let fault = fault.expect_err("a class is no text search configuration");
    assert!(!fault.to_string().contains("pg_class"), "{fault}");
    discard(server, 403).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_load_that_a_check_rejected_is_tried_again() {
    let (server, restore, _) = scene(431).await;
    let violation = Fault::precondition("a row violates a check");
    server.psql(restore.hidden(), "ALTER TABLE t ADD CHECK (a < 0)");
    let both = tokio::join!(
        restore.defer_checks("a", &violation),
        restore.defer_checks("b", &violation)
    );
    assert_eq!(both, (Ok(true), Ok(true)));
    assert_eq!(restore.defer_checks("late", &violation).await, Ok(true));
    assert_eq!(restore.defer_checks("late", &violation).await, Ok(false));
    discard(server, 431).await;
}

/// An extension's table can be loaded before all tables exist.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_of_tables_that_follow_a_rejected_load_are_deferred() -> Result<(), Fault> {
    let server = Server::of_test();
    let database = server.create_database("later_checks");
    server.psql(&database, "CREATE TABLE t (due date CONSTRAINT ahead CHECK (due > current_date), CONSTRAINT known CHECK (due IS NOT NULL))");
    let backup = Backup::take(server, &database).await;
    let restore = restore_of(server, &backup, 433, "never");
    let violation = Fault::precondition("a row violates a check");
    restore.create(None, true).await?;
    restore.defer_checks("early", &violation).await?;

    let plan = Plan::of(&backup.archive, &PlanOptions::default());
    restore.before(&plan, &Watch::default()).await?;
    let checks = "SELECT conname FROM pg_constraint WHERE conrelid = 't'::regclass";
    assert_eq!(server.psql(restore.hidden(), checks), "known");
    discard(server, 433).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_that_cannot_be_removed_is_an_error() {
    let (server, restore, _) = scene(432).await;
    let violation = Fault::precondition("a row violates a check");
    server.psql(
        restore.hidden(),
        "ALTER TABLE t ADD CHECK (a < 0);
         CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END';
         CREATE EVENT TRIGGER refuse ON ddl_command_start WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION refuse();
         ALTER EVENT TRIGGER refuse ENABLE ALWAYS",
    );
    let fault = restore
        .defer_checks("a", &violation)
        .await
        .expect_err("refused");
    assert!(fault.message.ends_with("(P0001)"), "{fault}");
    discard(server, 432).await;
}

/// A source may contain rows that violate its own constraints, because a function changed later or
/// the rows were written in replica mode.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_source_tolerated_is_restored_with_a_warning() {
    let server = Server::of_test();
    let database = server.create_database("tolerated");
    server.psql(
        &database,
        "CREATE TABLE parent (id integer PRIMARY KEY); CREATE TABLE child (id integer REFERENCES parent);
         SET session_replication_role = replica; INSERT INTO child VALUES (1); RESET session_replication_role;
         CREATE FUNCTION fine(integer) RETURNS boolean LANGUAGE sql AS 'SELECT true';
         CREATE TABLE checked (id integer CONSTRAINT must CHECK (fine(id)));
         CREATE TABLE heir (CONSTRAINT must CHECK (fine(id))) INHERITS (checked);
         INSERT INTO checked VALUES (1); INSERT INTO heir VALUES (2);
         CREATE OR REPLACE FUNCTION fine(integer) RETURNS boolean LANGUAGE sql AS 'SELECT false';
         CREATE TABLE divisor (n integer); INSERT INTO divisor VALUES (1);
         CREATE MATERIALIZED VIEW quotient AS SELECT 1 / n AS q FROM divisor; UPDATE divisor SET n = 0",
    );
    let backup = Backup::take(server, &database).await;
    let watch = Watch::default();
    let name = format!("{database}_again");
    run(&backup, &restore_of(server, &backup, 404, &name), &watch)
        .await
        .expect("restored");
    let warnings = watch.warnings();
    // The child table has the check too.
    assert_eq!(warnings.len(), 4, "{warnings:?}");
    let count = |sign| {
        warnings
            .iter()
            .filter(|warning| warning.starts_with(sign))
            .count()
    };
    assert_eq!(count("put back NOT VALID: "), 3, "{warnings:?}");
    assert_eq!(count("left empty: "), 1, "{warnings:?}");
    let rows = "SELECT (SELECT count(*) FROM child), (SELECT count(*) FROM checked), (SELECT count(*) FROM pg_constraint WHERE NOT convalidated),
        (SELECT relispopulated FROM pg_class WHERE relname = 'quotient')";
    assert_eq!(server.psql(&name, rows), "1|2|3|f");
    drop(session(server, &name).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sequence_never_gives_out_what_its_column_has() {
    let server = Server::of_test();
    let database = server.create_database("sequences");
    server.psql(
        &database,
        "CREATE TABLE up (id serial, \"odd \"\" \" integer GENERATED ALWAYS AS IDENTITY); INSERT INTO up DEFAULT VALUES;
         CREATE SEQUENCE falling INCREMENT -1 MINVALUE -100 MAXVALUE -1; CREATE TABLE down (id integer DEFAULT nextval('falling'));
         ALTER SEQUENCE falling OWNED BY down.id; INSERT INTO down DEFAULT VALUES; CREATE TABLE bare (id serial)",
    );
    let session = session(server, &database).await;
    let early = sequences::capture(&session, &|_| true)
        .await
        .expect("captured");
    // A restore to a later time contains rows newer than the earlier capture of the sequences.
    server.psql(
        &database,
        "INSERT INTO up OVERRIDING SYSTEM VALUE VALUES (50, 7); INSERT INTO down VALUES (-30); SELECT setval('up_id_seq', 999)",
    );
    sequences::restore(&session, &in_mode(&early, SequenceMode::AtLeastColumn))
        .await
        .expect("set");
    assert_eq!(
        server.psql(
            &database,
            "SELECT nextval('up_id_seq'), nextval(pg_get_serial_sequence('up', 'odd \" ')), nextval('falling'), nextval('bare_id_seq')"
        ),
        "51|8|-31|1"
    );
    sequences::restore(&session, &early).await.expect("set");
    assert_eq!(
        sequences::capture(&session, &|_| true)
            .await
            .expect("captured"),
        early
    );
}

fn in_mode(values: &[SequenceValue], mode: SequenceMode) -> Vec<SequenceValue> {
    let set = |value: &SequenceValue| SequenceValue {
        mode,
        ..value.clone()
    };
    values.iter().map(set).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sequence_is_raised_only_past_a_collision_and_by_its_own_step() {
    let server = Server::of_test();
    let database = server.create_database("shapes");
    server.psql(
        &database,
        "CREATE TABLE high (id serial); INSERT INTO high VALUES (DEFAULT), (1000000);
         CREATE TABLE odd (id int GENERATED BY DEFAULT AS IDENTITY (INCREMENT 2));
         INSERT INTO odd VALUES (DEFAULT), (3), (7), (20), (2147483647);
         CREATE TABLE round (id int GENERATED BY DEFAULT AS IDENTITY (MAXVALUE 9 CYCLE));
         INSERT INTO round VALUES (DEFAULT), (2), (8);
         CREATE TABLE coded (id text); CREATE SEQUENCE codes OWNED BY coded.id; INSERT INTO coded VALUES ('A-1');
         CREATE TABLE gone (id serial); CREATE SEQUENCE narrow; SELECT setval('narrow', 50)",
    );
    let session = session(server, &database).await;
    let read = sequences::capture(&session, &|_| true)
        .await
        .expect("captured");
    server.psql(
        &database,
        "DROP TABLE gone; ALTER SEQUENCE narrow RESTART MAXVALUE 10",
    );
    let refused = sequences::restore(&session, &in_mode(&read, SequenceMode::PastCollision)).await;
    let refused = refused.expect("no sequence fails a restore");
    assert!(
        matches!(&refused[..], [only] if only.contains("narrow")),
        "{refused:?}"
    );
    let next = "SELECT nextval('high_id_seq'), nextval('odd_id_seq'), nextval('round_id_seq'), nextval('codes')";
    assert_eq!(server.psql(&database, next), "2|9|2|1");
}
