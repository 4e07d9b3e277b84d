//! The readers that fill a database: restores and exports.

use holdfast_postgres_testing::Server;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Checker, Reading, postgres_tool};
use crate::Result;
use crate::group::Group;
use crate::play::mark::Mark;
use crate::program::{self, Output};
use crate::script::Reader;
use crate::servers::{self, DATABASE};
use crate::session::Session;
use crate::state::{Part, State};

/// The statements whose objects a restore of tables expects in its database.
const SHARED_OBJECTS: [&str; 2] = ["CREATE EXTENSION", "CREATE ACCESS METHOD"];

impl Checker<'_> {
    pub(super) fn load(
        &mut self,
        reader: Reader,
        mark: &Mark,
        excluded: &BTreeSet<Group>,
    ) -> Result<Reading> {
        let name = self.make_name();
        let mut collection = self.collection.clone();
        if reader == Reader::Copy {
            collection = self.directory.join("copy");
            let output = program::run(self.holdfast("copy", &self.collection).arg(&collection))?;
            if !output.is_ok() {
                return Ok(Reading::refused(&output));
            }
        }
        let mut command = match reader {
            Reader::Tables => match self.prepare_tables(&name, mark, excluded)? {
                Some(command) => command,
                None => {
                    return Ok(Reading {
                        state: None,
                        complaints: Vec::new(),
                    });
                }
            },
            Reader::Export | Reader::Plain => self.prepare_export(reader, &name),
            _ => self.prepare_restore(&collection, &name),
        };
        if reader != Reader::Tables {
            command.args(
                excluded
                    .iter()
                    .map(|group| format!("--exclude-schema={group}*")),
            );
        }
        // Otherwise an earlier state would do, which no mark knows.
        command
            .args(&mark.options)
            .args(program::ACCEPT_SHORTFALLS)
            .args(mark.needs_log().then_some("--strict"));
        let output = program::run(&mut command)?;
        if !output.has_result() {
            return Ok(Reading::refused(&output));
        }
        let mut complaints = output.complaints();
        if matches!(reader, Reader::Export | Reader::Plain) {
            complaints.extend(self.load_export(reader, &name)?);
        }
        let state = read_and_drop(self.target(), &name, reader != Reader::Tables)?;
        Ok(Reading {
            state: Some(state),
            complaints,
        })
    }

    fn prepare_restore(&self, collection: &Path, name: &str) -> Command {
        let mut command = self.holdfast("restore", collection);
        command.args(["--to", &self.target().dsn(name)]);
        command
    }

    /// Returns nothing if no table is left to restore.
    fn prepare_tables(
        &self,
        name: &str,
        mark: &Mark,
        excluded: &BTreeSet<Group>,
    ) -> Result<Option<Command>> {
        let objects = mark.truths.iter().map(|truth| {
            let tables = truth
                .state
                .0
                .keys()
                .filter(|object| [Part::Rows, Part::PartitionedTable].contains(&object.part));
            let tables = tables.filter(|table| {
                table
                    .group()
                    .is_some_and(|group| !excluded.contains(&group))
            });
            tables
                .map(|table| find_schema(&table.name))
                .collect::<BTreeSet<_>>()
        });
        let schemas: Vec<_> = objects.collect();
        if schemas[0].is_empty() || schemas.iter().any(|names| *names != schemas[0]) {
            return Ok(None);
        }
        servers::create_database(self.target(), &self.script.setup, name)?;
        let session = Session::open(self.target(), name)?;
        for statement in self.script.statements() {
            let is_shared = SHARED_OBJECTS
                .iter()
                .any(|prefix| statement.sql.starts_with(prefix));
            if is_shared && Group::named_in(&statement.sql).is_none() {
                session.run(&statement.sql)?;
            }
        }
        let mut command = self.prepare_restore(&self.collection, "postgres");
        command.args(["--into-db", name]);
        command.args(
            schemas[0]
                .iter()
                .map(|schema| format!("--table={DATABASE}.{schema}.*")),
        );
        Ok(Some(command))
    }

    fn export_path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn prepare_export(&self, reader: Reader, name: &str) -> Command {
        let mut command = self.holdfast("export", &self.collection);
        command.arg("--output").arg(self.export_path(name));
        if reader == Reader::Plain {
            command.args(["--format=plain", "--server", &self.target().dsn("postgres")]);
        } else {
            command.arg("--format=custom");
        }
        command
    }

    /// Loads an export into a new database, and returns the errors.
    fn load_export(&self, reader: Reader, name: &str) -> Result<Vec<String>> {
        let target = self.target();
        servers::create_database(target, &self.script.setup, name)?;
        let mut command = postgres_tool(
            target,
            if reader == Reader::Plain {
                "psql"
            } else {
                "pg_restore"
            },
        );
        command.args(["--dbname", &target.dsn(name)]);
        if reader == Reader::Plain {
            command.args(["--no-psqlrc", "--quiet", "--echo-errors", "--file"]);
        } else {
            command.arg("--verbose");
        }
        let output = program::run(command.arg(self.export_path(name)))?;
        let errors = find_errors(&output).into_iter();
        Ok(errors
            .map(|error| format!("the export does not load: {error}"))
            .collect())
    }
}

/// Returns the first part of a qualified name.
fn find_schema(name: &str) -> &str {
    let is_outside =
        |(offset, _): &(usize, &str)| name[..*offset].matches('"').count().is_multiple_of(2);
    let dot = name.match_indices('.').find(is_outside);
    dot.map_or(name, |(offset, _)| &name[..offset])
}

/// Returns each error that `pg_restore --verbose` or `psql` printed, with its context and object.
pub(super) fn find_errors(output: &Output) -> Vec<String> {
    let mut errors: Vec<String> = Vec::new();
    let mut is_in_error = false;
    let mut table = "";
    for line in output.stderr.lines() {
        let of_psql = line
            .strip_prefix("psql:")
            .and_then(|rest| Some(rest.split_once(": ")?.1));
        let starts_error = line
            .strip_prefix("pg_restore: error: ")
            .or(of_psql.filter(|message| message.starts_with("ERROR")));
        if let Some(error) = starts_error {
            // The error of a `COPY` names its table without the schema.
            let table = if error.starts_with("COPY failed") {
                table
            } else {
                ""
            };
            errors.push(format!("{error} {table}"));
            is_in_error = true;
        } else if line.starts_with("pg_restore: ")
            || of_psql.is_some_and(|message| !message.starts_with("STATEMENT"))
        {
            table = line
                .strip_prefix("pg_restore: processing data for table")
                .unwrap_or(table);
            is_in_error = false;
        } else if let Some(error) = errors.last_mut().filter(|_| is_in_error) {
            error.push(' ');
            error.push_str(of_psql.unwrap_or(line));
        }
    }
    errors
}

/// Reads the state of a database that a check has made, and drops it.
pub(super) fn read_and_drop(
    server: &Server,
    database: &str,
    with_definitions: bool,
) -> Result<State> {
    let mut state = State::read(&Session::open(server, database)?)?;
    if with_definitions {
        let mut pg_dump = postgres_tool(server, "pg_dump");
        pg_dump.args([
            "--schema-only",
            "--no-publications",
            "--dbname",
            &server.dsn(database),
        ]);
        state.add_definitions(&program::run(&mut pg_dump)?.stdout);
    }
    Session::open(server, "postgres")?.run(&format!("DROP DATABASE {database} (FORCE)"))?;
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dot_in_quotes_does_not_end_a_schema() {
        assert_eq!(find_schema(r#""g1_a.b"."c.d""#), r#""g1_a.b""#);
        assert_eq!(find_schema("g1_a.b"), "g1_a");
    }
}
