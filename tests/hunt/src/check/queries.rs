//! Checks `holdfast query` with one statement that reads all tables and views.

use holdfast_postgres_testing::Server;
use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, Reading};
use crate::Result;
use crate::group::Group;
use crate::play::mark::Mark;
use crate::program::Invocation;
use crate::script::Reader;
use crate::servers::DATABASE;
use crate::session::Session;
use crate::state::{IS_NO_VIEW_OF_A_HASH, Part, State, print_value};

/// Each table and view with its full name, the name that the session's search path allows, the columns
/// of its key, and all its columns in the order of their names. A hash partition may have other rows on
/// another server, so only its parent is read. A detachment that has not ended counts as not begun.
const RELATIONS: &str = "
    SELECT format('%I.%I', nspname, relname), c.oid::regclass,
        (SELECT string_agg(quote_ident(attname), ', ') FROM pg_constraint
            JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
            WHERE conrelid = c.oid AND contype = 'p'),
        (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attname) FROM pg_attribute
            WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p', 'v') AND nspname ~ '^g[0-9]+_' AND NOT EXISTS (
        SELECT FROM pg_inherits JOIN pg_partitioned_table ON partrelid = inhparent WHERE inhrelid = c.oid AND partstrat = 'h')
        AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid AND inhdetachpending)";

/// The parts of a statement, and the source's answers to them.
#[derive(Debug)]
pub(crate) struct Query {
    /// A `SELECT` with one column, for each relation.
    selects: BTreeMap<String, String>,
    pub(crate) answers: State,
}

/// Asks the source, in a session with the settings of its database. Other readers have no query.
pub(crate) fn ask(source: &Server, reader: Reader) -> Result<Option<Query>> {
    if !matches!(reader, Reader::Query | Reader::Grouped) {
        return Ok(None);
    }
    let mut query = Query {
        selects: BTreeMap::new(),
        answers: State::default(),
    };
    let session = Session::open_as_user(source, DATABASE)?;
    let relations = format!("{RELATIONS} AND {IS_NO_VIEW_OF_A_HASH}");
    for [full_name, name, key, columns] in session.rows(&relations)? {
        let mut select = format!(
            "SELECT {} FROM {name} whole",
            print_value(&format!("ROW({columns})"))
        );
        if reader == Reader::Grouped {
            select = format!("{select} GROUP BY {key}");
        }
        // A table without a key cannot be grouped, and a view may fail.
        if let Ok(rows) = session.column(&select) {
            query.answers.insert(Part::Answer, &full_name, rows);
            query.selects.insert(full_name, select);
        }
    }
    Ok(Some(query))
}

impl Checker<'_> {
    pub(super) fn query(
        &self,
        reader: Reader,
        mark: &Mark,
        excluded: &BTreeSet<Group>,
    ) -> Result<Reading> {
        let selects = mark.truths[0].queries[&reader].selects.iter();
        let selects = selects.filter(|(name, _)| {
            Group::named_in(name).is_none_or(|group| !excluded.contains(&group))
        });
        let selects: Vec<_> = selects.collect();
        // Which relations exist is unknown if a transaction committed during the backup.
        if selects.is_empty() || mark.truths.len() > 1 {
            return Ok(Reading {
                state: None,
                complaints: Vec::new(),
            });
        }
        let parts = selects.iter().enumerate();
        let parts = parts.map(|(place, (_, select))| {
            format!("SELECT {place} AS place, * FROM ({select}) AS part (line)")
        });
        let statement = parts.collect::<Vec<_>>().join("\nUNION ALL ");
        let mut command = self.holdfast("query", &self.collection);
        command
            .args(["--server", &self.target().dsn("postgres")])
            .args(crate::program::ACCEPT_SHORTFALLS)
            .args(&mark.options);
        command.args(mark.needs_log().then_some("--strict"));
        let output = Invocation::start(&mut command, &statement)?.wait()?;
        if !output.has_result() {
            return Ok(Reading::refused(&output));
        }
        let mut lines = vec![Vec::new(); selects.len()];
        for row in output
            .document()
            .as_array()
            .ok_or("the query printed no rows")?
        {
            let place = row["place"]
                .as_u64()
                .and_then(|place| lines.get_mut(usize::try_from(place).ok()?));
            let line = row["line"].as_str().map(str::to_owned);
            place
                .ok_or_else(|| format!("the query printed {row}"))?
                .extend(line);
        }
        let mut state = State::default();
        for ((name, _), lines) in selects.into_iter().zip(lines) {
            state.insert(Part::Answer, name, lines);
        }
        Ok(Reading {
            state: Some(state),
            complaints: output.complaints(),
        })
    }
}
