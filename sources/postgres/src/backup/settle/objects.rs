//! Writes a database's globals, sequences and large objects.

use bytes::{BufMut, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt, pin_mut};
use holdfast_source::LayerWriter;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::SettleContext;
use super::final_snapshot::DatabaseSnapshot;
use crate::backup::unreadable_objects::of_relation;
use crate::layer::catalog::{DatabaseCatalog, to_json};
use crate::log::snapshot::{HeldSnapshot, import};
use crate::schema::large_objects;
use crate::schema::large_objects::{LargeObject, LargeObjectChunk};
use crate::server::layout::Oid;
use crate::server::session::{Purpose, Session};

/// The size of one block of chunks, in bytes.
const BLOCK: usize = 256 << 10;

/// Writes globals and sequences.
pub(super) async fn globals(
    view: &DatabaseSnapshot,
    catalog: &mut DatabaseCatalog,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(), Fault> {
    catalog.globals = layer_writer.catalog(to_json(&view.globals)?).await?;
    catalog.sequences = layer_writer.catalog(to_json(&view.sequences)?).await?;
    Ok(())
}

/// Writes the large objects and returns their size in bytes. An unreadable one is reported as a
/// problem.
pub(super) async fn large_objects(
    settling: &SettleContext<'_>,
    held: &HeldSnapshot,
    catalog: &mut DatabaseCatalog,
    layer_writer: &mut dyn LayerWriter,
) -> Result<u64, Fault> {
    let member = settling.member;
    let session = member.pooled(&settling.plan.name, Purpose::Control).await?;
    import(&session, held.id()?).await?;
    let by_pages = large_objects::can_read_pages(&session).await?;
    let part_size = settling.backup.part_size.0;
    let each = |page: &[LargeObject]| -> Vec<Numbers> {
        page.iter().map(|object| (object.oid, object.oid)).collect()
    };
    let mut after = Oid(0);
    let mut bytes = 0;
    loop {
        let mut page = large_objects::list(&session, after, large_objects::LISTED_AT_ONCE).await?;
        let (Some(first), Some(last)) = (page.first(), page.last()) else {
            return Ok(bytes);
        };
        let ranges = if by_pages {
            vec![(first.oid, last.oid)]
        } else {
            each(&page)
        };
        after = last.oid;
        let writing = write(&session, by_pages, &ranges, part_size, &mut *layer_writer);
        let (names, written) = match session.attempt(writing).await? {
            Ok(written) => written,
            Err(fault) => {
                of_relation(settling.backup, fault)?;
                // Force an index scan, so that each object reads only its own pages.
                session.execute("SET LOCAL enable_seqscan = off").await?;
                let failed = unreadable(&session, by_pages, &page).await?;
                report_unreadable_objects(settling, &failed)?;
                page.retain(|object| !failed.contains_key(&object.oid));
                write(
                    &session,
                    by_pages,
                    &each(&page),
                    part_size,
                    &mut *layer_writer,
                )
                .await?
            }
        };
        if page.is_empty() {
            continue;
        }
        bytes += written;
        let parts = &mut catalog.large_objects;
        parts.chunks.extend(names);
        parts.count += page.len() as u64;
        parts
            .descriptions
            .push(layer_writer.catalog(to_json(&page)?).await?);
    }
}

/// An inclusive range of large object OIDs.
type Numbers = (Oid, Oid);

async fn chunks_of(
    session: &Session,
    by_pages: bool,
    (first, last): Numbers,
) -> Result<BoxStream<'_, Result<LargeObjectChunk, Fault>>, Fault> {
    Ok(if by_pages {
        large_objects::read_pages(session, first, last)
            .await?
            .boxed()
    } else {
        large_objects::read_object(session, first).boxed()
    })
}

/// Writes the large objects in `ranges`. Returns the names of the written objects and their size in
/// bytes.
async fn write(
    session: &Session,
    by_pages: bool,
    ranges: &[Numbers],
    part_size: u64,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(Vec<String>, u64), Fault> {
    let mut names = Vec::new();
    let mut writer = ChunkWriter {
        layer_writer,
        block: BytesMut::new(),
        part_size,
        part: 0,
        total: 0,
    };
    writer.layer_writer.begin_tuples(3).await?;
    for range in ranges {
        let taken = match chunks_of(session, by_pages, *range).await {
            Ok(chunks) => writer.take(chunks, &mut names).await,
            Err(fault) => Err(fault),
        };
        if let Err(fault) = taken {
            // End the object, so that the caller can begin another.
            writer.layer_writer.end_tuples().await?;
            return Err(fault);
        }
    }
    writer.flush().await?;
    names.extend(writer.layer_writer.end_tuples().await?);
    Ok((names, writer.total))
}

/// Returns the large objects that cannot be read, each with the reason.
async fn unreadable(
    session: &Session,
    by_pages: bool,
    objects: &[LargeObject],
) -> Result<BTreeMap<Oid, Fault>, Fault> {
    let mut failed = BTreeMap::new();
    for object in objects {
        let reading = async {
            let mut chunks = chunks_of(session, by_pages, (object.oid, object.oid)).await?;
            while chunks.try_next().await?.is_some() {}
            Ok::<_, Fault>(())
        };
        if let Err(fault) = session.attempt(reading).await? {
            failed.insert(object.oid, fault);
        }
    }
    Ok(failed)
}

fn report_unreadable_objects(
    settling: &SettleContext<'_>,
    failed: &BTreeMap<Oid, Fault>,
) -> Result<(), Fault> {
    let database = &settling.plan.name;
    for (oid, fault) in failed {
        let why = &fault.message;
        let what = format!("database {database}: large object {oid} is not in the backup: {why}");
        let remove = format!("SELECT lo_unlink({oid}); -- if nothing refers to it");
        let remedy = fault.hint.as_deref().unwrap_or(&remove);
        settling.backup.notes.problem(what, Some(remedy))?;
    }
    Ok(())
}

/// Writes chunks of large objects as rows.
struct ChunkWriter<'a> {
    layer_writer: &'a mut dyn LayerWriter,
    block: BytesMut,
    part_size: u64,
    part: u64,
    total: u64,
}

impl ChunkWriter<'_> {
    async fn take(
        &mut self,
        chunks: impl Stream<Item = Result<LargeObjectChunk, Fault>>,
        names: &mut Vec<String>,
    ) -> Result<(), Fault> {
        pin_mut!(chunks);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk?;
            self.push(&chunk);
            if self.block.len() >= BLOCK {
                self.flush().await?;
            }
            if self.part >= self.part_size {
                self.flush().await?;
                names.extend(self.layer_writer.end_tuples().await?);
                self.layer_writer.begin_tuples(3).await?;
                self.part = 0;
            }
        }
        Ok(())
    }

    /// Appends a chunk as a `COPY … BINARY` row.
    fn push(&mut self, chunk: &LargeObjectChunk) {
        self.block.put_i16(3);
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

    async fn flush(&mut self) -> Result<(), Fault> {
        if self.block.is_empty() {
            Ok(())
        } else {
            self.layer_writer.tuples(self.block.split().freeze()).await
        }
    }
}
