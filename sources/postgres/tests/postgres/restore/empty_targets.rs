//! Restores into an empty database by a role that may not create one, and exclusion patterns.

use holdfast_postgres_testing::{Options, Server};
use holdfast_source::{CheckLevel, LoggedRestore, LoggedSource};
use holdfast_types::{ErrorCode, HoldId, JobId, RestoreOptions, Rights, TableName, Target};

use crate::collection::Chain;
use crate::restore::driver::LoadCounter;
use crate::restore::{member, renamed, restorer, restorer_as, rows_of, schema_of};

const SHOP: &str = "CREATE SCHEMA app; CREATE TYPE app.mood AS ENUM ('sad', 'glad'); CREATE TABLE app.t (id serial PRIMARY KEY, m app.mood, v text);
    INSERT INTO app.t (m, v) SELECT 'sad', repeat('x', 100) FROM generate_series(1, 500); CREATE TABLE u (id int PRIMARY KEY, t int REFERENCES app.t);
    INSERT INTO u SELECT n, n FROM generate_series(1, 100) AS n; CREATE VIEW v AS SELECT count(*) FROM u; CREATE FUNCTION f(int) RETURNS int LANGUAGE sql AS 'SELECT 1';
    CREATE MATERIALIZED VIEW m AS SELECT count(*) FROM u; SELECT lo_from_bytea(4712, 'large'); CREATE EXTENSION citext";

async fn backed_up(server: &Server, prefix: &str, hold: u64) -> (String, Chain) {
    let database = server.create_database(prefix);
    server.psql(&database, SHOP);
    let source = member(server, prefix);
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, hold, target, false, |_| {}).await;
    source.release(HoldId(hold)).await.expect("released");
    (database, store)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_that_was_given_is_filled_and_emptied_again() {
    let server = Server::start(Options::default());
    let (database, store) = backed_up(&server, "given", 41).await;
    server.psql("postgres", "CREATE ROLE tenant LOGIN");
    server.psql("postgres", "CREATE DATABASE plot OWNER tenant");
    let worker = restorer_as(&server, "tenant", "plot");
    let restore = |job: u64, to: &str| LoggedRestore {
        options: RestoreOptions {
            rights: Rights {
                owners: false,
                grants: false,
                ..Rights::default()
            },
            ..RestoreOptions::default()
        },
        ..renamed(job, &database, to, None)
    };
    let nowhere = worker.begin(&restore(4000, "nowhere"), &store).await;
    let fault = nowhere.expect_err("the role may not create databases");
    assert!(
        fault.message.contains("may not create databases"),
        "{fault}"
    );
    let everything = "SELECT count(*) FROM pg_class WHERE oid >= 16384 AND relnamespace >= 2200;
        SELECT count(*) FROM pg_namespace WHERE oid >= 16384 AND nspname !~ '^pg_'; SELECT count(*) FROM pg_largeobject_metadata;
        SELECT count(*) FROM pg_extension; SELECT has_database_privilege('public', 'plot', 'CONNECT')";
    let before = server.psql("plot", everything);

    // After a load is discarded, the database is unchanged.
    let first = restore(4001, "plot");
    let found = worker.check(&first, &store).await.expect("looked at");
    assert_eq!(found.blocking().count(), 0, "{found:#?}");
    store
        .load(&worker, &first, &mut LoadCounter::default())
        .await
        .expect("loaded");
    assert_ne!(server.psql("plot", everything), before);
    worker.discard(JobId(4001)).await.expect("discarded");
    assert_eq!(server.psql("plot", everything), before);

    // A repeated `begin` resumes from the existing state.
    let second = restore(4002, "plot");
    worker.begin(&second, &store).await.expect("begun");
    store.restore(&worker, &second).await.expect("restored");
    assert_eq!(rows_of(&server, &database), rows_of(&server, "plot"));
    let left = "SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'holdfast%'";
    assert_eq!(server.psql("plot", left), "0");
    worker
        .discard(JobId(4002))
        .await
        .expect("nothing to discard");
    assert_eq!(rows_of(&server, &database), rows_of(&server, "plot"));

    let third = worker.begin(&restore(4003, "plot"), &store).await;
    assert_eq!(
        third.expect_err("taken").code,
        ErrorCode::FailedPrecondition
    );

    // The destination is fixed at the start, even if the role's privileges change later.
    server.psql("postgres", "CREATE DATABASE yard OWNER tenant");
    let fourth = restore(4004, "yard");
    let loaded = store
        .load(&worker, &fourth, &mut LoadCounter::default())
        .await;
    loaded.expect("loaded");
    server.psql("postgres", "ALTER ROLE tenant CREATEDB");
    let another = restorer_as(&server, "tenant", "plot");
    another.finish(&fourth, &store).await.expect("finished");
    assert_eq!(rows_of(&server, &database), rows_of(&server, "yard"));
    assert_eq!(server.psql("yard", left), "0");

    // An empty database that replaces a finished one is not mistaken for it.
    let definitions = LoggedRestore {
        options: RestoreOptions {
            schema_only: true,
            ..fourth.options
        },
        ..restore(4005, "field")
    };
    another.begin(&definitions, &store).await.expect("begun");
    server.psql(
        "postgres",
        "DROP DATABASE holdfast_restore_4005_0 WITH (FORCE)",
    );
    server.psql("postgres", "CREATE DATABASE field OWNER tenant");
    let gone = another.finish(&definitions, &store).await;
    assert_eq!(gone.expect_err("gone").code, ErrorCode::NotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_the_owners_restores_what_is_theirs() {
    let server = Server::start(Options::default());
    let database = server.create_database("theirs");
    let roles = "CREATE ROLE app; CREATE ROLE helper LOGIN CREATEDB; GRANT app TO helper";
    server.psql("postgres", roles);
    server.psql(
        "postgres",
        &format!("ALTER DATABASE {database} OWNER TO app"),
    );
    server.psql(
        &database,
        "SET ROLE app; CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 100); GRANT SELECT ON t TO PUBLIC",
    );
    let source = member(&server, "theirs");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 44, target, false, |_| {}).await;
    source.release(HoldId(44)).await.expect("released");
    let worker = restorer_as(&server, "helper", "postgres");
    let restore = renamed(4030, &database, "returned", None);
    let found = worker.check(&restore, &store).await.expect("looked at");
    assert_eq!(found.blocking().count(), 0, "{found:#?}");
    store.restore(&worker, &restore).await.expect("restored");
    assert_eq!(
        schema_of(&server, &database),
        schema_of(&server, "returned")
    );
    assert_eq!(rows_of(&server, &database), rows_of(&server, "returned"));
    let owner = "SELECT datdba::regrole FROM pg_database WHERE datname = 'returned'";
    assert_eq!(server.psql("postgres", owner), "app");

    // Individual tables also keep their owners. A role that is not a member of those owners is
    // rejected.
    server.psql("postgres", "CREATE DATABASE house OWNER helper");
    server.psql("postgres", "CREATE ROLE stranger LOGIN CREATEDB");
    let table = LoggedRestore {
        target: Target::Tables(vec![TableName {
            database: database.clone(),
            table: "public.t".to_owned(),
        }]),
        into_existing: true,
        ..renamed(4031, &database, "house", None)
    };
    let stranger = restorer_as(&server, "stranger", "postgres");
    let found = stranger.check(&table, &store).await.expect("looked at");
    let objects: Vec<&str> = found
        .blocking()
        .map(|finding| finding.object.as_str())
        .collect();
    assert!(objects.contains(&"house: table public.t"), "{objects:?}");
    store.restore(&worker, &table).await.expect("restored");
    assert_eq!(rows_of(&server, &database), rows_of(&server, "house"));
    let rights = "SELECT relname, relowner::regrole, relacl FROM pg_class WHERE relname IN ('t', 't_id_seq', 't_pkey') ORDER BY 1";
    assert_eq!(server.psql("house", rights), server.psql(&database, rights));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_a_plain_check_refuses_come_back() {
    let server = Server::of_test();
    let database = server.create_database("refused");
    server.psql(
        &database,
        "CREATE TABLE odd (v int); INSERT INTO odd VALUES (-1), (1); ALTER TABLE odd ADD CONSTRAINT positive CHECK (v > 0) NOT VALID;
         UPDATE pg_constraint SET convalidated = true WHERE conname = 'positive'",
    );
    let source = member(server, "refused");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 43, target, false, |_| {}).await;
    source.release(HoldId(43)).await.expect("released");
    let worker = restorer(server);
    let restore = renamed(4020, &database, &format!("{database}_again"), None);
    // A real job retries after `Unavailable`.
    let fault = store.restore(&worker, &restore).await;
    let fault = fault.expect_err("the check refuses a row");
    assert_eq!(fault.code, ErrorCode::Unavailable, "{fault}");
    store.restore(&worker, &restore).await.expect("restored");
    let again = format!("{database}_again");
    assert_eq!(rows_of(server, &database), rows_of(server, &again));
    let notes = restore.notes.take().concat();
    assert!(
        notes.contains("put back NOT VALID") && notes.contains("positive"),
        "{notes}"
    );
    assert!(
        server
            .try_psql(&again, "INSERT INTO odd VALUES (-2)")
            .is_err()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_pattern_leaves_out_is_named() {
    let server = Server::of_test();
    let (database, store) = backed_up(server, "pattern", 42).await;
    let into = server.create_database("pattern_into");
    let all = TableName {
        database: database.clone(),
        table: "public.*".to_owned(),
    };
    let restore = LoggedRestore {
        target: Target::Tables(vec![all]),
        into_existing: true,
        options: RestoreOptions {
            skip_missing_foreign_keys: true,
            ..RestoreOptions::default()
        },
        ..renamed(4010, &database, &into, None)
    };
    let worker = restorer(server);
    let found = worker.check(&restore, &store).await.expect("looked at");
    let view = found
        .findings
        .iter()
        .find(|finding| finding.object.ends_with("view public.v"));
    let view = view.expect("named");
    assert!(
        view.level == CheckLevel::Handled && view.what.contains("left out"),
        "{view:?}"
    );
    store.restore(&worker, &restore).await.expect("restored");
    let notes = restore.notes.take();
    let note = notes.iter().find(|note| note.contains("only tables"));
    let note = note.expect("noted");
    for part in [
        "1 views (public.v)",
        "1 materialized views (public.m)",
        "1 functions (public.f(",
    ] {
        assert!(note.contains(part), "{part}: {note}");
    }
    assert!(!note.contains("app."), "{note}");
}
