//! Names the objects of one database's log, and queues those that segments refer to.

use bytes::Bytes;
use holdfast_collection::{DataName, DatabaseLog};
use holdfast_types::{ErrorCode, Fault, ObjectRef};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use super::upload_queue::UploadQueue;
use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// Writes descriptions, parts of segments, and the objects of complete points.
#[derive(Clone)]
pub(super) struct DataWriter<'a> {
    pub(super) context: &'a TaskContext,
    pub(super) queue: &'a UploadQueue<'a>,
    pub(super) log: DatabaseLog,
    /// The number of the lease's next object.
    pub(super) sequence: Arc<AtomicU32>,
}

/// Numbers a lease's next object. When the numbers run out, a new lease starts them again.
pub(super) fn next_sequence(sequence: &AtomicU32) -> Result<u32, Halt> {
    let order = Ordering::Relaxed;
    let next = |number: u32| number.checked_add(1);
    let number = sequence.try_update(order, order, next);
    number.map_err(|_| Halt::Stopped)
}

impl DataWriter<'_> {
    pub(super) async fn put(&self, content: Bytes) -> Result<ObjectRef, Halt> {
        let lease = self.context.lease();
        let name = DataName::catalog(lease.task, lease.epoch, next_sequence(&self.sequence)?);
        let (object, prepared) = self.log.prepare_data(name, content).await?;
        self.queue.push(prepared, None).await?;
        Ok(object)
    }

    /// Like [`Self::put`], for a call from the source.
    pub(super) async fn put_for_source(&self, content: Bytes) -> Result<ObjectRef, Fault> {
        self.put(content).await.map_err(|halt| match halt {
            Halt::Failed(fault) => fault,
            // When the source returns this error, its code is converted back into a `Halt`.
            Halt::Stopped | Halt::Dropped => {
                Fault::new(ErrorCode::StaleEpoch, "the task was told to stop")
            }
        })
    }
}
