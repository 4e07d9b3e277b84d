//! Remembers that the changes of the window are lost for good.
//!
//! A lost hold and a lost snapshot have the same error code, `HistoryGone`. Another attempt helps only
//! after a lost snapshot, so the loss of the hold is recorded at the place where it is noticed.

use holdfast_types::{ErrorCode, Fault};
use std::sync::OnceLock;

use super::source_database::SourceDatabase;
use crate::wal_budget;

/// Watches the hold of one database.
pub(super) struct HoldGuard<'a> {
    source: &'a SourceDatabase<'a>,
    /// The first error that has shown the loss of the hold, or of the stored log.
    given_up: OnceLock<Fault>,
}

impl<'a> HoldGuard<'a> {
    pub(super) fn new(source: &'a SourceDatabase<'a>) -> Self {
        Self {
            source,
            given_up: OnceLock::new(),
        }
    }

    pub(super) fn is_given_up(&self) -> bool {
        self.given_up.get().is_some()
    }

    /// Fails with the original error if the changes are lost.
    pub(super) fn check_not_given_up(&self) -> Result<(), Fault> {
        match self.given_up.get() {
            Some(reason) => Err(reason.clone()),
            None => Ok(()),
        }
    }

    /// Checks the hold's retained WAL against its budget.
    pub(super) async fn check_wal_budget(&self) -> Result<(), Fault> {
        let Some(log) = &self.source.plan.log else {
            return Ok(());
        };
        let member = self.source.member;
        let hold = self.source.backup.hold;
        let session = &self.source.session;
        let notes = &self.source.backup.notes;
        let checked =
            wal_budget::check_now_and_then(member, session, hold, &log.names, notes).await;
        if let Err(fault) = &checked
            && fault.code == ErrorCode::HistoryGone
        {
            self.given_up.get_or_init(|| fault.clone());
        }
        checked
    }

    /// Ends the chain if an error means that the collected log is missing or damaged. The server no
    /// longer has those changes, so neither a retry nor a layer without the database can help.
    pub(super) fn unusable_log(&self, fault: Fault) -> Fault {
        if !matches!(fault.code, ErrorCode::NotFound | ErrorCode::Corrupted) {
            return fault;
        }
        let message = format!("the collected log is incomplete: {}", fault.message);
        let gone = Fault::new(ErrorCode::HistoryGone, message)
            .hint("take a full backup: it starts a new chain");
        self.given_up.get_or_init(|| gone).clone()
    }

    /// Ignores the error of an optional read, unless the backup cannot go on anyway.
    pub(super) fn tolerate(&self, fault: &Fault) -> Result<(), Fault> {
        if self.is_given_up() || fault.code == ErrorCode::Cancelled {
            return Err(fault.clone());
        }
        tracing::info!(database = self.source.plan.name.as_str(), %fault, "a comparison is left to a later layer");
        Ok(())
    }
}
