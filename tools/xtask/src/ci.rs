//! `cargo xtask ci`, the gate. It runs README's test command, the lints, the suites that need more
//! servers, and then the simulator and the end-to-end tests, all from one build. It stops at the
//! first failing step, and finally prints each step's duration.
//!
//! It must take less than 70 minutes from a clean clone on two slow cores. `--long` runs the checks
//! that do not fit.

use crate::package::{output, run_command};
use crate::step::{Steps, execute, execute_built, succeeds};
use crate::suites::{self, END_TO_END, Length};
use crate::tree::{self, Tree};
use crate::{Result, command_coverage, exactness, ledger_fuzz, package, servers, test, tidy};
use cargo_metadata::Message;
use clap::Args;
use std::path::Path;
use std::process::Command;

/// Selects which parts of CI run.
#[derive(Debug, Args)]
pub(crate) struct CiArguments {
    /// Skip the ledger fuzzer, the simulator, the end-to-end suite, the hunt and the demo
    #[arg(long)]
    quick: bool,
    /// Run only the long checks that CI leaves out
    #[arg(long, conflicts_with = "quick")]
    long: bool,
    /// Skip `cargo xtask test`, which has just passed
    #[arg(long)]
    tested: bool,
}

/// The simulator seeds that a change must pass, in addition to those in `sim/tests/seeds.rs`.
const SEEDS: &str = "45..=46";
/// The simulator seeds of the long checks.
const LONG_SEEDS: &str = "47..=100";
/// The number of the ledger fuzzer's steps.
const FUZZ_STEPS: u64 = 100_000;
/// The number of the ledger fuzzer's steps in the long checks.
const LONG_FUZZ_STEPS: u64 = 1_500_000;
/// The number of seeds that run in parallel, one per core of a small machine.
const JOBS: u32 = 2;
/// The seed that is run twice and compared line by line.
const META_SEED: u32 = 1;
/// The hunt's seeds that a change must pass. They have no follower and no race.
const HUNT_SEEDS: [u64; 2] = [2, 6];
/// The scripts in `tests/hunt/closed/` that a change must pass. The long checks play all.
const HUNT_SCRIPTS: [&str; 4] = [
    "forms-of-values",
    "points-of-scanned-tables",
    "rules-of-incrementals",
    "undo-of-every-kind-of-write",
];
/// How long the long checks hunt with new seeds.
const HUNT_MINUTES: u32 = 20;
/// The seconds that a statement may wait for the test build, which is slow.
const HUNT_MAX_WAIT: u32 = 60;

/// Runs all CI steps.
pub(crate) fn run(arguments: &CiArguments) -> Result<()> {
    let root = tree::root();
    let mut steps = Steps::default();
    let result = if arguments.long {
        run_long_checks(&mut steps, &root)
    } else {
        run_gate(&mut steps, &root, arguments)
    };
    println!("\n{}", steps.table());
    result?;
    let is_root = succeeds(&root, "test -w /");
    if !is_root && !arguments.quick && !arguments.long {
        println!("Left out: the tests of full disks, which need root to mount file systems.");
    }
    if arguments.long {
        print!("{}", suites::describe_skipped());
    }
    println!("ci: ok");
    Ok(())
}

fn run_gate(steps: &mut Steps, root: &Path, arguments: &CiArguments) -> Result<()> {
    steps.command("format", root, "cargo fmt --all --check")?;
    steps.run(
        "tidy",
        || tidy::run(&tidy::TidyArguments::before_building()),
    )?;
    if !arguments.tested {
        test::run_steps(steps)?;
    }
    let tree = Tree::read()?;
    let suites = suites::find(&tree.metadata).into_iter();
    let suites: Vec<&str> = suites.map(|suite| suite.name.as_str()).collect();
    lint(steps, root, &suites)?;
    steps.run("servers", || servers::install(root))?;
    let of_crates = suites::select(suites.into_iter().filter(|name| *name != END_TO_END));
    steps.run("suites", || suites::run(root, &of_crates, Length::Short))?;
    if arguments.quick {
        return Ok(());
    }
    check_whole_system(steps, root)
}

fn lint(steps: &mut Steps, root: &Path, suites: &[&str]) -> Result<()> {
    steps.run("documents' commands", || {
        tidy::run(&tidy::TidyArguments::commands_only())
    })?;
    if succeeds(root, "cargo deny --version") {
        steps.command("deny", root, "cargo deny --locked check")?;
    }
    // `--all-targets` omits the suites, and cannot be combined with their names.
    let suites = suites::select(suites.iter().copied());
    steps.run("clippy", || {
        ["--all-targets", &suites].iter().try_for_each(|targets| {
            execute(
                root,
                &format!("cargo clippy --locked {targets} -- -D warnings"),
            )
        })
    })
}

/// Runs the simulator from the test build. The `sim` profile is faster, but would require another
/// full build.
fn simulate(steps: &mut Steps, root: &Path, name: &str, arguments: &str) -> Result<()> {
    steps.run(name, || {
        execute_built(root, "holdfast", &format!("sim {arguments}"))
    })
}

/// Runs the hunt on the test build.
fn hunt(steps: &mut Steps, root: &Path, name: &str, arguments: &str) -> Result<()> {
    let binary = tree::target_directory().join("debug/holdfast");
    let mut command = Command::new(binary.with_file_name("holdfast-hunt"));
    command
        .args(arguments.split(' '))
        .env("HOLDFAST_BIN", binary);
    command.arg(format!("--max-wait={HUNT_MAX_WAIT}"));
    steps.run(name, || run_command(command.current_dir(root)))
}

fn fuzz_ledger(steps: &mut Steps, count: u64) -> Result<()> {
    let fuzz = || ledger_fuzz::run_for_ci(count, u64::from(JOBS));
    steps.run("ledger fuzz", fuzz)
}

fn check_whole_system(steps: &mut Steps, root: &Path) -> Result<()> {
    fuzz_ledger(steps, FUZZ_STEPS)?;
    // Check determinism first, because seeds are meaningless without it.
    simulate(steps, root, "sim meta", &format!("meta --seed {META_SEED}"))?;
    let seeds = format!("run --seeds {SEEDS} --jobs {JOBS}");
    simulate(steps, root, "sim seeds", &seeds)?;
    simulate(
        steps,
        root,
        "sim lone followers",
        "run --seeds 1..=1 --scenario lone-followers",
    )?;
    let end_to_end = suites::select([END_TO_END]);
    steps.run("end to end", || {
        suites::run(root, &end_to_end, Length::Short)
    })?;
    let scripts = HUNT_SCRIPTS.map(|name| format!("tests/hunt/closed/{name}.hunt"));
    hunt(
        steps,
        root,
        "hunt scripts",
        &format!("replay {}", scripts.join(" ")),
    )?;
    for seed in HUNT_SEEDS {
        let arguments = format!("--seed {seed} --local --groups 20 --no-shrink");
        hunt(steps, root, &format!("hunt seed {seed}"), &arguments)?;
    }
    steps.run("demo", || {
        check_shared_build(root)?;
        execute(root, "cargo run --locked -- demo")
    })?;
    steps.run("commands", command_coverage::check)
}

/// Checks that `cargo run` finds everything compiled by `cargo test`.
fn check_shared_build(root: &Path) -> Result<()> {
    let messages = output(
        Command::new(env!("CARGO"))
            .args([
                "build",
                "--locked",
                "--bin=holdfast",
                "--message-format=json",
            ])
            .env("CARGO_TARGET_DIR", tree::target_directory())
            .current_dir(root),
    )?;
    for message in Message::parse_stream(messages.as_bytes()) {
        if let Message::CompilerArtifact(artifact) = message?
            && !artifact.fresh
        {
            return Err(format!(
                "`cargo run` compiled {} again. If a dev-dependency changes its features, add that to tests/Cargo.toml",
                artifact.target.name
            )
            .into());
        }
    }
    Ok(())
}

fn run_long_checks(steps: &mut Steps, root: &Path) -> Result<()> {
    steps.command("build", root, "cargo test --locked --no-run --test *")?;
    steps.run("packages", package::run_for_ci)?;
    steps.run("servers", || servers::install(root))?;
    steps.run("long tests", || suites::run(root, "--test *", Length::Long))?;
    fuzz_ledger(steps, LONG_FUZZ_STEPS)?;
    let regressions = format!("regressions --jobs {JOBS}");
    simulate(steps, root, "sim regressions", &regressions)?;
    let scenarios = format!("scenarios --jobs {JOBS}");
    simulate(steps, root, "sim scenarios", &scenarios)?;
    let seeds = format!("run --seeds {LONG_SEEDS} --jobs {JOBS}");
    simulate(steps, root, "sim seeds", &seeds)?;
    simulate(
        steps,
        root,
        "sim mutants",
        &format!("mutants --jobs {JOBS}"),
    )?;
    steps.run("exactness", exactness::run_for_ci)?;
    hunt(steps, root, "hunt scripts", "replay")?;
    hunt(
        steps,
        root,
        "hunt with a standby",
        "--standby --groups 40 --seeds 6",
    )?;
    hunt(steps, root, "hunt mutants", "mutants --local --groups 40")?;
    steps.command(
        "hunt",
        root,
        &format!("cargo xtask hunt --minutes {HUNT_MINUTES}"),
    )
}
