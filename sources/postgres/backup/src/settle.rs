//! Settles a backup, one database at a time. It takes the final snapshot, reads the changes up to
//! it, and reads everything that only this snapshot provides.
//!
//! If the final snapshot is lost, or an operation removes rows from it, settling is repeated under
//! a newer one. No catalog file refers to the objects of an earlier attempt.

mod attempt;
mod balances;
mod change_reader;
mod changes;
mod checks;
mod collected_log;
mod comparison;
mod doubts;
mod draft_catalog;
mod drained_log;
mod early_tables;
mod evidence;
mod final_snapshot;
pub mod fixup;
mod hidden_objects;
mod hold_guard;
mod multiset_scan;
mod name_lag;
mod next_full;
mod objects;
mod parent_chain;
mod publishing;
mod range_reads;
mod repairs;
mod replica_snapshot;
mod resolution;
mod row_estimates;
mod scan;
mod scan_merge;
mod scan_results;
mod schema;
mod settler;
mod slot_log;
mod small_tables;
mod source_database;
pub(crate) mod standby_source;
pub(crate) mod turns;
mod unreadable;
mod unreadable_relations;
mod whole_tables;
pub(crate) mod window;

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::hold;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::system_catalog::RelationFacts;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{Purpose, Session, is_permanent_read_error};
use holdfast_source::{LayerWriter, LoggedBackup, SettledDatabase};
use holdfast_types::{ErrorCode, Fault, Opaque, Relation};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::OnceCell;

use crate::failover::follow_promotion;
use crate::plan::{DatabasePlan, database_plan};
use crate::unreadable_objects::{self, UnreadRelation};
use crate::yielding::{Lookout, WorkSessions, YieldingWork};
use crate::{PostgresMember, any_database};

use early_tables::{list_early_reads, make_missing_reads};
use parent_chain::ParentChain;
use repairs::Difference;
use settler::settle_once;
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

    fn settled(&self, catalog: &DatabaseCatalog) -> SettledDatabase {
        catalog.settled_as(&self.plan.name, |entry| {
            self.window.known.contains(&entry.layout.oid)
        })
    }
}
