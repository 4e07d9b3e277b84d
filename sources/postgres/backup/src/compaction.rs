//! Compaction, which merges a database's layers into one without contacting the server.
//!
//! Each relation's changed rows are folded across all layers, as in a restore, and written as one
//! layer's changes. If one of the layers has a full copy of a relation, its final state is written
//! in full. Everything else, including the schema, comes from the last layer.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use holdfast_postgres_layer::catalog::{
    Content, DatabaseCatalog, RelationEntry, no_catalog, split_relation_id,
};
use holdfast_postgres_layer::entry_writer::{EntryForm, EntryWriter};
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_layer::large_object_chunks::{self, ChunkWriter};
use holdfast_postgres_layer::lineage::{Base, added_values, broken, read_part};
use holdfast_postgres_layer::row_balance::sum_net_rows;
use holdfast_postgres_layer::shared_rows::{SharedWriter, block_of};
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_state::{
    DatabaseState, SelectedRelation, StoredChanges, TableItem, TableReader,
};
use holdfast_source::{LayerReader, LayerWriter, LoggedCompaction, Row};
use holdfast_types::{ByteCount, Fault, Hlc, KeyRange, MemberEnd, Relation, SettledDatabase};
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::PostgresMember;
use crate::read::RowWriter;

/// See [`holdfast_source::LoggedSource::compact`].
pub(crate) async fn compact(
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
    let mut state = DatabaseState::new(read_part(layer_reader, oid).await?);
    // A relation that the last layer has in full has no changes to merge.
    let entries = state.newest()?.catalog.relations.iter();
    let merged =
        entries.filter(|entry| entry.content == Content::Base || entry.content.continues());
    state.resolve_part(&merged.map(|entry| entry.layout.oid).collect())?;
    compaction
        .steps
        .begin("reading the rows that changed", 0, 0);
    let scratch = member.scratch_dirs.take().await?;
    let merging = LayerMerge {
        scratch_dirs: &member.scratch_dirs,
        changes: StoredChanges::read(scratch, &state, layer_reader).await?,
        state: &state,
        layer_reader,
        part_size: compaction.part_size.0,
        small_bytes: member.limits.small_relation,
    };
    compaction.steps.begin("writing the merged layer", 0, 0);
    let mut catalog = merging.catalog()?;
    let mut read = merging.rewrite(&mut catalog, layer_writer).await?;
    let rebuilt = state
        .relations
        .iter()
        .filter(|relation| merging.is_rebuilt(relation));
    let rebuilt: BTreeSet<_> = rebuilt.map(|relation| relation.layout.oid).collect();
    let writer = EntryWriter::new(
        merging.changes.rows().rows(),
        EntryForm::Final,
        Arc::new(rebuilt),
    );
    let changes = writer.write(&member.env, merging.part_size, layer_writer);
    let changes = changes.await?;
    catalog.rows = changes.names;
    catalog.has_linked_rows = changes.has_linked_rows;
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

/// The inputs and limits of one compaction.
struct LayerMerge<'a> {
    scratch_dirs: &'a Arc<ScratchDirs>,
    /// The end of the last layer, with the relations whose changes are merged.
    state: &'a DatabaseState,
    changes: Arc<StoredChanges>,
    layer_reader: &'a dyn LayerReader,
    part_size: u64,
    /// The maximum size of a relation that shares an object with others, in bytes.
    small_bytes: u64,
}

impl LayerMerge<'_> {
    /// Whether all of a relation's rows are written, and not only the changed ones, because one of
    /// the layers has its base.
    fn is_rebuilt(&self, relation: &SelectedRelation) -> bool {
        let oldest = relation
            .changes
            .first()
            .and_then(|place| self.state.layers.get(*place));
        let oldest = oldest.and_then(|layer| layer.relation(relation.layout.oid));
        match relation.base {
            Base::Before => false,
            // The relation was truncated. It continues if the truncating layer continues an earlier
            // one.
            Base::Nothing => oldest.is_none_or(|entry| entry.content != Content::Continued),
            Base::Spans(_) | Base::Named(..) | Base::Shared(..) => true,
        }
    }

    /// Builds the merged catalog from the last layer's, with the first layer's start. So far it
    /// names only the objects of relations that will be copied.
    fn catalog(&self) -> Result<DatabaseCatalog, Fault> {
        let layers = &self.state.layers;
        let newest = &self.state.newest()?.catalog;
        let oldest = layers.first().map_or(newest, |layer| &layer.catalog);
        let mut relations = newest.relations.clone();
        for entry in &mut relations {
            let oid = entry.layout.oid;
            let Some(relation) = self.state.relation(oid) else {
                continue;
            };
            if self.is_rebuilt(relation) {
                entry.truncated = None;
                entry.net_rows = None;
                entry.content = Content::Whole {
                    objects: Vec::new(),
                };
                continue;
            }
            entry.truncated = relation.truncated;
            entry.net_rows = sum_net_rows(layers, oid, &relation.base, &relation.changes);
            entry.content = match added_values(layers, oid) {
                Some(added) if entry.truncated.is_none() => Content::Carried { added },
                _ => Content::Continued,
            };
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
            mismatches: layers
                .iter()
                .flat_map(|layer| layer.catalog.mismatches.clone())
                .collect(),
            ..newest.clone()
        })
    }

    /// Writes the final state of each relation that is stored in full. Returns the bytes written.
    async fn rewrite(
        &self,
        catalog: &mut DatabaseCatalog,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let last = self.state.newest()?.layer;
        let mut bytes = self.copy_shared(last, catalog, layer_writer).await?;
        let names = std::mem::take(&mut catalog.shared);
        let mut shared = SharedWriter::new(catalog.end, self.part_size, names);
        let mut entries: Vec<_> = catalog.relations.iter_mut().collect();
        // A shared object is sorted.
        entries.sort_by_key(|entry| entry.layout.oid);
        for entry in entries {
            let Content::Whole { objects } = &mut entry.content else {
                continue;
            };
            if let Some(relation) = self.state.relation(entry.layout.oid) {
                bytes += self
                    .rebuild(relation, entry, &mut shared, layer_writer)
                    .await?;
                continue;
            }
            let (names, copied_bytes) = self
                .copy(last, objects, &entry.layout, layer_writer)
                .await?;
            *objects = names;
            bytes += copied_bytes;
        }
        catalog.shared = shared.finish(layer_writer).await?;
        Ok(bytes)
    }

    /// Writes all rows of a relation, and records their objects in its entry. Returns their bytes.
    async fn rebuild(
        &self,
        relation: &SelectedRelation,
        entry: &mut RelationEntry,
        shared: &mut SharedWriter,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let layout = &relation.layout;
        let changes = Some(&self.changes);
        let table = TableReader::open(
            self.state,
            relation,
            changes,
            self.scratch_dirs,
            self.layer_reader,
        )
        .await?;
        let items = table.read(RowForms::counting(), self.layer_reader, |block| {
            Ok(block.bytes)
        });
        let mut rows = items.try_filter_map(|item| {
            future::ready(match item {
                TableItem::Rows(bytes, _) => Ok(Some(bytes).filter(|bytes| !bytes.is_empty())),
                // A failed check must fail the compaction, because a new copy of the wrong rows
                // would look correct.
                TableItem::End(checked) => checked.map(|_| None),
            })
        });
        let mut small: Vec<Bytes> = Vec::new();
        let mut bytes = 0;
        while bytes <= self.small_bytes
            && let Some(block) = rows.try_next().await?
        {
            bytes += block.len() as u64;
            small.push(block);
        }
        if bytes <= self.small_bytes {
            if bytes > 0 {
                let blocks = small
                    .into_iter()
                    .map(|rows| block_of(rows, layout.columns.len()));
                let blocks = blocks.collect::<Result<_, Fault>>()?;
                let object = shared.relation(layout.oid, blocks, layer_writer).await?;
                entry.content = Content::Shared { object };
            }
            return Ok(bytes);
        }
        let mut objects = Vec::new();
        let mut bytes = 0;
        let mut writer = RowWriter::begin(layer_writer, layout).await?;
        let mut rows = stream::iter(small.into_iter().map(Ok)).chain(rows);
        while let Some(block) = rows.try_next().await? {
            writer.push(block).await?;
            if writer.bytes() >= self.part_size {
                writer = writer.next(layout, &mut objects, &mut bytes).await?;
            }
        }
        let (name, more) = writer.end_named().await?;
        objects.extend(name);
        entry.content = Content::Whole { objects };
        Ok(bytes + more)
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
        layout: &Layout,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(Vec<String>, u64), Fault> {
        let mut copied = Vec::with_capacity(names.len());
        let mut bytes = 0;
        for name in names {
            let mut writer = RowWriter::begin(layer_writer, layout).await?;
            let mut blocks = self.layer_reader.tuples(layer, name);
            while let Some(block) = blocks.try_next().await? {
                bytes += block.bytes.len() as u64;
                writer.push(block.bytes).await?;
            }
            let (copy, _) = writer.end_named().await?;
            copied.extend(copy);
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
        let last = self.state.newest()?.layer;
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
        let (chunks, changed) =
            large_object_chunks::merge(&self.state.layers, self.layer_reader).await?;
        parts.changed = large_object_chunks::write_changed(changed, layer_writer).await?;
        let mut writer = ChunkWriter::begin(layer_writer, self.part_size).await?;
        writer.take(chunks).await?;
        let bytes;
        (parts.chunks, bytes) = writer.finish().await?;
        Ok(bytes)
    }
}
