//! `cargo xtask ci`, the gate. It runs README's test command, the lints, the suites that need more
//! servers, and then the simulator and the end-to-end tests, all from one build. It stops at the
//! first failing step, and finally prints each step's duration.
//!
//! It must take less than 70 minutes from a clean clone on two slow cores. `--long` runs the
//! [checks that do not fit](crate::long_checks).

use crate::long_checks::{self, Part};
use crate::package::output;
use crate::step::{Steps, execute, execute_command, succeeds};
use crate::suites::{self, Choice, END_TO_END};
use crate::tree::{self, Tree};
use crate::{Result, clippy, command_coverage, hunt, ledger_fuzz, servers, test, test_times, tidy};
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
    /// Run one of several equal parts of the long checks, such as 2/8
    #[arg(long, requires = "long", value_name = "K/N")]
    part: Option<Part>,
    /// Run only the long checks of the crates that differ from this commit
    #[arg(long, requires = "long", value_name = "COMMIT")]
    changed: Option<String>,
    /// Only print the chosen long checks
    #[arg(long, requires = "long")]
    list: bool,
    /// Skip `cargo xtask test`, which has just passed
    #[arg(long)]
    tested: bool,
}

/// The simulator seeds that a change must pass, in addition to those in `sim/tests/seeds.rs`.
const SEEDS: &str = "45..=46";
/// The number of the ledger fuzzer's steps.
const FUZZ_STEPS: u64 = 30_000;
/// The number of seeds that run in parallel, one per core of a small machine.
pub(crate) const JOBS: u32 = 2;
/// The seed that is run twice and compared line by line.
const META_SEED: u32 = 1;
/// The hunt's seeds that a change must pass. They have no follower and no race.
const HUNT_SEEDS: [u64; 2] = [2, 6];
/// The scripts in `tests/hunt/closed/` that a change must pass. The long checks play all.
const HUNT_SCRIPTS: [&str; 8] = [
    "forms-of-values",
    "history-of-a-row-whose-table-had-no-key-in-an-older-chain",
    "points-of-scanned-tables",
    "rules-of-incrementals",
    "undo-beside-a-table-that-left-the-publication",
    "undo-beside-a-new-unlogged-table",
    "undo-of-an-insertion-beside-a-dropped-sibling",
    "undo-of-every-kind-of-write",
];

/// Runs all CI steps.
pub(crate) fn run(arguments: &CiArguments) -> Result<()> {
    let root = tree::root();
    let mut steps = Steps::default();
    let result = if arguments.long {
        let tree = Tree::read()?;
        let checks = long_checks::choose(&tree, arguments.changed.as_deref(), arguments.part)?;
        if arguments.list {
            print!("{}", long_checks::describe(&checks));
            return Ok(());
        }
        long_checks::run(&mut steps, &root, &checks)
    } else {
        run_gate(&mut steps, &root, arguments)
    };
    println!("\n{}\n{}", test_times::describe_costliest(), steps.table());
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
    steps.run("suites", || suites::run(root, &of_crates, Choice::Gate))?;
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
    let suites = suites::select(suites.iter().copied());
    steps.run("clippy", || clippy::run(root, &suites))
}

fn check_whole_system(steps: &mut Steps, root: &Path) -> Result<()> {
    steps.run("ledger fuzz", || {
        ledger_fuzz::run_for_ci(FUZZ_STEPS, u64::from(JOBS))
    })?;
    let end_to_end = suites::select([END_TO_END]);
    // The tests leave a fifth of the processors' time unused, because they wait for servers.
    steps.run("end to end, and sim", || {
        std::thread::scope(|scope| {
            let simulator = scope.spawn(|| simulate(root).map_err(|error| error.to_string()));
            let tested = suites::run(root, &end_to_end, Choice::Gate);
            let simulated = simulator
                .join()
                .map_err(|_| "the simulator's thread has panicked")?;
            tested.and(simulated.map_err(Into::into))
        })
    })?;
    let scripts = HUNT_SCRIPTS.map(|name| format!("tests/hunt/closed/{name}.hunt"));
    let replay = format!("replay {}", scripts.join(" "));
    steps.run("hunt scripts", || hunt::run_for_ci(&replay))?;
    for seed in HUNT_SEEDS {
        let arguments = format!("--seed {seed} --local --groups 20 --no-shrink");
        steps.run(&format!("hunt seed {seed}"), || {
            hunt::run_for_ci(&arguments)
        })?;
    }
    steps.run("demo", || {
        check_shared_build(root)?;
        execute(root, "cargo run --locked -- demo")
    })?;
    steps.run("commands", command_coverage::check)
}

/// Runs the simulator with a low priority.
fn simulate(root: &Path) -> Result<()> {
    let program = tree::target_directory().join("debug/holdfast");
    for arguments in [
        // Check determinism first, because seeds are meaningless without it.
        &format!("meta --seed {META_SEED}"),
        &format!("run --seeds {SEEDS} --jobs 1"),
        "regressions --jobs 1",
        "run --seeds 1..=1 --scenario lone-followers",
        "run --seeds 1..=1 --scenario lost-objects",
    ] {
        let mut command = Command::new("nice");
        execute_command(
            root,
            command.arg(&program).arg("sim").args(arguments.split(' ')),
        )?;
    }
    Ok(())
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
