//! Data that the source tolerated or the target rejects. The rest is restored, and missing objects
//! are reported.

use crate::destination::support::{
    Backup, Watch, contents, discard, hidden_databases, restore_of, run, run_with, schema_text,
};
use holdfast_env::Env;
use holdfast_postgres::restore::{DatabaseRestore, RestoreName, RestoreServer};
use holdfast_postgres::schema::PlanOptions;
use holdfast_postgres::schema::globals::StoredSetting;
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres_testing::{Options, Server};
use holdfast_types::{ErrorCode, JobId};

/// Restores a database under another name, and returns the messages that it reported.
async fn again(server: &Server, database: &str, job: u64) -> (String, Vec<String>) {
    let backup = Backup::take(server, database).await;
    let name = format!("{database}_again");
    let watch = Watch::default();
    run(&backup, &restore_of(server, &backup, job, &name), &watch)
        .await
        .expect("restored");
    (name, watch.warnings())
}

#[track_caller]
fn assert_equal(server: &Server, database: &str, restored: &str) {
    assert_eq!(
        schema_text(server, database, None, true),
        schema_text(server, restored, None, true).replace(restored, database)
    );
    assert_eq!(contents(server, database), contents(server, restored));
}

/// Returns SQL that inserts rows with duplicate keys while the index is disabled.
fn duplicate(index: &str, insert: &str) -> String {
    let mark = |is: bool| {
        format!(
            "UPDATE pg_index SET indisready = {is}, indisvalid = {is} WHERE indexrelid = '{index}'::regclass;"
        )
    };
    format!("{}{insert};{}", mark(false), mark(true))
}

const KEYS: &str = "CREATE TABLE parent (id integer, name text NOT NULL, CONSTRAINT parent_pkey PRIMARY KEY (id));
    CREATE TABLE child (id integer REFERENCES parent); INSERT INTO parent SELECT n, 'name' || n FROM generate_series(1, 50) AS n;
    INSERT INTO child SELECT n FROM generate_series(1, 50) AS n;
    CREATE TABLE late (id integer, CONSTRAINT late_key UNIQUE (id) DEFERRABLE INITIALLY DEFERRED); INSERT INTO late VALUES (1), (2), (NULL), (NULL);
    CREATE TABLE folded (id integer, name text COLLATE \"C\" NOT NULL, gone boolean NOT NULL);
    CREATE UNIQUE INDEX folded_name ON folded (lower(name), id) INCLUDE (gone) WHERE NOT gone; INSERT INTO folded VALUES (1, 'A', false), (1, 'a', true);
    CREATE TABLE told (id integer NOT NULL, v text); CREATE UNIQUE INDEX told_id ON told (id) NULLS NOT DISTINCT; INSERT INTO told VALUES (1);
    ALTER TABLE told CLUSTER ON told_id; ALTER TABLE told REPLICA IDENTITY USING INDEX told_id;
    CREATE TABLE split (id integer PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF split FOR VALUES FROM (0) TO (10);
    CREATE TABLE high PARTITION OF split FOR VALUES FROM (10) TO (20); INSERT INTO split VALUES (1), (11);";

fn with_duplicates(server: &Server, prefix: &str) -> String {
    let database = server.create_database(prefix);
    server.psql(&database, KEYS);
    for (index, insert) in [
        (
            "parent_pkey",
            "INSERT INTO parent VALUES (7, 's3cret'), (7, 's3cret'), (8, 's3cret')",
        ),
        ("late_key", "INSERT INTO late VALUES (1)"),
        (
            "folded_name",
            "INSERT INTO folded VALUES (1, 'a', false), (1, 'a', true)",
        ),
        ("told_id", "INSERT INTO told VALUES (1)"),
        ("low_pkey", "INSERT INTO low VALUES (1)"),
    ] {
        server.psql(&database, &duplicate(index, insert));
    }
    database
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_that_share_a_key_come_back_under_the_index_that_they_had() {
    let server = Server::of_test();
    let database = with_duplicates(server, "shared_keys");
    let (restored, told) = again(server, &database, 601).await;
    assert_equal(server, &database, &restored);
    let expected = [
        ("constraint public.parent parent_pkey: 2 keys", "public"),
        ("constraint public.late late_key: 1 keys", "late_key"),
        (
            "index public.folded_name: 1 keys",
            "REINDEX INDEX \"public\".\"folded_name\"",
        ),
        ("index public.told_id: 1 keys", "told_id"),
        ("constraint public.low low_pkey: 1 keys", "low_pkey"),
    ];
    for (what, remedy) in expected {
        assert!(
            told.iter()
                .any(|note| note.contains(what) && note.contains(remedy)),
            "{what}: {told:#?}"
        );
    }
    assert_eq!(told.len(), expected.len(), "{told:#?}");
    assert!(!told.concat().contains("s3cret"));
    // New duplicates are rejected, and objects that depend on the index work.
    for refused in [
        "INSERT INTO parent VALUES (7, 'x')",
        "INSERT INTO told VALUES (1)",
        "INSERT INTO child VALUES (77)",
    ] {
        assert!(server.try_psql(&restored, refused).is_err(), "{refused}");
    }
    server.psql(
        &restored,
        "INSERT INTO parent VALUES (9, 'x') ON CONFLICT (id) DO UPDATE SET name = 'y'",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_is_no_superuser_gets_the_rows_and_is_told_which_keys_are_missing() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE ROLE weak LOGIN CREATEDB");
    let database = with_duplicates(&server, "weak_keys");
    server.psql(
        &database,
        "CREATE FUNCTION hear() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; CREATE EVENT TRIGGER heard ON ddl_command_end EXECUTE FUNCTION hear();
         CREATE PUBLICATION everything FOR ALL TABLES; CREATE EXTENSION pg_stat_statements",
    );
    let mut backup = Backup::take(&server, &database).await;
    for (name, value) in [("log_min_duration_statement", "1s"), ("work_mem", "8MB")] {
        let name = name.to_owned();
        let value = value.to_owned();
        backup
            .facts
            .settings
            .push((None, StoredSetting { name, value }));
    }
    let dsn: Dsn = server
        .dsn_as("weak", "postgres")
        .parse()
        .expect("a connection string");
    let name = RestoreName::new(JobId(602), 0);
    let target = RestoreServer::new(Env::system(), dsn);
    let restore = DatabaseRestore::new(target, &name, backup.facts.clone(), "weakly");
    let options = PlanOptions {
        owners: false,
        rights: false,
        ..PlanOptions::default()
    };
    let watch = Watch::default();
    run_with(&backup, &restore, &options, &watch)
        .await
        .expect("restored");
    let told = watch.warnings();
    for expected in [
        "constraint public.parent parent_pkey is missing: 2 keys",
        "foreign key public.child child_id_fkey is missing",
        "index public.folded_name is missing: 1 keys",
        "event trigger heard is missing",
        "publication everything is missing",
        "extension pg_stat_statements is missing",
        "a property of the database is missing: permission denied to set parameter \"log_min_duration_statement\"",
    ] {
        assert!(
            told.iter().any(|note| note.contains(expected)),
            "{expected}: {told:#?}"
        );
    }
    assert_eq!(contents(&server, &database), contents(&server, "weakly"));
    assert_eq!(server.psql("weakly", "SHOW work_mem"), "8MB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_looks_at_the_databases_name_finds_the_final_one() {
    let server = Server::of_test();
    let database = server.create_database("named");
    let name = format!("{database}_again");
    server.psql(
        &database,
        &format!(
            "CREATE FUNCTION here() RETURNS text LANGUAGE sql STABLE AS 'SELECT replace(current_database(), ''_again'', '''')';
             CREATE DOMAIN place AS text CHECK (VALUE = replace(current_catalog, '_again', '')); CREATE TABLE t (at text CHECK (at = here()), p place, day date CHECK (day <= now()));
             INSERT INTO t VALUES ('{database}', '{database}', now()); CREATE MATERIALIZED VIEW m AS SELECT here() AS at"
        ),
    );
    let (restored, told) = again(server, &database, 603).await;
    assert_eq!((restored.as_str(), told), (name.as_str(), Vec::new()));
    assert_equal(server, &database, &restored);
    let databases = "SELECT count(*) FROM pg_database WHERE datname LIKE '%_aside'";
    assert_eq!(server.psql("postgres", databases), "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owners_who_were_superusers_keep_what_they_had() {
    let server = Server::of_test();
    let _ = server.try_psql("postgres", "CREATE ROLE was_mighty");
    let database = server.create_database("mighty");
    server.psql(
        &database,
        "CREATE TABLE t AS SELECT 1 AS one; ALTER ROLE was_mighty SUPERUSER; CREATE FUNCTION hear() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
         CREATE EVENT TRIGGER heard ON ddl_command_end EXECUTE FUNCTION hear(); COMMENT ON EVENT TRIGGER heard IS 'all'; ALTER EVENT TRIGGER heard OWNER TO was_mighty;
         CREATE FOREIGN DATA WRAPPER nothing; ALTER FOREIGN DATA WRAPPER nothing OWNER TO was_mighty;
         CREATE PUBLICATION everything FOR ALL TABLES; ALTER PUBLICATION everything OWNER TO was_mighty; ALTER ROLE was_mighty NOSUPERUSER",
    );
    let (restored, told) = again(server, &database, 604).await;
    assert_eq!(told, Vec::<String>::new());
    assert_equal(server, &database, &restored);
    let owned =
        "SELECT count(*) FROM pg_shdepend WHERE deptype = 'o' AND refobjid = 'was_mighty'::regrole
        AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database())";
    assert_eq!(server.psql(&restored, owned), "3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_behind_a_foreign_table_may_be_away() {
    let server = Server::of_test();
    let database = server.create_database("away");
    server.psql(
        &database,
        "CREATE EXTENSION postgres_fdw; CREATE SERVER away FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '/nowhere');
         CREATE USER MAPPING FOR PUBLIC SERVER away; CREATE TABLE days (day integer) PARTITION BY RANGE (day);
         CREATE TABLE early PARTITION OF days FOR VALUES FROM (0) TO (10); INSERT INTO days SELECT 1 FROM generate_series(1, 100);
         CREATE FOREIGN TABLE late PARTITION OF days FOR VALUES FROM (10) TO (20) SERVER away;
         CREATE TABLE parent (id integer); CREATE FOREIGN TABLE far () INHERITS (parent) SERVER away;
         CREATE MATERIALIZED VIEW kept AS SELECT 1 AS one",
    );
    let (restored, told) = again(server, &database, 605).await;
    assert_eq!(told, Vec::<String>::new());
    assert_equal(server, &database, &restored);
    let analyzed = "SELECT reltuples FROM pg_class WHERE relname = 'early'";
    assert_eq!(server.psql(&restored, analyzed), "100");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_takes_the_place_of_an_empty_database_and_of_no_other() {
    let server = Server::of_test();
    let database = server.create_database("placed");
    server.psql(&database, "CREATE TABLE t AS SELECT 1 AS one");
    let backup = Backup::take(server, &database).await;
    let empty = server.create_database("place");
    let watch = Watch::default();
    run(&backup, &restore_of(server, &backup, 606, &empty), &watch)
        .await
        .expect("restored");
    assert_eq!(watch.warnings(), Vec::<String>::new());
    assert_eq!(server.psql(&empty, "SELECT one FROM t"), "1");
    for content in [
        "CREATE SCHEMA mine",
        "CREATE FUNCTION mine() RETURNS integer LANGUAGE sql AS 'SELECT 1'",
        "CREATE EXTENSION citext",
        "SELECT lo_from_bytea(0, 'x')",
    ] {
        let taken = server.create_database("taken");
        server.psql(&taken, content);
        let restore = restore_of(server, &backup, 607, &taken);
        let fault = run(&backup, &restore, &watch).await.expect_err(content);
        assert_eq!(fault.code, ErrorCode::AlreadyExists, "{fault}");
        assert!(!hidden_databases(server).contains("_607_"));
    }
    // A database that appears during the restore is equally safe.
    let late = format!("{empty}_late");
    let restore = restore_of(server, &backup, 608, &late);
    restore.create(None, true).await.expect("made");
    server.psql("postgres", &format!("CREATE DATABASE {late}"));
    server.psql(&late, "CREATE TABLE theirs ()");
    let fault = run(&backup, &restore, &watch).await.expect_err("taken");
    assert_eq!(fault.code, ErrorCode::AlreadyExists, "{fault}");
    server.psql(&late, "SELECT FROM theirs");
    discard(server, 608).await;
    assert!(!hidden_databases(server).contains("_608_"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_with_a_subscription_can_be_thrown_away() {
    let server = Server::of_test();
    let database = server.create_database("subscribed");
    server.psql(
        &database,
        "CREATE TABLE t (id integer PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t;
         CREATE SUBSCRIPTION listens CONNECTION 'host=/nowhere dbname=x password=s3cret' PUBLICATION p WITH (connect = false, slot_name = 'kept')",
    );
    let backup = Backup::take(server, &database).await;
    let restore = restore_of(server, &backup, 609, &format!("{database}_again"));
    let watch = Watch::default();
    let plan = holdfast_postgres::schema::Plan::of(&backup.archive, &PlanOptions::default());
    restore.create(None, true).await.expect("made");
    restore.before(&plan, &watch).await.expect("definitions");
    let limits = crate::destination::support::INDEX_LIMITS;
    restore
        .after(&plan, limits, &watch)
        .await
        .expect("the rest");
    let made = "SELECT count(*) FROM pg_subscription WHERE subname = 'listens'";
    assert_eq!(server.psql("postgres", made), "2");
    discard(server, 609).await;
    assert!(!hidden_databases(server).contains("_609_"));
    assert_eq!(server.psql("postgres", made), "1");
    server.psql(
        &database,
        "ALTER SUBSCRIPTION listens SET (slot_name = NONE); DROP SUBSCRIPTION listens",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reused_session_keeps_no_setting_of_an_earlier_phase() {
    let server = Server::of_test();
    let database = server.create_database("reused");
    // Building the index changes one setting, and the restore changes the other for that.
    server.psql(
        &database,
        "CREATE FUNCTION leaky(n integer) RETURNS integer IMMUTABLE LANGUAGE plpgsql
           AS $$ BEGIN PERFORM set_config('work_mem', '77MB', false); RETURN n; END $$;
         CREATE TABLE t AS SELECT 1 AS n;
         CREATE MATERIALIZED VIEW seen AS
           SELECT current_setting('work_mem'), current_setting('maintenance_work_mem') AS other;
         CREATE INDEX ON t (leaky(n))",
    );
    let (restored, messages) = again(server, &database, 671).await;
    assert_eq!(messages, Vec::<String>::new());
    let seen = "SELECT * FROM seen";
    assert_eq!(server.psql(&restored, seen), server.psql(&database, seen));
}
