//! The commands, with one module for each command or family of commands.
//!
//! No command imports another command. Code that several commands need lives outside this module,
//! for example in `requests` and `views`.

mod about;
mod access;
mod apply;
mod backup;
mod backups;
mod cert;
mod changes;
mod cluster;
mod cluster_key;
mod config;
mod connection;
mod copy;
mod export;
mod health;
mod hold;
mod job;
mod keys;
mod login;
mod mvcc;
mod notify;
mod point;
mod protect;
mod query;
mod refresh;
mod restore;
mod schedule;
mod sibling_programs;
mod source;
mod sql;
mod standby;
pub(crate) mod start;
mod undo;
mod unprotect;
mod user;
mod verify;

use holdfast_types::Fault;

use crate::args::Command;
use crate::context::Context;
use crate::exit::Exit;

/// Runs a command to completion.
pub(crate) async fn run(context: &Context, command: Command) -> Result<Exit, Fault> {
    match command {
        Command::Start(arguments) => start::run(context, arguments).await,
        Command::Config(command) => config::run(context, command),
        Command::Init(arguments) => cluster::init(context, arguments).await,
        Command::Cert(command) => cert::run(context, command),
        Command::Status => cluster::status(context).await,
        Command::Login(arguments) => login::login(context, arguments).await,
        Command::Logout => login::logout(context).await,
        Command::Whoami => login::whoami(context).await,
        Command::Role(command) => access::role(context, command).await,
        Command::Token(command) => access::token(context, command).await,
        Command::Store(command) => access::store(context, command).await,
        Command::Audit(arguments) => access::audit(context, arguments).await,
        Command::Health(arguments) => health::run(context, arguments).await,
        Command::Notify(command) => notify::run(context, command).await,
        Command::Source(command) => source::run(context, command).await,
        Command::Connection(command) => connection::run(context, command).await,
        Command::User(command) => user::run(context, command).await,
        Command::Hold(command) => hold::run(context, command).await,
        Command::Protect(arguments) => Box::pin(protect::run(context, *arguments)).await,
        Command::Apply(arguments) => Box::pin(apply::run(context, arguments)).await,
        Command::Fleet => apply::print_fleet(context).await,
        Command::Unprotect(arguments) => Box::pin(unprotect::run(context, arguments)).await,
        Command::Backup(arguments) => backup::run(context, arguments).await,
        Command::Restore(arguments) => restore::run(context, arguments).await,
        Command::Refresh(arguments) => Box::pin(refresh::run(context, *arguments)).await,
        Command::Changes(arguments) => Box::pin(changes::run(context, *arguments)).await,
        Command::Undo(arguments) => Box::pin(undo::run(context, *arguments)).await,
        Command::Query(arguments) => Box::pin(query::run(context, *arguments)).await,
        Command::Open(arguments) => Box::pin(query::open(context, *arguments)).await,
        Command::Export(arguments) => Box::pin(export::run(context, *arguments)).await,
        Command::Copy(arguments) => Box::pin(copy::run(context, arguments)).await,
        Command::Verify(arguments) => verify::run(context, arguments).await,
        Command::Standby(command) => Box::pin(standby::run(context, *command)).await,
        Command::Point(command) => point::run(context, command).await,
        Command::Backups(arguments) => backups::run(context, arguments).await,
        Command::Snapshots(arguments) => backups::list(context, arguments).await,
        Command::Schedule(command) => schedule::run(context, command).await,
        Command::Keys(command) => keys::run(context, command).await,
        Command::Job(command) => job::run(context, command).await,
        Command::Sql {
            statements,
            mut execute,
            source,
        } => {
            execute.extend(statements);
            sql::run(context, execute, &source).await
        }
        Command::Member(command) => cluster::member(context, command).await,
        Command::Worker(command) => cluster::worker(context, command).await,
        Command::ClusterKey(arguments) => cluster_key::run(context, arguments).await,
        Command::Setting(command) => cluster::setting(context, command).await,
        Command::Mvcc(command) => mvcc::run(context, command).await,
        Command::Demo(arguments) => crate::demo::run(context, arguments).await,
        Command::Sim { arguments } => sibling_programs::run_simulator(arguments),
        Command::Bench(_) => sibling_programs::run_benchmark(),
        Command::Version => Ok(about::version(context)),
        Command::Completions { shell } => Ok(about::completions(shell)),
        Command::Man { directory } => about::man(context, directory).await,
    }
}
