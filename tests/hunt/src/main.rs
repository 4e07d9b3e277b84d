//! The hunt: random histories on real PostgreSQL servers, which every reader of a `holdfast` program
//! must give back. `docs/internals/HUNT.md` explains it.

mod check;
mod coverage;
mod finding;
mod generate;
mod group;
mod hunt;
mod mutants;
mod play;
mod program;
mod record;
mod rehearsal;
mod replay;
mod script;
mod servers;
mod session;
mod shrink;
mod state;

use clap::builder::PossibleValuesParser;
use clap::{Args, Parser, Subcommand};
use std::num::{NonZeroU32, NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use generate::Limits;
use hunt::Hunt;
use program::Program;
use record::Record;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Look for faults with random histories on real PostgreSQL servers
#[derive(Debug, Parser)]
#[command(name = "cargo xtask hunt", bin_name = "cargo xtask hunt")]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    seeds: SeedArguments,
    /// The program to test, instead of a release build of this tree
    #[arg(
        long,
        global = true,
        value_name = "PROGRAM",
        env = "HOLDFAST_BIN",
        hide_env = true
    )]
    binary: Option<PathBuf>,
    /// Switch on a deliberate bug, in a program with debug assertions
    #[arg(long, global = true, value_name = "NAME", value_parser = PossibleValuesParser::new(mutants::MUTANTS))]
    mutant: Option<String>,
    /// How long a statement may wait for Holdfast
    #[arg(long, global = true, value_name = "SECONDS", default_value = "6")]
    max_wait: NonZeroU64,
    /// The number of scripts that run at once. Default: one more than the cores
    #[arg(long, global = true, value_name = "N")]
    jobs: Option<NonZeroUsize>,
    /// The number of independent groups of tables in a seed
    #[arg(long, global = true, value_name = "N", default_value = "100")]
    groups: NonZeroU32,
    /// Use only this machine's PostgreSQL, and install no other release
    #[arg(long, global = true)]
    local: bool,
    /// Read each seed through a standby and its promotion, instead of the other readers
    #[arg(long, global = true)]
    standby: bool,
    /// Let backups read from a replica that lags, stalls, crashes and is promoted
    #[arg(long, global = true)]
    replica: bool,
    /// Print each of Holdfast's steps with its time, and all that it complains of
    #[arg(long, global = true)]
    trace: bool,
    /// The directory for the scripts of new findings
    #[arg(long, global = true, value_name = "DIR", default_value = "target/hunt")]
    findings: PathBuf,
}

#[derive(Debug, Args)]
struct SeedArguments {
    /// How long to begin seeds. Default: 30, unless seeds are given
    #[arg(long, value_name = "N")]
    minutes: Option<NonZeroU32>,
    /// The first seed. Default: a random one
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// The number of seeds. Default: 1 if only --seed is given
    #[arg(long, value_name = "N")]
    seeds: Option<NonZeroU64>,
    /// Write findings as they are, without shrinking them
    #[arg(long)]
    no_shrink: bool,
    /// Treat the open findings as new ones
    #[arg(long)]
    no_open: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Play scripts, which must show no finding. Default: the closed records
    Replay {
        /// A file, or a directory of files that end in .hunt
        paths: Vec<PathBuf>,
    },
    /// Shrink the script of a finding
    Shrink { file: PathBuf },
    /// Print the script of a seed
    Script { seed: u64 },
    /// Check that seeds catch each deliberate bug, in a program with debug assertions
    Mutants,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether nothing was found.
fn run(arguments: &Arguments) -> Result<bool> {
    let cores = std::thread::available_parallelism()?.get();
    // A play often waits for a timer.
    let jobs = arguments.jobs.map_or(cores + 1, NonZeroUsize::get);
    let limits = Limits {
        groups: arguments.groups.get(),
        is_local: arguments.local,
        has_standby: arguments.standby,
        has_replica: arguments.replica,
    };
    let program = || find_program(arguments);
    match &arguments.command {
        None => plan_hunt(arguments, program()?, limits, jobs)?.run(),
        Some(Command::Replay { paths }) => {
            let closed = [PathBuf::from(record::CLOSED)];
            let mut records = Vec::new();
            for path in if paths.is_empty() { &closed[..] } else { paths } {
                records.extend(Record::read_all(path)?);
            }
            replay::replay(&records, &program()?, jobs)
        }
        Some(Command::Shrink { file }) => replay::shrink_file(file, &program()?).map(|()| true),
        Some(Command::Script { seed }) => {
            print!("{}", generate::generate(*seed, limits)?.0);
            Ok(true)
        }
        Some(Command::Mutants) => {
            mutants::catch_all(&program()?, limits, jobs, &arguments.findings)
        }
    }
}

fn find_program(arguments: &Arguments) -> Result<Program> {
    let binary = arguments.binary.as_ref();
    let binary = binary.ok_or("name the program with --binary, or run `cargo xtask hunt`")?;
    let found = binary.canonicalize();
    let program = Program {
        binary: found.map_err(|error| format!("{}: {error}", binary.display()))?,
        mutants: mutants::MUTANTS
            .into_iter()
            .filter(|mutant| Some(*mutant) == arguments.mutant.as_deref())
            .collect(),
        max_wait: Duration::from_secs(arguments.max_wait.get()),
        is_traced: arguments.trace,
    };
    program.check_mutants()?;
    Ok(program)
}

fn plan_hunt(arguments: &Arguments, program: Program, limits: Limits, jobs: usize) -> Result<Hunt> {
    let given = &arguments.seeds;
    let first = given
        .seed
        .unwrap_or_else(|| u64::from(rand::random::<u32>()));
    let minutes = given.minutes.map(NonZeroU32::get);
    let (count, minutes) = match (given.seeds, given.seed, minutes) {
        (Some(count), ..) => (count.get(), minutes),
        (None, Some(_), None) => (1, None),
        (None, ..) => (u64::MAX, minutes.or(Some(30))),
    };
    let open = Record::read_all(Path::new(record::OPEN))?;
    Ok(Hunt {
        program,
        limits,
        seeds: first..=first.saturating_add(count - 1),
        duration: minutes.map(|minutes| Duration::from_secs(u64::from(minutes) * 60)),
        jobs,
        shrinks: !given.no_shrink,
        open: if given.no_open { Vec::new() } else { open },
        directory: arguments.findings.clone(),
    })
}

/// Runs `work` in several threads, and returns the first error.
fn run_in_threads(count: usize, work: impl Fn() -> Result<()> + Sync) -> Result<()> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(&work)).collect();
        let results: Vec<_> = threads.into_iter().map(|thread| thread.join()).collect();
        results
            .into_iter()
            .try_for_each(|result| result.map_err(|_| "a thread panicked")?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }
}
