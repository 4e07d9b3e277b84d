//! `cargo xtask sim …` runs an optimised build of the simulator.

use clap::Args;
use std::process::{Command, ExitCode};

use crate::step::execute_built;
use crate::{Result, tree};

/// Arguments of the simulator.
#[derive(Debug, Args)]
pub(crate) struct SimArguments {
    /// Passed to `holdfast-sim` unchanged: `run --seed 42`, `meta --seed 42`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Runs the simulator in its own profile, and returns its exit code.
pub(crate) fn run(arguments: &SimArguments) -> ExitCode {
    let status = Command::new(env!("CARGO"))
        .args([
            "run",
            "--quiet",
            "--profile",
            "sim",
            "--package",
            "holdfast-sim",
            "--",
        ])
        .args(&arguments.arguments)
        .current_dir(tree::root())
        .env("CARGO_TARGET_DIR", tree::target_directory())
        .status();
    match status {
        Ok(status) => ExitCode::from(
            status
                .code()
                .and_then(|code| u8::try_from(code).ok())
                .unwrap_or(1),
        ),
        Err(error) => {
            eprintln!("error: cannot run the simulator: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the simulator from the test build. The `sim` profile is faster, but would require another
/// full build.
pub(crate) fn run_for_ci(arguments: &str) -> Result<()> {
    execute_built(&tree::root(), "holdfast", &format!("sim {arguments}"))
}
