//! In-memory layers, which stand in for a job and a collection.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use holdfast_source::{
    LayerReader, LayerWriter, NumberedRows, Row, RowBatch, TupleBlock, TupleWriter, WorkFiles,
};
use holdfast_types::{ByteCount, Fault, KeyRange, RelationId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::numbered;

/// Work files, by their folders and names.
#[derive(Debug, Default)]
pub(crate) struct MemoryWorkFiles(Mutex<BTreeMap<String, BTreeMap<String, Bytes>>>);

impl MemoryWorkFiles {
    pub(crate) fn contains(&self, text: &[u8]) -> bool {
        let folders = self.0.lock();
        let mut files = folders.values().flat_map(BTreeMap::values);
        files.any(|file| file.windows(text.len()).any(|window| window == text))
    }
}

#[async_trait]
impl WorkFiles for MemoryWorkFiles {
    async fn put(&self, folder: &str, name: &str, bytes: Bytes) -> Result<(), Fault> {
        let mut folders = self.0.lock();
        folders
            .entry(folder.to_owned())
            .or_default()
            .insert(name.to_owned(), bytes);
        Ok(())
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, Fault> {
        let files = self.0.lock().get(folder).cloned().unwrap_or_default();
        Ok(files.into_keys().collect())
    }

    async fn get(&self, folder: &str, name: &str) -> Result<Bytes, Fault> {
        Ok(self.0.lock()[folder][name].clone())
    }
}

/// A layer of one member.
#[derive(Debug, Default, Clone)]
pub(crate) struct Layer {
    /// Tuple objects, each with its column count and blocks.
    pub(crate) tuples: BTreeMap<String, (u16, Vec<Bytes>)>,
    /// Row objects.
    pub(crate) rows: BTreeMap<String, Vec<Row>>,
    /// Objects in the source's own format.
    pub(crate) blobs: BTreeMap<String, Bytes>,
    /// The committed objects, keyed by relation and span start.
    pub(crate) spans: BTreeMap<(RelationId, Bytes), Vec<String>>,
    /// The last source-defined object of each completed settling span.
    pub(crate) catalogs: BTreeMap<RelationId, Bytes>,
    /// The progress of each span, or `None` if it is done.
    pub(crate) progress: BTreeMap<(RelationId, Bytes), Option<Bytes>>,
    names: u64,
}

/// A layer shared by writers and readers.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedLayer(pub(crate) Arc<Mutex<Layer>>);

impl SharedLayer {
    /// Locks and returns the layer.
    pub(crate) fn get(&self) -> MutexGuard<'_, Layer> {
        self.0.lock()
    }

    /// Returns the catalog file of each database.
    pub(crate) fn catalogs(&self) -> Vec<Bytes> {
        self.get().catalogs.values().cloned().collect()
    }

    /// Returns the writer for a span. To simulate a dying worker, it fails at call number `dies_at`
    /// of `advance`, counted from one.
    pub(crate) fn span(&self, relation: RelationId, start: Bytes, dies_at: Option<usize>) -> Span {
        let tuple_writer = SpanTupleWriter {
            layer: self.clone(),
            pending: Arc::default(),
            tuples: None,
        };
        Span {
            tuple_writer,
            relation,
            start,
            rows: Vec::new(),
            last_blob: None,
            advances: 0,
            dies_at,
        }
    }
}

/// Writes a span's row objects, in parallel with other writers.
#[derive(Debug)]
struct SpanTupleWriter {
    layer: SharedLayer,
    pending: Arc<Mutex<Vec<String>>>,
    tuples: Option<(u16, Vec<Bytes>)>,
}

impl SpanTupleWriter {
    fn pending(&self) -> MutexGuard<'_, Vec<String>> {
        self.pending.lock()
    }

    fn name(&self, suffix: &str) -> String {
        let mut layer = self.layer.get();
        layer.names += 1;
        let name = format!("{:08}{suffix}", layer.names);
        drop(layer);
        self.pending().push(name.clone());
        name
    }
}

/// A span that is being written.
#[derive(Debug)]
pub(crate) struct Span {
    tuple_writer: SpanTupleWriter,
    relation: RelationId,
    start: Bytes,
    rows: Vec<Row>,
    last_blob: Option<Bytes>,
    advances: usize,
    dies_at: Option<usize>,
}

impl Span {
    /// Marks the settling span as done.
    pub(crate) fn settled(self) {
        let blob = self.last_blob.expect("a catalog");
        self.tuple_writer
            .layer
            .get()
            .catalogs
            .insert(self.relation, blob);
    }
}

#[async_trait]
impl TupleWriter for SpanTupleWriter {
    async fn begin_tuples(&mut self, columns: u16) -> Result<(), Fault> {
        assert!(self.tuples.is_none(), "the object before has ended");
        self.tuples = Some((columns, Vec::new()));
        Ok(())
    }

    async fn tuples(&mut self, rows: Bytes) -> Result<(), Fault> {
        let (columns, blocks) = self.tuples.as_mut().expect("an object was begun");
        assert!(!whole_rows(&rows, *columns).is_empty());
        blocks.push(rows);
        Ok(())
    }

    async fn end_tuples(&mut self) -> Result<Option<String>, Fault> {
        let object = self.tuples.take().expect("an object was begun");
        if object.1.is_empty() {
            return Ok(None);
        }
        let name = self.name(".hft");
        self.layer.get().tuples.insert(name.clone(), object);
        Ok(Some(name))
    }
}

#[async_trait]
impl TupleWriter for Span {
    async fn begin_tuples(&mut self, columns: u16) -> Result<(), Fault> {
        self.tuple_writer.begin_tuples(columns).await
    }

    async fn tuples(&mut self, rows: Bytes) -> Result<(), Fault> {
        self.tuple_writer.tuples(rows).await
    }

    async fn end_tuples(&mut self) -> Result<Option<String>, Fault> {
        self.tuple_writer.end_tuples().await
    }
}

#[async_trait]
impl LayerWriter for Span {
    fn tuple_writer(&mut self) -> Result<Box<dyn TupleWriter>, Fault> {
        Ok(Box::new(SpanTupleWriter {
            layer: self.tuple_writer.layer.clone(),
            pending: Arc::clone(&self.tuple_writer.pending),
            tuples: None,
        }))
    }

    async fn rows(&mut self, rows: RowBatch) -> Result<(), Fault> {
        for row in rows {
            if let Some(last) = self.rows.last() {
                let is_sorted =
                    last.key < row.key || (last.key == row.key && last.position > row.position);
                assert!(is_sorted, "rows are sorted");
            }
            self.rows.push(row);
        }
        Ok(())
    }

    async fn numbered_rows(&mut self, rows: Vec<NumberedRows>) -> Result<(), Fault> {
        self.rows(numbered::with_keys(&rows)).await
    }

    async fn end_rows(&mut self) -> Result<Option<String>, Fault> {
        let rows = std::mem::take(&mut self.rows);
        if rows.is_empty() {
            return Ok(None);
        }
        let name = self.tuple_writer.name(".hfs");
        self.tuple_writer
            .layer
            .get()
            .rows
            .insert(name.clone(), rows);
        Ok(Some(name))
    }

    async fn catalog(&mut self, bytes: Bytes) -> Result<String, Fault> {
        let name = self.tuple_writer.name(".hfc");
        self.last_blob = Some(bytes.clone());
        self.tuple_writer
            .layer
            .get()
            .blobs
            .insert(name.clone(), bytes);
        Ok(name)
    }

    async fn advance(&mut self, upto: Option<Bytes>, _: ByteCount) -> Result<(), Fault> {
        self.advances += 1;
        if self.dies_at == Some(self.advances) {
            return Err(Fault::unavailable("the worker dies here"));
        }
        assert!(
            self.tuple_writer.tuples.is_none() && self.rows.is_empty(),
            "all ended"
        );
        let mut layer = self.tuple_writer.layer.get();
        let span = (self.relation, self.start.clone());
        let pending = std::mem::take(&mut *self.tuple_writer.pending());
        layer.spans.entry(span.clone()).or_default().extend(pending);
        layer.progress.insert(span, upto);
        Ok(())
    }
}

/// Returns the byte range of each row in a block.
pub(crate) fn whole_rows(bytes: &[u8], columns: u16) -> Vec<std::ops::Range<usize>> {
    let mut rows = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let start = at;
        let count: [u8; 2] = bytes[at..at + 2].try_into().expect("two bytes");
        assert_eq!(u16::from_be_bytes(count), columns);
        at += 2;
        for _ in 0..columns {
            let length: [u8; 4] = bytes[at..at + 4].try_into().expect("four bytes");
            let length = i32::from_be_bytes(length);
            at += 4 + usize::try_from(length.max(0)).expect("not negative");
        }
        assert!(at <= bytes.len(), "whole rows");
        rows.push(start..at);
    }
    rows
}

/// A chain of layers, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chain(pub(crate) Vec<SharedLayer>);

#[async_trait]
impl LayerReader for Chain {
    fn layers(&self) -> usize {
        self.0.len()
    }

    async fn whole_chain(&self) -> Result<Arc<dyn LayerReader>, Fault> {
        Ok(Arc::new(Self(self.0.clone())))
    }

    async fn catalogs(&self, layer: usize) -> Result<Vec<Bytes>, Fault> {
        Ok(self.0[layer].catalogs())
    }

    async fn blob(&self, layer: usize, name: &str) -> Result<Bytes, Fault> {
        let blob = self.0[layer].get().blobs.get(name).cloned();
        blob.ok_or_else(|| Fault::not_found("there is no such object"))
    }

    async fn objects(&self, layer: usize, relation: RelationId) -> Result<Vec<String>, Fault> {
        let layer = self.0[layer].get();
        let own = layer.spans.range((relation, Bytes::new())..);
        let own = own.take_while(|((of, _), _)| *of == relation);
        Ok(own.flat_map(|(_, names)| names.clone()).collect())
    }

    fn tuples(&self, layer: usize, name: &str) -> BoxStream<'static, Result<TupleBlock, Fault>> {
        let (columns, blocks) = self.0[layer]
            .get()
            .tuples
            .get(name)
            .expect("it is there")
            .clone();
        // Small blocks make readers cross their borders.
        let mut small = Vec::new();
        for block in blocks {
            for rows in whole_rows(&block, columns).chunks(50) {
                let bytes = block.slice(rows[0].start..rows[rows.len() - 1].end);
                let rows = whole_rows(&bytes, columns);
                small.push(Ok(TupleBlock { bytes, rows }));
            }
        }
        stream::iter(small).boxed()
    }

    fn numbered_rows(
        &self,
        layer: usize,
        name: &str,
        range: KeyRange,
    ) -> BoxStream<'static, Result<(u32, TupleBlock), Fault>> {
        numbered::without_keys(LayerReader::rows(self, layer, &[name.to_owned()], range))
    }

    fn rows(
        &self,
        layer: usize,
        names: &[String],
        range: KeyRange,
    ) -> BoxStream<'static, Result<RowBatch, Fault>> {
        let layer = self.0[layer].get();
        let mut rows: Vec<Row> = names
            .iter()
            .flat_map(|name| layer.rows.get(name).expect("it is there"))
            .filter(|row| range.contains(&row.key))
            .cloned()
            .collect();
        rows.sort_by(|a, b| (&a.key, b.position).cmp(&(&b.key, a.position)));
        let batches: Vec<_> = rows.chunks(40).map(|batch| Ok(batch.to_vec())).collect();
        stream::iter(batches).boxed()
    }
}
