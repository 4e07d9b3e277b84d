//! `cargo xtask exactness` runs many seeds of the random workloads that PostgreSQL backups must
//! reproduce byte for byte. CI runs a few.

use clap::Args;
use std::process::Command;

use crate::package::run_command;
use crate::step::make_seed;
use crate::suites::END_TO_END;
use crate::{Result, tree};

/// The options of the exactness tests.
#[derive(Debug, Args)]
pub(crate) struct ExactnessArguments {
    /// The number of seeds to run
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed; a new one each time by default
    #[arg(long)]
    first: Option<u64>,
    /// The server's major version: 14 to 18
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(14..=18))]
    version: u32,
    /// Back up and restore a version 15 server through a cluster of real processes, which are
    /// killed, frozen and disconnected meanwhile. Even seeds also alter the tables. Takes about two
    /// minutes per seed
    #[arg(long, conflicts_with = "version")]
    cluster: bool,
}

/// The in-process test and the test of instants, in the suite `postgres`.
const WITHIN: [&str; 2] = [
    "exactness::random::full_incremental_and_history_are_exact_while_writers_run",
    "restore::instants::an_instant_is_what_was_or_is_refused_by_name",
];
/// The tests with real processes, in the end-to-end suite.
const THROUGH: [&str; 6] = [
    "exactness::restored_databases_are_the_truth_whatever_is_killed",
    "exactness::stories::",
    "exactness::points::",
    "standby::large_objects::steps_",
    "standby::random::",
    "undo::random::",
];

/// The number of seeds of each test in the long checks.
const LONG_SEEDS: u64 = 2;

/// Runs the tests with the given seeds. They print each seed and fail at the first difference. The
/// server dominates their run time, so they use the build of `cargo test`.
pub(crate) fn run(arguments: &ExactnessArguments) -> Result<()> {
    let (suite, tests) = if arguments.cluster {
        (END_TO_END, &THROUGH[..])
    } else {
        ("postgres", &WITHIN[..])
    };
    let first = match arguments.first {
        Some(first) => first,
        None => make_seed()?,
    };
    let mut command = Command::new(env!("CARGO"));
    command
        .args(["test", "--locked", "--workspace", "--test", suite, "--"])
        .args(["--nocapture", "--include-ignored", "--test-threads=1"])
        .args(tests)
        .current_dir(tree::root())
        .env("CARGO_TARGET_DIR", tree::target_directory())
        .env("HOLDFAST_EXACTNESS_SEEDS", arguments.seeds.to_string())
        .env("HOLDFAST_EXACTNESS_FIRST", first.to_string());
    // Debian's server needs no download.
    if arguments.version != 15 {
        command.env("HOLDFAST_EXACTNESS_VERSION", arguments.version.to_string());
    }
    run_command(&mut command)
}

/// Runs a few new seeds of all tests.
pub(crate) fn run_for_ci() -> Result<()> {
    [false, true].into_iter().try_for_each(|cluster| {
        run(&ExactnessArguments {
            seeds: LONG_SEEDS,
            first: None,
            version: 15,
            cluster,
        })
    })
}
