//! Splits a database whose important tables come first into two selections of the same state. The
//! first becomes a new database, and the second is restored into it as tables.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::late_entries::LateEntries;
use holdfast_postgres_schema::{Archive, Entry, Kind};
use holdfast_postgres_server::layout::{Column, FIRST_USER_OID};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, NamePattern};
use std::sync::Arc;

use super::choice::staged;
use super::{SelectedDatabase, TargetDatabase};
use crate::Finding;

/// The part of a database that a selection has.
#[derive(Debug, Clone)]
pub(crate) enum SelectionStage {
    /// All that is restored of it.
    Only,
    /// All but these objects.
    First(Arc<LateEntries>),
    /// The tables that follow after it has opened.
    Rest,
}

/// Adds a selection of the rest for each database that has first tables.
pub(super) async fn split(
    restore: &LoggedRestore,
    databases: &mut Vec<SelectedDatabase>,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let patterns = restore.options.read_first_tables()?;
    if patterns.is_empty() {
        return Ok(());
    }
    let mut unused: Vec<_> = restore.options.first_tables.iter().zip(&patterns).collect();
    for place in 0..databases.len() {
        let number = u32::try_from(databases.len()).unwrap_or(u32::MAX);
        let database = &mut databases[place];
        let newest = database.newest()?;
        let mut archive = Archive::parse(
            &layer_reader
                .blob(newest.layer, &newest.catalog.schema)
                .await?,
        )?;
        archive.remove(&database.without.entries);
        let matches = |pattern: &NamePattern, entry: &Entry| {
            let schema = entry.schema.as_deref().unwrap_or_default();
            entry.kind() == Kind::Table
                && pattern.matches(&[&newest.catalog.facts.name, schema, &entry.name])
        };
        let is_used =
            |pattern: &NamePattern| archive.entries.iter().any(|entry| matches(pattern, entry));
        unused.retain(|(_, pattern)| !is_used(pattern));
        if database.chosen().is_some() || !patterns.iter().any(is_used) {
            continue;
        }
        let late = archive.find_late(|table| {
            newest.relation(table.oid).is_some()
                && !patterns.iter().any(|pattern| matches(pattern, table))
        });
        match find_obstacle(database, &late)? {
            Some(why) => database.findings.push(Finding::changed(
                "first tables",
                format!("the database opens only when it is whole, because {why}"),
            )),
            None => {
                let rest = split_off(database, late, number)?;
                databases.push(rest);
            }
        }
    }
    if let Some(database) = databases.first_mut() {
        let finding = |text: &str| {
            Finding::changed(
                format!("first table {}", text.escape_debug()),
                "no restored table has such a name",
            )
        };
        database
            .findings
            .extend(unused.iter().map(|(text, _)| finding(text)));
    }
    Ok(())
}

/// Says why a database cannot open without its late tables, if so.
fn find_obstacle(database: &SelectedDatabase, late: &LateEntries) -> Result<Option<String>, Fault> {
    if late.tables.is_empty() {
        return Ok(Some("they need all other tables".to_owned()));
    }
    let extensions = &database.newest()?.catalog.facts.extensions;
    if extensions
        .iter()
        .any(|extension| extension.name == "timescaledb")
    {
        return Ok(Some("TimescaleDB must be restored as a whole".to_owned()));
    }
    let may_name_objects = |column: &Column| {
        column.as_text && (column.type_name.contains("reg") || column.type_oid >= FIRST_USER_OID)
    };
    let mut layouts = database
        .state
        .relations
        .iter()
        .map(|relation| &relation.layout);
    let naming = layouts.find(|layout| layout.columns.iter().any(may_name_objects));
    Ok(naming.map(|layout| {
        format!(
            "values in {} may name objects that would be missing",
            layout.display_name().escape_debug()
        )
    }))
}

/// Moves the late tables into a selection of their own.
fn split_off(
    first: &mut SelectedDatabase,
    late: LateEntries,
    number: u32,
) -> Result<SelectedDatabase, Fault> {
    let newest = first.newest()?;
    let entries = late.tables.iter().filter_map(|oid| newest.relation(*oid));
    let tables = entries.map(|entry| staged(&entry.layout, None)).collect();
    let mut rest = SelectedDatabase::new(
        number,
        Vec::new(),
        first.name.clone(),
        TargetDatabase::Existing(tables),
    );
    rest.stage = SelectionStage::Rest;
    rest.state = first.state.clone();
    rest.without = first.without.clone();
    rest.without.entries.extend(&late.last);
    let is_late =
        |relation: &mut super::SelectedRelation| late.tables.contains(&relation.layout.oid);
    rest.state.relations = first.state.relations.extract_if(.., is_late).collect();
    first.findings.push(Finding::changed(
        "first tables",
        format!(
            "the database opens without {}, which follow",
            rest.list_tables()
        ),
    ));
    first.stage = SelectionStage::First(Arc::new(late));
    Ok(rest)
}

impl SelectedDatabase {
    /// Names some of the tables that go into an existing database.
    pub(crate) fn list_tables(&self) -> String {
        let TargetDatabase::Existing(tables) = &self.into else {
            return String::new();
        };
        list(
            &tables
                .iter()
                .map(|table| format!("{}.{}", table.schema, table.name))
                .collect::<Vec<_>>(),
        )
    }

    /// Returns a first stage that has the late tables too, under the number of their selection.
    pub fn join(&self, rest: &Self, archive: &Archive) -> Self {
        let mut whole = Self::new(
            rest.number,
            Vec::new(),
            self.name.clone(),
            self.into.clone(),
        );
        whole.stage = SelectionStage::First(Arc::new(archive.find_late(|_| false)));
        whole.source = Arc::clone(&self.source);
        whole.state = self.state.clone();
        whole.without = self.without.clone();
        whole
            .state
            .relations
            .extend_from_slice(&rest.state.relations);
        whole
            .state
            .relations
            .sort_by_key(|relation| relation.layout.oid);
        whole
    }

    /// Returns the selection that precedes this one, if this one has late tables.
    pub(crate) fn find_first<'a>(&self, all: &'a [Self]) -> Option<&'a Self> {
        let is_first = |database: &&Self| {
            matches!(database.stage, SelectionStage::First(_)) && database.name == self.name
        };
        matches!(self.stage, SelectionStage::Rest).then(|| all.iter().find(is_first))?
    }

    /// Returns the selection with the tables that follow this one's.
    pub(crate) fn find_rest<'a>(&self, all: &'a [Self]) -> Option<&'a Self> {
        all.iter().find(|database| {
            matches!(database.stage, SelectionStage::Rest) && database.name == self.name
        })
    }
}
