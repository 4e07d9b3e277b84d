//! Selects the databases and tables to restore, and their destinations.

use holdfast_postgres_layer::catalog::{Partitions, RelationEntry};
use holdfast_postgres_server::identifier::cut;
use holdfast_postgres_server::layout::{DefinitionReason, Handling, Layout, Oid, WholeReason};
use holdfast_source::LoggedRestore;
use holdfast_types::{
    DatabaseName, ErrorCode, ExclusionPatterns, Fault, TableName, Target, TimeRequest, with_ending,
};
use std::collections::{BTreeMap, BTreeSet};

use super::{LayerCatalog, SelectedDatabase, TargetDatabase};
use crate::StagedTable;

/// The selected databases, each with its OID, new name and destination.
pub(super) type DatabaseChoices = Vec<(Oid, String, TargetDatabase)>;

/// Selects a restore's databases, each with its new name and destination.
pub(crate) fn choose(
    restore: &LoggedRestore,
    chains: &BTreeMap<Oid, Vec<LayerCatalog>>,
) -> Result<DatabaseChoices, Fault> {
    let all: Vec<(Oid, &LayerCatalog)> = chains
        .iter()
        .filter_map(|(oid, chain)| Some((*oid, chain.last()?)))
        .collect();
    let named = |name: &DatabaseName| {
        let is_match =
            |(_, layer): &&(Oid, &LayerCatalog)| layer.catalog.facts.name == name.as_str();
        all.iter().find(is_match).copied().ok_or_else(|| {
            Fault::not_found(format!(
                "the backup has no database {}",
                name.as_str().escape_debug()
            ))
            .hint("list its contents with `holdfast backups show`")
        })
    };
    let exclude = restore.options.exclude.read()?;
    let databases: Vec<_> = match &restore.target {
        Target::Source => all.clone(),
        Target::Databases(names) => {
            let names: BTreeSet<&DatabaseName> = names.iter().collect();
            names.into_iter().map(named).collect::<Result<_, _>>()?
        }
        Target::Tables(names) => return choose_tables(restore, names, named),
    };
    let mut chosen = DatabaseChoices::new();
    let is_excluded = |name: &str| exclude.has_database(name);
    for (oid, layer) in databases {
        if is_excluded(&layer.catalog.facts.name) {
            continue;
        }
        let old = DatabaseName::from(layer.catalog.facts.name.clone());
        let name = restore.databases.get(&old).unwrap_or(&old);
        chosen.push((oid, name.as_str().to_owned(), choose_all(restore, layer)));
    }
    Ok(chosen)
}

fn choose_all(restore: &LoggedRestore, layer: &LayerCatalog) -> TargetDatabase {
    if !restore.into_existing {
        return TargetDatabase::New(None);
    }
    let tables = layer.catalog.relations.iter();
    let tables = tables.filter(|entry| is_table(entry));
    TargetDatabase::Existing(tables.map(|entry| staged(&entry.layout, None)).collect())
}

/// Selects the same names and patterns in a later state of a database. They may be those of other tables
/// by then.
///
/// # Errors
/// `NotFound` if it lacks one of them. `NotCovered` if a pattern of the request matches more there, and
/// the request has new names only for the others.
pub(super) fn choose_again(
    restore: &LoggedRestore,
    selected: &SelectedDatabase,
    later: &LayerCatalog,
) -> Result<TargetDatabase, Fault> {
    let Target::Tables(names) = &restore.target else {
        return Ok(choose_all(restore, later));
    };
    let database = &later.catalog.facts.name;
    let resolved = &restore.resolved;
    let patterns: Vec<&TableName> = resolved
        .log_point
        .iter()
        .flat_map(|point| &point.patterns)
        .collect();
    let mut own: Vec<_> = names.iter().collect();
    if restore.tables.is_empty() {
        // Without a given time, a table that is gone is meant too, and leads to an earlier state.
        let is_at_time = resolved
            .log_point
            .as_ref()
            .is_some_and(|point| !point.is_upper_bound)
            && resolved
                .fallback
                .as_ref()
                .is_some_and(|fallback| fallback.request != TimeRequest::Latest);
        own.retain(|name| !is_at_time || !patterns.iter().any(|pattern| pattern.covers(name)));
        own.extend(&patterns);
    }
    let own = own.into_iter().filter(|name| name.database == *database);
    let own: Vec<TableName> = own.cloned().collect();
    let choices = choose_tables(restore, &own, |_| Ok((later.catalog.database, later)))?;

    let exclude = restore.options.exclude.read()?;
    let chosen: BTreeSet<Oid> = choices
        .iter()
        .flat_map(|(.., into)| into.tables().unwrap_or_default())
        .collect();
    let is_new_match = |entry: &RelationEntry| {
        let Layout {
            schema, name, oid, ..
        } = &entry.layout;
        is_table(entry)
            && !chosen.contains(oid)
            && !exclude.has_table(database, schema, name)
            && patterns
                .iter()
                .any(|pattern| pattern.covers(&name_of(database, entry)))
    };
    if later.catalog.relations.iter().any(is_new_match) {
        return Err(Fault::new(
            ErrorCode::NotCovered,
            "a pattern matches a new table",
        ));
    }
    let mut choices = choices.into_iter();
    let own = choices.find(|(_, name, _)| *name == selected.name);
    own.map(|(.., into)| into)
        .ok_or_else(|| Fault::not_found("no table is left to restore"))
}

/// An index of a database's relations by name, and its partitions.
struct Names<'a> {
    relations: BTreeMap<String, Vec<&'a RelationEntry>>,
    partitions: Partitions<'a>,
}

impl<'a> Names<'a> {
    fn new(layer: &'a LayerCatalog) -> Self {
        let mut relations: BTreeMap<String, Vec<&RelationEntry>> = BTreeMap::new();
        for entry in &layer.catalog.relations {
            let name = entry.layout.display_name();
            relations.entry(name).or_default().push(entry);
        }
        Self {
            relations,
            partitions: Partitions::new(&layer.catalog),
        }
    }
}

fn choose_tables<'a>(
    restore: &LoggedRestore,
    names: &[TableName],
    named: impl Fn(&DatabaseName) -> Result<(Oid, &'a LayerCatalog), Fault>,
) -> Result<DatabaseChoices, Fault> {
    let mut groups: BTreeMap<(Oid, String), Vec<StagedTable>> = BTreeMap::new();
    let exclude = restore.options.exclude.read()?;
    let mut taken: BTreeSet<(Oid, Oid)> = BTreeSet::new();
    let names: BTreeSet<&TableName> = names.iter().collect();
    let patterns: Vec<_> = names.iter().filter(|name| name.is_pattern()).collect();
    let mut databases: BTreeMap<Oid, Names<'a>> = BTreeMap::new();
    for requested in &names {
        let (oid, layer) = named(&requested.database)?;
        let known = databases.entry(oid).or_insert_with(|| Names::new(layer));
        let is_covered = |entry: &&RelationEntry| {
            is_table(entry) && requested.covers(&name_of(&requested.database, entry))
        };
        let mut found: Vec<&RelationEntry> = if requested.is_pattern() {
            layer.catalog.relations.iter().filter(is_covered).collect()
        } else {
            known
                .relations
                .get(&requested.table)
                .cloned()
                .unwrap_or_default()
        };
        if found.is_empty() {
            return Err(Fault::not_found(format!(
                "the backup has no table {}",
                requested.to_string().escape_debug()
            ))
            .hint(
                "name tables as database.schema.table, or database.schema.* for a whole schema",
            ));
        }
        let is_excluded = |entry: &&RelationEntry| {
            let Layout { schema, name, .. } = &entry.layout;
            exclude.has_database(&requested.database)
                || exclude.has_table(&requested.database, schema, name)
        };
        found.retain(|entry| !is_excluded(entry));
        if !requested.is_pattern() && found.iter().any(|entry| is_of_extension(entry)) {
            let name = requested.to_string();
            let message = format!(
                "table {} belongs to an extension, and cannot be restored by itself",
                name.escape_debug()
            );
            return Err(Fault::precondition(message).hint(
                "restore the whole database under another name, and copy the rows from there",
            ));
        }
        for entry in &found {
            // A pattern may match a table that is also named explicitly.
            if taken.insert((oid, entry.layout.oid)) {
                let (database, staged) = place_table(restore, &requested.database, entry)?;
                groups.entry((oid, database)).or_default().push(staged);
            }
        }
        // A partitioned table includes its partitions, which are separate tables.
        for parent in found {
            let unread = known.partitions.unread(parent.layout.oid);
            check_partitions(layer, parent, &unread, &exclude)?;
            let partitions = known.partitions.of(parent.layout.oid);
            for entry in partitions
                .into_iter()
                .filter(|partition| !is_excluded(partition))
            {
                let name = name_of(&requested.database, entry);
                let is_requested =
                    names.contains(&name) || patterns.iter().any(|pattern| pattern.covers(&name));
                if !is_requested && !taken.contains(&(oid, entry.layout.oid)) {
                    taken.insert((oid, entry.layout.oid));
                    let (database, parent) = place_table(restore, &requested.database, parent)?;
                    let staged = beside_parent(&entry.layout, &parent);
                    groups.entry((oid, database)).or_default().push(staged);
                }
            }
        }
    }
    let ending = restore.resolved.name_ending.as_deref();
    Ok(groups
        .into_iter()
        .map(|((oid, database), mut tables)| {
            if let Some(ending) = ending {
                for table in &mut tables {
                    table.to_name = with_ending(&table.to_name, ending);
                }
            }
            let into = if restore.into_existing {
                TargetDatabase::Existing(tables)
            } else {
                TargetDatabase::New(Some(tables.iter().map(|table| table.oid).collect()))
            };
            (oid, database, into)
        })
        .collect())
}

/// Rejects a partitioned table if the backup lacks one of its partitions, because rows would be
/// missing silently.
///
/// # Errors
/// `NotCovered` with the reason.
fn check_partitions(
    layer: &LayerCatalog,
    parent: &RelationEntry,
    unread: &[&str],
    exclude: &ExclusionPatterns,
) -> Result<(), Fault> {
    let database = layer.catalog.facts.name.as_str();
    let is_asked_for = |table: &&&str| {
        let name = table.split_once('.');
        name.is_none_or(|(schema, name)| !exclude.has_table(database, schema, name))
    };
    let Some(table) = unread.iter().find(is_asked_for) else {
        return Ok(());
    };
    let why = layer.catalog.left_out.unread.get(*table);
    Err(Fault::new(
        ErrorCode::NotCovered,
        format!(
            "the backup was made without table {}, a partition of {}: {}",
            table.escape_debug(),
            parent.layout.display_name().escape_debug(),
            why.map_or("it could not be read", String::as_str)
        ),
    )
    .hint("exclude it, or choose another as_of"))
}

fn name_of(database: &DatabaseName, entry: &RelationEntry) -> TableName {
    TableName {
        database: database.clone(),
        table: entry.layout.display_name(),
    }
}

fn is_of_extension(entry: &RelationEntry) -> bool {
    entry.layout.handling == Handling::Whole(WholeReason::ExtensionConfiguration)
}

/// Whether a relation is restored as a table when it is not named explicitly.
fn is_table(entry: &RelationEntry) -> bool {
    entry.layout.handling.has_rows() && !is_of_extension(entry)
        || entry.layout.handling == Handling::Definition(DefinitionReason::Partitioned)
}

/// Returns a table's destination database and its names there.
fn place_table(
    restore: &LoggedRestore,
    database: &DatabaseName,
    entry: &RelationEntry,
) -> Result<(String, StagedTable), Fault> {
    let name = name_of(database, entry);
    let new = renamed(restore, &name, entry)?;
    let database = match &new {
        Some(new) => &new.database,
        None => restore.databases.get(database).unwrap_or(database),
    };
    let staged = staged(&entry.layout, new.as_ref().map(|new| new.table.as_str()));
    let is_renamed = (&staged.schema, &staged.name) != (&staged.to_schema, &staged.to_name);
    if is_renamed && !restore.into_existing {
        return Err(Fault::unsupported(format!(
            "table {} cannot be renamed when it is restored into a new database",
            name.to_string().escape_debug()
        ))
        .hint("restore it into an existing database, or under its own name"));
    }
    Ok((database.clone(), staged))
}

/// Places a partition that is restored with its parent. It moves to the parent's new schema. If its
/// name begins with the parent's old name, that prefix is replaced with the new one.
fn beside_parent(layout: &Layout, parent: &StagedTable) -> StagedTable {
    let moved = parent.schema != parent.to_schema;
    let to_name = match layout.name.strip_prefix(&parent.name) {
        Some(rest) => cut(&format!("{}{rest}", parent.to_name)).into_owned(),
        None => layout.name.clone(),
    };
    StagedTable {
        to_schema: if moved {
            parent.to_schema.clone()
        } else {
            layout.schema.clone()
        },
        to_name,
        ..staged(layout, None)
    }
}

/// Returns a table's new name, from its own mapping or from a pattern mapping that changes the
/// schema or the database.
fn renamed(
    restore: &LoggedRestore,
    name: &TableName,
    entry: &RelationEntry,
) -> Result<Option<TableName>, Fault> {
    if let Some(new) = restore.tables.get(name) {
        return Ok(Some(new.clone()));
    }
    let mut patterns = restore.tables.iter().filter(|(old, _)| old.is_pattern());
    let Some((old, new)) = patterns.find(|(old, _)| old.covers(name)) else {
        return Ok(None);
    };
    let own = &entry.layout.name;
    let table = match new.table.strip_suffix('*') {
        Some("") => Some(name.table.clone()),
        // Only the schema changes.
        Some(schema) if schema.ends_with('.') && old.table != "*" => Some(format!("{schema}{own}")),
        Some(_) | None => None,
    };
    let table = table.ok_or_else(|| {
        let message = format!("{old} cannot be renamed to {new}");
        Fault::invalid(message).hint(
            "move all tables of a schema to another schema, or all tables of a database to \
             another database",
        )
    })?;
    Ok(Some(TableName {
        database: new.database.clone(),
        table,
    }))
}

/// Stages a table under its own name, or under `to`, which is `schema.table`. A name without a dot
/// keeps the schema.
pub(super) fn staged(layout: &Layout, to: Option<&str>) -> StagedTable {
    let (to_schema, to_name) = match to {
        None => (layout.schema.as_str(), layout.name.as_str()),
        Some(to) => match to.strip_prefix(&format!("{}.", layout.schema)) {
            // The table's own schema name may contain a dot.
            Some(name) => (layout.schema.as_str(), name),
            None => to.split_once('.').unwrap_or((&layout.schema, to)),
        },
    };
    StagedTable {
        oid: layout.oid,
        schema: layout.schema.clone(),
        name: layout.name.clone(),
        to_schema: to_schema.to_owned(),
        to_name: to_name.to_owned(),
    }
}
