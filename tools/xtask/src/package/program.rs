//! The program that all packages contain.

use super::{Release, output, run_command};
use crate::{Result, tree};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The program behind `holdfast bench`, which is installed beside `holdfast`.
pub(super) const BENCH: &str = "holdfast-bench";

/// Builds the release binary.
pub(super) fn build() -> Result<PathBuf> {
    let target = tree::target_directory();
    run_command(
        Command::new(env!("CARGO"))
            .args([
                "build",
                "--profile",
                "dist",
                "--locked",
                "--package",
                "holdfast-cli",
            ])
            .current_dir(tree::root())
            .env("CARGO_TARGET_DIR", target),
    )?;
    Ok(target.join("dist/holdfast"))
}

/// Splits a program into the stripped release binary and its debug information. The binary links to
/// the latter, so that debuggers find it.
pub(super) fn strip(program: &Path, release: &Release) -> Result<()> {
    let debug = release.directory.join(format!("{}.debug", Release::name()));
    run_command(
        Command::new("objcopy")
            .args(["--only-keep-debug", "--compress-debug-sections"])
            .args([program, &debug]),
    )?;
    run_command(
        Command::new("objcopy")
            .arg("--strip-all")
            .args([program, &release.program].map(|path| path.with_file_name(BENCH))),
    )?;
    let mut link = OsString::from("--add-gnu-debuglink=");
    link.push(&debug);
    run_command(
        Command::new("objcopy")
            .arg("--strip-all")
            .arg(link)
            .args([program, &release.program]),
    )
}

/// Returns the minor version of the oldest glibc that a program runs with.
pub(super) fn glibc(program: &Path) -> Result<u32> {
    let headers = output(
        Command::new("objdump")
            .arg("--private-headers")
            .arg(program),
    )?;
    newest_glibc(&headers)
        .ok_or_else(|| format!("{} does not say which glibc it needs", program.display()).into())
}

/// Returns the newest glibc version among the referenced symbols.
fn newest_glibc(headers: &str) -> Option<u32> {
    let versions = headers
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("GLIBC_2."));
    versions
        .filter_map(|version| version.split('.').next()?.parse().ok())
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_symbol_decides() {
        let headers = "  required from libc.so.6:\n    0x09691a75 0x00 03 GLIBC_2.2.5\n    0x069691b4 0x00 02 GLIBC_2.34\n    0x06969189 0x00 18 GLIBC_2.4\n";
        assert_eq!(newest_glibc(headers), Some(34));
        assert_eq!(newest_glibc("GCC_3.0 GLIBC_PRIVATE"), None);
    }
}
