//! Finds the tables that a pattern may have matched at a point inside a layer, and that the restore lacks.
//!
//! Patterns are matched against the layer's end. A table that was dropped, or moved to another schema, in
//! the layer is not there, and nothing records whether that was before or after the point.

use holdfast_format::{Chain, Manifest, RestorePlan};
use holdfast_types::{AsOf, Fault, Position, Shortfall, TableName, Target};
use std::collections::BTreeSet;

use super::request::RestoreRequest;

/// Describes each such table. `newest` is the last layer of the plan.
pub(super) fn find_departed_tables(
    parsed: &RestoreRequest,
    chain: &Chain,
    plan: &RestorePlan,
    newest: &Manifest,
) -> Result<Vec<Shortfall>, Fault> {
    let Target::Tables(names) = &parsed.target else {
        return Ok(Vec::new());
    };
    let previous = plan.layers.iter().rev().nth(1).and_then(|(path, _)| {
        let mut layers = chain.all_layers();
        layers.find(|layer| layer.manifest.path == *path)
    });
    let Some(previous) = previous else {
        return Ok(Vec::new());
    };
    if !is_inside(plan.at, newest) {
        return Ok(Vec::new());
    }
    let exclude = parsed.options.exclude.read()?;
    let restored: BTreeSet<&TableName> = plan
        .members
        .iter()
        .flat_map(|member| &member.relations)
        .map(|held| &held.relation.name)
        .collect();
    let is_matched = |table: &TableName| {
        let mut patterns = names.iter().filter(|name| name.is_pattern());
        patterns.any(|pattern| pattern.covers(table)) && !exclude.covers(table)
    };
    let departed = previous
        .manifest
        .members
        .iter()
        .flat_map(|member| &member.relations)
        .map(|held| &held.relation)
        .filter(|relation| relation.dropped_at.is_none() && !relation.name.is_database())
        .filter(|relation| is_matched(&relation.name) && !restored.contains(&relation.name));
    let remedy = format!(
        "exclude the table, or restore the end of the previous backup: as_of {}",
        previous.manifest.ended_by().wall
    );
    let shortfalls = departed.map(|relation| {
        let what = format!(
            "the restore as of {} lacks {}: it was dropped, renamed or left out between two backups, which do not record its state at that time",
            AsOf::from(plan.at),
            relation.name.to_string().escape_debug()
        );
        Shortfall::new("objects", what, &remedy)
    });
    Ok(shortfalls.collect())
}

/// Whether a point lies before the end of a layer that only knows its tables at that end.
fn is_inside(at: Position, layer: &Manifest) -> bool {
    let is_before_end = match at {
        Position::Hlc(instant) => instant < layer.end,
        _ => layer.members.iter().any(|member| at < member.window.upto),
    };
    layer.kind.is_logged() && is_before_end
}
