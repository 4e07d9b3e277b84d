//! The plans that [`begin`](crate::begin) stores in relation definitions, so that later steps can
//! run on any worker.

use holdfast_postgres_layer::catalog::{
    PublicationMark, RelationStamp, from_json, split_relation_id,
};
use holdfast_postgres_log::hold::HoldNames;
use holdfast_postgres_log::pages::PageRange;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_types::{Exclusions, Fault, Relation};
use serde::{Deserialize, Serialize};

/// The plan for a database, stored as the definition of its settling relation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DatabasePlan {
    /// The database's OID.
    pub(crate) database: Oid,
    /// The database's name.
    pub(crate) name: String,
    /// The PostgreSQL cluster's system identifier.
    pub(crate) system_id: u64,
    /// The cluster's timeline.
    pub(crate) timeline: u32,
    /// The source of changes. `None` in snapshot mode, or if no changes are needed.
    pub(crate) log: Option<LogPlan>,
    /// The chain's exclusions.
    #[serde(default)]
    pub(crate) exclude: Exclusions,
    /// Whether the end is at an exact position, although no changes are read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_exact: bool,
    /// The named relations that have no plan of their own. They stay covered if they are renamed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) covered: Vec<Oid>,
    /// Why the database cannot be backed up. Settling then only records that in the layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unreadable: Option<String>,
}

/// The source of a database's changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogPlan {
    /// The names of the slot and the publication.
    pub(crate) names: HoldNames,
    /// The publication's identity at the start, if the slot is for `pgoutput`.
    pub(crate) publication: Option<PublicationMark>,
    /// The inclusive start of the window.
    pub(crate) start: WalPosition,
    /// Whether `start` is the end of the database's parent layer.
    pub(crate) continues: bool,
    /// Set if the server was promoted after the parent layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fork: Option<crate::failover::Fork>,
    /// Whether it continues a layer, and the backup has no other database of its server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) continues_alone: bool,
}

impl LogPlan {
    pub(crate) fn plugin(&self) -> Plugin {
        Plugin::of_publication(self.publication)
    }
}

/// The plan for a relation, stored as its definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RelationPlan {
    /// The layout when the hold was placed.
    pub(crate) layout: Layout,
    /// The stamp when the hold was placed.
    pub(crate) standing: RelationStamp,
    /// Pages per part.
    pub(crate) part_pages: u32,
    /// The first page of the last part, which is open-ended.
    pub(crate) last_page: u32,
}

impl RelationPlan {
    /// Returns the parts from page `start` to page `end`, where a span ends.
    pub(crate) fn parts(&self, start: u32, end: Option<u32>) -> Vec<PageRange> {
        let mut parts = Vec::new();
        let mut page = start;
        loop {
            let next = if page < self.last_page {
                page.saturating_add(self.part_pages.max(1))
            } else {
                u32::MAX
            };
            let next = (next != u32::MAX).then_some(next);
            let cut = match (next, end) {
                (Some(next), Some(end)) => Some(next.min(end)),
                (next, end) => next.or(end),
            };
            parts.push(PageRange {
                start: page,
                end: cut,
            });
            match cut {
                Some(cut) if end.is_none_or(|end| cut < end) => page = cut,
                Some(_) | None => return parts,
            }
        }
    }
}

/// Reads the definition of a settling relation.
pub(crate) fn database_plan(relation: &Relation) -> Result<DatabasePlan, Fault> {
    let plan: DatabasePlan = from_json(&relation.definition)?;
    match split_relation_id(relation.id) {
        (database, Oid(0)) if database == plan.database => Ok(plan),
        _ => Err(another(relation)),
    }
}

/// Reads the definition of a relation.
pub(crate) fn relation_plan(relation: &Relation) -> Result<RelationPlan, Fault> {
    let plan: RelationPlan = from_json(&relation.definition)?;
    match split_relation_id(relation.id) {
        (_, oid) if oid == plan.layout.oid => Ok(plan),
        _ => Err(another(relation)),
    }
}

fn another(relation: &Relation) -> Fault {
    Fault::invalid(format!(
        "the definition of {} belongs to another relation",
        relation.name
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_server::layout::{FileNode, Handling};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn parts_tile_a_span(step in 1_u32..50, parts in 0_u32..20, from in 0_u32..20, length in 1_u32..20) {
            let plan = RelationPlan {
                layout: Layout {
                    oid: Oid(1),
                    schema: String::new(),
                    name: String::new(),
                    file_node: FileNode(1),
                    columns: Vec::new(),
                    key: Vec::new(),
                    generated: Vec::new(),
                    filter: None,
                    handling: Handling::Keyed,
                },
                standing: RelationStamp::default(),
                part_pages: step,
                last_page: parts * step,
            };
            let from = from.min(parts);
            let end = Some((from + length) * step).filter(|end| *end <= parts * step);
            let ranges = plan.parts(from * step, end);
            prop_assert_eq!(ranges.first().map(|range| range.start), Some(from * step));
            prop_assert_eq!(ranges.last().map(|range| range.end), Some(end));
            for pair in ranges.windows(2) {
                prop_assert_eq!(pair[0].end, Some(pair[1].start));
                prop_assert_eq!(pair[1].start - pair[0].start, step);
            }
        }
    }
}
