//! Writes a database's globals, sequences and large objects.

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use holdfast_postgres_layer::catalog::{DatabaseCatalog, from_json, to_json};
use holdfast_postgres_layer::large_object_chunks::{ChunkWriter, write_changed};
use holdfast_postgres_log::snapshot::HeldSnapshot;
use holdfast_postgres_log::visibility::{SnapshotIds, low_bits};
use holdfast_postgres_schema::definition_marks;
use holdfast_postgres_schema::large_objects::{self, LargeObject, LargeObjectChunk};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_source::{LayerWriter, LoggedBackup, Notes};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::final_snapshot::DatabaseSnapshot;
use super::lacking_kinds::LackingKinds;
use super::source_database::SourceDatabase;
use super::window::WindowStart;
use crate::unreadable_objects::of_relation;

/// The number of large objects above which an incremental copies all, to bound its memory.
const MAX_COMPARED: u64 = 10_000_000;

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
    source: &SourceDatabase<'_>,
    window: &WindowStart,
    lacks: &mut LackingKinds,
    held: &HeldSnapshot,
    catalog: &mut DatabaseCatalog,
    layer_writer: &mut dyn LayerWriter,
) -> Result<u64, Fault> {
    let session = source.enter(&held.access()?, Purpose::Control).await?;
    let by_pages = large_objects::can_read_pages(&session).await?;
    let part_size = source.backup.part_size.0;
    let each = |page: &[LargeObject]| -> Vec<Numbers> {
        page.iter().map(|object| (object.oid, object.oid)).collect()
    };
    // A publication's slot does not show large objects, so a rollback that has undone only them goes unnoticed.
    // The server then gives the same transaction IDs again.
    let has_restarted = window.find_server_start() != catalog.server_started_at;
    let may_reuse_ids = source.plugin().needs_publication() && has_restarted;
    let mut changes = if by_pages && !may_reuse_ids {
        ObjectChanges::start(source.backup, window, &session).await?
    } else {
        None
    };
    let mut after = Oid(0);
    let mut bytes = 0;
    loop {
        let mut page = large_objects::list(&session, after, large_objects::LISTED_AT_ONCE).await?;
        let (Some(first), Some(last)) = (page.first(), page.last()) else {
            break;
        };
        after = last.oid;
        let ranges = match &mut changes {
            Some(changes) => changes.find(&session, &page).await?,
            None if by_pages => vec![(first.oid, last.oid)],
            None => each(&page),
        };
        let writing = write(&session, by_pages, &ranges, part_size, &mut *layer_writer);
        let (names, written) = match session.attempt(writing).await? {
            Ok(written) => written,
            Err(fault) => {
                of_relation(source.backup, fault)?;
                // Force an index scan, so that each object reads only its own pages.
                session.execute("SET LOCAL enable_seqscan = off").await?;
                let failed = unreadable(&session, by_pages, &page).await?;
                report_unreadable_objects(&source.plan.name, &source.backup.notes, lacks, &failed)?;
                if let Some(changes) = &mut changes {
                    changes.changed.extend(page.iter().map(|object| object.oid));
                }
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
    let changed =
        changes.map(|changes| changes.changed.into_iter().chain(changes.earlier).collect());
    catalog.large_objects.changed = write_changed(changed, layer_writer).await?;
    Ok(bytes)
}

/// Finds the large objects that differ from the parent layer's.
struct ObjectChanges {
    /// The parent's objects that were not compared yet, in order.
    earlier: VecDeque<Oid>,
    /// The oldest transaction that the parent may lack.
    since: u32,
    /// The objects that are new, written or removed.
    changed: BTreeSet<Oid>,
}

impl ObjectChanges {
    /// Returns `None` if all objects must be copied.
    async fn start(
        backup: &LoggedBackup,
        window: &WindowStart,
        session: &Session,
    ) -> Result<Option<Self>, Fault> {
        let parent = window.parent_objects.as_ref();
        let parent = parent.filter(|(parts, _)| (1..=MAX_COMPARED).contains(&parts.count));
        let Some(((parts, then), reader)) = parent.zip(backup.parent_layer.as_ref()) else {
            return Ok(None);
        };
        let now: SnapshotIds = definition_marks::snapshot(session).await?.parse()?;
        if !now.is_near(then.xmin) {
            return Ok(None);
        }
        let mut earlier = VecDeque::new();
        for name in &parts.descriptions {
            let objects: Vec<LargeObject> =
                from_json(&reader.blob(reader.layers().saturating_sub(1), name).await?)?;
            earlier.extend(objects.iter().map(|object| object.oid));
        }
        Ok(Some(Self {
            earlier,
            since: low_bits(then.xmin),
            changed: BTreeSet::new(),
        }))
    }

    /// Compares the next objects, and returns the ranges to read.
    async fn find(
        &mut self,
        session: &Session,
        page: &[LargeObject],
    ) -> Result<Vec<Numbers>, Fault> {
        let bounds = |objects: &[LargeObject]| Some((objects.first()?.oid, objects.last()?.oid));
        let (first, last) = bounds(page).unwrap_or_default();
        let earlier = self.earlier.partition_point(|oid| *oid <= last);
        let then: BTreeSet<_> = self.earlier.drain(..earlier).collect();
        let now = page.iter().map(|object| object.oid).collect();
        self.changed.extend(then.symmetric_difference(&now));
        // If a page is damaged, reading the objects finds out which.
        let written = session
            .attempt(large_objects::list_written(
                session, first, last, self.since,
            ))
            .await?;
        self.changed.extend(written.unwrap_or(now));
        let is_changed = |object: &LargeObject| self.changed.contains(&object.oid);
        let runs = page.chunk_by(|one, next| is_changed(one) == is_changed(next));
        Ok(runs
            .filter(|run| is_changed(&run[0]))
            .filter_map(bounds)
            .collect())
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
    let mut writer = ChunkWriter::begin(layer_writer, part_size).await?;
    for range in ranges {
        let taken = async {
            writer
                .take(chunks_of(session, by_pages, *range).await?)
                .await
        };
        if let Err(fault) = taken.await {
            // End the object, so that the caller can begin another.
            writer.finish().await?;
            return Err(fault);
        }
    }
    writer.finish().await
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
    database: &str,
    notes: &Notes,
    lacks: &mut LackingKinds,
    failed: &BTreeMap<Oid, Fault>,
) -> Result<(), Fault> {
    for (oid, fault) in failed {
        let why = &fault.message;
        let what = format!("database {database}: large object {oid} is not in the backup: {why}");
        let remove =
            format!("find out what refers to it; only if nothing does: SELECT lo_unlink({oid});");
        let remedy = fault.hint.as_deref().unwrap_or(&remove);
        lacks.add("large objects");
        notes.problem(what, Some(remedy))?;
    }
    Ok(())
}
