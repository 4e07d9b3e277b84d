//! Copies relations in full under one snapshot. Several parts, of one relation or of many,
//! are read at once.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog};
use holdfast_postgres_layer::fingerprint::{RowForms, SumBuffers};
use holdfast_postgres_log::pages::{self, OpenOutcome, PageRange, open_range_within, open_whole};
use holdfast_postgres_log::snapshot::{HeldSnapshot, SnapshotAccess};
use holdfast_postgres_server::copy::{CopyBlocks, rows_of};
use holdfast_postgres_server::layout::{Handling, Layout, Oid, WholeReason};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_source::{LayerWriter, TupleWriter};
use holdfast_types::{ErrorCode, Fault, RowSum};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::early_tables::EarlyTables;
use super::final_snapshot::DatabaseSnapshot;
use super::hold_guard::HoldGuard;
use super::replica_snapshot::ReplicaSnapshot;
use super::source_database::SourceDatabase;
use super::unreadable_relations::UnreadableRelations;
use crate::late_ddl::{ColumnTypes, check_names};
use crate::plan::ReadPurpose;
use crate::read::RowWriter;
use crate::spans::RelationSize;
use crate::unreadable_objects::{UnreadRelation, of_relation};

/// The number of additional concurrent parts. Only idle streams are used, so another job never
/// prolongs the snapshot.
const MORE_STREAMS: usize = 3;

struct RelationPart {
    /// The part's index in the relation.
    number: usize,
    layout: Layout,
    range: Option<PageRange>,
    /// The approximate size in bytes, for progress reports.
    bytes: u64,
}

impl RelationPart {
    fn name(&self) -> String {
        let name = self.layout.display_name();
        match self.range {
            Some(_) => format!("{name}, part {}", self.number + 1),
            None => name,
        }
    }
}

/// The objects and totals of a copied part, or of all parts of a relation.
#[derive(Default)]
pub(super) struct CopiedPart {
    pub(super) objects: Vec<String>,
    pub(super) sum: RowSum,
    pub(super) bytes: u64,
}

/// A session that reads parts, with the writer that stores them.
struct CopyStream {
    layer_writer: Box<dyn TupleWriter>,
    session: Option<Session>,
}

/// The streams that copy parts in parallel under one snapshot.
struct CopyPool<'a> {
    source: &'a SourceDatabase<'a>,
    unreadable: &'a UnreadableRelations,
    idle: Mutex<Vec<CopyStream>>,
    /// The access to the snapshot, which changes when a lost session of the snapshot is replaced.
    snapshot: Mutex<SnapshotAccess>,
    replica: ReplicaSnapshot<'a>,
}

/// Copies tables, and records the tables that cannot be read in `unreadable`.
pub(super) struct TableCopier<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) guard: &'a HoldGuard<'a>,
    pub(super) unreadable: &'a UnreadableRelations,
}

impl<'a> TableCopier<'a> {
    /// Copies all relations that the catalog stores in full and that have no early copy, and records their
    /// objects in it. Returns the bytes copied.
    pub(super) async fn copy_all(
        &self,
        view: &DatabaseSnapshot,
        early_tables: &EarlyTables,
        held: &mut HeldSnapshot,
        replica: ReplicaSnapshot<'a>,
        catalog: &mut DatabaseCatalog,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let mut bytes = 0;
        let mut tables = Vec::new();
        for entry in &catalog.relations {
            // A relation with a sum was already copied as a small relation.
            if !matches!(entry.content, Content::Whole { .. }) || entry.sum.is_some() {
                continue;
            }
            let oid = entry.layout.oid;
            if let Some(early) = early_tables.get(&oid)
                && early.purpose() == ReadPurpose::Copy
            {
                bytes += early.layer_copy().map_or(0, |copy| copy.bytes);
                continue;
            }
            let (heap_bytes, total_bytes) = view.sizes.get(&oid).copied().unwrap_or_default();
            tables.push(RelationSize {
                layout: entry.layout.clone(),
                heap_bytes,
                total_bytes,
            });
        }
        let mut copies = self
            .copy_tables(&tables, held, replica, layer_writer)
            .await?;
        for entry in &mut catalog.relations {
            if let Some(copy) = copies.remove(&entry.layout.oid)
                && let Content::Whole { objects } = &mut entry.content
            {
                objects.extend(copy.objects);
                entry.rows = Some(copy.sum.rows.0);
                entry.sum = Some(copy.sum);
                bytes += copy.bytes;
            }
        }
        Ok(bytes)
    }

    /// Copies tables into the layer, as `held` sees them.
    pub(super) async fn copy_tables(
        &self,
        tables: &[RelationSize],
        held: &mut HeldSnapshot,
        replica: ReplicaSnapshot<'a>,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<BTreeMap<Oid, CopiedPart>, Fault> {
        let Self {
            source,
            guard,
            unreadable,
        } = *self;
        let page_bytes = source.session.info().page_bytes;
        let pieces = split_into_parts(tables, page_bytes, |table| unreadable.find_bad_page(table));
        let count = pieces.len();
        let bytes = pieces.iter().map(|relation_part| relation_part.bytes).sum();
        source
            .backup
            .steps
            .begin("copying relations whole", count as u64, bytes);
        let usable = if held.is_exported() { MORE_STREAMS } else { 0 };
        let more = source
            .member
            .throttle
            .idle_streams(usable.min(count.saturating_sub(1)));
        let mut idle = Vec::new();
        for _ in 0..=more.len() {
            idle.push(CopyStream {
                layer_writer: layer_writer.tuple_writer()?,
                session: None,
            });
        }
        let at_once = idle.len();
        let pool = CopyPool {
            source,
            unreadable,
            idle: Mutex::new(idle),
            snapshot: Mutex::new(held.access()?),
            replica,
        };
        let mut copying = stream::iter(pieces)
            .map(|relation_part| pool.copy(relation_part))
            .buffer_unordered(at_once);
        let mut copied: BTreeMap<(Oid, usize), CopiedPart> = BTreeMap::new();
        while let Some((place, part)) = copying.try_next().await? {
            copied.insert(place, part);
            guard.check_wal_budget().await?;
            held.keep(source.env(), &source.dsn).await?;
            *pool.snapshot.lock() = held.access()?;
        }
        drop(copying);
        let mut copies: BTreeMap<Oid, CopiedPart> = BTreeMap::new();
        for ((table, _), part) in copied {
            let copy = copies.entry(table).or_default();
            copy.objects.extend(part.objects);
            copy.sum.merge(&part.sum);
            copy.bytes += part.bytes;
        }
        Ok(copies)
    }
}

/// Splits the relations to copy into parts. If reading a relation failed before, the part that
/// failed comes first. So do relations whose values may be names, which any rename can spoil.
fn split_into_parts(
    tables: &[RelationSize],
    page_bytes: u64,
    find_bad_page: impl Fn(Oid) -> Option<u32>,
) -> Vec<RelationPart> {
    let mut pieces = Vec::new();
    for table in tables {
        let layout = &table.layout;
        // Page ranges need the built-in heap, and cannot be combined with a table's own row filter.
        let has_pages = layout.handling != Handling::Whole(WholeReason::AccessMethod);
        let ranges = if has_pages && layout.filter.is_none() {
            pages::plan(table.heap_bytes, table.total_bytes, page_bytes)
        } else {
            vec![PageRange::ALL]
        };
        let is_cut = ranges.len() > 1;
        let bytes = table.total_bytes / ranges.len().max(1) as u64;
        let mut ranges: Vec<(usize, PageRange)> = ranges.into_iter().enumerate().collect();
        if let Some(page) = find_bad_page(layout.oid) {
            ranges.sort_by_key(|(_, range)| range.start.abs_diff(page));
        }
        pieces.extend(ranges.into_iter().map(|(number, range)| RelationPart {
            number,
            layout: layout.clone(),
            range: is_cut.then_some(range),
            bytes,
        }));
    }
    pieces.sort_by_key(|piece| !piece.layout.has_text_columns());
    pieces
}

impl CopyPool<'_> {
    /// Copies a part. The result is empty if the relation cannot be read.
    async fn copy(&self, relation_part: RelationPart) -> Result<((Oid, usize), CopiedPart), Fault> {
        let place = (relation_part.layout.oid, relation_part.number);
        let source = self.source;
        if self.unreadable.contains(relation_part.layout.oid) {
            return Ok((place, CopiedPart::default()));
        }
        let copy_stream = self.idle.lock().pop();
        let mut copy_stream = copy_stream
            .ok_or_else(|| Fault::internal("more parts are being read than there are streams"))?;
        let kept = copy_stream.session.take();
        let connect = async {
            match kept {
                Some(session) => Ok(session),
                None => source.open_data_session().await,
            }
        };
        let steps = &source.backup.steps;
        let name = relation_part.name();
        steps.started(&name);
        // Each part has its own transaction, so a relation is only locked while it is read.
        let snapshot = self.snapshot.lock().clone();
        let session = snapshot.enter(Purpose::Data, connect).await?;
        let types = ColumnTypes::of(&session, [&relation_part.layout]).await?;
        let writer = copy_stream.layer_writer.as_mut();
        let range = relation_part.range.unwrap_or(PageRange::ALL);
        let on_replica = self.replica.read(&relation_part.layout, range, |session| {
            self.read(&relation_part, session, writer)
        });
        let read = match Box::pin(on_replica).await.transpose() {
            Some(read) => read.map(|copied| (session, copied)),
            None => {
                self.read(&relation_part, session, copy_stream.layer_writer.as_mut())
                    .await
            }
        };
        // An altered type can also be the cause of an error.
        let checked = types.check(&source.session).await;
        checked.map_err(|fault| fault.context(relation_part.layout.display_name()))?;
        let copied = match read {
            Ok((session, copied)) => {
                if types.has_names {
                    check_names(&session, &source.session).await?;
                }
                session.end_read().await?;
                if !session.is_loan() {
                    copy_stream.session = Some(session);
                }
                copied
            }
            Err(fault) => {
                let page = relation_part.range.map_or(0, |range| range.start);
                self.unreadable.add(UnreadRelation {
                    layout: relation_part.layout.clone(),
                    fault: of_relation(source.backup, fault)?,
                    page: Some(page),
                });
                CopiedPart::default()
            }
        };
        self.idle.lock().push(copy_stream);
        steps.ended(&name, relation_part.bytes);
        Ok((place, copied))
    }

    async fn read(
        &self,
        relation_part: &RelationPart,
        session: Session,
        layer_writer: &mut dyn TupleWriter,
    ) -> Result<(Session, CopiedPart), Fault> {
        let source = self.source;
        let layout = &relation_part.layout;
        let forms = RowForms::read(&session, layout, &layout.schema, &layout.name).await?;
        let forms = Arc::new(forms);
        let opened = match relation_part.range {
            Some(range) => open_range_within(session, layout, range).await?,
            None => open_whole(session, layout).await?,
        };
        let OpenOutcome::Reading(mut part) = opened else {
            return Err(Fault::new(
                ErrorCode::HistoryGone,
                format!(
                    "{} was truncated, altered or dropped after its snapshot was taken",
                    layout.display_name()
                ),
            )
            .hint("the final step is retried with a newer snapshot"));
        };
        let columns = layout.columns.len();
        let mut copied = CopiedPart::default();
        let mut writer = RowWriter::begin(layer_writer, layout).await?;
        let mut blocks = Some(CopyBlocks::default());
        while let Some(reader) = &mut blocks {
            let chunk = match part.next().await.transpose() {
                Ok(chunk) => chunk,
                Err(fault) => return Err(writer.cut_short(fault).await),
            };
            let rows = match chunk {
                Some(chunk) => {
                    source.member.throttle.pass(chunk.len() as u64).await;
                    reader.feed(chunk)?
                }
                None => blocks.take().unwrap_or_default().finish()?,
            };
            let Some(rows) = rows else {
                continue;
            };
            let forms = Arc::clone(&forms);
            let own = rows.clone();
            let summing = source.env().blocking(move || sum_of(&forms, &own, columns));
            let (sum, ()) = futures::try_join!(summing, writer.push(rows))?;
            copied.sum.merge(&sum);
            if writer.bytes() >= source.backup.part_size.0 {
                writer = writer
                    .next(layout, &mut copied.objects, &mut copied.bytes)
                    .await?;
            }
        }
        let (name, bytes) = writer.end_named().await?;
        copied.objects.extend(name);
        copied.bytes += bytes;
        Ok((part.finish().await?, copied))
    }
}

pub(super) fn sum_of(forms: &RowForms, rows: &Bytes, columns: usize) -> Result<RowSum, Fault> {
    let mut sum = RowSum::default();
    let mut buffers = SumBuffers::default();
    for row in rows_of(rows, columns) {
        forms.add_stored(&mut sum, row?, &mut buffers)?;
    }
    Ok(sum)
}
