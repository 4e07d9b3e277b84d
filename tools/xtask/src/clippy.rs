//! Runs clippy on all targets, with warnings denied.
//!
//! `cargo clippy` checks every crate and library once more. If clippy's driver is the compiler of the
//! workspace, as in `.ci/run`, the build of the tests has run the lints already, and cargo repeats their
//! warnings.

use cargo_metadata::Message;
use cargo_metadata::diagnostic::DiagnosticLevel;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use crate::package::output;
use crate::step::execute;
use crate::{Result, tree};

/// `suites` are cargo's arguments for the suites, which no other selection includes.
pub(crate) fn run(root: &Path, suites: &str) -> Result<()> {
    let wrapper = std::env::var("RUSTC_WORKSPACE_WRAPPER").unwrap_or_default();
    if !wrapper.ends_with("clippy-driver") {
        return ["--all-targets", suites].iter().try_for_each(|targets| {
            execute(
                root,
                &format!("cargo clippy --locked {targets} -- -D warnings"),
            )
        });
    }
    let mut warnings = BTreeSet::new();
    for build in [
        "test --no-run",
        &format!("test --no-run --bench * {suites}"),
        "build --bins",
    ] {
        let messages = output(
            Command::new(env!("CARGO"))
                .args(build.split(' '))
                .args(["--locked", "--message-format=json"])
                .env("CARGO_TARGET_DIR", tree::target_directory())
                .current_dir(root),
        )?;
        warnings.extend(list_warnings(&messages)?);
    }
    for warning in &warnings {
        print!("{warning}");
    }
    match warnings.len() {
        0 => Ok(()),
        count => Err(format!("warnings of clippy: {count}").into()),
    }
}

fn list_warnings(messages: &str) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for message in Message::parse_stream(messages.as_bytes()) {
        if let Message::CompilerMessage(compiled) = message?
            && compiled.message.level == DiagnosticLevel::Warning
        {
            warnings.push(compiled.message.to_string());
        }
    }
    Ok(warnings)
}
