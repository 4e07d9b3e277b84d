//! Lets a backup read a long window in several steps, and have each change decoded only once.
//!
//! A read of a slot always starts at its confirmed position, and the chain's slot must stay there until the layer is
//! stored. So the backup reads a temporary copy of the slot, and advances that.

use holdfast_postgres_log::hold;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

use super::source_database::SourceDatabase;

/// Copies slot `$1`, unless that would leave fewer than three slots to the final snapshot and to others. A server with
/// a limit on temporary files may need a WAL sender, which cannot use another session's slot.
const COPY_SLOT: &str = include_str!("slot_copy/copy.sql");

/// A temporary slot, which ends with its session.
pub(super) struct SlotCopy {
    pub(super) session: Session,
    pub(super) name: String,
    /// It has the commits from here on.
    start: WalPosition,
}

/// Copies a slot for one session, and returns the copy's name. Returns `None` if the server cannot spare a slot, or
/// refuses the copy.
pub(crate) async fn copy_slot(session: &Session, slot: &str) -> Result<Option<String>, Fault> {
    let copied = session.attempt(session.query(COPY_SLOT, &[&slot])).await?;
    Ok(copied.unwrap_or_default().first().map(|row| row.get(0)))
}

impl SlotCopy {
    /// See [`copy_slot`].
    pub(super) async fn make(
        source: &SourceDatabase<'_>,
        slot: &str,
    ) -> Result<Option<Self>, Fault> {
        let session = source.open_data_session().await?;
        let Some(name) = copy_slot(&session, slot).await? else {
            source.member.idle.give_back(session);
            return Ok(None);
        };
        Ok(Some(Self {
            session,
            name,
            start: WalPosition::ZERO,
        }))
    }

    pub(super) fn has_commits_from(&self, position: WalPosition) -> bool {
        self.start <= position && !self.session.is_spoilt()
    }

    /// Passes the commits up to the one at `last`. A later position might lie inside the record of an unread commit.
    pub(super) async fn pass(&mut self, last: WalPosition) -> Result<(), Fault> {
        if self.start <= last {
            self.start = last.plus(1);
            hold::advance(&self.session, &self.name, last).await?;
        }
        Ok(())
    }
}
