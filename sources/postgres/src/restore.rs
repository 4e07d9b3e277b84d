//! Loads a backup into a server. The destination is either a hidden database that is renamed at the
//! end, or hidden schemas in an existing database whose tables are moved at the end.
//!
//! Every step records a mark in the same transaction as its effect ([`Marks`]). After a crash, a
//! restore therefore resumes without repeating anything. Its objects can be discarded at any time.

mod checks;
mod database;
mod duplicates;
mod in_place;
mod indexes;
mod load;
mod load_together;
mod make;
mod marks;
mod matviews;
mod name;
mod owners;
mod plan;
mod pool;
mod progress;
mod publish;
mod refused;
mod rejected_rows;
mod schema_editor;
mod staging;
mod statistics;
mod target;
mod test_database;
mod text_values;
mod timescale;
mod together;
mod vacant;
mod work_database;

pub use database::DatabaseRestore;
pub use indexes::IndexLimits;
pub use load::{LoadOutcome, LoadTarget, RowBlock, load_noted};
pub(crate) use load::{prefer_fast_compression, verify_noted};
pub(crate) use load_together::{TableRows, load_together};
pub use marks::Marks;
pub use matviews::MaterializedView;
pub(crate) use name::HIDDEN;
pub use name::RestoreName;
pub use plan::{
    Finding, Level, RestoredDatabase, TablePlan, TargetFacts, keep_rights, limit_rights,
    spare_missing_roles,
};
pub(crate) use plan::{
    MISSING_ROLE, listed, may_create_databases, overrule, plan_globals, usable_tablespaces,
};
pub(crate) use pool::run_on_sessions;
pub use progress::RestoreProgress;
pub(crate) use publish::REPLACED;
pub(crate) use refused::is_rejection;
pub(crate) use rejected_rows::{RowDifferences, is_check_violation};
pub(crate) use schema_editor::exists;
pub use staging::{StagedTable, TableRestore};
pub use target::Target;
pub(crate) use test_database::mark_in;
