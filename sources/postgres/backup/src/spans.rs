//! Splits relations into spans.

use bytes::Bytes;
use holdfast_postgres_layer::catalog::{RelationStamp, relation_id, table_name, to_json};
use holdfast_postgres_log::pages::{self, PageRange};
use holdfast_postgres_schema::system_catalog::RelationFacts;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::session::{ServerInfo, Session};
use holdfast_source::{LoggedBackup, LoggedRelation, PLANNED_BYTES};
use holdfast_types::{ByteCount, Fault, KeyRange, Position, Relation};
use std::collections::BTreeSet;

use crate::PostgresMember;
use crate::plan::{ReadPurpose, RelationPlan};
use crate::preflight::RelationReport;

/// The largest span in bytes, apart from a table that is read by sequential scans.
const MAX_SPAN_BYTES: u64 = 1 << 30;

/// The smallest span in bytes. Each span costs a lease and a session.
const MIN_SPAN_BYTES: u64 = 16 << 20;

/// The target number of spans for a small database, so that no stream idles for long while the last
/// ones are read.
const MIN_SPANS_PER_DATABASE: u64 = 32;

/// Selects the number of pages above which a sequential scan gets a ring of buffers.
const RING_THRESHOLD: &str =
    "SELECT setting::pg_catalog.int8 / 4 FROM pg_catalog.pg_settings WHERE name = 'shared_buffers'";

/// The server reads TOAST data without a ring of buffers. So a ring does not help a table whose
/// TOAST data exceeds its heap by more than this factor.
const MAX_TOAST_PER_HEAP: u64 = 4;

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
    let mut small = 0;
    for relation in &published {
        together += relation.heap_bytes;
        let is_small = relation.total_bytes <= small_relation
            && together <= MAX_SMALL_RELATIONS_BYTES
            && small_relation > 0;
        if !is_small {
            break;
        }
        small += 1;
    }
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
    let mut kept = BTreeSet::new();
    for (_, oid, bytes) in largest.into_iter().rev() {
        planned += bytes;
        if planned > PLANNED_BYTES {
            break;
        }
        kept.insert(oid);
    }
    cuts.retain(|(size, _)| kept.contains(&size.layout.oid));
}

/// Returns the size of a span, for relations with this total size.
fn choose_span_bytes(bytes: u64) -> u64 {
    (bytes / MIN_SPANS_PER_DATABASE).clamp(MIN_SPAN_BYTES, MAX_SPAN_BYTES)
}

/// Splits the tables of one database into spans.
pub(crate) struct SpanCutter<'a> {
    server: &'a ServerInfo,
    database: Oid,
    start: WalPosition,
    span_bytes: u64,
    /// The heap size above which a table is read so that the server keeps its cache, if any is.
    ring_bytes: Option<u64>,
}

impl<'a> SpanCutter<'a> {
    /// Prepares to split `bytes` of tables, whose ranges the log corrects from `start` on.
    pub(crate) async fn new(
        member: &PostgresMember,
        backup: &LoggedBackup,
        session: &'a Session,
        database: Oid,
        start: WalPosition,
        bytes: u64,
    ) -> Result<Self, Fault> {
        let server = session.info();
        let is_primary_read = !member.has_replica() && !server.in_recovery;
        let mut ring_bytes = None;
        if is_primary_read && !backup.options.split_tables {
            let pages: i64 = session.query_one(RING_THRESHOLD, &[]).await?.get(0);
            ring_bytes = Some(pages.cast_unsigned() * server.page_bytes);
        }
        Ok(Self {
            server,
            database,
            start,
            span_bytes: choose_span_bytes(bytes),
            ring_bytes,
        })
    }

    /// Splits a table. It gets no span if the log lacks its changes.
    pub(crate) fn cut(
        &self,
        table: &RelationSize,
        standing: RelationStamp,
        purpose: ReadPurpose,
    ) -> Result<LoggedRelation, Fault> {
        let heap = table.heap_bytes;
        let keeps_cache = self.ring_bytes.is_some_and(|least| heap > least)
            && table.total_bytes.saturating_sub(heap) <= heap * MAX_TOAST_PER_HEAP;
        let mut spans = Vec::new();
        if standing.is_in_log() {
            let count = if keeps_cache {
                1
            } else {
                table.total_bytes.div_ceil(self.span_bytes)
            };
            spans = split_evenly(heap / self.server.page_bytes, count);
        }
        let weight = ByteCount(table.total_bytes / spans.len().max(1) as u64);
        let parts = pages::plan(heap, table.total_bytes, self.server.page_bytes);
        let plan = RelationPlan {
            layout: table.layout.clone(),
            standing,
            part_pages: parts.get(1).map_or(0, |second| second.start),
            last_page: parts.last().map_or(0, |last| last.start),
            purpose,
            keeps_cache,
        };
        Ok(LoggedRelation {
            relation: Relation {
                id: relation_id(self.database, plan.layout.oid),
                name: table_name(&self.server.database, &plan.layout),
                created_at: Position::Lsn(holdfast_types::Lsn::at(self.start.0)),
                dropped_at: None,
                definition: to_json(&plan)?.to_vec(),
            },
            spans: spans.into_iter().map(|span| (span, weight)).collect(),
            settles: false,
        })
    }
}

/// Splits pages into up to `count` spans, from the open start to the open end.
fn split_evenly(pages: u64, count: u64) -> Vec<KeyRange> {
    let count = count.min(pages).max(1);
    let bound = |number: u64| {
        if number == 0 || number == count {
            return Bytes::new();
        }
        page_bound(u32::try_from(pages * number / count).unwrap_or(u32::MAX))
    };
    let spans = (0..count).map(|number| KeyRange {
        start: bound(number),
        end: bound(number + 1),
    });
    spans.collect()
}

/// Decodes the bounds of a span.
pub(crate) fn parse_span(span: &KeyRange) -> Result<PageRange, Fault> {
    let parse = |bound: &[u8]| match bound.try_into() {
        Ok(page) => Ok(Some(u32::from_be_bytes(page))),
        Err(_) if bound.is_empty() => Ok(None),
        Err(_) => Err(Fault::invalid("the bound of a span is not a page number")),
    };
    Ok(PageRange {
        start: parse(&span.start)?.unwrap_or(0),
        end: parse(&span.end)?,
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
        for (gib, mib) in [(0, 16), (1, 32), (32, 1024), (1 << 20, 1024)] {
            assert_eq!(choose_span_bytes(gib << 30), mib << 20, "{gib} GiB");
        }
    }

    proptest::proptest! {
        #[test]
        fn spans_tile_their_table(pages in 0_u64..200, count in 0_u64..300) {
            let mut next = Some(0);
            for span in split_evenly(pages, count) {
                let range = parse_span(&span).expect("pages");
                assert_eq!(Some(range.start), next);
                assert!(range.end.is_none_or(|end| end > range.start));
                next = range.end;
            }
            assert_eq!(next, None);
        }
    }
}
