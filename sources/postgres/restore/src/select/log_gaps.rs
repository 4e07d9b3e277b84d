//! Decides which gaps of the collected log affect a restore.

use holdfast_postgres_layer::catalog::{from_json, split_relation_id};
use holdfast_postgres_layer::description::Description;
use holdfast_postgres_layer::gaps::{
    ALTERED, Gap, NEW, NOT_LOGGED, UNREAD_SEQUENCE, find_gaps, new_databases,
};
use holdfast_postgres_schema::definition_marks::ObjectKey;
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_schema::{Archive, Entry, PG_CLASS};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, TableName, Target};
use std::collections::{BTreeMap, BTreeSet};

use super::unknown_objects::{list_naming_schemas, restored};
use super::{LayerCatalog, SelectedDatabase};

/// The parts of a layer that a restore of the whole source must compare too.
struct SourceParts {
    /// `None` if the restore skips them.
    globals: Option<Globals>,
    databases: BTreeSet<Oid>,
    missing: BTreeSet<String>,
}

/// Compares what is restored from a database's newest layer with later states.
pub(super) struct GapFinder<'a> {
    restore: &'a LoggedRestore,
    selected: &'a SelectedDatabase,
    newest: &'a LayerCatalog,
    /// The tables to restore, or `None` for the whole database.
    chosen: Option<BTreeSet<Oid>>,
    /// With chosen tables, they and the objects that they need.
    needed: Option<BTreeSet<ObjectKey>>,
    /// The objects that the restore skips.
    skipped: BTreeSet<ObjectKey>,
    names: BTreeMap<ObjectKey, String>,
    /// The sequences whose values the layer has.
    sequences: Vec<SequenceValue>,
    source: Option<SourceParts>,
}

impl<'a> GapFinder<'a> {
    pub(crate) async fn new(
        restore: &'a LoggedRestore,
        selected: &'a SelectedDatabase,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let newest = selected.newest()?;
        let layer = newest.layer;
        let catalog = &newest.catalog;
        let archive = Archive::parse(&layer_reader.blob(layer, &catalog.schema).await?)?;
        let mut sequences: Vec<SequenceValue> =
            from_json(&layer_reader.blob(layer, &catalog.sequences).await?)?;
        sequences.retain(|value| !value.is_unknown);
        let mut source = None;
        if restore.target == Target::Source && selected.number == 0 {
            let globals = from_json(&layer_reader.blob(layer, &catalog.globals).await?)?;
            let databases = layer_reader.databases().into_iter();
            let missing = layer_reader.missing_databases().into_iter();
            source = Some(SourceParts {
                globals: (restore.options.globals).then_some(globals),
                databases: databases.map(|id| split_relation_id(id).0).collect(),
                missing: missing.map(|(name, _)| name).collect(),
            });
        }
        let key = |entry: &Entry| ObjectKey::new(entry.catalog, entry.oid);
        let chosen = selected.chosen();
        let needed = chosen.as_ref().map(|chosen| {
            let tables = chosen.iter().map(|oid| ObjectKey::new(PG_CLASS, *oid));
            let others = restored(&archive, Some(chosen)).into_iter().map(key);
            let schemas = list_naming_schemas(catalog, &archive, chosen).into_keys();
            tables.chain(others).chain(schemas).collect()
        });
        let entries = archive.entries.iter();
        let skipped = entries.filter(|entry| selected.without.entries.contains(&entry.id));
        // Entries such as comments and privileges have no row of their own.
        let skipped = skipped.filter(|entry| entry.catalog != Oid(0));
        let named = archive
            .entries
            .iter()
            .filter(|entry| entry.catalog != Oid(0));
        Ok(Self {
            restore,
            selected,
            newest,
            chosen,
            needed,
            skipped: skipped.map(key).collect(),
            names: named
                .map(|entry| (key(entry), entry.display_name()))
                .collect(),
            sequences,
            source,
        })
    }

    /// Returns the objects to restore that the log up to a segment does not cover, each with the
    /// reason.
    pub(crate) fn find(&self, state: &SegmentState) -> Result<Vec<(String, String)>, Fault> {
        self.find_with(state, self.unread_sequences(state))
    }

    /// Returns whether there is a gap that later segments have too.
    pub(super) fn has_lasting_gap(&self, state: &SegmentState) -> Result<bool, Fault> {
        Ok(!self.find_with(state, Vec::new())?.is_empty())
    }

    fn find_with(
        &self,
        state: &SegmentState,
        more: Vec<Gap>,
    ) -> Result<Vec<(String, String)>, Fault> {
        let base = &self.newest.catalog;
        let now = &state.description;
        let mut found: BTreeMap<String, String> = BTreeMap::new();
        if !self.restore.options.globals_only {
            let mut all = find_gaps(base, now)?;
            all.extend(more);
            for gap in all.into_iter().filter(|gap| self.matters(gap)) {
                let name = gap.name(now).or_else(|| self.names.get(&gap.key).cloned());
                let name = name.unwrap_or_else(|| gap.key.describe().to_owned());
                found.entry(name).or_insert(gap.reason);
            }
            for name in self.new_matches(now)? {
                found.entry(name).or_insert_with(|| NEW.to_owned());
            }
            let needs_large_objects = self.chosen.is_none() && self.restore.options.mask.is_none();
            if needs_large_objects && (now.has_large_objects || base.large_objects.count > 0) {
                found.insert("large objects".to_owned(), NOT_LOGGED.to_owned());
            }
        }
        if let Some(source) = &self.source {
            if !self.spares_new_databases() {
                for name in self.find_new_databases(now)? {
                    found.insert(format!("database {name}"), NEW.to_owned());
                }
            }
            if source
                .globals
                .as_ref()
                .is_some_and(|then| *then != now.globals)
            {
                found.insert("roles or tablespaces".to_owned(), ALTERED.to_owned());
            }
        }
        Ok(found.into_iter().collect())
    }

    /// Whether a database that no layer has is a shortfall of the job, instead of a gap.
    fn spares_new_databases(&self) -> bool {
        let restore = &self.restore;
        restore.resolved.fallback.is_some() && !restore.options.strict && !restore.purpose.is_test()
    }

    /// Returns the new databases that a restore of the whole source goes on without.
    pub(super) fn find_spared_databases(&self, state: &SegmentState) -> Result<Vec<String>, Fault> {
        let mut new = self.find_new_databases(&state.description)?;
        new.retain(|_| self.spares_new_databases() && !self.restore.options.globals_only);
        Ok(new)
    }

    fn find_new_databases(&self, now: &Description) -> Result<Vec<String>, Fault> {
        let Some(source) = &self.source else {
            return Ok(Vec::new());
        };
        let new = new_databases(
            &self.newest.catalog,
            &source.databases,
            &source.missing,
            now,
        )?;
        let exclude = &self.selected.without.patterns;
        let wanted = new.into_iter().filter(|name| !exclude.has_database(name));
        Ok(wanted.cloned().collect())
    }

    /// Returns whether the server has committed nothing since the layer, and no sequence has moved.
    /// Even tables without a key are then known.
    pub(super) fn is_unchanged(&self, state: &SegmentState) -> bool {
        let then = self.newest.catalog.definitions.as_ref();
        let values = state.description.sequences_with(&state.details);
        // Most calls of `nextval` commit nothing.
        let is_still = |sequence: &SequenceValue| {
            values.get(&sequence.oid) == Some(&(sequence.last_value, sequence.is_called))
        };
        then.is_some_and(|then| then.snapshot == state.details.snapshot)
            && self.sequences.iter().all(is_still)
    }

    fn is_excluded(&self, schema: &str, name: &str) -> bool {
        let database = self.newest.catalog.facts.name.as_str();
        self.selected
            .without
            .patterns
            .has_table(database, schema, name)
    }

    fn matters(&self, gap: &Gap) -> bool {
        let is_needed = self
            .needed
            .as_ref()
            .is_none_or(|needed| needed.contains(&gap.key));
        // An object of the layer is skipped under its name there, whatever it is called now.
        let is_new = !self.names.contains_key(&gap.key) || gap.is_of_partition;
        let relation = gap.relation.as_ref();
        let is_excluded =
            is_new && relation.is_some_and(|(schema, name)| self.is_excluded(schema, name));
        is_needed && !is_excluded && !self.skipped.contains(&gap.key) && !self.skips_rows(gap)
    }

    /// Whether a gap is only in the rows of a table that is restored empty.
    fn skips_rows(&self, gap: &Gap) -> bool {
        let emptied = &self.selected.without.relations;
        gap.is_lasting
            && gap
                .key
                .parts()
                .is_some_and(|(_, oid)| emptied.contains(&oid))
    }

    /// Returns a gap for each sequence that was locked or set back.
    fn unread_sequences(&self, state: &SegmentState) -> Vec<Gap> {
        let unread = state
            .description
            .find_unread_sequences(&state.details, &self.sequences);
        let unread = unread.into_iter();
        let unread = unread.filter(|sequence| !state.was_dropped(sequence));
        let gap = |sequence: &SequenceValue| Gap {
            key: ObjectKey::new(PG_CLASS, sequence.oid),
            relation: Some((sequence.schema.clone(), sequence.name.clone())),
            reason: UNREAD_SEQUENCE.to_owned(),
            is_lasting: false,
            is_of_partition: false,
        };
        unread.map(gap).collect()
    }

    /// Returns the tables that match one of the request's patterns now, but did not in the layer.
    fn new_matches(&self, now: &Description) -> Result<Vec<String>, Fault> {
        let base = &self.newest.catalog;
        let database = &base.facts.name;
        let point = self.restore.resolved.log_point.iter();
        let patterns: Vec<&TableName> = point.flat_map(|point| &point.patterns).collect();
        let left_out = base.left_out.exclude.read()?;
        let mut names = Vec::new();
        for (oid, table) in now
            .schema
            .relations
            .iter()
            .filter(|(_, relation)| relation.is_table)
        {
            let name = TableName {
                database: database.clone(),
                table: format!("{}.{}", table.schema, table.name),
            };
            let then = self.newest.relation(*oid);
            if patterns.iter().any(|pattern| pattern.covers(&name))
                && then.is_none_or(|entry| entry.layout.display_name() != name.table)
                && !base.left_out.unread.contains_key(&name.table)
                && !left_out.omits_rows(database, &table.schema, &table.name)
                && !self.is_excluded(&table.schema, &table.name)
            {
                names.push(name.table);
            }
        }
        Ok(names)
    }
}
