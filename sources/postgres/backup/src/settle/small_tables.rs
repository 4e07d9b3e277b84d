//! Copies small relations in full under the final snapshot. One statement reads many, and they
//! share objects.
//!
//! No relation is checked individually. The relations of a statement are compared with the snapshot
//! while they are locked ([`unmoved`]), so later changes are harmless. After all are read, one
//! catalog query detects what the locks cannot prevent: earlier column changes and schema changes.
//! A relation that differs, and all relations of a failed statement, are left to [`super::whole_tables`],
//! which reads each individually and reports the error.
//!
//! An application may truncate a relation several times a second, which removes its rows from the
//! snapshot. Settling is then repeated under a newer snapshot, and reads such relations first.

use futures::channel::mpsc;
use futures::future::try_join;
use futures::{FutureExt, StreamExt, stream};
use holdfast_env::Env;
use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog, RelationEntry};
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_layer::read_groups::{
    GroupBlocks, ReadGroup, RelationRows, groups, with_expressions,
};
use holdfast_postgres_layer::shared_rows::SharedWriter;
use holdfast_postgres_log::snapshot::{HeldSnapshot, SnapshotAccess};
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_source::LayerWriter;
use holdfast_types::{Fault, RowSum};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::final_snapshot::{DatabaseSnapshot, read_stamps};
use super::source_database::SourceDatabase;
use crate::stamps;

/// The space that even an empty row takes in a page.
const SMALLEST_ROW_BYTES: u64 = 28;
/// The number of additional concurrent statements, if the member has idle streams.
const MORE_AT_ONCE: usize = 1;

/// A relation to copy.
#[derive(Debug, Clone)]
pub(super) struct SmallRelation {
    layout: Arc<Layout>,
    /// The approximate size on the server's disk, in bytes.
    bytes: u64,
}

/// The small relations that were truncated, rewritten or renamed after an earlier attempt's snapshot.
#[derive(Default)]
pub(super) struct ChangingRelations(BTreeMap<Oid, SmallRelation>);

impl ChangingRelations {
    pub(super) fn list(&self) -> Vec<SmallRelation> {
        self.0.values().cloned().collect()
    }
}

/// The small relations copied so far.
#[derive(Default)]
pub(super) struct SmallCopies {
    objects: Vec<String>,
    relations: BTreeMap<Oid, SmallCopy>,
    /// The copies whose columns have not been compared with the final snapshot yet.
    unchecked: BTreeMap<Oid, SmallCopy>,
    /// The total size of the rows, in bytes.
    pub(super) bytes: u64,
}

struct SmallCopy {
    /// The layout with which the relation was read.
    layout: Arc<Layout>,
    /// The index of the object, or `None` if there are no rows.
    object: Option<usize>,
    sum: RowSum,
}

impl SmallCopies {
    /// Returns the small relations that are not yet copied and pass the filter.
    pub(super) fn list_remaining(
        &self,
        limit: u64,
        view: &DatabaseSnapshot,
        is_wanted: impl Fn(&Layout) -> bool,
    ) -> Vec<SmallRelation> {
        let left = view.relations.iter().filter(|layout| {
            limit > 0
                && layout.handling.has_rows()
                && view.total_bytes(layout) <= limit
                && is_wanted(layout)
                && !self.relations.contains_key(&layout.oid)
        });
        let left = left.map(|layout| SmallRelation {
            layout: Arc::clone(layout),
            bytes: view.total_bytes(layout),
        });
        left.collect()
    }

    /// Copies relations under the snapshot. The copies are only valid once they are
    /// [checked](Self::check).
    pub(super) async fn copy(
        &mut self,
        source: &SourceDatabase<'_>,
        held: &HeldSnapshot,
        relations: Vec<SmallRelation>,
        changing: &mut ChangingRelations,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        if relations.is_empty() {
            return Ok(());
        }
        let steps = &source.backup.steps;
        let sizes: BTreeMap<Oid, u64> = relations
            .iter()
            .map(|relation| (relation.layout.oid, relation.bytes))
            .collect();
        let size = |layout: &Layout| sizes.get(&layout.oid).copied().unwrap_or_default();
        let count = relations.len() as u64;
        steps.begin("copying small relations", count, sizes.values().sum());
        let relations: Vec<Arc<Layout>> = relations
            .into_iter()
            .map(|relation| relation.layout)
            .collect();
        let session = source.open_data_session().await?;
        let forms = RowForms::of_layouts(&session, &relations).await?;
        let expressive = with_expressions(&session).await?;
        source.member.idle.give_back(session);
        let relations = relations.into_iter().zip(forms);
        let groups = groups(relations, &expressive, size);
        let more = source.member.throttle.idle_streams(MORE_AT_ONCE);
        let snapshot = &held.access()?;
        let reading = stream::iter(groups)
            .map(|group| fetch_group(source, snapshot, group))
            .buffered(1 + more.len())
            // Keep fetching while a group is split.
            .map(|fetched| split_group(source.env(), fetched))
            .buffered(2);
        let part_size = source.backup.part_size.0;
        let objects = std::mem::take(&mut self.objects);
        let mut writer = SharedWriter::new(held.lsn(), part_size, objects);
        // Keep reading while a group is written.
        let (sender, mut groups) = mpsc::channel(0);
        let reading = reading.map(Ok).forward(sender).map(Ok);
        let writing = async {
            while let Some(read) = groups.next().await {
                let GroupRows {
                    group,
                    rows,
                    unmoved,
                } = match read {
                    Ok(read) => read,
                    Err(fault) => {
                        tracing::debug!(%fault, "small relations are read one by one");
                        continue;
                    }
                };
                for (layout, RelationRows { blocks, sum }) in group.relations.iter().zip(rows) {
                    if !unmoved.contains(&layout.oid) {
                        let layout = Arc::clone(layout);
                        let bytes = size(&layout);
                        changing
                            .0
                            .insert(layout.oid, SmallRelation { layout, bytes });
                        continue;
                    }
                    // An extension may add rows to a query, so a result with more rows than the
                    // file can hold is not used. A changing relation is exempt, because its size is
                    // from an earlier attempt.
                    if sum.rows.0 > size(layout) / SMALLEST_ROW_BYTES
                        && !changing.0.contains_key(&layout.oid)
                    {
                        continue;
                    }
                    let object = if blocks.is_empty() {
                        None
                    } else {
                        Some(writer.relation(layout.oid, blocks, layer_writer).await?)
                    };
                    self.bytes += sum.bytes.0;
                    let copy = SmallCopy {
                        layout: Arc::clone(layout),
                        object,
                        sum,
                    };
                    self.unchecked.insert(layout.oid, copy);
                    steps.ended(&layout.name, size(layout));
                }
            }
            Ok::<_, Fault>(())
        };
        let (_, ()) = try_join(reading, writing).await?;
        self.objects = writer.finish(layer_writer).await?;
        Ok(())
    }

    /// Compares the copied relations with the final snapshot, and discards the copies that may
    /// differ.
    pub(super) async fn check(
        &mut self,
        source: &SourceDatabase<'_>,
        held: &HeldSnapshot,
        view: &DatabaseSnapshot,
    ) -> Result<(), Fault> {
        let mut unchecked = std::mem::take(&mut self.unchecked);
        if unchecked.is_empty() {
            return Ok(());
        }
        let changes = stamps::changed_since(&source.session, view.oldest_running).await?;
        let stamps = if changes.is_empty() {
            None
        } else {
            let then = match source.plan.log {
                Some(_) => Cow::Borrowed(&view.stamps),
                None => Cow::Owned(read_stamps(source, held).await?),
            };
            let (publication, slot) = source.hold_names();
            let now = stamps::read(&source.session, publication, slot).await?;
            Some((then, now))
        };
        let has_its_columns = |oid: &Oid| {
            let Some((then, now)) = &stamps else {
                return true;
            };
            let then = then.relations.get(oid);
            let now = now.relations.get(oid);
            let is_same = then
                .zip(now)
                .is_some_and(|(then, now)| now.standing.has_form_of(&then.standing));
            is_same && !changes.are_schemas
        };
        for layout in &view.relations {
            let Some(copy) = unchecked.remove(&layout.oid) else {
                continue;
            };
            if copy.is_of(layout) && has_its_columns(&layout.oid) {
                self.relations.insert(layout.oid, copy);
            }
        }
        Ok(())
    }

    /// Records the location of each copy in the catalog, for relations that it stores in full.
    pub(super) fn record_in(self, catalog: &mut DatabaseCatalog) {
        for entry in &mut catalog.relations {
            if let Some(copy) = self.relations.get(&entry.layout.oid)
                && entry.content.is_whole()
            {
                if let Some(object) = copy.object {
                    entry.content = Content::Shared { object };
                }
                entry.rows = Some(copy.sum.rows.0);
                entry.sum = Some(copy.sum);
            }
        }
        let is_shared = |entry: &RelationEntry| matches!(entry.content, Content::Shared { .. });
        if catalog.relations.iter().any(is_shared) {
            catalog.shared = self.objects;
        }
    }
}

impl SmallCopy {
    /// Whether the copy's layout matches the final snapshot's. The file may differ, because the
    /// layout may predate the snapshot.
    fn is_of(&self, in_snapshot: &Arc<Layout>) -> bool {
        let file_node = in_snapshot.file_node;
        Arc::ptr_eq(&self.layout, in_snapshot)
            || **in_snapshot
                == Layout {
                    file_node,
                    ..Layout::clone(&self.layout)
                }
    }
}

/// The rows read from a group.
struct GroupRows<R> {
    group: Arc<ReadGroup>,
    rows: R,
    /// The relations whose rows match the final snapshot.
    unmoved: BTreeSet<Oid>,
}

async fn fetch_group(
    source: &SourceDatabase<'_>,
    snapshot: &SnapshotAccess,
    group: ReadGroup,
) -> Result<GroupRows<GroupBlocks>, Fault> {
    // Each group has its own transaction, so a relation is only locked while its group is read.
    let session = source.enter(snapshot, Purpose::Data).await?;
    session.execute(&session.wait_briefly()).await?;
    let rows = group.fetch(Some(&source.member.throttle), &session).await?;
    let unmoved = unmoved(&session, &group.relations).await?;
    source.leave(session).await?;
    Ok(GroupRows {
        group: Arc::new(group),
        rows,
        unmoved,
    })
}

async fn split_group(
    env: &Env,
    fetched: Result<GroupRows<GroupBlocks>, Fault>,
) -> Result<GroupRows<Vec<RelationRows>>, Fault> {
    let fetched = fetched?;
    Ok(GroupRows {
        rows: fetched.group.split(env, fetched.rows).await?,
        group: fetched.group,
        unmoved: fetched.unmoved,
    })
}

/// Returns the relations that still have the name and file in the session's snapshot. The session's
/// transaction must have read them.
///
/// The table that was read under a name is locked, so it keeps that name and its file. Only
/// renaming a schema can give the name to another table, and [`SmallCopies::check`] detects that.
/// Querying `pg_locks` instead would take quadratic time, because pg_dump holds a lock on every
/// table.
async fn unmoved(session: &Session, relations: &[Arc<Layout>]) -> Result<BTreeSet<Oid>, Fault> {
    // With an empty search path, `regclass` prints the current qualified name.
    const UNMOVED: &str = "
SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid = ANY ($1) AND c.relfilenode = pg_catalog.pg_relation_filenode(c.oid)
  AND c.oid::pg_catalog.regclass::pg_catalog.text = pg_catalog.format('%I.%I', n.nspname, c.relname)";
    let oids: Vec<u32> = relations.iter().map(|layout| layout.oid.0).collect();
    let rows = session.query(UNMOVED, &[&oids]).await?;
    Ok(rows.iter().map(|row| Oid(row.get(0))).collect())
}
