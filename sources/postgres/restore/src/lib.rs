//! Restores a member's layers. Its modules are the steps:
//!
//! 1. `select` finds the databases, the point and each relation's rows in the layers.
//! 2. `plan` decides the outcome for each object.
//! 3. `begin` creates the objects, in a hidden database or in hidden schemas of an existing one.
//! 4. `load` sends the rows, each part exactly once.
//! 5. `finish` verifies them, builds the rest and makes everything visible. Or `discard` drops it.
//!
//! `provider_share` takes the provider's objects out of the backup, and `placement` decides where a database is
//! built. `role_check` compares the result with the backup, as the application's roles see it.
//!
//! `destination` is the server side that all steps share. `early_opening` takes a database's important
//! tables through all steps within `begin`. `standby` stops in the middle of `finish`, keeps the rows current,
//! and does the rest later.
//!
//! A relation's span bounds are first a byte 0 with the index of a base object (u32 BE), and then a
//! byte 1 with the index of a part of the changed rows (u32 BE).
//!
//! # Crash consistency
//! The job's id alone identifies everything that was created, and every part records a mark in its
//! own transaction. Any worker can therefore continue or discard what another one left.

mod begin;
mod discard;

mod destination;
mod early_opening;
mod entry_points;
mod finish;
mod load;
mod placement;
mod plan;
mod provider_share;
mod reporter;
mod role_check;
pub mod select;
mod standby;
mod test_owners;

use holdfast_env::Env;
use holdfast_postgres_layer::fingerprint::TableSum;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_state::TableReader;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, JobId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use destination::provider_tables::ProviderTables;
use placement::BuildPlace;
use reporter::RestoreReporter;
use select::{
    SelectedDatabase, SelectedRelation, Selection, SelectionStage, TargetDatabase, broken,
};

pub use finish::indexes::IndexLimits;

pub use destination::RestoreServer;
pub use destination::database::DatabaseRestore;
pub use destination::fallbacks::{is_rejection, try_in_savepoint};
pub use destination::marks::Marks;
pub use destination::search_paths::set_path;
pub(crate) use finish::publish::REPLACED;
pub use holdfast_postgres_state::RowBlock;
pub(crate) use load::copy::verify_noted;
pub use load::copy::{
    LoadOutcome, LoadTarget, copy, load_noted, prefer_fast_compression, without_values,
};
pub use load::generated_columns::{ComputedTable, compute_unindexed_columns};
pub(crate) use load::group_copy::{TableRows, load_together};
pub use load::large_object_contents::write_lengthening;
pub use load::large_object_writer::load_large_objects;
pub use load::large_objects::read_chunks;
pub use load::loadable_values::{Detour, LoadableValues};
pub(crate) use load::rejected_rows::RowDifferences;
pub use load::rejected_rows::is_check_violation;
pub use load::table_reads::{ReadRank, TableReads};
pub use plan::condition::{describe_misfit, enclose, try_predicate};
pub use plan::definitions::select_definitions;
pub use plan::{
    Finding, PlanLevel, RestoredDatabase, TablePlan, TargetFacts, keep_rights, limit_rights,
    lone_children, may_create_databases, spare_missing_roles,
};
pub(crate) use plan::{join_names, usable_tablespaces};

pub use destination::name::RestoreName;
pub(crate) use destination::pool::run_on_sessions;
pub use destination::progress::RestoreProgress;
pub use destination::schema_editor::exists;
pub use destination::staging::{StagedTable, TableRestore};
pub use destination::test_database::mark_in;
pub use standby::cutover;

/// The number of restores whose catalogs are cached in memory.
const KEPT_SELECTIONS: usize = 2;

/// The number of idle relations whose changed rows stay cached on disk for their next span.
const KEPT_RELATIONS: usize = 4;

/// The least number of sessions that compare rows and build indexes.
const MIN_SESSIONS: usize = 4;

/// The server memory that all of those share, in MiB.
const INDEX_MEMORY_MIB: u64 = 1024;

/// A job, the index of a database in it, and a relation.
type RelationKey = (JobId, u32, Oid);

/// A relation with its changes, which are read once.
type CachedChanges = Arc<OnceCell<Arc<TableReader>>>;

/// Restores layers onto one server.
#[derive(Debug)]
pub struct Restorer {
    target: RestoreServer,
    tools: Option<String>,
    /// Limits the number of loads that send rows at once.
    streams: Semaphore,
    /// The number of sessions for work that is not split into spans.
    sessions: usize,
    /// The cached selections, most recent last.
    selections: Mutex<Vec<(JobId, Arc<Selection>)>>,
    /// The cached changes, most recent last.
    changed: Mutex<Vec<(RelationKey, CachedChanges)>>,
    scratch_dirs: Arc<ScratchDirs>,
    /// The provider whose software the user runs on this server, once that is known.
    own_installation: OnceCell<Provider>,
}

fn lock<T>(mutex: &Mutex<T>) -> parking_lot::MutexGuard<'_, T> {
    mutex.lock()
}

/// The destination of one database's contents.
#[derive(Debug)]
enum DatabaseDestination {
    New(DatabaseRestore),
    Existing(TableRestore),
}

impl DatabaseDestination {
    fn marks(&self) -> &Marks {
        match self {
            Self::New(database) => database.marks(),
            Self::Existing(tables) => tables.marks(),
        }
    }

    async fn session(&self) -> Result<Session, Fault> {
        match self {
            Self::New(database) => database.session().await,
            Self::Existing(tables) => tables.session().await,
        }
    }

    async fn data_session(&self) -> Result<Session, Fault> {
        match self {
            Self::New(database) => database.data_session().await,
            Self::Existing(tables) => tables.data_session().await,
        }
    }

    /// Keeps a session that wrote no rows for a later phase, unless an application uses its
    /// database.
    fn keep_session(&self, session: Session) {
        if let Self::New(database) = self {
            database.keep_session(session);
        }
    }

    async fn defer_checks(&self, load: &str, violation: &Fault) -> Result<bool, Fault> {
        match self {
            Self::New(database) => database.defer_checks(load, violation).await,
            Self::Existing(tables) => tables.defer_checks(load, violation).await,
        }
    }

    fn load_target(
        &self,
        selected: &SelectedDatabase,
        layout: &Layout,
    ) -> Result<LoadTarget, Fault> {
        let catalog = &selected.newest()?.catalog;
        let target = match self {
            Self::New(new) => {
                let mut target = LoadTarget::of(layout, &catalog.facts);
                if let Some(stand_in) = new.name_stand_in(layout) {
                    new.marks().schema().clone_into(&mut target.schema);
                    target.table = stand_in;
                }
                target
            }
            Self::Existing(tables) => tables
                .load_target(layout)
                .ok_or_else(|| broken("a table that is not restored"))?,
        };
        Ok(LoadTarget {
            search_path: selected.load_path(layout.oid)?,
            condition: selected.condition.clone(),
            ..target
        })
    }
}

impl Restorer {
    /// Creates a restorer for the server in `dsn`, whose database is used for maintenance. Files go
    /// into `scratch_dirs`.
    #[must_use]
    pub fn new(env: Env, dsn: Dsn, scratch_dirs: Arc<ScratchDirs>) -> Self {
        Self {
            target: RestoreServer::new(env, dsn),
            tools: None,
            streams: Semaphore::new(Semaphore::MAX_PERMITS),
            sessions: MIN_SESSIONS,
            selections: Mutex::default(),
            changed: Mutex::default(),
            own_installation: OnceCell::new(),
            scratch_dirs,
        }
    }

    /// Sets a directory to search first for PostgreSQL's client programs.
    #[must_use]
    pub fn with_tools(mut self, directory: Option<String>) -> Self {
        self.tools = directory;
        self
    }

    /// Sets the number of connections that send rows at once.
    #[must_use]
    pub fn with_streams(mut self, streams: usize) -> Self {
        self.streams = Semaphore::new(streams.clamp(1, Semaphore::MAX_PERMITS));
        // An index build has parallel workers of its own.
        self.sessions = (streams / 2).max(MIN_SESSIONS);
        self
    }

    fn env(&self) -> &Env {
        self.target.env()
    }

    fn index_limits(&self) -> IndexLimits {
        IndexLimits {
            sessions: self.sessions,
            memory: INDEX_MEMORY_MIB,
        }
    }

    /// Waits for a free stream to the server.
    async fn stream(&self) -> Result<SemaphorePermit<'_>, Fault> {
        let permit = self.streams.acquire().await;
        permit.map_err(|_| Fault::internal("the restorer was closed"))
    }

    /// Returns the restore's selection from its layers, which is read once and cached.
    async fn selection(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Arc<Selection>, Fault> {
        let known = |kept: &Vec<(JobId, Arc<Selection>)>| {
            let found = kept.iter().find(|(job, _)| *job == restore.job);
            found.map(|(_, selection)| Arc::clone(selection))
        };
        if let Some(selection) = known(&lock(&self.selections)) {
            return Ok(selection);
        }
        let selection = self.select(restore, None, layer_reader);
        let selection = Arc::new(Box::pin(selection).await?);
        let mut kept = lock(&self.selections);
        kept.retain(|(job, _)| *job != restore.job);
        if kept.len() >= KEPT_SELECTIONS {
            kept.remove(0);
        }
        kept.push((restore.job, Arc::clone(&selection)));
        Ok(selection)
    }

    async fn destination(
        &self,
        restore: &LoggedRestore,
        selected: &SelectedDatabase,
        layer_reader: &dyn LayerReader,
    ) -> Result<DatabaseDestination, Fault> {
        self.place(restore, selected, None, layer_reader).await?;
        self.placed_destination(restore, selected)
    }

    /// Returns the destination of a database that has been [placed](Self::place).
    fn placed_destination(
        &self,
        restore: &LoggedRestore,
        selected: &SelectedDatabase,
    ) -> Result<DatabaseDestination, Fault> {
        let placement = selected.placed()?;
        let hidden = RestoreName::new(restore.job, selected.number);
        let facts = placement.facts.clone();
        let target = self.target.clone();
        let name = selected.name.as_str();
        if let Some(mark) = restore.job_options.scratch {
            let hidden = RestoreName::of_test(restore.job, selected.number, mark);
            let new = DatabaseRestore::new(target, &hidden, facts, name);
            return Ok(DatabaseDestination::New(new));
        }
        Ok(match &selected.into {
            TargetDatabase::New(_) => {
                let mut new = DatabaseRestore::new(target, &hidden, facts, name);
                new.replaces_standby = restore.job_options.purpose().is_of_standby();
                new.replaces_any = restore.job_options.replace;
                new.provider_tables = ProviderTables {
                    provided_schemas: placement.provided_schemas.clone(),
                    closed_schemas: placement.share.profile().closed_schemas,
                };
                let keeps_name =
                    new.replaces_standby || matches!(selected.stage, SelectionStage::First(_));
                let spare = begin::spare_name(restore, name).filter(|_| !keeps_name);
                new.replaces_any &= spare.is_none();
                DatabaseDestination::New(match (&placement.site, spare) {
                    (BuildPlace::InPlace(prepared), _) => new.in_place(prepared.clone()),
                    (BuildPlace::Beside, Some(spare)) => new.or_named(spare),
                    (BuildPlace::Beside, None) => new,
                })
            }
            TargetDatabase::Existing(tables) => {
                let make = || {
                    let tables = tables.clone();
                    let options = restore.options;
                    TableRestore::new(target, hidden, facts, name, tables, options)
                };
                DatabaseDestination::Existing(selected.existing.get_or_init(make).clone())
            }
        })
    }

    /// Returns the reader of a relation. Its changed rows are read once for all its spans.
    async fn open_table(
        &self,
        job: JobId,
        selected: &SelectedDatabase,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<Arc<TableReader>, Fault> {
        let open = || {
            TableReader::open(
                &selected.state,
                relation,
                None,
                &self.scratch_dirs,
                layer_reader,
            )
        };
        if !selected.state.has_changes(relation) {
            return open().await;
        }
        let key = (job, selected.number, relation.layout.oid);
        let cell = {
            let mut kept = lock(&self.changed);
            let place = kept.iter().position(|(of, _)| *of == key);
            let cell = place.map_or_else(CachedChanges::default, |place| kept.remove(place).1);
            forget_idle(&mut kept);
            kept.push((key, Arc::clone(&cell)));
            cell
        };
        cell.get_or_try_init(open).await.cloned()
    }

    /// Drops a job's cached data.
    fn forget(&self, job: JobId) {
        lock(&self.selections).retain(|(of, _)| *of != job);
        lock(&self.changed).retain(|((of, ..), _)| *of != job);
    }
}

/// Evicts idle entries except the most recent ones. Entries in use count as most recent, because
/// many small tables may pass between two spans of a large table.
fn forget_idle(kept: &mut Vec<(RelationKey, CachedChanges)>) {
    let (used, mut idle): (Vec<_>, Vec<_>) =
        kept.drain(..).partition(|(_, changed)| is_used(changed));
    let surplus = idle.len().saturating_sub(KEPT_RELATIONS);
    kept.extend(idle.drain(surplus..).chain(used));
}

/// Whether a span is reading or building this entry.
fn is_used(kept: &CachedChanges) -> bool {
    let is_read = |changed: &Arc<TableReader>| Arc::strong_count(changed) > 1;
    Arc::strong_count(kept) > 1 || kept.get().is_some_and(is_read)
}

/// The row sums of each relation, from the notes of its parts.
type Sums = BTreeMap<Oid, TableSum>;

#[cfg(test)]
mod tests {
    use super::{CachedChanges, JobId, KEPT_RELATIONS, Oid, RelationKey, forget_idle};
    use std::sync::Arc;

    #[test]
    fn what_a_span_reads_outlasts_many_small_tables() {
        let large = CachedChanges::default();
        let place = |relation| -> RelationKey { (JobId(1), 0, Oid(relation)) };
        let mut kept = vec![(place(0), Arc::clone(&large))];
        for small in 1..20 {
            forget_idle(&mut kept);
            kept.push((place(small), CachedChanges::default()));
        }
        assert!(kept.iter().any(|((.., relation), _)| *relation == Oid(0)));
        // The large table's next span may come a little later.
        drop(large);
        forget_idle(&mut kept);
        let relations: Vec<u32> = kept.iter().map(|((.., relation), _)| relation.0).collect();
        assert_eq!(relations, [17, 18, 0, 19]);
        assert_eq!(relations.len(), KEPT_RELATIONS);
    }
}
