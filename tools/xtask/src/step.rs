//! Runs and times the steps of CI.

use crate::{Result, command_coverage, tree};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Runs commands in sequence, stops at the first failure, and records each duration.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    done: Vec<(String, Duration)>,
}

impl Steps {
    /// Runs a step that is a function.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<()>) -> Result<()> {
        println!("\n━━ {name}");
        let started = Instant::now();
        let result = step();
        self.done.push((name.to_owned(), started.elapsed()));
        result.map_err(|error| format!("{name}: {error}").into())
    }

    /// Runs a step that is a command line, split at spaces, in the root of the workspace.
    pub(crate) fn command(&mut self, name: &str, root: &Path, line: &str) -> Result<()> {
        self.run(name, || execute(root, line))
    }

    /// Returns the table of durations.
    pub(crate) fn table(&self) -> String {
        let width = self
            .done
            .iter()
            .map(|(name, _)| name.len())
            .max()
            .unwrap_or(0);
        let mut table = String::new();
        let mut total = Duration::ZERO;
        for (name, took) in &self.done {
            total += *took;
            table += &format!("  {name:width$}  {:>7.1} s\n", took.as_secs_f64());
        }
        table + &format!("  {:width$}  {:>7.1} s", "total", total.as_secs_f64())
    }
}

/// The seed of the property tests in all steps, whose result must depend only on the commit.
/// Plain `cargo test` generates new cases each time.
const PROPERTY_SEED: &str = "1";

/// Returns a new seed, from the clock.
pub(crate) fn make_seed() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}

/// Runs a command line in the workspace root, and passes its output through.
pub(crate) fn execute(root: &Path, line: &str) -> Result<()> {
    let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
    execute_program(root, Path::new(program), arguments)
}

/// Runs one of our programs from the test build in the workspace root. `arguments` is split at
/// spaces.
pub(crate) fn execute_built(root: &Path, name: &str, arguments: &str) -> Result<()> {
    let program = tree::target_directory().join("debug").join(name);
    execute_program(root, &program, arguments)
}

fn execute_program(root: &Path, program: &Path, arguments: &str) -> Result<()> {
    let line = format!("{} {arguments}", program.display());
    let line = line.trim_end();
    println!("$ {line}");
    let status = Command::new(program)
        .args(arguments.split_whitespace())
        .current_dir(root)
        .env("CARGO_TARGET_DIR", tree::target_directory())
        .env(command_coverage::VARIABLE, command_coverage::log_path())
        .env("PROPTEST_RNG_SEED", PROPERTY_SEED)
        .status()
        .map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("`{line}` ended with {status}").into())
    }
}

/// Runs a command silently, and returns whether it succeeded.
pub(crate) fn succeeds(root: &Path, line: &str) -> bool {
    let mut words = line.split_whitespace();
    words.next().is_some_and(|program| {
        Command::new(program)
            .args(words)
            .current_dir(root)
            .output()
            .is_ok_and(|output| output.status.success())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_step_is_named_and_timed() {
        let mut steps = Steps::default();
        steps
            .command("good", Path::new("."), "true")
            .expect("true succeeds");
        let error = steps
            .command("bad", Path::new("."), "false")
            .expect_err("false fails");
        assert!(error.to_string().starts_with("bad: `false`"));
        let table = steps.table();
        assert!(table.contains("good") && table.contains("bad") && table.contains("total"));
    }

    #[test]
    fn a_command_that_does_not_exist_is_no_success() {
        assert!(!succeeds(Path::new("."), "no-such-command-here"));
        assert!(succeeds(Path::new("."), "true"));
    }
}
