//! Gives a source the work files of its backup, under the rules of the task's lease.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_collection::WorkDirectory;
use holdfast_source::WorkFiles;
use holdfast_types::{ErrorCode, Fault, LayerPath};
use std::fmt;

use crate::bounds::STORE_DEADLINE;
use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// One member's work files, as one task sees them.
pub(super) struct TaskWorkFiles {
    pub(super) context: TaskContext,
    pub(super) path: LayerPath,
    pub(super) member: u32,
}

impl fmt::Debug for TaskWorkFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TaskWorkFiles({}, {})", self.path, self.member)
    }
}

impl TaskWorkFiles {
    /// Fails once the task is stopped, or its worker is fenced.
    async fn open(&self) -> Result<WorkDirectory, Fault> {
        let context = &self.context;
        let store = context.open_for(self.member).await?;
        if context.stop.is_cancelled() {
            return Err(explain_halt(Halt::Stopped));
        }
        context.shared.gate.check()?;
        Ok(store.work_directory(&self.path, context.lease().task.job, self.member))
    }
}

/// Returns an error that becomes the same halt again, if the source passes it on.
fn explain_halt(halt: Halt) -> Fault {
    match halt {
        Halt::Failed(fault) => fault,
        Halt::Stopped | Halt::Dropped => {
            Fault::new(ErrorCode::StaleEpoch, "the task was told to stop")
        }
    }
}

#[async_trait]
impl WorkFiles for TaskWorkFiles {
    async fn put(&self, folder: &str, name: &str, bytes: Bytes) -> Result<(), Fault> {
        let _writing = self.context.writing.read().await;
        let directory = self.open().await?;
        self.context.activity.read(bytes.len() as u64);
        let putting = directory.put(folder, name, bytes);
        let put = self
            .context
            .write("uploading a work file", STORE_DEADLINE, putting);
        put.await.map_err(explain_halt)
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, Fault> {
        self.open().await?.list(folder).await
    }

    async fn get(&self, folder: &str, name: &str) -> Result<Bytes, Fault> {
        let bytes = self.open().await?.get(folder, name).await?;
        self.context.activity.read(bytes.len() as u64);
        Ok(bytes)
    }
}
