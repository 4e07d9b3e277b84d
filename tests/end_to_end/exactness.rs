//! Checks that backups and restores by a cluster of real processes are exact, byte for byte,
//! despite kills, freezes, disconnects and pauses.
//!
//! Random workloads write to a server throughout. The reference for each position is PostgreSQL's
//! own recovery to it, from a copy of the files taken before the first transaction.

mod cluster;
mod ddl;
pub(crate) mod follow;
mod follow_drops;
mod follow_gaps;
mod follow_limits;
mod follow_points;
mod follow_slots;
pub(crate) mod followed_database;
mod injection;
mod point_rules;
mod points;
mod reverted_migrations;
mod scripts;
mod stories;
mod temporary_tables;
mod truth;
// Reuse the writers of the in-process exactness tests.
#[path = "../../sources/postgres/tests/postgres/exactness/workload.rs"]
mod workload;

use holdfast_postgres_testing::{ColdCopy, Options, Server};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::time::Duration;

use cluster::FaultyCluster;
use truth::Truth;

/// Every other seed also runs DDL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: 1 min"]
async fn restored_databases_are_the_truth_whatever_is_killed() {
    for seed in seeds() {
        run(seed, seed.is_multiple_of(2)).await;
    }
}

/// Returns the seeds, and prints each. `HOLDFAST_EXACTNESS_SEEDS` sets their number, and
/// `HOLDFAST_EXACTNESS_FIRST` the first one.
pub(crate) fn seeds() -> impl Iterator<Item = u64> {
    let number = |name: &str, usual: u64| {
        let text = std::env::var(name).ok();
        text.map_or(usual, |text| text.parse().expect("a number"))
    };
    // CI has time for only one seed, so use one that runs DDL.
    let first = number("HOLDFAST_EXACTNESS_FIRST", 2);
    (first..first + number("HOLDFAST_EXACTNESS_SEEDS", 1)).inspect(|seed| println!("seed {seed}"))
}

/// An incremental, full or history layer, and the position that it must match.
pub(crate) struct Layer {
    /// The layer's end, in `AS OF` format.
    as_of: String,
    /// The LSN of its final snapshot.
    end: String,
}

async fn run(seed: u64, with_ddl: bool) {
    let mut random = StdRng::seed_from_u64(seed);
    // Keep the whole WAL, because the reference is recovered from it.
    let options = Options::default().set("wal_keep_size", "16GB");
    let server = Server::start_alike(options).keep_for_test();
    let database = server.create_database("exact");
    workload::create(server, &database);
    if with_ddl {
        ddl::create(server, &database);
    }
    let cold = ColdCopy::of(server);
    let mut system = FaultyCluster::start(server, &database).await;
    let late = Arc::clone(&system.is_late);
    let pace = workload::Pace {
        truncates_one_in: 200,
        skips_truncations: Arc::clone(&late),
        is_slow: Arc::clone(&late),
    };
    let writers = workload::Workload::start(server, &database, seed, 4, &pace);
    let ddl = with_ddl.then(|| ddl::Changes::start(server, &database, seed, late));

    let mut layers = Vec::new();
    let mut instants = Vec::new();
    for number in 0..3 {
        let history = !with_ddl && number == 2;
        if history {
            instants = system.instants(&mut random).await;
        }
        layers.push(system.backup(number > 0, history, &mut random).await);
        let pause = Duration::from_millis(random.random_range(0..800));
        tokio::time::sleep(pause).await;
    }
    if let Some(ddl) = ddl {
        ddl.stop().await;
    }
    let transactions = writers.stop().await;

    let mut positions: Vec<(String, String)> = layers
        .into_iter()
        .map(|layer| (layer.as_of, layer.end))
        .collect();
    for instant in instants {
        let end = truth::first_commit_after(server, &positions[1].1, &instant);
        positions.push((instant, end));
    }
    for (number, (as_of, lsn)) in positions.iter().enumerate() {
        let name = format!("then_{number}");
        let missing = system.restore(as_of, &name, &mut random).await;
        let truth = cold.recovered_to(server, lsn);
        let mut want = Truth::read(&truth, &database);
        let mut got = Truth::read(server, &name);
        if !missing.is_empty() {
            // The table was truncated within a savepoint, so the history has it only as of its end.
            assert!(number > 2 && missing == ["ft"], "seed {seed}: {missing:?}");
            println!("seed {seed}: as of {as_of} without {missing:?}");
            (want, got) = (want.without(&missing), got.without(&missing));
        }
        want.assert_is(&got, &format!("seed {seed}: as of {as_of} ({lsn})"));
    }
    println!(
        "seed {seed}: {transactions} transactions, {}",
        system.event_counts()
    );
}
