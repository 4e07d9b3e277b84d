//! `cargo xtask hunt …` looks for faults in a release build, with random histories on real PostgreSQL
//! servers.

use clap::Args;
use std::process::{Command, ExitCode};

use crate::step::{execute, execute_command};
use crate::{Result, postgres, tree};

/// The seconds that a statement may wait for the test build, which is slow.
const MAX_WAIT_IN_CI: u32 = 60;

/// Arguments of the hunt.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct HuntArguments {
    /// Passed to `holdfast-hunt` unchanged: `--minutes 30`, `replay FILE`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// The build of `holdfast` that a hunt tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Build {
    /// The one that is installed.
    Release,
    /// The one with fail points.
    Debug,
}

/// Returns the build that the arguments need, if any.
fn choose_build(arguments: &[String]) -> Option<Build> {
    let has = |words: &[&str]| {
        let mut names = arguments
            .iter()
            .filter_map(|argument| argument.split('=').next());
        names.any(|name| words.contains(&name))
    };
    if has(&["--binary", "script", "help", "--help", "-h"]) {
        None
    } else if has(&["mutants", "--mutant"]) {
        Some(Build::Debug)
    } else {
        Some(Build::Release)
    }
}

/// Builds what the hunt needs, runs it, and returns its exit code.
pub(crate) fn run(arguments: &HuntArguments) -> Result<ExitCode> {
    let root = tree::root();
    let target = tree::target_directory();
    postgres::provide(&root)?;
    execute(
        &root,
        "cargo build --locked --quiet --workspace --bin holdfast-hunt",
    )?;
    let mut hunt = Command::new(target.join("debug/holdfast-hunt"));
    if let Some(build) = choose_build(&arguments.arguments) {
        let (profile, directory) = match build {
            Build::Release => ("release", "release"),
            Build::Debug => ("dev", "debug"),
        };
        execute(
            &root,
            &format!("cargo build --locked --profile {profile} --bin holdfast"),
        )?;
        hunt.env("HOLDFAST_BIN", target.join(directory).join("holdfast"));
    }
    let status = hunt.args(&arguments.arguments).status()?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Runs the hunt on the test build. `arguments` is split at spaces.
pub(crate) fn run_for_ci(arguments: &str) -> Result<()> {
    let binary = tree::target_directory().join("debug/holdfast");
    let mut command = Command::new(binary.with_file_name("holdfast-hunt"));
    command
        .args(arguments.split(' '))
        .arg(format!("--max-wait={MAX_WAIT_IN_CI}"))
        .env("HOLDFAST_BIN", binary);
    execute_command(&tree::root(), &mut command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mutants_get_the_build_with_fail_points() {
        let choose = |line: &str| {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            choose_build(&arguments)
        };
        assert_eq!(choose("--minutes 30"), Some(Build::Release));
        assert_eq!(
            choose("replay a.hunt --mutant=trusts-names"),
            Some(Build::Debug)
        );
        assert_eq!(choose("mutants --binary old/holdfast"), None);
    }
}
