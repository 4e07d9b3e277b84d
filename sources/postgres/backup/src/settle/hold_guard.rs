//! Remembers that the changes of the window are lost for good.
//!
//! A lost hold and a lost snapshot have the same error code, `HistoryGone`. Another attempt helps only
//! after a lost snapshot, so the loss of the hold is recorded at the place where it is noticed.

use holdfast_types::{ErrorCode, Fault};

use super::SettleContext;
use crate::wal_budget;

impl SettleContext<'_> {
    /// Checks the hold's retained WAL against its budget.
    pub(super) async fn check_wal_budget(&self) -> Result<(), Fault> {
        let Some(log) = &self.plan.log else {
            return Ok(());
        };
        let member = self.member;
        let hold = self.backup.hold;
        let session = &self.session;
        let notes = &self.backup.notes;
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
        if self.given_up.get().is_some() || fault.code == ErrorCode::Cancelled {
            return Err(fault.clone());
        }
        tracing::info!(database = self.plan.name.as_str(), %fault, "a comparison is left to a later layer");
        Ok(())
    }
}
