//! The `holdfast` program: all roles of a cluster, and all commands for operators.
//!
//! It is a library so that `holdfast-bench` can use its parts. No other program should.

pub mod args;
mod backup_state;
mod collection_api;
mod collection_uri;
mod command_line;
mod command_log;
mod commands;
mod config_file;
pub mod context;
mod credentials;
pub mod demo;
pub mod exit;
mod export;
mod fleet;
pub mod follow;
mod keys;
pub mod local_cluster;
mod local_keys;
mod loss_alarms;
mod mask_draft;
mod name_filter;
pub mod one_shot;
pub mod output;
mod own_cluster;
mod password;
mod profile;
pub mod programs;
mod requests;
pub mod roles;
mod rows;
mod source_removal;
mod start_checks;
mod table_name;
mod temporary;
mod text_file;
mod typed_line;
mod views;

use holdfast_env::Env;
use holdfast_types::{Fault, fail_point};
use std::ffi::OsString;
use std::process::ExitCode;

use args::{BenchCommand, Command};
use context::Context;
use exit::Exit;
use output::Output;

/// Runs the command that this process was started with.
pub fn run() -> ExitCode {
    run_command(async |context, command| Box::pin(commands::run(context, command)).await)
}

/// Runs the benchmark that this process was started with. `holdfast bench` passes on its own
/// arguments.
pub fn run_bench(run: impl AsyncFnOnce(&Context, BenchCommand) -> Result<Exit, Fault>) -> ExitCode {
    run_command(async |context, command| match command {
        Command::Bench(command) => Box::pin(run(context, command)).await,
        _ => {
            Err(Fault::invalid("this program only runs benchmarks")
                .hint("see `holdfast bench --help`"))
        }
    })
}

fn run_command(run: impl AsyncFnOnce(&Context, Command) -> Result<Exit, Fault>) -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let cli = match command_line::read(&arguments) {
        Ok(cli) => cli,
        Err(exit) => return exit.into(),
    };
    let log = command_log::CommandLog::begin(&arguments);
    let output = Output::new(cli.globals.json);
    if cfg!(debug_assertions) {
        activate_fail_points(&output);
    }
    // actix requires one thread and one LocalSet. Blocking work runs on tokio's pool.
    let exit = actix_rt::System::new().block_on(async move {
        let mut context = Context::new(Env::system(), output, cli.globals.coordinator);
        context.credentials = cli.globals.credentials;
        if context.credentials.token.is_some() {
            output.warning(
                "other users of this machine can see a token in a command line: use HOLDFAST_TOKEN or --token-file",
            );
        }
        context.credentials = context.credentials.with_environment();
        // A worker must not join the cluster of a person's profile.
        if !matches!(cli.command, Command::Start(_) | Command::Login(_)) {
            Box::pin(context.choose_credentials()).await;
        }
        match run(&context, cli.command).await {
            Ok(exit) => exit,
            Err(fault) => {
                let fault = own_cluster::explain_silence(&context, fault).await;
                output.error(&fault);
                Exit::of(&fault)
            }
        }
    });
    if let Some(log) = log {
        log.end(exit);
    }
    exit.into()
}

/// Switches on what tests ask for through the environment.
fn activate_fail_points(output: &Output) {
    let mut names = Vec::new();
    if let Ok(name) = std::env::var(fail_point::VARIABLE) {
        output.warning(&format!("the deliberate bug {name} is switched on"));
        names.push(name);
    }
    // These print no warning, because tests compare the output with the manual's.
    for (variable, name) in [
        ("HOLDFAST_WEAK_KEYS_FOR_TESTS", "weak-keys"),
        ("HOLDFAST_SHORT_PAUSES_FOR_TESTS", "short-pauses"),
    ] {
        if std::env::var_os(variable).is_some() {
            names.push(name.to_owned());
        }
    }
    if !names.is_empty() {
        fail_point::activate(&names.join(","));
    }
}
