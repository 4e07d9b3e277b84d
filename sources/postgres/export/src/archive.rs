//! Writes an archive for `pg_restore`, in format 1.14, which every release since 12 reads.
//!
//! It is written from front to back, so the table of contents of a custom archive has no offsets, as
//! when pg_dump writes into a pipe.

use bytes::{BufMut, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::large_object_chunks::Chunks;
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_schema::large_objects::{LargeObject, LargeObjectChunk};
use holdfast_postgres_schema::pg_dump::text;
use holdfast_postgres_schema::{Entry, EntryId, Section};
use holdfast_postgres_server::copy::CopyWriter;
use holdfast_postgres_server::layout::Oid;
use holdfast_source::ExportPiece;
use holdfast_types::{ArchiveFormat, Fault};
use std::sync::Arc;

use crate::compression::{CompressedBlock, Joiner, Method};
use crate::contents::{Contents, ExportedTable};
use crate::table_data::TableData;
use crate::toc::{EntryData, list_entries};
use crate::{Pieces, PostgresExporter, rows};

/// The magic bytes, the version, and the sizes of integers and offsets.
const HEADER: &[u8] = b"PGDMP\x01\x0e\x00\x04\x08";

/// The size of the blocks of a large object, in bytes.
const BLOCK_BYTES: u64 = 1 << 20;

/// The list of large objects in a directory.
const LARGE_OBJECTS_FILE: &str = "blobs.toc";

/// A step in writing the data.
enum ArchiveStep {
    /// Bytes of a file that are not compressed.
    Plain(String, Bytes),
    /// The start of the data of a table or a large object, with its file in a directory.
    Begin(String),
    Block(CompressedBlock),
    End,
}

type Steps<'a> = BoxStream<'a, Result<(ArchiveStep, f64), Fault>>;

/// The fields of an archive.
trait ArchiveFields: BufMut {
    /// Writes a sign byte and a little-endian magnitude.
    fn put_number(&mut self, number: i32) {
        self.put_u8(u8::from(number < 0));
        self.put_u32_le(number.unsigned_abs());
    }

    fn put_text(&mut self, text: Option<&str>) {
        let bytes = text.map(text::write);
        self.put_number(
            bytes
                .as_ref()
                .map_or(-1, |bytes| i32::try_from(bytes.len()).unwrap_or(i32::MAX)),
        );
        self.put_slice(&bytes.unwrap_or_default());
    }
}

impl ArchiveFields for BytesMut {}

#[derive(Clone, Copy)]
struct ArchiveWriter<'a> {
    exporter: &'a PostgresExporter,
    database: &'a SelectedDatabase,
    contents: &'a Contents,
    is_custom: bool,
    method: Method,
}

pub(crate) fn write<'a>(
    exporter: &'a PostgresExporter,
    database: &'a SelectedDatabase,
    contents: &'a Contents,
    format: ArchiveFormat,
    level: u32,
) -> Result<Pieces<'a>, Fault> {
    let writer = ArchiveWriter {
        exporter,
        database,
        contents,
        is_custom: format == ArchiveFormat::Custom,
        method: Method::of(format, level),
    };
    let entries = list_entries(contents);
    let toc = (
        ArchiveStep::Plain("toc.dat".to_owned(), writer.write_toc(&entries, level)?),
        0.0,
    );
    let total = contents
        .tables
        .iter()
        .map(|table| table.weight)
        .sum::<u64>()
        .max(1) as f64;
    let mut done = 0.0;
    let with_data: Vec<_> = entries
        .into_iter()
        .map(|(entry, data)| (entry.id, data))
        .collect();
    let data = stream::iter(with_data).flat_map(move |(id, data)| {
        let (steps, weight) = match data {
            EntryData::None => return stream::empty().boxed(),
            EntryData::Rows(table) => (writer.write_rows(id, table), table.weight as f64),
            EntryData::LargeObjects => (writer.write_large_objects(id), 0.0),
        };
        let before = done;
        done += weight;
        steps
            .map_ok(move |(step, fraction)| (step, (before + weight * fraction) / total))
            .boxed()
    });
    let mut file = String::new();
    let mut joiner = Joiner::begin(writer.method).0;
    let pieces = stream::iter([Ok(toc)])
        .chain(data)
        .map_ok(move |(step, fraction)| {
            let data = match step {
                ArchiveStep::Plain(name, bytes) => {
                    file = name;
                    bytes
                }
                ArchiveStep::Begin(name) => {
                    let header;
                    file = if matches!(writer.method, Method::None) {
                        name
                    } else {
                        name + ".gz"
                    };
                    (joiner, header) = Joiner::begin(writer.method);
                    writer.frame(header, false)
                }
                ArchiveStep::Block(block) => writer.frame(joiner.add(block), false),
                ArchiveStep::End => writer.frame(joiner.end(), true),
            };
            ExportPiece {
                file: if writer.is_custom {
                    String::new()
                } else {
                    file.clone()
                },
                data,
                fraction,
            }
        });
    let check = stream::once(async move {
        exporter.restore.notes.check_shortfalls()?;
        Ok::<_, Fault>(stream::empty())
    });
    Ok(pieces.chain(check.try_flatten()).boxed())
}

impl<'a> ArchiveWriter<'a> {
    fn write_toc(self, entries: &[(Entry, EntryData<'_>)], level: u32) -> Result<Bytes, Fault> {
        let mut toc = BytesMut::from(HEADER);
        let archive = &self.contents.archive;
        // The table of contents of a directory has the code of the tar format.
        toc.put_u8(if self.is_custom { 1 } else { 3 });
        toc.put_number(level.cast_signed());
        let time = jiff::Timestamp::from_microsecond(self.contents.time.as_micros().cast_signed())
            .unwrap_or_default();
        let time = jiff::tz::TimeZone::UTC.to_datetime(time);
        for field in [
            time.second(),
            time.minute(),
            time.hour(),
            time.day(),
            time.month() - 1,
        ] {
            toc.put_number(field.into());
        }
        toc.put_number(i32::from(time.year()) - 1900);
        toc.put_number(0);
        for text in [
            &archive.database,
            &archive.server_version,
            &archive.dump_version,
        ] {
            toc.put_text(Some(text));
        }
        toc.put_number(
            i32::try_from(entries.len()).map_err(|_| {
                Fault::unsupported("the database has too many objects for an archive")
            })?,
        );
        for (entry, data) in entries {
            self.write_entry(&mut toc, entry, *data);
        }
        Ok(toc.freeze())
    }

    fn write_entry(self, toc: &mut BytesMut, entry: &Entry, data: EntryData<'_>) {
        let (copy, file) = match data {
            EntryData::None => (None, String::new()),
            EntryData::Rows(table) => (
                Some(TableData::of(table, self.contents).statement),
                format!("{}.dat", entry.id),
            ),
            EntryData::LargeObjects => (None, LARGE_OBJECTS_FILE.to_owned()),
        };
        toc.put_number(entry.id);
        toc.put_number(i32::from(!file.is_empty()));
        for text in [
            &entry.catalog.to_string(),
            &entry.oid.to_string(),
            &entry.name,
            &entry.label,
        ] {
            toc.put_text(Some(text));
        }
        toc.put_number(match entry.section {
            Section::None => 1,
            Section::Before => 2,
            Section::Rows => 3,
            Section::After => 4,
        });
        let texts = [
            Some(entry.definition.as_str()),
            Some(&entry.drop),
            copy.as_deref(),
            entry.schema.as_deref(),
            entry.tablespace.as_deref(),
            entry.access_method.as_deref(),
            Some(entry.owner.as_deref().unwrap_or_default()),
            // The table has no OIDs.
            Some("false"),
        ];
        for text in texts {
            toc.put_text(text);
        }
        for need in &entry.needs {
            toc.put_text(Some(&need.to_string()));
        }
        toc.put_text(None);
        if self.is_custom {
            // There is no data, or its offset is not known.
            toc.put_u8(if file.is_empty() { 3 } else { 1 });
            toc.put_u64(0);
        } else {
            toc.put_text(Some(&file));
        }
    }

    /// In a custom archive, data comes in runs with their lengths, and ends with an empty one.
    fn frame(self, data: Bytes, is_last: bool) -> Bytes {
        if !self.is_custom {
            return data;
        }
        let mut framed = BytesMut::with_capacity(data.len() + 16);
        for run in data.chunks(1 << 20) {
            framed.put_number(run.len() as i32);
            framed.put_slice(run);
        }
        if is_last {
            framed.put_number(0);
        }
        framed.freeze()
    }

    /// Returns the bytes that only a custom archive has: perhaps the kind of some data, and a number.
    fn mark(self, kind: Option<u8>, number: i32) -> Option<ArchiveStep> {
        let mut bytes = BytesMut::from(kind.as_slice());
        bytes.put_number(number);
        self.is_custom
            .then(|| ArchiveStep::Plain(String::new(), bytes.freeze()))
    }

    fn write_rows(self, id: EntryId, table: &'a ExportedTable) -> Steps<'a> {
        let method = self.method;
        let data = Arc::new(TableData::of(table, self.contents));
        let blocks = rows::read(
            self.exporter,
            self.database,
            table.layout.oid,
            None,
            move |block| {
                method
                    .compress(data.convert(block)?.bytes)
                    .map(ArchiveStep::Block)
            },
        );
        let mut copy = CopyWriter::new();
        let first = self
            .mark(Some(1), id)
            .into_iter()
            .chain([ArchiveStep::Begin(format!("{id}.dat"))])
            .map(Ok);
        let first: Vec<_> = first
            .chain([method.compress(copy.take()).map(ArchiveStep::Block)])
            .collect();
        let last = [
            method.compress(copy.finish()).map(ArchiveStep::Block),
            Ok(ArchiveStep::End),
        ];
        let first = stream::iter(first).map_ok(|step| (step, 0.0));
        first
            .chain(blocks)
            .chain(stream::iter(last).map_ok(|step| (step, 1.0)))
            .boxed()
    }

    fn write_large_objects(self, id: EntryId) -> Steps<'a> {
        let objects = &self.contents.large_objects;
        let opening = self
            .exporter
            .read_chunks(self.database, self.contents)
            .boxed();
        let data = stream::once(opening).map_ok(move |chunks| {
            let reader = ObjectReader {
                chunks,
                next: None,
                left: objects,
                offset: None,
            };
            stream::try_unfold(reader, move |mut reader| async move {
                let steps = reader.next_steps(self).await?;
                Ok::<_, Fault>(steps.map(|steps| (stream::iter(steps).map(Ok), reader)))
            })
            .try_flatten()
        });
        let list: String = objects
            .iter()
            .map(|object| format!("{0} blob_{0}.dat\n", object.oid))
            .collect();
        let last = self
            .mark(None, 0)
            .unwrap_or_else(|| ArchiveStep::Plain(LARGE_OBJECTS_FILE.to_owned(), list.into()));
        let steps = stream::iter(self.mark(Some(3), id).map(Ok))
            .chain(data.try_flatten())
            .chain(stream::iter([Ok(last)]));
        steps.map_ok(|step| (step, 0.0)).boxed()
    }
}

/// Reads large objects block by block, with their holes filled.
struct ObjectReader<'a> {
    chunks: Chunks<'a>,
    next: Option<LargeObjectChunk>,
    /// The objects that have not ended.
    left: &'a [LargeObject],
    /// The number of bytes that were read of the first object in `left`, if it has begun.
    offset: Option<u64>,
}

impl ObjectReader<'_> {
    async fn next_steps(
        &mut self,
        writer: ArchiveWriter<'_>,
    ) -> Result<Option<Vec<ArchiveStep>>, Fault> {
        let Some((LargeObject { oid, .. }, rest)) = self.left.split_first() else {
            return Ok(None);
        };
        let mut steps = Vec::new();
        if self.offset.is_none() {
            steps.extend(writer.mark(None, oid.0.cast_signed()));
            steps.push(ArchiveStep::Begin(format!("blob_{oid}.dat")));
        }
        let start = self.offset.unwrap_or_default();
        let (block, is_last) = self.read_block(*oid, start).await?;
        self.offset = (!is_last).then_some(start + block.len() as u64);
        let method = writer.method;
        steps.push(ArchiveStep::Block(
            writer
                .exporter
                .env
                .blocking(move || method.compress(block.into()))
                .await?,
        ));
        if is_last {
            steps.push(ArchiveStep::End);
            self.left = rest;
        }
        Ok(Some(steps))
    }

    /// Also returns whether the object has ended.
    async fn read_block(&mut self, oid: Oid, start: u64) -> Result<(Vec<u8>, bool), Fault> {
        let mut block = Vec::new();
        loop {
            if self.next.is_none() {
                self.next = self.chunks.try_next().await?;
            }
            let Some(chunk) = self.next.take_if(|chunk| chunk.oid <= oid) else {
                return Ok((block, true));
            };
            if chunk.oid < oid {
                continue;
            }
            let place = chunk.offset.saturating_sub(start);
            block.resize(block.len().max(place.min(BLOCK_BYTES) as usize), 0);
            if place >= BLOCK_BYTES {
                self.next = Some(chunk);
                return Ok((block, false));
            }
            block.extend_from_slice(&chunk.bytes);
        }
    }
}
