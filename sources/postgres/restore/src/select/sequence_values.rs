//! Finds the values of a database's sequences at a restore point.

use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_schema::sequences::{SequenceMode, SequenceValue};
use holdfast_postgres_state::instant::before;
use holdfast_postgres_state::logged_state::LogEnd;
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::{LayerCatalog, SelectedDatabase};

/// Returns the values that were read at the restore point, or else first after it.
pub async fn sequence_values(
    database: &SelectedDatabase,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<SequenceValue>, Fault> {
    let newest = database.newest()?;
    let mut values = match database.state.point() {
        Some(point) => point.contents.sequences.clone(),
        None => read_values(newest, layer_reader).await?,
    };
    let Some(upto) = database.state.upto else {
        return Ok(values);
    };
    for value in &mut values {
        value.mode = SequenceMode::PastCollision;
    }
    if let Some(log) = &database.state.log {
        // A follower leaves out the sequences that were set back.
        if let LogEnd::Segment(state) = &log.end {
            state.update(&mut values);
        }
        return Ok(values);
    }
    // The values are from the layer's end. A later truncation may have restarted them.
    let later = newest
        .catalog
        .truncations
        .iter()
        .filter(|(_, at)| at.commit >= upto);
    let truncated: BTreeSet<(&String, &String)> = later
        .filter_map(|(oid, _)| newest.relation(*oid))
        .map(|entry| (&entry.layout.schema, &entry.layout.name))
        .collect();
    let earlier = read_values(before(&database.state.layers)?, layer_reader).await?;
    let earlier: BTreeMap<_, _> = earlier
        .iter()
        .map(|sequence| (sequence.oid, sequence))
        .collect();
    for value in &mut values {
        let owner = value.owned_by.as_ref();
        if owner.is_some_and(|(schema, table, _)| truncated.contains(&(schema, table))) {
            value.mode = SequenceMode::AtLeastColumn;
        }
        if let Some(earlier) = earlier.get(&value.oid) {
            value.allow_for_restart(earlier);
        }
    }
    Ok(values)
}

async fn read_values(
    layer: &LayerCatalog,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<SequenceValue>, Fault> {
    from_json(
        &layer_reader
            .blob(layer.layer, &layer.catalog.sequences)
            .await?,
    )
}
