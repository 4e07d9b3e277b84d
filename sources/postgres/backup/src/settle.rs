//! Settles a backup, one database at a time. It takes the final snapshot, reads the changes up to
//! it, and reads everything that only this snapshot provides.
//!
//! If the final snapshot is lost, or an operation removes rows from it, settling is repeated under
//! a newer one. No catalog file refers to the objects of an earlier attempt.

mod attempt;
mod balances;
mod changes;
mod checks;
mod collected_log;
mod comparison;
mod doubts;
mod drained_log;
mod early_tables;
mod evidence;
mod final_snapshot;
pub mod fixup;
mod hidden_objects;
mod multiset_scan;
mod next_full;
mod objects;
mod publishing;
mod range_reads;
mod replica_snapshot;
mod row_estimates;
mod scan;
mod scan_merge;
mod schema;
mod slot_log;
mod small_tables;
pub(crate) mod standby_source;
pub(crate) mod turns;
mod unreadable;
mod whole_tables;
pub(crate) mod window;

use holdfast_postgres_layer::catalog::{
    Content, DatabaseCatalog, HoldState, RelationEntry, RelationStamp, table_name,
};
use holdfast_postgres_layer::omissions::Omissions;
use holdfast_postgres_log::hold;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_log::snapshot::{HeldSnapshot, SnapshotAccess, log_end};
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::system_catalog::RelationFacts;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::{Handling, Layout, Oid, WalPosition, WholeReason};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{Purpose, Session, is_permanent_read_error};
use holdfast_source::{LayerWriter, LoggedBackup, SettledDatabase};
use holdfast_types::{ErrorCode, Fault, Opaque, Relation, TargetIndex};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::failover::follow_promotion;
use crate::log_drain::is_drained;
use crate::omissions::OmittedObjects;
use crate::plan::{DatabasePlan, LogPlan, database_plan};
use crate::unreadable_objects::UnreadRelation;
use crate::yielding::{Lookout, WorkSessions, YieldingWork};
use crate::{PostgresMember, any_database, unreadable_objects};

use attempt::settle_once;
use changes::{ChangeCollector, WindowChanges};
use collected_log::Reach;
use comparison::{Difference, ParentChain};
use doubts::NameVersions;
use early_tables::{list_early_reads, make_missing_reads};
use final_snapshot::DatabaseSnapshot;
use tokio::sync::OnceCell;

use small_tables::SmallRelation;
use window::WindowStart;

/// The number of final snapshots to try before backing off, because the application keeps
/// truncating or dropping tables.
const ATTEMPTS: u32 = 4;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// The inputs and the state of settling one database.
struct SettleContext<'a> {
    member: &'a PostgresMember,
    backup: &'a LoggedBackup,
    plan: &'a DatabasePlan,
    dsn: Dsn,
    window: WindowStart,
    scratch: ScratchDir,
    /// A session for occasional queries, outside any transaction.
    session: Session,
    /// The reason that the hold was dropped, if it was.
    given_up: OnceLock<Fault>,
    /// The small relations that were truncated, rewritten or renamed after an earlier attempt's
    /// snapshot.
    changing: Mutex<BTreeMap<Oid, SmallRelation>>,
    /// The relations that cannot be read under the current snapshot.
    unread: Mutex<BTreeMap<Oid, UnreadRelation>>,
    /// The approximate page at which reading each relation failed before. Reading starts there.
    bad_pages: Mutex<BTreeMap<Oid, u32>>,
    /// See [`DatabaseCatalog::lacks`].
    lacks: Mutex<BTreeSet<String>>,
    /// Whether a statement has waited for a final snapshot. Nothing optional is read after that.
    is_awaited: AtomicBool,
    /// Whether the chain was compared with the full that ends it.
    has_met_next_full: AtomicBool,
    /// The earlier layers, once a comparison has needed them.
    chain: Opaque<OnceCell<ParentChain>>,
    /// The relations that an attempt has found to need a copy.
    must_copy: Mutex<BTreeSet<Oid>>,
    /// The relations in which the chain has differed from the server.
    differences: Mutex<BTreeMap<Oid, Difference>>,
}

/// See [`holdfast_source::LoggedSource::settle`].
pub(crate) async fn settle(
    member: &PostgresMember,
    backup: &LoggedBackup,
    relation: &Relation,
    mut planned: &[Relation],
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    let mut plan = database_plan(relation)?;
    if let Some(why) = &plan.unreadable {
        let session = any_database(member).await?;
        return unreadable::record(&session, &plan, Some(why.clone()), layer_writer).await;
    }
    let mut own = backup.clone();
    own.job_options.exclude.clone_from(&plan.exclude);
    let backup = &own;
    let _permit = member.throttle.settling().await?;
    let settled = loop {
        let settled = Box::pin(settle_database(
            member,
            backup,
            &plan,
            planned,
            layer_writer,
        ))
        .await;
        let is_gone = matches!(&settled, Err(fault) if fault.code == ErrorCode::HistoryGone);
        if !is_gone || !Box::pin(follow_promotion(member, backup, &mut plan)).await? {
            break settled;
        }
        // The spans may have seen commits that the new primary lacks.
        planned = &[];
    };
    let settled = match settled {
        Err(fault) if unreadable_objects::is_of_database(backup, &fault) => {
            unreadable::leave_out(member, backup, &plan, fault, layer_writer).await
        }
        other => other,
    };
    settled.map_err(|fault| fault.context(&plan.name))
}

async fn settle_database(
    member: &PostgresMember,
    backup: &LoggedBackup,
    plan: &DatabasePlan,
    planned: &[Relation],
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    let window = WindowStart::of(backup, plan, planned)?;
    let session = if plan.is_exact {
        member.pooled(&plan.name, Purpose::Control).await?
    } else {
        // This session checks the server, so it must be with the one that the address leads to now.
        member.control(&plan.name).await?
    };
    let _turn = member.throttle.make_room_to_settle(&session).await?;
    let settling = SettleContext {
        member,
        backup,
        session,
        dsn: member.dsn.with_database(&plan.name),
        plan,
        bad_pages: Mutex::new(window.bad_pages.clone()),
        window,
        scratch: member.scratch_dirs.take().await?,
        given_up: OnceLock::new(),
        changing: Mutex::default(),
        unread: Mutex::default(),
        lacks: Mutex::default(),
        is_awaited: AtomicBool::new(false),
        has_met_next_full: AtomicBool::new(false),
        chain: Opaque::default(),
        must_copy: Mutex::default(),
        differences: Mutex::default(),
    };
    settling.check().await?;
    if let Some(log) = plan.log.as_ref().filter(|log| !log.continues)
        && let Some(publication) = log.names.publication_for(log.plugin())
    {
        let bad_pages = hold::take_bad_pages(&settling.session, publication).await;
        settling.bad_pages.lock().extend(bad_pages);
    }
    settling.publish().await?;
    let lookout = Lookout::new(member);
    let work = YieldingWork {
        database: &plan.name,
        sessions: WorkSessions::Named(&settling.session.info().application_name),
        is_cheap: false,
    };
    let mut early_reads = list_early_reads(&settling, planned).await?;
    let growing = Box::pin(early_tables::copy_growing_tables(
        &settling,
        &lookout,
        work,
        layer_writer,
    ));
    match growing.await {
        Ok(copies) => early_reads.extend(copies),
        Err(fault) => tracing::info!(%fault, "tables without a key are left to the final snapshot"),
    }
    if let Some(why) = settling.given_up.get() {
        return Err(why.clone());
    }
    settling.unread().clear();
    let mut tries = 0;
    let mut missed = None;
    loop {
        tries += 1;
        let missing = Box::pin(make_missing_reads(&settling, &early_reads)).await?;
        early_reads.extend(missing);
        let attempt = Box::pin(settle_once(&settling, &early_reads, layer_writer));
        let fault = match lookout.watch(work, attempt).await {
            Ok(None) => {
                // Each such attempt leaves fewer relations to compare.
                tries -= 1;
                settling.unread().clear();
                continue;
            }
            Ok(Some(settled)) => {
                backup.steps.clear();
                // The hold is released next, over a session in this database.
                if plan.is_exact && plan.name == member.dsn.database {
                    member.idle.give_back(settling.session);
                }
                return Ok(settled);
            }
            Err(fault) => fault,
        };
        if let Some(why) = settling.given_up.get() {
            return Err(why.clone());
        }
        if Plugin::is_forbidden(&fault) {
            return Err(Plugin::explain_refusal(fault));
        }
        settling.check_publication(&fault)?;
        // A dropped object is not in any later snapshot. If the same object is missing again, the
        // catalogs are damaged and retrying cannot help.
        let misses = final_snapshot::misses_object(&fault).then(|| fault.message.clone());
        if misses.is_some() && misses == missed {
            return Err(Fault {
                code: ErrorCode::FailedPrecondition,
                ..fault
            });
        }
        missed = misses;
        // The hold was verified, so only this snapshot's data is gone.
        let is_gone = matches!(fault.code, ErrorCode::HistoryGone | ErrorCode::NotFound);
        // The server's functions use the current catalogs, so an object that was dropped after the
        // snapshot looks like damage.
        let looks_like_damage = is_permanent_read_error(&fault) && !backup.notes.is_strict();
        let may_be_transient = is_gone || looks_like_damage && tries < ATTEMPTS;
        if !may_be_transient {
            return Err(fault);
        }
        if tries == ATTEMPTS {
            return Err(Fault {
                code: ErrorCode::Unavailable,
                ..fault
            });
        }
        backup.notes.add(format!(
            "database {}: the final step was retried with a later snapshot: {fault}",
            plan.name
        ));
        let unread = std::mem::take(&mut *settling.unread()).into_values();
        let bad_pages = unread.filter_map(|relation| Some((relation.layout.oid, relation.page?)));
        settling.bad_pages.lock().extend(bad_pages);
        tokio::time::sleep(PAUSE).await;
        settling.check().await?;
    }
}

impl SettleContext<'_> {
    /// Returns the plugin. Without a log, it makes no difference.
    fn plugin(&self) -> Plugin {
        self.plan
            .log
            .as_ref()
            .map_or(Plugin::TestDecoding, LogPlan::plugin)
    }

    /// Returns the names of the publication, if there is one, and of the slot, which is empty in
    /// snapshot mode.
    fn hold_names(&self) -> (Option<&str>, &str) {
        match &self.plan.log {
            Some(log) => (log.names.publication_for(log.plugin()), &log.names.slot),
            None => (None, ""),
        }
    }

    /// Returns a session inside the final snapshot.
    async fn enter(&self, snapshot: &SnapshotAccess, purpose: Purpose) -> Result<Session, Fault> {
        let connect = self.member.pooled(&self.plan.name, purpose);
        snapshot.enter(purpose, connect).await
    }

    /// Takes a session out of the final snapshot, and keeps the session for reuse.
    async fn leave(&self, session: Session) -> Result<(), Fault> {
        session.end_read().await?;
        self.member.idle.give_back(session);
        Ok(())
    }

    /// Records that the layer lacks some objects of a kind, so that it does not replace an older one.
    fn note_lack(&self, kind: &str) {
        self.lacks.lock().insert(kind.to_owned());
    }

    fn lock_changing(&self) -> MutexGuard<'_, BTreeMap<Oid, SmallRelation>> {
        self.changing.lock()
    }

    /// Returns the relations that the backup covers.
    fn covered(&self, relations: &[RelationFacts]) -> BTreeSet<Oid> {
        covered_relations(
            &self.backup.target,
            self.plan.name.as_str(),
            &self.window.by_number,
            relations,
        )
    }

    /// Determines the currently omitted objects.
    async fn find_omitted(&self) -> Result<OmittedObjects, Fault> {
        OmittedObjects::of_backup(&self.session, self.backup, &self.plan.name).await
    }

    /// Reads most of the window before the final snapshot is taken, so that the snapshot is held
    /// only briefly.
    async fn collect_changes_so_far(
        &self,
        log: &LogPlan,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<ChangeCollector, Fault> {
        let history = self.backup.history && log.continues;
        let mut gathered = ChangeCollector::new(
            &self.scratch,
            self.member.limits.fold_memory,
            log.start,
            history,
            self.backup.steps.clone(),
        )
        .await?;
        self.catch_up(
            log,
            &self.window.list_layouts(),
            &mut gathered,
            layer_writer,
        )
        .await?;
        Ok(gathered)
    }

    /// Collects the changes that are there by now.
    async fn catch_up(
        &self,
        log: &LogPlan,
        layouts: &[Arc<Layout>],
        gathered: &mut ChangeCollector,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        if is_drained(self.backup) {
            // Folding the log of a long backup takes a while itself.
            let now = log_end(&self.session).await?;
            let folding = self.collect_drained(log, layouts, gathered, now, layer_writer);
            self.drain().run_beside(Box::pin(folding)).await?;
        }
        let now = log_end(&self.session).await?;
        self.collect_changes(log, layouts, gathered, now, Reach::Available, layer_writer)
            .await
    }

    async fn collect_changes(
        &self,
        log: &LogPlan,
        layouts: &[Arc<Layout>],
        gathered: &mut ChangeCollector,
        upto: WalPosition,
        reach: Reach,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        self.check_wal_budget().await?;
        // The log is only needed for planned relations and for commit times.
        if layouts.is_empty() && !(self.backup.history && log.continues) {
            return Ok(());
        }
        let collecting = async {
            if is_drained(self.backup) {
                return self
                    .collect_from_drained_slot(log, layouts, gathered, upto, layer_writer)
                    .await;
            }
            let Some(collected) = self.backup.log.as_deref() else {
                return self
                    .collect_from_slot(log, layouts, gathered, upto, layer_writer)
                    .await;
            };
            let logs = (log, collected);
            let end = (upto, reach);
            self.collect_from_log(logs, layouts, gathered, end, layer_writer)
                .await
        };
        match Box::pin(collecting).await {
            Err(fault) if log.plugin().cannot_print(&fault) => {
                self.backup.notes.add(format!(
            "database {}: all tables are copied whole, because {} cannot print a changed row; {}: {}",
                    self.plan.name,
                    log.plugin().name(),
                    log.plugin().advise_on_printing(),
                    fault.message
        ));
                gathered
                    .skip_to(
                        &self.member.env,
                        upto,
                        layouts.iter().map(|layout| layout.oid),
                    )
                    .await
            }
            collected => collected,
        }
    }

    /// Builds the catalog before the full copies are made, so those have no objects yet. The caller
    /// sets the end time.
    fn draft_catalog(
        &self,
        held: &HeldSnapshot,
        view: &DatabaseSnapshot,
        schema: String,
        changes: Option<&WindowChanges>,
        before: &NameVersions,
    ) -> DatabaseCatalog {
        let log = self.plan.log.as_ref();
        let target = TargetIndex::of(&self.backup.target);
        let entry = |layout: &Arc<Layout>| {
            let mut layout = Layout::clone(layout);
            if !held.is_exact() && layout.handling == Handling::Keyed {
                layout.handling = Handling::Whole(WholeReason::SnapshotMode);
            }
            let seen = view.stamps.relations.get(&layout.oid);
            let is_kept = self.window.tracks(&layout)
                && changes.is_some_and(|changes| !changes.replaced.contains(&layout.oid));
            let truncated = changes.and_then(|changes| changes.folded.truncated().get(&layout.oid));
            RelationEntry {
                content: match (layout.handling.has_rows(), is_kept) {
                    (false, _) => Content::Definition,
                    (true, true) if log.is_some_and(|log| log.continues) => {
                        changes.map_or(Content::Continued, |changes| changes.content_of(layout.oid))
                    }
                    (true, true) => Content::Base,
                    (true, false) => Content::Whole {
                        objects: Vec::new(),
                    },
                },
                truncated: truncated
                    .filter(|_| is_kept)
                    .map(|truncation| truncation.position),
                standing: seen.map_or_else(RelationStamp::default, |seen| RelationStamp {
                    lag: self.find_lag(layout.oid, &seen.standing, before, view.server_version),
                    ..seen.standing.clone()
                }),
                equal: self
                    .window
                    .parent_table(layout.oid)
                    .and_then(|table| table.equal),
                rows: None,
                row_estimate: None,
                sum: None,
                changes: None,
                net_rows: changes
                    .filter(|_| {
                        is_kept && layout.is_tracked() && !self.plugin().needs_publication()
                    })
                    .map(|changes| changes.rest.tally(layout.oid).net_rows),
                is_only_a_partition: !self.window.by_number.contains(&layout.oid)
                    && !target.covers(&table_name(&self.plan.name, &layout)),
                layout,
            }
        };
        DatabaseCatalog {
            version: 0,
            system_id: self.plan.system_id,
            timeline: self.plan.timeline,
            server_version: view.server_version,
            database: self.plan.database,
            facts: view.facts.clone(),
            hold: log.map(|log| HoldState {
                names: log.names.clone(),
                publication: view.stamps.publication.or(log.publication),
            }),
            start: log.map_or(held.lsn(), |log| log.start),
            end: held.lsn(),
            ended_at: holdfast_types::Timestamp::default(),
            continues: log.is_some_and(|log| log.continues),
            history: changes.is_some_and(|changes| changes.rest.history.is_some()),
            relations: view.relations.iter().map(entry).collect(),
            rows: Vec::new(),
            has_linked_rows: false,
            shared: Vec::new(),
            versions: Vec::new(),
            truncations: Vec::new(),
            commit_times: Vec::new(),
            transactions: Vec::new(),
            unplanned: Vec::new(),
            schema,
            schema_digest: None,
            globals: String::new(),
            sequences: String::new(),
            matviews: view.matviews.clone(),
            large_objects: holdfast_postgres_layer::catalog::LargeObjectParts::default(),
            partitions: view.partitions.clone(),
            expressions: Some(view.expressions.clone()),
            left_out: Omissions::default(),
            definitions: None,
            lacks: BTreeSet::new(),
            allowance: 0,
            mismatches: Vec::new(),
            shapes: Some(view.shapes.clone()),
        }
    }

    fn settled(&self, catalog: &DatabaseCatalog) -> SettledDatabase {
        catalog.settled_as(&self.plan.name, |entry| {
            self.window.known.contains(&entry.layout.oid)
        })
    }
}
