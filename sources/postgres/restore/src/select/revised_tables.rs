//! Selects tables at a commit between their DDL and the next layer.

use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_schema::definition::table_items::has_name;
use holdfast_postgres_schema::definition_marks::ObjectKey;
use holdfast_postgres_schema::{Archive, Entry, PG_CLASS};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::logged_state::LogSelection;
use holdfast_postgres_state::revised_state::RevisedDefinitions;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_types::{Fault, Target};
use std::collections::{BTreeMap, BTreeSet};

use super::SelectedDatabase;
use super::choice::{choose, choose_again};
use super::log::LogRestore;
use super::skipped_objects::SkippedObjects;
use super::unknown_objects::restored;

impl LogRestore<'_> {
    /// Returns `None` unless the restore is of tables in one database, DDL precedes its moment, and the log has
    /// the tables' rows all the same.
    pub(super) async fn select_revised(
        &self,
        chains: &BTreeMap<Oid, Vec<LayerCatalog>>,
    ) -> Result<Option<SelectedDatabase>, Fault> {
        let restore = self.restore;
        let Target::Tables(names) = &restore.target else {
            return Ok(None);
        };
        let has_tables = |layers: &&Vec<LayerCatalog>| {
            let name = layers.last().map(|layer| &layer.catalog.facts.name);
            names.iter().all(|table| Some(&table.database) == name)
        };
        let Some(layers) = chains.values().find(has_tables) else {
            return Ok(None);
        };
        let Some(base) = layers.last().map(|layer| &layer.catalog) else {
            return Ok(None);
        };
        let database = base.relation_id(Oid(0));
        let both = self
            .log
            .last_segment(database)
            .zip(self.log.point_segment(database));
        let Some((last, of_point)) = both else {
            return Ok(None);
        };
        if self.is_upper_bound() || !self.precedes(base) || last.timeline != base.timeline {
            return Ok(None);
        }
        let finding = RevisedDefinitions::find(self.chain(), base, self.as_of, last.max(of_point));
        let Some(definitions) = finding.await? else {
            return Ok(None);
        };
        let segments = self
            .log
            .segments(database, base.timeline, base.end.0)
            .await?;
        if segments.last().is_none_or(|reached| reached.end < last.end) {
            return Ok(None);
        }

        // The usual selection explains why a table cannot be chosen.
        let later = [(base.database, vec![definitions.layer.clone()])].into();
        let Ok(Ok([(_, name, into)])) = choose(restore, &later).map(<[_; 1]>::try_from) else {
            return Ok(None);
        };
        let mut selected = SelectedDatabase::new(0, layers.clone(), name, into);
        let Ok(into) = choose_again(restore, &selected, &definitions.layer) else {
            return Ok(None);
        };
        selected.without =
            SkippedObjects::find(restore, &definitions.layer, &into, self.layer_reader).await?;
        selected.into = into;
        let tables = selected.chosen().unwrap_or_default();
        if !definitions.is_steady && !self.have_own_definitions(&selected, &definitions).await? {
            return Ok(None);
        }
        let selection = LogSelection {
            as_of: self.as_of,
            segments,
            state: SegmentState::read(self.log, database, last).await?,
        };
        restore.steps.begin("reading the collected log", 0, 0);
        let reads_rows = restore.options.reads_rows();
        let adding = selected.state.add_revised_log(
            self.chain(),
            &selection,
            definitions,
            &tables,
            reads_rows,
        );
        let is_exact = Box::pin(adding).await?;
        restore.steps.clear();
        Ok(is_exact.then_some(selected))
    }

    /// Whether the point has the chosen tables as they were at the moment, although other DDL lies in between.
    async fn have_own_definitions(
        &self,
        selected: &SelectedDatabase,
        definitions: &RevisedDefinitions,
    ) -> Result<bool, Fault> {
        let tables = selected.chosen().unwrap_or_default();
        let base = selected.newest()?;
        let Some(marks) = base.catalog.definitions.as_ref().map(|own| &own.objects) else {
            return Ok(false);
        };
        if !definitions.have_settled(&tables, self.as_of) {
            return Ok(false);
        }
        let then = self.list_needed_entries(base, &tables).await?;
        let now = self
            .list_needed_entries(&definitions.layer, &tables)
            .await?;
        let dropped = list_dropped_columns(base, &definitions.layer, &tables);
        // Nothing says when a part of a table, such as an index, was dropped, unless it went with a column.
        let is_kept = |old: &Entry| {
            now.iter().any(|new| {
                identify(new) == identify(old) || new.display_name() == old.display_name()
            }) || dropped
                .iter()
                .any(|column| has_name(&old.definition, column))
        };
        let is_settled = |object: &ObjectKey| {
            tables
                .iter()
                .any(|table| *object == ObjectKey::new(PG_CLASS, *table))
                || match (marks.get(object), definitions.find_mark(object)) {
                    (Some(then), Some(now)) => now.is_same(*then),
                    (then, now) => then.is_none() && now.is_none(),
                }
        };
        Ok(then.iter().all(is_kept) && now.iter().all(|entry| is_settled(&identify(entry))))
    }

    /// Lists the objects that a restore of some tables from a layer would create.
    async fn list_needed_entries(
        &self,
        layer: &LayerCatalog,
        tables: &BTreeSet<Oid>,
    ) -> Result<Vec<Entry>, Fault> {
        let archive = Archive::parse(
            &self
                .layer_reader
                .blob(layer.layer, &layer.catalog.schema)
                .await?,
        )?;
        let mut present = tables.clone();
        present.retain(|table| layer.relation(*table).is_some());
        Ok(restored(&archive, Some(&present))
            .into_iter()
            .cloned()
            .collect())
    }
}

fn identify(entry: &Entry) -> ObjectKey {
    ObjectKey::new(entry.catalog, entry.oid)
}

/// Lists the names of the columns that some tables have lost between two states.
fn list_dropped_columns<'a>(
    then: &'a LayerCatalog,
    now: &LayerCatalog,
    tables: &BTreeSet<Oid>,
) -> Vec<&'a str> {
    let mut names = Vec::new();
    for (old, new) in tables
        .iter()
        .filter_map(|table| then.relation(*table).zip(now.relation(*table)))
    {
        let columns = old.layout.columns.iter();
        let dropped = columns.filter(|column| new.layout.column(column.attnum).is_none());
        names.extend(dropped.map(|column| column.name.as_str()));
    }
    names
}
