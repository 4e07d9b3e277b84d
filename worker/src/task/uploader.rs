//! The third stage of a backup: uploads an object to durable storage.

use holdfast_collection::{CollectionStore, DataName};
use holdfast_types::{Fault, LayerPath, ObjectRef};

use super::context::TaskContext;
use super::packer::PackedFile;
use super::stage::Stage;
use crate::agent::Gate;

/// Uploads the span files of one layer, each once.
pub(crate) struct Uploader {
    store: CollectionStore,
    path: LayerPath,
    gate: Gate,
}

impl Uploader {
    pub(crate) fn new(context: &TaskContext, store: CollectionStore, path: LayerPath) -> Self {
        Self {
            store,
            path,
            gate: context.shared.gate.clone(),
        }
    }
}

impl Stage for Uploader {
    type Input = (DataName, PackedFile);
    type Output = ObjectRef;
    const NAME: &'static str = "uploader";

    async fn run(&mut self, (name, packed): (DataName, PackedFile)) -> Result<ObjectRef, Fault> {
        self.gate.check()?;
        self.store
            .put_data(&self.path, name, packed.chunks, &packed.summary)
            .await
    }
}
