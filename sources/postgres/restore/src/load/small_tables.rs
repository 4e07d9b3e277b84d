//! Loads small tables in groups, each with one transaction and one mark.
//!
//! The groups depend only on the layers, so any worker that resumes a restore computes the same
//! ones. A group is identified by the OID of its first table, and span bounds are such OIDs (u32
//! BE).

use bytes::Bytes;
use futures::{TryStreamExt, try_join};
use holdfast_postgres_layer::catalog::{Content, relation_id, to_json};
use holdfast_postgres_layer::fingerprint::{RowForms, TableSum};
use holdfast_postgres_layer::rows::relation_range;
use holdfast_postgres_server::layout::{Handling, Oid, WholeReason};
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoadProgress, LoggedRelation, LoggedRestore, TupleBlock};
use holdfast_types::{
    ByteCount, Fault, KeyRange, Position, Relation, RelationId, RowCount, RowSum, TableName,
};
use std::collections::{BTreeMap, BTreeSet};

use super::absent_tables::absent;
use super::postponed_rows::{postpone, postponed};
use super::row_filter::{PartSums, RowFilter};
use super::{defer_checks, table_of};
use crate::database_destination::find_destination;
use crate::resources::Resources;
use crate::select::{Base, BaseObject, SelectedDatabase, SelectedRelation, Selection, broken};
use crate::{
    DatabaseDestination, LoadOutcome, RowBlock, TableRows, load_together, prefer_fast_compression,
};

/// The maximum number of tables in one transaction.
const TOGETHER: usize = 64;

/// The maximum size of the rows in one transaction, in bytes. `SMALL_BYTES` is the limit for each
/// table in a group.
const TOGETHER_BYTES: u64 = 4 << 20;
const SMALL_BYTES: u64 = 1 << 20;

/// The maximum number of spans. It is high enough that no stream idles for long while the last ones
/// are loaded.
const MAX_GROUP_SPANS: usize = 16;

/// The assumed size of a table whose size is unknown, so that every group has a weight.
const MIN_WEIGHT_BYTES: u64 = 1 << 10;

/// Tables that are loaded together, sorted by OID.
pub(crate) struct LoadGroup<'a> {
    pub(crate) relations: Vec<&'a SelectedRelation>,
    bytes: u64,
}

impl LoadGroup<'_> {
    fn first(&self) -> Oid {
        let first = self.relations.first();
        first.map_or(Oid(0), |relation| relation.layout.oid)
    }

    /// Returns the span bound before this group.
    fn bound(&self) -> Bytes {
        Bytes::copy_from_slice(&self.first().0.to_be_bytes())
    }

    /// Returns the name of the part that must be loaded for the group's tables to be complete.
    pub(crate) fn part(&self) -> String {
        format!("together/{}", self.first())
    }
}

impl SelectedDatabase {
    /// The groups of tables that are loaded together.
    pub(crate) fn groups(&self) -> Vec<LoadGroup<'_>> {
        let small = self.state.relations.iter();
        let small = small.filter_map(|relation| Some((relation, self.small_bytes(relation)?)));
        let mut small: Vec<(&SelectedRelation, u64)> = small.collect();
        small.sort_by_key(|(relation, _)| relation.layout.oid);
        let mut groups: Vec<LoadGroup<'_>> = Vec::new();
        for (relation, bytes) in small {
            let is_full = |group: &LoadGroup<'_>| {
                group.relations.len() >= TOGETHER || group.bytes + bytes > TOGETHER_BYTES
            };
            if groups.last().is_none_or(is_full) {
                groups.push(LoadGroup {
                    relations: Vec::new(),
                    bytes: 0,
                });
            }
            if let Some(group) = groups.last_mut() {
                group.relations.push(relation);
                group.bytes += bytes;
            }
        }
        groups
    }

    /// Returns the size of a table that can be loaded in a group. Returns `None` if it must be
    /// loaded alone, because:
    ///
    /// * it is not known to be small;
    /// * a server crash empties it;
    /// * an extension creates it, and may add rows; or
    /// * its columns need more than one statement, or a condition or a sample selects its rows.
    fn small_bytes(&self, relation: &SelectedRelation) -> Option<u64> {
        let layout = &relation.layout;
        let takes_more = layout.columns.is_empty() || layout.has_text_columns();
        let is_apart = matches!(
            layout.handling,
            Handling::Whole(WholeReason::Unlogged | WholeReason::ExtensionConfiguration)
        );
        let entry = |place: usize| self.state.layers.get(place)?.relation(layout.oid);
        let is_carried = |place: &usize| {
            entry(*place).is_some_and(|stored| matches!(stored.content, Content::Carried { .. }))
        };
        if takes_more
            || self.condition.is_some()
            || self.sample.is_partial(layout.oid)
            || is_apart
            || self.state.has_scanned_rows(relation)
            || relation.changes.iter().any(is_carried)
        {
            return None;
        }
        let mut bytes = match &relation.base {
            Base::Nothing => 0,
            Base::Named(_, names) if names.is_empty() => 0,
            Base::Shared(place, _) => entry(*place)?
                .sum
                .map_or(MIN_WEIGHT_BYTES, |sum| sum.bytes.0),
            Base::Named(..) | Base::Spans(_) | Base::Before => return None,
        };
        for place in &relation.changes {
            // A history is loaded from its versions, which may be far more numerous than the final
            // rows.
            match self.state.history_of(*place) {
                Some(_) if self.state.has_changes(relation) => return None,
                _ => bytes += entry(*place)?.changes?.bytes,
            }
        }
        (bytes <= SMALL_BYTES).then_some(bytes)
    }

    /// Returns the relation id that stands for the groups. It uses the database's index in the
    /// restore, because one database may be restored into several. No table has such a low OID.
    pub(super) fn groups_id(&self) -> Result<RelationId, Fault> {
        Ok(relation_id(
            self.newest()?.catalog.database,
            Oid(self.number),
        ))
    }

    /// Splits the groups into spans under the database's name. Returns `None` if there are no
    /// groups.
    pub(crate) fn cut_groups(&self) -> Result<Option<LoggedRelation>, Fault> {
        let groups = self.groups();
        if groups.is_empty() {
            return Ok(None);
        }
        let chunks: Vec<&[LoadGroup<'_>]> = groups
            .chunks(groups.len().div_ceil(MAX_GROUP_SPANS))
            .collect();
        let bound = |number: usize| match (number, chunks.get(number)) {
            (1.., Some([first, ..])) => first.bound(),
            _ => Bytes::new(),
        };
        let spans = chunks.iter().enumerate().map(|(number, groups)| {
            let range = KeyRange {
                start: bound(number),
                end: bound(number + 1),
            };
            let bytes: u64 = groups.iter().map(|group| group.bytes).sum();
            (range, ByteCount(bytes.max(MIN_WEIGHT_BYTES)))
        });
        Ok(Some(LoggedRelation {
            spans: spans.collect(),
            relation: Relation {
                id: self.groups_id()?,
                name: TableName::of_database(self.source_name()?),
                created_at: Position::Lsn(holdfast_types::Lsn::ZERO),
                dropped_at: None,
                definition: Vec::new(),
            },
            settles: false,
        }))
    }
}

impl Selection {
    /// Returns the database whose groups `relation` stands for, if any.
    pub(crate) fn of_groups(&self, relation: &Relation) -> Option<&SelectedDatabase> {
        let is_match = |selected: &&SelectedDatabase| selected.groups_id() == Ok(relation.id);
        self.databases.iter().find(is_match)
    }
}

/// Loads groups of tables into one database.
struct GroupLoader<'a> {
    resources: &'a Resources,
    restore: &'a LoggedRestore,
    database: &'a SelectedDatabase,
    destination: DatabaseDestination,
    session: Session,
    layer_reader: &'a dyn LayerReader,
    /// The tables that are absent or postponed, or that a release without groups has loaded.
    skipped: BTreeSet<Oid>,
}

/// Consecutive tables of a group in one shared object.
struct TableRun {
    layer: usize,
    object: String,
    tables: Vec<Oid>,
}

/// The size and the row sum of a loaded group.
#[derive(Default)]
struct GroupTotals {
    read: u64,
    sum: RowSum,
}

/// Loads the groups in `range`, each exactly once even across repeated calls. If a check
/// constraint rejects a row, checks are deferred as for other tables.
pub(crate) async fn load_groups(
    resources: &Resources,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    range: &KeyRange,
    layer_reader: &dyn LayerReader,
    progress: &mut dyn LoadProgress,
) -> Result<(), Fault> {
    let loaded = load_all_of(resources, restore, database, range, layer_reader, progress);
    defer_checks(
        &resources.server,
        restore,
        database,
        None,
        range,
        loaded.await,
    )
    .await
}

async fn load_all_of(
    resources: &Resources,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    range: &KeyRange,
    layer_reader: &dyn LayerReader,
    progress: &mut dyn LoadProgress,
) -> Result<(), Fault> {
    let destination = find_destination(&resources.server, restore, database, layer_reader).await?;
    let (session, _open) = resources.limits.open_load_session(&destination).await?;
    prefer_fast_compression(&session).await?;
    let marks = destination.marks();
    let (parts, mut skipped, absent) = try_join!(
        marks.with_prefix(&session, "part/"),
        postponed(marks, &session),
        absent(marks, &session)
    )?;
    skipped.extend(absent);
    skipped.extend(
        parts
            .iter()
            .filter_map(|mark| table_of(mark.strip_prefix("part/")?)),
    );
    let loader = GroupLoader {
        skipped,
        resources,
        restore,
        database,
        destination,
        session,
        layer_reader,
    };
    let groups = database.groups();
    let mut groups = groups.iter().peekable();
    while let Some(group) = groups.next() {
        if !range.contains(&group.bound()) {
            continue;
        }
        let GroupTotals { read, sum } = loader.load(group).await?;
        let written = if restore.options.schema_only {
            ByteCount(0)
        } else {
            sum.bytes
        };
        let next = groups.peek().map(|next| next.bound());
        let next = next.filter(|next| range.contains(next));
        let is_last = next.is_none();
        let advancing = progress.advance(next, ByteCount(read), written, sum.rows);
        advancing.await?;
        if is_last {
            return Ok(());
        }
    }
    progress
        .advance(None, ByteCount(0), ByteCount(0), RowCount(0))
        .await
}

impl GroupLoader<'_> {
    async fn load(&self, group: &LoadGroup<'_>) -> Result<GroupTotals, Fault> {
        let marks = self.destination.marks();
        let part = group.part();
        let mark = format!("part/{part}");
        if marks
            .with_prefix(&self.session, &mark)
            .await?
            .contains(&mark)
        {
            return Ok(GroupTotals::default());
        }
        let mut relations = group.relations.clone();
        relations.retain(|relation| !self.skipped.contains(&relation.layout.oid));
        let mut targets = Vec::with_capacity(relations.len());
        for relation in &relations {
            let target = self
                .destination
                .load_target(self.database, &relation.layout)?;
            targets.push(target);
        }
        let layouts = relations.iter().map(|relation| &relation.layout);
        let tables = layouts
            .zip(&targets)
            .map(|(layout, target)| (layout, &*target.schema, &*target.table));
        let tables: Vec<_> = tables.collect();
        let forms = RowForms::read_all(&self.session, &tables);
        let (forms, mut bases) = try_join!(forms, self.bases(group))?;
        let mut loaded = GroupTotals::default();
        let mut notes = Vec::new();
        let mut rows = Vec::with_capacity(targets.len());
        for ((relation, target), forms) in relations.iter().zip(targets).zip(forms) {
            let base = bases.remove(&relation.layout.oid).unwrap_or_default();
            loaded.read += base
                .iter()
                .map(|block| block.bytes.len() as u64)
                .sum::<u64>();
            let (blocks, sums) = self.rows_of(relation, base, forms).await?;
            loaded.sum.merge(&sums.sent().stored);
            let note = String::from_utf8(to_json(&sums)?.into());
            let note = note.map_err(|_| broken("a checksum is not valid text"))?;
            notes.push((format!("{}/together", relation.layout.oid), note));
            rows.push(TableRows { target, blocks });
        }
        let stream = self.resources.limits.take_stream().await?;
        if self.restore.options.schema_only {
            rows.clear();
        }
        let outcome = load_together(&self.session, marks, &part, &rows, &notes).await;
        drop(stream);
        match outcome {
            Ok(LoadOutcome::Loaded { .. }) => return Ok(loaded),
            Ok(LoadOutcome::AlreadyLoaded) => {}
            Err(fault) => {
                if !marks.rejects_rows(&self.session, &fault).await? {
                    return Err(fault);
                }
                // The tables are then loaded one by one. The group's mark keeps any other worker from
                // loading them too.
                let has_begun = marks.begin(&self.session, &mark).await?;
                if has_begun {
                    let tables = relations
                        .iter()
                        .map(|relation| relation.layout.oid)
                        .collect();
                    postpone(marks, &self.session, &tables).await?;
                    self.session.execute("COMMIT").await?;
                }
            }
        }
        Ok(GroupTotals::default())
    }

    /// Reads the base rows of a group's tables. Each shared object is read once for each run of
    /// consecutive tables. The range may also contain obsolete rows of tables that were later
    /// truncated or copied again.
    async fn bases(&self, group: &LoadGroup<'_>) -> Result<BTreeMap<Oid, Vec<TupleBlock>>, Fault> {
        let mut found: BTreeMap<Oid, Vec<TupleBlock>> = BTreeMap::new();
        let mut runs: Vec<TableRun> = Vec::new();
        for relation in &group.relations {
            let oid = relation.layout.oid;
            let (layer, objects) = self
                .database
                .state
                .base_objects(relation, self.layer_reader)
                .await?;
            for object in objects {
                let BaseObject::Shared(name) = object else {
                    return Err(broken("a small table has objects of its own"));
                };
                match runs.last_mut() {
                    Some(run) if run.layer == layer && run.object == name => run.tables.push(oid),
                    _ => runs.push(TableRun {
                        layer,
                        object: name,
                        tables: vec![oid],
                    }),
                }
            }
        }
        for run in runs {
            let (Some(first), Some(last)) = (run.tables.first(), run.tables.last()) else {
                continue;
            };
            let range = KeyRange {
                start: relation_range(*first).start,
                end: relation_range(*last).end,
            };
            let mut blocks = self
                .layer_reader
                .numbered_rows(run.layer, &run.object, range);
            while let Some((table, block)) = blocks.try_next().await? {
                if run.tables.contains(&Oid(table)) {
                    found.entry(Oid(table)).or_default().push(block);
                }
            }
        }
        Ok(found)
    }

    /// Returns the rows to send of a table, and the sums for its note.
    async fn rows_of(
        &self,
        relation: &SelectedRelation,
        base: Vec<TupleBlock>,
        forms: RowForms,
    ) -> Result<(Vec<RowBlock>, PartSums), Fault> {
        let job = self.restore.job;
        let opening = self
            .resources
            .tables
            .open(job, self.database, relation, self.layer_reader);
        let table = opening.await?;
        let filter = RowFilter::of_restore(self.database, &relation.layout)?;
        let work = move || {
            let (mut blocks, read) = table.read_small(base, &forms)?;
            let mut filtered = None;
            if let Some(filter) = filter {
                let sum = filtered.insert(TableSum::default());
                for block in &mut blocks {
                    *block = filter.apply_and_sum(std::mem::take(block), &forms, sum)?;
                }
                blocks.retain(|block| block.rows > 0);
            }
            Ok((blocks, PartSums { read, filtered }))
        };
        self.resources.server.env().blocking(work).await
    }
}
