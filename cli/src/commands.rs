//! The commands, with one module for each command or family of commands.

mod about;
mod access;
mod apply;
mod backup;
mod backups;
mod repeated_add;

mod backup_state;
mod cert;
mod change_scope;
mod changes;
mod cluster;
mod cluster_key;
mod collection_choice;
mod config;
mod connection;
mod copy;
mod export;
mod health;
mod hold;
mod job;
mod keys;
mod known_backups;
mod login;
mod mvcc;
mod notify;
mod point;
mod protect;
mod query;
mod restore;
mod schedule;
mod sibling_programs;
mod source;
mod sql;
mod standby;
mod start;
mod table_names;
mod undo;
mod unprotect;
mod user;
mod verify;

pub(crate) use protect::run_incremental;
pub(crate) use unprotect::remove_source;

use holdfast_client::{Zone, v1};
use holdfast_collection::{Reference, Scheme};
use holdfast_postgres_local::server_address::ProcessEnvironment;
use holdfast_types::{AsOf, Fault, SourceKind, TableName};

use crate::args::{Command, MemberAddress, RawAddress, TargetArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::table_name::{split_name, table_in};

/// Runs a command to completion.
pub(crate) async fn run(context: &Context, command: Command) -> Result<Exit, Fault> {
    match command {
        Command::Start(arguments) => start::run(context, arguments).await,
        Command::Config(command) => config::run(context, command),
        Command::Init(arguments) => cluster::init(context, arguments).await,
        Command::Cert(command) => cert::run(context, command),
        Command::Status { security: false } => cluster::status(context).await,
        Command::Status { security: true } => access::security(context).await,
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

/// Returns a collection's URI for display, without anything that might be secret.
pub(crate) fn place_of(uri: &str) -> String {
    match uri.parse::<Reference>() {
        Ok(Reference::Store(uri)) => uri.to_string(),
        Ok(Reference::External(_)) | Err(_) => {
            let end = uri.find('?').unwrap_or(uri.len());
            uri.get(..end).unwrap_or_default().to_owned()
        }
    }
}

/// Formats a collection as a user would type it: a directory as its path, a store as its URI with
/// secrets redacted.
fn typed_collection(uri: &str) -> String {
    match uri.parse::<Reference>() {
        Ok(Reference::Store(uri)) if uri.scheme() == Scheme::File => uri.place().to_owned(),
        Ok(Reference::Store(uri)) => uri.redacted(),
        Ok(Reference::External(_)) | Err(_) => place_of(uri),
    }
}

/// Converts an optional argument to its protocol form, which is empty if the argument was omitted.
fn wire_text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Prints the instant that a typed time resolves to, in this machine's time zone and with its
/// offset.
fn print_resolved_time(context: &Context, what: &str, time: Option<AsOf>) {
    let now = context.env.clock.now();
    if let Some(Ok(at)) = time.map(|time| time.instant(now)) {
        let shown = Zone::of_machine().show(at.wall);
        context.output.note(format!("{what} {shown}"));
    }
}

fn wire_target(target: &TargetArgs) -> Result<v1::Target, Fault> {
    let tables = target
        .table
        .iter()
        .map(|table| split_name(table).join(".").parse::<TableName>());
    let tables = tables.map(|table| table.map(|table| table.to_string()));
    Ok(v1::Target {
        databases: target.database.clone(),
        tables: tables.collect::<Result<_, _>>()?,
    })
}

/// Parses the named members, or the address of the only member. `password` applies to members that
/// have none of their own.
fn read_members(
    context: &Context,
    members: &[RawAddress],
    address: Option<&RawAddress>,
    password: Option<&RawAddress>,
) -> Result<Vec<MemberAddress>, Fault> {
    let password = password.and_then(RawAddress::secret);
    let password = password.as_ref();
    let members = members
        .iter()
        .map(|member| member.member(password, &ProcessEnvironment));
    let only = address.map(|address| address.only_member(password, &ProcessEnvironment));
    let members: Vec<MemberAddress> = members.chain(only).collect::<Result<_, _>>()?;
    for member in &members {
        for warning in &member.server.warnings {
            let warning = format!("member {}: {warning}", member.name);
            context.output.warning(&warning);
        }
    }
    Ok(members)
}

/// Returns the kind of a source, as given or else as inferred from the addresses. Fails if a
/// member's address is of another kind.
fn kind_of(declared: Option<&str>, members: &[MemberAddress]) -> Result<SourceKind, Fault> {
    let declared = declared.map(str::parse::<SourceKind>).transpose()?;
    let first = members.first().map(|member| member.server.kind);
    let kind = declared.or(first).unwrap_or(SourceKind::Mvcc);
    let syntax = kind.descriptor().address;
    let differs = |member: &&MemberAddress| member.server.kind.descriptor().address != syntax;
    match members.iter().find(differs) {
        None => Ok(kind),
        Some(other) => Err(Fault::invalid(format!(
            "the source is of kind {kind}, but member {} has an address of kind {}",
            other.name, other.server.kind
        ))
        .hint("all members of a source must be of the same kind")),
    }
}

/// Returns the items with the given name, or the whole list if there is no name.
fn only<T>(
    all: Vec<T>,
    what: &str,
    name: Option<String>,
    name_of: impl Fn(&T) -> String,
) -> Result<Vec<T>, Fault> {
    let Some(name) = name else {
        return Ok(all);
    };
    let found: Vec<T> = all.into_iter().filter(|one| name_of(one) == name).collect();
    if found.is_empty() {
        Err(
            Fault::not_found(format!("there is no {what} {}", name.escape_debug()))
                .hint(format!("list them with `holdfast {what} list`")),
        )
    } else {
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    #[test]
    fn tables_are_named_as_pg_dump_does() {
        for (typed, expected) in [
            ("orders", "shop.public.orders"),
            ("audit.log", "shop.audit.log"),
            ("audit.*", "shop.audit.*"),
            ("shop.*", "shop.*"),
            ("shop.public.orders", "shop.public.orders"),
        ] {
            assert_eq!(table_in("shop", typed), expected);
        }
    }

    #[test]
    fn collections_are_shown_as_they_are_typed() {
        for (uri, expected) in [
            ("file:///backups/my%20shop", "/backups/my shop"),
            (
                "external://vault/b?AWS_SECRET_ACCESS_KEY=s3cret",
                "external://vault/b",
            ),
            ("memory://m", "memory://m"),
        ] {
            assert_eq!(typed_collection(uri), expected);
        }
        let secret = "s3://b/x?AWS_ACCESS_KEY_ID=id&AWS_SECRET_ACCESS_KEY=s3cret";
        let shown = typed_collection(secret);
        assert!(
            shown.starts_with("s3://b/x?") && !shown.contains("s3cret"),
            "{shown}"
        );
    }

    #[test]
    fn one_of_a_list_is_chosen_by_its_name() {
        let list = || vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(only(list(), "source", None, String::clone), Ok(list()));
        let one = only(list(), "source", Some("b".to_owned()), String::clone);
        assert_eq!(one, Ok(vec!["b".to_owned()]));
        let fault = only(list(), "source", Some("c".to_owned()), String::clone);
        assert_eq!(fault.expect_err("none").code, ErrorCode::NotFound);
    }
}
