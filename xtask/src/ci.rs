//! `cargo xtask ci`, the complete CI run. It runs fast checks first, then tests, then the simulator
//! and the end-to-end tests. It stops at the first failing step, and finally prints each step's
//! duration.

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
}

/// The simulator seeds that a change must pass, in addition to those in `sim/regressions.txt`. The
/// range is as large as fits into an hour with the other steps.
const SEEDS: &str = "41..=100";
/// The number of seeds that run in parallel, one per core of a small machine.
const JOBS: u32 = 2;
/// The seed that is run twice and compared line by line.
const META_SEED: u32 = 1;

/// Runs all CI steps.
pub(crate) fn run(arguments: &CiArguments) -> Result<()> {
    let root = tree::root();
    let mut steps = Steps::default();
    let result = checks(&mut steps, &root).and_then(|()| {
        if arguments.quick {
            Ok(())
        } else {
            whole_system(&mut steps, &root)
        }
    });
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
    // Build with every feature that the tests need, so that nothing is compiled twice.
    steps.command(
        "build and clippy",
        root,
        "cargo build --locked --workspace --all-targets --features holdfast-keys/pkcs11",
    )?;
    steps.run("documents' commands", || {
        tidy::run(&tidy::TidyArguments::commands_only())
    })?;
    steps.run("packages", package::run_for_ci)?;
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
    if succeeds(root, "cargo nextest --version") {
        execute(
            root,
            &format!(
                "cargo nextest run --locked --workspace --features holdfast-keys/pkcs11 --test-threads {} -E !package(holdfast-tests)",
                at_once()
            ),
        )
    } else {
        execute(
            root,
            "cargo test --locked --workspace --features holdfast-keys/pkcs11 --exclude holdfast-tests --lib --bins --tests",
        )
    }
}

/// Returns the number of parallel tests. It is one more than the core count, because tests spend
/// much time waiting for servers and timers.
fn at_once() -> usize {
    std::thread::available_parallelism().map_or(2, usize::from) + 1
}

/// Runs the end-to-end tests. nextest covers the whole workspace, so that what `tests` compiled is
/// not recompiled with other features.
fn end_to_end(root: &Path) -> Result<()> {
    if succeeds(root, "cargo nextest --version") {
        execute(
            root,
            &format!(
                "cargo nextest run --locked --workspace --features holdfast-keys/pkcs11 --test-threads {} -E package(holdfast-tests)",
                at_once()
            ),
        )
    } else {
        execute(
            root,
            "cargo test --locked -p holdfast-tests -- --test-threads=2",
        )
    }
}

fn whole_system(steps: &mut Steps, root: &Path) -> Result<()> {
    steps.run("ledger fuzz", || ledger_fuzz::run_for_ci(u64::from(JOBS)))?;
    // Reuse the test build. The `sim` profile is faster, but would require another full build.
    let mut sim = |name: &str, arguments: String| {
        steps.run(name, || execute_built(root, "holdfast-sim", &arguments))
    };
    // Check determinism first, because seeds are meaningless without it.
    sim("sim meta", format!("meta --seed {META_SEED}"))?;
    sim("sim regressions", format!("regressions --jobs {JOBS}"))?;
    sim("sim scenarios", format!("scenarios --jobs {JOBS}"))?;
    sim("sim seeds", format!("run --seeds {SEEDS} --jobs {JOBS}"))?;
    steps.run("end to end", || end_to_end(root))?;
    steps.run("demo", || execute_built(root, "holdfast", "demo"))
}
