//! The project's build tool. `cargo xtask ci` runs all checks, and the other commands run parts of
//! them.

mod applications;
mod ci;
mod clippy;
mod command_coverage;
mod end_to_end;
mod exactness;
mod fixtures;
mod hunt;
mod ledger_fuzz;
mod long_checks;
mod package;
mod pgbouncer;
mod postgres;
mod processor_time;
mod servers;
mod sim;
mod site;
mod step;
mod suites;
mod test;
mod test_functions;
mod test_times;
mod tidy;
mod tree;
mod unpacker;
mod upgrade;
mod week;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// Development tasks for the workspace.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run the tests that need only PostgreSQL, which is fetched if it is missing; needs no root
    Test,
    /// Run every check that a change must pass
    Ci(ci::CiArguments),
    /// Check the project's conventions: dependency edges, file length, names, documents, licences
    Tidy(tidy::TidyArguments),
    /// Run the simulator with these arguments
    Sim(sim::SimArguments),
    /// Look for faults with random histories on real PostgreSQL servers
    Hunt(hunt::HuntArguments),
    /// Compare PostgreSQL backups with the original data while several writers run, for many seeds
    Exactness(exactness::ExactnessArguments),
    /// Run a fleet through an hour of outages, failovers and lost machines, and restore and compare
    /// every backup
    Week(week::WeekArguments),
    /// Replace the last release's processes with the current build, one at a time, while jobs run
    Upgrade(upgrade::UpgradeArguments),
    /// Run the migrations of real applications under a follower, and restore and compare their
    /// databases
    Applications(applications::ApplicationsArguments),
    /// Run random commands against the ledger, and check all invariants after every step
    LedgerFuzz(ledger_fuzz::LedgerFuzzArguments),
    /// Install any missing servers that the tests need
    Servers,
    /// Build the packages of a release: Debian package, archive, Python wheel, container image
    Package(package::PackageArguments),
    /// Build the manual as a searchable site in target/site; needs mdBook
    Site,
    /// Write any missing fixtures of the current format versions into tests/compat
    Fixtures,
    /// Run one test, and record its times
    #[command(hide = true)]
    TimeTest(test_times::TimeTestArguments),
}

/// The result of a task.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    let result = match Arguments::parse().task {
        Task::Test => test::run(),
        Task::Ci(arguments) => ci::run(&arguments),
        Task::Tidy(arguments) => tidy::run(&arguments),
        Task::Sim(arguments) => return sim::run(&arguments),
        Task::Hunt(arguments) => match hunt::run(&arguments) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Task::Exactness(arguments) => exactness::run(&arguments),
        Task::Week(arguments) => week::run(&arguments),
        Task::Upgrade(arguments) => upgrade::run(&arguments),
        Task::Applications(arguments) => applications::run(&arguments),
        Task::LedgerFuzz(arguments) => ledger_fuzz::run(&arguments),
        Task::Servers => servers::install(&tree::root()),
        Task::Package(arguments) => package::run(&arguments),
        Task::Site => site::run(),
        Task::Fixtures => fixtures::run(),
        Task::TimeTest(arguments) => match test_times::run_timed(&arguments) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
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
