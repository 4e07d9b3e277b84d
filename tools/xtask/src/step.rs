//! Runs and times the steps of CI.

use crate::package::run_command;
use crate::{Result, command_coverage, processor_time, test_times, tree};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Runs steps in sequence, and records their times.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    done: Vec<StepTime>,
}

#[derive(Debug)]
struct StepTime {
    name: String,
    wall: Duration,
    processor: Duration,
}

impl Steps {
    /// Runs a step that is a function.
    pub(crate) fn run(&mut self, name: &str, step: impl FnOnce() -> Result<()>) -> Result<()> {
        println!("\n━━ {name}");
        let started = Instant::now();
        let used = processor_time::measure_children();
        let result = step();
        self.done.push(StepTime {
            name: name.to_owned(),
            wall: started.elapsed(),
            processor: processor_time::measure_children().saturating_sub(used),
        });
        result.map_err(|error| format!("{name}: {error}").into())
    }

    /// Runs a step that is a command line, split at spaces, in the root of the workspace.
    pub(crate) fn command(&mut self, name: &str, root: &Path, line: &str) -> Result<()> {
        self.run(name, || execute(root, line))
    }

    /// Returns the table of times.
    pub(crate) fn table(&self) -> String {
        let total = StepTime {
            name: "total".to_owned(),
            wall: self.done.iter().map(|step| step.wall).sum(),
            processor: self.done.iter().map(|step| step.processor).sum(),
        };
        let rows = self.done.iter().chain([&total]);
        let width = rows.clone().map(|step| step.name.len()).max().unwrap_or(0);
        let mut table = format!("  {:width$}  processor       wall", "");
        for step in rows {
            table += &format!(
                "\n  {:width$}  {:>7.1} s  {:>7.1} s",
                step.name,
                step.processor.as_secs_f64(),
                step.wall.as_secs_f64()
            );
        }
        table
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
    execute_command(
        root,
        Command::new(program).args(arguments.split_whitespace()),
    )
}

/// Runs a command in the workspace root, with the variables that all steps get.
pub(crate) fn execute_command(root: &Path, command: &mut Command) -> Result<()> {
    run_command(
        command
            .current_dir(root)
            .env("CARGO_TARGET_DIR", tree::target_directory())
            .env(command_coverage::VARIABLE, command_coverage::log_path())
            .env(test_times::VARIABLE, test_times::log_path())
            .env("HOLDFAST_WEAK_KEYS_FOR_TESTS", "1")
            .env("HOLDFAST_SHORT_PAUSES_FOR_TESTS", "1")
            .env("PROPTEST_RNG_SEED", PROPERTY_SEED),
    )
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
