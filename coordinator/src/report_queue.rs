//! The bounded queue that leads workers' reports to the [committer](crate::actors::committer).
//!
//! A report holds one of [`QUEUE_CAPACITY`] slots until it is acknowledged. A session that finds no free slot stops
//! reading from its worker.

use actix::Message;
use holdfast_ledger::Report;
use holdfast_types::{Incarnation, WorkerId};
use std::fmt::Debug;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of reports that are queued or in flight.
pub(crate) const QUEUE_CAPACITY: usize = 16_384;
/// The maximum wire size of those reports, in bytes. Many reports are small, but the memory for
/// large ones must not grow with their number.
const QUEUE_BYTES: u32 = 32 << 20;
/// The maximum wire size of one report, in bytes.
pub(crate) const MAX_REPORT_BYTES: usize = 1 << 20;

const _: () = assert!(MAX_REPORT_BYTES < QUEUE_BYTES as usize);

/// A report that waits to be committed to the ledger.
#[derive(Debug)]
pub(crate) struct IncomingReport {
    /// The reporting worker.
    pub(crate) worker: WorkerId,
    /// The worker's incarnation.
    pub(crate) incarnation: Incarnation,
    /// The report's number within its lease.
    pub(crate) sequence: u64,
    /// The content of the report.
    pub(crate) report: Report,
    /// The wire size in bytes.
    pub(crate) bytes: usize,
}

/// The receiving end of the queue.
pub(crate) trait Mailbox: Debug + Send + Sync {
    fn deliver(&self, report: Submit) -> Result<(), CommitterUnavailable>;
}

/// The sending end of the queue. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ReportQueue {
    mailbox: Arc<dyn Mailbox>,
    places: Arc<Semaphore>,
    room: Arc<Semaphore>,
}

/// The committer did not accept the report, because it is restarting or the term is over. The
/// worker will resend it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommitterUnavailable;

impl ReportQueue {
    pub(crate) fn new(mailbox: impl Mailbox + 'static) -> Self {
        Self {
            mailbox: Arc::new(mailbox),
            places: Arc::new(Semaphore::new(QUEUE_CAPACITY)),
            room: Arc::new(Semaphore::new(QUEUE_BYTES as usize)),
        }
    }

    /// Queues a report, after waiting for a free slot and enough byte capacity.
    pub(crate) async fn submit(
        &self,
        incoming: IncomingReport,
    ) -> Result<(), CommitterUnavailable> {
        let place = Arc::clone(&self.places)
            .acquire_owned()
            .await
            .map_err(|_| CommitterUnavailable)?;
        let bytes = u32::try_from(incoming.bytes).unwrap_or(QUEUE_BYTES);
        let room = Arc::clone(&self.room)
            .acquire_many_owned(bytes.min(QUEUE_BYTES))
            .await
            .map_err(|_| CommitterUnavailable)?;
        self.mailbox.deliver(Submit {
            incoming,
            place: (place, room),
        })
    }
}

/// The permits for one queue entry and for the bytes of its report.
pub(crate) type QueuePermits = (OwnedSemaphorePermit, OwnedSemaphorePermit);

/// A report with its queue permits.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Submit {
    pub(crate) incoming: IncomingReport,
    pub(crate) place: QueuePermits,
}
