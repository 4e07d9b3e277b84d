//! Restore plans. A dry run reports the same as the restore, and a rejected restore creates
//! nothing.

use holdfast_postgres::restore::Restorer;
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::{CheckLevel, LoggedRestore, LoggedSource, MemberCheck, Notes};
use holdfast_types::{
    Hlc, HoldId, JobId, Position, RestoreOptions, Rights, TableName, Target, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::collection::Chain;
use crate::restore::{PART, contents, hidden, member, renamed, restorer, restorer_as};

fn table(database: &str, table: &str) -> TableName {
    TableName {
        database: database.to_owned(),
        table: table.to_owned(),
    }
}

fn blocking(check: &MemberCheck) -> Vec<String> {
    let first_fine = check.findings.iter();
    let first_fine = first_fine
        .skip_while(|finding| finding.level == CheckLevel::Blocks)
        .collect::<Vec<_>>();
    let is_mixed = first_fine
        .iter()
        .any(|finding| finding.level == CheckLevel::Blocks);
    assert!(!is_mixed, "what stands in the way comes first: {check:#?}");
    for finding in check.blocking() {
        assert!(
            finding
                .remedy
                .as_ref()
                .is_some_and(|remedy| !remedy.is_empty()),
            "{finding:?}"
        );
    }
    check
        .blocking()
        .map(|finding| finding.object.clone())
        .collect()
}

/// Lists everything that a restore can create on a server.
fn everything(server: &Server, databases: &[&str]) -> String {
    let mut text = server.psql(
        "postgres",
        "SELECT string_agg(datname, ',' ORDER BY datname) FILTER (WHERE datname LIKE 'holdfast%' OR datname LIKE '%survey%'),
             (SELECT string_agg(rolname, ',' ORDER BY rolname) FILTER (WHERE rolname LIKE '%survey%') FROM pg_roles) FROM pg_database",
    );
    for database in databases {
        text += &server.psql(
            database,
            "SELECT string_agg(nspname, ',' ORDER BY 1) FROM pg_namespace WHERE nspname !~ '^pg_t'; SELECT string_agg(relname, ',' ORDER BY 1)
                 FROM pg_class WHERE oid >= 16384",
        );
    }
    text
}

/// Checks that the dry run and `begin` reject a restore for the same reasons, and that nothing is
/// created.
async fn refused(
    server: &Server,
    store: &Chain,
    restore: &LoggedRestore,
    databases: &[&str],
    expected: &[&str],
) {
    let before = everything(server, databases);
    let worker = restorer(server);
    let check = worker.check(restore, store).await.expect("looked at");
    let objects = blocking(&check);
    let findings: Vec<_> = check.blocking().collect();
    assert_eq!(objects.len(), expected.len(), "{findings:?}");
    for (object, expected) in objects.iter().zip(expected) {
        assert!(object.ends_with(expected), "{objects:?}: {expected}");
    }
    let fault = worker.begin(restore, store).await.expect_err("refused");
    // Errors in the request itself are reported before the target is examined.
    let named = findings
        .iter()
        .map(|finding| match finding.object.as_str() {
            "the backup" => finding.what.clone(),
            object => format!("{object}: {}", finding.what),
        });
    let named = named.collect::<Vec<_>>().join("; ");
    assert!(fault.message.ends_with(&named), "{named}: {fault}");
    assert!(fault.hint.is_some(), "{fault:?}");
    assert_eq!(everything(server, databases), before);
}

const SHOP: &str = "CREATE EXTENSION citext; CREATE SCHEMA app; CREATE SCHEMA kinds; CREATE TYPE kinds.colour AS ENUM ('red', 'blue');
    CREATE TABLE app.customers (id int PRIMARY KEY, name citext); INSERT INTO app.customers VALUES (1, 'A');
    CREATE TABLE app.orders (id serial PRIMARY KEY, customer int REFERENCES app.customers, colour kinds.colour); INSERT INTO app.orders (customer, colour) VALUES (1, 'red');
    CREATE TABLE app.days (day int PRIMARY KEY) PARTITION BY RANGE (day); CREATE TABLE app.early PARTITION OF app.days FOR VALUES FROM (0) TO (10);
    CREATE TABLE app.late PARTITION OF app.days FOR VALUES FROM (10) TO (20); INSERT INTO app.days VALUES (1), (11)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_refuses_what_a_restore_refuses_and_both_make_nothing() {
    let server = Server::of_test();
    let database = server.create_database("survey");
    let other = server.create_database("survey_other");
    server.psql(&database, SHOP);
    // A database without a table would receive the restored one.
    server.psql(&other, "CREATE TABLE theirs ()");
    let source = member(server, "survey1");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 30, target, false, |_| {}).await;
    source.release(HoldId(30)).await.expect("released");
    let tables = |names: &[&str], into: &str, options: RestoreOptions| LoggedRestore {
        job: JobId(3000),
        target: Target::Tables(names.iter().map(|name| table(&database, name)).collect()),
        as_of: None,
        databases: BTreeMap::from([(database.clone(), into.to_owned())]),
        tables: BTreeMap::new(),
        into_existing: true,
        options,
        part_size: PART,
        purpose: Default::default(),
        resolved: Default::default(),
        notes: Notes::default(),
        steps: holdfast_source::Steps::default(),
    };
    let plain = RestoreOptions::default();
    let places = [database.as_str(), other.as_str()];
    let check = async |restore: &LoggedRestore, expected: &[&str]| {
        refused(server, &store, restore, &places, expected).await;
    };
    // Whole databases.
    let taken = format!("database {other}");
    check(&renamed(3000, &database, &other, None), &[&taken]).await;
    let early = Position::Hlc(Hlc::at(Timestamp::from_micros(1)));
    let past = renamed(3000, &database, "survey_new", Some(early));
    check(&past, &["the backup"]).await;
    check(
        &renamed(3000, "survey_none", "survey_new", None),
        &["the backup"],
    )
    .await;
    // Tables: a name that is taken, a name given to two tables, and missing dependencies.
    check(
        &tables(&["app.customers"], &database, plain.clone()),
        &["table app.customers"],
    )
    .await;
    let mut both = tables(&["app.customers", "app.orders"], &other, plain.clone());
    let one = || table(&database, "x.one");
    both.tables = BTreeMap::from([
        (table(&database, "app.customers"), one()),
        (table(&database, "app.orders"), one()),
    ]);
    check(&both, &["table x.one"]).await;
    let nowhere = format!("database {database}_gone");
    check(
        &tables(&["app.orders"], &format!("{database}_gone"), plain.clone()),
        &[&nowhere],
    )
    .await;
    let orders = tables(&["app.orders"], &other, plain.clone());
    let lacking = [
        "extension citext",
        "type kinds.colour",
        "foreign key app.orders orders_customer_fkey",
    ];
    check(&orders, &lacking).await;
    // Each remedy removes its own finding. In the end the restore does what the dry run predicts.
    let skipping = RestoreOptions {
        skip_missing_foreign_keys: true,
        ..plain
    };
    // Partitions come with their table. Dependencies of the customers table alone are no longer
    // needed.
    let orders = tables(&["app.orders", "app.days"], &other, skipping);
    check(&orders, &["type kinds.colour"]).await;
    server.psql(
        &other,
        "CREATE EXTENSION citext; CREATE SCHEMA kinds; CREATE TYPE kinds.colour AS ENUM ('red', 'blue')",
    );
    let worker = restorer(server);
    let before = everything(server, &places);
    let found = worker.check(&orders, &store).await.expect("looked at");
    assert_eq!(blocking(&found), Vec::<String>::new());
    let said = |object: &str| {
        let finding = found
            .findings
            .iter()
            .find(|finding| finding.object.ends_with(object));
        finding
            .map(|finding| (finding.level, finding.what.clone()))
            .expect(object)
    };
    assert_eq!(said(": table app.orders").0, CheckLevel::Fine);
    let (level, what) = said("orders_customer_fkey");
    assert!(
        level == CheckLevel::Handled && what.contains("left out"),
        "{what}"
    );
    let (level, what) = said("type kinds.colour");
    assert!(
        level == CheckLevel::Handled && what.contains("the existing one is used"),
        "{what}"
    );
    assert!(
        !found
            .findings
            .iter()
            .any(|finding| finding.object.contains("customers")),
        "not restored: {:#?}",
        found.findings
    );
    assert!(found.mode.contains("4 tables"), "{}", found.mode);
    assert_eq!(everything(server, &places), before);
    store.restore(&worker, &orders).await.expect("restored");
    assert_eq!(
        server.psql(
            &other,
            "SELECT (SELECT count(*) FROM app.days), (SELECT count(*) FROM app.orders)"
        ),
        "2|1"
    );
    // Dry runs of different restores do not share results or plans.
    let fine = renamed(0, &database, &format!("{database}_a"), None);
    let found = worker.check(&fine, &store).await.expect("looked at");
    assert!(found.findings[0].object.ends_with("_a"), "{found:#?}");
    let fine = renamed(0, &database, &format!("{database}_b"), None);
    let found = worker.check(&fine, &store).await.expect("looked at");
    assert!(found.findings[0].object.ends_with("_b"), "{found:#?}");
    assert!(
        found.mode.contains("1 database would be created"),
        "{}",
        found.mode
    );
}

/// A server can hold more locks than its settings guarantee.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn more_tables_than_promised_locks_are_told_of_and_restored() {
    let server = Server::of_test();
    let database = server.create_database("locked");
    server.psql(
        &database,
        "DO $$ BEGIN FOR i IN 1..255 LOOP EXECUTE format('CREATE TABLE t%s (id int)', i); END LOOP; END $$",
    );
    let source = member(server, "survey3");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 33, target, false, |_| {}).await;
    source.release(HoldId(33)).await.expect("released");
    // 10 locks for each of 25 processes.
    let few = Options::default()
        .set("max_locks_per_transaction", "10")
        .set("max_connections", "20")
        .set("max_prepared_transactions", "0")
        .set("max_wal_senders", "2")
        .set("max_worker_processes", "0");
    let few = Server::start(few);
    let other = few.create_database("lock_other");
    let restore = LoggedRestore {
        into_existing: true,
        ..renamed(3300, &database, &other, None)
    };
    let worker = restorer(&few);
    let check = worker.check(&restore, &store).await.expect("looked at");
    assert!(blocking(&check).is_empty(), "{check:#?}");
    let remedy = "max_locks_per_transaction = ";
    let told = check
        .findings
        .iter()
        .filter(|finding| finding.what.contains(remedy));
    assert_eq!(told.count(), 1, "{check:#?}");
    store.restore(&worker, &restore).await.expect("restored");
    let notes = restore.notes.take().concat();
    assert!(notes.contains(remedy), "{notes}");
    let tables = "SELECT count(*) FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'";
    assert_eq!(few.psql(&other, tables), "255");
}

/// Checks that the objects a dry run reports as missing are the problems of the real restore.
async fn same_problems(
    worker: &Restorer,
    store: &Chain,
    restore: &LoggedRestore,
    expected: &[&str],
) {
    let check = worker.check(restore, store).await.expect("looked at");
    assert_eq!(blocking(&check), Vec::<String>::new());
    let missing = check.findings.iter();
    let missing = missing.filter(|finding| finding.what.starts_with("missing: "));
    let missing: BTreeSet<String> = missing
        .map(|finding| format!("database {} is missing", finding.object))
        .collect();
    Box::pin(store.restore(worker, restore))
        .await
        .expect("restored");
    let notes = restore.notes.take_all().into_iter();
    let problems: Vec<String> = notes
        .filter(|note| note.is_problem)
        .map(|note| note.text)
        .collect();
    let told = problems.iter().map(|text| match text.split_once(": ") {
        Some((database, rest)) => {
            let object = rest.split(" is missing").next().unwrap_or_default();
            format!("{database}: {object} is missing")
        }
        None => text.clone(),
    });
    let told: BTreeSet<String> = told.collect();
    assert_eq!(told, missing, "{problems:#?} {:#?}", check.findings);
    for object in expected {
        let has = |text: &String| text.contains(object);
        assert!(missing.iter().any(has), "{object}: {missing:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_names_the_problems_that_the_restore_then_has() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE ROLE weak LOGIN CREATEDB");
    let database = server.create_database("troubled");
    // An extension that no server has, and objects and settings that require a superuser.
    server.psql(
        &database,
        &format!(
            "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO a VALUES (1); INSERT INTO b VALUES (1);
             ALTER TABLE a ENABLE ROW LEVEL SECURITY; CREATE POLICY known ON a USING (id IN (SELECT id FROM b));
             CREATE EXTENSION citext; UPDATE pg_extension SET extname = 'no_such_extension' WHERE extname = 'citext';
             CREATE FUNCTION hear() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
             CREATE EVENT TRIGGER heard ON ddl_command_end EXECUTE FUNCTION hear();
             ALTER DATABASE {database} SET log_min_duration_statement = '1s'; ALTER DATABASE {database} SET work_mem = '8MB'"
        ),
    );
    let source = member(&server, "troubled");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 33, target, false, |_| {}).await;
    source.release(HoldId(33)).await.expect("released");
    let weak = restorer_as(&server, "weak", "postgres");
    let name = format!("{database}_weakly");
    let whole = LoggedRestore {
        options: RestoreOptions {
            rights: Rights {
                owners: false,
                grants: false,
                ..Rights::default()
            },
            ..RestoreOptions::default()
        },
        ..renamed(3200, &database, &name, None)
    };
    let expected = [
        "extension no_such_extension",
        "event trigger heard",
        "a property of the database",
    ];
    same_problems(&weak, &store, &whole, &expected).await;
    assert_eq!(server.psql(&name, "SHOW work_mem"), "8MB");
    // A strict restore creates nothing if anything would be missing.
    let strict = LoggedRestore {
        job: JobId(3201),
        databases: BTreeMap::from([(database.clone(), format!("{database}_strictly"))]),
        notes: Notes::strict(),
        ..whole
    };
    weak.begin(&strict, &store).await.expect_err("refused");
    assert_eq!(hidden(&server, 3201, &[]), "");

    // A single table whose policy refers to another table.
    let other = server.create_database("other");
    let one = LoggedRestore {
        target: Target::Tables(vec![table(&database, "public.a")]),
        into_existing: true,
        ..renamed(3202, &database, &other, None)
    };
    same_problems(&restorer(&server), &store, &one, &["policy public.a known"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_whole_source_brings_the_databases_that_every_server_has() {
    let old = Server::start(Options::default());
    let directory = format!("/tmp/holdfast_survey_{}", std::process::id());
    old.psql(
        "postgres",
        &format!("COPY (SELECT 1) TO PROGRAM 'cat >/dev/null; mkdir {directory}'"),
    );
    old.psql("postgres", "CREATE ROLE survey_app LOGIN PASSWORD 'x'; CREATE TABLE here (id int PRIMARY KEY); INSERT INTO here VALUES (1)");
    old.psql(
        "postgres",
        &format!("CREATE TABLESPACE fast OWNER survey_app LOCATION '{directory}'"),
    );
    old.psql("postgres", "CREATE DATABASE survey_shop OWNER survey_app");
    old.psql("survey_shop", "CREATE TABLE t (id int PRIMARY KEY) TABLESPACE fast; INSERT INTO t SELECT generate_series(1, 50); ALTER TABLE t OWNER TO survey_app; CREATE SEQUENCE u");
    let source = member(&old, "survey2");
    let mut store = Chain::default();
    store
        .backup(&source, 31, Target::Source, false, |_| {})
        .await;
    source.release(HoldId(31)).await.expect("released");
    let restore = |target: Target| LoggedRestore {
        target,
        databases: BTreeMap::new(),
        ..renamed(3100, "", "", None)
    };
    let new = Server::start(Options::default());
    // Objects from the template do not count as user data, unless they contain rows.
    new.psql("template1", "CREATE TABLE theirs (v int)");
    new.psql(
        "postgres",
        "CREATE TABLE theirs (v int); INSERT INTO theirs VALUES (1)",
    );
    let whole = restore(Target::Source);
    let worker = restorer(&new);
    let found = worker.check(&whole, &store).await.expect("looked at");
    assert_eq!(blocking(&found), Vec::<String>::new());
    let level = |object: &str| {
        let finding = found
            .findings
            .iter()
            .find(|finding| finding.object == object);
        finding.map(|finding| finding.level)
    };
    assert_eq!(level("role survey_app"), Some(CheckLevel::Fine));
    assert_eq!(level("role postgres"), Some(CheckLevel::Handled));
    assert_eq!(level("tablespace fast"), Some(CheckLevel::Handled));
    assert_eq!(level("database survey_shop"), Some(CheckLevel::Fine));
    assert_eq!(level("database postgres"), Some(CheckLevel::Handled));
    // A role that may not create roles gets the server's error, and the trial leaves nothing
    // behind.
    new.psql("postgres", "CREATE ROLE poor LOGIN CREATEDB");
    let found = restorer_as(&new, "poor", "postgres")
        .check(&whole, &store)
        .await;
    let found = found.expect("looked at");
    let mut blocking = found.blocking();
    let role = blocking.find(|finding| finding.object == "role survey_app");
    let role = role.expect("refused");
    assert!(role.what.contains("permission denied"), "{role:?}");
    let made = "SELECT count(*) FROM pg_roles WHERE rolname = 'survey_app'";
    assert_eq!(new.psql("postgres", made), "0");
    // A strict restore is rejected immediately, not after loading its rows.
    let strict = LoggedRestore {
        job: JobId(3099),
        notes: Notes::strict(),
        ..restore(Target::Source)
    };
    let fault = worker.begin(&strict, &store).await;
    let fault = fault.expect_err("postgres is not empty");
    let taken = "database postgres already exists";
    assert!(fault.message.contains(taken), "{fault}");
    assert_eq!(new.psql("postgres", made), "0");
    // The non-empty database remains, and the restored one is created next to it.
    store.restore(&worker, &whole).await.expect("restored");
    let spare = "postgres_restored_3100";
    assert_eq!(new.psql(spare, "SELECT count(*) FROM here"), "1");
    assert_eq!(new.psql("postgres", "SELECT count(*) FROM theirs"), "1");
    let notes = whole.notes.take().concat();
    assert!(notes.contains(spare), "{notes}");
    let twice = "database postgres: database postgres";
    assert!(!notes.contains(twice), "{notes}");
    // An empty database is replaced.
    new.psql("template1", "DROP TABLE theirs");
    new.psql("postgres", "DROP TABLE theirs");
    for made in [
        &format!("DROP DATABASE {spare}"),
        "DROP DATABASE survey_shop",
        "DROP ROLE survey_app",
    ] {
        new.psql("template1", made);
    }
    let whole = LoggedRestore {
        job: JobId(3101),
        ..whole
    };
    store.restore(&worker, &whole).await.expect("restored");
    assert_eq!(new.psql("postgres", "SELECT count(*) FROM here"), "1");
    new.psql("postgres", "DROP TABLE here");
    new.psql("template1", "DROP DATABASE survey_shop");

    // An empty database is skipped. The restored tablespace keeps its contents.
    old.psql("postgres", "DROP TABLE here");
    let mut store = Chain::default();
    store
        .backup(&source, 32, Target::Source, false, |_| {})
        .await;
    source.release(HoldId(32)).await.expect("released");
    let truth = contents(&old, "survey_shop");
    old.psql("postgres", "DROP DATABASE survey_shop");
    old.psql("postgres", "DROP TABLESPACE fast");
    store
        .restore(
            &worker,
            &LoggedRestore {
                job: JobId(3102),
                ..whole
            },
        )
        .await
        .expect("restored");
    assert_eq!(contents(&new, "survey_shop"), truth);
    assert_eq!(
        new.psql("survey_shop", "SELECT spcname FROM pg_class AS c JOIN pg_tablespace AS s ON s.oid = reltablespace WHERE relname IN ('t', 'u')"),
        "fast"
    );
    drop(new);
    let _ = old.try_psql(
        "postgres",
        &format!("COPY (SELECT 1) TO PROGRAM 'cat >/dev/null; rm -r {directory}'"),
    );
}
