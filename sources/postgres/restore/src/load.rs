//! Loads rows. Each part has its own transaction, which also records its mark.

pub mod absent_tables;
pub(crate) mod copy;
pub mod generated_columns;
pub(crate) mod group_copy;
pub mod large_object_contents;
pub mod large_object_writer;
pub mod large_objects;
pub(crate) mod loadable_values;
pub mod postponed_rows;
pub mod rejected_rows;
pub(crate) mod row_filter;
pub(crate) mod small_tables;
pub(crate) mod table_reads;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, future, stream};
use holdfast_postgres_layer::catalog::{split_relation_id, to_json};
use holdfast_postgres_layer::fingerprint::{RowForms, TableSum};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::tuple::take;
use holdfast_postgres_state::{ChangedParts, TableReader};
use holdfast_source::{LayerReader, LoadProgress, LoggedRestore};
use holdfast_types::{ByteCount, Fault, KeyRange, Relation, RowCount, RowSum};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;

use self::copy::load_parts_noted;
use self::postponed_rows::{postpone, postponed};
use self::row_filter::{PartSums, RowFilter};
use self::small_tables::load_groups;
use crate::begin::bound;
use crate::database_destination::{find_destination, placed_destination};
use crate::plan::condition::{check_condition, use_money_locale};
use crate::resources::Resources;
use crate::select::{SelectedDatabase, SelectedRelation, Selection};
use crate::test_owners::fit_to_role;
use crate::{
    DatabaseDestination, LoadOutcome, LoadTarget, RestoreServer, RowBlock, is_check_violation,
    lock, prefer_fast_compression, verify_noted,
};

/// A part of a table that the sample of a restore test can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TablePart {
    /// The base object with this number, without the rows that changed later.
    Base(u32),
    /// The first part of the rows that changed.
    FirstChanges,
}

/// The base and the changes that a range of a relation covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RangeContents {
    /// The half-open range of base objects.
    base: (u32, u32),
    /// The half-open range of parts of changed rows.
    changed: (u32, u32),
}

impl RangeContents {
    fn of(range: &KeyRange) -> Result<Self, Fault> {
        let start = if range.start.is_empty() {
            (0, 0)
        } else {
            read_bound(&range.start)?
        };
        let end = if range.end.is_empty() {
            (1, u32::MAX)
        } else {
            read_bound(&range.end)?
        };
        Ok(Self {
            base: (
                if start.0 == 0 { start.1 } else { u32::MAX },
                if end.0 == 0 { end.1 } else { u32::MAX },
            ),
            changed: (
                if start.0 == 0 { 0 } else { start.1 },
                if end.0 == 0 { 0 } else { end.1 },
            ),
        })
    }
}

fn read_bound(bytes: &[u8]) -> Result<(u8, u32), Fault> {
    let mut rest = bytes;
    let parsed = take::<1>(&mut rest).zip(take::<4>(&mut rest));
    match parsed {
        Some(([kind @ 0..=1], number)) if rest.is_empty() => Ok((kind, u32::from_be_bytes(number))),
        _ => Err(Fault::invalid(
            "the span's bounds are invalid for a restore",
        )),
    }
}

/// Returns the part name of a base object. `changed_part` names a part of changed rows, and
/// `last_part` marks their end.
fn base_part(oid: Oid, number: u32) -> String {
    format!("{oid}/b/{number}")
}

fn changed_part(oid: Oid, number: u32) -> String {
    format!("{oid}/c/{number}")
}

fn last_part(oid: Oid) -> String {
    format!("{oid}/c/end")
}

/// Returns the table that a part belongs to, or `None` for a group's part.
pub fn table_of(part: &str) -> Option<Oid> {
    part.split_once('/')?.0.parse().ok().map(Oid)
}

/// What a load does if the server rejects rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnRejection {
    /// Leave the part with the rejected rows to the end of the restore.
    Postpone,
    /// Load every row that the server accepts, and leave out the others.
    LeaveOut,
}

/// Discards the progress of rows that are loaded outside a span.
#[derive(Debug)]
pub struct NoProgress;

#[async_trait]
impl LoadProgress for NoProgress {
    async fn advance(
        &mut self,
        _upto: Option<Bytes>,
        _read: ByteCount,
        _written: ByteCount,
        _rows: RowCount,
    ) -> Result<(), Fault> {
        Ok(())
    }
}

/// Loads parts of one relation.
struct PartLoader<'a> {
    resources: &'a Resources,
    session: Session,
    destination: DatabaseDestination,
    target: LoadTarget,
    forms: Arc<RowForms>,
    table: Arc<TableReader>,
    filter: Option<Arc<RowFilter>>,
    oid: Oid,
    /// Whether rows are written. Otherwise they are only read and summed.
    writes: bool,
    /// Whether only the first part of the changed rows is loaded.
    is_sampled: bool,
    part_size: u64,
    layer_reader: &'a dyn LayerReader,
}

/// The size and the row sum of a loaded part.
#[derive(Debug, Clone, Copy, Default)]
struct PartTotals {
    read: u64,
    sum: RowSum,
}

/// Does the work of [`crate::Restorer::load`].
pub(crate) async fn select_and_load(
    resources: &Resources,
    restore: &LoggedRestore,
    relation: &Relation,
    range: KeyRange,
    layer_reader: &dyn LayerReader,
    progress: &mut dyn LoadProgress,
) -> Result<(), Fault> {
    let selection = resources
        .selector
        .select_cached(restore, layer_reader)
        .await?;
    let fitted = fit_to_role(&resources.server, restore, &selection, layer_reader).await?;
    let restore = fitted.as_deref().unwrap_or(restore);
    let database = match selection.of_groups(relation) {
        Some(database) => database,
        None => find(&selection, relation)?,
    };
    SpanLoader::new(resources, restore, database, layer_reader)
        .load_span(relation, range, progress)
        .await
}

/// If a check constraint rejected a row, defers all checks and returns a retryable error.
/// `table` is `None` for groups of small tables.
pub(crate) async fn defer_checks(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    table: Option<Oid>,
    range: &KeyRange,
    loaded: Result<(), Fault>,
) -> Result<(), Fault> {
    match loaded {
        Err(fault) if is_check_violation(&fault) => {
            let destination = placed_destination(server, restore, database)?;
            let table = table.map_or(0, |oid| oid.0);
            let load = format!("{table}/{:x}", range.start);
            Err(if destination.defer_checks(&load, &fault).await? {
                Fault::unavailable(format!(
                    "retrying without check constraints: {}",
                    fault.message
                ))
            } else {
                fault
            })
        }
        other => other,
    }
}

/// Loads spans into one database of a restore.
#[derive(Clone, Copy)]
pub(crate) struct SpanLoader<'a> {
    resources: &'a Resources,
    restore: &'a LoggedRestore,
    database: &'a SelectedDatabase,
    layer_reader: &'a dyn LayerReader,
}

impl<'a> SpanLoader<'a> {
    pub(crate) fn new(
        resources: &'a Resources,
        restore: &'a LoggedRestore,
        database: &'a SelectedDatabase,
        layer_reader: &'a dyn LayerReader,
    ) -> Self {
        Self {
            resources,
            restore,
            database,
            layer_reader,
        }
    }

    /// Loads a span of a relation, or of the small tables, of one database.
    pub(crate) async fn load_span(
        self,
        relation: &Relation,
        range: KeyRange,
        progress: &mut dyn LoadProgress,
    ) -> Result<(), Fault> {
        if self.database.groups_id() == Ok(relation.id) {
            let loading = load_groups(
                self.resources,
                self.restore,
                self.database,
                &range,
                self.layer_reader,
                progress,
            );
            return loading.await;
        }
        let relation = self
            .database
            .state
            .relation(split_relation_id(relation.id).1)
            .ok_or_else(|| crate::select::broken("a span has no table"))?;
        self.load_range(relation, &range, OnRejection::Postpone, progress)
            .await
    }

    /// Loads a relation's parts in `range`. If a check constraint rejects a row, all checks are
    /// deferred and the parts are retried. The violation is reported when the check is added back.
    pub(crate) async fn load_range(
        self,
        relation: &SelectedRelation,
        range: &KeyRange,
        on_rejection: OnRejection,
        progress: &mut dyn LoadProgress,
    ) -> Result<(), Fault> {
        let loaded = self.load_parts(relation, range, on_rejection, progress);
        defer_checks(
            &self.resources.server,
            self.restore,
            self.database,
            Some(relation.layout.oid),
            range,
            loaded.await,
        )
        .await
    }

    async fn load_parts(
        self,
        relation: &SelectedRelation,
        range: &KeyRange,
        on_rejection: OnRejection,
        progress: &mut dyn LoadProgress,
    ) -> Result<(), Fault> {
        let covered = RangeContents::of(range)?;
        let layout = &relation.layout;
        let table = self
            .resources
            .tables
            .open(self.restore.job, self.database, relation, self.layer_reader)
            .await?;
        let destination = find_destination(
            &self.resources.server,
            self.restore,
            self.database,
            self.layer_reader,
        )
        .await?;
        let mut target = destination.load_target(self.database, layout)?;
        target.is_lenient = on_rejection == OnRejection::LeaveOut;
        let changed = table.changed_parts(self.restore.part_size.0);
        let objects = table.base_objects();
        let is_sampled = self.database.sample.is_partial(layout.oid);
        // A frozen load empties the table first, so no other span may load changed rows.
        let has_all_changes = covered.changed == (0, u32::MAX) && !is_sampled;
        target.freezes = objects == 1
            && (changed.is_none() || has_all_changes)
            && matches!(destination, DatabaseDestination::New(_));
        let (session, _open) = self
            .resources
            .limits
            .open_load_session(&destination)
            .await?;
        use_money_locale(&session, self.database, layout).await?;
        check_condition(&session, &target, &layout.display_name()).await?;
        prefer_fast_compression(&session).await?;
        let forms = RowForms::read(&session, layout, &target.schema, &target.table).await?;
        let mut loader = PartLoader {
            resources: self.resources,
            session,
            destination,
            target,
            forms: Arc::new(forms),
            table,
            filter: RowFilter::of_restore(self.database, layout)?,
            oid: layout.oid,
            is_sampled,
            part_size: self.restore.part_size.0,
            writes: !self.restore.options.schema_only,
            layer_reader: self.layer_reader,
        };
        let objects = u32::try_from(objects).unwrap_or(u32::MAX);
        let is_loaded = |part| self.database.sample.has_part(layout.oid, part);
        for number in covered.base.0..covered.base.1.min(objects) {
            if !is_loaded(TablePart::Base(number)) {
                continue;
            }
            let done = loader.base(number).await?;
            loader
                .report_progress(progress, bound(0, number + 1), done)
                .await?;
        }
        loader.target.freezes = false;
        if let Some(parts) = changed
            && covered.changed.0 < covered.changed.1
            && is_loaded(TablePart::FirstChanges)
        {
            loader.changed(parts, covered.changed, progress).await?;
        }
        progress
            .advance(None, ByteCount(0), ByteCount(0), RowCount(0))
            .await
    }
}

fn find<'a>(selection: &'a Selection, relation: &Relation) -> Result<&'a SelectedDatabase, Fault> {
    let (database, oid) = split_relation_id(relation.id);
    selection
        .databases
        .iter()
        .filter(|selected| {
            let newest = selected.newest();
            newest.is_ok_and(|newest| newest.catalog.database == database)
        })
        .find(|selected| selected.state.relation(oid).is_some())
        .ok_or_else(|| {
            Fault::not_found(format!(
                "relation {} is not part of the restore",
                relation.name.to_string().escape_debug()
            ))
        })
}

/// Returns the parts that must be loaded for a relation to be complete.
pub(crate) async fn parts_of(
    database: &SelectedDatabase,
    relation: &SelectedRelation,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<String>, Fault> {
    let oid = relation.layout.oid;
    let (_, objects) = database.state.base_objects(relation, layer_reader).await?;
    let mut parts: Vec<String> = (0..objects.len())
        .map(|number| u32::try_from(number).unwrap_or(u32::MAX))
        .filter(|number| database.sample.has_part(oid, TablePart::Base(*number)))
        .map(|number| base_part(oid, number))
        .collect();
    if database.state.has_changes(relation)
        && database.sample.has_part(oid, TablePart::FirstChanges)
    {
        parts.push(last_part(oid));
    }
    Ok(parts)
}

impl PartLoader<'_> {
    async fn report_progress(
        &self,
        progress: &mut dyn LoadProgress,
        upto: Bytes,
        done: PartTotals,
    ) -> Result<(), Fault> {
        let written = if self.writes {
            done.sum.bytes
        } else {
            ByteCount(0)
        };
        progress
            .advance(Some(upto), ByteCount(done.read), written, done.sum.rows)
            .await
    }

    /// Streams the rows that the filter lets through, if there is one, and adds them to `sum`.
    fn filter_rows<'s>(
        &'s self,
        rows: BoxStream<'s, Result<RowBlock, Fault>>,
        sum: &'s Mutex<TableSum>,
    ) -> BoxStream<'s, Result<RowBlock, Fault>> {
        let Some(filter) = &self.filter else {
            return rows;
        };
        let filtered = rows.and_then(move |block| async move {
            let filter = Arc::clone(filter);
            let forms = Arc::clone(&self.forms);
            let filtering = move || {
                let mut own = TableSum::default();
                Ok::<_, Fault>((filter.apply_and_sum(block, &forms, &mut own)?, own))
            };
            let (block, own) = self.resources.server.env().blocking(filtering).await?;
            lock(sum).merge(&own);
            Ok(block)
        });
        filtered
            .try_filter(|block| future::ready(block.rows > 0))
            .boxed()
    }

    /// Loads a part, unless it is postponed. `rows` may also have those of a part that is `included`.
    async fn part(
        &self,
        part: &str,
        included: Option<&str>,
        rows: BoxStream<'_, Result<RowBlock, Fault>>,
        sum: &Mutex<TableSum>,
    ) -> Result<PartTotals, Fault> {
        let filtered = Mutex::default();
        let read_sums = || PartSums {
            read: *lock(sum),
            filtered: self.filter.is_some().then(|| *lock(&filtered)),
        };
        let rows = self.filter_rows(rows, &filtered);
        let outcome = self.send_part(part, included, rows, &read_sums).await?;
        Ok(loaded(outcome, &read_sums()))
    }

    /// Returns `None` if the part was postponed.
    async fn send_part(
        &self,
        part: &str,
        included: Option<&str>,
        rows: BoxStream<'_, Result<RowBlock, Fault>>,
        read_sums: &(dyn Fn() -> PartSums + Sync),
    ) -> Result<Option<LoadOutcome>, Fault> {
        // Prepare the first rows before taking a stream.
        let mut rows = rows.peekable();
        Pin::new(&mut rows).peek().await;
        let stream = self.resources.limits.take_stream().await?;
        let note = || {
            // All rows are sent, so release the stream. Only the commit remains.
            drop(stream);
            let json = to_json(&read_sums()).ok()?;
            String::from_utf8(json.into()).ok()
        };
        let marks = self.destination.marks();
        if !self.writes {
            return verify_noted(&self.session, marks, part, rows, note)
                .await
                .map(Some);
        }
        match load_parts_noted(
            &self.session,
            marks,
            &self.target,
            (part, included),
            rows,
            note,
        )
        .await
        {
            Err(fault) if !self.target.is_lenient => {
                if !marks.rejects_rows(&self.session, &fault).await? {
                    return Err(fault);
                }
                postpone(marks, &self.session, &[self.oid].into()).await?;
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// Loads the rows of a base object that are still valid. A frozen load also takes the first part of the changed
    /// rows.
    async fn base(&mut self, number: u32) -> Result<PartTotals, Fault> {
        let first_changes = changed_part(self.oid, 0);
        let mut changed = self.table.changed_parts(self.part_size);
        if changed.is_some() && self.target.freezes {
            // An earlier try may have postponed the base, and loaded changed rows.
            let prefix = format!("part/{}/c/", self.oid);
            let loaded = self
                .destination
                .marks()
                .with_prefix(&self.session, &prefix)
                .await?;
            self.target.freezes = loaded.is_empty() && self.writes && !self.target.is_lenient;
        }
        let changed = changed.take_if(|_| self.target.freezes);
        let changed = changed.map(|parts| Arc::new(Mutex::new(parts)));
        let sum = Arc::default();
        let mut rows: BoxStream<'_, _> =
            self.table
                .read_base_object(number as usize, &self.forms, &sum, self.layer_reader);
        if let Some(parts) = &changed {
            rows = rows.chain(self.read_changed(parts, &sum)).boxed();
        }
        let included = changed.is_some().then_some(first_changes.as_str());
        self.part(&base_part(self.oid, number), included, rows, &sum)
            .await
    }

    /// Loads the rows that changed, part by part.
    async fn changed(
        &self,
        parts: ChangedParts,
        covered: (u32, u32),
        progress: &mut dyn LoadProgress,
    ) -> Result<(), Fault> {
        let parts = Arc::new(Mutex::new(parts));
        let mut number = 0;
        while lock(&parts).begin() {
            if number >= covered.1 {
                return Ok(());
            }
            let sum = Arc::new(Mutex::new(TableSum::default()));
            if number >= covered.0 {
                let rows = self.read_changed(&parts, &sum);
                let part = changed_part(self.oid, number);
                let done = self.part(&part, None, rows, &sum).await?;
                self.report_progress(progress, bound(1, number + 1), done)
                    .await?;
            }
            if self.is_sampled {
                break;
            }
            // Skip the rows that were loaded earlier or precede the range.
            while self.batch(&parts, &sum).await?.rows > 0 {}
            number += 1;
        }
        // The last part stands for all the earlier ones, so it must wait for postponed ones.
        let postponed = postponed(self.destination.marks(), &self.session).await?;
        if postponed.contains(&self.oid) && !self.target.is_lenient {
            return Ok(());
        }
        let none = Mutex::new(self.table.start_sum());
        let part = last_part(self.oid);
        self.part(&part, None, stream::empty().boxed(), &none)
            .await?;
        Ok(())
    }

    /// Streams the rest of the current part of the changed rows.
    fn read_changed<'s>(
        &'s self,
        parts: &'s Arc<Mutex<ChangedParts>>,
        sum: &'s Arc<Mutex<TableSum>>,
    ) -> BoxStream<'s, Result<RowBlock, Fault>> {
        let rows = stream::try_unfold((), move |()| async move {
            let batch = self.batch(parts, sum).await?;
            Ok::<_, Fault>((batch.rows > 0).then_some((batch, ())))
        });
        rows.boxed()
    }

    async fn batch(
        &self,
        parts: &Arc<Mutex<ChangedParts>>,
        sum: &Arc<Mutex<TableSum>>,
    ) -> Result<RowBlock, Fault> {
        let parts = Arc::clone(parts);
        let sum = Arc::clone(sum);
        let forms = Arc::clone(&self.forms);
        let work = move || {
            let mut own = TableSum::default();
            let batch = lock(&parts).next_rows(&forms, &mut own)?;
            lock(&sum).merge(&own);
            Ok(batch)
        };
        self.resources.server.env().blocking(work).await
    }
}

fn loaded(outcome: Option<LoadOutcome>, sums: &PartSums) -> PartTotals {
    let sent = sums.sent().stored;
    match outcome {
        // A condition keeps fewer rows than are sent.
        Some(LoadOutcome::Loaded { rows }) => PartTotals {
            read: sums.read.stored.bytes.0,
            sum: RowSum {
                rows: RowCount(rows),
                ..sent
            },
        },
        Some(LoadOutcome::AlreadyLoaded) | None => PartTotals::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_of_objects_and_then_of_changed_rows() {
        let of = |start: Bytes, end: Bytes| {
            let covered = RangeContents::of(&KeyRange { start, end }).expect("bounds of ours");
            (covered.base, covered.changed)
        };
        let open = Bytes::new;
        assert_eq!(of(open(), open()), ((0, u32::MAX), (0, u32::MAX)));
        assert_eq!(of(open(), bound(0, 8)), ((0, 8), (0, 0)));
        assert_eq!(of(bound(0, 8), bound(1, 0)), ((8, u32::MAX), (0, 0)));
        assert_eq!(of(bound(0, 3), open()), ((3, u32::MAX), (0, u32::MAX)));
        assert_eq!(
            of(bound(1, 2), open()),
            ((u32::MAX, u32::MAX), (2, u32::MAX))
        );
        for bad in [&b"\x02\0\0\0\0"[..], b"\0", b"\0\0\0\0\0\0"] {
            let start = Bytes::copy_from_slice(bad);
            assert!(RangeContents::of(&KeyRange { start, end: open() }).is_err());
        }
    }
}
