//! Locates the binary under test.

use std::path::PathBuf;

/// Returns the `holdfast` binary: `HOLDFAST_BIN` if set, otherwise the one that cargo built next to
/// this test.
///
/// # Panics
/// If it is missing. That fails the test instead of skipping it.
#[must_use]
pub fn holdfast_binary() -> PathBuf {
    if let Some(path) = std::env::var_os("HOLDFAST_BIN") {
        return PathBuf::from(path);
    }
    let test = std::env::current_exe().expect("the path of this test");
    let profile = test
        .ancestors()
        .nth(2)
        .expect("target/<profile>/deps/<test>");
    let binary = profile.join("holdfast");
    assert!(
        binary.exists(),
        "{} does not exist: run `cargo build -p holdfast-cli` first, or `cargo xtask ci`, which does",
        binary.display()
    );
    binary
}
