//! What a source reports of a standby.

use holdfast_types::{JobId, Timestamp};

/// The outcome of an attempt to move a standby on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StandbyStep {
    /// The job still keeps it.
    Kept(StandbyState),
    /// This newer job keeps it.
    TakenOver(JobId),
    /// It is no standby any more.
    Promoted,
    /// Its database is gone.
    Dropped,
}

/// How current a standby is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbyState {
    /// The time at which the source had its rows.
    pub as_of: Timestamp,
    /// The last such time at which some of its tables were compared.
    pub compared_at: Timestamp,
    /// Whether it cannot move on, because its definitions cannot be changed in place.
    pub is_outdated: bool,
    /// What would make a promotion fail, or lack rows.
    pub blocker: Option<String>,
    /// Whether a cutover waits for its next step.
    pub is_awaited: bool,
}
