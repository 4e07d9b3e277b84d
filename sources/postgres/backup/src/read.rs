//! Reads a relation's page ranges, each part under its own snapshot.

mod part_reader;
mod part_sink;
mod part_size;
mod ring_scan;
mod span_reader;
mod whole_reads;

use bytes::{Bytes, BytesMut};
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::session::is_permanent_read_error;
use holdfast_source::{LayerWriter, LoggedBackup, TupleKey, TupleWriter};
use holdfast_types::{Fault, KeyRange, Relation};

use crate::PostgresMember;
use crate::log_drain::{DrainScope, LogDrain};

pub(crate) use part_size::PART_TIME;
pub(crate) use span_reader::SpanReader;
pub(crate) use whole_reads::WholeReads;

/// The size of one block of rows, in bytes.
const BLOCK: usize = 256 << 10;

/// See [`holdfast_source::LoggedSource::read`].
pub(crate) async fn read(
    member: &PostgresMember,
    backup: &LoggedBackup,
    relation: &Relation,
    range: KeyRange,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(), Fault> {
    let mut reader = SpanReader::new(member, backup, relation, &range)?;
    let drain = LogDrain {
        member,
        backup,
        database: &relation.name.database,
        scope: DrainScope::Member,
    };
    let reading = Box::pin(reader.read(Some(layer_writer)));
    let bytes = drain.run_beside(reading).await?;
    // The drain has ended, as it must before the final snapshot can be taken.
    layer_writer.advance(None, bytes).await
}

/// Writes a tuple object in blocks.
pub(crate) struct RowWriter<'a> {
    layer_writer: &'a mut dyn TupleWriter,
    block: BytesMut,
    bytes: u64,
}

async fn begin_object(layer_writer: &mut dyn TupleWriter, layout: &Layout) -> Result<(), Fault> {
    let columns = u16::try_from(layout.columns.len())
        .map_err(|_| Fault::corrupted(format!("{} has too many columns", layout.display_name())))?;
    if layout.is_tracked() {
        let key = TupleKey {
            table: layout.oid.0,
            columns: layout.key.clone(),
        };
        layer_writer.begin_keyed_tuples(columns, key).await
    } else {
        layer_writer.begin_tuples(columns).await
    }
}

impl<'a> RowWriter<'a> {
    /// Begins an object of rows of a relation.
    pub(crate) async fn begin(
        layer_writer: &'a mut dyn TupleWriter,
        layout: &Layout,
    ) -> Result<Self, Fault> {
        begin_object(layer_writer, layout).await?;
        Ok(Self {
            layer_writer,
            block: BytesMut::new(),
            bytes: 0,
        })
    }

    /// Adds rows.
    pub(crate) async fn push(&mut self, rows: Bytes) -> Result<(), Fault> {
        self.bytes += rows.len() as u64;
        if self.block.is_empty() && rows.len() >= BLOCK / 2 {
            return self.layer_writer.tuples(rows).await;
        }
        self.block.extend_from_slice(&rows);
        if self.block.len() >= BLOCK {
            self.layer_writer.tuples(self.block.split().freeze()).await
        } else {
            Ok(())
        }
    }

    /// Returns the bytes written so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Ends the object, and begins another for the same relation. Returns the bytes of the first.
    async fn begin_next(&mut self, layout: &Layout) -> Result<u64, Fault> {
        self.end_object().await?;
        begin_object(self.layer_writer, layout).await?;
        Ok(std::mem::take(&mut self.bytes))
    }

    async fn end_object(&mut self) -> Result<Option<String>, Fault> {
        if !self.block.is_empty() {
            self.layer_writer
                .tuples(self.block.split().freeze())
                .await?;
        }
        self.layer_writer.end_tuples().await
    }

    /// Ends the object, adds it to `names` and `bytes`, and begins a new one.
    pub(crate) async fn next(
        mut self,
        layout: &Layout,
        names: &mut Vec<String>,
        bytes: &mut u64,
    ) -> Result<Self, Fault> {
        *bytes += self.bytes;
        names.extend(self.end_object().await?);
        Self::begin(self.layer_writer, layout).await
    }

    /// Ends the object of a relation that cannot be read completely, so that another can begin.
    /// Nothing will refer to it. Returns `fault`, or the error from ending the object.
    pub(crate) async fn cut_short(self, fault: Fault) -> Fault {
        if is_permanent_read_error(&fault) {
            self.end().await.err().unwrap_or(fault)
        } else {
            fault
        }
    }

    /// Ends the object and returns its size in bytes.
    pub(crate) async fn end(self) -> Result<u64, Fault> {
        Ok(self.end_named().await?.1)
    }

    /// Ends the object. Returns its name, if it has rows, and its size in bytes.
    pub(crate) async fn end_named(mut self) -> Result<(Option<String>, u64), Fault> {
        Ok((self.end_object().await?, self.bytes))
    }
}
