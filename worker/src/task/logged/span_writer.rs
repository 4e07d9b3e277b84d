//! Writes the data that a source has read for one span.

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join;
use holdfast_collection::CollectionStore;
use holdfast_format::{CatalogFile, SpanFileOptions, SpanFileWriter};
use holdfast_proto::SpanWork;
use holdfast_source::{
    Change, LayerWriter, Notes, NumberedRows, Row, RowBatch, TupleKey, TupleWriter,
};
use holdfast_types::{
    BackupSpec, ByteCount, DatabaseSummary, Fault, HeldRows, KeyRange, MissingObjects, ObjectKind,
    ObjectRef, Relation, RowCount, SettledDatabase,
};
use std::sync::Arc;

use super::draft::ObjectDraft;
use super::misused;
use super::object_writer::{ObjectWriter, SpanObjects};
use super::progress::Checkpoints;
use crate::bounds::HELD_BYTES;
use crate::task::backup::span::note;
use crate::task::context::TaskContext;
use crate::task::halt::Halt;

/// The compression level for catalogs, which are small and mostly text.
const CATALOG_LEVEL: i32 = 3;

/// Writes the objects and the checkpoints of one span.
pub(crate) struct SpanWriter {
    objects: Arc<SpanObjects>,
    checkpoints: Checkpoints,
    /// Whether this is a settling span, which has a single checkpoint at its end.
    settles: bool,
    /// The span's own row writer.
    tuples: ObjectWriter,
    rows: Option<ObjectDraft<SpanFileWriter>>,
}

impl SpanWriter {
    /// Creates the writer of a span. `rest` is its unencrypted range from the frontier on.
    pub(crate) fn new(
        context: &TaskContext,
        store: CollectionStore,
        spec: &BackupSpec,
        span: &SpanWork,
        rest: KeyRange,
        doing: &str,
        notes: &Notes,
    ) -> Self {
        let checkpoints = Checkpoints::of(context, span, rest, doing, notes);
        let objects = SpanObjects::new(context, store, spec.path.clone(), checkpoints.failure());
        let objects = Arc::new(objects);
        Self {
            tuples: ObjectWriter::new(&objects),
            objects,
            checkpoints,
            settles: span.settles,
            rows: None,
        }
    }

    /// Commits the last checkpoint of a settling span, if the source has settled the database.
    pub(crate) async fn end_settling(
        &mut self,
        context: &TaskContext,
        doing: &str,
        found: Result<SettledDatabase, Halt>,
    ) -> Result<(), Halt> {
        context.drive(doing, self.settle(found?)).await
    }

    /// Commits the final checkpoint of a settling span.
    async fn settle(&mut self, found: SettledDatabase) -> Result<(), Fault> {
        self.checkpoints.enter()?;
        let outcome = self.commit_settled(found).await;
        self.checkpoints.leave(outcome)
    }

    async fn commit_settled(&mut self, found: SettledDatabase) -> Result<(), Fault> {
        self.all_ended()?;
        self.put_key_indexes().await?;
        let mut progress = self.objects.pending(std::mem::take);
        let last = progress.objects.last().map(ObjectRef::kind);
        if last != Some(ObjectKind::Catalog) {
            return Err(misused("finished a database without a final catalog"));
        }
        let relations = found.relations.into_iter().map(|relation| Relation {
            definition: shorten_definition(&relation.definition),
            ..relation
        });
        let mut batch = Vec::new();
        let mut bytes = 0;
        for relation in relations {
            bytes += holdfast_proto::to_json(&relation).len();
            batch.push(relation);
            if bytes >= HELD_BYTES {
                bytes = 0;
                self.checkpoints
                    .report_relations(std::mem::take(&mut batch))
                    .await?;
            }
        }
        progress.settled = Some(SettledDatabase {
            end: found.end,
            relations: batch,
            keeps_history: found.keeps_history,
        });
        self.checkpoints.commit(None, progress).await
    }

    async fn put_key_indexes(&mut self) -> Result<(), Fault> {
        let put = self.objects.put_key_indexes().await;
        put.map_err(|halt| self.checkpoints.failure().halted(halt))
    }

    /// Tries to index the committed files after the source has failed. The next lease continues after
    /// them, and does not know their keys.
    pub(crate) async fn index_after_failure(&mut self) {
        if self.checkpoints.failure().is_clear() {
            // The source's error is the one to report.
            let _ = self.objects.put_key_indexes().await;
        }
    }

    /// Returns the span's outcome.
    pub(crate) fn conclude(self, outcome: Result<(), Halt>) -> Result<(), Halt> {
        self.checkpoints.conclude(outcome)
    }

    fn all_ended(&self) -> Result<(), Fault> {
        if self.objects.are_open() || self.rows.is_some() {
            Err(misused("reported progress without ending its object"))
        } else {
            Ok(())
        }
    }

    /// Returns the object of row versions, for `length` more bytes of keys and values.
    fn draft(&mut self, length: usize) -> Result<&mut ObjectDraft<SpanFileWriter>, Fault> {
        self.objects.context().activity.read(length as u64);
        Ok(match &mut self.rows {
            Some(draft) => draft,
            none => {
                let writer = SpanFileWriter::new(SpanFileOptions::default())?;
                none.insert(ObjectDraft::new(self.objects.env(), writer))
            }
        })
    }

    /// Compresses the two halves of a batch in parallel, because one thread is slower than the
    /// source reads.
    async fn add_numbered_rows(&mut self, mut rows: Vec<NumberedRows>) -> Result<(), Fault> {
        let length = rows.iter().map(NumberedRows::logical_len).sum();
        let second = rows.split_off(rows.len() / 2);
        let pack = |rows: Vec<NumberedRows>| {
            self.objects.env().blocking(move || {
                let mut part = SpanFileWriter::new(SpanFileOptions::default())?;
                for numbered in rows {
                    for (key, value) in numbered.iter() {
                        part.push_row(&key, numbered.position, Some(value))?;
                    }
                }
                Ok::<_, Fault>(part)
            })
        };
        let (first, second) = try_join(pack(rows), pack(second)).await?;
        let joining = move |writer: &mut SpanFileWriter| {
            writer.append(first)?;
            writer.append(second)?;
            Ok(writer.take())
        };
        self.draft(length)?.begin(joining).await
    }

    async fn add_rows(&mut self, rows: RowBatch) -> Result<(), Fault> {
        let draft = self.draft(rows.iter().map(Row::logical_len).sum())?;
        let packing = move |writer: &mut SpanFileWriter| {
            for row in rows {
                let value = match &row.change {
                    Change::Put(value) => Some(value.as_ref()),
                    Change::Delete => None,
                };
                writer.push_row(&row.key, row.position, value)?;
            }
            Ok(writer.take())
        };
        draft.begin(packing).await
    }

    async fn put_rows(&mut self) -> Result<Option<String>, Fault> {
        let Some(draft) = self.rows.take() else {
            return Ok(None);
        };
        let finish = |writer: SpanFileWriter| match writer.rows() {
            RowCount(0) => Ok(None),
            _ => writer.finish().map(Some),
        };
        let Some((chunks, summary)) = draft.finish(finish).await? else {
            return Ok(None);
        };
        let name = self.objects.name(ObjectKind::Rows)?;
        let (store, path) = self.objects.store();
        let putting = async move { store.put_data(&path, name, chunks, &summary).await };
        Ok(Some(self.objects.put(name, putting).await?.name))
    }

    async fn put_catalog(&mut self, bytes: Bytes) -> Result<String, Fault> {
        let packing = move || CatalogFile::encode(&bytes, Some(CATALOG_LEVEL));
        let file = self.objects.env().blocking(packing).await?;
        let name = self.objects.name(ObjectKind::Catalog)?;
        let (store, path) = self.objects.store();
        let putting = async move { store.put_catalog(&path, name, file).await };
        Ok(self.objects.put(name, putting).await?.name)
    }

    async fn commit(&mut self, upto: Option<Bytes>, read: ByteCount) -> Result<(), Fault> {
        note(self.objects.context(), read.0, ByteCount(0));
        self.objects.pending(|pending| pending.read += read);
        self.all_ended()?;
        if self.settles {
            return match upto {
                None => Ok(()),
                Some(_) => Err(misused("finished a database in more than one step")),
            };
        }
        if upto.is_none() {
            self.put_key_indexes().await?;
        }
        let progress = self.objects.pending(std::mem::take);
        self.checkpoints.commit(upto, progress).await
    }
}

#[async_trait]
impl TupleWriter for SpanWriter {
    async fn begin_tuples(&mut self, columns: u16) -> Result<(), Fault> {
        self.checkpoints.enter()?;
        let outcome = self.tuples.begin_tuples(columns).await;
        self.checkpoints.leave(outcome)
    }

    async fn begin_keyed_tuples(&mut self, columns: u16, key: TupleKey) -> Result<(), Fault> {
        self.checkpoints.enter()?;
        let outcome = self.tuples.begin_keyed_tuples(columns, key).await;
        self.checkpoints.leave(outcome)
    }

    async fn tuples(&mut self, rows: Bytes) -> Result<(), Fault> {
        self.checkpoints.enter()?;
        let outcome = self.tuples.tuples(rows).await;
        self.checkpoints.leave(outcome)
    }

    async fn end_tuples(&mut self) -> Result<Option<String>, Fault> {
        self.checkpoints.enter()?;
        let outcome = self.tuples.end_tuples().await;
        self.checkpoints.leave(outcome)
    }
}

#[async_trait]
impl LayerWriter for SpanWriter {
    fn tuple_writer(&mut self) -> Result<Box<dyn TupleWriter>, Fault> {
        self.checkpoints.enter()?;
        let tuple_writer = ObjectWriter::new(&self.objects);
        self.checkpoints.leave(Ok(Box::new(tuple_writer)))
    }

    async fn rows(&mut self, rows: RowBatch) -> Result<(), Fault> {
        self.checkpoints.enter()?;
        let outcome = self.add_rows(rows).await;
        self.checkpoints.leave(outcome)
    }

    async fn numbered_rows(&mut self, rows: Vec<NumberedRows>) -> Result<(), Fault> {
        self.checkpoints.enter()?;
        let outcome = self.add_numbered_rows(rows).await;
        self.checkpoints.leave(outcome)
    }

    async fn end_rows(&mut self) -> Result<Option<String>, Fault> {
        self.checkpoints.enter()?;
        let outcome = self.put_rows().await;
        self.checkpoints.leave(outcome)
    }

    async fn catalog(&mut self, bytes: Bytes) -> Result<String, Fault> {
        self.checkpoints.enter()?;
        let outcome = self.put_catalog(bytes).await;
        self.checkpoints.leave(outcome)
    }

    async fn advance(&mut self, upto: Option<Bytes>, read: ByteCount) -> Result<(), Fault> {
        self.checkpoints.enter()?;
        let outcome = self.commit(upto, read).await;
        self.checkpoints.leave(outcome)
    }
}

/// Keeps what the ledger stores of a relation's definition: counts of rows, missing objects and
/// summaries. The catalog has the rest.
fn shorten_definition(definition: &[u8]) -> Vec<u8> {
    if let Some(held) = HeldRows::of_definition(definition) {
        return held.definition();
    }
    let mut short = MissingObjects::of_definition(definition).definition();
    if let Some(summary) = DatabaseSummary::of_definition(definition) {
        summary.append_to(&mut short);
    }
    short
}
