//! Restores groups with `pg_restore`, to tell Holdfast's faults from PostgreSQL's limits.

use holdfast_postgres_testing::Server;
use std::collections::BTreeSet;
use std::io::Write;

use super::loads::{find_errors, read_and_drop};
use super::postgres_tool;
use crate::Result;
use crate::finding::Finding;
use crate::group::Group;
use crate::play::mark::Truth;
use crate::program;
use crate::script::Setup;
use crate::servers;
use crate::state::{Difference, ObjectName, Part, State};

/// What `pg_dump` and `pg_restore` make of some groups.
pub(super) struct Peer {
    state: State,
    /// The groups that had an error.
    failed: BTreeSet<Group>,
    /// The tables that came back exactly, and that no error names, without quotes.
    intact: Vec<String>,
    /// The other tables of those groups.
    damaged: Vec<String>,
    /// Those among them that have rows, but with another text.
    reworded: Vec<String>,
    /// The groups whose rows do not all come back with the same text.
    inexact: BTreeSet<Group>,
}

impl Peer {
    pub(super) fn restore(
        server: &Server,
        setup: &Setup,
        database: &str,
        truth: &Truth,
        groups: &BTreeSet<Group>,
    ) -> Result<Self> {
        let contents = program::run(
            postgres_tool(server, "pg_restore")
                .arg("--list")
                .arg(&truth.dump),
        )?;
        let mut list = tempfile::NamedTempFile::new()?;
        for entry in contents.stdout.lines() {
            if Group::named_in(entry).is_none_or(|group| groups.contains(&group)) {
                writeln!(list, "{entry}")?;
            }
        }
        servers::create_database(server, setup, database)?;
        let mut pg_restore = postgres_tool(server, "pg_restore");
        pg_restore.args(["--verbose", "--dbname", &server.dsn(database), "--use-list"]);
        let output = program::run(pg_restore.arg(list.path()).arg(&truth.dump))?;
        let state = read_and_drop(server, database, true)?;
        let errors = find_errors(&output);
        let failed = errors
            .iter()
            .flat_map(|error| Group::all_named_in(error))
            .collect();
        let differences = truth.state.compare(&state, |object| {
            object.part == Part::Rows && object.group().is_some_and(|group| groups.contains(&group))
        });
        let inexact = differences
            .iter()
            .filter_map(|difference| difference.object.group())
            .collect();
        let errors = unquote(&errors.concat());
        let tables = truth
            .state
            .0
            .keys()
            .filter(|object| object.part == Part::Rows);
        let is_intact = |table: &&ObjectName| {
            differences
                .iter()
                .all(|difference| difference.object != **table)
                && !errors.contains(&unquote(&table.name))
        };
        let (intact, damaged): (Vec<_>, Vec<_>) = tables.partition(is_intact);
        let list_names =
            |tables: Vec<&ObjectName>| tables.iter().map(|table| unquote(&table.name)).collect();
        let filled = differences.iter().filter(|difference| {
            difference
                .found
                .as_ref()
                .is_some_and(|rows| !rows.is_empty())
        });
        Ok(Self {
            reworded: filled
                .map(|difference| unquote(&difference.object.name))
                .collect(),
            state,
            failed,
            intact: list_names(intact),
            damaged: list_names(damaged),
            inexact,
        })
    }

    /// Whether the peer has an error or other values where Holdfast complains: in the group, and not only
    /// in other tables.
    pub(super) fn explains(&self, complaint: &Finding) -> bool {
        let message = unquote(&complaint.message);
        let names_any = |tables: &[String]| tables.iter().any(|table| message.contains(table));
        let has_error = complaint.group.is_some_and(|group| self.has_failed(group));
        let is_inexact = complaint
            .group
            .is_some_and(|group| self.inexact.contains(&group));
        (has_error || is_inexact) && names_any(&self.damaged)
            || has_error && !names_any(&self.intact)
    }

    /// Whether an object is a table whose rows the peer has brought back exactly.
    pub(super) fn is_intact(&self, object: &ObjectName) -> bool {
        object.part == Part::Rows && self.intact.contains(&unquote(&object.name))
    }

    /// Whether an answer is about a table that has come back exactly.
    fn is_exact_alone(&self, answer: &ObjectName) -> bool {
        self.intact.contains(&unquote(&answer.name))
    }

    /// Whether an answer is about a table that has come back with other values. An error leaves it empty.
    fn has_other_values(&self, answer: &ObjectName) -> bool {
        self.reworded.contains(&unquote(&answer.name))
    }

    fn has_failed(&self, group: Group) -> bool {
        self.failed.contains(&group)
    }

    /// Whether the peer differs from the source in the same way, and not because of an error.
    pub(super) fn shares(&self, difference: &Difference) -> bool {
        let object = &difference.object;
        let Some(group) = object.group() else {
            return false;
        };
        let found = difference.found.as_ref();
        let is_same = self.state.0.get(object) == found;
        match object.part {
            // A view may read any table of its group.
            Part::Answer => {
                self.inexact.contains(&group)
                    && (!self.has_failed(group) || self.has_other_values(object))
                    && !self.is_exact_alone(object)
            }
            // A view is refreshed from the rows that the peer lacks, or the peer cannot refresh it either.
            Part::ViewRows => is_same || self.has_failed(group) && self.inexact.contains(&group),
            // The source's own rows violate the constraint, so the peer has lost it altogether.
            Part::Definition if difference.is_only_unvalidated() => {
                self.has_failed(group) && !self.state.0.contains_key(object)
            }
            // An error leaves a table empty.
            Part::Rows if found.is_some_and(|rows| !rows.is_empty()) => {
                is_same
                    || self
                        .state
                        .0
                        .get(object)
                        .is_some_and(|rows| difference.is_part_of(rows))
            }
            _ => is_same && !self.has_failed(group),
        }
    }
}

/// Programs quote names in different ways.
fn unquote(text: &str) -> String {
    text.replace(['"', '\\'], "")
}
