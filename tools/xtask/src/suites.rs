//! The tests that plain `cargo test` leaves out. Both kinds are marked where they stand:
//!
//! * A *suite* is a test program that needs servers. Its manifest says `test = false`.
//! * A *long* test is ignored, with a reason that begins with "long".

use cargo_metadata::{Metadata, Target};
use std::path::Path;

use crate::Result;
use crate::step::{execute, succeeds};

/// The beginning of the attribute that marks a long test.
pub(crate) const LONG: &str = "#[ignore = \"long";

/// The suite with real `holdfast` processes.
pub(crate) const END_TO_END: &str = "end_to_end";

/// Returns the suites of the workspace.
pub(crate) fn find(metadata: &Metadata) -> Vec<&Target> {
    let packages = metadata.workspace_packages().into_iter();
    let targets = packages.flat_map(|package| &package.targets);
    targets
        .filter(|target| target.is_test() && !target.test)
        .collect()
}

/// Returns the cargo arguments that select test programs by name. Unlike `--package`, they keep the
/// features of the whole workspace, so that nothing is compiled again.
pub(crate) fn select<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let flags = names.into_iter().map(|name| format!("--test {name}"));
    flags.collect::<Vec<_>>().join(" ")
}

/// Which tests of a program run.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Length {
    /// Those that are not marked.
    Short,
    /// Only the long ones.
    Long,
}

/// Runs tests of the selected `targets`. nextest is used if it is installed, because it ends a test
/// that hangs.
pub(crate) fn run(root: &Path, targets: &str, length: Length) -> Result<()> {
    let has_nextest = succeeds(root, "cargo nextest --version");
    // Tests spend much time waiting for servers and timers.
    let threads = std::thread::available_parallelism().map_or(2, usize::from) + 1;
    let line = if has_nextest {
        format!("cargo nextest run --locked {targets} --test-threads {threads} --")
    } else {
        format!("cargo test --locked --no-fail-fast {targets} -- --test-threads {threads}")
    };
    match length {
        Length::Short => execute(root, &line),
        Length::Long => execute(root, &format!("{line} --ignored")),
    }
}
