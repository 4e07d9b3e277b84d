//! `cargo xtask upgrade` upgrades a cluster from the last release to the current build while jobs run.
//! The gate runs the same test with only the current binary, and the long checks with the last release.

use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::package::run_command;
use crate::step::succeeds;
use crate::{Result, end_to_end, tree};

/// The commit of the last release, 0.6.0.
const LAST_RELEASE: &str = "0aa925fb8a2766f66d516a54230dfb667f7083f2";

/// The variable that gives the tests a release's binary.
const RELEASED_BINARY: &str = "HOLDFAST_RELEASED_BIN";

/// Selects the version to upgrade from.
#[derive(Debug, Args)]
pub(crate) struct UpgradeArguments {
    /// The commit to start the cluster with; its first build takes about ten minutes
    #[arg(long, value_name = "COMMIT", default_value = LAST_RELEASE)]
    from: String,
}

/// Builds the commit and tests the upgrade from it.
pub(crate) fn run(arguments: &UpgradeArguments) -> Result<()> {
    let binary = build(&tree::root(), &arguments.from)?;
    end_to_end::run(
        "upgrade",
        &[(RELEASED_BINARY, binary.display().to_string())],
    )
}

/// Upgrades a running cluster from the last release, and compares the processor time of both. The
/// release is built, unless [`RELEASED_BINARY`] names a development build of it.
pub(crate) fn judge_against_last_release() -> Result<()> {
    let binary = match std::env::var_os(RELEASED_BINARY) {
        Some(path) => std::path::absolute(path)?,
        None => build(&tree::root(), LAST_RELEASE)?,
    };
    let variables = [(RELEASED_BINARY, binary.display().to_string())];
    let upgraded = end_to_end::run("upgrade", &variables);
    let compared = end_to_end::run("release_costs", &variables);
    upgraded.and(compared)
}

/// Builds a commit in its own worktree, and returns the binary.
fn build(root: &Path, commit: &str) -> Result<PathBuf> {
    if !succeeds(root, &format!("git cat-file -e {commit}^{{commit}}")) {
        return Err(format!(
            "commit {commit} is not in this clone: get it with `git fetch --unshallow`, or with `git fetch origin {commit}`"
        )
        .into());
    }
    let directory = tree::target_directory().join("released");
    let source = directory.join("source");
    let mut checkout = Command::new("git");
    if source.exists() {
        checkout.args(["checkout", "--quiet", "--detach", commit]);
        checkout.current_dir(&source);
    } else {
        // Use force, because the worktree may have been removed without git's knowledge.
        checkout.args(["worktree", "add", "--force", "--detach"]);
        checkout.arg(&source).arg(commit).current_dir(root);
    }
    run_command(&mut checkout)?;
    run_command(
        Command::new(env!("CARGO"))
            .args(["build", "--locked", "--package", "holdfast-cli"])
            .env("CARGO_TARGET_DIR", directory.join("target"))
            .current_dir(&source),
    )?;
    Ok(directory.join("target/debug/holdfast"))
}
