//! Definitions whose text alone is ambiguous, and functions that depend on a search path.

use holdfast_postgres_testing::Server;
use holdfast_source::{LoggedRestore, LoggedSource, Notes};
use holdfast_types::{HoldId, JobId, TableName, Target};
use std::collections::BTreeMap;

use crate::collection::Chain;
use crate::restore::{contents, member, renamed, restorer, schema_of};

/// A file of `tests/ordinary`, with the name of its database.
macro_rules! ordinary {
    ($name:literal) => {
        (
            $name,
            include_str!(concat!("../../ordinary/", $name, ".sql")),
        )
    };
}

fn make(server: &Server, (name, sql): (&str, &str)) -> String {
    for role in ["app", "app2", "dba"] {
        // Another test may have created it.
        let _ = server.try_psql("postgres", &format!("CREATE ROLE {role} LOGIN"));
    }
    let database = server.create_database(name);
    let own = sql.replace(
        &format!("DATABASE {name} "),
        &format!("DATABASE {database} "),
    );
    server.psql(&database, &own);
    database
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn definitions_mean_what_they_meant() {
    let server = Server::of_test();
    for (job, file) in [
        (620, ordinary!("unnamed_operators_citext")),
        (621, ordinary!("unnamed_operators_own_type")),
        (622, ordinary!("unnamed_operators_schemas")),
        (623, ordinary!("paths_of_roles")),
        (624, ordinary!("index_on_wrapped_unaccent")),
    ] {
        let database = make(server, file);
        let source = member(server, &format!("meaning{job}"));
        let mut store = Chain::default();
        let target = Target::Databases(vec![database.clone()]);
        store.backup(&source, job, target, false, |_| {}).await;
        source.release(HoldId(job)).await.expect("released");
        let name = format!("{database}_again");
        let restore = renamed(job, &database, &name, None);
        let restored = store.restore(&restorer(server), &restore).await;
        restored.unwrap_or_else(|fault| panic!("{database}: {fault:?}"));
        assert_eq!(contents(server, &database), contents(server, &name));
        let schema = schema_of(server, &name).replace(&name, &database);
        assert_eq!(schema_of(server, &database), schema);
        // Nothing was skipped.
        let mut notes = restore.notes.take();
        notes.retain(|note| !note.contains("these types get other numbers"));
        assert_eq!(notes, Vec::<String>::new(), "{database}");
    }
}

/// Rows are inserted, changed and reread in tables whose queries such functions can break.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn an_index_on_a_function_that_needs_a_search_path_stops_no_incremental() {
    let server = Server::of_test();
    let database = server.create_database("wrapped");
    server.psql(
        &database,
        "CREATE SCHEMA tools; CREATE FUNCTION tools.inner(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower($1)';
         SET search_path = public, tools; CREATE FUNCTION wrapper(text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT inner($1)';
         CREATE TABLE t (id int PRIMARY KEY, v text, long text); ALTER TABLE t ALTER long SET STORAGE EXTERNAL; CREATE TABLE k (id int, kind regclass);
         INSERT INTO t SELECT n, 'V' || n, repeat(md5(n::text), 200) FROM generate_series(1, 300) n; INSERT INTO k VALUES (1, 't');",
    );
    server.psql(
        "postgres",
        &format!("ALTER DATABASE {database} SET search_path = public, tools"),
    );
    let source = member(server, "wrapped");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 630, target(), false, |_| {}).await;
    server.psql(
        &database,
        "CREATE INDEX ON t (wrapper(v)); CREATE INDEX ON k ((id + 1)) WHERE wrapper(id::text) = '1';
         UPDATE t SET v = 'X' || id WHERE id % 3 = 0; DELETE FROM t WHERE id = 7",
    );
    store.backup(&source, 630, target(), false, |_| {}).await;
    source.release(HoldId(630)).await.expect("released");
    let name = format!("{database}_again");
    let restore = renamed(630, &database, &name, None);
    let restored = store.restore(&restorer(server), &restore).await;
    restored.expect("restored");
    assert_eq!(contents(server, &database), contents(server, &name));
    assert_eq!(
        schema_of(server, &database),
        schema_of(server, &name).replace(&name, &database)
    );
}

/// A table's dependencies are found by name, regardless of their argument names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_comes_back_beside_functions_with_named_arguments() {
    let server = Server::of_test();
    let database = server.create_database("named");
    server.psql(
        &database,
        "CREATE EXTENSION citext; CREATE FUNCTION twice(a int, \"b (c\" text DEFAULT ')') RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT a * 2';
         CREATE TABLE t (id int PRIMARY KEY, e citext, n int DEFAULT twice(4), CHECK (twice(id) > 0), CHECK (e IS DISTINCT FROM 'NONE'));
         INSERT INTO t SELECT n, 'E' || n FROM generate_series(1, 50) n; CREATE INDEX ON t (twice(n, 'x')) WHERE NULLIF(e, 'E1') IS NOT NULL",
    );
    let source = member(server, "named");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 640, target, false, |_| {}).await;
    source.release(HoldId(640)).await.expect("released");
    let table = |name: &str| TableName {
        database: database.clone(),
        table: name.to_owned(),
    };
    let restore = LoggedRestore {
        target: Target::Tables(vec![table("public.t")]),
        databases: BTreeMap::new(),
        tables: BTreeMap::from([(table("public.t"), table("public.t2"))]),
        into_existing: true,
        job: JobId(640),
        notes: Notes::strict(),
        ..renamed(640, &database, &database, None)
    };
    let restored = store.restore(&restorer(server), &restore).await;
    restored.expect("restored");
    let differences = "SELECT count(*) FROM (TABLE t EXCEPT TABLE t2) AS d";
    assert_eq!(server.psql(&database, differences), "0");
    let checks = |table: &str| {
        let sql = format!(
            "SELECT string_agg(pg_get_constraintdef(oid), ' ' ORDER BY conname) FROM pg_constraint WHERE conrelid = '{table}'::regclass AND contype = 'c'"
        );
        server.psql(&database, &sql)
    };
    assert_eq!(checks("t"), checks("t2"));
    // The restored table rejects the same values, in either letter case.
    let refused = server.try_psql(&database, "INSERT INTO t2 VALUES (99, 'none')");
    assert!(refused.expect_err("a check").contains("t_e_check"));
}
