//! Locates the binary under test and the files around it.

use holdfast_postgres_testing::local_binaries;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the `holdfast` binary: `HOLDFAST_BIN` if set, otherwise the one that cargo has built for
/// this test. The end-to-end tests are targets of `holdfast-cli`, so that one is never stale.
///
/// # Panics
/// If cargo did not start this test.
#[must_use]
pub fn holdfast_binary() -> PathBuf {
    ["HOLDFAST_BIN", "CARGO_BIN_EXE_holdfast"]
        .into_iter()
        .find_map(std::env::var_os)
        .expect("run this test with cargo, or name the binary in HOLDFAST_BIN")
        .into()
}

/// Prepares a run of `binary` that neither reads nor writes the state of the user who runs the
/// tests, where a cluster of `holdfast protect` may live.
#[must_use]
pub fn prepare_command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    command.env("XDG_STATE_HOME", workspace_path("target/tmp/state"));
    command
}

/// Returns the `PATH` for the binary. It starts with the test servers' programs, so that the binary
/// finds their `pg_dump` wherever they are installed.
///
/// # Panics
/// If their directory has a colon in its name.
#[must_use]
pub fn search_path() -> OsString {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::iter::once(local_binaries()).chain(std::env::split_paths(&inherited));
    std::env::join_paths(directories).expect("a directory without a colon")
}

/// Returns the location of a path that is relative to the root of the workspace.
#[must_use]
pub fn workspace_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(path)
}
