//! The data of large objects in layers. An incremental may have only those that changed.

use bytes::{BufMut, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt, future};
use holdfast_postgres_schema::large_objects::LargeObjectChunk;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::tuple::{Field, Tuple, take};
use holdfast_source::{LayerReader, LayerWriter};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::catalog::{from_json, to_json};
use crate::lineage::LayerCatalog;

/// The number of columns in a chunk: OID, offset and bytes.
pub const COLUMNS: u16 = 3;

/// The size of one block of chunks, in bytes.
const BLOCK: usize = 256 << 10;

/// Chunks, sorted by OID and offset.
pub type Chunks<'a> = BoxStream<'a, Result<LargeObjectChunk, Fault>>;

/// Streams each large object from the newest layer that has the object. If no layer has a complete
/// set of large objects, also returns the OIDs of the objects that the layers changed.
///
/// # Errors
/// The layer reader's error.
pub async fn merge<'a>(
    layers: &'a [LayerCatalog],
    layer_reader: &'a dyn LayerReader,
) -> Result<(Chunks<'a>, Option<BTreeSet<Oid>>), Fault> {
    let complete = layers
        .iter()
        .rposition(|layer| layer.catalog.large_objects.changed.is_none());
    let needed = || layers.iter().enumerate().skip(complete.unwrap_or(0));
    let mut holders = BTreeMap::new();
    for (place, layer) in needed() {
        if let Some(name) = &layer.catalog.large_objects.changed {
            let changed: Vec<Oid> = from_json(&layer_reader.blob(layer.layer, name).await?)?;
            holders.extend(changed.into_iter().map(|oid| (oid, place)));
        }
    }
    let changed = complete
        .is_none()
        .then(|| holders.keys().copied().collect());
    let holders = Arc::new(holders);
    let streams = needed().map(|(place, layer)| {
        let holders = Arc::clone(&holders);
        let is_own = move |oid| holders.get(&oid).copied().or(complete) == Some(place);
        let chunks = read_stored_chunks(
            layer.layer,
            &layer.catalog.large_objects.chunks,
            layer_reader,
        );
        chunks
            .try_filter(move |chunk| future::ready(is_own(chunk.oid)))
            .boxed()
    });
    Ok((interleave(streams.collect()), changed))
}

/// Merges streams that have no object in common.
fn interleave(unread: Vec<Chunks<'_>>) -> Chunks<'_> {
    let merged = stream::try_unfold((unread, BTreeMap::new()), |(mut unread, mut heads)| async {
        while let Some(mut chunks) = unread.pop() {
            if let Some(head) = chunks.try_next().await? {
                heads.insert(head.oid, (head, chunks));
            }
        }
        Ok(heads.pop_first().map(|(_, (head, chunks))| {
            unread.push(chunks);
            (head, (unread, heads))
        }))
    });
    merged.boxed()
}

/// Stores the list of changed objects, if there is one, and returns its name.
pub async fn write_changed(
    changed: Option<BTreeSet<Oid>>,
    layer_writer: &mut dyn LayerWriter,
) -> Result<Option<String>, Fault> {
    match changed {
        Some(changed) => layer_writer.catalog(to_json(&changed)?).await.map(Some),
        None => Ok(None),
    }
}

fn read_stored_chunks<'a>(
    layer: usize,
    names: &'a [String],
    layer_reader: &'a dyn LayerReader,
) -> Chunks<'a> {
    let blocks = stream::iter(names).flat_map(move |name| layer_reader.tuples(layer, name));
    let chunks = blocks.map_ok(|block| {
        let read_offset = |mut bytes: &[u8]| take::<8>(&mut bytes).map(u64::from_be_bytes);
        let rows = block.rows.iter();
        let rows = rows.map(|range| {
            chunk(
                &Tuple::parse(block.bytes.slice(range.clone()), COLUMNS.into())?,
                read_offset,
            )
        });
        stream::iter(rows.collect::<Vec<_>>())
    });
    chunks.try_flatten().boxed()
}

/// Reads a row of an OID, an offset and bytes.
pub fn chunk(
    row: &Tuple,
    read_offset: impl Fn(&[u8]) -> Option<u64>,
) -> Result<LargeObjectChunk, Fault> {
    let malformed = || Fault::corrupted("a chunk of a large object is malformed");
    let mut fields = row.fields();
    let (Some(Field::Value(mut oid)), Some(Field::Value(offset)), Some(Field::Value(bytes))) =
        (fields.next(), fields.next(), fields.next())
    else {
        return Err(malformed());
    };
    let oid = take::<4>(&mut oid).ok_or_else(malformed)?;

    Ok(LargeObjectChunk {
        oid: Oid(u32::from_be_bytes(oid)),
        offset: read_offset(offset).ok_or_else(malformed)?,
        bytes: bytes::Bytes::copy_from_slice(bytes),
    })
}

/// Writes chunks as rows, in objects of about one part.
pub struct ChunkWriter<'a> {
    layer_writer: &'a mut dyn LayerWriter,
    block: BytesMut,
    part_size: u64,
    part: u64,
    total: u64,
    names: Vec<String>,
}

impl<'a> ChunkWriter<'a> {
    pub async fn begin(
        layer_writer: &'a mut dyn LayerWriter,
        part_size: u64,
    ) -> Result<Self, Fault> {
        layer_writer.begin_tuples(COLUMNS).await?;
        Ok(Self {
            layer_writer,
            block: BytesMut::new(),
            part_size,
            part: 0,
            total: 0,
            names: Vec::new(),
        })
    }

    pub async fn take(&mut self, mut chunks: Chunks<'_>) -> Result<(), Fault> {
        while let Some(chunk) = chunks.try_next().await? {
            self.push(&chunk);
            if self.part >= self.part_size {
                self.end_object().await?;
                self.layer_writer.begin_tuples(COLUMNS).await?;
            } else if self.block.len() >= BLOCK {
                self.layer_writer
                    .tuples(self.block.split().freeze())
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the names of the objects, and the bytes of the chunks.
    pub async fn finish(mut self) -> Result<(Vec<String>, u64), Fault> {
        self.end_object().await?;
        Ok((self.names, self.total))
    }

    /// Appends a chunk as a `COPY … BINARY` row.
    fn push(&mut self, chunk: &LargeObjectChunk) {
        self.block.put_u16(COLUMNS);
        self.block.put_i32(4);
        self.block.put_u32(chunk.oid.0);
        self.block.put_i32(8);
        self.block.put_u64(chunk.offset);
        // A chunk is at most a few hundred KiB.
        self.block
            .put_i32(i32::try_from(chunk.bytes.len()).unwrap_or(i32::MAX));
        self.block.put_slice(&chunk.bytes);
        self.part += chunk.bytes.len() as u64;
        self.total += chunk.bytes.len() as u64;
    }

    async fn end_object(&mut self) -> Result<(), Fault> {
        if !self.block.is_empty() {
            self.layer_writer
                .tuples(self.block.split().freeze())
                .await?;
        }
        self.names.extend(self.layer_writer.end_tuples().await?);
        self.part = 0;
        Ok(())
    }
}
