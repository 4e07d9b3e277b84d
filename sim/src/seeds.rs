//! Runs many seeds, each in its own process. Tokio derives task ids and random seeds from
//! process-wide counters, so only a fresh process reproduces a run.

use std::collections::VecDeque;
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::str::FromStr;
use std::time::{Duration, Instant};

use crate::outcome::Failure;
use crate::summary::Summary;
use crate::variant::Variant;

/// The real time after which a seed is considered stuck. It is many times the duration of the
/// slowest seed in a debug build.
const SEED_TIME_LIMIT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A range of seeds: `7` or `1..=500`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SeedRange {
    /// The first seed.
    pub(crate) first: u64,
    /// The last seed, inclusive.
    pub(crate) last: u64,
}

impl FromStr for SeedRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| {
            text.parse::<u64>()
                .map_err(|error| format!("\"{text}\" is not a seed: {error}"))
        };
        let (first, last) = match text.split_once("..=") {
            Some((first, last)) => (number(first)?, number(last)?),
            None => (number(text)?, number(text)?),
        };
        if first > last {
            return Err(format!("{first}..={last} is empty"));
        }
        Ok(Self { first, last })
    }
}

/// The seed and variant of one run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunSpec {
    pub(crate) seed: u64,
    /// The profile, scenario and mutant.
    pub(crate) variant: Variant,
}

impl RunSpec {
    /// Creates a spec with the default variant.
    pub(crate) fn plain(seed: u64) -> Self {
        Self {
            seed,
            variant: Variant::PLAIN,
        }
    }

    /// Returns the command that reproduces the run.
    pub(crate) fn reproduction(self) -> String {
        let words = [
            "cargo xtask sim run --seed".to_owned(),
            self.seed.to_string(),
        ];
        let words: Vec<_> = words
            .into_iter()
            .chain(self.variant.arguments())
            .chain(["--trace".to_owned()])
            .collect();
        words.join(" ")
    }
}

/// The child process of one run.
struct RunProcess {
    order: RunSpec,
    child: Child,
    started: Instant,
}

/// Runs seeds, `jobs` at a time, and calls `well` for each success. Shows the output of a failure,
/// and stops at the first one unless `keep_going` is set. Returns the failures with their exit
/// codes.
pub(crate) fn run(
    orders: Vec<RunSpec>,
    jobs: usize,
    keep_going: bool,
    well: &mut dyn FnMut(&Summary),
) -> Vec<(RunSpec, u8)> {
    let mut waiting = VecDeque::from(orders);
    let mut running: Vec<RunProcess> = Vec::new();
    let mut failed = Vec::new();
    while !(waiting.is_empty() && running.is_empty()) {
        while running.len() < jobs.max(1)
            && let Some(order) = waiting.pop_front()
        {
            match spawn(order) {
                Ok(child) => running.push(RunProcess {
                    order,
                    child,
                    started: Instant::now(),
                }),
                Err(error) => {
                    eprintln!("cannot start a child process: {error}");
                    failed.push((order, Failure::harness("").exit_code()));
                    return failed;
                }
            }
        }
        std::thread::sleep(POLL_INTERVAL);
        let mut index = 0;
        while index < running.len() {
            match finished(&mut running[index]) {
                None => index += 1,
                Some(Ok(summary)) => {
                    well(&summary);
                    running.swap_remove(index);
                }
                Some(Err(code)) => {
                    failed.push((running.swap_remove(index).order, code));
                    if !keep_going {
                        for mut other in running {
                            let _ = other.child.kill();
                            let _ = other.child.wait();
                        }
                        return failed;
                    }
                }
            }
        }
    }
    failed
}

fn spawn(order: RunSpec) -> std::io::Result<Child> {
    Command::new(std::env::current_exe()?)
        .args(["run", "--json", "--seed", &order.seed.to_string()])
        .args(order.variant.arguments())
        .stdout(Stdio::piped())
        .stderr(match order.variant.mutant {
            Some(_) => Stdio::null(),
            None => Stdio::inherit(),
        })
        .spawn()
}

/// Polls a child, and kills it if it takes too long. Returns its summary, or its exit code if it
/// failed. A run without a trace prints one line, which fits in the pipe's buffer.
fn finished(running: &mut RunProcess) -> Option<Result<Summary, u8>> {
    let harness = Failure::harness("").exit_code();
    let seed = running.order.seed;
    match running.child.try_wait() {
        Ok(None) if running.started.elapsed() < SEED_TIME_LIMIT => return None,
        Ok(None) => {
            let _ = running.child.kill();
            let _ = running.child.wait();
            eprintln!("seed {seed} is stuck: it took more than {SEED_TIME_LIMIT:?}");
            return Some(Err(harness));
        }
        Ok(Some(_)) => {}
        Err(error) => {
            eprintln!("seed {seed}: {error}");
            return Some(Err(harness));
        }
    }
    let mut report = String::new();
    if let Some(mut stdout) = running.child.stdout.take() {
        let _ = stdout.read_to_string(&mut report);
    }
    let status = running.child.wait().ok()?;
    if !status.success() {
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        return Some(Err(code.unwrap_or(2)));
    }
    let line = report.lines().last().unwrap_or_default();
    Some(Summary::from_json(line).ok_or_else(|| {
        eprintln!("seed {seed} passed, but its summary cannot be parsed: \"{line}\"");
        harness
    }))
}

/// Parses a file with one seed per line. The rest of each line is a comment.
pub(crate) fn in_file(text: &str) -> Result<Vec<u64>, Failure> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| {
            let seed = line.split_whitespace().next().unwrap_or_default();
            seed.parse()
                .map_err(|_| Failure::Harness(format!("\"{seed}\" is not a seed")))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_inclusive() {
        assert_eq!("3".parse(), Ok(SeedRange { first: 3, last: 3 }));
        assert_eq!("1..=9".parse(), Ok(SeedRange { first: 1, last: 9 }));
        assert!("9..=1".parse::<SeedRange>().is_err());
        assert!("x".parse::<SeedRange>().is_err());
    }

    #[test]
    fn files_name_seeds_with_remarks() {
        assert_eq!(in_file("# why\n\n7 lost answer\n9\n"), Ok(vec![7, 9]));
        assert!(in_file("seven\n").is_err());
    }
}
