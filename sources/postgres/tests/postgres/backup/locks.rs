//! Servers with a small lock table.

use holdfast_postgres::server::plugin::Plugin;
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::LoggedSource;
use holdfast_types::ErrorCode;

use crate::backup::support::{Job, limits};

/// A publication with more tables than the server has locks is created and dropped in batches.
/// `pg_dump` could not lock them all, which is reported immediately.
#[tokio::test]
#[ignore = "long"]
async fn more_tables_than_locks_are_told_of_and_leave_nothing() {
    let few = Options::default()
        .set("max_locks_per_transaction", "10")
        .set("max_connections", "20")
        .set("max_worker_processes", "0");
    let server = Server::start(few).keep_for_test();
    let database = server.create_database("many");
    for first in (1..3000).step_by(100) {
        let last = first + 99;
        server.psql(
            &database,
            &format!("DO $$ BEGIN FOR i IN {first}..{last} LOOP EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY)', i); END LOOP; END $$"),
        );
    }
    let job = Job::over(server, &server.dsn("postgres"), &database, 63, limits()).publishing();
    let fault = job.member.begin(&job.backup(false)).await;
    let fault = fault.expect_err("no room for locks");
    assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
    let hint = fault.hint.clone().unwrap_or_default();
    assert!(
        hint.contains("max_locks_per_transaction"),
        "{fault}: {hint}"
    );

    let dsn = server.dsn(&database).parse().expect("a connection string");
    let env = holdfast_env::Env::system();
    let purpose = holdfast_postgres::server::session::Purpose::Control;
    let session = holdfast_postgres::server::session::Session::connect(&env, &dsn, purpose);
    let session = session.await.expect("a session");
    let names = holdfast_postgres::log::hold::HoldNames::new(
        "many",
        holdfast_postgres::server::layout::Oid(1),
    );
    let names = names.expect("names");
    let relations = holdfast_postgres::schema::system_catalog::read(&session, Plugin::Pgoutput)
        .await
        .expect("relations");
    let layouts: Vec<_> = relations.into_iter().map(|facts| facts.layout).collect();
    let published = holdfast_postgres::log::hold::publish(&session, &names.publication, &layouts);
    published.await.expect("published in pieces");
    let dropped = format!("DROP PUBLICATION {}", names.publication);
    assert!(
        server.try_psql(&database, &dropped).is_err(),
        "too many at once"
    );
    let released = holdfast_postgres::log::hold::release(&session, &names).await;
    released.expect("dropped in pieces");
    let left = server.psql(&database, "SELECT count(*) FROM pg_publication");
    assert_eq!(left.trim(), "0");
}
