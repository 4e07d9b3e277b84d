//! What a source reports of a standby.

use async_trait::async_trait;
use holdfast_types::{Fault, JobId, Timestamp};

use crate::{LayerReader, LoggedRestore};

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

/// The promotion of a cutover. Dropping it before its end leaves the standby as it was.
#[async_trait]
pub trait CutoverPromotion: Send {
    /// Waits for the cutover's next order, and carries it out as far as the state of `restore` allows.
    /// After an error, the promotion must be dropped.
    async fn follow_orders(
        &mut self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<CutoverTurn, Fault>;
}

/// What the promotion of a cutover needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CutoverTurn {
    /// Another call, with the newest state.
    NeedsState,
    /// The standby is open, or an earlier attempt has opened it. An ordinary promotion does what is left.
    Opened,
}
