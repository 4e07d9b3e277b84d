//! Restores that open a database before its large tables are there.

use holdfast_postgres_testing::Server;
use holdfast_source::{LoggedRestore, LoggedSource};
use holdfast_types::{HoldId, JobId, OPEN_EARLY, Target};
use std::time::Duration;

use crate::collection::Chain;
use crate::restore::driver::LoadCounter;
use crate::restore::{contents, hidden, member, renamed, restorer, schema_of};

const SHOP: &str = "CREATE TABLE customers (id serial PRIMARY KEY, name text);
    CREATE TABLE orders (id serial PRIMARY KEY, customer int REFERENCES customers);
    CREATE SCHEMA old;
    CREATE TABLE old.log (id bigserial, day int, what text CHECK (what <> ''), of_order int REFERENCES orders, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
    CREATE TABLE old.log_1 PARTITION OF old.log FOR VALUES FROM (0) TO (10);
    CREATE TABLE log_2 PARTITION OF old.log FOR VALUES FROM (10) TO (20);
    CREATE TABLE visits (id int GENERATED ALWAYS AS IDENTITY, page text);
    INSERT INTO customers (name) SELECT 'c' || n FROM generate_series(1, 300) AS n;
    INSERT INTO orders (customer) SELECT n FROM generate_series(1, 300) AS n;
    INSERT INTO old.log (day, what, of_order) SELECT n % 20, md5(n::text), 1 + n % 300 FROM generate_series(1, 3000) AS n;
    INSERT INTO visits (page) SELECT 'p' || n FROM generate_series(1, 500) AS n;
    CREATE INDEX ON visits (page); COMMENT ON INDEX visits_page_idx IS 'by page';
    CREATE STATISTICS old.spread ON id, page FROM visits;
    CREATE VIEW history AS SELECT o.customer, l.what FROM orders o JOIN old.log l ON l.of_order = o.id;
    CREATE MATERIALIZED VIEW pages AS SELECT DISTINCT page FROM visits; CREATE INDEX ON pages (page);
    CREATE MATERIALIZED VIEW names AS SELECT name FROM customers;
    CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END';
    CREATE TRIGGER keep BEFORE INSERT ON visits FOR EACH ROW EXECUTE FUNCTION keep();
    ALTER TABLE visits ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON visits USING (id IN (SELECT id FROM customers));
    CREATE PUBLICATION feed FOR TABLE visits, orders; GRANT SELECT ON visits TO PUBLIC;
    ALTER DEFAULT PRIVILEGES GRANT INSERT ON TABLES TO PUBLIC;
    CREATE FUNCTION forbid() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END';
    CREATE EVENT TRIGGER forbid ON ddl_command_start WHEN TAG IN ('CREATE INDEX', 'CREATE VIEW') EXECUTE FUNCTION forbid()";

const VISIBLE: &str = "SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class
    WHERE relkind IN ('r', 'p', 'v', 'm') AND relnamespace IN ('public'::regnamespace, 'old'::regnamespace)";

/// Backs up a shop, with changes in an incremental.
async fn back_up_shop(server: &Server, hold: u64) -> (String, Chain) {
    let database = server.create_database("first");
    server.psql(&database, SHOP);
    let source = member(server, "first");
    let mut chain = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    chain.backup(&source, hold, target(), false, |_| {}).await;
    server.psql(&database, "UPDATE old.log SET what = 'new' WHERE id % 7 = 0; UPDATE customers SET name = 'x' WHERE id = 1; REFRESH MATERIALIZED VIEW names");
    chain.backup(&source, hold, target(), false, |_| {}).await;
    source.release(HoldId(hold)).await.expect("released");
    (database, chain)
}

fn with_first(job: u64, database: &str, tables: &[&str]) -> (String, LoggedRestore) {
    let name = format!("{database}_{job}");
    let mut restore = renamed(job, database, &name, None);
    restore.options.first_tables = tables.iter().map(|table| (*table).to_owned()).collect();
    (name, restore)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_database_opens_with_its_first_tables_and_ends_as_it_was_whenever_a_worker_stops() {
    let server = Server::of_test();
    let (database, chain) = back_up_shop(server, 4701).await;
    let (name, restore) = with_first(4701, &database, &["orders", "typo"]);
    // Each attempt is a new worker, and gets a little further.
    for step in 1.. {
        let worker = restorer(server);
        let limit = Duration::from_millis(60 * step);
        match tokio::time::timeout(limit, worker.begin(&restore, &chain)).await {
            Ok(Ok(_)) => break,
            Ok(Err(fault)) => assert!(fault.is_retryable(), "{fault}"),
            Err(_) => {}
        }
    }
    assert_eq!(server.psql(&name, VISIBLE), "customers names orders");
    let notes = restore.notes.take();
    let is_opening = |note: &String| note.starts_with(OPEN_EARLY) && note.contains("public.visits");
    assert!(notes.iter().any(is_opening), "{notes:?}");
    assert!(
        notes.iter().any(|note| note.contains("first table typo")),
        "{notes:?}"
    );

    let order = "INSERT INTO orders (customer) VALUES (7)";
    for place in [&database, &name] {
        server.psql(place, order);
    }
    let mut progress = LoadCounter::default();
    chain
        .load(&restorer(server), &restore, &mut progress)
        .await
        .expect("loaded");
    assert_eq!(progress.rows, 3500);
    assert_eq!(server.psql(&name, VISIBLE), "customers names orders");
    for step in 1.. {
        let worker = restorer(server);
        let limit = Duration::from_millis(40 * step);
        match tokio::time::timeout(limit, Box::pin(worker.finish(&restore, &chain))).await {
            Ok(Ok(_)) => break,
            Ok(Err(fault)) => assert!(fault.is_retryable(), "{fault}"),
            Err(_) => {}
        }
    }
    let problems = restore
        .notes
        .take_all()
        .into_iter()
        .filter(|note| note.is_problem);
    assert_eq!(problems.map(|note| note.text).collect::<Vec<_>>(), [""; 0]);
    assert_eq!(contents(server, &database), contents(server, &name));
    assert_eq!(schema_of(server, &database), schema_of(server, &name));
    assert_eq!(hidden(server, 4701, &[&name]), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn an_open_database_outlives_its_cancelled_restore_and_a_lost_parent_is_named() {
    let server = Server::of_test();
    let (database, chain) = back_up_shop(server, 4702).await;
    let worker = restorer(server);
    let (name, restore) = with_first(4702, &database, &["orders"]);
    chain
        .load(&worker, &restore, &mut LoadCounter::default())
        .await
        .expect("loaded");
    server.psql(&name, "INSERT INTO orders (customer) VALUES (7)");
    worker.discard(JobId(4702)).await.expect("discarded");
    assert_eq!(server.psql(&name, "SELECT count(*) FROM orders"), "301");
    assert_eq!(server.psql(&name, VISIBLE), "customers names orders");
    assert_eq!(hidden(server, 4702, &[&name]), "");

    let (name, restore) = with_first(4703, &database, &["orders", "visits"]);
    chain
        .load(&worker, &restore, &mut LoadCounter::default())
        .await
        .expect("loaded");
    server.psql(&name, "DELETE FROM orders WHERE id = 5");
    worker.finish(&restore, &chain).await.expect("finished");
    assert_eq!(server.psql(&name, "SELECT count(*) FROM old.log"), "3000");
    let notes = restore.notes.take_all();
    assert!(
        notes
            .iter()
            .any(|note| note.is_problem && note.text.contains("log_of_order_fkey")),
        "{notes:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_opens_whole_if_values_may_name_the_late_tables() {
    let server = Server::of_test();
    let database = server.create_database("naming");
    server.psql(
        &database,
        "CREATE TABLE log (id int); CREATE TABLE jobs AS SELECT 'log'::regclass AS target",
    );
    let source = member(server, "naming");
    let mut chain = Chain::default();
    chain
        .backup(
            &source,
            4704,
            Target::Databases(vec![database.clone()]),
            false,
            |_| {},
        )
        .await;
    source.release(HoldId(4704)).await.expect("released");
    let (name, restore) = with_first(4704, &database, &["jobs"]);
    chain
        .restore(&restorer(server), &restore)
        .await
        .expect("restored");
    assert_eq!(contents(server, &database), contents(server, &name));
    let notes = restore.notes.take();
    assert!(
        notes
            .iter()
            .any(|note| note.contains("only when it is whole")),
        "{notes:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_database_opens_whole_if_its_late_tables_cannot_be_created_apart() {
    let server = Server::of_test();
    let database = server.create_database("apart");
    server.psql(
        &database,
        include_str!("../../ordinary/order_of_definitions.sql"),
    );
    let source = member(server, "apart");
    let mut chain = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    chain.backup(&source, 4705, target, false, |_| {}).await;
    source.release(HoldId(4705)).await.expect("released");
    let (name, restore) = with_first(4705, &database, &["invoice"]);
    restorer(server)
        .begin(&restore, &chain)
        .await
        .expect("begun");
    chain
        .restore(&restorer(server), &restore)
        .await
        .expect("restored by another worker");
    assert_eq!(contents(server, &database), contents(server, &name));
    assert_eq!(schema_of(server, &database), schema_of(server, &name));
    assert_eq!(hidden(server, 4705, &[&name]), "");
    let notes = restore.notes.take();
    assert!(
        notes
            .iter()
            .any(|note| note.contains("cannot be created apart")),
        "{notes:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_functions_of_a_late_table_run_under_the_search_path_of_its_owner() {
    let server = Server::of_test();
    let database = server.create_database("paths");
    server.psql(&database, &format!(
        "CREATE ROLE biller; ALTER ROLE biller IN DATABASE {database} SET search_path = shared;
        CREATE SCHEMA shared AUTHORIZATION biller; SET search_path = shared;
        CREATE FUNCTION rate() RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2';
        CREATE FUNCTION public.tax(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1 * rate(); END';
        CREATE TABLE public.bill AS SELECT 1 AS net; ALTER TABLE public.bill OWNER TO biller;
        CREATE INDEX ON public.bill (public.tax(net)); CREATE TABLE public.orders ()"
    ));
    let source = member(server, "paths");
    let mut chain = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    chain.backup(&source, 4706, target, false, |_| {}).await;
    source.release(HoldId(4706)).await.expect("released");
    let (name, restore) = with_first(4706, &database, &["orders"]);
    chain
        .restore(&restorer(server), &restore)
        .await
        .expect("restored");
    assert_eq!(schema_of(server, &database), schema_of(server, &name));
    let notes = restore.notes.take();
    assert!(
        notes.iter().any(|note| note.starts_with(OPEN_EARLY)),
        "{notes:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_table_that_a_function_reads_through_others_comes_first() {
    let server = Server::of_test();
    let database = server.create_database("reading");
    server.psql(
        &database,
        include_str!("../../ordinary/functions_that_read_tables.sql"),
    );
    let source = member(server, "reading");
    let mut chain = Chain::default();
    let target = Target::Databases(vec![database.clone()]);
    chain.backup(&source, 4791, target, false, |_| {}).await;
    source.release(HoldId(4791)).await.expect("released");
    let (name, restore) = with_first(4791, &database, &["bills"]);
    restorer(server)
        .begin(&restore, &chain)
        .await
        .expect("begun");
    assert_eq!(
        server.psql(&name, "SELECT price, to_regclass('unread') FROM bills"),
        "14|"
    );
}
