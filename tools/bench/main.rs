//! The program behind `holdfast bench`: benchmarks of this machine. Results are ratios against the simplest way to do
//! the same work, or against a limit.

mod cluster;
mod copy;
mod data;
mod fake_worker;
mod kills;
mod memory;
mod postgres;
mod process;
mod spans;
mod tls;

use holdfast_types::Fault;
use std::fmt::Display;
use std::process::ExitCode;
use tempfile::TempDir;

use holdfast_cli::args::BenchCommand;
use holdfast_cli::context::Context;
use holdfast_cli::exit::Exit;

fn main() -> ExitCode {
    holdfast_cli::run_bench(run)
}

async fn run(context: &Context, command: BenchCommand) -> Result<Exit, Fault> {
    match command {
        BenchCommand::Copy {
            size_mib,
            directory,
        } => copy::run(context, size_mib, directory).await,
        BenchCommand::Follow(arguments) => {
            Box::pin(postgres::follow::run(context, arguments)).await
        }
        BenchCommand::Standby(arguments) => {
            Box::pin(postgres::standby::run(context, arguments)).await
        }
        BenchCommand::Kills {
            rounds,
            size_mib,
            part_kib,
            directory,
        } => {
            let plan = kills::KillsOptions {
                rounds,
                size_mib,
                part_kib,
            };
            Box::pin(kills::run(context, plan, directory)).await
        }
        BenchCommand::Large(arguments) => Box::pin(postgres::large::run(context, arguments)).await,
        BenchCommand::Memory {
            sizes_mib,
            slots,
            directory,
        } => Box::pin(memory::run(context, sizes_mib, slots, directory)).await,
        BenchCommand::Postgres {
            server,
            password,
            size_mib,
            small_tables,
            rounds,
            long: _,
            directory,
        } => {
            let plan = postgres::PostgresOptions {
                server,
                password,
                size_mib,
                small_tables,
                rounds,
                directory,
            };
            Box::pin(postgres::run(context, plan)).await
        }
        BenchCommand::Tls {
            size_mib,
            spans,
            rounds,
            directory,
        } => Box::pin(tls::run(context, (size_mib, spans, rounds), directory)).await,
        BenchCommand::Spans {
            spans,
            coordinators,
            workers,
            slots,
            directory,
        } => {
            let plan = spans::SpansOptions {
                spans,
                coordinators,
                workers,
                slots,
            };
            Box::pin(spans::run(context, plan, directory)).await
        }
    }
}

/// Creates a temporary directory in `parent`, which is removed on drop.
fn scratch(parent: Option<String>) -> Result<TempDir, Fault> {
    let mut builder = tempfile::Builder::new();
    builder.prefix("holdfast-bench-");
    match parent {
        Some(parent) => builder.tempdir_in(parent),
        None => builder.tempdir(),
    }
    .map_err(|error| local_error("make a directory for the data", &error))
}

/// Builds the error for a failed operation on this machine.
fn local_error(what: &str, error: &dyn Display) -> Fault {
    Fault::unavailable(format!("cannot {what}: {error}"))
}
