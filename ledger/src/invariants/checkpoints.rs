//! Checks J2, and the parts of J4 and J5 that are visible in one state.

use holdfast_types::{Phase, SealedBytes};

use super::{InvariantId, Violations};
use crate::job::Job;
use crate::tasks::{Segment, SlotRef};

pub(super) fn check(job: &Job, findings: &mut Violations) {
    for segment in &job.tasks.segments {
        check_tiling(job, segment, findings);
        for slot in 0..segment.len() {
            if let Some(SlotRef::Open(active)) = segment.slot(slot) {
                check_chain(job, segment, slot, active, findings);
            }
        }
    }
    let planned = job.phase != Phase::Planning && !job.cannot_succeed() && !job.state.is_terminal();
    findings.expect(
        InvariantId::J2,
        !planned || job.tasks.segments.len() == job.members().len(),
        || format!("job {} has members without a plan", job.id),
    );
}

/// Checks that each relation starts at the open start and that no span is empty. Gaps are
/// impossible, because neighbours share their bounds.
fn check_tiling(job: &Job, segment: &Segment, findings: &mut Violations) {
    let id = job.id;
    let mut weight = 0u64;
    let mut forgotten = false;
    for group in segment.groups() {
        findings.expect(
            InvariantId::J2,
            segment
                .start(group.first)
                .is_none_or(|start| start.is_open_end()),
            || format!("job {id}: relation {} does not start open", group.relation),
        );
    }
    for slot in 0..segment.len() {
        match segment.span_weight(slot) {
            Some(own) => weight = weight.saturating_add(own),
            None => forgotten = true,
        }
        let (Some(start), Some(end)) = (segment.start(slot), segment.end(slot)) else {
            continue;
        };
        findings.expect(InvariantId::J2, start != end || start.is_open_end(), || {
            format!("job {id}: span {slot} is empty")
        });
        let first = slot
            .checked_sub(1)
            .is_none_or(|before| segment.relation(before) != segment.relation(slot));
        findings.expect(InvariantId::J2, first || !start.is_open_end(), || {
            format!("job {id}: span {slot} restarts the key range")
        });
    }
    findings.expect(
        InvariantId::J10,
        forgotten || weight == segment.weight(),
        || format!("job {id}: the spans do not add up to their weight"),
    );
}

/// Checks that the objects of an unfinished span run in order from its start to its frontier.
fn check_chain(
    job: &Job,
    segment: &Segment,
    slot: u32,
    active: &crate::tasks::ActiveSpan,
    findings: &mut Violations,
) {
    let id = job.id;
    let start = segment.start(slot).unwrap_or_default();
    let end = segment.end(slot).unwrap_or_default();
    findings.expect(
        InvariantId::J5,
        active.frontier == start || !active.frontier.is_open_end(),
        || format!("job {id}: span {slot} is unfinished at the open end"),
    );
    findings.expect(
        InvariantId::J4,
        segment
            .span_weight(slot)
            .is_some_and(|weight| active.credited <= weight),
        || format!("job {id}: the progress of span {slot} exceeds its weight"),
    );
    let mut bounds: Vec<(&SealedBytes, &SealedBytes)> = active
        .entries
        .iter()
        .map(|entry| (&entry.from, &entry.to))
        .collect();
    bounds.dedup();
    // Checkpoints without objects leave gaps here. The objects must still be in order, and end at
    // or before the frontier.
    for pair in bounds.windows(2) {
        if let [(_, to), (from, _)] = pair {
            findings.expect(
                InvariantId::J4,
                !to.is_open_end() && **from != start && (to == from || **to != end),
                || format!("job {id}: the objects of span {slot} do not chain"),
            );
        }
    }
}
