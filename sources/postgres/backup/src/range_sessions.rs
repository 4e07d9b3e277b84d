//! Chooses the server for each page range: the member's replica if it can serve, or else the primary.
//!
//! # Invariants
//! * A range sees all commits before the position from which the log corrects it.
//! * Only the primary decides that a table has changed or cannot be read.

use holdfast_postgres_log::pages::{OpenOutcome, PartRead};
use holdfast_postgres_log::standby::check_recovered;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::Session;
use holdfast_source::Notes;
use holdfast_types::{Fault, Position};

use crate::PostgresMember;
use crate::replica::ReplicaSession;
use crate::yielding::{Lookout, WorkSessions, YieldingWork};

/// The sessions of one span. For each range, call [`Self::open`], read under [`Self::watch`], and call
/// [`Self::finish`].
pub(crate) struct RangeSessions<'a> {
    member: &'a PostgresMember,
    primary: &'a Session,
    lookout: Lookout<'a>,
    start: WalPosition,
    notes: &'a Notes,
    /// Set if the replica serves the current range.
    replica: Option<ReplicaSession<'a>>,
}

impl<'a> RangeSessions<'a> {
    /// `primary` is a data session that sees all commits before `start`. So will every range.
    pub(crate) fn new(
        member: &'a PostgresMember,
        primary: &'a Session,
        start: Position,
        notes: &'a Notes,
    ) -> Result<Self, Fault> {
        let Position::Lsn(start) = start else {
            return Err(Fault::invalid("the start of a span is not an LSN"));
        };
        Ok(Self {
            member,
            primary,
            lookout: Lookout::new(member),
            start: WalPosition(start.lsn),
            notes,
            replica: None,
        })
    }

    pub(crate) fn primary(&self) -> &'a Session {
        self.primary
    }

    /// Opens a range by calling `open` with an idle session. If that does not start a read on the replica,
    /// calls it again for the primary.
    pub(crate) async fn open<F>(
        &mut self,
        open: impl Fn(Session) -> F,
    ) -> Result<OpenOutcome, Fault>
    where
        F: Future<Output = Result<OpenOutcome, Fault>>,
    {
        if self.replica.is_none() {
            self.replica =
                ReplicaSession::open(self.member, self.primary, self.start, self.notes).await;
        }
        if let Some(replica) = &self.replica {
            match open(replica.share()).await {
                Ok(reading @ OpenOutcome::Reading(_)) => return Ok(reading),
                // The replica may lack DDL that the plan has.
                Ok(OpenOutcome::Changed(..)) => {}
                Err(fault) => {
                    let _ = replica.report_failure(&fault);
                }
            }
            self.replica = None;
        }
        // The member's own address may be that of a standby.
        check_recovered(self.primary).await?;
        open(self.primary.share()).await
    }

    /// Runs `reading`, and drops it once the application or the replica's replay waits for the range.
    pub(crate) async fn watch<T>(
        &self,
        reading: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let reading = Box::pin(reading);
        if let Some(replica) = &self.replica {
            return replica.watch(reading).await;
        }
        let work = YieldingWork {
            database: &self.primary.info().database,
            sessions: WorkSessions::One(self.primary.info().pid),
            is_cheap: false,
        };
        self.lookout.watch(work, reading).await
    }

    /// Returns the span's error for an error of the range's server. That of a replica is always
    /// transient, because the next attempt reads from the primary.
    pub(crate) fn report_failure(&self, fault: Fault) -> Fault {
        match &self.replica {
            Some(replica) => replica.report_failure(&fault),
            None => fault,
        }
    }

    /// Ends a range. Its rows count only if this succeeds.
    pub(crate) async fn finish(&self, range: Box<PartRead>) -> Result<(), Fault> {
        let finishing = async {
            range.finish().await?;
            match &self.replica {
                Some(replica) => replica.check_history().await,
                None => Ok(()),
            }
        };
        finishing.await.map_err(|fault| self.report_failure(fault))
    }

    /// Keeps the replica's session for the next span. The last range must have been finished.
    pub(crate) fn release(self) {
        if let Some(replica) = self.replica {
            replica.release();
        }
    }
}
