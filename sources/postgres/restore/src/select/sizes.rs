//! The sizes of a selected database's rows, in bytes. No rows are read for them.

use holdfast_postgres_layer::point::PG_LARGEOBJECT;
use holdfast_postgres_server::layout::Oid;
use holdfast_source::LayerReader;
use holdfast_types::Fault;

use super::{Base, BaseObject, SelectedDatabase, SelectedRelation};

impl SelectedDatabase {
    /// Returns the size of a relation's last full copy.
    pub(crate) async fn measure_base(
        &self,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<u64, Fault> {
        let oid = relation.layout.oid;
        Ok(match &relation.base {
            Base::Nothing | Base::Before => 0,
            Base::Spans(place) => {
                let layer = &self.state.layers[*place];
                let id = layer.catalog.relation_id(oid);
                layer_reader.span_bytes(layer.layer, id).await?.0
            }
            Base::Named(place, _) | Base::Shared(place, _) => {
                let layer = &self.state.layers[*place];
                match (
                    layer.relation(oid).and_then(|entry| entry.sum),
                    &relation.base,
                ) {
                    (Some(sum), _) => sum.bytes.0,
                    (None, Base::Named(_, names)) => {
                        measure_objects(layer.layer, names, layer_reader)
                            .await?
                            .iter()
                            .sum()
                    }
                    (None, _) => 0,
                }
            }
        })
    }

    /// Returns the size of each object of that copy.
    pub(super) async fn measure_base_objects(
        &self,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<Vec<u64>, Fault> {
        let (layer, objects) = self.state.base_objects(relation, layer_reader).await?;
        let mut names = Vec::new();
        for object in objects {
            match object {
                BaseObject::Own(name) => names.push(name),
                BaseObject::Shared(_) => {
                    return Ok(vec![self.measure_base(relation, layer_reader).await?]);
                }
            }
        }
        measure_objects(layer, &names, layer_reader).await
    }

    /// Returns the size of the rows that were written since that copy. A row counts once for each layer.
    pub(super) fn measure_changes(&self, relation: &SelectedRelation) -> u64 {
        let oid = relation.layout.oid;
        let logged: u64 = relation
            .changes
            .iter()
            .filter_map(|place| self.state.layers.get(*place)?.relation(oid)?.changes)
            .map(|changes| changes.bytes)
            .sum();
        logged + self.measure_scanned_rows(oid)
    }

    /// Returns an upper bound for the size of the large objects.
    pub(super) async fn measure_large_objects(
        &self,
        layer_reader: &dyn LayerReader,
    ) -> Result<u64, Fault> {
        if self.state.point().is_some() {
            return Ok(self.measure_scanned_rows(PG_LARGEOBJECT));
        }
        let mut bytes = 0;
        for layer in self.state.layers.iter().rev() {
            let parts = &layer.catalog.large_objects;
            let sizes = measure_objects(layer.layer, &parts.chunks, layer_reader).await?;
            bytes += sizes.iter().sum::<u64>();
            if parts.changed.is_none() {
                break;
            }
        }
        Ok(bytes)
    }

    fn measure_scanned_rows(&self, oid: Oid) -> u64 {
        let table = self
            .state
            .point()
            .and_then(|point| point.contents.tables.get(&oid));
        table.map_or(0, |table| {
            table.copies.iter().map(|copy| copy.bytes()).sum()
        })
    }
}

async fn measure_objects(
    layer: usize,
    names: &[String],
    layer_reader: &dyn LayerReader,
) -> Result<Vec<u64>, Fault> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let sizes = layer_reader.object_sizes(layer, names).await?;
    Ok(sizes.iter().map(|size| size.0).collect())
}
