//! `cargo xtask exactness` runs many seeds of the random workloads that PostgreSQL backups must
//! reproduce byte for byte. CI runs a few.

use clap::Args;
use std::path::Path;
use std::process::{Command, ExitCode};

use crate::tree;

/// The options of the exactness tests.
#[derive(Debug, Args)]
pub(crate) struct ExactnessArguments {
    /// The number of seeds to run
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// The server's major version: 14 to 18
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(14..=18))]
    version: u32,
    /// Back up and restore a version 15 server through a cluster of real processes, which are
    /// killed, frozen and disconnected meanwhile. Even seeds also alter the tables. Takes about a
    /// minute per seed
    #[arg(long, conflicts_with = "version")]
    cluster: bool,
}

/// The cargo arguments for the in-process test. The next constants are for the instants test and
/// the cluster test.
const WITHIN: [&str; 8] = [
    "test",
    "--package",
    "holdfast-postgres",
    "--test",
    "exactness",
    "--",
    "--nocapture",
    "random::full_incremental_and_history_are_exact_while_writers_run",
];
const INSTANTS: [&str; 8] = [
    "test",
    "--package",
    "holdfast-postgres",
    "--test",
    "member_restore",
    "--",
    "--nocapture",
    "instants::an_instant_is_what_was_or_is_refused_by_name",
];
const THROUGH: [&str; 8] = [
    "test",
    "--package",
    "holdfast-tests",
    "--test",
    "exactness",
    "--",
    "--nocapture",
    "restored_databases_are_the_truth_whatever_is_killed",
];

/// Runs the tests with the given seeds. They print each seed and fail at the first difference. The
/// server dominates their run time, so they are built as `ci` builds them.
pub(crate) fn run(arguments: &ExactnessArguments) -> ExitCode {
    let root = tree::root();
    if !arguments.cluster {
        return match cargo(&root, &WITHIN, arguments) {
            ExitCode::SUCCESS => cargo(&root, &INSTANTS, arguments),
            failure => failure,
        };
    }
    let build = ["build", "--locked", "--package", "holdfast-cli"];
    match cargo(&root, &build, arguments) {
        ExitCode::SUCCESS => cargo(&root, &THROUGH, arguments),
        failure => failure,
    }
}

fn cargo(root: &Path, line: &[&str], arguments: &ExactnessArguments) -> ExitCode {
    let mut command = Command::new(env!("CARGO"));
    command
        .args(line)
        .current_dir(root)
        .env("CARGO_TARGET_DIR", tree::target_directory())
        .env("HOLDFAST_EXACTNESS_SEEDS", arguments.seeds.to_string())
        .env("HOLDFAST_EXACTNESS_FIRST", arguments.first.to_string());
    // Debian's server needs no download.
    if arguments.version != 15 {
        command.env("HOLDFAST_EXACTNESS_VERSION", arguments.version.to_string());
    }
    match command.status() {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: cannot run cargo: {error}");
            ExitCode::FAILURE
        }
    }
}
