//! Selects tables at a commit between their DDL and the next layer.

use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::logged_state::LogSelection;
use holdfast_postgres_state::revised_state::RevisedDefinitions;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_types::{Fault, Target};
use std::collections::BTreeMap;

use super::SelectedDatabase;
use super::choice::{choose, choose_again};
use super::log::LogRestore;
use super::skipped_objects::SkippedObjects;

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
        let selection = LogSelection {
            as_of: self.as_of,
            segments,
            state: SegmentState::read(self.log, database, last).await?,
        };
        restore.steps.begin("reading the collected log", 0, 0);
        let reads_rows = restore.options.reads_rows();
        let adding = (selected.state).add_revised_log(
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
}
