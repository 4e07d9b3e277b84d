//! `holdfast config`.

use holdfast_types::Fault;
use serde::Serialize;
use std::ffi::OsString;

use crate::args::{Command, ConfigCommand};
use crate::config_file::{ConfigError, ConfigFile};
use crate::context::Context;
use crate::exit::Exit;
use crate::start_checks;

#[derive(Serialize)]
struct CheckedFileView {
    file: String,
    errors: Vec<ConfigError>,
}

pub(super) fn run(context: &Context, command: ConfigCommand) -> Result<Exit, Fault> {
    let ConfigCommand::Check { file } = command;
    let errors = check(ConfigFile::read(&file)?);
    let view = CheckedFileView { file, errors };
    context.output.result(&view, || view.text());
    Ok(if view.errors.is_empty() {
        Exit::Ok
    } else {
        Exit::Usage
    })
}

/// Returns the errors that `holdfast start` would report for this file, without other arguments.
fn check(file: ConfigFile) -> Vec<ConfigError> {
    let nothing_else = ["holdfast", "start"].map(OsString::from);
    let cli = match file.complete(&nothing_else, |_| false) {
        Ok(cli) => cli,
        Err(errors) => return errors,
    };
    let refused = match &cli.command {
        Command::Start(arguments) => start_checks::check(arguments).err(),
        _ => None,
    };
    let errors = refused.map(|fault| ConfigError::whole(fault.to_string()));
    errors.into_iter().collect()
}

impl CheckedFileView {
    fn text(&self) -> String {
        if self.errors.is_empty() {
            return format!("{} has no errors", self.file);
        }
        let lines = self.errors.iter().map(|error| error.in_file(&self.file));
        lines.collect::<Vec<_>>().join("\n")
    }
}
