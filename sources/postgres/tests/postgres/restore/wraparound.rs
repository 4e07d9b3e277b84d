//! Wraparound of the 32-bit transaction IDs.

use holdfast_postgres_testing::{Options, Server, connect};
use holdfast_source::LoggedSource;
use holdfast_types::{HoldId, Target};
use std::process::Command;
use std::time::Duration;

use crate::collection::Chain;
use crate::restore::chains::{TABLES, change};
use crate::restore::{contents, member, renamed, restorer};

/// Transactions per `pg_xact` file: four per byte, 8192 bytes per page, 32 pages.
const PER_FILE: u64 = 4 * 8192 * 32;

/// The point at which transaction IDs wrap around.
const WRAP: u64 = 1 << 32;

/// Freezes everything and advances the server's next transaction ID. One call can skip at most 2^31
/// IDs.
fn jump(server: &Server, to: u64) {
    let dsn = server.dsn("postgres");
    for database in ["postgres", "template1", "template0"] {
        let allow = format!("ALTER DATABASE {database} ALLOW_CONNECTIONS true");
        server.psql("postgres", &allow);
    }
    let output = Command::new(server.binaries().join("vacuumdb"))
        .args(["--all", "--freeze", "--quiet", "--maintenance-db", &dsn])
        .output()
        .expect("vacuumdb starts");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}");
    server.stop();
    // The status of earlier IDs is never read, but the file must exist.
    let file = format!("pg_xact/{:04X}", to / PER_FILE);
    server.put_file(
        &file,
        &vec![0; usize::try_from(PER_FILE / 4).expect("small")],
    );
    server.run_on_data("pg_resetwal", &["--next-transaction-id", &to.to_string()]);
    server.launch();
}

fn next(server: &Server) -> u64 {
    let sql = "SELECT pg_snapshot_xmax(pg_current_snapshot())";
    server.psql("postgres", sql).parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_chain_across_the_end_of_transaction_numbers() {
    let server = Server::start_alike(Options::default()).keep_for_test();
    jump(server, 2_000_000_000);
    jump(server, 4_000_000_000);
    jump(server, WRAP - 150);
    let database = server.create_database("wrap");
    server.psql(&database, TABLES);
    let source = member(server, "wrap");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    // The hold waits for a writer that starts before the wraparound and ends after it.
    let writer = connect(server, &database).await;
    let begin = "BEGIN; UPDATE plain SET n = -5 WHERE id BETWEEN 100 AND 110";
    writer.batch_execute(begin).await.expect("begun");
    assert!(next(server) < WRAP, "{}", next(server));
    let pass = |upto: u64| {
        while next(server) < upto {
            server.psql(
                &database,
                &"UPDATE quiet SET m = m || '.' WHERE id = 1;".repeat(10),
            );
        }
    };
    let late = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        tokio::task::block_in_place(|| pass(WRAP + 20));
        writer.batch_execute("COMMIT").await.expect("committed");
    };
    let full = store.backup(&source, 61, target(), false, |number| {
        change(server, &database, number);
    });
    tokio::join!(full, late);
    let mut truths = vec![contents(server, &database)];
    assert!(next(server) > WRAP);
    for history in [false, true] {
        (0..8).for_each(|number| change(server, &database, number));
        store
            .backup(&source, 61, target(), history, |number| {
                change(server, &database, number);
            })
            .await;
        truths.push(contents(server, &database));
    }
    source.release(HoldId(61)).await.expect("released");
    for (layers, truth) in truths.iter().enumerate() {
        let name = format!("{database}_{layers}");
        let upto = Chain(store.0[..=layers].to_vec());
        upto.restore(
            &restorer(server),
            &renamed(610 + layers as u64, &database, &name, None),
        )
        .await
        .expect("restored");
        assert_eq!(&contents(server, &name), truth, "{layers} layers");
    }
}

/// A window contains transactions from both sides of the wraparound, in both ID orders.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn an_incremental_across_the_end_of_transaction_numbers() {
    let server = Server::start_alike(Options::default()).keep_for_test();
    jump(server, 2_000_000_000);
    jump(server, 4_000_000_000);
    jump(server, WRAP - 400);
    let database = server.create_database("wrap");
    server.psql(&database, TABLES);
    let source = member(server, "wrap2");
    let mut store = Chain::default();
    let target = || Target::Databases(vec![database.clone()]);
    store.backup(&source, 62, target(), false, |_| {}).await;
    assert!(next(server) < WRAP - 20, "{}", next(server));
    let old = connect(server, &database).await;
    let begin = "BEGIN; UPDATE plain SET id = id + 500000 WHERE id BETWEEN 100 AND 110; UPDATE quiet SET m = 'old' WHERE id = 7";
    old.batch_execute(begin).await.expect("begun");
    while next(server) < WRAP + 20 {
        server.psql(
            &database,
            &"UPDATE quiet SET m = m || '.' WHERE id = 1;".repeat(10),
        );
    }
    server.psql(
        &database,
        "UPDATE plain SET n = 3 WHERE id BETWEEN 90 AND 99",
    );
    old.batch_execute("COMMIT").await.expect("committed");
    server.psql(
        &database,
        "UPDATE quiet SET m = m || 'new' WHERE id = 7; UPDATE plain SET n = 4 WHERE id BETWEEN 500100 AND 500105",
    );
    store.backup(&source, 62, target(), true, |_| {}).await;
    source.release(HoldId(62)).await.expect("released");
    let name = format!("{database}_again");
    store
        .restore(&restorer(server), &renamed(620, &database, &name, None))
        .await
        .expect("restored");
    assert_eq!(contents(server, &name), contents(server, &database));
}
