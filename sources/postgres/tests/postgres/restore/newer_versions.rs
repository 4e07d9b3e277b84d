//! Restores into a newer major version.

use holdfast_postgres::backup::{Limits, PostgresMember, ScratchDirs};
use holdfast_postgres::restore::Restorer;
use holdfast_postgres_testing::{Options, Server, Version, client_tools_18, pg_dump_19};
use holdfast_types::{HoldId, Target};

use crate::collection::Chain;
use crate::restore::chains::{EVERYTHING, make, make_everything};
use crate::restore::{contents, member, renamed, restorer, schema_by, scratch};

/// An index whose function names another without its schema. Since version 17, the server builds
/// indexes without a search path. PL/pgSQL resolves the name only for a row, so psql can still load
/// the schema there.
const UNQUALIFIED: &str = "
CREATE FUNCTION fold_case(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN lower($1); END';
CREATE FUNCTION search_key(text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN fold_case($1); END';
CREATE TABLE searched (id int PRIMARY KEY, word text);
INSERT INTO searched SELECT n, 'Word ' || n FROM generate_series(1, 20) n;
CREATE INDEX searched_by_key ON searched (search_key(word));
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_object_goes_from_15_to_18() {
    let old = Server::of_test();
    let new = Server::start_alike(Options::of(Version::V18));
    let database = make(old, &format!("{UNQUALIFIED}{EVERYTHING}"));
    let source = member(old, "newer1");
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    store.backup(&source, 8, target, false, |_| {}).await;
    holdfast_source::LoggedSource::release(&source, HoldId(8))
        .await
        .expect("released");
    for role in ["hf_owner", "hf_reader", "\"hf Odd\"\"Role\""] {
        new.psql("postgres", &format!("CREATE ROLE {role}"));
    }
    let name = format!("{database}_newer");
    let env = holdfast_env::Env::system();
    let tools = client_tools_18();
    let restorer = Restorer::new(
        env.clone(),
        new.dsn("postgres").parse().expect("a connection string"),
        ScratchDirs::new(env, scratch()),
    )
    .with_tools(Some(tools.to_str().expect("UTF-8").to_owned()));
    store
        .restore(&restorer, &renamed(600, &database, &name, None))
        .await
        .expect("restored");
    assert_eq!(contents(old, &database), contents(&new, &name));
    // The new server prints some definitions differently, so the reference is the old schema as
    // loaded there by psql.
    let reference = new.create_database("reference");
    new.psql(&reference, &crate::restore::schema_of(old, &database));
    assert_eq!(
        schema_by(&tools, &new, &reference),
        schema_by(&tools, &new, &name)
    );
}

/// Version 19 raises `wal_level` automatically, has new catalog columns, and keeps versions of
/// composite types in column options.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn every_kind_of_object_goes_from_19_to_19() {
    let server = Server::start_alike(Options::of(Version::V19).set("wal_level", "replica"));
    let twin = Server::start_alike(Options::of(Version::V18));
    let database = make_everything(&server);
    // The extension has one function fewer there, and so used one OID fewer.
    let fdw = "CREATE EXTENSION IF NOT EXISTS postgres_fdw;";
    let statements = EVERYTHING.replace(fdw, &format!("{fdw} SELECT lo_unlink(lo_create(0));"));
    let other = make(&twin, &statements);
    let numbers = "SELECT string_agg(concat_ws(' ', oid, relname), ',' ORDER BY oid) FROM pg_class WHERE oid >= 16384";
    assert_eq!(
        server.psql(&database, numbers),
        twin.psql(&other, numbers),
        "the stand-in's archive would name other objects"
    );
    let real = std::env::var("HOLDFAST_TEST_PG_DUMP_19").ok();
    let limits = Limits {
        tools: real.or_else(|| Some(pg_dump_19(&twin, &other, &scratch()))),
        ..Limits::default()
    };
    let dsn = server.dsn("postgres").parse().expect("a connection string");
    let env = holdfast_env::Env::system();
    let source = PostgresMember::new(env, dsn, "newer2", scratch(), limits).expect("a member");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 9, target(), false, |_| {}).await;
    server.psql(
        &database,
        "UPDATE app.customer SET name = name || '!' WHERE id % 3 = 0",
    );
    store.backup(&source, 9, target(), true, |_| {}).await;
    holdfast_source::LoggedSource::release(&source, HoldId(9))
        .await
        .expect("released");
    let name = format!("{database}_again");
    store
        .restore(&restorer(&server), &renamed(601, &database, &name, None))
        .await
        .expect("restored");
    assert_eq!(contents(&server, &database), contents(&server, &name));
    let definitions = include_str!("../../fixtures/definitions.sql");
    assert_eq!(
        server.psql(&database, definitions),
        server.psql(&name, definitions)
    );
}

/// Functions that resolve names under the caller's search path, used in a view, an operator and an
/// aggregate.
const FILLED: &str = "
CREATE SCHEMA app; CREATE SCHEMA tools; CREATE TABLE app.rates (n int PRIMARY KEY, rate int); INSERT INTO app.rates SELECT n, n * 2 FROM generate_series(1, 5) n;
CREATE FUNCTION tools.rate(int) RETURNS int LANGUAGE plpgsql STABLE AS 'BEGIN RETURN (SELECT r.rate FROM rates r WHERE r.n = $1); END';
CREATE FUNCTION tools.twice(int) RETURNS int LANGUAGE sql STABLE AS 'SELECT rate($1) * 2';
CREATE FUNCTION tools.alike(int, int) RETURNS bool LANGUAGE sql STABLE AS 'SELECT rate($1) = rate($2)';
CREATE OPERATOR tools.~~~ (LEFTARG = int, RIGHTARG = int, FUNCTION = tools.alike);
CREATE FUNCTION tools.add(int, int) RETURNS int LANGUAGE plpgsql STABLE AS 'BEGIN RETURN $1 + rate($2); END';
CREATE AGGREGATE tools.total(int) (SFUNC = tools.add, STYPE = int, INITCOND = 0);
CREATE VIEW app.seen AS SELECT n, tools.twice(n) AS twice FROM app.rates;
CREATE MATERIALIZED VIEW app.filled AS SELECT s.*, (SELECT tools.total(n) FROM app.rates) AS total, s.n OPERATOR(tools.~~~) 2 AS alike FROM app.seen s";

/// Since version 17, the server refreshes materialised views without a search path.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn materialized_views_whose_functions_need_a_search_path_are_filled() {
    let old = Server::of_test();
    let new = Server::start_alike(Options::of(Version::V18));
    let database = old.create_database("filled");
    let path = format!("ALTER DATABASE {database} SET search_path = app, tools");
    old.psql("postgres", &path);
    old.psql(&database, FILLED);
    let tools = client_tools_18();
    let limits = Limits {
        tools: Some(tools.to_str().expect("UTF-8").to_owned()),
        ..Limits::default()
    };
    // Back up first from a server that refreshes with a search path, then from one that does not.
    let again = format!("{database}_again");
    for (hold, server, from, to) in [(65, old, &database, &again), (66, &new, &again, &database)] {
        let source = crate::restore::member_with(server, &format!("filled{hold}"), limits.clone());
        let mut store = Chain::default();
        let target = Target::Databases(vec![from.clone()]);
        store.backup(&source, hold, target, false, |_| {}).await;
        holdfast_source::LoggedSource::release(&source, HoldId(hold))
            .await
            .expect("released");
        let restore = renamed(hold * 10, from, to, None);
        let restored = store.restore(&restorer(&new), &restore).await;
        restored.expect("restored");
        let notes = restore.notes.take().concat();
        assert!(!notes.contains("left empty"), "{notes}");
        assert_eq!(contents(old, &database), contents(&new, to));
    }
    let altered = "SELECT count(*) FROM pg_proc WHERE oid >= 16384 AND proconfig IS NOT NULL";
    assert_eq!(new.psql(&again, altered), "0");
}
