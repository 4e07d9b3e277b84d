//! Sessions behind PgBouncer.

use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres_testing::{Pooler, Server};
use holdfast_types::{ErrorCode, Fault};

use crate::server::env;

async fn connect_through(pooler: &Pooler) -> Result<Session, Fault> {
    let dsn = pooler.dsn("postgres").parse().expect("an address");
    Session::connect(&env(), &dsn, Purpose::Control).await
}

/// It does not matter in which order the pooler hands out its backends, or how many it has.
#[tokio::test]
async fn a_pooler_that_shares_connections_is_refused() {
    let server = Server::of_test();
    server.psql("postgres", "ALTER ROLE postgres SET log_statement = 'all'");
    for settings in [
        "pool_mode = transaction",
        "pool_mode = statement",
        "pool_mode = transaction\nserver_round_robin = 1",
    ] {
        for backends in 1..=3 {
            let pooler = Pooler::start(server, &["postgres"], settings);
            fill_pool(&pooler, backends);
            let fault = connect_through(&pooler).await.expect_err(settings);
            assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
            assert!(fault.message.contains("a pooler"), "{fault}");
        }
    }
    assert!(
        !server.log().contains("SET search_path"),
        "{}",
        server.log()
    );
}

/// Keeps several clients busy at once, so that the pooler opens a backend for each.
fn fill_pool(pooler: &Pooler, backends: usize) {
    let psql = holdfast_postgres_testing::local_binaries().join("psql");
    let start = |_| {
        let mut command = std::process::Command::new(&psql);
        command.args([
            "-Xqc",
            "DO 'BEGIN PERFORM pg_sleep(0.2); END'",
            &pooler.dsn("postgres"),
        ]);
        command.spawn().expect("psql starts")
    };
    let clients: Vec<_> = (0..backends).map(start).collect();
    for mut client in clients {
        assert!(client.wait().expect("psql ends").success());
    }
}

#[tokio::test]
async fn a_pooler_of_sessions_is_accepted() {
    let pooler = Pooler::of_sessions(Server::of_test());
    let session = connect_through(&pooler).await.expect("a session");
    assert!(!session.info().is_direct);
}
