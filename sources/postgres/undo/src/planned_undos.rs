//! Keeps the rows of a plan for the job that follows it at once, as with `undo --yes`.
//!
//! The job still compares every row under its locks. It only spares the search for the rows, whose knowledge of later
//! writes then is a moment older. A job on another worker, or after a pause, searches again.

use bytes::Bytes;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_source::LayerReader;
use holdfast_types::undo::Undo;
use holdfast_types::{Fault, fail_point};
use parking_lot::Mutex;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::PreparedUndo;

/// How long a plan's session stays. It must leave before a `DROP DATABASE` gives up.
const KEPT: Duration = Duration::from_secs(2);

/// All that the rows of an undo depend on, except time.
#[derive(PartialEq)]
pub(crate) struct UndoInputs {
    undo: Undo,
    server: Dsn,
    /// The catalogs of each chain's first layer, which tell one collection from another.
    chains: Vec<Vec<Bytes>>,
}

impl UndoInputs {
    pub(crate) async fn read(
        undo: &Undo,
        server: &Dsn,
        chains: &[Arc<dyn LayerReader>],
    ) -> Result<Self, Fault> {
        let mut catalogs = Vec::new();
        for chain in chains {
            catalogs.push(chain.catalogs(0).await?);
        }
        Ok(Self {
            undo: undo.clone(),
            server: server.clone(),
            chains: catalogs,
        })
    }
}

type PlannedUndo = (Arc<UndoInputs>, PreparedUndo);

/// The last plan of a process. Clones share it.
#[derive(Clone, Default)]
pub struct PlannedUndos(Arc<Mutex<Option<PlannedUndo>>>);

impl fmt::Debug for PlannedUndos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PlannedUndos")
    }
}

impl PlannedUndos {
    pub(crate) fn keep(&self, inputs: UndoInputs, prepared: PreparedUndo) {
        let inputs = Arc::new(inputs);
        *self.0.lock() = Some((Arc::clone(&inputs), prepared));
        let last = Arc::clone(&self.0);
        drop(tokio::spawn(async move {
            tokio::time::sleep(KEPT).await;
            // A test must not depend on the machine's speed.
            if fail_point::is_active("keeps-plans") {
                return;
            }
            last.lock().take_if(|(own, _)| Arc::ptr_eq(own, &inputs));
        }));
    }

    pub(crate) fn take(&self, inputs: &UndoInputs) -> Option<PreparedUndo> {
        let kept = self.0.lock().take_if(|(own, _)| **own == *inputs);
        kept.map(|(_, prepared)| prepared)
    }
}
