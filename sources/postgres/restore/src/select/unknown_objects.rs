//! Finds the objects whose state is unknown at a point inside a layer with history.
//!
//! The change log only covers tables with a key. Other objects are known at the layer's start and
//! end, and in between only if they provably did not change. For objects that exist at neither
//! end, see [`super::short_lived_partitions`].

use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog, from_json};
use holdfast_postgres_schema::definition_marks::ObjectKey;
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_schema::{Archive, Entry, EntryId, Kind, OWN_PUBLICATIONS, PG_CLASS};
use holdfast_postgres_server::layout::{Handling, Oid};
use holdfast_postgres_state::instant::{before, seen_after};
use holdfast_source::LayerReader;
use holdfast_types::{AsOf, ErrorCode, Fault, Position, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::{LayerCatalog, SelectedDatabase, short_lived_partitions};

/// The maximum number of objects that one error lists.
const NAMED: usize = 500;

const NEW: &str = "created between two backups";
const ALTERED: &str = "altered between two backups";
const DROPPED: &str = "dropped between two backups";
const DETACHED: &str = "a partition until it was detached or dropped between two backups";
const MISSING: &str = "missing from the previous backup";

/// The objects whose state at the restore point is unknown.
#[derive(Debug, Default)]
pub(super) struct UnknownObjects {
    objects: Vec<String>,
    /// The end times of the newest layer and its parent.
    ends: BTreeSet<Timestamp>,
    /// With a collected log, the last time at which it covers all of these objects.
    covered_until: Option<Timestamp>,
}

impl UnknownObjects {
    /// Creates an empty list for a restore from these layers.
    pub(crate) fn new(layer_reader: &dyn LayerReader) -> Self {
        let newest = (0..layer_reader.layers()).rev().take(2);
        Self {
            ends: newest
                .filter_map(|layer| layer_reader.named_end(layer))
                .collect(),
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, database: &str, object: &str, why: &str) {
        let database = database.escape_debug();
        self.objects.push(format!("{database}: {object} ({why})"));
    }

    /// Adds a whole database.
    pub(super) fn add_database(&mut self, name: &str, why: &str) {
        let name = name.escape_debug();
        self.objects.push(format!("database {name} ({why})"));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Adds those of another database.
    pub(super) fn append(&mut self, other: Self) {
        self.objects.extend(other.objects);
        if let Some(until) = other.covered_until {
            self.note_covered(until);
        }
    }

    /// Names the first object, and counts the others.
    pub(super) fn summarize(&self) -> String {
        match self.objects.as_slice() {
            [] => String::new(),
            [only] => only.clone(),
            [first, others @ ..] => format!("{first} and {} more", others.len()),
        }
    }

    /// Fails with one error that lists all unknown objects.
    ///
    /// # Errors
    /// `NotCovered` if there are any.
    pub(crate) fn refuse(&self, as_of: Option<Position>) -> Result<(), Fault> {
        if self.objects.is_empty() {
            return Ok(());
        }
        let Some(as_of) = as_of else {
            return Ok(());
        };
        let named = self.objects.iter().take(NAMED).cloned();
        let mut named: Vec<String> = named.collect();
        if let Some(more) = self.objects.len().checked_sub(NAMED + 1) {
            named.push(format!("and {} more", more + 1));
        }
        let ends: Vec<String> = self.ends.iter().map(ToString::to_string).collect();
        Err(Fault::new(
            ErrorCode::NotCovered,
            format!(
                "the backup cannot be restored as of {}: it does not record the state of these \
                 objects at that time: {}",
                AsOf::from(as_of),
                named.join(", ")
            ),
        )
        .hint(format!(
            "restore the end of a backup ({}), or choose databases or tables that do not include these objects",
            ends.join(" or ")
        )))
    }

    /// Records the last time at which a database's collected log covers everything to restore.
    pub(super) fn note_covered(&mut self, until: Timestamp) {
        self.covered_until = Some(self.covered_until.map_or(until, |other| other.min(until)));
    }

    /// Like [`Self::refuse`], for a point in the collected log.
    pub(super) fn refuse_from_log(&self, as_of: Position) -> Result<(), Fault> {
        let other = match self.covered_until {
            Some(until) => format!("restore as_of {until}, the last time that covers them"),
            None => "restore the end of a backup".to_owned(),
        };
        let hint = format!(
            "{other}, or choose databases or tables without them, as with --table, or leave their rows out with --exclude-table-data"
        );
        self.refuse(Some(as_of)).map_err(|fault| fault.hint(hint))
    }

    /// Checks everything that is restored from a database at a point inside its newest layer.
    pub(super) async fn look_at(
        &mut self,
        selected: &SelectedDatabase,
        as_of: Option<Position>,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let before = before(&selected.state.layers)?;
        let newest = selected.newest()?;
        let name = selected.source_name()?;
        let chosen = selected.chosen();
        let without = &selected.without;
        let mut named = BTreeSet::new();
        // `REFRESH` changes only the file, even if it empties a view or fills an empty one.
        let views = before.catalog.matviews.iter();
        let refilled = views.filter(|view| !newest.catalog.matviews.contains(view));
        let refilled: BTreeSet<_> = refilled.map(|view| (&view.schema, &view.name)).collect();
        // A table keeps its own definition when its schema is renamed.
        let earlier = before.catalog.relations.iter().map(|entry| &entry.layout);
        let earlier: BTreeMap<_, _> = earlier
            .map(|layout| ((&layout.schema, &layout.name), layout.oid))
            .collect();
        for entry in &newest.catalog.relations {
            let layout = &entry.layout;
            let had_name = earlier.get(&(&layout.schema, &layout.name));
            let took_name = had_name.is_some_and(|oid| *oid != layout.oid);
            let is_chosen = chosen
                .as_ref()
                .is_none_or(|chosen| chosen.contains(&layout.oid));
            let is_refilled = refilled.contains(&(&layout.schema, &layout.name));
            let is_known = matches!(entry.content, Content::Continued | Content::Definition)
                && !is_refilled
                && !took_name;
            if is_known || !is_chosen || without.relations.contains(&layout.oid) {
                continue;
            }
            let missing = &before.catalog.left_out.unread;
            let why = match (before.relation(layout.oid), layout.handling) {
                (None, _) if missing.contains_key(&layout.display_name()) => MISSING.to_owned(),
                (None, _) => NEW.to_owned(),
                (Some(_), _) if took_name => {
                    "took another table's name between two backups".to_owned()
                }
                (Some(_), _) if newest.catalog.has_mended(layout.oid) => {
                    "copied again, because it differed from the server".to_owned()
                }
                (Some(_), _) if is_refilled => "filled or emptied between two backups".to_owned(),
                (Some(_), Handling::Keyed) => {
                    "altered, rewritten, truncated in a savepoint, or given a value that the server cannot read back".to_owned()
                }
                (Some(_), handling) => handling.to_string(),
            };
            self.add(
                name,
                &layout.display_name().escape_debug().to_string(),
                &why,
            );
            named.insert(ObjectKey::new(PG_CLASS, layout.oid));
        }
        if let Some(chosen) = &chosen {
            let now: BTreeSet<&(Oid, Oid)> = newest.catalog.partitions.iter().collect();
            let then = before.catalog.partitions.iter();
            let lost = then
                .filter(|attachment| chosen.contains(&attachment.1) && !now.contains(attachment));
            for entry in lost.filter_map(|(partition, _)| before.relation(*partition)) {
                let layout = &entry.layout;
                let patterns = &without.patterns;
                if !patterns.has_table(name, &layout.schema, &layout.name) {
                    let shown = layout.display_name().escape_debug().to_string();
                    self.add(name, &shown, DETACHED);
                    named.insert(ObjectKey::new(PG_CLASS, layout.oid));
                }
            }
        } else {
            for entry in &before.catalog.relations {
                let layout = &entry.layout;
                let patterns = &without.patterns;
                let is_excluded = patterns.has_table(name, &layout.schema, &layout.name);
                // An unread table is already reported as missing.
                let unread = &newest.catalog.left_out.unread;
                let is_left_out = is_excluded || unread.contains_key(&layout.display_name());
                let is_gone = newest.relation(layout.oid).is_none() && !is_left_out;
                if layout.handling.has_rows() && is_gone {
                    self.add(
                        name,
                        &layout.display_name().escape_debug().to_string(),
                        DROPPED,
                    );
                    named.insert(ObjectKey::new(PG_CLASS, layout.oid));
                }
            }
            if before.catalog.large_objects.count + newest.catalog.large_objects.count > 0 {
                self.add(name, "large objects", "copied whole");
            }
        }
        short_lived_partitions::check_layer(selected, &before.catalog, self)?;
        if let Some(seen) = as_of.and_then(|as_of| seen_after(as_of, &before.catalog)) {
            let why = format!("the previous backup's final snapshot was not taken until {seen}");
            self.add(name, "definitions", &why);
            return Ok(());
        }
        let changes = DefinitionChanges::between(
            before,
            newest,
            chosen.as_ref(),
            &without.entries,
            layer_reader,
        )
        .await?;
        for (object, why) in changes.named_without(&named) {
            self.add(name, &object, why);
        }
        Ok(())
    }

    /// Checks for databases that the newest layer no longer has, and for changed roles and
    /// tablespaces.
    pub(super) async fn check_source_objects(
        &mut self,
        databases: &[SelectedDatabase],
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let Some(before) = layer_reader.layers().checked_sub(2) else {
            return Ok(());
        };
        let mut there = BTreeSet::new();
        for selected in databases {
            there.insert(selected.newest()?.catalog.database);
        }
        let missing = layer_reader.missing_databases();
        let is_missing = |name: &str| missing.iter().any(|(missing, _)| missing == name);
        let mut then = None;
        for bytes in layer_reader.catalogs(before).await? {
            let catalog = DatabaseCatalog::decode(&bytes)?;
            if !there.contains(&catalog.database) && !is_missing(&catalog.facts.name) {
                self.add_database(&catalog.facts.name, DROPPED);
            }
            then = Some(catalog.globals);
        }
        let now = databases
            .first()
            .map(SelectedDatabase::newest)
            .transpose()?;
        if let (Some(then), Some(now)) = (then, now) {
            let then: Globals = from_json(&layer_reader.blob(before, &then).await?)?;
            let now: Globals =
                from_json(&layer_reader.blob(now.layer, &now.catalog.globals).await?)?;
            self.objects.extend(changed_globals(&then, &now));
        }
        Ok(())
    }
}

/// Lists the roles, memberships and tablespaces that differ between two states.
fn changed_globals(then: &Globals, now: &Globals) -> Vec<String> {
    fn changed<'a, T: PartialEq + 'a>(
        what: &str,
        then: &'a [T],
        now: &'a [T],
        name: impl Fn(&'a T) -> String,
    ) -> Vec<String> {
        let sides = [(then, now), (now, then)].into_iter();
        let changed =
            sides.flat_map(|(one, other)| one.iter().filter(|object| !other.contains(object)));
        let names: BTreeSet<String> = changed.map(name).collect();
        let named = names
            .iter()
            .map(|name| format!("{what} {} ({ALTERED})", name.escape_debug()));
        named.collect()
    }
    let mut all = changed("role", &then.roles, &now.roles, |role| role.name.clone());
    all.extend(changed(
        "membership",
        &then.memberships,
        &now.memberships,
        |membership| format!("of {} in {}", membership.member, membership.group),
    ));
    all.extend(changed(
        "tablespace",
        &then.tablespaces,
        &now.tablespaces,
        |tablespace| tablespace.name.clone(),
    ));
    all
}

/// The definitions that may have differed at the restore point from the layer's end.
struct DefinitionChanges(Vec<(Option<ObjectKey>, String, &'static str)>);

impl DefinitionChanges {
    /// Compares two layers, for a whole database or for the dependencies of the `chosen` tables.
    /// Ignores the newest layer's entries that are not restored.
    async fn between(
        before: &LayerCatalog,
        newest: &LayerCatalog,
        chosen: Option<&BTreeSet<Oid>>,
        without: &BTreeSet<EntryId>,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let archive = async |layer: &LayerCatalog| {
            Archive::parse(
                &layer_reader
                    .blob(layer.layer, &layer.catalog.schema)
                    .await?,
            )
        };
        let (Some(then), Some(now)) = (&before.catalog.definitions, &newest.catalog.definitions)
        else {
            let then = archive(before).await?;
            let now = archive(newest).await?;
            let mut changes = Self::of_texts(&texts(&then, chosen), &texts(&now, chosen));
            let passed = now
                .entries
                .iter()
                .filter(|entry| without.contains(&entry.id));
            let passed: BTreeSet<String> = passed.map(Entry::display_name).collect();
            changes.0.retain(|(_, name, _)| !passed.contains(name));
            return Ok(changes);
        };
        let keys = now.changed_since(then);
        if keys.is_empty() {
            return Ok(Self(Vec::new()));
        }
        let why = |key: &ObjectKey| match (
            then.objects.contains_key(key),
            now.objects.contains_key(key),
        ) {
            (true, true) => ALTERED,
            (false, _) => NEW,
            (true, false) => DROPPED,
        };
        let catalog = &newest.catalog;
        let newest = archive(newest).await?;
        let mut changes = Vec::new();
        if let Some(chosen) = chosen {
            for (key, name) in list_naming_schemas(catalog, &newest, chosen) {
                if keys.contains(&key) {
                    changes.push((None, name, why(&key)));
                }
            }
            for entry in restored(&newest, Some(chosen)) {
                let key = ObjectKey::new(entry.catalog, entry.oid);
                if keys.contains(&key) && !without.contains(&entry.id) {
                    changes.push((Some(key.clone()), entry.display_name(), why(&key)));
                }
            }
            return Ok(Self(changes));
        }
        let passed = newest
            .entries
            .iter()
            .filter(|entry| without.contains(&entry.id));
        let passed: BTreeSet<ObjectKey> = passed
            .map(|entry| ObjectKey::new(entry.catalog, entry.oid))
            .collect();
        let before = archive(before).await?;
        let entries = before.entries.iter().chain(&newest.entries);
        let names: BTreeMap<ObjectKey, String> = entries
            .map(|entry| {
                (
                    ObjectKey::new(entry.catalog, entry.oid),
                    entry.display_name(),
                )
            })
            .collect();
        for key in keys.difference(&passed) {
            let name = names.get(key).cloned();
            // pg_dump has no entry for database settings, built-in objects or subscriptions.
            let name = name.unwrap_or_else(|| key.describe().to_owned());
            changes.push((Some(key.clone()), name, why(key)));
        }
        Ok(Self(changes))
    }

    /// Compares the texts of definitions, for layers from older releases that have no marks.
    fn of_texts(then: &BTreeMap<String, String>, now: &BTreeMap<String, String>) -> Self {
        let names: BTreeSet<&String> = then.keys().chain(now.keys()).collect();
        let changed = names.into_iter().filter_map(|name| {
            let why = match (then.get(name), now.get(name)) {
                (Some(then), Some(now)) if then == now => return None,
                (Some(_), Some(_)) => ALTERED,
                (None, _) => NEW,
                (Some(_), None) => DROPPED,
            };
            Some((None, name.clone(), why))
        });
        Self(changed.collect())
    }

    /// Returns each object's name and change, except for the objects in `named`.
    fn named_without(self, named: &BTreeSet<ObjectKey>) -> Vec<(String, &'static str)> {
        let others = self.0.into_iter();
        let others = others.filter(|(key, ..)| key.as_ref().is_none_or(|key| !named.contains(key)));
        others.map(|(_, name, why)| (name, why)).collect()
    }
}

/// Returns the entries that a restore creates: all, or those that the `chosen` tables need. For
/// tables, extensions and schemas are excluded, because they either exist or are created as the
/// target has them.
pub(crate) fn restored<'a>(archive: &'a Archive, chosen: Option<&BTreeSet<Oid>>) -> Vec<&'a Entry> {
    let needed: Option<BTreeSet<EntryId>> = chosen.map(|chosen| {
        // The check of the target rejects tables that cannot be restored without others.
        let subset = archive.subset(chosen);
        subset.map(|subset| subset.own(chosen)).unwrap_or_default()
    });
    let is_restored = |entry: &&Entry| match (&needed, entry.kind()) {
        (_, Kind::Session | Kind::Rows) => false,
        (_, Kind::Publication) if entry.name.starts_with(OWN_PUBLICATIONS) => false,
        (Some(_), Kind::Extension | Kind::Schema) => false,
        (Some(needed), _) => needed.contains(&entry.id),
        (None, _) => true,
    };
    archive.entries.iter().filter(is_restored).collect()
}

/// Returns the schemas of the chosen tables that are in a publication, each with its name to show. The
/// log covers such a table under any name, so its name may have been another's while its schema was renamed.
pub(super) fn list_naming_schemas(
    catalog: &DatabaseCatalog,
    archive: &Archive,
    chosen: &BTreeSet<Oid>,
) -> BTreeMap<ObjectKey, String> {
    const PG_NAMESPACE: Oid = Oid(2615);
    /// The only schema for which an archive may have no entry.
    const PUBLIC: Oid = Oid(2200);

    let schemas = archive
        .entries
        .iter()
        .filter(|entry| entry.kind() == Kind::Schema);
    let oids: BTreeMap<&str, Oid> = schemas
        .map(|schema| (schema.name.as_str(), schema.oid))
        .collect();
    let tables = catalog
        .relations
        .iter()
        .filter(|table| chosen.contains(&table.layout.oid));
    let published = tables.filter(|table| table.standing.membership.is_some());
    let describe = |name: &str| {
        let key = ObjectKey::new(PG_NAMESPACE, oids.get(name).copied().unwrap_or(PUBLIC));
        (key, format!("schema {}", name.escape_debug()))
    };
    published
        .map(|table| describe(&table.layout.schema))
        .collect()
}

/// Returns the defining text of each object, by name.
fn texts(archive: &Archive, chosen: Option<&BTreeSet<Oid>>) -> BTreeMap<String, String> {
    let mut texts: BTreeMap<String, String> = BTreeMap::new();
    for entry in restored(archive, chosen) {
        let text = texts.entry(entry.display_name()).or_default();
        text.push_str(&entry.definition);
        for part in [&entry.owner, &entry.tablespace, &entry.access_method] {
            text.push('\n');
            text.push_str(part.as_deref().unwrap_or_default());
        }
    }
    texts
}
