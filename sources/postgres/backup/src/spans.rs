//! Splits relations into spans, and spans into parts.

use bytes::Bytes;
use holdfast_postgres_layer::catalog::{relation_id, table_name, to_json};
use holdfast_postgres_log::pages;
use holdfast_postgres_schema::system_catalog::{Database, RelationFacts};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_source::{LoggedRelation, PLANNED_BYTES};
use holdfast_types::{ByteCount, Fault, KeyRange, Position, Relation};
use std::collections::BTreeSet;

use crate::plan::RelationPlan;
use crate::preflight::RelationReport;
use crate::stamps::DatabaseStamps;

/// The maximum number of parts per span, which is about 1 GiB of heap.
const MAX_PARTS_PER_SPAN: usize = 16;

/// The minimum number of parts per span. Each span costs a lease and a session.
const MIN_PARTS_PER_SPAN: usize = 2;

/// The target number of spans for a small database, so that no stream idles for long while the last
/// ones are read.
const MIN_SPANS_PER_DATABASE: usize = 16;

/// The maximum total heap size of the published relations that are copied in full at the end, in
/// bytes. It keeps the final snapshot short.
const MAX_SMALL_RELATIONS_BYTES: u64 = 512 << 20;

/// The properties of a relation that determine how it is read.
#[derive(Debug, Clone)]
pub(crate) struct RelationSize {
    pub(crate) layout: Layout,
    pub(crate) heap_bytes: u64,
    /// The size of the heap and the TOAST data, in bytes.
    pub(crate) total_bytes: u64,
}

impl From<RelationFacts> for RelationSize {
    fn from(facts: RelationFacts) -> Self {
        Self {
            layout: facts.layout,
            heap_bytes: facts.heap_bytes,
            total_bytes: facts.total_bytes,
        }
    }
}

impl From<&RelationReport> for RelationSize {
    fn from(report: &RelationReport) -> Self {
        Self {
            layout: report.layout.clone(),
            heap_bytes: report.heap_bytes,
            total_bytes: report.bytes,
        }
    }
}

/// Returns the relations to split into spans: the published ones that are not small, or that exceed
/// the total for small relations.
pub(crate) fn with_spans(relations: &[RelationSize], small_relation: u64) -> BTreeSet<Oid> {
    let published = relations
        .iter()
        .filter(|relation| relation.layout.is_tracked());
    let mut published: Vec<&RelationSize> = published.collect();
    published.sort_by_key(|relation| (relation.total_bytes, relation.layout.oid));
    let mut together = 0;
    let is_small = |relation: &&RelationSize| {
        together += relation.heap_bytes;
        relation.total_bytes <= small_relation
            && together <= MAX_SMALL_RELATIONS_BYTES
            && small_relation > 0
    };
    let small = published.iter().copied().take_while(is_small).count();
    let cut = published.into_iter().skip(small);
    cut.map(|relation| relation.layout.oid).collect()
}

/// Keeps the largest split relations that fit in the plan, of which `taken` bytes are already used.
/// The others are copied in full at the end, like small ones.
pub(crate) fn keep_largest(cuts: &mut Vec<(&RelationSize, LoggedRelation)>, taken: usize) {
    let sizes = cuts.iter();
    let sizes = sizes.map(|(size, cut)| (size.total_bytes, size.layout.oid, cut.planned_bytes()));
    let mut largest: Vec<(u64, Oid, usize)> = sizes.collect();
    largest.sort_unstable();
    let mut planned = taken;
    let fits = |(.., bytes): &&(u64, Oid, usize)| {
        planned += bytes;
        planned <= PLANNED_BYTES
    };
    let kept = largest.iter().rev().take_while(fits);
    let kept: BTreeSet<Oid> = kept.map(|(_, oid, _)| *oid).collect();
    cuts.retain(|(size, _)| kept.contains(&size.layout.oid));
}

/// Returns the number of parts per span, for relations with this total size.
pub(crate) fn parts_per_span(bytes: u64) -> usize {
    let parts = usize::try_from(bytes / pages::PART_BYTES).unwrap_or(usize::MAX);
    (parts / MIN_SPANS_PER_DATABASE).clamp(MIN_PARTS_PER_SPAN, MAX_PARTS_PER_SPAN)
}

/// Splits a keyed relation into spans of `per_span` parts.
pub(crate) fn cut(
    database: &Database,
    facts: &RelationSize,
    stamps: &DatabaseStamps,
    (page_bytes, per_span): (u64, usize),
    start: WalPosition,
) -> Result<LoggedRelation, Fault> {
    let layout = facts.layout.clone();
    let seen = stamps.relations.get(&layout.oid);
    // If the relation's stamp at the slot's start is unknown, it is copied in full at the end.
    let standing = seen
        .filter(|seen| !seen.is_recent)
        .map(|seen| seen.standing.clone())
        .unwrap_or_default();
    let parts = if standing.is_in_log() {
        pages::plan(facts.heap_bytes, facts.total_bytes, page_bytes)
    } else {
        Vec::new()
    };
    let bounds: Vec<u32> = parts.iter().map(|part| part.start).collect();
    let weight = facts.total_bytes / bounds.len().max(1) as u64;
    let mut spans = Vec::new();
    for (number, chunk) in bounds.chunks(per_span).enumerate() {
        let bound = |index: usize| bounds.get(index).map(|page| page_bound(*page));
        let range = KeyRange {
            start: match number {
                0 => Bytes::new(),
                _ => bound(number * per_span).unwrap_or_default(),
            },
            end: bound((number + 1) * per_span).unwrap_or_default(),
        };
        spans.push((range, ByteCount(weight * chunk.len() as u64)));
    }
    let plan = RelationPlan {
        standing,
        part_pages: match bounds.as_slice() {
            [first, second, ..] => second - first,
            _ => 0,
        },
        last_page: bounds.last().copied().unwrap_or_default(),
        layout,
    };
    Ok(LoggedRelation {
        relation: Relation {
            id: relation_id(database.oid, plan.layout.oid),
            name: table_name(&database.name, &plan.layout),
            created_at: Position::Lsn(holdfast_types::Lsn::at(start.0)),
            dropped_at: None,
            definition: to_json(&plan)?.to_vec(),
        },
        spans,
        settles: false,
    })
}

/// Encodes a page number as a span bound.
pub(crate) fn page_bound(page: u32) -> Bytes {
    Bytes::copy_from_slice(&page.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_server::layout::{FileNode, Handling, WholeReason};

    fn relation(oid: u32, heap_bytes: u64) -> RelationSize {
        RelationSize {
            layout: Layout {
                oid: Oid(oid),
                schema: String::new(),
                name: String::new(),
                file_node: FileNode(oid),
                columns: Vec::new(),
                key: vec![0],
                generated: Vec::new(),
                filter: None,
                handling: match oid {
                    9 => Handling::Whole(WholeReason::NoKey),
                    _ => Handling::Keyed,
                },
            },
            heap_bytes,
            total_bytes: heap_bytes,
        }
    }

    #[test]
    fn the_largest_relations_are_planned_as_far_as_there_is_room() {
        let sizes = [(1, 5), (2, 9), (3, 7), (4, 1)].map(|(oid, bytes)| relation(oid, bytes));
        let planned = |taken: usize| -> Vec<u32> {
            let cuts = sizes.iter().map(|size| {
                let relation = Relation {
                    id: relation_id(Oid(1), size.layout.oid),
                    name: table_name("shop", &size.layout),
                    created_at: Position::Lsn(holdfast_types::Lsn::ZERO),
                    dropped_at: None,
                    definition: vec![0; PLANNED_BYTES / 3],
                };
                let cut = LoggedRelation {
                    relation,
                    spans: Vec::new(),
                    settles: false,
                };
                (size, cut)
            });
            let mut cuts: Vec<_> = cuts.collect();
            keep_largest(&mut cuts, taken);
            cuts.iter().map(|(size, _)| size.layout.oid.0).collect()
        };
        assert_eq!(planned(0), [2, 3]);
        assert_eq!(planned(PLANNED_BYTES / 2), [2]);
        assert!(planned(PLANNED_BYTES).is_empty());
    }

    #[test]
    fn small_relations_have_no_spans_unless_they_are_too_many() {
        let mib = 1 << 20;
        let few = [
            relation(1, 5),
            relation(2, mib),
            relation(3, mib + 1),
            relation(9, 9 * mib),
        ];
        assert_eq!(with_spans(&few, mib), BTreeSet::from([Oid(3)]));
        let all = BTreeSet::from([Oid(1), Oid(2), Oid(3)]);
        assert_eq!(with_spans(&few, 0), all);
        let many: Vec<_> = (100..700).map(|oid| relation(oid, mib)).collect();
        assert_eq!(with_spans(&many, mib).len(), 600 - 512);
    }

    #[test]
    fn small_databases_have_spans_for_every_stream_and_large_ones_few() {
        for (gib, parts) in [(0, 2), (1, 2), (4, 4), (16, 16), (1 << 20, 16)] {
            assert_eq!(parts_per_span(gib << 30), parts, "{gib} GiB");
        }
    }
}
