//! Predicts from a table's catalog rows what the last step will need of it.

use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_log::carry::can_carry;
use holdfast_postgres_server::layout::Layout;

use crate::plan::ReadPurpose;
use crate::settle::window::PlannedRelation;
use crate::stamps::StampedRelation;

/// Whether the log can correct page ranges of a table from now on.
pub(super) fn can_read_early(layout: &Layout, stamp: &RelationStamp) -> bool {
    layout.is_tracked() && stamp.is_in_log() || layout.is_multiset() && stamp.named.is_some()
}

/// Returns the read that a table needs, or `None` if the log seems to continue it from `then`. A scan
/// needs `recent_from`, the oldest transaction that the parent layer may not have seen.
pub(super) fn predict_read(
    then: Option<&PlannedRelation>,
    layout: &Layout,
    now: &StampedRelation,
    recent_from: Option<u64>,
) -> Option<ReadPurpose> {
    let Some(then) = then else {
        return Some(ReadPurpose::Copy);
    };
    let stamp = &now.standing;
    let has_same_file = then.layout.file_node == layout.file_node;
    if has_same_file && stamp.is_beyond_doubt_since(&then.standing) {
        return None;
    }
    if !has_same_file && now.ends_with_truncation && stamp.has_definition_of(&then.standing) {
        return None;
    }
    let has_older_rows = !then.standing.key.is_empty()
        && stamp.has_types_of(&then.standing)
        && can_carry(&then.layout, then.standing.last_generated, layout);
    match recent_from {
        Some(recent_from) if has_older_rows => Some(ReadPurpose::Scan { recent_from }),
        _ => Some(ReadPurpose::Copy),
    }
}
