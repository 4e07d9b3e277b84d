//! `holdfast-sim` runs production coordinators, workers and members on a simulated network, disk
//! and clock, with faults drawn from a seed. An audit restores every acknowledged backup and
//! compares it with history. One process runs one seed, and the same seed produces the same run.

mod audit;
mod bank;
mod checks;
mod config;
mod faults;
mod health_checks;
mod latencies;
mod libc_override;
mod log;
mod marks;
mod membership;
mod meta;
mod model;
mod mutant;
mod operator;
mod oracle;
mod outcome;
mod places;
mod promises;
mod protection;
mod scenario;
mod schedule_operator;
mod script;
mod seeds;
mod sim_env;
mod stage;
mod standby_operator;
mod steps;
mod store;
mod summary;
mod trace;
mod variant;
mod world;

use clap::{Args, Parser, Subcommand};
use std::process::ExitCode;

use clap::ValueEnum;
use holdfast_types::fail_point;
use mutant::Mutant;
use outcome::Failure;
use scenario::Scenario;
use seeds::{RunSpec, SeedRange};
use summary::{Summary, Totals};
use variant::Variant;

/// Exit codes: 0 fine, 2 crash, 3 safety, 4 liveness, 5 harness.
#[derive(Debug, Parser)]
#[command(
    name = "holdfast-sim",
    version,
    about = "Deterministic simulator of a Holdfast cluster",
    after_help = "Exit codes: 0 success, 2 crash, 3 safety, 4 liveness, 5 harness."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one seed in this process, or a range of seeds with a process for each
    Run(RunArguments),
    /// Run one seed in two processes and compare their traces line by line
    Meta {
        /// The seed
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Break guarantees on purpose, to check that the simulator detects it
    Mutants {
        /// Number of parallel runs
        #[arg(long, default_value_t = 1)]
        jobs: usize,
    },
    /// Run every seed that ever failed
    Regressions {
        /// Number of parallel runs
        #[arg(long, default_value_t = 1)]
        jobs: usize,
    },
    /// Run every script
    Scenarios {
        /// Seed for the parameters that the scripts do not set
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Number of parallel runs
        #[arg(long, default_value_t = 1)]
        jobs: usize,
    },
}

#[derive(Debug, Args)]
struct RunArguments {
    /// The seed
    #[arg(long, required_unless_present = "seeds", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// A range of seeds: 1..=500
    #[arg(long)]
    seeds: Option<SeedRange>,
    /// Number of parallel runs for a range of seeds
    #[arg(long, default_value_t = 1)]
    jobs: usize,
    /// Print every event, including log lines and network traffic
    #[arg(long, alias = "full")]
    trace: bool,
    /// Print each run's summary as a line of JSON
    #[arg(long, conflicts_with = "trace")]
    json: bool,
    /// Continue a range of seeds after a failure
    #[arg(long)]
    keep_going: bool,
    #[command(flatten)]
    variant: Variant,
}

/// The output format of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Output {
    Text,
    Json,
    Trace,
}

/// Every seed that ever failed, with the reason.
const REGRESSIONS: &str = include_str!("../regressions.txt");

fn main() -> ExitCode {
    match Arguments::parse().command {
        Command::Run(arguments) => run(&arguments),
        Command::Meta { seed } => match meta::run(seed) {
            Ok(lines) => {
                println!("meta: seed {seed}: two processes, {lines} identical lines");
                ExitCode::SUCCESS
            }
            Err(failure) => fail(&failure),
        },
        Command::Mutants { jobs } => mutants(jobs),
        Command::Regressions { jobs } => match seeds::in_file(REGRESSIONS) {
            Ok(seeds) => {
                let specs = seeds.into_iter().map(RunSpec::plain).collect();
                many(specs, jobs, false, Output::Text)
            }
            Err(failure) => fail(&failure),
        },
        Command::Scenarios { seed, jobs } => scenarios(seed, jobs),
    }
}

fn run(arguments: &RunArguments) -> ExitCode {
    let output = match (arguments.trace, arguments.json) {
        (true, _) => Output::Trace,
        (_, true) => Output::Json,
        _ => Output::Text,
    };
    let variant = arguments.variant;
    match (arguments.seed, arguments.seeds) {
        (Some(seed), _) => one(RunSpec { seed, variant }, output),
        (None, Some(range)) => {
            let specs = (range.first..=range.last).map(|seed| RunSpec { seed, variant });
            many(
                specs.collect(),
                arguments.jobs,
                arguments.keep_going,
                output,
            )
        }
        (None, None) => fail(&Failure::harness("give a seed or a range of seeds")),
    }
}

fn fail(failure: &Failure) -> ExitCode {
    eprintln!("{failure}");
    ExitCode::from(failure.exit_code())
}

fn many(specs: Vec<RunSpec>, jobs: usize, keep_going: bool, output: Output) -> ExitCode {
    let failed = play(specs, jobs, keep_going, output);
    match failed.first() {
        None => ExitCode::SUCCESS,
        Some((_, code)) => ExitCode::from(*code),
    }
}

/// Runs seeds and prints their results. Returns the failed runs with their exit codes.
fn play(specs: Vec<RunSpec>, jobs: usize, keep_going: bool, output: Output) -> Vec<(RunSpec, u8)> {
    let started = std::time::Instant::now();
    let mut totals = Totals::default();
    let failed = seeds::run(specs, jobs, keep_going, &mut |summary| {
        match output {
            Output::Json => println!("{}", summary.json()),
            _ => println!("{summary}"),
        }
        totals.add(summary);
    });
    let took = started.elapsed().as_secs_f64();
    match output {
        Output::Json => println!("{}", totals.json(took)),
        _ => println!("{totals}, {took:.1} s of real time"),
    }
    for (spec, code) in &failed {
        eprintln!(
            "seed {} failed with exit code {code}; to reproduce: {}",
            spec.seed,
            spec.reproduction()
        );
    }
    failed
}

/// The number of seeds within which every script must reach its target situation. Parameters that a
/// script does not set are random, and some values prevent the situation.
const SCRIPT_SEEDS: u64 = 20;

fn scenarios(first: u64, jobs: usize) -> ExitCode {
    let nothing_shown = Failure::harness("").exit_code();
    let mut left = Scenario::value_variants().to_vec();
    for seed in first..first.saturating_add(SCRIPT_SEEDS) {
        let specs = left.iter().map(|scenario| RunSpec {
            seed,
            variant: Variant {
                scenario: Some(*scenario),
                ..Variant::PLAIN
            },
        });
        let failed = play(specs.collect(), jobs, true, Output::Text);
        if let Some((_, code)) = failed.iter().find(|(_, code)| *code != nothing_shown) {
            return ExitCode::from(*code);
        }
        let again = failed.iter().filter_map(|(spec, _)| spec.variant.scenario);
        left = again.collect();
        if left.is_empty() {
            return ExitCode::SUCCESS;
        }
    }
    ExitCode::from(nothing_shown)
}

/// The number of seeds within which every mutant must be caught.
const MUTANT_SEEDS: u64 = 200;

/// Returns the first seeds that fail with a mutant. Skips seeds for which the script does not reach
/// its target situation.
fn caught(variant: Variant, jobs: usize) -> Vec<(RunSpec, u8)> {
    let nothing_shown = Failure::harness("").exit_code();
    let mut first = 1;
    loop {
        let specs = (first..=MUTANT_SEEDS).map(|seed| RunSpec { seed, variant });
        let failed = seeds::run(specs.collect(), jobs, false, &mut |_| {});
        match failed.last() {
            Some((spec, code)) if *code == nothing_shown && variant.scenario.is_some() => {
                first = spec.seed.saturating_add(1);
            }
            _ => return failed,
        }
    }
}

fn mutants(jobs: usize) -> ExitCode {
    if !cfg!(debug_assertions) {
        return fail(&Failure::harness(
            "the mutants of production code need debug assertions: run `cargo xtask sim mutants`",
        ));
    }
    for mutant in Mutant::value_variants() {
        let name = mutant.name();
        let variant = Variant {
            mutant: Some(*mutant),
            scenario: mutant.scenario(),
            ..Variant::PLAIN
        };
        let failed = caught(variant, jobs);
        match failed.first() {
            Some((spec, code)) if *code != Failure::harness("").exit_code() => {
                println!(
                    "mutant {name}: caught by seed {}, exit code {code}",
                    spec.seed
                );
            }
            Some((_, code)) => return ExitCode::from(*code),
            None => {
                return fail(&Failure::Harness(format!(
                    "mutant {name} was not caught in {MUTANT_SEEDS} seeds"
                )));
            }
        }
    }
    ExitCode::SUCCESS
}

/// The stack size of the simulation thread. Debug builds nest futures deeply.
const STACK_SIZE: usize = 64 * 1024 * 1024;

/// Runs one seed in a fresh thread of this process, whose hash seeds, entropy and clocks are
/// simulated.
fn one(spec: RunSpec, output: Output) -> ExitCode {
    let run = std::thread::Builder::new()
        .name("world".to_owned())
        .stack_size(STACK_SIZE)
        .spawn(move || world_thread(spec, output));
    let result = match run.map(std::thread::JoinHandle::join) {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(Failure::Crash("the simulation thread panicked".to_owned())),
        Err(error) => Err(Failure::harness(error)),
    };
    match result {
        Ok(summary) => {
            match output {
                Output::Text => println!("{summary}"),
                Output::Json => println!("{}", summary.json()),
                Output::Trace => {}
            }
            ExitCode::SUCCESS
        }
        Err(failure) => ExitCode::from(failure.exit_code()),
    }
}

fn world_thread(spec: RunSpec, output: Output) -> Result<Summary, Failure> {
    let seed = spec.seed;
    libc_override::enter(seed);
    let traced = output == Output::Trace;
    // This fails only if a subscriber is already set, and none is.
    let _ = tracing::subscriber::set_global_default(log::TraceLog::new(traced));
    if traced {
        trace::echo();
    }
    let config = spec.variant.config(seed);
    if let Some(mutant) = config.mutant {
        fail_point::activate(&mutant.name());
    }
    trace::event("driver", format_args!("{config}"));
    if output == Output::Text {
        println!("{config}");
    }
    // Any panic ends the run, even one that a runtime would swallow. Production code must never
    // panic.
    std::panic::set_hook(Box::new(move |panic| {
        let backtrace = std::backtrace::Backtrace::capture();
        let failure = Failure::Crash(format!("{panic}"));
        report(spec, &failure);
        eprintln!("{backtrace}");
        std::process::exit(i32::from(failure.exit_code()));
    }));
    let result = world::run(&config);
    let (events, hash) = trace::summary();
    match result {
        Ok(run) => {
            let summary = Summary::new(seed, &run, events, hash);
            // Real resource usage differs between processes, so it is left out of the trace.
            trace::event("driver", format_args!("{}", summary.simulated()));
            trace::flush();
            Ok(summary)
        }
        Err(failure) => {
            trace::event("driver", format_args!("{failure}"));
            report(spec, &failure);
            Err(failure)
        }
    }
}

/// Prints the failure, the preceding events, the last known state and the command that reproduces
/// it.
fn report(spec: RunSpec, failure: &Failure) {
    trace::flush();
    if !trace::is_echoed() {
        for line in trace::last() {
            eprintln!("{line}");
        }
    }
    eprintln!();
    for line in trace::standing() {
        eprintln!("{line}");
    }
    let config = spec.variant.config(spec.seed);
    eprintln!(
        "\n{config}\n\nseed {}: {failure}\nto reproduce: {}",
        spec.seed,
        spec.reproduction()
    );
}
