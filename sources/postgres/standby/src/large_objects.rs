//! A standby's large objects. Its steps write their contents, and they belong to its own role. The promotion adds
//! the empty ones, removes the surplus ones, and gives each its owner, privileges and comment.
//!
//! No reader may read them. So they can be of an earlier state than the rows, unless a generated column reads them.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::large_object_chunks::{COLUMNS, Chunks, merge};
use holdfast_postgres_layer::point::PG_LARGEOBJECT;
use holdfast_postgres_log::fold::Fold;
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_restore::Marks;
use holdfast_postgres_restore::load::large_object_contents::{
    ContentWriter, MAX_REMOVALS, OidRange,
};
use holdfast_postgres_restore::load::large_object_writer::complete_large_objects;
use holdfast_postgres_restore::load::large_objects::{
    PAGE_KEY, PeekedChunks, for_roles, read_chunks, read_list, sort_pages, start_pages,
};
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_schema::large_objects::LargeObject;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::tuple::Tuple;
use holdfast_postgres_state::point::RestoredPoint;
use holdfast_postgres_state::table_copies::{RowSink, TableCopies};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{ErrorCode, Fault};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use super::table_writer::make_entry;

const LAST_OID: Oid = Oid(u32::MAX);

/// The state whose large objects a standby has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LargeObjectRecord {
    /// The end of its last layer.
    layer_end: WalPosition,
    /// Those of their pages, if it is a complete point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    copies: Option<TableCopies>,
}

/// What leads from one state's large objects to another's.
enum Difference<'a> {
    /// The pages that are gone or rewritten, and the new ones. Some may be in both.
    Pages {
        removed: Chunks<'a>,
        added: Chunks<'a>,
    },
    /// The whole contents of some objects, or of all.
    Objects {
        chunks: Chunks<'a>,
        changed: Option<BTreeSet<Oid>>,
    },
}

impl<'a> Difference<'a> {
    fn of_all(chunks: Chunks<'a>) -> Self {
        Self::Objects {
            chunks,
            changed: None,
        }
    }
}

struct PageSorter(Fold);

impl RowSink for PageSorter {
    fn take(&mut self, row: &[u8]) -> Result<(), Fault> {
        let row = Tuple::parse(Bytes::copy_from_slice(row), COLUMNS.into())?;
        self.0.put(make_entry(Key::of(&row, PAGE_KEY)?, row))
    }
}

/// The part of a step that writes large objects.
pub(crate) struct LargeObjectStep<'a> {
    pub(crate) restore: &'a LoggedRestore,
    pub(crate) session: &'a Session,
    /// The state to move to.
    pub(crate) database: &'a SelectedDatabase,
    pub(crate) scratch_dirs: &'a Arc<ScratchDirs>,
    pub(crate) layer_reader: &'a dyn LayerReader,
    /// Whether they may stay at an earlier state.
    pub(crate) may_wait: bool,
}

impl<'a> LargeObjectStep<'a> {
    /// Returns the new record. `is_continued` says whether the state has the same history as the old one.
    pub(crate) async fn take(
        &self,
        old: Option<LargeObjectRecord>,
        is_continued: bool,
    ) -> Result<Option<LargeObjectRecord>, Fault> {
        let state = &self.database.state;
        if state.newest()?.catalog.large_objects.count == 0 {
            if old.is_some() {
                self.write(Difference::of_all(stream::empty().boxed()))
                    .await?;
            }
            return Ok(None);
        }
        let new = LargeObjectRecord {
            layer_end: state
                .stored_layers()
                .last()
                .map(|layer| layer.catalog.end)
                .unwrap_or_default(),
            copies: state.point().map(|point| point.list_copies(PG_LARGEOBJECT)),
        };
        let continued = if is_continued { old } else { None };
        let difference = match continued {
            Some(old) if old == new || old.copies.is_some() && old.copies == new.copies => {
                return Ok(Some(new));
            }
            Some(old) if self.awaits_point(&old) => return Ok(Some(old)),
            Some(old) => self.read_difference(&old, &new).await?,
            None => None,
        };
        let difference = match difference {
            Some(difference) => difference,
            None => self.read_all().await?,
        };
        self.write(difference).await?;
        Ok(Some(new))
    }

    /// Whether the state is the first incremental after a point. The next point will differ little from that one,
    /// but nothing says how it differs from the incremental.
    fn awaits_point(&self, old: &LargeObjectRecord) -> bool {
        let state = &self.database.state;
        let is_next_incremental = match state.layers_after(old.layer_end) {
            [layer] => layer.catalog.large_objects.changed.is_some(),
            layers => layers.is_empty(),
        };
        old.copies.is_some() && state.point().is_none() && is_next_incremental && self.may_wait
    }

    async fn read_all(&self) -> Result<Difference<'a>, Fault> {
        let env = self.scratch_dirs.env();
        let chunks = read_chunks(
            env,
            self.scratch_dirs,
            &self.database.state,
            self.layer_reader,
        )
        .await?;
        Ok(Difference::of_all(chunks))
    }

    /// Returns `None` if the collection does not have it.
    async fn read_difference(
        &self,
        old: &LargeObjectRecord,
        new: &LargeObjectRecord,
    ) -> Result<Option<Difference<'a>>, Fault> {
        let state = &self.database.state;
        let layers = state.layers_after(old.layer_end);
        match (&old.copies, state.point().zip(new.copies.as_ref())) {
            (Some(earlier), Some((point, later))) if earlier.count_shared(later) > 0 => {
                match self.read_pages(earlier, point).await {
                    // The earlier point may have expired.
                    Err(fault) if fault.code == ErrorCode::NotFound => Ok(None),
                    pages => pages.map(Some),
                }
            }
            (_, None) if !layers.is_empty() => {
                let (chunks, changed) = merge(layers, self.layer_reader).await?;
                Ok(Some(Difference::Objects { chunks, changed }))
            }
            _ => Ok(None),
        }
    }

    async fn read_pages(
        &self,
        earlier: &TableCopies,
        point: &RestoredPoint,
    ) -> Result<Difference<'a>, Fault> {
        let scratch = self.scratch_dirs.take().await?;
        let sorters = [
            PageSorter(start_pages(&scratch, "removed").await?),
            PageSorter(start_pages(&scratch, "added").await?),
        ];
        let [removed, added] = point
            .read_difference(
                scratch.env(),
                PG_LARGEOBJECT,
                earlier,
                sorters,
                self.layer_reader,
            )
            .await?;
        let page_bytes = point.contents.page_bytes;
        Ok(Difference::Pages {
            removed: sort_pages(scratch.clone(), removed.0, page_bytes).await?,
            added: sort_pages(scratch, added.0, page_bytes).await?,
        })
    }

    async fn write(&self, difference: Difference<'_>) -> Result<(), Fault> {
        self.restore.steps.begin("writing large objects", 0, 0);
        let mut writer = ContentWriter::new(self.session);
        match difference {
            Difference::Pages { removed, added } => {
                exchange_pages(&mut writer, removed, added).await?
            }
            Difference::Objects { chunks, changed } => {
                replace_objects(&mut writer, chunks, changed.as_ref()).await?
            }
        }
        writer.flush().await
    }
}

/// Bytes only disappear if their object is truncated or removed. All its pages from there on are then new, so it is
/// cut after the last new page before those bytes.
async fn exchange_pages(
    writer: &mut ContentWriter<'_>,
    mut removed: Chunks<'_>,
    added: Chunks<'_>,
) -> Result<(), Fault> {
    let mut added = PeekedChunks::new(added);
    let mut last_added = None;
    let mut last_cut = None;
    while let Some(old) = removed.try_next().await? {
        while let Some(page) = added.read_until(old.oid, old.offset).await? {
            writer.put(&page).await?;
            last_added = Some(page);
        }
        let written = last_added.as_ref().filter(|page| page.oid == old.oid);
        let is_replaced =
            written.is_some_and(|page| page.offset == old.offset && page.end() >= old.end());
        if !is_replaced && last_cut != Some(old.oid) {
            last_cut = Some(old.oid);
            let size = written.map_or(0, |page| page.end());
            writer.cut(OidRange::of(old.oid), size).await?;
        }
    }
    while let Some(page) = added.upto(LAST_OID).await? {
        writer.put(&page).await?;
    }
    Ok(())
}

/// Gives the `changed` objects, or all, exactly these chunks. Each is cut at its first hole, or at its end.
async fn replace_objects(
    writer: &mut ContentWriter<'_>,
    chunks: Chunks<'_>,
    changed: Option<&BTreeSet<Oid>>,
) -> Result<(), Fault> {
    let mut chunks = PeekedChunks::new(chunks);
    let mut after = Oid(0);
    while let Some(oid) = chunks.peek_oid().await? {
        let upto = OidRange::of(oid).after;
        empty_objects(writer, OidRange { after, upto }, changed).await?;
        let mut size = 0;
        while let Some(chunk) = chunks.read_until(oid, size).await? {
            writer.put(&chunk).await?;
            size = chunk.end();
        }
        writer.cut(OidRange::of(oid), size).await?;
        while let Some(chunk) = chunks.upto(oid).await? {
            writer.put(&chunk).await?;
        }
        after = oid;
    }
    let upto = LAST_OID;
    empty_objects(writer, OidRange { after, upto }, changed).await
}

async fn empty_objects(
    writer: &mut ContentWriter<'_>,
    range: OidRange,
    changed: Option<&BTreeSet<Oid>>,
) -> Result<(), Fault> {
    let Some(changed) = changed else {
        return writer.cut(range, 0).await;
    };
    for oid in changed.range((Bound::Excluded(range.after), Bound::Included(range.upto))) {
        writer.cut(OidRange::of(*oid), 0).await?;
    }
    Ok(())
}

/// Makes the large objects those of a restore, after the last step. `roles` are those of the server.
pub(crate) async fn complete(
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    roles: &BTreeSet<String>,
    session: &Session,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let options = &restore.options;
    let lists = &database.newest()?.catalog.large_objects.descriptions;
    let mut after = Oid(0);
    for (number, name) in lists.iter().enumerate() {
        let mut objects = read_list(database, name, layer_reader).await?;
        let upto = objects.last().map_or(after, |object| object.oid);
        remove_others(session, OidRange { after, upto }, &objects).await?;
        for object in &mut objects {
            for_roles(object, roles, &session.info().user, options);
        }
        complete_large_objects(
            session,
            &Marks::of_standby(),
            &number.to_string(),
            &objects,
            options.rights.owners,
            options.rights.grants,
        )
        .await?;
        after = upto;
    }
    let upto = LAST_OID;
    remove_others(session, OidRange { after, upto }, &[]).await
}

/// Removes the objects in a range that are not `kept`, in several transactions.
async fn remove_others(
    session: &Session,
    range: OidRange,
    kept: &[LargeObject],
) -> Result<(), Fault> {
    let sql = format!(
        "SELECT pg_catalog.lo_unlink(oid) FROM (SELECT oid FROM pg_catalog.pg_largeobject_metadata \
         WHERE oid > $1 AND oid <= $2 AND oid NOT IN (SELECT pg_catalog.unnest($3::pg_catalog.oid[])) LIMIT {MAX_REMOVALS}) AS others"
    );
    let kept: Vec<_> = kept.iter().map(|object| object.oid.0).collect();
    loop {
        let removed = session
            .query(&sql, &[&range.after.0, &range.upto.0, &kept])
            .await?;
        if removed.len() < MAX_REMOVALS {
            return Ok(());
        }
    }
}
