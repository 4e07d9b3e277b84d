//! Records the wall and processor time of each test.
//!
//! nextest runs each test in a process of its own, and starts that process through `xtask time-test`.

use clap::Args;
use std::ffi::OsString;
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Instant;

use crate::{Result, processor_time, tree};

/// The variable that names the file of records.
pub(crate) const VARIABLE: &str = "HOLDFAST_TEST_TIMES";

/// The number of tests that a run prints.
const SHOWN_TESTS: usize = 15;

/// A test program, with its arguments.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct TimeTestArguments {
    program: PathBuf,
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// One run of a test. The times are seconds.
#[derive(Debug, PartialEq)]
struct TestTime<'a> {
    processor: f64,
    wall: f64,
    name: &'a str,
}

impl<'a> TestTime<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split('\t');
        Some(Self {
            processor: fields.next()?.parse().ok()?,
            wall: fields.next()?.parse().ok()?,
            name: fields.next()?,
        })
    }
}

/// Returns the file with a line for each test: its processor time, its wall time and its name.
pub(crate) fn log_path() -> PathBuf {
    tree::target_directory().join("test-times.tsv")
}

pub(crate) fn clear_log() -> Result<()> {
    fs::create_dir_all(tree::target_directory())?;
    Ok(fs::write(log_path(), "")?)
}

/// Returns the setting with which nextest starts each test through this program.
pub(crate) fn make_runner_setting() -> Result<String> {
    let runner = serde_json::json!([std::env::current_exe()?, "time-test"]);
    Ok(format!("target.'cfg(unix)'.runner={runner}"))
}

/// Runs a test program, records its times, and returns its exit code.
pub(crate) fn run_timed(test: &TimeTestArguments) -> Result<ExitCode> {
    let started = Instant::now();
    let status = Command::new(&test.program).args(&test.arguments).status()?;
    // nextest also starts a program just to list its tests.
    if let Some(name) = find_test_name(&test.arguments)
        && let Some(path) = std::env::var_os(VARIABLE)
    {
        let line = format!(
            "{:.2}\t{:.2}\t{name}\n",
            processor_time::measure_children().as_secs_f64(),
            started.elapsed().as_secs_f64()
        );
        let mut log = fs::File::options().create(true).append(true).open(path)?;
        log.write_all(line.as_bytes())?;
    }
    let Some(code) = status.code() else {
        return Err(format!("{} ended with {status}", test.program.display()).into());
    };
    Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from))
}

fn find_test_name(arguments: &[OsString]) -> Option<&str> {
    let mut rest = arguments.iter().skip_while(|word| *word != "--exact");
    rest.nth(1)?.to_str()
}

/// Lists the tests that took the most processor time. Without nextest, there are no records.
pub(crate) fn describe_costliest() -> String {
    let log = fs::read_to_string(log_path()).unwrap_or_default();
    let mut tests: Vec<_> = log.lines().filter_map(TestTime::parse).collect();
    if tests.is_empty() {
        return String::new();
    }
    tests.sort_by(|a, b| b.processor.total_cmp(&a.processor));
    let mut text = format!(
        "The costliest tests; {} has all:\n  processor       wall\n",
        log_path().display()
    );
    for test in tests.iter().take(SHOWN_TESTS) {
        text += &format!(
            "  {:>7.1} s  {:>7.1} s  {}\n",
            test.processor, test.wall, test.name
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_of_tests_is_no_test() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        let run = words("--exact undo::a_test --nocapture");
        assert_eq!(find_test_name(&run), Some("undo::a_test"));
        assert_eq!(find_test_name(&words("--list --format terse")), None);
    }
}
