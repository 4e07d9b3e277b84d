//! Judges a repair by the difference between the database and its twin.

use std::fmt;

use super::database::{Content, find_surplus};
use super::repair::Repair;

/// The number of differing lines that a report shows from each side.
const SAMPLES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RepairOutcome {
    /// The database equals its twin.
    Exact,
    /// It differs, and the user has accepted shortfalls.
    Partial,
    /// It differs, and the repair has failed.
    Refused,
    /// It differs, although nothing has stopped the repair.
    Wrong,
}

impl fmt::Display for RepairOutcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Exact => "exact",
            Self::Partial => "partial",
            Self::Refused => "refused",
            Self::Wrong => "WRONG",
        })
    }
}

pub(super) fn judge_repair(repair: &Repair, live: &Content, twin: &Content) -> RepairOutcome {
    match repair.code {
        _ if live == twin => RepairOutcome::Exact,
        0 if repair.has_accepted => RepairOutcome::Partial,
        0 => RepairOutcome::Wrong,
        _ => RepairOutcome::Refused,
    }
}

/// Prints what the user saw, and some of the differences.
pub(super) fn print_evidence(repair: &Repair, live: &Content, twin: &Content) {
    for line in repair.transcript.lines() {
        println!("    {line}");
    }
    for (side, content, other) in [("database", live, twin), ("twin", twin, live)] {
        let surplus = find_surplus(content, other);
        println!("    lines that only the {side} has: {}", surplus.len());
        for line in surplus.iter().take(SAMPLES) {
            println!("        {line:.300}");
        }
    }
}
