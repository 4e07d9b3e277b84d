//! The `holdfast` binary: all roles of a cluster, and all commands for operators.

mod args;
mod collection_api;
mod command_line;
mod commands;
mod config_file;
mod context;
mod credentials;
mod demo;
mod exit;
mod follow;
mod keys;
mod local_cluster;
mod one_shot;
mod output;
mod password;
mod profile;
mod roles;
mod rows;
mod server_address;
mod server_identity;
mod table_name;
mod text_file;
mod typed_line;
mod views;

use holdfast_env::Env;
use std::ffi::OsString;
use std::process::ExitCode;

use args::Command;
use context::Context;
use exit::Exit;
use output::Output;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let cli = match command_line::read(&arguments) {
        Ok(cli) => cli,
        Err(exit) => return exit.into(),
    };
    let output = Output::new(cli.globals.json);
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
        match Box::pin(commands::run(&context, cli.command)).await {
            Ok(exit) => exit,
            Err(fault) => {
                output.error(&fault);
                Exit::of(&fault)
            }
        }
    });
    exit.into()
}
