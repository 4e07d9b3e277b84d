//! The objects of one database on their way from its reader to its uploader.
//!
//! # Backpressure
//! The reader normally waits until the queue is empty, so the queue has one object, in memory.
//! Only while the store is *stalled* does the reader go on, and further objects go to the spool.
//! Once the store takes an object again, the reader waits until the whole queue is uploaded.

use bytes::Bytes;
use holdfast_collection::{LogUpload, PreparedObject};
use holdfast_types::{ByteCount, LogReport, SegmentId, Timestamp};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

use crate::spool::{SpoolEntry, SpoolFile};
use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// The wait before a full spool is tried again. Another database may have freed its share.
const FULL_SPOOL_BACKOFF: Duration = Duration::from_secs(1);

/// The stored bytes of a queued object.
pub(super) enum ObjectBytes {
    Memory(Bytes),
    Spool(SpoolEntry),
}

/// How far a segment protects its database.
#[derive(Debug, Clone, Copy)]
pub(super) struct SegmentReach {
    end: u64,
    until: Timestamp,
    complete_until: Option<Timestamp>,
}

impl SegmentReach {
    fn of(report: &LogReport) -> Self {
        Self {
            end: report.end,
            until: report.until,
            complete_until: report.complete_until,
        }
    }

    /// Makes a report claim no more than this.
    fn limit(self, report: LogReport) -> LogReport {
        LogReport {
            end: self.end,
            until: self.until,
            complete_until: self.complete_until,
            ..report
        }
    }
}

/// An object that is not yet in the store.
pub(super) struct QueuedObject {
    pub(super) upload: LogUpload,
    pub(super) bytes: ObjectBytes,
    /// `None` for an object that a later segment names.
    pub(super) segment: Option<(SegmentId, SegmentReach)>,
}

struct UploadQueueState {
    /// The queued objects, oldest first. An object stays until it is stored, and a segment until it
    /// is committed.
    objects: VecDeque<Arc<QueuedObject>>,
    spool_file: Weak<SpoolFile>,
    /// Whether the upload of the first object has failed or is overdue.
    is_stalled: bool,
    /// Why the reader cannot add objects, if it cannot.
    blocked_by: Option<String>,
    /// The report of the newest segment, which may not be durable yet.
    newest: LogReport,
    /// How far the last committed segment reaches.
    committed: SegmentReach,
    /// A committed end that the member has not been told.
    releasable: Option<u64>,
}

/// The upload queue of one database. Its reader and its point maker add objects, and one uploader takes them.
pub(super) struct UploadQueue<'a> {
    context: &'a TaskContext,
    state: watch::Sender<UploadQueueState>,
}

impl<'a> UploadQueue<'a> {
    /// Creates an empty queue. `first` describes the database before its first segment.
    pub(super) fn new(context: &'a TaskContext, first: LogReport) -> Self {
        let state = watch::Sender::new(UploadQueueState {
            objects: VecDeque::new(),
            spool_file: Weak::new(),
            is_stalled: false,
            blocked_by: None,
            committed: SegmentReach::of(&first),
            newest: first,
            releasable: None,
        });
        Self { context, state }
    }

    /// Waits until `look` returns a value, unless the task is stopped first.
    async fn wait_for<T>(&self, look: impl Fn(&UploadQueueState) -> Option<T>) -> Result<T, Halt> {
        let mut receiver = self.state.subscribe();
        loop {
            let value = look(&receiver.borrow_and_update());
            if let Some(value) = value {
                return Ok(value);
            }
            let changed = self.context.stop.run_until_cancelled(receiver.changed());
            changed.await.and_then(Result::ok).ok_or(Halt::Stopped)?;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state.borrow().objects.is_empty()
    }

    /// Returns whether a segment is still to be stored or committed.
    pub(super) fn has(&self, segment: SegmentId) -> bool {
        let state = self.state.borrow();
        let mut objects = state.objects.iter();
        objects.any(|object| object.segment.is_some_and(|(id, _)| id == segment))
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.state.borrow().is_stalled
    }

    /// Waits until all objects are stored and committed.
    pub(super) async fn wait_until_empty(&self) -> Result<(), Halt> {
        self.wait_for(|state| state.objects.is_empty().then_some(()))
            .await
    }

    /// Waits until the queue is empty or the store is stalled. Returns whether it is stalled.
    pub(super) async fn wait_for_store(&self) -> Result<bool, Halt> {
        let look = |state: &UploadQueueState| {
            (state.objects.is_empty() || state.is_stalled).then_some(state.is_stalled)
        };
        self.wait_for(look).await
    }

    /// Adds an object, and waits while the spool has no space for it. A segment has a report.
    pub(super) async fn push(
        &self,
        (upload, bytes): PreparedObject,
        segment: Option<(SegmentId, LogReport)>,
    ) -> Result<(), Halt> {
        let bytes = self.keep(bytes).await?;
        self.state.send_modify(|state| {
            if let ObjectBytes::Spool(entry) = &bytes {
                state.spool_file = entry.file();
            }
            state.objects.push_back(Arc::new(QueuedObject {
                upload,
                bytes,
                segment: segment
                    .as_ref()
                    .map(|(id, report)| (*id, SegmentReach::of(report))),
            }));
            state.blocked_by = None;
            if let Some((_, report)) = segment {
                state.newest = report;
            }
        });
        Ok(())
    }

    /// Waits until an object may be added, and keeps its bytes in memory or in the spool.
    async fn keep(&self, bytes: Bytes) -> Result<ObjectBytes, Halt> {
        let shared = &self.context.shared;
        while self.wait_for_store().await? {
            let spool = Arc::clone(&shared.spool);
            let bytes = bytes.clone();
            let file = self.state.borrow().spool_file.clone();
            let appending = shared.env.blocking(move || spool.append(&file, &bytes));
            let fault = match appending.await {
                Ok(entry) => return Ok(ObjectBytes::Spool(entry)),
                Err(fault) => fault,
            };
            if self.state.borrow().blocked_by.is_none() {
                let lease = self.context.lease();
                tracing::warn!(%lease, %fault, "cannot spool the log, so the member keeps it");
            }
            self.block(fault.message);
            if let Ok(ended) =
                tokio::time::timeout(FULL_SPOOL_BACKOFF, self.wait_until_empty()).await
            {
                ended?;
            }
        }
        Ok(ObjectBytes::Memory(bytes))
    }

    /// Records why the reader adds no objects, until it adds the next.
    pub(super) fn block(&self, reason: String) {
        self.state
            .send_modify(|state| state.blocked_by = Some(reason));
    }

    /// Returns a position up to which the member may now discard its log, once.
    pub(super) fn take_releasable(&self) -> Option<u64> {
        let mut end = None;
        self.state
            .send_modify(|state| end = state.releasable.take());
        end
    }

    /// Waits for an object, and returns the oldest.
    pub(super) async fn first(&self) -> Result<Arc<QueuedObject>, Halt> {
        self.wait_for(|state| state.objects.front().cloned()).await
    }

    /// Records whether the store is stalled. Returns whether it was.
    pub(super) fn set_stalled(&self, is_stalled: bool) -> bool {
        let was_stalled = self.is_stalled();
        self.state
            .send_modify(|state| state.is_stalled = is_stalled);
        was_stalled
    }

    /// Removes the oldest object. It must be durable, and a segment must be committed.
    pub(super) fn pop(&self) {
        self.state.send_modify(|state| {
            if let Some((_, reach)) = state.objects.pop_front().and_then(|object| object.segment) {
                state.committed = reach;
                state.releasable = Some(reach.end);
            }
        });
    }

    /// Returns the report of a durable segment. It has the newest gaps.
    pub(super) fn progress(&self, reach: SegmentReach, written: ByteCount) -> LogReport {
        LogReport {
            written,
            ..reach.limit(self.state.borrow().newest.clone())
        }
    }

    /// Turns a report into an error report, which claims only the committed progress.
    pub(super) fn failure(&self, report: LogReport, error: String) -> LogReport {
        LogReport {
            written: ByteCount(0),
            needs_layer: false,
            error: Some(error),
            ..self.state.borrow().committed.limit(report)
        }
    }

    /// Returns the report of a stalled store.
    pub(super) fn outage(&self, reason: &str) -> LogReport {
        let state = self.state.borrow();
        let newest = state.newest.clone();
        let blocked_by = state.blocked_by.clone();
        drop(state);
        let blocked = blocked_by.map(|why| format!(" and has stopped reading ({why})"));
        let error = format!(
            "the store is unreachable or too slow; the worker has the log until {}{}: {reason}",
            newest.until,
            blocked.unwrap_or_default()
        );
        self.failure(newest, error)
    }
}
