//! Runs end-to-end tests separately, when they need more time or resources than CI has.

use std::process::Command;

use crate::package::run_command;
use crate::{Result, tree};

/// Runs the tests of one file against the current binary, configured by `variables`.
pub(crate) fn run(test: &str, variables: &[(&str, String)]) -> Result<()> {
    let build = "build --locked --package holdfast-cli".to_owned();
    let test = format!("test --locked --package holdfast-tests --test {test} -- --nocapture");
    for line in [build, test] {
        run_command(
            Command::new(env!("CARGO"))
                .args(line.split(' '))
                .envs(variables.iter().cloned())
                .env("CARGO_TARGET_DIR", tree::target_directory())
                .current_dir(tree::root()),
        )?;
    }
    Ok(())
}
