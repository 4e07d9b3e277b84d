//! Makes complete points: under one snapshot, it stores all of a database that the log lacks.
//!
//! # Invariants
//! * The end of the WAL is read after the snapshot, so every commit that it sees precedes that end.
//! * The snapshot sees all of the layer that the point continues.
//! * A point takes a table from the log only if a restore can read its lines. The maker checks those that
//!   were read before the snapshot, and the follower checks the rest before it stores the point.
//! * A point holds one table's lock at a time, waits only briefly for any, and is given up if the
//!   application waits for it.
//!
//! # Crash consistency
//! The snapshot may see commits that are not flushed yet. A server crash ends the follower, and so
//! this maker, before a segment names such a point.

mod base;
mod bundles;
mod dated_snapshot;
mod definitions;
mod large_objects;
mod meter;
mod sample;
mod scan;
mod spoilage;
mod stored_contents;
mod table_reads;
mod unlogged_changes;
mod work;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_layer::point::{PG_LARGEOBJECT, PointContents, PointDetails, VERSION};
use holdfast_postgres_log::snapshot::import;
use holdfast_postgres_log::standby::{SnapshotTaker, read_visible_end};
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_schema::sequences;
use holdfast_postgres_server::session::{
    Purpose, Session, SessionLender, is_lock_timeout, is_permanent_read_error,
};
use holdfast_postgres_server::throttle::check_spare_connections;
use holdfast_source::{
    LayerReader, LoggedFollow, POINT_LAYER, PointAttempt, PointMaker, PointSink,
};
use holdfast_types::{CompletePoint, Fault, Target, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

use self::base::PointBase;
use self::dated_snapshot::begin_dated_snapshot;
use self::definitions::{CatalogDigest, DumpedSchema, PointDefinitions};
use self::large_objects::LargeObjectList;
use self::meter::{Meter, SharedObject};
use self::sample::Sampler;
use self::scan::Scanner;
use self::stored_contents::StoredContents;
use self::unlogged_changes::UnloggedChanges;
use crate::follow::UnusableTables;
use crate::follow::followed_server::FollowedServer;
use crate::follow::line_watch::SharedLines;
use crate::follow::removals::SharedRemovals;
use crate::follow::summaries::PointChanges;
use crate::unreadable_objects::UnreadRelation;
use crate::yielding::{Lookout, WorkSessions, YieldingWork};

/// Releases the locks of a point, and keeps its snapshot.
const UNLOCK: &str = "ROLLBACK TO SAVEPOINT point";

/// The number of characters of the user's application name that a point's sessions keep.
const NAME_CHARS: usize = 20;

/// Makes the complete points of one database, and remembers what it has stored.
pub(crate) struct DatabasePoints {
    server: FollowedServer,
    request: LoggedFollow,
    /// The newest point of an earlier follower, until its copies are taken over.
    inherited: Option<CompletePoint>,
    base: Option<PointBase>,
    control: Option<Session>,
    snapshots: SnapshotTaker,
    /// The settings and rights of the session that read the definitions.
    login_digest: i64,
    /// The session for rows, if the database's encoding is not that of the control session.
    data: Option<Session>,
    definitions: Option<PointDefinitions>,
    /// The catalogs as the last attempt saw them, even if it could not read the definitions.
    digest: Option<CatalogDigest>,
    schema: Option<DumpedSchema>,
    scanner: Scanner,
    large_objects: LargeObjectList,
    sampler: Sampler,
    globals: SharedObject,
    catalog: SharedObject,
    contents: StoredContents,
    /// The previous point, if the last attempt made it.
    previous: Option<(PointDetails, PointContents)>,
    unlogged: UnloggedChanges,
    changes: PointChanges,
    unusable: UnusableTables,
    removals: SharedRemovals,
    lines: SharedLines,
}

impl DatabasePoints {
    pub(crate) fn new(
        mut server: FollowedServer,
        request: LoggedFollow,
        inherited: Option<CompletePoint>,
        changes: PointChanges,
        unusable: UnusableTables,
        removals: SharedRemovals,
        lines: SharedLines,
    ) -> Self {
        let own = server
            .dsn
            .application_name
            .chars()
            .filter(char::is_ascii_graphic);
        let shortened: String = own.take(NAME_CHARS).collect();
        server.dsn.application_name = format!("{shortened}-point");
        Self {
            server,
            request,
            inherited,
            base: None,
            control: None,
            snapshots: SnapshotTaker::default(),
            login_digest: 0,
            data: None,
            definitions: None,
            digest: None,
            schema: None,
            scanner: Scanner::default(),
            large_objects: LargeObjectList::default(),
            sampler: Sampler::default(),
            globals: SharedObject::default(),
            catalog: SharedObject::default(),
            contents: StoredContents::default(),
            previous: None,
            unlogged: UnloggedChanges::default(),
            changes,
            unusable,
            removals,
            lines,
        }
    }

    /// Reads the chain's newest layer if it is new, and an earlier follower's copies.
    async fn read_collection(&mut self, layer_reader: &dyn LayerReader) -> Result<(), Fault> {
        if !self
            .base
            .as_ref()
            .is_some_and(|base| base.is_newest_of(layer_reader))
        {
            let removals = SharedRemovals::clone(&self.removals);
            let reading =
                PointBase::read(&self.server, self.request.database, layer_reader, removals);
            self.base = Some(reading.await?);
            self.definitions = None;
            self.previous = None;
        }
        if let Some(point) = &self.inherited {
            let reading = async {
                let details = PointDetails::decode(&point.details)?;
                from_json(&layer_reader.blob(POINT_LAYER, &details.contents).await?)
            };
            match reading.await {
                Ok(contents) => self.scanner = Scanner::resume(contents),
                Err(fault) if fault.is_retryable() => return Err(fault),
                Err(fault) => tracing::warn!(%fault, "cannot continue the last complete point"),
            }
            self.inherited = None;
        }
        Ok(())
    }

    async fn make_with_session(&mut self, meter: &mut Meter<'_>) -> Result<CompletePoint, Fault> {
        let control = match self.control.take() {
            Some(session) if session.is_up_to_date().await? => session,
            outdated => {
                drop(outdated);
                let session = self.server.connect(Purpose::Control).await?;
                check_spare_connections(&session).await?;
                session
            }
        };
        let login_digest = control.info().login_digest;
        if self.login_digest != login_digest {
            self.login_digest = login_digest;
            self.definitions = None;
            self.previous = None;
        }
        let member = self.server.member.clone();
        let work = YieldingWork {
            database: &control.info().database,
            sessions: WorkSessions::Named(&control.info().application_name),
            is_cheap: true,
        };
        let making = async { Ok(self.make_point(&control, meter).await) };
        let watched = Lookout::new(&member).watch(work, making).await;
        let has_yielded = watched.is_err();
        let made = watched.and_then(|made| made);
        let mut is_spoilt = has_yielded || made.as_ref().is_err_and(spoilage::is_of_ddl);
        if made.as_ref().is_err_and(is_lock_timeout) {
            meter.refund(control.brief_wait());
        }
        let mut is_reusable = made.is_ok();
        if made.is_err() && !control.is_spoilt() {
            is_reusable = control.execute("ROLLBACK").await.is_ok();
        }
        if is_reusable {
            if let Some(seen) = &self.digest
                && made.is_err()
                && !is_spoilt
            {
                is_spoilt = spoilage::has_met_ddl(&control, seen).await == Ok(true);
            }
            self.control = Some(control);
        }
        if is_spoilt {
            meter.mark_spoilt();
        }
        made
    }

    async fn make_point(
        &mut self,
        control: &Session,
        meter: &mut Meter<'_>,
    ) -> Result<CompletePoint, Fault> {
        let samples = self.lines.lock().samples.clone();
        let (snapshot, time) = begin_dated_snapshot(&mut self.snapshots, control).await?;
        let end = read_visible_end(control).await?;
        let exported = export_snapshot(control).await?;
        prepare(control).await?;

        // If the follower finds another unusable table after this check, the follower discards this
        // point.
        let base = self.base.as_mut().ok_or_else(out_of_order)?;
        let has_unusable = base.give_up(&self.unusable.lock());
        base.samples = samples;
        if has_unusable || base.has_misfits() {
            self.definitions = None;
            self.previous = None;
        }
        // Nothing but sequences can differ under an equal snapshot.
        let same = self
            .previous
            .take()
            .filter(|(details, _)| details.snapshot == snapshot);
        if same.is_none() {
            self.update_definitions(control, &snapshot, meter).await?;
        }
        let definitions = self.definitions.as_ref().ok_or_else(out_of_order)?;
        meter.add_work(work::estimate_point(
            definitions.count_objects(),
            definitions.sequences.len(),
        ));
        let values = sequences::read_briefly(control, &definitions.sequences, UNLOCK).await?;
        let (mut details, mut contents) = match same {
            Some(same) => {
                control.execute("COMMIT").await?;
                same
            }
            None => {
                Box::pin(self.store_changes(control, snapshot, exported.as_deref(), meter)).await?
            }
        };
        contents.sequences = values;
        self.contents
            .store(&mut details, &mut contents, meter)
            .await?;
        let recovery_point = self.request.options.recovery_point;
        self.contents.date(&mut details, time, recovery_point);
        let point = CompletePoint {
            time,
            end: end.0,
            details: to_json(&details)?,
        };
        let catalog = &self.definitions.as_ref().ok_or_else(out_of_order)?.catalog;
        self.changes
            .lock()
            .extend(self.unlogged.find(time, catalog, &contents));
        let base = self.base.as_ref().ok_or_else(out_of_order)?;
        self.lines.lock().last_point = Arc::clone(&base.check);
        self.previous = Some((details, contents));
        Ok(point)
    }

    /// Reads the definitions again if a system catalog was written.
    async fn update_definitions(
        &mut self,
        control: &Session,
        snapshot: &SnapshotIds,
        meter: &mut Meter<'_>,
    ) -> Result<(), Fault> {
        let base = self.base.as_mut().ok_or_else(out_of_order)?;
        base.check_continues(snapshot)?;
        let began = meter.cost();
        let own = self.server.last_digest.read(control, snapshot).await?;
        let digest = definitions::digest(control, own).await?;
        self.digest = Some(digest.clone());
        if self
            .definitions
            .as_ref()
            .is_none_or(|known| known.digest != digest)
        {
            self.definitions = None;
            let catalogs = &self.server.member.catalogs;
            let reading = PointDefinitions::read(catalogs, control, &self.request, base, digest);
            let definitions = Box::pin(reading).await?;
            control.execute(UNLOCK).await?;
            self.server.check_names(control).await?;
            meter.add_schema_work(definitions.count_objects());
            self.definitions = Some(definitions);
        }
        meter.note(began, "the schema", "it is large, or changes often");
        Ok(())
    }

    /// Stores all that has changed, except sequences, and ends the transaction.
    async fn store_changes(
        &mut self,
        control: &Session,
        snapshot: SnapshotIds,
        exported: Option<&str>,
        meter: &mut Meter<'_>,
    ) -> Result<(PointDetails, PointContents), Fault> {
        let catalog = Box::pin(self.store_catalog(control, exported, meter)).await?;
        let definitions = self.definitions.as_ref().ok_or_else(out_of_order)?;
        let mut contents = PointContents {
            page_bytes: control.info().page_bytes,
            ..PointContents::default()
        };
        if !matches!(self.request.target, Target::Tables(_)) {
            let began = meter.cost();
            let listing = self.large_objects.store(control, definitions, meter);
            contents.large_objects = listing.await?;
            if contents.large_objects.count > 0 {
                meter.add_time(began);
            }
        }

        let data = self.switch_to_data_session(control, exported).await?;
        let rows = data.as_ref().unwrap_or(control);
        let has_large_objects = contents.large_objects.count > 0;
        Box::pin(self.scan_tables(rows, &snapshot, has_large_objects, meter)).await?;
        let definitions = self.definitions.as_ref().ok_or_else(out_of_order)?;
        let sums = self.sampler.sum_next(rows, &definitions.sampled).await?;
        rows.execute("COMMIT").await?;
        definitions.types.check(control).await?;
        self.data = data.filter(|session| !session.is_loan());

        self.scanner.store(&mut contents, meter).await?;
        let details = PointDetails {
            version: VERSION,
            snapshot,
            base_end: definitions.catalog.start,
            catalog,
            contents: String::new(),
            sums,
            doubted: self.base.as_ref().ok_or_else(out_of_order)?.doubted.clone(),
            sequences: BTreeMap::new(),
            same_since: None,
        };
        Ok((details, contents))
    }

    /// Stores the globals, the schema and the catalog that names them. Returns the catalog's name.
    async fn store_catalog(
        &mut self,
        control: &Session,
        exported: Option<&str>,
        meter: &mut Meter<'_>,
    ) -> Result<String, Fault> {
        let definitions = self.definitions.as_mut().ok_or_else(out_of_order)?;
        let schema = match self
            .schema
            .as_ref()
            .filter(|schema| schema.fits(definitions))
        {
            Some(schema) => schema,
            None => {
                let dumping = DumpedSchema::dump(
                    &self.server,
                    &self.request.target,
                    control,
                    exported,
                    definitions,
                    meter,
                );
                self.schema.insert(Box::pin(dumping).await?)
            }
        };
        let globals = if self.request.options.globals {
            Globals::capture(control).await?
        } else {
            Globals::default()
        };
        let globals = self.globals.store(to_json(&globals)?, meter).await?;
        let catalog: Bytes = definitions.encode_catalog(&schema.object, &globals)?;
        self.catalog.store(catalog, meter).await
    }

    /// Moves the snapshot to a data session, unless the control session reads rows unconverted.
    async fn switch_to_data_session(
        &mut self,
        control: &Session,
        exported: Option<&str>,
    ) -> Result<Option<Session>, Fault> {
        if control.info().client_encoding == control.info().server_encoding {
            return Ok(None);
        }
        let Some(exported) = exported else {
            let lender = SessionLender::new(control.share()).await?;
            let data = lender.lend(Purpose::Data).await?;
            prepare(&data).await?;
            return Ok(Some(data));
        };
        let data = match self.data.take() {
            Some(session) => session,
            None => self.server.connect(Purpose::Data).await?,
        };
        import(&data, exported).await?;
        prepare(&data).await?;
        control.execute("COMMIT").await?;
        Ok(Some(data))
    }

    /// Brings the copies of the scanned tables to the snapshot. If one cannot be read, this point
    /// fails, and the next ones omit it.
    async fn scan_tables(
        &mut self,
        session: &Session,
        snapshot: &SnapshotIds,
        has_large_objects: bool,
        meter: &mut Meter<'_>,
    ) -> Result<(), Fault> {
        let definitions = self.definitions.as_ref().ok_or_else(out_of_order)?;
        let pages = if has_large_objects {
            definitions.large_object_pages.as_ref()
        } else {
            None
        };
        let tables = definitions.scanned.iter().chain(pages);
        let tables: BTreeMap<_, _> = tables.map(|table| (table.layout.oid, table)).collect();
        self.scanner.keep_only(|oid| tables.contains_key(&oid));
        for (oid, table) in &tables {
            let began = meter.cost();
            let member = &self.server.member;
            let scanning = self.scanner.scan(member, session, table, snapshot, meter);
            let Err(fault) = scanning.await else {
                meter.note(began, &table.layout.display_name(), &table.advice);
                continue;
            };
            if is_permanent_read_error(&fault) && *oid != PG_LARGEOBJECT {
                let base = self.base.as_mut().ok_or_else(out_of_order)?;
                base.unreadable.push(UnreadRelation {
                    layout: table.layout.clone(),
                    fault: fault.clone(),
                    page: None,
                });
                self.definitions = None;
            }
            return Err(fault);
        }
        // Such values may be the current names of objects.
        if tables.values().any(|table| table.layout.has_text_columns()) {
            self.server.check_names(session).await?;
        }
        Ok(())
    }
}

/// Exports the session's snapshot, unless it is [a standby's](holdfast_postgres_log::snapshot).
async fn export_snapshot(session: &Session) -> Result<Option<String>, Fault> {
    if session.info().in_recovery {
        return Ok(None);
    }
    let sql = "SELECT pg_catalog.pg_export_snapshot()";
    Ok(session.query_one(sql, &[]).await?.get(0))
}

/// Limits the waits of a point's transaction, and sets the savepoint of [`UNLOCK`]. The second
/// timeout ends the transaction of a frozen worker.
async fn prepare(session: &Session) -> Result<(), Fault> {
    let sql = format!(
        "{} SET LOCAL idle_in_transaction_session_timeout = '15s'; SAVEPOINT point",
        session.wait_briefly()
    );
    session.execute(&sql).await
}

fn out_of_order() -> Fault {
    Fault::internal("the steps of a complete point are out of order")
}

#[async_trait]
impl PointMaker for DatabasePoints {
    async fn make(
        &mut self,
        layer_reader: &dyn LayerReader,
        sink: &mut dyn PointSink,
    ) -> PointAttempt {
        let preparing = async {
            self.read_collection(layer_reader).await?;
            if self.server.is_seated() {
                return Ok(None);
            }
            self.server.member.seats.visit_for_point().await.map(Some)
        };
        let visit = preparing.await;
        let mut meter = Meter::start(&self.server.member.env, sink);
        let point = match &visit {
            Ok(_) => self.make_with_session(&mut meter).await,
            Err(fault) => Err(fault.clone()),
        };
        if !self.server.is_seated() {
            self.disconnect();
        }
        PointAttempt {
            remedies: self
                .definitions
                .as_ref()
                .map(|known| known.remedies.clone()),
            ..meter.finish(point, self.contents.is_unchanged())
        }
    }

    fn extend_last(&mut self, until: Timestamp) {
        self.contents.extend_last(until);
        self.unlogged.extend_last(until);
    }

    fn disconnect(&mut self) {
        self.control = None;
        self.data = None;
    }
}
