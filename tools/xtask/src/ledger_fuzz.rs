//! `cargo xtask ledger-fuzz` runs random commands against the ledger for a given number of steps,
//! and checks all invariants after each.

use clap::Args;
use std::path::Path;
use std::process::{Child, Command};

use crate::{Result, tree};

/// The options of the ledger fuzzer.
#[derive(Debug, Args)]
pub(crate) struct LedgerFuzzArguments {
    /// The total number of steps across all processes
    #[arg(long, default_value_t = 1_000_000)]
    steps: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of parallel processes
    #[arg(long, default_value_t = 1)]
    jobs: u64,
}

/// The cargo arguments for an optimised build with assertions enabled.
const FAST: &str =
    "test --quiet --locked --profile sim --package holdfast-ledger --test ledger marathon";
/// The cargo arguments for the build that `cargo test` has already made.
const AS_BUILT: &str = "test --quiet --locked --workspace --test ledger marathon";

/// The distance between the first seeds of two processes. It exceeds the number that any process
/// uses.
const SEED_STRIDE: u64 = 1_000_000_000;

fn command(root: &Path, build: &str) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command
        .args(build.split(' '))
        .env("CARGO_TARGET_DIR", tree::target_directory())
        .current_dir(root);
    command
}

/// Builds the optimised test and runs it in the requested number of processes.
pub(crate) fn run(arguments: &LedgerFuzzArguments) -> Result<()> {
    play(FAST, arguments)
}

/// Runs the fuzzer from the build that CI has made.
pub(crate) fn run_for_ci(steps: u64, jobs: u64) -> Result<()> {
    let arguments = LedgerFuzzArguments {
        steps,
        seed: 1,
        jobs,
    };
    play(AS_BUILT, &arguments)
}

fn play(build: &str, arguments: &LedgerFuzzArguments) -> Result<()> {
    let root = tree::root();
    if !command(&root, build).arg("--no-run").status()?.success() {
        return Err("the ledger's tests cannot be built".into());
    }
    let jobs = arguments.jobs.max(1);
    let mut running = Vec::new();
    for job in 0..jobs {
        let seed = arguments.seed.saturating_add(job * SEED_STRIDE);
        let child = command(&root, build)
            .args(["--", "--nocapture"])
            .env(
                "HOLDFAST_FUZZ_STEPS",
                arguments.steps.div_ceil(jobs).to_string(),
            )
            .env("HOLDFAST_FUZZ_SEED", seed.to_string())
            .spawn()?;
        running.push(child);
    }
    // Wait for all processes, even if the first one failed.
    let ends: Vec<_> = running.iter_mut().map(Child::wait).collect();
    for end in ends {
        if !end?.success() {
            return Err("the ledger broke an invariant: see above".into());
        }
    }
    Ok(())
}
