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
mod database_destination;
mod destination;
mod discard;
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
mod selector;
mod standby;
mod table_cache;
mod test_owners;

use holdfast_env::Env;
use holdfast_postgres_layer::fingerprint::TableSum;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::provider::Provider;
use holdfast_types::{Fault, JobId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use database_destination::DatabaseDestination;
use reporter::RestoreReporter;
use select::Selection;
use table_cache::{CachedChanges, RelationKey};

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

/// The least number of sessions that compare rows and build indexes.
const MIN_SESSIONS: usize = 4;

/// The server memory that all of those share, in MiB.
const INDEX_MEMORY_MIB: u64 = 1024;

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

    /// Drops a job's cached data.
    fn forget(&self, job: JobId) {
        lock(&self.selections).retain(|(of, _)| *of != job);
        lock(&self.changed).retain(|((of, ..), _)| *of != job);
    }
}

/// The row sums of each relation, from the notes of its parts.
type Sums = BTreeMap<Oid, TableSum>;
