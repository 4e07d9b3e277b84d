//! Combines the process's arguments with a configuration file.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};
use holdfast_types::Fault;
use std::ffi::OsString;
use std::io::{Write, stdout};

use crate::args::{Cli, StartArgs, write_short_help};
use crate::config_file::ConfigFile;
use crate::exit::Exit;
use crate::output::Output;
use crate::typed_line;

/// Parses the arguments. If they name a configuration file, they and the environment override it.
/// Prints any error.
pub(crate) fn read(arguments: &[OsString]) -> Result<Cli, Exit> {
    // Missing arguments may be in the file.
    let lenient = Cli::command().ignore_errors(true);
    let given = lenient.try_get_matches_from(arguments).ok();
    let start = given
        .as_ref()
        .and_then(|matches| matches.subcommand_matches("start"));
    let path = start.and_then(|start| StartArgs::from_arg_matches(start).ok()?.config);
    let (Some(given), Some(start), Some(path)) = (&given, start, path) else {
        return read_words(arguments);
    };
    let is_json = given.get_one::<bool>("json").copied().unwrap_or_default();
    let refuse = |fault: Fault| {
        Output::new(is_json).error(&fault);
        Exit::of(&fault)
    };
    let file = ConfigFile::read(&path).map_err(refuse)?;
    let is_given = |id: &str| {
        let source = start.value_source(id);
        source.is_some_and(|source| source != ValueSource::DefaultValue)
    };
    file.complete(arguments, is_given).map_err(|errors| {
        let lines = errors.iter().map(|error| error.in_file(&path));
        let lines: Vec<String> = lines.collect();
        refuse(Fault::invalid(lines.join("\n")))
    })
}

/// Parses the arguments alone. If they ask for help, prints that instead.
fn read_words(arguments: &[OsString]) -> Result<Cli, Exit> {
    let wants_short_help = arguments.iter().any(|word| word == "-h");
    match Cli::read(arguments) {
        Ok(cli) => Ok(cli),
        Err(error) if error.kind() == ErrorKind::DisplayHelp && wants_short_help => {
            // A closed pipe is not an error.
            let _ = write!(stdout().lock(), "{}", write_short_help(arguments));
            Err(Exit::Ok)
        }
        Err(error) => typed_line::refuse(&error),
    }
}
