//! Row objects that small relations share, so that the number of objects depends on the data size
//! and not on the number of tables.
//!
//! A row's key is its relation's OID and its index in the relation (u32 BE each). Its value is the
//! row in `COPY` format. All rows of a relation are in one object, and relations are sorted by OID.

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_source::{LayerReader, LayerWriter, NumberedRows, TupleBlock};
use holdfast_types::{Fault, Position};

use crate::catalog::last_before;
use crate::rows::relation_range;

/// The size of one batch of rows, in bytes.
const BLOCK: usize = 1 << 20;

/// Writes shared objects.
pub struct SharedWriter {
    part_size: u64,
    position: Position,
    /// The names of the finished objects. The current object comes after them.
    names: Vec<String>,
    last: Option<Oid>,
    batch: Vec<NumberedRows>,
    batch_bytes: usize,
    object_bytes: u64,
}

impl SharedWriter {
    /// Creates a writer for rows as of `end`. Its objects have about `part_size` bytes and follow
    /// those in `names`.
    pub fn new(end: WalPosition, part_size: u64, names: Vec<String>) -> Self {
        Self {
            part_size,
            position: last_before(end),
            names,
            last: None,
            batch: Vec::new(),
            batch_bytes: 0,
            object_bytes: 0,
        }
    }

    /// Writes a relation's rows, which must not be empty. Returns the index of their object.
    pub async fn relation(
        &mut self,
        relation: Oid,
        blocks: Vec<TupleBlock>,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<usize, Fault> {
        if self.object_bytes >= self.part_size || self.last.is_some_and(|last| last >= relation) {
            self.end_object(layer_writer).await?;
        }
        self.last = Some(relation);
        let mut next = 0u32;
        for block in blocks {
            let count = u32::try_from(block.rows.len()).ok();
            let end = count.and_then(|count| next.checked_add(count));
            let end =
                end.ok_or_else(|| Fault::internal("a small relation has more than 2^32 rows"))?;
            let rows = NumberedRows {
                group: relation.0,
                first: std::mem::replace(&mut next, end),
                position: self.position,
                block,
            };
            self.batch_bytes += rows.logical_len();
            self.object_bytes += rows.logical_len() as u64;
            self.batch.push(rows);
            if self.batch_bytes >= BLOCK {
                self.pass_on(layer_writer).await?;
            }
        }
        Ok(self.names.len())
    }

    /// Ends the last object. Returns the names of all objects.
    pub async fn finish(
        mut self,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<Vec<String>, Fault> {
        self.end_object(layer_writer).await?;
        Ok(self.names)
    }

    async fn pass_on(&mut self, layer_writer: &mut dyn LayerWriter) -> Result<(), Fault> {
        self.batch_bytes = 0;
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() {
            Ok(())
        } else {
            layer_writer.numbered_rows(batch).await
        }
    }

    async fn end_object(&mut self, layer_writer: &mut dyn LayerWriter) -> Result<(), Fault> {
        self.pass_on(layer_writer).await?;
        if self.object_bytes > 0 {
            self.names.extend(layer_writer.end_rows().await?);
        }
        self.object_bytes = 0;
        self.last = None;
        Ok(())
    }
}

/// Finds the bounds of the rows in `bytes`, which have `columns` columns.
pub fn block_of(bytes: Bytes, columns: usize) -> Result<TupleBlock, Fault> {
    let mut end = 0;
    let rows = rows_of(&bytes, columns).map(|row| {
        let start = end;
        end += row?.len();
        Ok(start..end)
    });
    let rows = rows.collect::<Result<_, Fault>>()?;
    Ok(TupleBlock { bytes, rows })
}

/// Streams a relation's rows from a shared object, in the form of a tuple object's blocks.
pub(crate) fn blocks(
    layer_reader: &dyn LayerReader,
    layer: usize,
    name: &str,
    relation: Oid,
) -> BoxStream<'static, Result<TupleBlock, Fault>> {
    let blocks = layer_reader.numbered_rows(layer, name, relation_range(relation));
    blocks.map_ok(|(_, block)| block).boxed()
}
