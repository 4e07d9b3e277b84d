//! Runs end-to-end tests separately, when they need more time or resources than CI has.

use std::process::Command;

use crate::package::run_command;
use crate::suites::END_TO_END;
use crate::{Result, tree};

/// Runs the tests of one module, long ones too, configured by `variables`.
pub(crate) fn run(module: &str, variables: &[(&str, String)]) -> Result<()> {
    run_command(
        Command::new(env!("CARGO"))
            .args([
                "test",
                "--locked",
                "--workspace",
                "--test",
                END_TO_END,
                "--",
            ])
            .args([&format!("{module}::"), "--include-ignored", "--nocapture"])
            .envs(variables.iter().cloned())
            .env("CARGO_TARGET_DIR", tree::target_directory())
            .current_dir(tree::root()),
    )
}
