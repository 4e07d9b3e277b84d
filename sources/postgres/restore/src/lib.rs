//! Restores a member's layers. Its modules are the steps:
//!
//! 1. `select` finds the databases, the point and each relation's rows in the layers.
//! 2. `plan` decides the outcome for each object.
//! 3. `begin` creates the objects, in a hidden database or in hidden schemas of an existing one.
//! 4. `load` sends the rows, each part exactly once.
//! 5. `finish` verifies them, builds the rest and makes everything visible. Or `discard` drops it.
//!
//! `provider_share` takes the provider's objects out of the backup, and `placement` decides where a database is
//! built. `role_check` compares the result with the backup, as the application's roles see it, and `surroundings`
//! names what its drivers and migrations will notice.
//!
//! [`Restorer`] is the entry to all steps. It owns the `resources` that the jobs on one server share, and lends
//! them to each step.
//!
//! `destination` is the server side that all steps share. `early_opening` takes a database's important
//! tables through all steps within `begin`. A standby's restore has only the definitions that `for_standby`
//! chooses. Its own crate then finishes it with the public parts of these steps.
//!
//! A relation's span bounds are first a byte 0 with the index of a base object (u32 BE), and then a
//! byte 1 with the index of a part of the changed rows (u32 BE).
//!
//! # Crash consistency
//! The job's id alone identifies everything that was created, and every part records a mark in its
//! own transaction. Any worker can therefore continue or discard what another one left.

pub mod begin;
pub mod database_destination;
pub mod destination;
mod discard;
mod early_opening;
mod entry_points;
pub mod finish;
pub mod for_standby;
pub mod load;
mod original;
mod pg_cron_jobs;
mod placement;
pub mod plan;
mod provider_share;
mod reporter;
pub mod resources;
pub mod role_check;
pub mod select;
pub mod selector;
pub mod surroundings;
mod table_cache;
mod test_owners;

use holdfast_postgres_layer::fingerprint::TableSum;
use holdfast_postgres_server::layout::Oid;
use parking_lot::Mutex;
use std::collections::BTreeMap;

pub use database_destination::DatabaseDestination;
pub use pg_cron_jobs::IS_LOCAL_JOB;
pub use reporter::RestoreReporter;

pub use entry_points::Restorer;
pub use finish::indexes::IndexLimits;

pub use destination::RestoreServer;
pub use destination::database::DatabaseRestore;
pub use destination::fallbacks::{is_rejection, try_in_savepoint};
pub use destination::marks::Marks;
pub use destination::search_paths::set_path;
pub(crate) use finish::publish::REPLACED;
pub use holdfast_postgres_state::RowBlock;
pub use load::NoProgress;
pub(crate) use load::copy::verify_noted;
pub use load::copy::{
    LoadOutcome, LoadTarget, copy, load_noted, prefer_fast_compression, without_values,
};
pub use load::generated_columns::{ComputedTable, compute_unindexed_columns};
pub(crate) use load::group_copy::{TableRows, load_together};
pub use load::large_object_contents::write_lengthening;
pub use load::large_object_writer::{load_large_objects, write_descriptions};
pub use load::large_objects::read_chunks;
pub use load::loadable_values::{Detour, LoadableValues};
pub(crate) use load::rejected_rows::RowDifferences;
pub use load::rejected_rows::is_check_violation;
pub use load::row_filter::RowFilter;
pub use load::table_reads::{ReadRank, TableReads};
pub use plan::condition::{describe_misfit, enclose, try_predicate};
pub use plan::definitions::select_definitions;
pub use plan::{
    Finding, PlanLevel, RestoredDatabase, TablePlan, TargetFacts, limit_rights, lone_children,
    may_create_databases,
};
pub(crate) use plan::{join_names, usable_tablespaces};
pub(crate) use plan::{keep_rights, spare_missing_roles};

pub use destination::name::RestoreName;
pub(crate) use destination::pool::run_on_sessions;
pub use destination::progress::RestoreProgress;
pub use destination::schema_editor::exists;
pub use destination::staging::{StagedTable, TableRestore};
pub use destination::test_database::mark_in;

fn lock<T>(mutex: &Mutex<T>) -> parking_lot::MutexGuard<'_, T> {
    mutex.lock()
}

/// The row sums of each relation, from the notes of its parts.
type Sums = BTreeMap<Oid, TableSum>;
