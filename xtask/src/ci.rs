//! `cargo xtask ci`, the CI run. It runs fast checks first, then tests, then the simulator and the
//! end-to-end tests. It stops at the first failing step, and finally prints each step's duration.
//!
//! It must take less than 55 minutes from a clean clone on two slow cores. `--long` runs the checks
//! that do not fit.

use crate::step::{Steps, execute, execute_built, succeeds};
use crate::{Result, ledger_fuzz, package, servers, tidy, tree};
use clap::Args;
use std::path::Path;

/// Selects which parts of CI run.
#[derive(Debug, Args)]
pub(crate) struct CiArguments {
    /// Skip the simulator, the end-to-end tests and the demo
    #[arg(long)]
    quick: bool,
    /// Run only the long checks that CI leaves out
    #[arg(long, conflicts_with = "quick")]
    long: bool,
}

/// The simulator seeds that a change must pass, in addition to those in `sim/regressions.txt`.
const SEEDS: &str = "41..=50";
/// The simulator seeds of the long checks.
const LONG_SEEDS: &str = "51..=100";
/// The number of the ledger fuzzer's steps.
const FUZZ_STEPS: u64 = 300_000;
/// The number of the ledger fuzzer's steps in the long checks.
const LONG_FUZZ_STEPS: u64 = 1_500_000;
/// Builds with every feature that the tests need, so that nothing is compiled twice.
const BUILD: &str =
    "cargo build --locked --workspace --all-targets --features holdfast-keys/pkcs11";
/// The number of seeds that run in parallel, one per core of a small machine.
const JOBS: u32 = 2;
/// The seed that is run twice and compared line by line.
const META_SEED: u32 = 1;

/// Runs all CI steps.
pub(crate) fn run(arguments: &CiArguments) -> Result<()> {
    let root = tree::root();
    let mut steps = Steps::default();
    let result = match (arguments.long, arguments.quick) {
        (true, _) => long_checks(&mut steps, &root),
        (false, true) => checks(&mut steps, &root),
        (false, false) => checks(&mut steps, &root).and_then(|()| whole_system(&mut steps, &root)),
    };
    println!("\n{}", steps.table());
    result?;
    println!("ci: ok");
    Ok(())
}

fn checks(steps: &mut Steps, root: &Path) -> Result<()> {
    steps.command("format", root, "cargo fmt --all --check")?;
    steps.run(
        "tidy",
        || tidy::run(&tidy::TidyArguments::before_building()),
    )?;
    if succeeds(root, "cargo deny --version") {
        steps.command("deny", root, "cargo deny --locked check")?;
    }
    steps.command("build and clippy", root, BUILD)?;
    steps.run("documents' commands", || {
        tidy::run(&tidy::TidyArguments::commands_only())
    })?;
    steps.run("servers", || servers::install(root))?;
    steps.run("tests", || tests(root))?;
    steps.command(
        "doctests and docs",
        root,
        "cargo test --locked --workspace --features holdfast-keys/pkcs11 --doc --quiet",
    )
}

/// Runs the unit tests, property tests and conformance suites. The end-to-end crate has its own
/// step.
fn tests(root: &Path) -> Result<()> {
    match has_nextest(root) {
        true => nextest(root, "-E !package(holdfast-tests)"),
        false => execute(
            root,
            "cargo test --locked --workspace --features holdfast-keys/pkcs11 --exclude holdfast-tests --lib --bins --tests",
        ),
    }
}

fn end_to_end(root: &Path) -> Result<()> {
    match has_nextest(root) {
        true => nextest(root, "-E package(holdfast-tests)"),
        false => execute(
            root,
            "cargo test --locked -p holdfast-tests -- --test-threads=2",
        ),
    }
}

fn has_nextest(root: &Path) -> bool {
    succeeds(root, "cargo nextest --version")
}

/// Runs the tests that `filter` selects. nextest always covers the whole workspace, so that nothing
/// is recompiled with other features.
fn nextest(root: &Path, filter: &str) -> Result<()> {
    // Tests spend much time waiting for servers and timers.
    let threads = std::thread::available_parallelism().map_or(2, usize::from) + 1;
    execute(
        root,
        &format!(
            "cargo nextest run --locked --workspace --features holdfast-keys/pkcs11 --profile ci --test-threads {threads} {filter}"
        ),
    )
}

/// Runs the simulator from the test build. The `sim` profile is faster, but would require another
/// full build.
fn simulate(steps: &mut Steps, root: &Path, name: &str, arguments: &str) -> Result<()> {
    steps.run(name, || execute_built(root, "holdfast-sim", arguments))
}

fn fuzz_ledger(steps: &mut Steps, count: u64) -> Result<()> {
    let fuzz = || ledger_fuzz::run_for_ci(count, u64::from(JOBS));
    steps.run("ledger fuzz", fuzz)
}

fn whole_system(steps: &mut Steps, root: &Path) -> Result<()> {
    fuzz_ledger(steps, FUZZ_STEPS)?;
    // Check determinism first, because seeds are meaningless without it.
    simulate(steps, root, "sim meta", &format!("meta --seed {META_SEED}"))?;
    let regressions = format!("regressions --jobs {JOBS}");
    simulate(steps, root, "sim regressions", &regressions)?;
    let seeds = format!("run --seeds {SEEDS} --jobs {JOBS}");
    simulate(steps, root, "sim seeds", &seeds)?;
    steps.run("end to end", || end_to_end(root))?;
    steps.run("demo", || execute_built(root, "holdfast", "demo"))
}

fn long_checks(steps: &mut Steps, root: &Path) -> Result<()> {
    steps.command("build and clippy", root, BUILD)?;
    steps.run("packages", package::run_for_ci)?;
    steps.run("servers", || servers::install(root))?;
    // Without nextest, CI leaves out no test.
    if has_nextest(root) {
        let filter = "--ignore-default-filter -E !default()";
        steps.run("long tests", || nextest(root, filter))?;
    }
    fuzz_ledger(steps, LONG_FUZZ_STEPS)?;
    let scenarios = format!("scenarios --jobs {JOBS}");
    simulate(steps, root, "sim scenarios", &scenarios)?;
    let seeds = format!("run --seeds {LONG_SEEDS} --jobs {JOBS}");
    simulate(steps, root, "sim seeds", &seeds)
}
