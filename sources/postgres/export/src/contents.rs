//! Everything of an exported database except its rows and the data of its large objects.

use futures::TryStreamExt;
use holdfast_postgres_layer::catalog::{DatabaseCatalog, from_json};
use holdfast_postgres_restore::select::sequence_values::sequence_values;
use holdfast_postgres_restore::select::{SelectedDatabase, short_lived_partitions};
use holdfast_postgres_restore::{Finding, lone_children, select_definitions};
use holdfast_postgres_schema::expressions::Expression;
use holdfast_postgres_schema::globals::{DatabaseFacts, Globals};
use holdfast_postgres_schema::large_objects::LargeObject;
use holdfast_postgres_schema::{Archive, Clause, Entry, MaterializedView, PlanOptions, is_kept};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{FIRST_USER_OID, Handling, Layout, Oid, WholeReason};
use holdfast_postgres_server::value_shape::ValueShape;
use holdfast_source::{Exporter, LayerReader, LoggedRestore};
use holdfast_types::{ExportPart, Fault, RestoreOptions, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::unrecorded_shapes::may_reject_binary;

/// The definitions of an exported database, and the list of its tables.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Contents {
    pub archive: Archive,
    pub facts: DatabaseFacts,
    pub expressions: Option<Vec<Expression>>,
    /// When the newest layer or point that is read was made.
    pub time: Timestamp,
    /// The tables in the order of loading. The tables of extensions come first, because other rows may need
    /// their rows. Tables whose expressions read other tables come last.
    pub tables: Vec<ExportedTable>,
    pub sequences: Vec<Sequence>,
    pub matviews: Vec<MaterializedView>,
    /// Sorted by OID.
    pub large_objects: Vec<LargeObject>,
    /// Whether the default comment on schema `public` was removed.
    pub(crate) lacks_public_comment: bool,
    /// The names of the server's roles.
    pub(crate) roles: Vec<String>,
    /// See [`DatabaseCatalog::shapes`](holdfast_postgres_layer::catalog::DatabaseCatalog::shapes).
    #[serde(default)]
    pub shapes: Option<BTreeMap<Oid, ValueShape>>,
}

/// A table with rows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExportedTable {
    pub layout: Layout,
    /// The table's share of the export's progress.
    pub(crate) weight: u64,
    /// The search path of its functions, if it uses any.
    pub(crate) search_path: Option<String>,
    /// The schema and name of the partitioned table through which its rows must be loaded.
    pub root: Option<(String, String)>,
    /// Whether a generated column may keep it from taking binary rows.
    #[serde(default)]
    pub(crate) may_reject_binary: bool,
    /// Whether a generated column or a check may read a table.
    #[serde(default)]
    pub(crate) reads_tables: bool,
}

impl ExportedTable {
    pub(crate) fn is_of_extension(&self) -> bool {
        self.layout.handling == Handling::Whole(WholeReason::ExtensionConfiguration)
    }
}

/// A sequence, with the statements that set it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Sequence {
    pub oid: Oid,
    pub schema: String,
    pub name: String,
    pub(crate) statements: String,
    /// The schema and name of the table whose rows the statements may read.
    pub table: Option<(String, String)>,
}

impl Contents {
    /// Reads the contents of an export.
    ///
    /// # Errors
    /// Any error of the export.
    pub async fn fetch(export: &dyn Exporter) -> Result<Self, Fault> {
        let json = export
            .read(ExportPart::Definitions)
            .map_ok(|piece| Vec::from(piece.data));
        from_json(&json.try_concat().await?)
    }

    /// Returns the major version of the server that was backed up.
    #[must_use]
    pub fn server_major(&self) -> u32 {
        self.facts.server_major
    }

    /// Whether the database has an extension.
    #[must_use]
    pub fn has_extension(&self, name: &str) -> bool {
        self.facts
            .extensions
            .iter()
            .any(|extension| extension.name == name)
    }

    /// Whether the export is loaded with `standard_conforming_strings = off`, which functions may need.
    pub(crate) fn has_backslash_escapes(&self) -> bool {
        self.archive.entries.iter().any(Entry::turns_on_escapes)
    }

    /// Reads what a restore would create, and notes what that lacks. Fails for a shortfall that is not accepted.
    pub async fn read(
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let newest = database.newest()?;
        let catalog = &newest.catalog;
        let archive = Archive::parse(&layer_reader.blob(newest.layer, &catalog.schema).await?)?;
        let options = RestoreOptions {
            skip_missing_foreign_keys: true,
            skip_missing_sequence_owners: true,
            ..restore.options.clone()
        };
        let missing_children = lone_children(database, &archive);
        let (mut archive, differences) = select_definitions(archive, database, &options)?;
        let own = archive
            .entries
            .iter()
            .filter(|entry| !is_kept(entry, &PlanOptions::default()));
        archive.remove(&own.map(|entry| entry.id).collect());
        let slots = remove_slots(&mut archive);
        if database.customer.is_some() && !restore.options.keep_logins {
            remove_roles(&mut archive);
        }
        let findings = database
            .findings
            .iter()
            .cloned()
            .chain(database.without.findings())
            .chain(missing_children)
            .chain(differences)
            .chain(slots);
        for finding in findings.chain(short_lived_partitions::findings(database)?) {
            finding.record(&finding.object, &restore.notes)?;
        }
        restore.notes.check_shortfalls()?;

        let relations = archive.relations();
        let parents: BTreeMap<Oid, Oid> = catalog.partitions.iter().copied().collect();
        let ranks = archive.rank_reading_tables();
        let mut tables = Vec::new();
        for relation in &database.state.relations {
            let layout = relation.layout.clone();
            let (_, objects) = database.state.base_objects(relation, layer_reader).await?;
            let root = find_unsafe_root(&layout, &parents, &relations);
            tables.push(ExportedTable {
                weight: objects.len() as u64 + 1,
                search_path: catalog.running_path(layout.oid),
                root,
                reads_tables: ranks.contains_key(&layout.oid),
                may_reject_binary: may_reject_binary(&layout, relations.get(&layout.oid).copied()),
                layout,
            });
        }
        tables.sort_by_key(|table| (!table.is_of_extension(), ranks.get(&table.layout.oid)));

        // The sequences of extensions have no entries.
        let is_whole = database.chosen().is_none();
        let values = sequence_values(database, layer_reader).await?.into_iter();
        let values = values.filter(|value| {
            relations.contains_key(&value.oid) || is_whole && database.without.entries.is_empty()
        });
        let sequences = values.map(|value| Sequence {
            statements: value.statements(),
            table: value.owned_by.map(|(schema, table, _)| (schema, table)),
            oid: value.oid,
            schema: value.schema,
            name: value.name,
        });
        let globals: Globals =
            from_json(&layer_reader.blob(newest.layer, &catalog.globals).await?)?;
        Ok(Self {
            roles: globals.roles.into_iter().map(|role| role.name).collect(),
            lacks_public_comment: is_whole
                && catalog.facts.has_public
                && !catalog.facts.has_public_comment,
            sequences: sequences.collect(),
            tables,
            facts: catalog.facts.clone(),
            expressions: catalog.expressions.clone(),
            shapes: catalog.shapes.clone(),
            time: database
                .state
                .point()
                .map_or(catalog.ended_at, |point| point.time),
            matviews: catalog.matviews.clone(),
            large_objects: if is_whole && database.has_large_objects() {
                list_large_objects(catalog, newest.layer, layer_reader).await?
            } else {
                Vec::new()
            },
            archive,
        })
    }
}

/// Takes the owners and privileges out of a customer's file, because they would list the roles of production.
fn remove_roles(archive: &mut Archive) {
    archive
        .entries
        .retain(|entry| !entry.label.ends_with("ACL"));
    for entry in &mut archive.entries {
        entry.owner = None;
    }
}

/// Takes the replication slots from the subscriptions. Dropping one in a copy would drop the original's slot.
fn remove_slots(archive: &mut Archive) -> Vec<Finding> {
    let mut findings = Vec::new();
    for entry in &mut archive.entries {
        if let Some(slot) = entry.find_slot() {
            let how = format!(
                "it has no replication slot; once it takes the original's place: ALTER SUBSCRIPTION {} SET (slot_name = {slot});",
                quote(&entry.name)
            );
            findings.push(Finding::changed(entry.display_name(), how));
            entry.remove_slot();
        }
    }
    findings
}

async fn list_large_objects(
    catalog: &DatabaseCatalog,
    layer: usize,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<LargeObject>, Fault> {
    let mut objects = Vec::new();
    for name in &catalog.large_objects.descriptions {
        objects.extend(from_json::<Vec<LargeObject>>(
            &layer_reader.blob(layer, name).await?,
        )?);
    }
    Ok(objects)
}

/// Returns a partition's root, if another server may hash its rows differently, as it does enums.
fn find_unsafe_root(
    layout: &Layout,
    parents: &BTreeMap<Oid, Oid>,
    relations: &BTreeMap<Oid, &Entry>,
) -> Option<(String, String)> {
    let ancestors = std::iter::successors(parents.get(&layout.oid), |oid| parents.get(oid));
    let ancestors: Vec<_> = ancestors.map_while(|oid| relations.get(oid)).collect();
    let is_hashed = ancestors
        .iter()
        .any(|entry| entry.has_clause(Clause::HashPartitions));
    let has_own_type = layout
        .columns
        .iter()
        .any(|column| column.type_oid >= FIRST_USER_OID);
    if !is_hashed || !has_own_type {
        return None;
    }
    let root = ancestors.last()?;
    Some((root.schema.clone()?, root.name.clone()))
}
