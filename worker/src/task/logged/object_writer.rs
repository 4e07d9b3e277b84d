//! Writes objects of rows, in parallel with other writers of the same span.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_collection::{CollectionStore, DataName};
use holdfast_env::Env;
use holdfast_format::{TupleFileOptions, TupleFileWriter};
use holdfast_source::{TupleKey, TupleWriter};
use holdfast_types::{ErrorCode, Fault, LayerPath, ObjectKind, ObjectRef, RowCount};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use super::draft::ObjectDraft;
use super::misused;
use super::pending_indexes::PendingIndexes;
use super::progress::SpanFailure;
use crate::bounds::STORE_DEADLINE;
use crate::task::backup::span::note;
use crate::task::context::TaskContext;
use crate::task::frontier::SpanProgress;
use crate::task::halt::Halt;

/// The state that all writers of one span share.
pub(crate) struct SpanObjects {
    context: TaskContext,
    env: Env,
    store: CollectionStore,
    path: LayerPath,
    failure: SpanFailure,
    sequence: AtomicU32,
    /// The number of objects that are begun but not ended.
    open: AtomicUsize,
    /// The progress to report with the next checkpoint.
    pending: Mutex<SpanProgress>,
    indexes: Mutex<PendingIndexes>,
}

impl SpanObjects {
    pub(crate) fn new(
        context: &TaskContext,
        store: CollectionStore,
        path: LayerPath,
        failure: SpanFailure,
    ) -> Self {
        Self {
            context: context.clone(),
            env: context.shared.env.clone(),
            store,
            path,
            failure,
            sequence: AtomicU32::new(0),
            open: AtomicUsize::new(0),
            pending: Mutex::default(),
            indexes: Mutex::default(),
        }
    }

    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn context(&self) -> &TaskContext {
        &self.context
    }

    pub(crate) fn store(&self) -> (CollectionStore, LayerPath) {
        (self.store.clone(), self.path.clone())
    }

    /// Returns whether any object is begun but not ended.
    pub(crate) fn are_open(&self) -> bool {
        self.open.load(Ordering::SeqCst) > 0
    }

    /// Modifies the progress for the next checkpoint.
    pub(crate) fn pending<T>(&self, change: impl FnOnce(&mut SpanProgress) -> T) -> T {
        change(&mut self.pending.lock())
    }

    pub(crate) fn name(&self, kind: ObjectKind) -> Result<DataName, Fault> {
        let next = |sequence: u32| sequence.checked_add(1);
        let all = Ordering::Relaxed;
        let none = Ordering::Relaxed;
        let sequence = self.sequence.try_update(all, none, next).map_err(|_| {
            Fault::new(
                ErrorCode::ResourceExhausted,
                "a span has too many parts to number its objects",
            )
            .hint("use a larger part size")
        })?;
        let lease = self.context.lease();
        let mut name = DataName::new(lease.task, lease.epoch, sequence);
        name.kind = kind;
        Ok(name)
    }

    /// Awaits an upload. The task is not stopped in the middle of it.
    pub(crate) async fn put(
        &self,
        name: DataName,
        putting: impl Future<Output = Result<ObjectRef, Fault>> + Send,
    ) -> Result<ObjectRef, Fault> {
        let _held = self.context.writing.read().await;
        let doing = format!("uploading {name}");
        let put = self.context.write(&doing, STORE_DEADLINE, putting).await;
        let object = put.map_err(|halt| self.failure.halted(halt))?;
        note(&self.context, 0, object.length);
        self.pending(|pending| {
            pending.written += object.length;
            pending.rows += object.rows;
            pending.objects.push(object.clone());
        });
        Ok(object)
    }

    /// Writes the key indexes of the tuple files that have none yet.
    pub(crate) async fn put_key_indexes(&self) -> Result<(), Halt> {
        let indexes = self.indexes.lock().take();
        for index in indexes {
            let _held = self.context.writing.read().await;
            let doing = format!("uploading the key index of {}", index.last.name);
            let putting = self
                .store
                .put_key_index(&self.path, &index.last, index.writer);
            self.context
                .write(&doing, STORE_DEADLINE, Box::pin(putting))
                .await?;
        }
        Ok(())
    }
}

/// An object that is begun but not yet uploaded or abandoned.
struct PendingObject {
    draft: ObjectDraft<TupleFileWriter>,
    counted: OpenGuard,
    key: Option<TupleKey>,
}

/// Counts an object as open until it is dropped.
struct OpenGuard(Arc<SpanObjects>);

impl OpenGuard {
    fn new(objects: &Arc<SpanObjects>) -> Self {
        objects.open.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(objects))
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Writes objects of rows, in parallel with other writers of the span. A failed or abandoned call
/// ends the span.
pub(crate) struct ObjectWriter {
    objects: Arc<SpanObjects>,
    open: Option<PendingObject>,
    is_busy: bool,
}

impl ObjectWriter {
    pub(crate) fn new(objects: &Arc<SpanObjects>) -> Self {
        Self {
            objects: Arc::clone(objects),
            open: None,
            is_busy: false,
        }
    }

    fn enter(&mut self) -> Result<(), Fault> {
        self.objects
            .failure
            .enter(self.is_busy, &self.objects.context)?;
        self.is_busy = true;
        Ok(())
    }

    fn leave<T>(&mut self, outcome: Result<T, Fault>) -> Result<T, Fault> {
        self.is_busy = false;
        let failure = &self.objects.failure;
        outcome.map_err(|fault| failure.halted(fault.into()))
    }

    fn begin(&mut self, columns: u16, key: Option<TupleKey>) -> Result<(), Fault> {
        if self.open.is_some() {
            return Err(misused("began an object before ending the previous one"));
        }
        let mut writer = TupleFileWriter::new(columns, TupleFileOptions::default())?;
        if let Some(key) = &key {
            writer = writer.with_key(&key.columns);
        }
        let writer = writer.for_envelope(self.objects.store.envelope());
        self.open = Some(PendingObject {
            draft: ObjectDraft::new(&self.objects.env, writer),
            counted: OpenGuard::new(&self.objects),
            key,
        });
        Ok(())
    }

    async fn add(&mut self, rows: Bytes) -> Result<(), Fault> {
        let Some(open) = &mut self.open else {
            return Err(misused("wrote rows without beginning an object"));
        };
        self.objects.context.activity.read(rows.len() as u64);
        let packing = move |writer: &mut TupleFileWriter| match writer.push(&rows)? {
            taken if taken == rows.len() => Ok(writer.take()),
            _ => Err(misused("split a row in two")),
        };
        open.draft.begin(packing).await
    }

    async fn end(&mut self) -> Result<Option<String>, Fault> {
        let Some(PendingObject {
            draft,
            counted,
            key,
        }) = self.open.take()
        else {
            return Err(misused("ended an object that it had not begun"));
        };
        let finish = |mut writer: TupleFileWriter| {
            if writer.rows() == RowCount(0) {
                return Ok(None);
            }
            let keys = writer.take_keys()?;
            let (rest, summary) = writer.finish()?;
            Ok(Some((rest, (summary, keys))))
        };
        let Some((chunks, (summary, keys))) = draft.finish(finish).await? else {
            return Ok(None);
        };
        let name = self.objects.name(ObjectKind::Tuples)?;
        let (store, path) = self.objects.store();
        let putting = async move { store.put_tuples(&path, name, chunks, &summary).await };
        let file = self.objects.put(name, putting).await?;
        if let Some(key) = key {
            self.objects.indexes.lock().add_file(key, &file, keys);
        }
        if self.objects.indexes.lock().is_full() {
            let put = self.objects.put_key_indexes().await;
            put.map_err(|halt| self.objects.failure.halted(halt))?;
        }
        drop(counted);
        Ok(Some(file.name))
    }
}

#[async_trait]
impl TupleWriter for ObjectWriter {
    async fn begin_tuples(&mut self, columns: u16) -> Result<(), Fault> {
        self.enter()?;
        let outcome = self.begin(columns, None);
        self.leave(outcome)
    }

    async fn begin_keyed_tuples(&mut self, columns: u16, key: TupleKey) -> Result<(), Fault> {
        self.enter()?;
        let outcome = self.begin(columns, Some(key));
        self.leave(outcome)
    }

    async fn tuples(&mut self, rows: Bytes) -> Result<(), Fault> {
        self.enter()?;
        let outcome = self.add(rows).await;
        self.leave(outcome)
    }

    async fn end_tuples(&mut self) -> Result<Option<String>, Fault> {
        self.enter()?;
        let outcome = self.end().await;
        self.leave(outcome)
    }
}
