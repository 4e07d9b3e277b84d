//! One member's part of a job: its relations, its progress and its end.

use std::sync::Arc;

use holdfast_types::{Hlc, MemberEnd, Relation, RelationId};
use serde::{Deserialize, Serialize};

/// One member's part of a job. A verification has a single one, which belongs to no member.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct MemberState {
    pub(crate) relations: Arc<Vec<Relation>>,
    pub(crate) weight_total: u64,
    pub(crate) weight_done: u64,
    pub(crate) spans_total: u32,
    pub(crate) spans_done: u32,
    /// The member's end, as reported by its settling spans.
    pub(crate) settled: Option<MemberEnd>,
    /// The clock time of the earliest end among its settling spans.
    pub(crate) complete_until: Option<Hlc>,
    /// Whether a settling span reported that no history is retained after its end.
    pub(crate) is_loose: bool,
    /// The member's relations in the layer, in the order in which its settling spans reported them.
    pub(crate) settled_relations: Arc<Vec<Relation>>,
}

impl MemberState {
    /// Looks up a planned relation. Plans are usually sorted by id, but need not be.
    pub(crate) fn relation(&self, id: RelationId) -> Option<&Relation> {
        let place = self.relations.partition_point(|relation| relation.id < id);
        let likely = self.relations.get(place);
        let mut others = self.relations.iter();
        likely
            .filter(|relation| relation.id == id)
            .or_else(|| others.find(|relation| relation.id == id))
    }
}
