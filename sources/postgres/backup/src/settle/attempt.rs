//! One attempt to settle a database, under one final snapshot.

use futures::{FutureExt, try_join};
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::changes::wait_until_flushed;
use holdfast_postgres_log::snapshot::{HeldSnapshot, clock};
use holdfast_source::LayerWriter;
use holdfast_types::{Fault, Target, Timestamp};

use super::change_reader::ChangeReader;
use super::changes::{ChangeCollector, WindowChanges};
use super::collected_log::Reach;
use super::draft_catalog::draft_catalog;
use super::early_tables::{EarlyTables, LateLog};
use super::final_snapshot::{DatabaseSnapshot, take_snapshot};
use super::hidden_objects::HiddenObjects;
use super::lacking_kinds::LackingKinds;
use super::name_lag::NameVersions;
use super::replica_snapshot::ReplicaSnapshot;
use super::schema::SnapshotSchema;
use super::small_tables::{ChangingRelations, SmallCopies};
use super::source_database::SourceDatabase;
use super::unreadable::leave_out_unread;
use super::whole_tables::TableCopier;
use super::window::WindowStart;
use super::{objects, standby_source};
use crate::late_ddl;
use crate::omissions::{OmittedObjects, report_unknown_sequences};
use crate::rollback::read_start_time;

/// The state of an attempt while it holds its final snapshot.
pub(super) struct Attempt<'a> {
    source: &'a SourceDatabase<'a>,
    window: &'a WindowStart,
    pub(super) held: HeldSnapshot,
    replica: ReplicaSnapshot<'a>,
    /// The schemas and types before the snapshot was requested. Every transaction that is open in
    /// the snapshot began later.
    before: NameVersions,
    /// A time up to which the snapshot has all commits.
    asked_at: Timestamp,
    /// The server's time once the snapshot was ready.
    taken_at: Timestamp,
    server_started_at: Timestamp,
    small: SmallCopies,
    omitted: OmittedObjects,
}

/// The changes that were read before the final snapshot. The attempt reads the rest.
pub(super) struct PendingLog<'a> {
    pub(super) reader: ChangeReader<'a>,
    pub(super) collector: ChangeCollector,
    pub(super) late_logs: Vec<LateLog>,
}

/// A database's schema under the final snapshot.
pub(super) struct SchemaDump {
    pub(super) archive: bytes::Bytes,
    /// The digest of the system catalogs that it was made from.
    pub(super) digest: Option<String>,
}

impl<'a> Attempt<'a> {
    /// Takes the final snapshot, and waits until all that it shows is durable.
    pub(super) async fn begin(
        source: &'a SourceDatabase<'a>,
        window: &'a WindowStart,
        changing: &mut ChangingRelations,
        writer: &mut dyn LayerWriter,
    ) -> Result<Self, Fault> {
        let mut before = NameVersions::default();
        if source.plan.log.is_some() {
            before = NameVersions::read(source, window).await?;
        }
        let mut asked_at = clock(&source.session).await?;
        let mut replica = ReplicaSnapshot::default();
        let held = take_snapshot(source, &mut replica).await?;
        if let Some(clock) = held.standby_clock() {
            let database = &source.plan.name;
            let notes = &source.backup.notes;
            asked_at = standby_source::date_snapshot(clock, database, notes);
        }
        let taken_at = clock(&source.session).await?;
        // Relations that changed after an earlier snapshot may keep doing so. Read them immediately
        // after taking this one.
        let mut small = SmallCopies::default();
        small
            .copy(source, &held, changing.list(), changing, writer)
            .await?;
        wait_until_flushed(&source.session, held.lsn()).await?;
        source.begin_step("the schema");
        Ok(Self {
            omitted: source.find_omitted().await?,
            source,
            window,
            held,
            replica,
            before,
            asked_at,
            taken_at,
            server_started_at: read_start_time(&source.session).await?,
            small,
        })
    }

    /// Reads the schema, the system catalogs, the rest of the changes and the new small relations.
    /// They are independent, and reading them at once releases the snapshot sooner.
    pub(super) async fn read_snapshot(
        &mut self,
        log: Option<&mut PendingLog<'_>>,
        changing: &mut ChangingRelations,
        writer: &mut dyn LayerWriter,
    ) -> Result<(DatabaseSnapshot, SchemaDump), Fault> {
        let source = self.source;
        let window = self.window;
        let held = &self.held;
        let omitted = &self.omitted;
        let small = &mut self.small;
        let defined = Box::pin(SnapshotSchema::compare(
            source,
            window.parent_schema.as_ref(),
            held,
            omitted,
        ))
        .shared();
        let dumping = async {
            let defined = defined.clone().await?;
            Ok::<_, Fault>(SchemaDump {
                archive: defined.archive(source, held, omitted).await?,
                digest: defined.digest,
            })
        };
        let reading = async {
            let collecting = async {
                let Some(log) = log else {
                    return Ok(());
                };
                let layouts = window.list_layouts();
                let collecting = log.reader.collect_changes(
                    &layouts,
                    &mut log.collector,
                    held.lsn(),
                    Reach::Complete,
                    &mut *writer,
                );
                collecting.await
            };
            let viewing = Box::pin(DatabaseSnapshot::take(
                source,
                window,
                held,
                omitted,
                defined.clone(),
            ));
            let (view, ()) = try_join!(viewing.map(Ok::<_, Fault>), collecting)?;
            let view = view?;
            small.check(source, held, &view).await?;
            // Whether the planned relations need a copy is only known once their changes are.
            let planned = &window.planned;
            let new = small.list_remaining(source.member.limits.small_relation, &view, |layout| {
                !planned.contains_key(&layout.oid)
            });
            small.copy(source, held, new, changing, writer).await?;
            small.check(source, held, &view).await?;
            Ok::<_, Fault>(view)
        };
        // The results are wrapped, so that a failed read does not cancel a write midway. That would
        // leave the writer unusable.
        let (view, dump) = try_join!(reading, dumping.map(Ok::<_, Fault>))?;
        Ok((view, dump?))
    }

    /// Writes the schema, unless later DDL shows in it. Returns the name of its object.
    pub(super) async fn write_schema(
        &mut self,
        archive: bytes::Bytes,
        writer: &mut dyn LayerWriter,
    ) -> Result<String, Fault> {
        self.keep_snapshot().await?;
        late_ddl::check_names(&self.held.session().await?, &self.source.session).await?;
        writer.catalog(archive).await
    }

    /// Returns the early copies and scans that are exact at this snapshot.
    pub(super) async fn finish_late_logs(
        &self,
        reader: ChangeReader<'_>,
        late_logs: Vec<LateLog>,
        view: &DatabaseSnapshot,
        writer: &mut dyn LayerWriter,
    ) -> Result<EarlyTables, Fault> {
        let mut tables = EarlyTables::new();
        for late_log in late_logs {
            let finishing = late_log.finish(reader, self.window, &self.held, view, writer);
            tables.extend(finishing.await?);
        }
        Ok(tables)
    }

    pub(super) async fn report_omissions(
        &self,
        view: &DatabaseSnapshot,
        lacks: &mut LackingKinds,
    ) -> Result<(), Fault> {
        let source = self.source;
        let notes = &source.backup.notes;
        let database = source.plan.name.as_str();
        self.omitted.report(notes, database)?;
        let mut hidden = HiddenObjects { source, lacks };
        Box::pin(hidden.report_unseen(view, &self.omitted)).await?;
        if view.sequences.iter().any(|sequence| sequence.is_unknown) {
            lacks.add("sequences");
        }
        report_unknown_sequences(
            notes,
            database,
            &source.session.info().user,
            &view.sequences,
        )
    }

    /// Copies the small ones among the tracked relations that need a full copy after all.
    pub(super) async fn copy_replaced_tables(
        &mut self,
        view: &mut DatabaseSnapshot,
        changes: &WindowChanges,
        changing: &mut ChangingRelations,
        writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let source = self.source;
        // A value in text format may be the name of an object. Only the copy of a single table
        // checks for a later rename, so tables with such values are left out here.
        let replaced =
            self.small
                .list_remaining(source.member.limits.small_relation, view, |layout| {
                    changes.replaced.contains(&layout.oid) && !layout.has_text_columns()
                });
        self.small
            .copy(source, &self.held, replaced, changing, writer)
            .await?;
        self.small.check(source, &self.held, view).await
    }

    pub(super) fn build_catalog(
        &self,
        view: &mut DatabaseSnapshot,
        schema: String,
        changes: Option<&WindowChanges>,
    ) -> DatabaseCatalog {
        let mut catalog = draft_catalog(
            self.source,
            self.window,
            &self.held,
            view,
            schema,
            changes,
            &self.before,
        );
        catalog.server_started_at = Some(self.server_started_at);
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
    pub(super) async fn copy_whole_tables(
        &mut self,
        copier: &TableCopier<'a>,
        view: &mut DatabaseSnapshot,
        early_tables: &EarlyTables,
        catalog: &mut DatabaseCatalog,
        writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let source = self.source;
        let small = std::mem::take(&mut self.small);
        let mut read = small.bytes;
        small.record_in(catalog);
        let replica = std::mem::take(&mut self.replica);
        read += copier
            .copy_all(view, early_tables, &mut self.held, replica, catalog, writer)
            .await?;
        let unread = copier.unreadable.take_current();
        leave_out_unread(
            source,
            unread,
            &self.held,
            &mut self.omitted,
            catalog,
            writer,
        )
        .await?;
        view.relations
            .retain(|layout| !self.omitted.has(layout.oid));
        Ok(read)
    }

    /// Writes the globals, sequences and large objects. Returns the bytes that were read.
    pub(super) async fn write_last_objects(
        &mut self,
        lacks: &mut LackingKinds,
        view: &DatabaseSnapshot,
        catalog: &mut DatabaseCatalog,
        writer: &mut dyn LayerWriter,
    ) -> Result<u64, Fault> {
        let source = self.source;
        objects::globals(view, catalog, writer).await?;
        if matches!(source.backup.target, Target::Tables(_)) {
            return Ok(0);
        }
        self.keep_snapshot().await?;
        source.begin_step("large objects");
        objects::large_objects(source, self.window, lacks, &self.held, catalog, writer).await
    }

    /// Replaces a lost session of the snapshot.
    pub(super) async fn keep_snapshot(&mut self) -> Result<(), Fault> {
        self.held.keep(self.source.env(), &self.source.dsn).await
    }
}
