//! One attempt to settle a database, under one final snapshot.

use futures::{FutureExt, try_join};
use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog};
use holdfast_postgres_log::changes::wait_until_flushed;
use holdfast_postgres_log::hold::{HoldWait, WaitReporter};
use holdfast_postgres_log::snapshot::{HeldSnapshot, clock};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_source::{LayerWriter, SettledDatabase};
use holdfast_types::{ByteCount, Fault, Target, Timestamp};
use std::sync::Arc;

use super::changes::{self, ChangeCollector, WindowChanges};
use super::collected_log::Reach;
use super::doubts::NameVersions;
use super::early_tables::{
    EarlyReads, EarlyTables, LateLog, list_usable_comparisons, write_early_copies,
};
use super::final_snapshot::DatabaseSnapshot;
use super::replica_snapshot::ReplicaSnapshot;
use super::schema::SnapshotSchema;
use super::small_tables::SmallCopies;
use super::{SettleContext, objects, standby_source, whole_tables};
use crate::omissions::{OmittedObjects, report_unknown_sequences};
use crate::plan::ReadPurpose;
use crate::{late_ddl, notes, stamps};
use std::collections::BTreeMap;

/// Settles a database. Returns `None` if more relations must be copied, which needs another attempt
/// under a newer snapshot. An error may ask for one too.
pub(super) async fn settle_once(
    settling: &SettleContext<'_>,
    early_reads: &EarlyReads,
    writer: &mut dyn LayerWriter,
) -> Result<Option<SettledDatabase>, Fault> {
    let copied = settling.must_copy.lock().len();
    let mut collector = None;
    let mut late_logs = Vec::new();
    if let Some(log) = &settling.plan.log {
        collector = Some(Box::pin(settling.collect_changes_so_far(log, writer)).await?);
        late_logs = Box::pin(LateLog::begin_all(settling, log, early_reads, writer)).await?;
    }
    let mut attempt = Attempt::begin(settling, writer).await?;
    let (mut view, dump) = Box::pin(attempt.read_snapshot(collector.as_mut(), writer)).await?;
    let schema = attempt.write_schema(dump.archive, writer).await?;
    let changes = Box::pin(attempt.resolve_changes(collector, &mut view, writer)).await?;
    let early_tables = Box::pin(attempt.finish_late_logs(late_logs, &view, writer)).await?;
    attempt.report_omissions(&view).await?;
    if let Some(changes) = &changes {
        view.measure(&settling.session, &changes.replaced).await?;
        request_early_copies(settling, &view, changes, early_reads);
        if settling.must_copy.lock().len() > copied {
            return Ok(None);
        }
        attempt
            .copy_replaced_tables(&mut view, changes, writer)
            .await?;
    }
    let mut catalog = attempt.build_catalog(&mut view, schema, changes.as_ref());
    catalog.schema_digest = dump.digest;
    let mut read = attempt
        .copy_whole_tables(&mut view, &early_tables, &mut catalog, writer)
        .await?;
    read += attempt
        .write_last_objects(&view, &mut catalog, writer)
        .await?;
    let mut net_rows = BTreeMap::new();
    if let Some(mut changes) = changes {
        // These come last, because a table that is copied may be truncated at any time.
        Box::pin(settling.scan_doubted(
            &mut attempt.held,
            &view,
            &early_tables,
            &mut changes,
            &mut catalog,
        ))
        .await?;
        if settling.must_copy.lock().len() > copied {
            return Ok(None);
        }
        let mut compared = list_usable_comparisons(early_reads, &view, &changes, &catalog);
        let gathering = settling.gather_evidence(
            &mut attempt.held,
            &mut view,
            &mut catalog,
            &changes.touched,
            &compared,
        );
        let mut evidence = Box::pin(gathering).await?;
        drop(attempt);
        Box::pin(settling.apply_scans(&view, &mut changes, &mut catalog)).await?;
        evidence.retain(|oid, _| !settling.must_copy.lock().contains(oid));
        Box::pin(settling.compare(&view, evidence, &changes.folded, &mut catalog)).await?;
        compared.retain(|oid, _| !settling.must_copy.lock().contains(oid));
        Box::pin(settling.compare_early(&view, &compared, &changes, &mut catalog)).await?;
        Box::pin(settling.check_balances(&changes, &catalog)).await?;
        Box::pin(settling.compare_with_next_full()).await?;
        if settling.must_copy.lock().len() > copied {
            return Ok(None);
        }
        Box::pin(write_early_copies(
            settling,
            &view,
            &early_tables,
            &mut catalog,
            writer,
        ))
        .await?;
        settling.record_differences(&mut catalog);
        // A table that was scanned has changes that the log did not count.
        let logged = catalog.relations.iter().filter(|entry| entry.is_followed());
        net_rows.extend(logged.map(|entry| {
            (
                entry.layout.oid,
                changes.rest.tally(entry.layout.oid).net_rows,
            )
        }));
        read += write_changed_rows(settling, &view, changes, &mut catalog, writer).await?;
    } else {
        drop(attempt);
    }
    Box::pin(settling.estimate_rows(&mut catalog, &net_rows)).await?;
    catalog.lacks.clone_from(&settling.lacks.lock());
    writer.catalog(catalog.encode()?).await?;
    writer.advance(None, ByteCount(read)).await?;
    Ok(Some(settling.settled(&catalog)))
}

/// Adds the large tables to `must_copy` that need a copy for a reason that only their lines have shown. The
/// next attempt reads them before its snapshot.
fn request_early_copies(
    settling: &SettleContext<'_>,
    view: &DatabaseSnapshot,
    changes: &WindowChanges,
    early_reads: &EarlyReads,
) {
    let limits = &settling.member.limits;
    for layout in &view.relations {
        let purpose = early_reads.get(&layout.oid).map(|read| read.plan.purpose);
        if changes.replaced.contains(&layout.oid)
            && layout.is_tracked()
            && view.total_bytes(layout) > limits.snapshot_bytes
            && purpose != Some(ReadPurpose::Copy)
            && !settling.bad_pages.lock().contains_key(&layout.oid)
        {
            settling.must_copy.lock().insert(layout.oid);
        }
    }
}

/// The state of an attempt while it holds its final snapshot.
struct Attempt<'a> {
    settling: &'a SettleContext<'a>,
    held: HeldSnapshot,
    replica: ReplicaSnapshot<'a>,
    /// The schemas and types before the snapshot was requested. No transaction that is open in it had
    /// begun then.
    before: NameVersions,
    /// A time up to which the snapshot has all commits.
    asked_at: Timestamp,
    /// The server's time once the snapshot was ready.
    taken_at: Timestamp,
    small: SmallCopies,
    omitted: OmittedObjects,
}

/// A database's schema under the final snapshot.
struct SchemaDump {
    archive: bytes::Bytes,
    /// The digest of the system catalogs that it was made from.
    digest: Option<String>,
}

impl<'a> Attempt<'a> {
    /// Takes the final snapshot, and waits until all that it shows is durable.
    async fn begin(
        settling: &'a SettleContext<'a>,
        writer: &mut dyn LayerWriter,
    ) -> Result<Self, Fault> {
        let mut before = NameVersions::default();
        if settling.plan.log.is_some() {
            let (publication, slot) = settling.hold_names();
            before = NameVersions::of(&stamps::read(&settling.session, publication, slot).await?);
        }
        let mut asked_at = clock(&settling.session).await?;
        let mut replica = ReplicaSnapshot::default();
        let held = take_snapshot(settling, &mut replica).await?;
        if let Some(clock) = held.standby_clock() {
            let database = &settling.plan.name;
            let notes = &settling.backup.notes;
            asked_at = standby_source::date_snapshot(clock, database, notes);
        }
        let taken_at = clock(&settling.session).await?;
        // Relations that changed after an earlier snapshot may keep doing so. Read them immediately
        // after taking this one.
        let mut small = SmallCopies::default();
        let changing = settling.lock_changing().values().cloned().collect();
        small.copy(settling, &held, changing, writer).await?;
        wait_until_flushed(&settling.session, held.lsn()).await?;
        settling.backup.steps.begin("the schema", 0, 0);
        Ok(Self {
            omitted: settling.find_omitted().await?,
            settling,
            held,
            replica,
            before,
            asked_at,
            taken_at,
            small,
        })
    }

    /// Reads the schema, the system catalogs, the rest of the changes and the new small relations.
    /// They are independent, and reading them at once releases the snapshot sooner.
    async fn read_snapshot(
        &mut self,
        collector: Option<&mut ChangeCollector>,
        writer: &mut dyn LayerWriter,
    ) -> Result<(DatabaseSnapshot, SchemaDump), Fault> {
        let settling = self.settling;
        let held = &self.held;
        let omitted = &self.omitted;
        let small = &mut self.small;
        let defined = Box::pin(SnapshotSchema::compare(settling, held, omitted)).shared();
        let dumping = async {
            let defined = defined.clone().await?;
            Ok::<_, Fault>(SchemaDump {
                archive: defined.archive(settling, held, omitted).await?,
                digest: defined.digest,
            })
        };
        let reading = async {
            let collecting = async {
                let (Some(log), Some(collector)) = (&settling.plan.log, collector) else {
                    return Ok(());
                };
                let layouts = settling.window.list_layouts();
                let collecting = settling.collect_changes(
                    log,
                    &layouts,
                    collector,
                    held.lsn(),
                    Reach::Complete,
                    &mut *writer,
                );
                collecting.await
            };
            let viewing = Box::pin(DatabaseSnapshot::take(
                settling,
                held,
                omitted,
                defined.clone(),
            ));
            let (view, ()) = try_join!(viewing.map(Ok::<_, Fault>), collecting)?;
            let view = view?;
            small.check(settling, held, &view).await?;
            // Whether the planned relations need a copy is only known once their changes are.
            let planned = &settling.window.planned;
            let new =
                small.list_remaining(settling, &view, |layout| !planned.contains_key(&layout.oid));
            small.copy(settling, held, new, writer).await?;
            small.check(settling, held, &view).await?;
            Ok::<_, Fault>(view)
        };
        // The results are wrapped, so that a failed read does not cancel a write midway. That would
        // leave the writer unusable.
        let (view, dump) = try_join!(reading, dumping.map(Ok::<_, Fault>))?;
        Ok((view, dump?))
    }

    /// Writes the schema, unless later DDL shows in it. Returns the name of its object.
    async fn write_schema(
        &mut self,
        archive: bytes::Bytes,
        writer: &mut dyn LayerWriter,
    ) -> Result<String, Fault> {
        self.keep_snapshot().await?;
        late_ddl::check_names(&self.held.session().await?, &self.settling.session).await?;
        writer.catalog(archive).await
    }

    /// Ends the fold, and finds the rows and relations that the changes do not make exact.
    async fn resolve_changes(
        &mut self,
        collector: Option<ChangeCollector>,
        view: &mut DatabaseSnapshot,
        writer: &mut dyn LayerWriter,
    ) -> Result<Option<WindowChanges>, Fault> {
        let settling = self.settling;
        let mut resolved = None;
        if let (Some(log), Some(collector)) = (&settling.plan.log, collector) {
            let folded = changes::end(&settling.member.env, collector, writer).await?;
            resolved = Some(settling.resolve(log, folded, view, &mut self.held).await?);
        }
        self.keep_snapshot().await?;
        Ok(resolved)
    }

    /// Returns the early copies and scans that are exact at this snapshot.
    async fn finish_late_logs(
        &self,
        late_logs: Vec<LateLog>,
        view: &DatabaseSnapshot,
        writer: &mut dyn LayerWriter,
    ) -> Result<EarlyTables, Fault> {
        let mut tables = EarlyTables::new();
        if let Some(log) = &self.settling.plan.log {
            for late_log in late_logs {
                tables.extend(
                    late_log
                        .finish(self.settling, log, &self.held, view, writer)
                        .await?,
                );
            }
        }
        Ok(tables)
    }

    async fn report_omissions(&self, view: &DatabaseSnapshot) -> Result<(), Fault> {
        let settling = self.settling;
        let notes = &settling.backup.notes;
        let database = settling.plan.name.as_str();
        self.omitted.report(notes, database)?;
        Box::pin(settling.report_unseen(view, &self.omitted)).await?;
        if view.sequences.iter().any(|sequence| sequence.is_unknown) {
            settling.note_lack("sequences");
        }
        report_unknown_sequences(
            notes,
            database,
            &settling.session.info().user,
            &view.sequences,
        )
    }

    /// Copies the small ones among the tracked relations that need a full copy after all.
    async fn copy_replaced_tables(
        &mut self,
        view: &mut DatabaseSnapshot,
        changes: &WindowChanges,
        writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let settling = self.settling;
        // Text may hold names, and only the individual copies check those again.
        let replaced = self.small.list_remaining(settling, view, |layout| {
            changes.replaced.contains(&layout.oid) && !layout.has_text_columns()
        });
        self.small
            .copy(settling, &self.held, replaced, writer)
            .await?;
        self.small.check(settling, &self.held, view).await
    }

    fn build_catalog(
        &self,
        view: &mut DatabaseSnapshot,
        schema: String,
        changes: Option<&WindowChanges>,
    ) -> DatabaseCatalog {
        let mut catalog =
            self.settling
                .draft_catalog(&self.held, view, schema, changes, &self.before);
        catalog.left_out.clone_from(&self.omitted.left_out);
        let latest = changes.map(|changes| changes.rest.latest);
        catalog.ended_at = latest.map_or(self.asked_at, |latest| latest.max(self.asked_at));
        let end = catalog.layer_end();
        for entry in catalog
            .relations
            .iter_mut()
            .filter(|entry| entry.content.is_whole())
        {
            entry.equal = Some(end);
        }
        catalog.definitions = view.definitions.take();
        if let Some(definitions) = &mut catalog.definitions {
            definitions.taken_at = self.taken_at;
        }
        catalog
    }

    /// Copies the remaining relations that are stored in full, and omits those that cannot be read.
    /// Returns the bytes of all full copies.
    async fn copy_whole_tables(
        &mut self,
        view: &mut DatabaseSnapshot,
        early_tables: &EarlyTables,
        catalog: &mut DatabaseCatalog,
        writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let settling = self.settling;
        let small = std::mem::take(&mut self.small);
        let mut read = small.bytes;
        small.record_in(catalog);
        let replica = std::mem::take(&mut self.replica);
        read += whole_tables::copy_all(
            settling,
            view,
            early_tables,
            &mut self.held,
            replica,
            catalog,
            writer,
        )
        .await?;
        settling
            .leave_out_unread(&self.held, &mut self.omitted, catalog, writer)
            .await?;
        view.relations
            .retain(|layout| !self.omitted.has(layout.oid));
        Ok(read)
    }

    /// Writes the globals, sequences and large objects. Returns the bytes that were read.
    async fn write_last_objects(
        &mut self,
        view: &DatabaseSnapshot,
        catalog: &mut DatabaseCatalog,
        writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let settling = self.settling;
        objects::globals(view, catalog, writer).await?;
        if matches!(settling.backup.target, Target::Tables(_)) {
            return Ok(0);
        }
        self.keep_snapshot().await?;
        settling.backup.steps.begin("large objects", 0, 0);
        objects::large_objects(settling, &self.held, catalog, writer).await
    }

    /// Replaces a lost session of the snapshot.
    async fn keep_snapshot(&mut self) -> Result<(), Fault> {
        self.held
            .keep(&self.settling.member.env, &self.settling.dsn)
            .await
    }
}

pub(super) async fn take_snapshot<'a>(
    settling: &'a SettleContext<'a>,
    replica: &mut ReplicaSnapshot<'a>,
) -> Result<HeldSnapshot, Fault> {
    let env = &settling.member.env;
    let dsn = &settling.dsn;
    let held = if settling.plan.log.is_some() || settling.plan.is_exact {
        let notes = &settling.backup.notes;
        let steps = &settling.backup.steps;
        steps.begin("taking the final snapshot", 0, 0);
        let reporter = WaitReporter::new(Arc::clone(&env.clock), notes, steps);
        let show = |waiting: &HoldWait| reporter.report(waiting);
        match replica.take_final(settling, &show).await {
            Err(fault) if settling.plan.log.is_none() && Plugin::refused_by(&fault).is_some() => {
                notes.add(format!(
                    "snapshot mode is used, because output_plugin_libraries allows no plugin: {}",
                    fault.message
                ));
                HeldSnapshot::plain(env, dsn).await?
            }
            taken => taken?,
        }
    } else {
        HeldSnapshot::plain(env, dsn).await?
    };
    if !held.is_exported() {
        settling.backup.notes.add(format!(
            "database {}: one session reads all tables, because a standby cannot share a snapshot safely while its primary has open transactions",
            settling.plan.name.escape_debug()
        ));
    }
    if let Some(system_id) = held.system_id() {
        settling.check_server(system_id)?;
    }
    Ok(held)
}

/// Writes the changed rows, which needs no snapshot. Returns their bytes.
async fn write_changed_rows(
    settling: &SettleContext<'_>,
    view: &DatabaseSnapshot,
    changes: WindowChanges,
    catalog: &mut DatabaseCatalog,
    writer: &mut dyn LayerWriter,
) -> Result<u64, Fault> {
    let backup = settling.backup;
    notes::replaced(
        backup,
        &settling.plan.name,
        &view.relations,
        &changes.replaced,
    );
    backup.steps.begin("writing the rows that changed", 0, 0);
    let bytes = changes::write(settling, changes, catalog, writer).await?;
    // The page ranges of a table that nobody wrote to are the server's own rows.
    let end = catalog.layer_end();
    for entry in &mut catalog.relations {
        let is_unchanged =
            entry.truncated.is_none() && entry.changes.is_none_or(|changes| changes.rows == 0);
        if entry.content == Content::Base && is_unchanged {
            entry.equal = Some(end);
        }
    }
    Ok(bytes)
}
