//! The tests that plain `cargo test` leaves out. Each kind is marked where it stands:
//!
//! * A *suite* is a test program that needs servers. Its manifest says `test = false`.
//! * A *long* test is ignored, with a reason that begins with "long".
//! * A test that needs what no step installs is ignored, with a reason that begins with "needs". It
//!   fails without that, so the long checks skip it, and say so.

use cargo_metadata::{Metadata, Target};
use std::path::Path;
use std::process::Command;

use crate::step::{execute_command, succeeds};
use crate::{Result, test_times};

/// The suite with real `holdfast` processes.
pub(crate) const END_TO_END: &str = "end_to_end";

/// The tests that need what no step installs: their modules, the variable that names it, and the way to
/// run them.
const NEEDY_TESTS: [(&str, &str, &str); 3] = [
    (
        "standby::poolers::newer_releases::",
        "HOLDFAST_TEST_PGBOUNCER",
        "name a PgBouncer of 1.20 or later in that variable",
    ),
    (
        "mishaps::timescale::",
        "HOLDFAST_TIMESCALE_SERVER",
        "name a server with TimescaleDB in that variable",
    ),
    (
        "applications::",
        "HOLDFAST_APPLICATION",
        "run `cargo xtask applications`",
    ),
];

/// Returns the modules of the tests whose needs are met here.
pub(crate) fn list_satisfied_modules() -> impl Iterator<Item = &'static str> {
    let tests = NEEDY_TESTS.into_iter();
    let tests = tests.filter(|(_, variable, _)| std::env::var_os(variable).is_some());
    tests.map(|(module, ..)| module)
}

/// Returns a line for each test that the long checks skip here.
pub(crate) fn describe_skipped() -> String {
    let tests = NEEDY_TESTS.into_iter();
    let skipped = tests.filter(|(_, variable, _)| std::env::var_os(variable).is_none());
    let describe = |(module, variable, remedy)| {
        format!("Skipped: {module}, because {variable} is not set: {remedy}.\n")
    };
    skipped.map(describe).collect()
}

/// Returns the suites of the workspace.
pub(crate) fn find(metadata: &Metadata) -> Vec<&Target> {
    let packages = metadata.workspace_packages().into_iter();
    let targets = packages.flat_map(|package| &package.targets);
    targets
        .filter(|target| target.is_test() && !target.test)
        .collect()
}

/// Returns the cargo arguments that select test programs by name. Without `--workspace`, cargo would take
/// the features of only their packages, and compile those again.
pub(crate) fn select<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let flags = names.into_iter().map(|name| format!("--test {name}"));
    format!("--workspace {}", flags.collect::<Vec<_>>().join(" "))
}

/// Which tests of a program run.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Choice<'a> {
    /// Those that are not ignored.
    Gate,
    /// The ignored ones whose names contain one of these texts.
    Ignored(&'a [&'a str]),
}

pub(crate) fn has_nextest(root: &Path) -> bool {
    succeeds(root, "cargo nextest --version")
}

/// Runs tests of the selected `targets`. nextest is used if it is installed, because it ends a test
/// that hangs, and lets each test be timed.
pub(crate) fn run(root: &Path, targets: &str, choice: Choice<'_>) -> Result<()> {
    // Tests spend much time waiting for servers and timers.
    let threads = std::thread::available_parallelism().map_or(2, usize::from) + 1;
    let mut command = Command::new("cargo");
    if has_nextest(root) {
        let line = format!("nextest run --locked {targets} --test-threads {threads} --config");
        command.args(line.split_whitespace());
        command.arg(test_times::make_runner_setting()?);
        if matches!(choice, Choice::Ignored(_)) {
            command.args(["--profile", "long"]);
        }
        command.arg("--");
    } else {
        let line = format!("test --locked --no-fail-fast {targets} -- --test-threads {threads}");
        command.args(line.split_whitespace());
    }
    if let Choice::Ignored(names) = choice {
        command.arg("--ignored").args(names);
    }
    execute_command(root, &mut command)
}
