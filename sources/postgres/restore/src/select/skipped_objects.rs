//! The objects that a restore skips: excluded ones, those that the backup left out, and their
//! dependents.

use holdfast_postgres_layer::catalog::{Partitions, RelationEntry};
use holdfast_postgres_schema::{Archive, Entry, EntryId, Kind};
use holdfast_postgres_server::layout::{Handling, Oid, WholeReason};
use holdfast_source::{LayerReader, LoggedRestore, ShortfallKind};
use holdfast_types::{ExclusionPatterns, Fault, Target};
use std::collections::{BTreeMap, BTreeSet};

use super::secrets::is_for_others;
use super::{LayerCatalog, SelectedDatabase, TargetDatabase};
use crate::Finding;
use crate::plan::name_table;

/// The extension that a restore test leaves out. It can exist in only one database of a server, and
/// would run its jobs there.
pub const PG_CRON: &str = "pg_cron";
/// The schema of that extension's objects.
pub const CRON_SCHEMA: &str = "cron";
/// Its tables there.
const CRON_TABLES: [&str; 2] = ["job", "job_run_details"];

/// The objects of a database that a restore does not create.
#[derive(Debug, Clone, Default)]
pub struct SkippedObjects {
    /// The skipped entries of the schema archive.
    pub entries: BTreeSet<EntryId>,
    pub relations: BTreeSet<Oid>,
    /// The tables that the backup could not read and that are not excluded, as `schema.table`, each with the reason.
    unread: BTreeMap<String, String>,
    /// The objects that are missing because they depend on others.
    dependents: Vec<Finding>,
    /// The patterns of the tables that the backup has without their rows.
    backup_patterns: Vec<String>,
    /// Whether pg_cron is skipped.
    skips_cron: bool,
    /// The patterns that match something.
    used: BTreeSet<String>,
    /// The exclusion patterns.
    pub patterns: ExclusionPatterns,
}

impl SkippedObjects {
    pub async fn find(
        restore: &LoggedRestore,
        newest: &LayerCatalog,
        into: &TargetDatabase,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let exclude = &restore.options.exclude;
        let patterns = exclude.read()?;
        let left_out = &newest.catalog.left_out;
        let mut without = Self::default();
        let database = newest.catalog.facts.name.as_str();
        if *into == TargetDatabase::New(None) {
            without.unread.clone_from(&left_out.unread);
            without.forget_missing(|schema, table| patterns.has_table(database, schema, table));
        }
        without.patterns = patterns.clone();
        let is_excluding = exclude.affects_tables();
        without
            .backup_patterns
            .clone_from(&left_out.exclude.table_data);
        let mut extensions = newest.catalog.facts.extensions.iter();
        without.skips_cron = (restore.purpose.is_test() || is_for_others(restore))
            && *into == TargetDatabase::New(None)
            && extensions.any(|extension| extension.name == PG_CRON);
        if !is_excluding && left_out.dependents.is_empty() && !without.skips_cron {
            return Ok(without);
        }
        let bytes = layer_reader
            .blob(newest.layer, &newest.catalog.schema)
            .await?;
        let archive = Archive::parse(&bytes)?;
        let excluded = archive.entries.iter();
        let excluded = excluded.filter(|entry| is_excluded(&patterns, database, entry));
        let excluded: BTreeSet<EntryId> = excluded.map(|entry| entry.id).collect();
        let dependents: BTreeSet<(Oid, Oid)> = left_out.dependents.iter().copied().collect();
        let broken = archive.entries.iter();
        let broken = broken.filter(|entry| dependents.contains(&(entry.catalog, entry.oid)));
        let chosen = into.tables();
        let first = broken.map(|entry| entry.id).chain(excluded.iter().copied());
        without.entries = archive.with_dependents(first.collect());
        let by_id = archive.by_id();
        for entry in &archive.entries {
            if !without.entries.contains(&entry.id) {
                continue;
            }
            if entry.kind() == Kind::Table {
                without.relations.insert(entry.oid);
            }
            let gone = &without.entries;
            if !excluded.contains(&entry.id) && is_missed(&by_id, gone, chosen.as_ref(), entry) {
                let why = "it depends on an object that is excluded or not in the backup";
                let mut missing = Finding::missing(entry.display_name(), why);
                // A partition or an heir goes with its parent.
                let mut needs = entry.needs.iter().filter_map(|need| by_id.get(need));
                let has_lost_parent = needs.any(|need| need.is_table() && gone.contains(&need.id));
                if entry.kind() == Kind::Table && !has_lost_parent {
                    missing = missing
                        .with_shortfall(ShortfallKind::Table(name_table(entry)))
                        .help("exclude that table too");
                }
                without.dependents.push(missing);
            }
        }
        // The tables of extensions have rows in the backup, but no entries in its schema.
        let layouts = newest.catalog.relations.iter().map(|entry| &entry.layout);
        let of_extension = Handling::Whole(WholeReason::ExtensionConfiguration);
        let mut names = Vec::new();
        for layout in layouts.filter(|layout| layout.handling == of_extension) {
            names.push([database, layout.schema.as_str(), layout.name.as_str()]);
            if patterns.has_table(database, &layout.schema, &layout.name) {
                without.relations.insert(layout.oid);
            }
        }
        let unread = left_out
            .unread
            .keys()
            .filter_map(|name| name.split_once('.'));
        names.extend(unread.map(|(schema, table)| [database, schema, table]));
        without.skip_rows(newest);
        without.use_patterns(exclude, &patterns, database, &archive, names);
        if without.skips_cron {
            without.skip_cron(&archive, newest);
        }
        Ok(without)
    }

    /// Skips the rows of the tables that are restored empty, and of their partitions.
    fn skip_rows(&mut self, newest: &LayerCatalog) {
        let database = newest.catalog.facts.name.as_str();
        let partitions = Partitions::new(&newest.catalog);
        for RelationEntry { layout, .. } in &newest.catalog.relations {
            if self
                .patterns
                .has_table_data(database, &layout.schema, &layout.name)
            {
                self.relations.insert(layout.oid);
                self.relations.extend(
                    partitions
                        .of(layout.oid)
                        .iter()
                        .map(|partition| partition.layout.oid),
                );
            }
        }
    }

    /// Forgets the missing tables, given as `schema.table`, that are no loss.
    pub(crate) fn forget_missing(&mut self, is_no_loss: impl Fn(&str, &str) -> bool) {
        self.unread.retain(|name, _| {
            name.split_once('.')
                .is_none_or(|(schema, table)| !is_no_loss(schema, table))
        });
    }

    /// Skips pg_cron, its tables, the privileges on its objects, and whatever depends on it.
    fn skip_cron(&mut self, archive: &Archive, newest: &LayerCatalog) {
        let gone = find_cron_entries(archive);
        let tables = archive.entries.iter();
        let tables = tables.filter(|table| table.kind() == Kind::Table && gone.contains(&table.id));
        self.relations.extend(tables.map(|entry| entry.oid));
        let layouts = newest.catalog.relations.iter().map(|entry| &entry.layout);
        let of_extension = Handling::Whole(WholeReason::ExtensionConfiguration);
        let layouts = layouts
            .filter(|layout| layout.schema == CRON_SCHEMA && layout.handling == of_extension);
        self.relations.extend(layouts.map(|layout| layout.oid));
        self.entries.extend(gone);
    }

    fn use_patterns<'a>(
        &mut self,
        exclude: &holdfast_types::Exclusions,
        patterns: &ExclusionPatterns,
        database: &'a str,
        archive: &'a Archive,
        mut names: Vec<[&'a str; 3]>,
    ) {
        let relations = archive.entries.iter().filter(|entry| is_relation(entry));
        names.extend(relations.map(|relation| {
            [
                database,
                relation.schema.as_deref().unwrap_or_default(),
                &relation.name,
            ]
        }));
        let texts = exclude.tables.iter().chain(&exclude.table_data);
        for (text, pattern) in texts.zip(patterns.tables.iter().chain(&patterns.table_data)) {
            if names.iter().any(|name| pattern.matches(name)) {
                self.used.insert(text.clone());
            }
        }
        for (text, pattern) in exclude.schemas.iter().zip(&patterns.schemas) {
            let mut schemas = archive
                .entries
                .iter()
                .filter(|entry| entry.kind() == Kind::Schema);
            if schemas.any(|schema| pattern.matches(&[database, &schema.name]))
                || names
                    .iter()
                    .any(|[_, schema, _]| pattern.matches(&[database, schema]))
            {
                self.used.insert(text.clone());
            }
        }
    }

    /// Returns a finding for each object that is skipped although it was not excluded.
    pub fn findings(&self) -> impl Iterator<Item = Finding> {
        let unread = self.unread.iter().map(|(table, why)| {
            let why = format!("the backup was made without it: {why}");
            Finding {
                shortfall: name_lost_rows(table),
                ..Finding::missing(format!("table {table}"), why).help("use a backup that has it")
            }
        });
        // Whoever accepts the lack of a table accepts that of the views on it.
        let cause = self.unread.keys().find_map(|table| name_lost_rows(table));
        let dependents = self.dependents.iter().cloned().map(move |mut finding| {
            finding.shortfall = finding.shortfall.or_else(|| cause.clone());
            finding
        });
        let how =
            "a test or a copy for others leaves it out, with its jobs and whatever depends on it";
        let cron = self
            .skips_cron
            .then(|| Finding::changed(format!("extension {PG_CRON}"), how));
        let empty = self.backup_patterns.iter().map(|pattern| {
            let object = format!("tables that match {}", pattern.escape_debug());
            Finding::changed(
                object,
                "they are empty, because the backup was made without their rows",
            )
        });
        unread.chain(dependents).chain(cron).chain(empty)
    }
}

/// Returns the shortfall of a result that lacks the rows of `schema.table`. The jobs of pg_cron are only a problem:
/// they are no data of the application, and only one database of a server can have them.
pub(crate) fn name_lost_rows(table: &str) -> Option<ShortfallKind> {
    let is_of_cron = table
        .split_once('.')
        .is_some_and(|(schema, name)| schema == CRON_SCHEMA && CRON_TABLES.contains(&name));
    (!is_of_cron).then(|| ShortfallKind::Table(table.to_owned()))
}

/// Returns pg_cron, the privileges on its objects, and whatever depends on it.
pub fn find_cron_entries(archive: &Archive) -> BTreeSet<EntryId> {
    let on_schema = format!("SCHEMA \"{CRON_SCHEMA}\"");
    let own = archive.entries.iter().filter(|entry| match entry.kind() {
        Kind::Extension => entry.name == PG_CRON,
        _ => entry.schema.as_deref() == Some(CRON_SCHEMA) || entry.name == on_schema,
    });
    archive.with_dependents(own.map(|entry| entry.id).collect())
}

fn is_relation(entry: &Entry) -> bool {
    matches!(
        entry.kind(),
        Kind::Table | Kind::ForeignTable | Kind::View | Kind::MaterializedView | Kind::Sequence
    )
}

fn is_excluded(patterns: &ExclusionPatterns, database: &str, entry: &Entry) -> bool {
    match (&entry.schema, entry.kind()) {
        (_, Kind::Schema) => patterns.has_schema(database, &entry.name),
        (Some(schema), _) if is_relation(entry) => {
            patterns.has_table(database, schema, &entry.name)
        }
        (Some(schema), _) => patterns.has_schema(database, schema),
        (None, _) => false,
    }
}

/// Whether an object is worth reporting itself, and is not just part of another skipped object. In
/// a table restore, only the objects of the chosen tables are reported.
fn is_missed(
    by_id: &BTreeMap<EntryId, &Entry>,
    gone: &BTreeSet<EntryId>,
    chosen: Option<&BTreeSet<Oid>>,
    entry: &Entry,
) -> bool {
    let is_wanted = |table: &Entry| chosen.is_none_or(|chosen| chosen.contains(&table.oid));
    match entry.kind() {
        Kind::Table | Kind::ForeignTable => is_wanted(entry),
        Kind::View | Kind::MaterializedView | Kind::Function | Kind::Type => chosen.is_none(),
        Kind::ForeignKey | Kind::Other => {
            let needs = entry
                .needs
                .iter()
                .filter_map(|need| by_id.get(need).copied());
            let mut tables = needs.filter(|need| is_relation(need) && need.schema == entry.schema);
            let is_own = |table: &Entry| entry.own_name(&table.name).len() < entry.name.len();
            tables.any(|table| is_own(table) && is_wanted(table) && !gone.contains(&table.id))
        }
        _ => false,
    }
}

/// Returns a finding for each database that a restore of the whole source lacks because the backup
/// omitted it.
pub(crate) fn missing_databases(
    restore: &LoggedRestore,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<Finding>, Fault> {
    let options = &restore.options;
    if restore.target != Target::Source || options.globals_only {
        return Ok(Vec::new());
    }
    let exclude = options.exclude.read()?;
    let missing = layer_reader.missing_databases().into_iter();
    let missing = missing.filter(|(name, _)| !exclude.has_database(name));
    Ok(missing
        .map(|(name, why)| {
            let object = format!("database {}", name.escape_debug());
            Finding::missing(object, format!("the backup was made without it: {why}"))
                .with_shortfall(ShortfallKind::Database(name))
        })
        .collect())
}

/// Notes the patterns that exclude nothing.
pub(crate) fn note_unused(restore: &LoggedRestore, databases: &[SelectedDatabase]) {
    if restore.options.globals_only {
        return;
    }
    let exclude = &restore.options.exclude;
    let is_used = |text: &&String| {
        databases
            .iter()
            .any(|database| database.without.used.contains(*text))
    };
    let patterns = exclude
        .schemas
        .iter()
        .chain(&exclude.tables)
        .chain(&exclude.table_data);
    for text in patterns.filter(|text| !is_used(text)) {
        let text = text.escape_debug();
        restore.notes.add(format!(
            "{text} excludes nothing: the backup has no object of that name"
        ));
    }
}
