//! Records which commands run and how they end, so that the gate can name those that no test runs. Only a
//! development build records anything.

use clap::CommandFactory;
use std::ffi::OsString;
use std::fs::File;
use std::io::Write;

use crate::args::Cli;
use crate::exit::Exit;

/// The variable that names the file.
const VARIABLE: &str = "HOLDFAST_COMMAND_LOG";

/// The log of one command. A line has the command's name, a tab, and `began` or an exit code.
pub(crate) struct CommandLog {
    file: File,
    command: String,
}

impl CommandLog {
    /// Records that the command has begun, if a log is asked for.
    pub(crate) fn begin(arguments: &[OsString]) -> Option<Self> {
        if !cfg!(debug_assertions) {
            return None;
        }
        let path = std::env::var_os(VARIABLE)?;
        let lenient = Cli::command().ignore_errors(true);
        let matches = lenient.try_get_matches_from(arguments).ok()?;
        let levels = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
        let names: Vec<&str> = levels.map(|(name, _)| name).collect();
        let mut log = Self {
            file: File::options().append(true).create(true).open(path).ok()?,
            command: names.join(" "),
        };
        log.append("began");
        Some(log)
    }

    pub(crate) fn end(mut self, exit: Exit) {
        self.append(&(exit as u8).to_string());
    }

    fn append(&mut self, event: &str) {
        // One write keeps the lines of concurrent commands apart. A lost line only fails the gate.
        let line = format!("{}\t{event}\n", self.command);
        let _ = self.file.write_all(line.as_bytes());
    }
}
