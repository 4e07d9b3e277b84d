//! Compaction, which merges a database's layers into one without contacting the server.
//!
//! Each relation's changed rows are folded across all layers, as in a restore, and written as one
//! layer's changes. If one of the layers has a full copy of a relation, its final state is written
//! in full. Everything else, including the schema, comes from the last layer.

mod final_rows;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_env::Env;
use holdfast_source::{LayerReader, LayerWriter, LoggedCompaction, Row, TupleBlock};
use holdfast_types::{ByteCount, Fault, Hlc, KeyRange, MemberEnd, Relation, SettledDatabase};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::final_rows::{BaseFilter, ChangedRows};
use super::PostgresMember;
use super::read::RowWriter;
use crate::layer::catalog::{Content, DatabaseCatalog, no_catalog, split_relation_id};
use crate::layer::entry_writer::{EntryForm, EntryWriter};
use crate::layer::large_object_chunks::{self, ChunkWriter};
use crate::layer::lineage::{
    Base, LayerCatalog, Lineage, StoredLayout, added_values, broken, read_part,
};
use crate::layer::row_balance::{CountedChanges, RowBalance, check_surplus, sum_net_rows};
use crate::layer::rows::relation_of;
use crate::layer::shared_rows::{SharedWriter, block_of};
use crate::log::fold::{Fold, KeepVersions, NetChanges, RelationRange};
use crate::log::multiset;
use crate::log::scratch_dirs::{ScratchDir, ScratchDirs};

use crate::server::layout::{Layout, Oid};

/// See [`holdfast_source::LoggedSource::compact`].
pub(super) async fn compact(
    member: &PostgresMember,
    compaction: &LoggedCompaction,
    database: &Relation,
    layer_reader: &dyn LayerReader,
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    if let Some(position) = database.dropped_at {
        // The last layer omits this database, so the merged layer does too, with the same end.
        layer_writer.catalog(no_catalog()).await?;
        layer_writer.advance(None, ByteCount(0)).await?;
        let at = Hlc::ZERO;
        return Ok(SettledDatabase {
            end: MemberEnd { position, at },
            relations: vec![database.clone()],
            keeps_history: true,
        });
    }
    let (oid, _) = split_relation_id(database.id);
    let layers = read_part(layer_reader, oid).await?;
    let mut merging = LayerMerge {
        env: &member.env,
        scratch_dirs: &member.scratch_dirs,
        ranges: BTreeMap::new(),
        lineages: lineages(&layers)?,
        layers: &layers,
        layer_reader,
        part_size: compaction.part_size.0,
        small_bytes: member.limits.small_relation,
    };
    (compaction.steps).begin("reading the rows that changed", 0, 0);
    let scratch = member.scratch_dirs.take().await?;
    let memory = member.limits.fold_memory;
    let folded = merging.fold(&scratch, memory, false).await?;
    let first = merging.fold(&scratch, memory, true).await?;
    let index = move || {
        let balance = RowBalance {
            first: Some(CountedChanges::of(&first)?),
            all: CountedChanges::of(&folded)?,
        };
        let base_filter = BaseFilter {
            touched: folded.touched()?,
            balance: Some(balance),
            surplus: 0,
        };
        Ok::<_, Fault>((base_filter, folded.relations()?, folded))
    };
    let (touched, ranges, folded) = member.env.blocking(index).await?;
    merging.ranges = ranges;
    (compaction.steps).begin("writing the merged layer", 0, 0);
    let mut catalog = merging.catalog()?;
    let mut read = merging
        .rewrite(&folded, touched, &mut catalog, layer_writer)
        .await?;
    let rebuilt = merging.lineages.iter();
    let rebuilt: BTreeSet<Oid> = rebuilt
        .filter_map(|(oid, made)| made.is_rebuilt.then_some(*oid))
        .collect();
    let writer = EntryWriter::new(folded.rows(), EntryForm::Final, Arc::new(rebuilt));
    let changes = writer.write(&member.env, merging.part_size, layer_writer);
    let changes = changes.await?;
    catalog.rows = changes.names;
    catalog.count_changes(&changes.relations);
    read += changes.bytes + merging.copy_objects(&mut catalog, layer_writer).await?;
    layer_writer.catalog(catalog.encode()?).await?;
    layer_writer.advance(None, ByteCount(read)).await?;
    Ok(
        catalog.settled_as(database.name.database.as_str(), |entry| {
            entry.content.continues()
        }),
    )
}

/// A relation whose changes must be merged.
struct MergedRelation {
    layout: Arc<Layout>,
    lineage: Lineage,
    /// The rows that the changes add to the base, if they were counted.
    net_rows: Option<i64>,
    /// Whether all rows are written, and not only the changed ones, because one of the layers has
    /// the relation's base.
    is_rebuilt: bool,
}

/// Returns the relations with changes to merge. Those that the last layer has in full have none.
fn lineages(layers: &[LayerCatalog]) -> Result<BTreeMap<Oid, MergedRelation>, Fault> {
    let newest = newest(layers)?;
    let mut made = BTreeMap::new();
    for entry in &newest.catalog.relations {
        if entry.content != Content::Base && !entry.content.continues() {
            continue;
        }
        let lineage = Lineage::of(layers, &entry.layout, |_, entry| entry.truncated)?;
        let oldest = lineage.changes.first().and_then(|place| layers.get(*place));
        let oldest = oldest.and_then(|layer| layer.relation(entry.layout.oid));
        let is_continued = match lineage.base {
            Base::Before => true,
            // The relation was truncated. It continues if the truncating layer continues an earlier
            // one.
            Base::Nothing => oldest.is_some_and(|entry| entry.content == Content::Continued),
            Base::Spans(_) | Base::Named(..) | Base::Shared(..) => false,
        };
        let relation = MergedRelation {
            layout: Arc::new(entry.layout.clone()),
            net_rows: sum_net_rows(layers, entry.layout.oid, &lineage.base, &lineage.changes),
            lineage,
            is_rebuilt: !is_continued,
        };
        made.insert(entry.layout.oid, relation);
    }
    Ok(made)
}

fn newest(layers: &[LayerCatalog]) -> Result<&LayerCatalog, Fault> {
    layers.last().ok_or_else(|| broken("there are no layers"))
}

/// The inputs and limits of one compaction.
struct LayerMerge<'a> {
    env: &'a Env,
    scratch_dirs: &'a Arc<ScratchDirs>,
    /// Where each relation is in the fold.
    ranges: BTreeMap<Oid, RelationRange>,
    layers: &'a [LayerCatalog],
    lineages: BTreeMap<Oid, MergedRelation>,
    layer_reader: &'a dyn LayerReader,
    part_size: u64,
    /// The maximum size of a relation that shares an object with others, in bytes.
    small_bytes: u64,
}

impl LayerMerge<'_> {
    /// Folds the layers' changed rows, including deletions, or only those that make page ranges exact.
    async fn fold(
        &self,
        scratch: &ScratchDir,
        memory: usize,
        is_of_ranges: bool,
    ) -> Result<NetChanges, Fault> {
        let own = scratch.clone();
        let new = move || {
            let disk = Arc::clone(&own.env().disk);
            Ok::<_, Fault>(Fold::new(
                KeepVersions::Last,
                disk,
                &own.part(if is_of_ranges { "ranges" } else { "merged" })?,
                memory,
            ))
        };
        let mut fold = self.env.blocking(new).await?;
        for (place, layer) in self.layers.iter().enumerate() {
            let layouts = self.lineages.iter();
            let layouts = layouts.filter(|(_, made)| {
                made.lineage.changes.contains(&place)
                    && (!is_of_ranges || made.lineage.base == Base::Spans(place))
            });
            let layouts: BTreeMap<Oid, StoredLayout> = layouts
                .map(|(oid, made)| (*oid, StoredLayout::at(self.layers, place, &made.layout)))
                .collect();
            let layouts = Arc::new(layouts);
            if layouts.is_empty() || layer.catalog.rows.is_empty() {
                continue;
            }
            let names = &layer.catalog.rows;
            let mut batches = self.layer_reader.rows(layer.layer, names, KeyRange::all());
            while let Some(batch) = batches.try_next().await? {
                let layouts = Arc::clone(&layouts);
                let work = move || {
                    for row in &batch {
                        if let Some(layout) = layouts.get(&relation_of(row)?) {
                            fold.put(layout.read_change(row)?)?;
                        }
                    }
                    Ok::<_, Fault>(fold)
                };
                fold = self.env.blocking(work).await?;
            }
        }
        self.env.blocking(move || fold.finish()).await
    }

    /// Builds the merged catalog from the last layer's, with the first layer's start. So far it
    /// names only the objects of relations that will be copied.
    fn catalog(&self) -> Result<DatabaseCatalog, Fault> {
        let newest = &newest(self.layers)?.catalog;
        let oldest = self.layers.first().map_or(newest, |layer| &layer.catalog);
        let mut relations = newest.relations.clone();
        for entry in &mut relations {
            if let Some(made) = self.lineages.get(&entry.layout.oid) {
                entry.truncated = made.lineage.truncated.filter(|_| !made.is_rebuilt);
                entry.net_rows = made.net_rows.filter(|_| !made.is_rebuilt);
                entry.content = match added_values(self.layers, entry.layout.oid) {
                    _ if made.is_rebuilt => Content::Whole {
                        objects: Vec::new(),
                    },
                    Some(added) if entry.truncated.is_none() => Content::Carried { added },
                    _ => Content::Continued,
                };
            }
        }
        Ok(DatabaseCatalog {
            start: oldest.start,
            continues: oldest.continues,
            history: false,
            relations,
            rows: Vec::new(),
            versions: Vec::new(),
            truncations: Vec::new(),
            commit_times: Vec::new(),
            transactions: Vec::new(),
            unplanned: Vec::new(),
            ..newest.clone()
        })
    }

    /// Writes the final state of each relation that is stored in full. Returns the bytes written.
    async fn rewrite(
        &self,
        folded: &NetChanges,
        touched: BaseFilter,
        catalog: &mut DatabaseCatalog,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let last = newest(self.layers)?.layer;
        let mut bytes = self.copy_shared(last, catalog, layer_writer).await?;
        let names = std::mem::take(&mut catalog.shared);
        let mut shared = SharedWriter::new(catalog.end, self.part_size, names);
        let touched = Arc::new(Mutex::new(touched));
        let changed = ChangedRows::share(folded);
        let mut entries: Vec<_> = catalog.relations.iter_mut().collect();
        // Follow the order of the changed rows, which are read only once.
        entries.sort_by_key(|entry| entry.layout.oid);
        for entry in entries {
            let Content::Whole { objects } = &mut entry.content else {
                continue;
            };
            let Some(made) = self.lineages.get(&entry.layout.oid) else {
                let columns = columns_of(&entry.layout)?;
                let copied = self.copy(last, objects, columns, layer_writer).await?;
                (*objects, bytes) = (copied.0, bytes + copied.1);
                continue;
            };
            // The scratch directory outlives the files in it.
            let (_scratch, touched, changed) = if made.layout.is_multiset() {
                let scratch = self.scratch_dirs.take().await?;
                let range = self
                    .ranges
                    .get(&made.layout.oid)
                    .copied()
                    .unwrap_or_default();
                let merging = multiset::merge(
                    &scratch,
                    &made.layout,
                    (folded, range),
                    self.read_base(made).await?,
                );
                let merged = Box::pin(merging).await?;
                check_surplus(&made.layout, merged.surplus)?;
                let own = BaseFilter {
                    touched: merged.replaced,
                    balance: None,
                    surplus: 0,
                };
                (
                    Some(scratch),
                    Arc::new(Mutex::new(own)),
                    ChangedRows::share(&merged.rows),
                )
            } else {
                (None, Arc::clone(&touched), Arc::clone(&changed))
            };
            let mut rows = self.final_rows(made, &touched, &changed).await?;
            let mut small = Vec::new();
            let mut small_bytes = 0;
            while small_bytes <= self.small_bytes
                && let Some(block) = rows.try_next().await?
            {
                small_bytes += block.len() as u64;
                small.push(block);
            }
            if small_bytes <= self.small_bytes {
                bytes += small_bytes;
                if small_bytes > 0 {
                    let columns = made.layout.columns.len();
                    let rows = small.into_iter().map(|bytes| block_of(bytes, columns));
                    let rows = rows.collect::<Result<_, Fault>>()?;
                    let object = shared.relation(made.layout.oid, rows, layer_writer).await?;
                    entry.content = Content::Shared { object };
                }
            } else {
                let mut writer = RowWriter::begin(layer_writer, &made.layout).await?;
                let mut rows = stream::iter(small.into_iter().map(Ok)).chain(rows);
                while let Some(block) = rows.try_next().await? {
                    writer.push(block).await?;
                    if writer.bytes() >= self.part_size {
                        writer = writer.next(&made.layout, objects, &mut bytes).await?;
                    }
                }
                let (name, more) = writer.end_named().await?;
                objects.extend(name);
                bytes += more;
            }
            touched.lock().end_relation(made)?;
            // Any existing counts refer to an earlier state.
            (entry.rows, entry.sum) = (None, None);
        }
        catalog.shared = shared.finish(layer_writer).await?;
        Ok(bytes)
    }

    async fn read_base(
        &self,
        made: &MergedRelation,
    ) -> Result<BoxStream<'_, Result<TupleBlock, Fault>>, Fault> {
        let (oid, base) = (made.layout.oid, &made.lineage.base);
        let (layer, objects) = base.objects(self.layers, oid, self.layer_reader).await?;
        let blocks = stream::iter(objects)
            .flat_map(move |object| object.blocks(self.layer_reader, layer, oid));
        Ok(blocks.boxed())
    }

    /// Streams a relation's final rows: the unchanged base rows, then the changed rows.
    async fn final_rows(
        &self,
        made: &MergedRelation,
        touched: &Arc<Mutex<BaseFilter>>,
        changed: &Arc<Mutex<ChangedRows>>,
    ) -> Result<BoxStream<'_, Result<Bytes, Fault>>, Fault> {
        let oid = made.layout.oid;
        let (base, blocks) = (&made.lineage.base, self.read_base(made).await?);
        let (layout, touched) = (Arc::clone(&made.layout), Arc::clone(touched));
        let stored = Arc::new(StoredLayout::of_base(self.layers, base, &layout));
        let base = blocks.and_then(move |block| {
            let (layout, touched) = (Arc::clone(&layout), Arc::clone(&touched));
            let stored = Arc::clone(&stored);
            self.env.blocking(move || {
                touched
                    .lock()
                    .keep_untouched(&stored.read_block(block)?, &layout)
            })
        });
        let changed = stream::try_unfold(Arc::clone(changed), move |changed| async move {
            let own = Arc::clone(&changed);
            let next = self.env.blocking(move || own.lock().next_of(oid)).await?;
            Ok::<_, Fault>((!next.is_empty()).then_some((next, changed)))
        });
        Ok(base.chain(changed).boxed())
    }

    /// Copies the last layer's shared objects, which do not depend on other layers. Returns the
    /// bytes copied.
    async fn copy_shared(
        &self,
        last: usize,
        catalog: &mut DatabaseCatalog,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let mut bytes = 0;
        for name in &mut catalog.shared {
            let names = std::slice::from_ref(name);
            let mut batches = self.layer_reader.rows(last, names, KeyRange::all());
            while let Some(batch) = batches.try_next().await? {
                bytes += batch.iter().map(Row::logical_len).sum::<usize>() as u64;
                layer_writer.rows(batch).await?;
            }
            let copied = layer_writer.end_rows().await?;
            *name = copied.ok_or_else(|| broken("a shared object is empty"))?;
        }
        Ok(bytes)
    }

    /// Copies tuple objects unchanged. Returns their new names and the bytes copied.
    async fn copy(
        &self,
        layer: usize,
        names: &[String],
        columns: u16,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(Vec<String>, u64), Fault> {
        let (mut copied, mut bytes) = (Vec::with_capacity(names.len()), 0);
        for name in names {
            layer_writer.begin_tuples(columns).await?;
            let mut blocks = self.layer_reader.tuples(layer, name);
            while let Some(block) = blocks.try_next().await? {
                bytes += block.bytes.len() as u64;
                layer_writer.tuples(block.bytes).await?;
            }
            copied.extend(layer_writer.end_tuples().await?);
        }
        Ok((copied, bytes))
    }

    /// Copies the schema, globals, sequences and large objects. Returns the size of the large
    /// objects in bytes.
    async fn copy_objects(
        &self,
        catalog: &mut DatabaseCatalog,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let last = newest(self.layers)?.layer;
        for name in [
            &mut catalog.schema,
            &mut catalog.globals,
            &mut catalog.sequences,
        ] {
            let blob = self.layer_reader.blob(last, name).await?;
            *name = layer_writer.catalog(blob).await?;
        }
        let parts = &mut catalog.large_objects;
        for name in &mut parts.descriptions {
            let blob = self.layer_reader.blob(last, name).await?;
            *name = layer_writer.catalog(blob).await?;
        }
        let (chunks, changed) = large_object_chunks::merge(self.layers, self.layer_reader).await?;
        parts.changed = large_object_chunks::write_changed(changed, layer_writer).await?;
        let mut writer = ChunkWriter::begin(layer_writer, self.part_size).await?;
        writer.take(chunks).await?;
        let bytes;
        (parts.chunks, bytes) = writer.finish().await?;
        Ok(bytes)
    }
}

fn columns_of(layout: &Layout) -> Result<u16, Fault> {
    u16::try_from(layout.columns.len())
        .map_err(|_| Fault::corrupted(format!("{} has too many columns", layout.display_name())))
}
